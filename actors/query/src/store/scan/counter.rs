//! Counts the spans that depend on other places of their trace, once those are loaded.

use std::collections::BTreeSet;
use std::sync::Arc;

use spandrel_model::error::PortError;
use spandrel_model::evaluate::{MessageRows, SpanRows};
use spandrel_model::ids::{Bucket, SpanId, TraceId, UnixNanos};
use spandrel_storage::block::FragmentLocation;
use spandrel_storage::page::Contexts;
use xxhash_rust::xxh3::xxh3_64;

use super::repeats::HeldFragment;
use super::traces::Scattered;
use super::weights::Run;
use super::{Scan, SpanSink, Weights};
use crate::coverage::{Fault, Gap};
use crate::limits::{
    COUNTED_TOGETHER, EVALUATION_BYTES_PER_SPAN, STEP_TRACES, WHOLE_GROUP_PERCENT,
    WHOLE_TRACE_PERCENT,
};
use crate::paid::Paid;
use crate::store::archives::parts::{Loaded, Piece};
use crate::store::task::Task;
use crate::store::traces::whole::{Group, WholeTrace};
use crate::store::traces::{Located, Needs, loaded_together};

/// A trace, or one of its fragments.
pub(crate) struct Waiting {
    pub(crate) located: Located,
    pub(crate) probability: u64,
    /// The spans that were read so far.
    pub(crate) whole: WholeTrace,
    /// `None` if the trace is needed whole.
    pub(crate) fragment: Option<HeldFragment>,
    /// That of the page in which it was met.
    pub(crate) factor: f64,
    /// In a sample, the spans of a whole trace that count for that page.
    pub(crate) only: Option<BTreeSet<SpanId>>,
}

impl Waiting {
    pub(crate) fn new(located: Located, probability: u64) -> Self {
        Self {
            located,
            probability,
            whole: WholeTrace::default(),
            fragment: None,
            factor: 1.0,
            only: None,
        }
    }

    pub(crate) fn memory_bytes(&self) -> usize {
        size_of::<Self>()
            + self.located.pages() * size_of::<FragmentLocation>()
            + self
                .only
                .as_ref()
                .map_or(0, |ids| 2 * ids.len() * size_of::<SpanId>())
            + self.whole.memory_bytes(EVALUATION_BYTES_PER_SPAN)
    }
}

/// The state of one core.
pub(crate) struct Counter<Sink> {
    pub(crate) scan: Arc<Scan>,
    pub(crate) sink: Sink,
    /// The resources and scopes of the block that was read last.
    pub(crate) contexts: Option<(Bucket, Contexts)>,
    pub(crate) waiting: Vec<Waiting>,
    /// The spans that each one of the current page stands for in a sample.
    pub(crate) factor: f64,
    /// The number of conditions for which the sums of the current page were counted.
    pub(super) summed: usize,
    pub(super) scattered: Option<Arc<Scattered>>,
    /// The estimated nanoseconds of the current step.
    pub(super) work: f64,
    /// For each step that may be cached, whether a span of the journal has counted in it.
    pub(super) live_steps: Vec<bool>,
    memory: Paid,
}

impl<Sink: SpanSink> Task<Counter<Sink>> {
    /// Counts all traces that wait. Loads what they need beside these pieces.
    pub(crate) async fn count_waiting(&self, loaded: &Loaded) -> Result<(), PortError> {
        while !self.state().waiting.is_empty() {
            let (mut loaded, needs) = (loaded.clone(), self.state().next_needs(loaded));
            if let Some(needs) = needs {
                needs.load(&self.store, &mut loaded).await;
            }
            match self
                .step(move |counter, _| Ok(counter.count_loaded(&loaded)?))
                .await
            {
                Ok(()) => {}
                Err(Fault::Gap(gap)) => self
                    .state()
                    .waiting
                    .drain(..)
                    .for_each(|one| self.store.note_of(gap.clone(), &one.located)),
                Err(Fault::Fatal(error)) => return Err(error),
            }
        }
        Ok(())
    }
}

impl<Sink: SpanSink> Counter<Sink> {
    pub(crate) fn new(scan: &Arc<Scan>, sink: Sink) -> Result<Self, PortError> {
        Ok(Self {
            scan: Arc::clone(scan),
            sink,
            contexts: None,
            waiting: Vec::new(),
            factor: 1.0,
            summed: 0,
            scattered: None,
            work: 0.0,
            live_steps: vec![false; scan.selection.known.len()],
            memory: Paid::for_scan(&scan.store.shared, 0)?,
        })
    }

    /// The memory that it holds between two pages.
    pub(crate) fn memory_bytes(&self) -> usize {
        self.sink.memory_bytes() + self.own_bytes()
    }

    fn own_bytes(&self) -> usize {
        let contexts = self.contexts.iter().map(|(_, known)| known.memory_bytes());
        contexts
            .chain(self.waiting.iter().map(Waiting::memory_bytes))
            .sum()
    }

    /// Whether the traces that wait should be counted before more are added.
    pub(crate) fn is_full(&self) -> bool {
        self.waiting.len() >= STEP_TRACES
    }

    fn next_needs(&self, loaded: &Loaded) -> Option<Needs> {
        let traces = || self.waiting.iter().map(|one| &one.located);
        Needs::spans(loaded, traces().take(loaded_together(traces())))
    }

