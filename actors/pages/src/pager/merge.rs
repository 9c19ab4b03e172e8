//! Merges the summaries of traces that have several fragments.
//!
//! Invariant: among the summaries of a trace in this node's blocks, the one of the newest fragment covers all fragments.
//! Search reads only that one. Fragments come in any order and may repeat each other, because a replica that joined may
//! write late spans of a trace before it gets a copy of the earlier ones. If only archives or other nodes have earlier
//! spans, the trace is divided: its block lists it, and its summary is marked as truncated, so that it rules the trace out of no
//! search.

use std::collections::BTreeMap;
use std::sync::atomic::Ordering;

use foldhash::fast::FixedState;
use hashbrown::HashMap;
use spandrel_model::batch::StatusCode;
use spandrel_model::ids::{Bucket, ShardId, TenantId, TraceId, UnixNanos};
use spandrel_model::otlp::RawSpan;
use spandrel_model::summary::TraceSummary;
use spandrel_runtime::{Shared, ignore_damage};
use spandrel_storage::block::{BlockWrite, ContinuedTrace, FragmentLocation};
use spandrel_storage::page::PageReader;
use xxhash_rust::xxh3::xxh3_64;

use super::commit::rows_of;
use crate::error::WriteError;
use crate::limits::MAX_RECOUNTED_SPANS;

type TraceKey = (ShardId, TraceId);

/// A trace with more than one fragment.
pub(super) struct Split {
    pub(super) key: TraceKey,
    /// Indexes of its summaries in the write.
    pub(super) own: Vec<usize>,
    /// Its other fragments, in blocks, each bucket's together.
    pub(super) others: Vec<FragmentLocation>,
    /// The write has none of their spans.
    pub(super) is_compared: bool,
    /// Archives or other nodes have further spans.
    pub(super) is_divided: bool,
    /// Its summary in a copy also covers spans of an earlier hour.
    pub(super) follows_other_hour: bool,
    /// The write is a copy from a node that knew where the trace begins.
    pub(super) has_beginning: bool,
}

/// The changes beside a write.
#[derive(Default)]
pub(super) struct Merged {
    /// By bucket, new summaries for stored fragments that are newer than those in the write.
    pub(super) replaced: BTreeMap<Bucket, Vec<TraceSummary>>,
    /// For the block of the write.
    pub(super) continued: Vec<ContinuedTrace>,
    /// By bucket, the traces that were divided until this write. Otherwise queries would go on fetching them.
    pub(super) united: BTreeMap<Bucket, Vec<ContinuedTrace>>,
}

impl Split {
    /// A trace that has only these stored fragments.
    pub(super) fn of_stored(key: TraceKey, others: Vec<FragmentLocation>) -> Self {
        Self {
            key,
            own: Vec::new(),
            others,
            is_compared: false,
            is_divided: false,
            follows_other_hour: false,
            has_beginning: false,
        }
    }

    /// Whether an archive has the trace in an hour in which the blocks do not.
    pub(super) fn has_moved_part(&self, shared: &Shared, tenant: &TenantId) -> bool {
        let found =
            shared
                .cold
                .catalogue
                .locate_all(tenant, &[self.key], Bucket(0)..Bucket(u32::MAX));
        let mut hours = found
            .iter()
            .flatten()
            .flatten()
            .map(|(head, _)| head.entry.id.bucket);
        hours.any(|hour| self.others.iter().all(|other| other.bucket != hour))
    }

    /// The stored summaries that cover its other fragments, and whether they and the write have no span in common.
    /// That is the usual case of late spans, which so need not read the earlier ones again.
    fn stored(&self, shared: &Shared) -> Result<(Vec<TraceSummary>, bool), WriteError> {
        let newest =
            |fragments| ignore_damage(self.key.1, shared.storage.blocks.newest_summary(fragments));
        let rows: u64 = self.others.iter().map(|one| u64::from(one.rows)).sum();
        if let Some(whole) =
            newest(&self.others)?.filter(|summary| u64::from(summary.span_count) == rows)
        {
            // A copy may repeat as many spans as its summary counts beyond the stored ones.
            let has_copies = self.others.iter().any(|one| one.fragment.is_copied())
                && rows <= MAX_RECOUNTED_SPANS;
            let is_new = self.is_compared && self.own.len() == 1 && !has_copies;
            return Ok((vec![whole], self.own.is_empty() || is_new));
        }
        // In a block that is not migrated yet, very late spans may have a summary of their own.
        let hours = self.others.chunk_by(|one, next| one.bucket == next.bucket);
        Ok((
            hours
                .filter_map(|hour| newest(hour).transpose())
                .collect::<Result<_, _>>()?,
            false,
        ))
    }
}

