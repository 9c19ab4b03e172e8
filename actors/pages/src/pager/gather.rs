//! Reads the spans of the traces in a paging job from the journal, and cuts large traces into fragments.
//!
//! Frames are read in their order, each once. A fragment that is full ends before its next record, and the rest of its trace
//! stays with the shard. So a job's memory is bounded, whatever the size of a trace, and however wrong its estimate.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use foldhash::fast::FixedState;
use hashbrown::{HashMap, HashSet};
use smallvec::SmallVec;
use spandrel_assembler::{CompiledSettings, KeptTrace, ShippedTrace};
use spandrel_model::batch::SpanBatch;
use spandrel_model::error::ErrorClass;
use spandrel_model::ids::{Lsn, ShardId, TraceId};
use spandrel_runtime::{Shared, SpanArena, SpanList, TraceSpans};
use spandrel_storage::block::SpanAmount;
use spandrel_storage::journal::{Frame, FrameId};
use xxhash_rust::xxh3::xxh3_64;

use super::commit::Compared;
use crate::error::WriteError;

/// Approximate size of the contexts of a job in bytes. It is more than a frame has.
const CONTEXT_BYTES: usize = 1 << 20;
/// Number of span hashes up to which a list is searched instead of a hash set.
const FEW_HASHES: usize = 16;

/// A trace of the job, with its spans.
pub(super) struct TraceWithSpans {
    pub(super) shard: ShardId,
    pub(super) kept: KeptTrace,
    /// Hashes of its spans, to skip duplicates: if a client sent a batch twice, the journal contains it twice.
    hashes: Hashes,
    /// Sum of the hashes of `spans`, modulo 2^64.
    pub(super) hash_sum: u64,
    pub(super) spans: SpanList,
    /// The bytes that its spans and contexts have added to the arena.
    bytes: usize,
    /// The fragment ends before the last record that the shard has handed over.
    pub(super) is_cut: bool,
    /// The reason why it cannot be written in this job.
    pub(super) failure: Option<Arc<WriteError>>,
    /// It may have spans in blocks, and none of those is among `spans`.
    pub(super) compared: Option<Compared>,
}

impl TraceWithSpans {
    fn new(shard: ShardId, kept: KeptTrace, full: SpanAmount) -> Self {
        let counted = kept
            .summary
            .as_ref()
            .map_or(0, |summary| summary.span_count as usize);
        let mut trace = Self {
            shard,
            kept,
            hashes: Hashes::default(),
            hash_sum: 0,
            spans: SpanList::with_capacity(counted.min(full.spans)),
            bytes: 0,
            is_cut: false,
            failure: None,
            compared: None,
        };
        // Further records would be located in vain.
        if let Some(&beyond) = trace.kept.references.get(full.spans) {
            trace.cut_before(beyond);
        }
        trace
    }

    /// Leaves this record and the later ones to another fragment.
    fn cut_before(&mut self, lsn: Lsn) {
        let kept = &mut self.kept;
        kept.references
            .truncate(kept.references.partition_point(|earlier| *earlier < lsn));
        kept.fragment = kept.references.last().copied().unwrap_or_default();
        (kept.summary, kept.has_rest, self.is_cut) = (None, true, true);
    }

    /// Whether the job was full before its first record.
    pub(super) fn is_postponed(&self) -> bool {
        self.is_cut && self.kept.references.is_empty()
    }

    fn size(&self) -> SpanAmount {
        SpanAmount {
            spans: self.spans.len(),
            bytes: self.bytes,
        }
    }

    fn wants(&self, lsn: Lsn) -> bool {
        self.failure.is_none() && self.kept.references.binary_search(&lsn).is_ok()
    }

    /// Whether a span with this hash was read for it.
    pub(super) fn has_hash(&self, hash: u64) -> bool {
        self.hashes.contains(hash)
    }

    /// The description of the trace that followers get with its page.
    pub(super) fn shipped(&self) -> ShippedTrace {
        ShippedTrace {
            shard: self.shard,
            trace_id: self.kept.trace_id,
            fragment: self.kept.fragment,
            references: self.kept.references.clone(),
            spans: u32::try_from(self.spans.len()).unwrap_or(u32::MAX),
            hashes: self.hash_sum,
        }
    }
}

