//! Reads the spans of the traces in a paging job from the journal. Blocks must not store a span twice, so spans of late
//! fragments, and of traces that a copy has brought, are compared with the stored ones.

use std::collections::BTreeSet;

use foldhash::fast::FixedState;
use hashbrown::{HashMap, HashSet};
use smallvec::SmallVec;
use spandrel_assembler::{CompiledSettings, KeptTrace, ShippedTrace};
use spandrel_model::batch::SpanBatch;
use spandrel_model::error::ErrorClass;
use spandrel_model::ids::{Bucket, Lsn, ShardId, SpanId, TenantId, TraceId, UnixNanos};
use spandrel_model::otlp::RawSpan;
use spandrel_runtime::{Shared, SpanArena, SpanList, TraceSpans, ignore_damage};
use spandrel_storage::block::{BlockError, FragmentLocation};
use spandrel_storage::journal::Frame;
use xxhash_rust::xxh3::xxh3_64;

use super::commit::Compared;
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

/// Whether a copy from another node has brought spans of a trace while it waited for its page here.
pub(super) fn has_copy(
    shared: &Shared,
    tenant: &TenantId,
    bucket: Bucket,
    (shard, trace): (ShardId, TraceId),
) -> Result<bool, BlockError> {
    let stored = shared
        .storage
        .blocks
        .fragments_since(bucket, tenant, shard, trace);
    let stored = ignore_damage(trace, stored)?;
    Ok(stored.iter().any(|one| one.fragment.is_copied()))
}

/// Removes spans that blocks have already. Compares the span ids first, and reads the stored spans
/// only if an id matches: most late spans are new.
fn remove_stored_spans(
    shared: &Shared,
    arena: &SpanArena,
    gathered: &mut [TraceWithSpans],
) -> Result<(), WriteError> {
    let (mut late, known) = (Vec::new(), shared.storage.known_verdicts());
    for one in gathered.iter_mut() {
        let kept = &one.kept;
        let is_compared = kept.has_earlier
            || kept
                .summary
                .as_ref()
                .is_none_or(|summary| known.may_continue(summary))
            || has_copy(
                shared,
                &kept.tenant,
                kept.bucket,
                (one.shard, kept.trace_id),
            )?;
        // Equal spans start at the same time. So a long trace is compared only with its latest hours.
        let starts = arena
            .iter(&one.spans)
            .filter(|_| is_compared)
            .map(|(_, span)| UnixNanos(RawSpan::read(span).start));
        let Some((first, last)) = starts
            .map(|at| (at, at))
            .reduce(|all, one| (all.0.min(one.0), all.1.max(one.1)))
        else {
            continue;
        };
        let key = [(one.shard, kept.trace_id)];
        let found =
            shared
                .storage
                .blocks
                .fragments_of_all(Bucket(0), &kept.tenant, &key, &(first..=last));
        let fragments = ignore_damage(kept.trace_id, found)?.concat();
        one.compared = Some(Compared {
            starts: first..=last,
            fragments: fragments
                .iter()
                .map(|one| (one.bucket, one.fragment))
                .collect(),
        });
        late.extend((!fragments.is_empty()).then_some((one, fragments)));
    }
    let located = |late: &[(&mut TraceWithSpans, Vec<FragmentLocation>)]| {
        let fragments = late.iter().enumerate();
        let fragments = fragments.flat_map(|(at, (_, fragments))| {
            let fragments = fragments.iter().cloned();
            fragments.map(move |fragment| (at, fragment))
        });
        fragments.unzip::<usize, FragmentLocation, Vec<_>, Vec<_>>()
    };
    let (owners, fragments) = located(&late);
    let ids = shared.storage.blocks.span_ids(&fragments)?;
    let mut stored: Vec<HashSet<SpanId, FixedState>> = vec![HashSet::default(); late.len()];
    for (&at, ids) in owners.iter().zip(ids) {
        stored[at].extend(ids);
    }
    let mut stored = stored.into_iter();
    late.retain(|(one, _)| {
        let stored = stored.next().unwrap_or_default();
        let mut ids = arena
            .iter(&one.spans)
            .filter_map(|(_, span)| RawSpan::read(span).span_id.try_into().ok());
        ids.any(|id| stored.contains(&SpanId(id)))
    });
    let (owners, fragments) = located(&late);
    let mut hashes: Vec<HashSet<u64, FixedState>> = vec![HashSet::default(); late.len()];
    let mut unread = Vec::from_iter(fragments.iter().map(|one| one.rows));
    shared
        .storage
        .blocks
        .visit_all(&fragments, &mut |number, _, _, span| {
            if let Some(&at) = owners.get(number) {
                unread[number] = unread[number].saturating_sub(1);
                hashes[at].insert(xxh3_64(span));
            }
        })?;
    // A damaged fragment may have the same spans, so the commit must not add up the summaries.
    for (&at, _) in owners.iter().zip(unread).filter(|(_, rows)| *rows > 0) {
        late[at].0.compared = None;
    }
    for ((one, _), hashes) in late.into_iter().zip(hashes) {
        let TraceWithSpans {
            spans,
            hash_sum,
            kept,
            ..
        } = one;
        arena.retain(spans, |span| {
            let hash = xxh3_64(span);
            let is_new = !hashes.contains(&hash);
            if !is_new {
                (*hash_sum, kept.summary) = (hash_sum.wrapping_sub(hash), None);
            }
            is_new
        });
    }
    Ok(())
}