/// Whether the spans of a summary in the block of an hour may continue those of an earlier one.
pub(super) fn may_have_earlier(summary: &TraceSummary, hour: UnixNanos) -> bool {
    !summary.has_root() || summary.start.min(summary.decision.decided_at) < hour
}

/// Makes the summaries of a write cover all fragments of their traces.
pub(super) fn merge_summaries(
    shared: &Shared,
    write: &mut BlockWrite,
    traces: Vec<Split>,
) -> Result<Merged, WriteError> {
    let stored: Vec<_> = traces
        .iter()
        .map(|trace| trace.stored(shared))
        .collect::<Result<_, _>>()?;
    let (mut counts, mut unclear) = (BTreeMap::new(), Vec::new());
    for (trace, (stored, _)) in traces
        .iter()
        .zip(&stored)
        .filter(|(_, (_, is_distinct))| !is_distinct)
    {
        let own = trace.own.iter().filter_map(|&at| write.summaries.get(at));
        let covered = stored
            .iter()
            .chain(own)
            .map(|version| version.span_count)
            .max();
        let rows = trace
            .others
            .iter()
            .map(|other| other.rows)
            .fold(rows_of(write, trace.key), u32::saturating_add);
        // A copy comes in parts, and each summary in it covers the parts before.
        if Some(rows) <= covered || u64::from(rows) > MAX_RECOUNTED_SPANS {
            counts.insert(trace.key, (rows, 0));
        } else {
            unclear.push(trace);
        }
    }
    counts.extend(count_spans(shared, write, unclear.into_iter())?);
    let mut merged = Merged::default();
    // An archive of this hour may have only the earlier spans.
    let is_archived = write.bucket.0 < shared.cold.begun_before.load(Ordering::Relaxed)
        || shared.cold.catalogue.hours().contains_key(&write.bucket);
    for (trace, (stored, _)) in traces.into_iter().zip(stored) {
        let own = trace.own.iter().filter_map(|&at| write.summaries.get(at));
        let versions = Vec::from_iter(stored.iter().chain(own).cloned());
        let least = versions.iter().map(|one| one.decision.probability).min();
        let Some(mut whole) = merge_versions(versions, counts.get(&trace.key).copied()) else {
            continue;
        };
        let divided_hours = if whole.truncated {
            hours_listed_as_divided(shared, &trace, &write.tenant)
        } else {
            Vec::new()
        };
        let is_divided = trace.is_divided || (!trace.has_beginning && !divided_hours.is_empty());
        whole.truncated |= is_divided;
        for &at in &trace.own {
            if let Some(summary) = write.summaries.get_mut(at) {
                *summary = TraceSummary {
                    fragment: summary.fragment,
                    bucket: summary.bucket,
                    ..whole.clone()
                };
            }
        }
        let (probability, (shard, trace_id)) = (whole.decision.probability, trace.key);
        let is_reweighed = least < Some(probability);
        let mut others = trace.others.iter();
        let has_other_hours =
            trace.follows_other_hour || others.any(|other| other.bucket != write.bucket);
        let listed = ContinuedTrace {
            shard,
            trace_id,
            start: whole.start,
            probability,
            is_divided,
            is_reweighed,
        };
        if is_divided || is_reweighed || is_archived || has_other_hours {
            merged.continued.push(listed);
        }
        for hour in divided_hours.into_iter().filter(|_| !is_divided) {
            merged.united.entry(hour).or_default().push(listed);
        }
        if stored
            .iter()
            .any(|one| one.fragment.age() == whole.fragment.age() && *one != whole)
        {
            merged.replaced.entry(whole.bucket).or_default().push(whole);
        }
    }
    Ok(merged)
}