/// A set of hashes, usually small.
#[derive(Default)]
struct Hashes {
    few: SmallVec<[u64; FEW_HASHES]>,
    many: HashSet<u64, FixedState>,
}

impl Hashes {
    fn contains(&self, hash: u64) -> bool {
        self.few.contains(&hash) || self.many.contains(&hash)
    }

    /// Returns false if the set contains the hash.
    fn insert(&mut self, hash: u64) -> bool {
        if self.contains(hash) {
            return false;
        }
        if self.few.len() < FEW_HASHES {
            self.few.push(hash);
            return true;
        }
        self.many.insert(hash)
    }
}

/// Records, each with the index of a trace that has spans in it.
type WantedRecords = Vec<((ShardId, Lsn), usize)>;
/// The indexes of the traces with an id. Tenants may share an id.
type TraceIndexes = HashMap<(ShardId, TraceId), SmallVec<[usize; 1]>, FixedState>;

/// Reads a fragment of each trace, until the arena has `most_bytes`. A frame that cannot be read fails only the traces in it.
pub(super) fn gather(
    shared: &Shared,
    (arena, most_bytes): (&mut SpanArena, usize),
    buffer: &mut Vec<u8>,
    kept: Vec<(ShardId, KeptTrace)>,
) -> Vec<TraceWithSpans> {
    let full = shared.env.page_sizes.fragment;
    arena.clear();
    // Memory that is never written takes no room.
    arena.reserve(most_bytes + CONTEXT_BYTES);
    let mut traces = Vec::from_iter(
        kept.into_iter()
            .map(|(shard, kept)| TraceWithSpans::new(shard, kept, full)),
    );
    let mut indexes = TraceIndexes::with_capacity_and_hasher(traces.len(), FixedState::default());
    for (index, trace) in traces.iter().enumerate() {
        indexes
            .entry((trace.shard, trace.kept.trace_id))
            .or_default()
            .push(index);
    }
    let (frames, mut gone) = locate(shared, &mut traces);
    for (id, mut records) in frames {
        records.retain(|&((_, lsn), index)| {
            let trace = &mut traces[index];
            if trace.wants(lsn) && (trace.size().reaches(full) || arena.bytes() >= most_bytes) {
                trace.cut_before(lsn);
            }
            trace.wants(lsn)
        });
        if records.is_empty() {
            continue;
        }
        match read_frame(shared, id, std::mem::take(buffer)) {
            Ok(Some(frame)) => {
                copy_spans(&frame, &records, &indexes, arena, &mut traces);
                *buffer = frame.into_buffer();
            }
            Ok(None) => gone.extend(records.iter().map(|(record, _)| *record)),
            Err(error) => fail(&mut traces, &records, error),
        }
    }
    log_lost_spans(shared, &traces, &gone);
    traces
}

/// The wanted records of each frame in their order, and the records that the journal should have but lacks.
///
/// Inherited frames come first, but may have later records than the node's own frames. A trace is cut where its frames
/// go back: otherwise a later record could fill each fragment before the first record is read, for ever.
fn locate(
    shared: &Shared,
    traces: &mut [TraceWithSpans],
) -> (BTreeMap<FrameId, WantedRecords>, BTreeSet<(ShardId, Lsn)>) {
    let mut wanted = WantedRecords::new();
    for (index, trace) in traces.iter().enumerate() {
        wanted.extend(
            trace
                .kept
                .references
                .iter()
                .map(|lsn| ((trace.shard, *lsn), index)),
        );
    }
    wanted.sort_unstable();
    let (mut frames, mut gone) = (BTreeMap::<_, WantedRecords>::new(), BTreeSet::new());
    let mut last_frames = vec![FrameId::OLDEST; traces.len()];
    for same in wanted.chunk_by(|(record, _), (next, _)| record == next) {
        let ((shard, lsn), _) = same[0];
        // Asked first, because an inheritance may end at any moment.
        let has_history = shared.storage.checkpoints.gap(shard).is_none();
        match shared.storage.journal.locate(shard, lsn) {
            Ok(Some(frame)) => {
                for &(_, index) in same {
                    let goes_back = frame < std::mem::replace(&mut last_frames[index], frame);
                    if goes_back && traces[index].wants(lsn) {
                        traces[index].cut_before(lsn);
                    }
                }
                frames.entry(frame).or_default().extend(same);
            }
            Ok(None) => gone.extend(has_history.then_some((shard, lsn))),
            Err(error) => fail(traces, same, error.into()),
        }
    }
    (frames, gone)
}

