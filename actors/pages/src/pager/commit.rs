//! Commits pages to their block, and keeps the summaries of their traces complete.
//!
//! Invariant: among the summaries of a trace in this node's blocks, the one of the newest fragment covers all
//! fragments. Search reads only that one. The merge here is needed because a replica that joined may write late spans
//! of a trace before it gets a copy of the earlier ones, and a copy may contain either of them. If the earlier ones have
//! moved to the cold tier, the summary is marked as truncated, so that it rules the trace out of no search.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use foldhash::fast::FixedState;
use hashbrown::HashSet;
use spandrel_model::ids::{Bucket, ShardId, SpanId, TraceId};
use spandrel_model::summary::TraceSummary;
use spandrel_runtime::{Shared, ignore_damage};
use spandrel_storage::block::{BlockWrite, FragmentLocation};
use spandrel_storage::page::{PageReader, PlacedFragment};
use xxhash_rust::xxh3::xxh3_64;

use crate::error::WriteError;

/// Origin of the spans in a write.
pub enum SpansFrom {
    /// This node's journal.
    Journal {
        /// Traces with earlier spans in blocks.
        late: BTreeSet<TraceId>,
    },
    /// The block of another node.
    Node {
        /// Unreadable pages of the bucket. The write replaces what was on them.
        unreadable: BTreeSet<u64>,
    },
}

/// Writes pages to their block, and publishes their summaries to search.
pub fn commit_pages(
    shared: &Shared,
    mut write: BlockWrite,
    from: &SpansFrom,
) -> Result<(), WriteError> {
    // The pager, the copier and the comparer all write. The lock makes them publish summaries in the order of their
    // sequence numbers.
    let _writer = shared.storage.lock_blocks();
    let (blocks, bucket) = (&shared.storage.blocks, write.bucket);
    // Stored summaries are replaced first. If the node stops in between, they cover spans that will be written again.
    for (bucket, replaced) in merge_summaries(shared, &mut write, from)? {
        match blocks.replace_summaries(bucket, &write.tenant, &replaced) {
            Ok(sequences) => publish(shared, bucket, sequences.zip(replaced)),
            // The summaries in the block stay as they are.
            Err(error) if error.is_damage() => {
                tracing::error!(bucket = bucket.0, %error, "replacing summaries failed, the block is damaged");
            }
            Err(error) => return Err(error.into()),
        }
    }
    let committed = match from {
        SpansFrom::Node { unreadable } => blocks.commit_over(&write, unreadable),
        SpansFrom::Journal { .. } => blocks.commit(&write),
    };
    let sequences = committed?;
    let count = usize::try_from(sequences.end - sequences.start).unwrap_or(usize::MAX);
    if count == write.summaries.len() {
        publish(shared, bucket, sequences.zip(write.summaries));
    } else {
        // A crash happened after an earlier commit, before its traces were removed from the shard. The block knows
        // which summaries are new.
        let read = blocks.summaries(bucket, sequences.start.saturating_sub(1), count)?;
        publish(shared, bucket, read.into_iter());
    }
    Ok(())
}

fn publish(shared: &Shared, bucket: Bucket, written: impl Iterator<Item = (u64, TraceSummary)>) {
    let written = written.map(|(at, summary)| (at, Arc::new(summary)));
    shared.storage.recent.add(bucket, written.collect());
}

/// A trace of a write with more than one fragment.
struct SplitTrace {
    shard: ShardId,
    trace: TraceId,
    /// Indexes of its summaries in the write.
    numbers: Vec<usize>,
    /// Its other fragments, in blocks.
    others: Vec<FragmentLocation>,
}

/// Makes the summaries of a write cover all fragments of their traces. Returns, by bucket, new summaries for stored
/// fragments that are newer than those in the write.
fn merge_summaries(
    shared: &Shared,
    write: &mut BlockWrite,
    from: &SpansFrom,
) -> Result<BTreeMap<Bucket, Vec<TraceSummary>>, WriteError> {
    let split_traces = split_traces(shared, write, from)?;
    if let SpansFrom::Journal { late } = from
        && !shared.cold.catalogue.hours().is_empty()
    {
        mark_continued(&mut write.summaries, late, &split_traces);
    }
    let counts = count_spans(shared, write, &split_traces)?;
    let mut replaced: BTreeMap<Bucket, Vec<TraceSummary>> = BTreeMap::new();
    for (trace, counted) in split_traces.iter().zip(counts) {
        let newer = merge_trace_summaries(shared, write, trace, counted)?;
        if let Some(summary) = newer {
            replaced.entry(summary.bucket).or_default().push(summary);
        }
    }
    Ok(replaced)
}

