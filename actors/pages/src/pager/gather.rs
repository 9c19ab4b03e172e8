//! Reads the spans of the traces in a paging job from the journal.

use std::collections::BTreeSet;

use foldhash::fast::FixedState;
use hashbrown::{HashMap, HashSet};
use smallvec::SmallVec;
use spandrel_assembler::{CompiledSettings, KeptTrace, ShippedTrace};
use spandrel_model::batch::SpanBatch;
use spandrel_model::error::ErrorClass;
use spandrel_model::ids::{Lsn, ShardId, TraceId};
use spandrel_runtime::{Shared, SpanArena, SpanList, TraceSpans};
use spandrel_storage::journal::Frame;
use xxhash_rust::xxh3::xxh3_64;

use super::commit::Compared;
use super::stored_spans::remove_stored_spans;
use crate::error::WriteError;

/// Approximate size of the contexts of a job in bytes.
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
    /// It may have spans in blocks, and none of those is among `spans`.
    pub(super) compared: Option<Compared>,
}

impl TraceWithSpans {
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
    /// Returns false if the set contains the hash.
    fn insert(&mut self, hash: u64) -> bool {
        if self.few.contains(&hash) || self.many.contains(&hash) {
            return false;
        }
        if self.few.len() < FEW_HASHES {
            self.few.push(hash);
            return true;
        }
        self.many.insert(hash)
    }
}

/// Reads the spans of the traces. Reads each frame once.
pub(super) fn gather(
    shared: &Shared,
    arena: &mut SpanArena,
    buffer: &mut Vec<u8>,
    kept: Vec<(ShardId, KeptTrace)>,
) -> Result<Vec<TraceWithSpans>, WriteError> {
    let mut wanted: BTreeSet<(ShardId, Lsn)> = BTreeSet::new();
    let mut numbers: HashMap<(ShardId, TraceId), SmallVec<[u32; 1]>, FixedState> =
        HashMap::with_capacity_and_hasher(kept.len(), FixedState::default());
    let mut gathered: Vec<TraceWithSpans> = Vec::with_capacity(kept.len());
    let bytes: u64 = kept.iter().map(|(_, kept)| kept.bytes).sum();
    arena.reserve(usize::try_from(bytes).unwrap_or(0) + CONTEXT_BYTES);
    for ((shard, kept), number) in kept.into_iter().zip(0u32..) {
        wanted.extend(kept.references.iter().map(|lsn| (shard, *lsn)));
        let same = numbers.entry((shard, kept.trace_id)).or_default();
        same.push(number);
        let counted = kept
            .summary
            .as_ref()
            .map_or(0, |summary| summary.span_count);
        gathered.push(TraceWithSpans {
            shard,
            kept,
            hashes: Hashes::default(),
            hash_sum: 0,
            spans: SpanList::with_capacity(counted as usize),
            compared: None,
        });
    }
    let (mut frames, records) = (0u32, wanted.len());
    let mut gone: BTreeSet<(ShardId, Lsn)> = BTreeSet::new();
    while let Some(&(shard, lsn)) = wanted.first() {
        let Some(frame) = read_frame(shared, shard, lsn, std::mem::take(buffer))? else {
            gone.extend(wanted.take(&(shard, lsn)));
            continue;
        };
        frames += 1;
        // The numbers that the contexts of this frame have in the arena.
        let mut contexts = vec![None; frame.context_count()];
        for (number, head) in frame.records().iter().enumerate() {
            if !wanted.remove(&(head.shard, head.lsn)) {
                continue;
            }
            let Some(tenant) = frame.tenant(number) else {
                continue;
            };
            for span in frame.spans(number) {
                let traces = numbers.get(&(head.shard, span.trace_id));
                for &at in traces.into_iter().flatten() {
                    let one: &mut TraceWithSpans = &mut gathered[at as usize];
                    // A record that is read for other traces may have spans of this one for another hour.
                    if one.kept.references.binary_search(&head.lsn).is_err() {
                        continue;
                    }
                    let hash = xxh3_64(span.bytes);
                    if one.kept.tenant == *tenant && one.hashes.insert(hash) {
                        one.hash_sum = one.hash_sum.wrapping_add(hash);
                        let context = &mut contexts[span.context_number as usize];
                        let context = *context.get_or_insert_with(|| arena.context(&span.context));
                        arena.push_in(&mut one.spans, context, span.bytes);
                    }
                }
            }
        }
        wanted.remove(&(shard, lsn));
        *buffer = frame.into_buffer();
    }
    tracing::debug!(traces = gathered.len(), records, frames, "spans read");
    log_lost_spans(&gathered, &gone);
    remove_stored_spans(shared, arena, &mut gathered)?;
    Ok(gathered)
}

/// Logs traces that have fewer spans than their verdict counted, if one of their records is gone. A replica that has
/// joined lacks older records, but has others that repeat their spans, so none of these are lost. The dropped spans of an
/// earlier term come with a recall, which logs its own failure.
fn log_lost_spans(gathered: &[TraceWithSpans], gone: &BTreeSet<(ShardId, Lsn)>) {
    if gone.is_empty() {
        return;
    }
    for one in gathered {
        let mut references = one.kept.references.iter();
        let is_recalled =
            |lsn: &Lsn| one.kept.record.follows_drop() && lsn.term() < one.kept.fragment.term();
        let lacks = references.any(|lsn| gone.contains(&(one.shard, *lsn)) && !is_recalled(lsn));
        let counted = usize::try_from(one.kept.record.span_count).unwrap_or(0);
        if lacks && !one.kept.stored && one.spans.len() < counted {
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

/// Reads the frame of a record into `buffer`. Returns `None` if it is gone or damaged; the spans in other frames are
/// stored anyway.
fn read_frame(
    shared: &Shared,
    shard: ShardId,
    lsn: Lsn,
    buffer: Vec<u8>,
) -> Result<Option<Frame>, WriteError> {
    let journal = &shared.storage.journal;
    let Some(id) = journal.locate(shard, lsn)? else {
        return Ok(None);
    };
    match journal.read(id, buffer) {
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
