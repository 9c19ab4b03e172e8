//! Counts the spans of live traces, frame by frame.

use std::collections::BTreeMap;
use std::sync::Arc;

use foldhash::fast::FixedState;
use hashbrown::HashSet;
use spandrel_model::error::PortError;
use spandrel_model::evaluate::MessageRows;
use spandrel_model::ids::TraceId;
use spandrel_runtime::ScanPermit;
use spandrel_storage::block::BlockSnapshot;
use spandrel_storage::journal::{Frame, FrameSpan};
use xxhash_rust::xxh3::xxh3_64;

use super::frames::{LiveFrames, WantedFrame};
use super::partial::{Fault, PartialResult};
use super::scan::Scan;
use super::whole::{WeighedTrace, count_whole, locate};
use crate::limits::{
    MAX_SERIES_FRAME_BYTES, SERIES_FRAME_TOLERANCE, SERIES_ROW_BYTES, STEP_FRAME_BYTES,
    STEP_FRAMES, STEP_TRACES,
};
use crate::paid::Paid;

/// The live traces that later scans must not count again.
pub(super) struct CountedTraces {
    /// The traces that were counted whole.
    pub(super) traces: HashSet<TraceId, FixedState>,
    /// All live traces, and the hashes of their spans. Both are empty unless archives are read.
    pub(super) listed: HashSet<TraceId, FixedState>,
    pub(super) spans: HashSet<u64, FixedState>,
    memory: Paid,
}

impl CountedTraces {
    fn pay(&mut self) -> Result<(), PortError> {
        let ids = self.traces.allocation_size() + self.listed.allocation_size();
        self.memory.resize(ids + self.spans.allocation_size())
    }
}

/// A running scan of frames.
pub(super) struct JournalScan {
    live: LiveFrames,
    snapshot: Arc<BlockSnapshot>,
    /// The number of spans in the journal that each one that is read stands for.
    factor: Option<f64>,
    /// The hashes of the spans so far: a client may have sent one twice.
    seen: HashSet<u64, FixedState>,
    /// Traces that are needed whole or that have stored spans, by the rank of their last frame. They are counted in
    /// batches, because their stored spans share pages.
    held: BTreeMap<(u64, TraceId), WeighedTrace>,
    held_bytes: usize,
    read_bytes: usize,
    counted: CountedTraces,
    partial: PartialResult,
    memory: Paid,
}

impl JournalScan {
    pub(super) fn new(
        scan: &Scan,
        live: LiveFrames,
        snapshot: Arc<BlockSnapshot>,
    ) -> Result<Self, PortError> {
        Ok(Self {
            factor: live.factor(),
            live,
            snapshot,
            seen: HashSet::default(),
            held: BTreeMap::new(),
            held_bytes: 0,
            read_bytes: 0,
            counted: CountedTraces {
                traces: HashSet::default(),
                listed: HashSet::default(),
                spans: HashSet::default(),
                memory: Paid::for_scan(&scan.shared, 0)?,
            },
            partial: PartialResult::new(scan)?,
            memory: Paid::for_scan(&scan.shared, 0)?,
        })
    }

    /// Counts as much as the time and the limit of bytes allow, and adds it to `partial`.
    pub(super) async fn run(
        mut self,
        scan: &Arc<Scan>,
        place: &ScanPermit,
        partial: &mut PartialResult,
    ) -> Result<CountedTraces, PortError> {
        let mut is_in_time = true;
        while !self.is_done() && self.read_bytes <= SERIES_FRAME_TOLERANCE * MAX_SERIES_FRAME_BYTES
        {
            let Some(turn) = scan.turn(place).await else {
                is_in_time = false;
                break;
            };
            let step = move |scan: &Scan| self.step(scan).map(|()| self);
            self = scan.step(turn, step).await?;
        }
        self.note_gaps(is_in_time);
        self.partial.sums.is_journal_sampled = self.factor.is_some();
        partial.gaps.add(self.live.gaps);
        partial.merge(self.partial)?;
        if scan.archives.get().is_some() {
            drop(self.memory);
            self.counted.listed = self.live.traces.into_keys().collect();
            self.counted.spans = self.seen;
            self.counted.pay()?;
        }
        Ok(self.counted)
    }

    fn is_done(&self) -> bool {
        self.live.chosen.is_empty() && self.held.is_empty()
    }