/// Marks the summaries of late spans whose earlier ones are in no block, because those may have moved.
fn mark_continued(summaries: &mut [TraceSummary], late: &BTreeSet<TraceId>, split: &[SplitTrace]) {
    let with_earlier = split.iter().filter(|one| !one.others.is_empty());
    let with_earlier = BTreeSet::from_iter(with_earlier.map(|one| one.trace));
    for summary in summaries {
        summary.truncated |=
            late.contains(&summary.trace_id) && !with_earlier.contains(&summary.trace_id);
    }
}

fn split_traces(
    shared: &Shared,
    write: &BlockWrite,
    from: &SpansFrom,
) -> Result<Vec<SplitTrace>, WriteError> {
    let mut traces: BTreeMap<(ShardId, TraceId), Vec<usize>> = BTreeMap::new();
    for (number, summary) in write.summaries.iter().enumerate() {
        let of_trace = traces.entry((summary.shard, summary.trace_id));
        of_trace.or_default().push(number);
    }
    let mut split_traces = Vec::new();
    for ((shard, trace), numbers) in traces {
        // A complete trace is written to the bucket of its verdict, and copies of its late spans are in the same or
        // later buckets.
        let oldest = match from {
            SpansFrom::Journal { late } if !late.contains(&trace) => write.bucket,
            SpansFrom::Journal { .. } | SpansFrom::Node { .. } => Bucket(0),
        };
        let others = shared
            .storage
            .blocks
            .fragments_since(oldest, &write.tenant, shard, trace);
        let mut others = ignore_damage(trace, others)?;
        others.retain(|other| {
            let mut own = numbers.iter().filter_map(|&at| write.summaries.get(at));
            other.bucket != write.bucket || !own.any(|own| own.fragment == other.fragment)
        });
        if !others.is_empty() || numbers.len() > 1 {
            split_traces.push(SplitTrace {
                shard,
                trace,
                numbers,
                others,
            });
        }
    }
    Ok(split_traces)
}

fn merge_trace_summaries(
    shared: &Shared,
    write: &mut BlockWrite,
    trace: &SplitTrace,
    counted: u32,
) -> Result<Option<TraceSummary>, WriteError> {
    let known = ignore_damage(
        trace.trace,
        shared.storage.blocks.newest_summary(&trace.others),
    )?;
    let own = trace
        .numbers
        .iter()
        .filter_map(|&number| write.summaries.get(number));
    let mut versions: Vec<TraceSummary> = known.iter().chain(own).cloned().collect();
    versions.sort_by_key(|version| version.fragment.age());
    let Some(whole) = merge_versions(versions, counted) else {
        return Ok(None);
    };

    for &number in &trace.numbers {
        if let Some(summary) = write.summaries.get_mut(number) {
            *summary = TraceSummary {
                fragment: summary.fragment,
                bucket: summary.bucket,
                ..whole.clone()
            };
        }
    }
    let is_newest = |known: &TraceSummary| known.fragment.age() == whole.fragment.age();
    let is_replaced = known.is_some_and(|known| is_newest(&known) && known != whole);
    Ok(is_replaced.then_some(whole))
}

/// Merges versions of a summary, oldest first. `counted` is the number of distinct spans: the versions may cover common
/// spans.
fn merge_versions(versions: Vec<TraceSummary>, counted: u32) -> Option<TraceSummary> {
    let most = |count: fn(&TraceSummary) -> u32| versions.iter().map(count).max().unwrap_or(0);
    let (spans, errors) = (most(|one| one.span_count), most(|one| one.error_count));
    let mut whole = versions.into_iter().reduce(TraceSummary::merged)?;
    if counted != whole.span_count {
        // It is unknown how many of the common spans are errors. There are at least as many as in the version with
        // most.
        (whole.span_count, whole.error_count) = (counted.max(spans), errors);
    }
    Some(whole)
}

