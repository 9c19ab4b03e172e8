//! Counts the spans that depend on other places of their trace, once those are loaded.

use std::collections::BTreeMap;
use std::sync::Arc;

use foldhash::fast::FixedState;
use hashbrown::{HashMap, HashSet};
use spandrel_model::error::PortError;
use spandrel_model::evaluate::MessageRows;
use spandrel_model::ids::{Bucket, TraceId};
use spandrel_model::otlp::RawContext;
use spandrel_storage::block::FragmentLocation;
use spandrel_storage::page::{Contexts, EncodedPage, PageError, PageReader, PlacedFragment};
use xxhash_rust::xxh3::xxh3_64;

use super::{Scan, SpanSink, Weights};
use crate::coverage::{Fault, Gap};
use crate::limits::{COUNTED_TOGETHER, EVALUATION_BYTES_PER_SPAN, STEP_TRACES};
use crate::paid::{Paid, no_memory_for_series};
use crate::store::archives::parts::{ArchiveKey, Loaded, Piece, Place};
use crate::store::task::Task;
use crate::store::traces::whole::{Group, WholeTrace, fragments_in};
use crate::store::traces::{Located, Needs, by_part, loaded_together};

/// The order in which archived fragments count a span that they share: their archive, whether they are no originals, their
/// part, and their first row.
pub(crate) type Order = (ArchiveKey, bool, usize, u32);

pub(crate) fn order_of(place: &Place, fragment: &PlacedFragment, is_original: bool) -> Order {
    (place.key().0, !is_original, place.part, fragment.first_row)
}

/// A trace, or one of its fragments.
pub(crate) struct Waiting {
    pub(crate) located: Located,
    pub(crate) probability: u64,
    /// The spans that were read so far.
    pub(crate) whole: WholeTrace,
    /// The one archived fragment whose spans count unless an earlier place has them; `None` if the trace is needed whole.
    pub(crate) fragment: Option<Order>,
}

impl Waiting {
    pub(crate) fn new(located: Located, probability: u64) -> Self {
        Self {
            located,
            probability,
            whole: WholeTrace::default(),
            fragment: None,
        }
    }