    fn note_gaps(&mut self, is_in_time: bool) {
        let next = self.live.chosen.keys().next().copied();
        let gaps = &mut self.partial.gaps;
        for (trace_id, trace) in &self.live.traces {
            let starts = trace.starts.clone();
            let is_unfinished = next.is_some_and(|next| trace.ranks.1 >= next)
                || self.held.contains_key(&(trace.ranks.1, *trace_id));
            if is_unfinished && is_in_time {
                gaps.beyond_journal_limit(starts);
            } else if is_unfinished {
                gaps.out_of_time(starts);
            } else if trace.unread > 0 && self.factor.is_none() {
                gaps.unreadable(starts, &"records of a trace are gone");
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

    /// Counts a batch of held traces if one is ready, or else some frames.
    fn step(&mut self, scan: &Scan) -> Result<(), PortError> {
        if let Some(ready) = self.batch() {
            let traces = std::iter::from_fn(|| self.held.pop_first()).take(ready);
            let traces: Vec<WeighedTrace> = traces.map(|(_, trace)| trace).collect();
            self.held_bytes -= traces.iter().map(WeighedTrace::memory_bytes).sum::<usize>();
            let counted = self.count_held(scan, traces);
            return self.partial.tolerate(counted, &scan.starts);
        }
        let until = self.read_bytes + STEP_FRAME_BYTES;
        for _ in 0..STEP_FRAMES {
            if self.read_bytes < until
                && let Some((_, wanted)) = self.live.chosen.pop_first()
            {
                let counted = self.count_frame(scan, &wanted);
                self.partial.tolerate(counted, &scan.starts)?;
            }
        }
        Ok(())
    }

    fn count_frame(&mut self, scan: &Scan, (id, records): &WantedFrame) -> Result<(), Fault> {
        let frame = scan.shared.storage.journal.frame(*id);
        let frame = frame.map_err(Fault::unreadable)?;
        self.read_bytes += frame.raw_bytes();
        self.partial.inspected_bytes += frame.raw_bytes() as u64;
        let records = records
            .iter()
            .filter_map(|(shard, lsn)| frame.find(*shard, *lsn));
        let records = records.filter(|record| frame.tenant(*record) == Some(&scan.request.tenant));
        let records: Vec<usize> = records.collect();
        let _memory = Paid::for_scan(&scan.shared, frame_memory(&frame, &records))?;
        let (mut rows, mut owners) = (MessageRows::default(), Vec::new());
        for span in records.iter().flat_map(|record| frame.spans(*record)) {
            if let Some(probability) = self.sort(scan, &span)? {
                rows.push(&span.context, span.bytes);
                owners.push((span.trace_id, probability));
            }
        }
        self.memory
            .resize(self.seen.allocation_size() + self.held_bytes)?;
        let factor = self.factor.unwrap_or(1.0);
        self.partial
            .add_messages(scan, &mut rows, (&owners, factor))
    }

    /// Holds a span back if necessary. Returns the probability of its trace if it counts right away.
    fn sort(&mut self, scan: &Scan, span: &FrameSpan<'_>) -> Result<Option<u64>, Fault> {
        let Some(trace) = self.live.traces.get_mut(&span.trace_id) else {
            return Ok(None);
        };
        if !self.seen.insert(xxh3_64(span.bytes)) {
            return Ok(None);
        }
        self.partial.inspected_spans += 1;
        trace.unread = trace.unread.saturating_sub(1);
        let key = (trace.shard, span.trace_id);
        if trace.is_stored.is_none() {
            let stored = self.snapshot.locate(key, &trace.starts);
            let stored = stored.map_err(Fault::unreadable)?;
            if !stored
                .iter()
                .all(|one| scan.cells.contains(one.bucket, one.shard))
            {
                self.partial.gaps.divided(trace.starts.clone(), trace.shard);
            }
            trace.is_stored = Some(!stored.is_empty());
        }
        let is_stored = trace.is_stored == Some(true);
        if is_stored || !scan.selections.of_traces.is_empty() {
            let held = self.held.entry((trace.ranks.1, span.trace_id));
            let held = held.or_insert_with(|| WeighedTrace::new(key, trace.probability));
            self.held_bytes += held.push(&span.context, span.bytes);
        }
        Ok((!is_stored).then_some(trace.probability))
    }

    fn count_held(&mut self, scan: &Scan, traces: Vec<WeighedTrace>) -> Result<(), Fault> {
        if !scan.selections.of_spans.is_empty() {
            self.count_unstored(scan, &traces)?;
        }
        if scan.selections.of_traces.is_empty() {
            return Ok(());
        }
        let (ids, gaps) = (traces.iter().map(|it| it.trace_id), &mut self.partial.gaps);
        self.counted.traces.extend(ids);
        self.counted.pay()?;
        let (mut whole, mut keys) = (Vec::new(), Vec::new());
        for trace in traces {
            let key = (trace.shard, trace.trace_id);
            match scan.archives.get() {
                Some(list) if list.has_trace(scan, key, gaps)? => list.defer(scan, trace, gaps)?,
                _ => {
                    whole.push(trace);
                    keys.push(key);
                }
            }
        }
        let stored = locate(scan, &keys, &scan.surroundings())?;
        count_whole(scan, whole, &stored, &mut self.partial)
    }

    /// Counts the spans that the snapshot lacks of traces of which it has others.
    fn count_unstored(&mut self, scan: &Scan, traces: &[WeighedTrace]) -> Result<(), Fault> {
        let (mut stored, mut fragments) = (Vec::new(), Vec::new());
        for trace in traces {
            let listed = self.live.traces.get(&trace.trace_id);
            if let Some(listed) = listed.filter(|listed| listed.is_stored == Some(true)) {
                let found = self
                    .snapshot
                    .locate((trace.shard, trace.trace_id), &listed.starts);
                fragments.extend(found.map_err(Fault::unreadable)?);
                stored.push(trace);
            }
        }
        let hashes = self.snapshot.span_hashes(&fragments);
        let hashes = hashes.map_err(Fault::unreadable)?.into_iter().flatten();
        let hashes: HashSet<u64, FixedState> = hashes.collect();
        let (mut rows, mut owners) = (MessageRows::default(), Vec::new());
        for trace in stored {
            for (context, span) in trace.whole.spans.iter() {
                if !hashes.contains(&xxh3_64(span)) {
                    rows.push(&context, span);
                    owners.push((trace.trace_id, trace.probability));
                }
            }
        }
        let factor = self.factor.unwrap_or(1.0);
        self.partial
            .add_messages(scan, &mut rows, (&owners, factor))
    }
}

/// The memory for a frame and for the columns of some of its records.
fn frame_memory(frame: &Frame, records: &[usize]) -> usize {
    let spans = records.iter().map(|record| frame.span_count(*record));
    frame.memory_bytes() + spans.sum::<usize>() * SERIES_ROW_BYTES
}