fn fail(traces: &mut [TraceWithSpans], records: &[((ShardId, Lsn), usize)], error: WriteError) {
    let error = Arc::new(error);
    for (_, index) in records {
        traces[*index].failure = Some(Arc::clone(&error));
    }
}

/// Copies the spans of the wanted records of a frame to their traces.
fn copy_spans(
    frame: &Frame,
    wanted: &WantedRecords,
    indexes: &TraceIndexes,
    arena: &mut SpanArena,
    traces: &mut [TraceWithSpans],
) {
    // The numbers that the contexts of this frame have in the arena.
    let mut contexts = vec![None; frame.context_count()];
    for (number, head) in frame.records().iter().enumerate() {
        let found = wanted.binary_search_by_key(&(head.shard, head.lsn), |(record, _)| *record);
        let Some(tenant) = frame.tenant(number).filter(|_| found.is_ok()) else {
            continue;
        };
        for span in frame.spans(number) {
            for &index in indexes
                .get(&(head.shard, span.trace_id))
                .into_iter()
                .flatten()
            {
                let trace = &mut traces[index];
                // A record that is read for other traces may have spans of this trace for another fragment.
                if !trace.wants(head.lsn) || trace.kept.tenant != *tenant {
                    continue;
                }
                let (hash, before) = (xxh3_64(span.bytes), arena.bytes());
                if trace.hashes.insert(hash) {
                    trace.hash_sum = trace.hash_sum.wrapping_add(hash);
                    let context = &mut contexts[span.context_number as usize];
                    let context = *context.get_or_insert_with(|| arena.context(&span.context));
                    arena.push_in(&mut trace.spans, context, span.bytes);
                    trace.bytes += arena.bytes() - before;
                }
            }
        }
    }
}

/// Logs traces that have fewer spans than their verdict counted, if one of their records is gone. A joining replica may not have
/// inherited a record yet; it holds no data of that term, and copies the page from the nodes that do.
fn log_lost_spans(shared: &Shared, gathered: &[TraceWithSpans], gone: &BTreeSet<(ShardId, Lsn)>) {
    if gone.is_empty() {
        return;
    }
    for one in gathered {
        let mut references = one.kept.references.iter();
        let has_history = shared.storage.checkpoints.gap(one.shard).is_none();
        let lacks = has_history && references.any(|lsn| gone.contains(&(one.shard, *lsn)));
        let counted = usize::try_from(one.kept.record.span_count).unwrap_or(0);
        if lacks && !one.kept.stored && !one.is_cut && one.spans.len() < counted {
            tracing::error!(
                shard = one.shard.0,
                trace = %one.kept.trace_id,
                found = one.spans.len(),
                counted,
                "spans of a kept trace are lost, its records are gone"
            );
        }
    }
}

/// Reads a frame into `buffer`. Returns `None` if it is damaged; the spans in other frames are stored anyway.
fn read_frame(shared: &Shared, id: FrameId, buffer: Vec<u8>) -> Result<Option<Frame>, WriteError> {
    match shared.storage.journal.read(id, buffer) {
        Ok(frame) => Ok(Some(frame)),
        Err(error) if error.class() == ErrorClass::Corrupt => {
            shared.storage.lose_records(shared.env.now());
            Ok(None)
        }
        Err(error) => Err(error.into()),
    }
}

/// Scans the spans of a trace again. The numbers of the attribute keys belong to these settings.
pub(super) fn scan(
    arena: &SpanArena,
    one: &TraceWithSpans,
    settings: &CompiledSettings,
) -> Option<SpanBatch> {
    let mut copy = TraceSpans::default();
    let spans = arena.iter(&one.spans);
    spans.for_each(|(context, span)| copy.push(&context, span));
    let (tenant, at) = (&one.kept.tenant, one.kept.record.decided_at);
    copy.scan(tenant, at, settings)
}