    pub(crate) fn memory_bytes(&self) -> usize {
        size_of::<Self>()
            + self.located.pages() * size_of::<FragmentLocation>()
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
            let (whole, fragments): (Vec<_>, Vec<_>) = ready
                .take(COUNTED_TOGETHER)
                .partition(|one| one.fragment.is_none());
            if whole.is_empty() && fragments.is_empty() {
                return self.memory.resize(self.own_bytes());
            }
            store.tolerate(self.count_whole(whole, loaded), &store.starts)?;
            store.tolerate(self.count_fragments(fragments, loaded), &store.starts)?;
        }
    }

    /// A trace that lacks a fragment does not count, because its structure would be wrong.
    fn count_whole(&mut self, mut traces: Vec<Waiting>, loaded: &Loaded) -> Result<(), Fault> {
        let (scan, mut paid) = (&self.scan, Paid::for_scan(&self.scan.store.shared, 0)?);
        let begun = traces
            .iter_mut()
            .map(|one| std::mem::take(&mut one.whole))
            .collect();
        let located = Vec::from_iter(traces.iter().map(|one| &one.located));
        let group = Group::new(
            &scan.store,
            (&located, begun),
            (EVALUATION_BYTES_PER_SPAN, usize::MAX),
            &mut paid,
        );
        let read = group
            .read(loaded, scan.selection.projection.as_ref())
            .ok_or_else(no_memory_for_series)?;
        for (one, whole) in traces.iter().zip(read).filter(|(_, whole)| !whole.has_gaps) {
            self.sink.add_trace(
                &whole.spans,
                one.located.trace_id,
                scan.weight(one.located.trace_id, one.probability),
            )?;
        }
        Ok(())
    }

    /// Reads archived fragments, and counts those of their spans that no earlier place has.
    fn count_fragments(&mut self, mut traces: Vec<Waiting>, loaded: &Loaded) -> Result<(), Fault> {
        let scan = Arc::clone(&self.scan);
        let located = Vec::from_iter(traces.iter().map(|one| one.located.clone()));
        let (located, mut paid) = (
            Vec::from_iter(&located),
            Paid::for_scan(&scan.store.shared, 0)?,
        );
        let mut first = HashMap::<u64, Order, FixedState>::default();
        for (place, mut owners) in by_part(&located) {
            let all = owners.clone();
            owners.sort_by_key(|at| located[*at].key());
            owners.dedup_by_key(|at| located[*at].key());
            let own = BTreeMap::from_iter(
                all.iter()
                    .filter_map(|&at| Some((traces[at].fragment?, at))),
            );
            let read = loaded.page(place).and_then(|page| {
                visit_ordered(
                    place,
                    page,
                    &fragments_in(page, &located, &owners).1,
                    &mut |order, context, span| {
                        let first = first.entry(xxh3_64(span)).or_insert(order);
                        *first = order.min(*first);
                        if let Some(&at) = own.get(&order) {
                            traces[at].whole.push(context, span);
                        }
                    },
                )
                .map_err(Gap::unreadable)
            });
            for (at, gap) in all.into_iter().zip(read.err().iter().cycle()) {
                scan.store.note_of(gap.clone(), located[at]);
                traces[at].whole.has_gaps = true;
            }
            paid.resize(
                first.allocation_size() + traces.iter().map(Waiting::memory_bytes).sum::<usize>(),
            )?;
        }
        traces.retain(|one| !one.whole.has_gaps);
        let is_live = |hash| {
            scan.live
                .get()
                .is_some_and(|live| live.spans.contains(&hash))
        };
        self.count_unstored(&traces.iter().collect::<Vec<_>>(), 1.0, |one, hash| {
            first.get(&hash) == one.fragment.as_ref() && !is_live(hash)
        })
    }

    /// Counts those spans of some traces that `counts` admits by their hash, and that their fragments in the snapshot lack.
    pub(crate) fn count_unstored(
        &mut self,
        traces: &[&Waiting],
        factor: f64,
        counts: impl Fn(&Waiting, u64) -> bool,
    ) -> Result<(), Fault> {
        let fragments = Vec::from_iter(traces.iter().flat_map(|one| one.located.fragments.clone()));
        let stored = self
            .scan
            .snapshot
            .span_hashes(&fragments)
            .map_err(Gap::damaged)?;
        let stored: HashSet<u64, FixedState> = stored.into_iter().flatten().collect();
        let (mut rows, mut owners) = (MessageRows::default(), Vec::new());
        for one in traces {
            for (context, span) in one.whole.spans.iter() {
                let hash = xxh3_64(span);
                if !stored.contains(&hash) && counts(one, hash) {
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
        let conditions = &self.scan.selection.of_spans;
        if owners.is_empty() || conditions.is_empty() {
            return Ok(());
        }
        let selected = conditions
            .iter()
            .map(|one| one.rows(rows))
            .collect::<Result<Vec<_>, _>>()?;
        let traces = |row: usize| owners.get(row).map_or(TraceId([0; 16]), |owner| owner.0);
        let of_rows = owners
            .iter()
            .map(|owner| self.scan.weight(owner.0, owner.1))
            .collect();
        self.sink.add_spans(
            rows,
            &selected,
            Weights {
                of_rows,
                factor,
                traces: &traces,
            },
        )
    }
}

/// Visits the spans of some fragments of a part, each with the order of its fragment.
fn visit_ordered(
    place: &Place,
    page: &EncodedPage,
    fragments: &[&PlacedFragment],
    visit: &mut dyn FnMut(Order, &RawContext<'_>, &[u8]),
) -> Result<(), PageError> {
    let marks = PageReader::open(&page.bytes)?.marks()?.unwrap_or_default();
    page.visit(fragments, None, &mut |at, context, span| {
        let number = page
            .fragments
            .partition_point(|one| one.first_row < fragments[at].first_row);
        let is_original = marks.get(number).is_some_and(|mark| mark.is_original);
        visit(order_of(place, fragments[at], is_original), context, span);
    })
}
