//! Counts the spans of live traces, frame by frame.

use std::collections::BTreeMap;
use std::sync::Arc;

use foldhash::fast::FixedState;
use hashbrown::HashSet;
use spandrel_model::error::PortError;
use spandrel_model::evaluate::MessageRows;
use spandrel_model::ids::TraceId;
use spandrel_storage::journal::FrameSpan;
use xxhash_rust::xxh3::xxh3_64;

use super::SpanSink;
use super::counter::{Counter, Waiting};
use super::frames::{BEYOND_LIMIT, LiveFrames, WantedFrame};
use crate::coverage::{Fault, Gap};
use crate::limits::{
    EVALUATION_BYTES_PER_SPAN, MAX_SERIES_FRAME_BYTES, SERIES_FRAME_TOLERANCE, SERIES_ROW_BYTES,
    STEP_FRAME_BYTES, STEP_FRAMES, STEP_TRACES, WHOLE_GROUP_PERCENT, WHOLE_TRACE_PERCENT,
};
use crate::paid::Paid;
use crate::store::Store;
use crate::store::archives::parts::Loaded;
use crate::store::task::Task;
use crate::store::traces::Located;

/// The live traces of a scan and the hashes of their spans, which archives must not count again.
pub(crate) struct LiveSpans {
    pub(crate) traces: HashSet<TraceId, FixedState>,
    pub(crate) spans: HashSet<u64, FixedState>,
    _memory: Paid,
}

/// A running scan of frames.
pub(crate) struct JournalScan<Sink> {
    live: LiveFrames,
    counter: Counter<Sink>,
    /// The number of spans in the journal that each one that is read stands for.
    factor: Option<f64>,
    /// The hashes of the spans so far: a client may have sent one twice.
    seen: HashSet<u64, FixedState>,
    /// Traces that are needed whole or that have stored spans, by the rank of their last frame. They are counted in
    /// batches, because their stored spans share pages.
    held: BTreeMap<(u64, TraceId), Waiting>,
    held_bytes: usize,
    read_bytes: usize,
    memory: Paid,
}

impl<Sink: SpanSink> JournalScan<Sink> {
    /// Counts as much as the time and the limit of bytes allow.
    pub(crate) async fn run(
        live: LiveFrames,
        counter: Counter<Sink>,
    ) -> Result<Counter<Sink>, PortError> {
        let scan = Arc::clone(&counter.scan);
        let task = Task::new(
            &scan.store,
            Self {
                factor: live.factor(),
                live,
                counter,
                seen: HashSet::default(),
                held: BTreeMap::new(),
                held_bytes: 0,
                read_bytes: 0,
                memory: Paid::for_scan(&scan.store.shared, 0)?,
            },
        );
        let unfinished = match task.repeat(|journal, store| Ok(journal.step(store)?)).await {
            Ok(()) => BEYOND_LIMIT,
            Err(Fault::Gap(gap)) => gap,
            Err(Fault::Fatal(error)) => return Err(error),
        };
        let mut journal = task.into_state()?;
        journal.note_gaps(&scan.store, &unfinished);
        if !scan.archives.is_empty() {
            let (traces, spans): (HashSet<_, _>, _) =
                (journal.live.traces.into_keys().collect(), journal.seen);
            journal
                .memory
                .resize(traces.allocation_size() + spans.allocation_size())?;
            scan.live.get_or_init(|| LiveSpans {
                traces,
                spans,
                _memory: journal.memory,
            });
        }
        Ok(journal.counter)
    }

    fn note_gaps(&self, store: &Store, unfinished: &Gap) {
        let next = self.live.chosen.keys().next().copied();
        for (trace_id, trace) in &self.live.traces {
            if next.is_some_and(|next| trace.ranks.1 >= next)
                || self.held.contains_key(&(trace.ranks.1, *trace_id))
            {
                store.note_in(unfinished.clone(), &trace.starts, None);
            } else if trace.unread > 0 && self.factor.is_none() {
                store.note_in(Gap::Damaged, &trace.starts, None);
            }
        }
    }

    /// How many of the first held traces are counted next. `None` while those whose frames were all read fill no batch.
    fn batch(&self) -> Option<usize> {
        let next = self.live.chosen.keys().next();
        let held = self.held.iter();
        let ready = held.take_while(|((last, _), _)| next.is_none_or(|next| last < next));
        let (mut count, mut bytes) = (0, 0);
        for (_, trace) in ready {
            (count, bytes) = (count + 1, bytes + trace.whole.spans.bytes());
            if count == STEP_TRACES || bytes >= STEP_FRAME_BYTES {
                return Some(count);
            }
        }
        next.is_none().then_some(count)
    }

    /// Counts a batch of held traces if one is ready, or else some frames. Returns whether another step follows.
    fn step(&mut self, store: &Store) -> Result<bool, PortError> {
        if let Some(ready) = self.batch() {
            let traces = Vec::from_iter(
                std::iter::from_fn(|| self.held.pop_first())
                    .take(ready)
                    .map(|(_, trace)| trace),
            );
            self.held_bytes -= traces
                .iter()
                .map(|one| one.whole.memory_bytes(EVALUATION_BYTES_PER_SPAN))
                .sum::<usize>();
            store.tolerate(self.count_held(traces), &store.starts)?;
        } else {
            let until = self.read_bytes + STEP_FRAME_BYTES;
            for _ in 0..STEP_FRAMES {
                if self.read_bytes < until
                    && let Some((_, wanted)) = self.live.chosen.pop_first()
                {
                    store.tolerate(self.count_frame(store, &wanted), &store.starts)?;
                }
            }
        }
        let is_done = self.live.chosen.is_empty() && self.held.is_empty();
        let is_within = self.read_bytes <= SERIES_FRAME_TOLERANCE * MAX_SERIES_FRAME_BYTES;
        Ok(!is_done && (is_within || self.live.is_unlimited))
    }