    /// Counts the waiting traces that need no further pieces.
    pub(crate) fn count_loaded(&mut self, loaded: &Loaded) -> Result<(), PortError> {
        let store = Arc::clone(&self.scan.store);
        loop {
            let ready = self.waiting.extract_if(.., |one| {
                one.located
                    .parts
                    .iter()
                    .all(|place| loaded.has(Piece::Page, place))
            });
            let (mut whole, fragments): (Vec<_>, Vec<_>) = ready
                .take(COUNTED_TOGETHER)
                .partition(|one| one.fragment.is_none());
            if whole.is_empty() && fragments.is_empty() {
                return self.memory.resize(self.own_bytes());
            }
            store.tolerate(self.count_whole(&mut whole, loaded), &store.starts)?;
            store.tolerate(self.count_fragments(&fragments, loaded), &store.starts)?;
        }
    }

    /// Counts traces together, or in smaller groups if they do not fit. A trace that does not fit alone is named as a gap, and
    /// so is one that lacks a fragment, because its structure would be wrong.
    fn count_whole(&mut self, traces: &mut [Waiting], loaded: &Loaded) -> Result<(), Fault> {
        let scan = Arc::clone(&self.scan);
        let (store, mut paid) = (&scan.store, Paid::for_scan(&scan.store.shared, 0)?);
        let Some(read) = scan.read_whole(traces, loaded, &mut paid) else {
            drop(paid);
            if let [trace] = traces {
                store.note(Gap::TooLarge(trace.located.trace_id));
                return Ok(());
            }
            let mut groups = traces.chunks_mut(traces.len().div_ceil(4));
            return groups.try_for_each(|group| self.count_whole(group, loaded));
        };
        for (trace, whole) in traces.iter().zip(read).filter(|(_, whole)| !whole.has_gaps) {
            let trace_id = trace.located.trace_id;
            let weights = Weights {
                factor: trace.factor,
                ..Weights::of_trace(trace_id, scan.weight(trace_id, trace.probability))
            };
            let added = self
                .sink
                .add_trace(&whole.spans, &weights, trace.only.as_ref());
            store.tolerate(added, &store.starts)?;
        }
        Ok(())
    }

    /// Counts those spans of some live traces that their fragments in the snapshot lack.
    pub(crate) fn count_unstored(&mut self, traces: &[&Waiting], factor: f64) -> Result<(), Fault> {
        let stored = self.scan.stored_hashes(traces.iter().copied())?;
        let (mut rows, mut owners) = (MessageRows::default(), Vec::new());
        for one in traces {
            for (context, span) in one.whole.spans.iter() {
                if !stored.contains(&xxh3_64(span)) {
                    rows.push(&context, span);
                    owners.push((one.located.trace_id, one.probability));
                }
            }
        }
        self.count_messages(&mut rows, &owners, factor)
    }

    /// `owners` has the trace and its probability for each row.
    pub(crate) fn count_messages(
        &mut self,
        rows: &mut MessageRows<'_>,
        owners: &[(TraceId, u64)],
        factor: f64,
    ) -> Result<(), Fault> {
        if owners.is_empty() || self.scan.selection.of_spans.is_empty() {
            return Ok(());
        }
        let selected = self.scan.selection.select(rows)?;
        for selected in &selected {
            for start in rows.starts_of(selected)? {
                if let Some(is_live) = self
                    .scan
                    .selection
                    .steps
                    .index_of(UnixNanos(start))
                    .and_then(|step| self.live_steps.get_mut(step))
                {
                    *is_live = true;
                }
            }
        }
        let runs = owners
            .iter()
            .zip(0..)
            .map(|(&(trace_id, probability), row)| Run {
                rows: row..row + 1,
                trace_id,
                weight: self.scan.weight(trace_id, probability),
            });
        let weights = Weights {
            runs: runs.collect(),
            repeated: Vec::new(),
            factor,
        };
        self.sink.add_spans(rows, selected, &weights)
    }
}

impl Scan {
    /// So many percent of the credit of scans.
    pub(super) fn credit_percent(&self, percent: usize) -> usize {
        let capacity = self.store.shared.scans.pool.capacity();
        usize::try_from(capacity).unwrap_or(usize::MAX) / 100 * percent
    }

    /// Reads all spans of some traces; `None` if they do not fit. Several traces can then be read again.
    fn read_whole(
        &self,
        traces: &mut [Waiting],
        loaded: &Loaded,
        paid: &mut Paid,
    ) -> Option<Vec<WholeTrace>> {
        let (begun, most_bytes) = if let [trace] = traces {
            (
                vec![std::mem::take(&mut trace.whole)],
                self.credit_percent(WHOLE_TRACE_PERCENT),
            )
        } else {
            let most_bytes = self.credit_percent(WHOLE_GROUP_PERCENT);
            let begun = traces.iter().map(|trace| &trace.whole);
            let begun_bytes: usize = begun.clone().map(|whole| whole.spans.bytes()).sum();
            (begun_bytes <= most_bytes).then_some(())?;
            (begun.cloned().collect(), most_bytes)
        };
        let located = Vec::from_iter(traces.iter().map(|trace| &trace.located));
        let bounds = (EVALUATION_BYTES_PER_SPAN, most_bytes);
        Group::new(&self.store, (&located, begun), bounds, paid)
            .read(loaded, self.selection.projection.as_ref())
    }
}
