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
    // Each stored fragment, and the index of its trace. Their spans pass by, so a large stored trace takes no memory.
    let (owners, stored): (Vec<usize>, Vec<FragmentLocation>) = (traces.iter_mut().enumerate())
        .flat_map(|(owner, (_, stored))| stored.drain(..).map(move |fragment| (owner, fragment)))
        .unzip();

    let own_ids = Vec::from_iter(traces.iter().map(|(trace, _)| span_ids(arena, trace)));
    let mut is_disjoint = vec![false; stored.len()];
    blocks.visit_span_ids(&stored, &mut |at, ids| {
        is_disjoint[at] = !ids.iter().any(|id| own_ids[owners[at]].contains(id));
    })?;
    let suspects = owners.into_iter().zip(stored).zip(is_disjoint);
    let (owners, stored): (Vec<_>, Vec<_>) = suspects
        .filter_map(|(suspect, is_disjoint)| (!is_disjoint).then_some(suspect))
        .unzip();

    let mut repeated = vec![HashSet::<u64, FixedState>::default(); traces.len()];
    let mut is_read = vec![false; stored.len()];
    blocks.visit_span_hashes(&stored, &mut |at, hashes| {
        let (trace, _) = &traces[owners[at]];
        repeated[owners[at]].extend(hashes.into_iter().filter(|hash| trace.has_hash(*hash)));
        is_read[at] = true;
    })?;
    for (owner, is_read) in owners.into_iter().zip(is_read) {
        // A damaged fragment may have the same spans, so the commit must not add up the summaries.
        traces[owner].0.compared.take_if(|_| !is_read);
    }
    for ((trace, _), repeated) in traces
        .into_iter()
        .zip(repeated)
        .filter(|(_, repeated)| !repeated.is_empty())
    {
        arena.retain(&mut trace.spans, |span| !repeated.contains(&xxh3_64(span)));
        trace.kept.summary = None;
    }
    Ok(())
}

fn span_ids(arena: &SpanArena, trace: &TraceWithSpans) -> HashSet<SpanId, FixedState> {
    let spans = arena.iter(&trace.spans);
    spans
        .filter_map(|(_, span)| RawSpan::read(span).span_id.try_into().ok().map(SpanId))
        .collect()
}

/// The traces that need a comparison. Notes in each trace what it is compared with.
fn locate<'a>(
    shared: &Shared,
    arena: &SpanArena,
    gathered: &'a mut [TraceWithSpans],
) -> Result<Vec<Stored<'a>>, BlockError> {
    let (mut traces, may_continue) = (Vec::new(), shared.storage.may_continue());
    for one in gathered {
        let (kept, key) = (&one.kept, (one.shard, one.kept.trace_id));
        let summary = kept.summary.as_ref();
        let is_late = kept.has_earlier || summary.is_none_or(&may_continue);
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
        let mut stored = ignore_damage(kept.trace_id, found)?.concat();
        let fragments = stored.iter().map(|it| (it.bucket, it.fragment)).collect();
        blocks.retain_with_starts(&mut stored, &starts);
        one.compared = Some(Compared { starts, fragments });
        traces.extend((!stored.is_empty()).then_some((one, stored)));
    }
    Ok(traces)
}