    fn count_frame(&mut self, store: &Store, (id, records): &WantedFrame) -> Result<(), Fault> {
        let frame = store
            .shared
            .storage
            .journal
            .frame(*id)
            .map_err(Gap::damaged)?;
        self.read_bytes += frame.raw_bytes();
        let records = records
            .iter()
            .filter_map(|(shard, lsn)| frame.find(*shard, *lsn));
        let records =
            Vec::from_iter(records.filter(|record| frame.tenant(*record) == Some(&store.tenant)));
        let spans: usize = records.iter().map(|record| frame.span_count(*record)).sum();
        let _memory = Paid::for_scan(
            &store.shared,
            frame.memory_bytes() + spans * SERIES_ROW_BYTES,
        )?;
        let (mut rows, mut owners, known) = (MessageRows::default(), Vec::new(), self.seen.len());
        for span in records.iter().flat_map(|record| frame.spans(*record)) {
            if let Some(probability) = self.sort(&span)? {
                rows.push(&span.context, span.bytes);
                owners.push((span.trace_id, probability));
            }
        }
        store.note_inspected((self.seen.len() - known) as u64, frame.raw_bytes() as u64);
        self.pay(store)?;
        self.counter
            .count_messages(&mut rows, &owners, self.factor.unwrap_or(1.0))
    }

    /// Pays for the hashes and the held traces. Large traces that do not fit are left out, and named as a gap.
    fn pay(&mut self, store: &Store) -> Result<(), PortError> {
        loop {
            let paid = self
                .memory
                .resize(self.seen.allocation_size() + self.held_bytes);
            if paid.is_ok()
                && self.held_bytes <= self.counter.scan.credit_percent(WHOLE_TRACE_PERCENT)
            {
                return paid;
            }
            let sizes = self
                .held
                .iter()
                .map(|(key, trace)| (trace.whole.memory_bytes(EVALUATION_BYTES_PER_SPAN), *key));
            let group_bytes = self.counter.scan.credit_percent(WHOLE_GROUP_PERCENT);
            let Some((bytes, key)) = sizes.max().filter(|(bytes, _)| *bytes > group_bytes) else {
                return paid;
            };
            let (_, trace_id) = key;
            self.held.remove(&key);
            self.held_bytes -= bytes;
            self.live.traces.remove(&trace_id);
            self.memory.resize(0)?;
            // Its stored spans must not be taken for the whole trace.
            self.counter.scan.claim(trace_id)?;
            store.note(Gap::TooLarge(trace_id));
        }
    }

    /// Holds a span back if necessary. Returns the probability of its trace if it counts right away.
    fn sort(&mut self, span: &FrameSpan<'_>) -> Result<Option<u64>, Gap> {
        let Some(trace) = self
            .live
            .traces
            .get_mut(&span.trace_id)
            .filter(|_| self.seen.insert(xxh3_64(span.bytes)))
        else {
            return Ok(None);
        };
        trace.unread = trace.unread.saturating_sub(1);
        let (scan, mut located) = (
            &self.counter.scan,
            Located::new((trace.shard, span.trace_id)),
        );
        if trace.is_stored.is_none() {
            located.fragments = scan
                .snapshot
                .locate(located.key(), &trace.starts)
                .map_err(Gap::damaged)?;
            scan.note_divided(&located, &trace.starts);
        }
        let is_stored = *trace.is_stored.get_or_insert(located.pages() > 0);
        if is_stored || !scan.selection.of_traces.is_empty() {
            let held = self.held.entry((trace.ranks.1, span.trace_id));
            let whole = &mut held
                .or_insert_with(|| Waiting::new(located, trace.probability))
                .whole;
            self.held_bytes -= whole.memory_bytes(EVALUATION_BYTES_PER_SPAN);
            whole.push(&span.context, span.bytes, None);
            self.held_bytes += whole.memory_bytes(EVALUATION_BYTES_PER_SPAN);
        }
        Ok((!is_stored).then_some(trace.probability))
    }

    fn count_held(&mut self, traces: Vec<Waiting>) -> Result<(), Fault> {
        let scan = Arc::clone(&self.counter.scan);
        if !scan.selection.of_spans.is_empty() {
            let stored = Vec::from_iter(traces.iter().filter(|one| one.located.pages() > 0));
            self.counter
                .count_unstored(&stored, self.factor.unwrap_or(1.0))?;
        }
        if !scan.selection.of_traces.is_empty() {
            let keys = Vec::from_iter(traces.iter().map(|one| one.located.key()));
            for (one, located) in traces.into_iter().zip(scan.locate(&keys)?) {
                scan.claim(located.trace_id)?;
                self.counter.waiting.push(Waiting { located, ..one });
            }
        }
        Ok(self.counter.count_loaded(&Loaded::default())?)
    }
}