/// Counts the distinct spans of each trace in its stored fragments and in the write. Decompresses each page once.
fn count_spans(
    shared: &Shared,
    write: &BlockWrite,
    split_traces: &[SplitTrace],
) -> Result<Vec<u32>, WriteError> {
    let mut ids: Vec<Vec<SpanId>> = vec![Vec::new(); split_traces.len()];
    if split_traces.is_empty() {
        return Ok(Vec::new());
    }
    let places = split_traces.iter().zip(0_usize..);
    let places: BTreeMap<(ShardId, TraceId), usize> = places
        .map(|(trace, at)| ((trace.shard, trace.trace), at))
        .collect();
    let (owners, stored) = stored_fragments(split_traces, &|_| true);
    let found = shared.storage.blocks.span_ids(&stored)?;
    for (&at, mut found) in owners.iter().zip(found) {
        ids[at].append(&mut found);
    }
    let mut pages = Vec::with_capacity(write.pages.len());
    for page in &write.pages {
        let mut reader = PageReader::open(&page.bytes)?;
        let fragments = page.fragments.iter().filter_map(|fragment| {
            let trace = (fragment.head.shard, fragment.head.trace_id);
            places.get(&trace).map(|at| (*at, fragment))
        });
        let fragments: Vec<(usize, &PlacedFragment)> = fragments.collect();
        for &(at, fragment) in &fragments {
            ids[at].append(&mut reader.ids_of(fragment)?);
        }
        pages.push((reader, fragments));
    }
    let mut hashes: BTreeMap<usize, HashSet<u64, FixedState>> = BTreeMap::new();
    for (at, ids) in ids.iter_mut().enumerate() {
        let count = ids.len();
        ids.sort_unstable();
        ids.dedup();
        if ids.len() < count {
            // Some spans have the same id. They count once only if all of their bytes are equal.
            hashes.insert(at, HashSet::default());
        }
    }
    if !hashes.is_empty() {
        let (owners, stored) = stored_fragments(split_traces, &|at| hashes.contains_key(&at));
        shared
            .storage
            .blocks
            .visit_all(&stored, &mut |number, _, _, span| {
                let at = owners.get(number);
                if let Some(hashes) = at.and_then(|at| hashes.get_mut(at)) {
                    hashes.insert(xxh3_64(span));
                }
            })?;
        for (mut reader, mut fragments) in pages {
            fragments.retain(|(at, _)| hashes.contains_key(at));
            let placed: Vec<&PlacedFragment> = fragments.iter().map(|(_, one)| *one).collect();
            reader.visit_all(&placed, &mut |number, span| {
                let trace = fragments.get(number);
                if let Some(hashes) = trace.and_then(|(at, _)| hashes.get_mut(at)) {
                    hashes.insert(xxh3_64(span.span));
                }
            })?;
        }
    }
    let counts = ids.iter().enumerate();
    let counts = counts.map(|(at, ids)| hashes.get(&at).map_or(ids.len(), |hashes| hashes.len()));
    Ok(counts
        .map(|count| u32::try_from(count).unwrap_or(u32::MAX))
        .collect())
}

/// The stored fragments of the `wanted` traces, and the index of the trace of each fragment.
fn stored_fragments(
    split_traces: &[SplitTrace],
    wanted: &dyn Fn(usize) -> bool,
) -> (Vec<usize>, Vec<FragmentLocation>) {
    let traces = split_traces
        .iter()
        .enumerate()
        .filter(|(at, _)| wanted(*at));
    let fragments = traces.flat_map(|(at, trace)| {
        let others = trace.others.iter().cloned();
        others.map(move |other| (at, other))
    });
    fragments.unzip()
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use proptest::prelude::*;
    use spandrel_model::added_keys::AddedKeys;
    use spandrel_model::ids::{Lsn, TenantId, UnixNanos};
    use spandrel_model::summary::SummaryDecision;

    use super::*;

    fn version(fragment: u64, spans: u32, errors: u32) -> TraceSummary {
        TraceSummary {
            tenant: TenantId::default(),
            shard: ShardId(0),
            trace_id: TraceId([1; 16]),
            fragment: Lsn(fragment),
            bucket: Bucket(u32::try_from(fragment).unwrap()),
            start: UnixNanos(10 + fragment),
            end: UnixNanos(20 + fragment),
            root: None,
            span_count: spans,
            error_count: errors,
            classes: Vec::new(),
            attributes: Vec::new(),
            added_keys: AddedKeys::default(),
            omits_nested: false,
            truncated: false,
            decision: SummaryDecision::default(),
        }
    }

    #[test]
    fn common_spans_of_versions_count_once() {
        let versions = || vec![version(1, 6, 1), version(2, 2, 1)];

        let apart = merge_versions(versions(), 8).unwrap();
        assert_eq!((apart.span_count, apart.error_count), (8, 2));
        let common = merge_versions(versions(), 6).unwrap();
        assert_eq!((common.span_count, common.error_count), (6, 1));
        // One version covers spans that are not here yet.
        let fewer = merge_versions(versions(), 4).unwrap();
        assert_eq!(fewer.span_count, 6);
    }

    proptest! {
        #[test]
        fn a_merged_summary_covers_each_version(
            versions in proptest::collection::vec((1..9_u64, 1..9_u32, 0..9_u32), 1..5),
            counted in 1..30_u32,
        ) {
            let versions = versions.into_iter();
            let versions = versions.map(|(fragment, spans, errors)| version(fragment, spans, errors.min(spans)));
            let versions: Vec<TraceSummary> = versions.collect();
            let whole = merge_versions(versions.clone(), counted).unwrap();
            prop_assert!( whole.start <= whole.end);
            prop_assert!(whole.error_count <= whole.span_count);
            for version in versions {
                prop_assert!(whole.start <= version.start && version.end <= whole.end);
                prop_assert!(whole.span_count >= version.span_count);
                prop_assert!(whole.error_count >= version.error_count);
            }
        }
    }
}
