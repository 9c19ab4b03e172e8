//! Blocks must not store a span twice. So the spans of late fragments, and of traces that a copy has brought, are compared
//! with the stored ones.

use foldhash::fast::FixedState;
use hashbrown::HashSet;
use spandrel_model::ids::{Bucket, ShardId, SpanId, TenantId, TraceId, UnixNanos};
use spandrel_model::otlp::RawSpan;
use spandrel_runtime::{Shared, SpanArena, ignore_damage};
use spandrel_storage::block::{BlockError, FragmentLocation};
use xxhash_rust::xxh3::xxh3_64;

use super::commit::Compared;
use super::gather::TraceWithSpans;

/// A trace of a job, with its fragments in blocks.
type Stored<'a> = (&'a mut TraceWithSpans, Vec<FragmentLocation>);

/// Whether a copy from another node has brought spans of a trace while it waited for its page here.
pub(super) fn has_copy(
    shared: &Shared,
    tenant: &TenantId,
    bucket: Bucket,
    (shard, trace): (ShardId, TraceId),
) -> Result<bool, BlockError> {
    let blocks = &shared.storage.blocks;
    let stored = ignore_damage(trace, blocks.fragments_since(bucket, tenant, shard, trace))?;
    Ok(stored.iter().any(|one| one.fragment.is_copied()))
}

/// Removes spans that blocks have already. Compares the span ids first, and reads the stored spans only if an id may match:
/// most late spans are new.
pub(super) fn remove_stored_spans(
    shared: &Shared,
    arena: &SpanArena,
    gathered: &mut [TraceWithSpans],
) -> Result<(), BlockError> {
    let (mut traces, blocks) = (locate(shared, arena, gathered)?, &shared.storage.blocks);
    let all = |traces: &[Stored<'_>]| Vec::from_iter(traces.iter().flat_map(|it| it.1.clone()));

    let mut ids = blocks.span_ids(&all(&traces))?.into_iter();
    traces.retain(|(one, fragments)| {
        let (stored, is_whole) = union(fragments, &mut ids);
        let spans = arena.iter(&one.spans);
        let mut ids = spans.filter_map(|(_, span)| RawSpan::read(span).span_id.try_into().ok());
        !is_whole || ids.any(|id| stored.contains(&SpanId(id)))
    });

    let mut hashes = blocks.span_hashes(&all(&traces))?.into_iter();
    for (one, fragments) in traces {
        let (stored, is_whole) = union(&fragments, &mut hashes);
        // A damaged fragment may have the same spans, so the commit must not add up the summaries.
        one.compared.take_if(|_| !is_whole);
        arena.retain(&mut one.spans, |span| {
            let hash = xxh3_64(span);
            let is_new = !stored.contains(&hash);
            if !is_new {
                (one.hash_sum, one.kept.summary) = (one.hash_sum.wrapping_sub(hash), None);
            }
            is_new
        });
    }
    Ok(())
}

/// The traces that need a comparison. Notes in each trace what it is compared with.
fn locate<'a>(
    shared: &Shared,
    arena: &SpanArena,
    gathered: &'a mut [TraceWithSpans],
) -> Result<Vec<Stored<'a>>, BlockError> {
    let (mut traces, known) = (Vec::new(), shared.storage.known_verdicts());
    for one in gathered {
        let (kept, key) = (&one.kept, (one.shard, one.kept.trace_id));
        let summary = kept.summary.as_ref();
        let is_late = kept.has_earlier || summary.is_none_or(|it| known.may_continue(it));
        if !is_late && !has_copy(shared, &kept.tenant, kept.bucket, key)? {
            continue;
        }
        // Equal spans start at the same time. So a long trace is compared only with its latest hours.
        let spans = arena.iter(&one.spans);
        let starts = spans.map(|(_, span)| UnixNanos(RawSpan::read(span).start));
        let Some((first, last)) = starts
            .map(|at| (at, at))
            .reduce(|all, one| (all.0.min(one.0), all.1.max(one.1)))
        else {
            continue;
        };
        let (blocks, starts) = (&shared.storage.blocks, first..=last);
        let found = blocks.fragments_of_all(Bucket(0), &kept.tenant, &[key], &starts);
        let stored = ignore_damage(kept.trace_id, found)?.concat();
        let fragments = stored.iter().map(|it| (it.bucket, it.fragment)).collect();
        one.compared = Some(Compared { starts, fragments });
        traces.extend((!stored.is_empty()).then_some((one, stored)));
    }
    Ok(traces)
}

/// Takes what was read of the spans of each fragment. Returns all of it, and whether damage has left no span out.
fn union<T: Eq + std::hash::Hash>(
    fragments: &[FragmentLocation],
    read: &mut impl Iterator<Item = Vec<T>>,
) -> (HashSet<T, FixedState>, bool) {
    let (mut all, mut is_whole) = (HashSet::default(), true);
    for (fragment, of_spans) in fragments.iter().zip(read) {
        is_whole &= of_spans.len() == fragment.rows as usize;
        all.extend(of_spans);
    }
    (all, is_whole)
}