/// The hours of the other fragments whose blocks list the trace as divided.
fn hours_listed_as_divided(shared: &Shared, trace: &Split, tenant: &TenantId) -> Vec<Bucket> {
    let hours = trace.others.chunk_by(|one, next| one.bucket == next.bucket);
    let is_divided = |hour: &Bucket| {
        let blocks = &shared.storage.blocks;
        let listed = blocks.continued_trace(*hour, tenant, trace.key.1);
        matches!(listed, Ok(Some(listed)) if listed.is_divided)
    };
    let hours = hours.map(|fragments| fragments[0].bucket);
    hours.filter(is_divided).collect()
}

/// Merges versions of a summary. `counted` are the distinct spans and errors, if the versions may cover common spans.
fn merge_versions(
    mut versions: Vec<TraceSummary>,
    counted: Option<(u32, u32)>,
) -> Option<TraceSummary> {
    versions.sort_by_key(|version| version.fragment.age());
    // A version may cover spans that are not here.
    let most = |(spans, errors): (u32, u32), one: &TraceSummary| {
        (spans.max(one.span_count), errors.max(one.error_count))
    };
    let counted = counted.map(|counted| versions.iter().fold(counted, most));
    let mut whole = versions.into_iter().reduce(TraceSummary::merged)?;
    (whole.span_count, whole.error_count) =
        counted.unwrap_or((whole.span_count, whole.error_count));
    Some(whole)
}

/// Counts the distinct spans and errors of each trace in its stored fragments and in the write. Decompresses each page once.
fn count_spans<'a>(
    shared: &Shared,
    write: &BlockWrite,
    traces: impl Iterator<Item = &'a Split>,
) -> Result<BTreeMap<TraceKey, (u32, u32)>, WriteError> {
    let (mut spans, mut stored) = (
        BTreeMap::<_, HashMap<u64, bool, FixedState>>::new(),
        Vec::new(),
    );
    for trace in traces {
        spans.entry(trace.key).or_default();
        stored.extend_from_slice(&trace.others);
    }
    let described = |span: &[u8]| {
        (
            xxh3_64(span),
            RawSpan::read(span).status == StatusCode::Error,
        )
    };
    shared
        .storage
        .blocks
        .visit_all(&stored, &mut |at, _, _, span| {
            spans
                .entry((stored[at].shard, stored[at].trace_id))
                .or_default()
                .extend([described(span)]);
        })?;
    for page in &write.pages {
        let wanted = Vec::from_iter(
            page.fragments
                .iter()
                .filter(|one| spans.contains_key(&(one.head.shard, one.head.trace_id))),
        );
        if !wanted.is_empty() {
            PageReader::open(&page.bytes)?.visit_all(&wanted, &mut |at, span| {
                spans
                    .entry((wanted[at].head.shard, wanted[at].head.trace_id))
                    .or_default()
                    .extend([described(span.span)]);
            })?;
        }
    }
    let number = |count: usize| u32::try_from(count).unwrap_or(u32::MAX);
    let counts = spans.into_iter().map(|(key, spans)| {
        (
            key,
            (
                number(spans.len()),
                number(spans.values().filter(|is| **is).count()),
            ),
        )
    });
    Ok(counts.collect())
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use proptest::prelude::*;
    use spandrel_model::added_keys::AddedKeys;
    use spandrel_model::ids::Lsn;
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

        let counts = |counted| {
            merge_versions(versions(), counted).map(|whole| (whole.span_count, whole.error_count))
        };
        assert_eq!(counts(None), Some((8, 2)));
        assert_eq!(counts(Some((7, 2))), Some((7, 2)));
        // One version covers spans that are not here yet.
        assert_eq!(counts(Some((4, 0))), Some((6, 1)));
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
            let whole = merge_versions(versions.clone(), Some((counted, 0))).unwrap();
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
