//! Turns candidates into results. If summaries cannot answer a condition, the spans are read. Candidates are verified
//! in groups, so that a page of a block is opened once for all of them.

use std::collections::VecDeque;
use std::sync::Arc;

use spandrel_assembler::{ResultFacts, Sampling, UnverifiedTrace, fraction};
use spandrel_model::batch::StatusCode;
use spandrel_model::error::PortError;
use spandrel_model::ids::{Lsn, ShardId, SpanId, TraceId, UnixNanos};
use spandrel_model::limits::MAX_MATCHED_SPANS;
use spandrel_model::predicate::{Predicate, Test};
use spandrel_model::search::{FoundTrace, TraceState};
use spandrel_model::shard_set::ShardSet;
use spandrel_model::summary::TraceSummary;
use spandrel_model::verdict::CERTAIN;
use spandrel_runtime::{Shared, evaluate};
use spandrel_storage::block::{BlockError, FragmentLocation};

use super::index_use::IndexUse;
use super::planned::PlannedSearch;
use super::reader::{TraceParts, all_spans};
use super::sources::{Candidate, Origin};
use super::{block_error, stored_fragments};

/// The amount of data that a search has read.
#[derive(Debug, Default)]
pub(super) struct Inspected {
    pub(super) spans: u64,
    pub(super) bytes: u64,
    /// Raw bytes of the journal frames among it.
    pub(super) frame_bytes: u64,
    pub(super) unreadable: Unreadable,
}

/// Records, fragments and pages that could not be read.
#[derive(Debug, Default)]
pub(super) struct Unreadable {
    pub(super) count: u64,
    /// The shards of this data.
    shards: ShardSet,
    /// Some of it has no known shard.
    anywhere: bool,
}

impl Unreadable {
    pub(super) fn add_in_shard(&mut self, shard: ShardId, count: u64) {
        if count > 0 {
            self.count += count;
            self.shards.insert(shard);
        }
    }

    pub(super) fn add_anywhere(&mut self, count: u64) {
        self.count += count;
        self.anywhere |= count > 0;
    }

    /// The shards that may lack data; empty if that may be any.
    pub(super) fn shards(&self) -> Vec<ShardId> {
        if self.anywhere {
            Vec::new()
        } else {
            self.shards.iter().collect()
        }
    }
}

/// A candidate with its data from the blocks.
#[derive(Debug)]
pub(super) struct Prepared {
    pub(super) candidate: Candidate,
    /// Empty for live traces that are not kept.
    fragments: Vec<FragmentLocation>,
    /// The newest one. `None` for live traces, and if it is gone, cannot be read or rules the trace out.
    summary: Option<Arc<TraceSummary>>,
    matched: Vec<SpanId>,
}

impl Prepared {
    /// Whether only the spans can tell if the trace meets the conditions.
    fn needs_spans(&self) -> bool {
        let truncated = self
            .summary
            .as_ref()
            .is_some_and(|summary| summary.truncated);
        truncated && !self.candidate.exact
    }
}

/// Reads the summaries and the matching spans of some candidates.
pub(super) fn prepare(
    shared: &Shared,
    request: &PlannedSearch,
    index_use: &IndexUse,
    group: Vec<Candidate>,
    inspected: &mut Inspected,
) -> Result<Vec<Prepared>, PortError> {
    let mut prepared = Vec::with_capacity(group.len());
    for candidate in group {
        let fragments = match &candidate.origin {
            // A replica that has joined may hold a part of a trace in memory that a block has in full.
            Origin::Live(live) if live.0.state == TraceState::Kept => {
                let shard = shared.storage.shard(&request.tenant, candidate.key.1);
                fragments(shared, request, shard, &candidate)?
            }
            Origin::Live(_) | Origin::Unverified(_) => Vec::new(),
            Origin::Recent(summary) => fragments(shared, request, summary.shard, &candidate)?,
            Origin::Stored { shard, .. } => fragments(shared, request, *shard, &candidate)?,
        };
        let summary = match &candidate.origin {
            Origin::Recent(summary) => Some(Arc::clone(summary)),
            _ => None,
        };
        prepared.push(Prepared {
            candidate,
            fragments,
            summary,
            matched: Vec::new(),
        });
    }
    read_summaries(shared, &mut prepared, inspected)?;
    for one in &mut prepared {
        one.summary.take_if(|summary| index_use.rules_out(summary));
    }
    read_matched(shared, request, &mut prepared, inspected)?;
    Ok(prepared)
}

fn fragments(
    shared: &Shared,
    request: &PlannedSearch,
    shard: ShardId,
    candidate: &Candidate,
) -> Result<Vec<FragmentLocation>, PortError> {
    stored_fragments(shared, &request.tenant, shard, candidate.key.1).map_err(block_error)
}

fn read_summaries(
    shared: &Shared,
    prepared: &mut [Prepared],
    inspected: &mut Inspected,
) -> Result<(), PortError> {
    let mut without: Vec<&mut Prepared> = prepared
        .iter_mut()
        .filter(|one| matches!(one.candidate.origin, Origin::Stored { .. }))
        .collect();
    let fragments: Vec<&[FragmentLocation]> = without.iter().map(|one| &*one.fragments).collect();
    let summaries = shared.storage.blocks.newest_summaries(&fragments);
    for (one, summary) in without.iter_mut().zip(summaries) {
        one.summary = match summary {
            Err(error @ (BlockError::Corrupt { .. } | BlockError::NoBlock { .. })) => {
                tracing::error!(%error, trace = %one.candidate.key.1, "trace left out of a search");
                match one.candidate.origin {
                    Origin::Stored { shard, .. } => inspected.unreadable.add_in_shard(shard, 1),
                    _ => inspected.unreadable.add_anywhere(1),
                }
                None
            }
            summary => summary.map_err(block_error)?.map(Arc::new),
        };
    }
    Ok(())
}

/// Reads the spans that a result lists: those that meet the conditions, or without such conditions those of the
/// services in the filter.
fn read_matched(
    shared: &Shared,
    request: &PlannedSearch,
    prepared: &mut [Prepared],
    inspected: &mut Inspected,
) -> Result<(), PortError> {
    let plan = &request.plan;
    let predicate = if let Some(span) = plan.span() {
        span.clone()
    } else if plan.services.is_empty() {
        return Ok(());
    } else {
        let services = plan.services.iter().cloned();
        Predicate::Any(services.map(|one| Test::Service(one).into()).collect())
    };
    let mut wanted: Vec<&mut Prepared> = prepared
        .iter_mut()
        .filter(|one| one.summary.is_some() && !one.needs_spans())
        .collect();
    let locations: Vec<FragmentLocation> = wanted
        .iter()
        .flat_map(|one| one.fragments.iter().cloned())
        .collect();
    let found = shared
        .storage
        .blocks
        .matching_spans(&locations, &predicate, MAX_MATCHED_SPANS)
        .map_err(block_error)?;
    let mut found = locations.iter().zip(found);
    for one in &mut wanted {
        for (location, spans) in found.by_ref().take(one.fragments.len()) {
            inspected.spans += u64::from(location.rows);
            let is_unreadable = u64::from(spans.is_none());
            inspected
                .unreadable
                .add_in_shard(location.shard, is_unreadable);
            one.matched.extend(spans.unwrap_or_default());
        }
    }
    Ok(())
}

/// The result of a candidate, or `None` if it does not meet the conditions.
pub(super) fn verify(
    shared: &Shared,
    request: &PlannedSearch,
    prepared: Prepared,
    inspected: &mut Inspected,
) -> Result<Option<FoundTrace>, PortError> {
    let needs_spans = prepared.needs_spans();
    match prepared.candidate.origin {
        Origin::Live(live) if prepared.fragments.is_empty() => Ok(Some(live.0)),
        Origin::Live(live) => self::live(shared, request, live.1, inspected),
        Origin::Unverified(trace) => live(shared, request, trace, inspected),
        Origin::Recent(_) | Origin::Stored { .. } => {
            let Some(summary) = prepared.summary else {
                return Ok(None);
            };
            // The index may have found an earlier fragment of a trace that has grown since.
            if !request
                .plan
                .admits(summary.start, (summary.earliest, summary.end))
            {
                return Ok(None);
            }
            if needs_spans {
                let parts = StoredParts {
                    shard: summary.shard,
                    trace_id: summary.trace_id,
                    start: summary.start,
                    references: VecDeque::new(),
                    fragments: prepared.fragments,
                };
                let standing = (TraceState::Kept, Sampling::from(&summary.decision));
                return from_spans(shared, request, parts, standing, inspected);
            }
            if request.plan.span().is_some() && prepared.matched.is_empty() {
                return Ok(None);
            }
            Ok(Some(found(&summary, prepared.matched)))
        }
    }
}

fn live(
    shared: &Shared,
    request: &PlannedSearch,
    trace: UnverifiedTrace,
    inspected: &mut Inspected,
) -> Result<Option<FoundTrace>, PortError> {
    let shard = shared.storage.shard(&request.tenant, trace.trace_id);
    let fragments =
        stored_fragments(shared, &request.tenant, shard, trace.trace_id).map_err(block_error)?;
    let parts = StoredParts {
        shard,
        trace_id: trace.trace_id,
        start: trace.start,
        references: trace.references.into(),
        fragments,
    };
    let standing = (trace.state, trace.sampling);
    from_spans(shared, request, parts, standing, inspected)
}

/// The locations of a trace's spans, and the start that its verdict fixed.
struct StoredParts {
    shard: ShardId,
    trace_id: TraceId,
    start: UnixNanos,
    references: VecDeque<Lsn>,
    fragments: Vec<FragmentLocation>,
}

/// Reads all spans of a trace and evaluates the conditions on them.
fn from_spans(
    shared: &Shared,
    request: &PlannedSearch,
    parts: StoredParts,
    (state, sampling): (TraceState, Sampling),
    inspected: &mut Inspected,
) -> Result<Option<FoundTrace>, PortError> {
    let start = parts.start;
    let parts = TraceParts {
        tenant: request.tenant.clone(),
        shard: parts.shard,
        trace_id: parts.trace_id,
        references: parts.references,
        fragments: parts.fragments.into(),
        probability: CERTAIN,
    };
    let (spans, unreadable) = all_spans(shared, &parts);
    inspected.unreadable.add_in_shard(parts.shard, unreadable);
    inspected.spans += spans.len() as u64;
    inspected.bytes += spans.bytes() as u64;
    let settings = shared.settings.load();
    let batch = spans.scan(&request.tenant, shared.env.now(), &settings);
    let found = batch.and_then(|batch| evaluate(shared, &batch, &request.plan, start, &settings));
    Ok(found.map(|found| FoundTrace {
        state,
        policy: sampling.policy.to_string(),
        probability: fraction(sampling.probability),
        ..found
    }))
}

fn found(summary: &TraceSummary, matched: Vec<SpanId>) -> FoundTrace {
    let root = summary.root.as_ref();
    let root_status = root.and_then(|root| {
        let classes = summary.classes.iter();
        let of_root = classes
            .filter(|class| class.service == root.service && class.operation == root.operation);
        of_root.map(|class| class.status).max()
    });
    let facts = ResultFacts {
        trace_id: summary.trace_id,
        root,
        root_status: root_status.unwrap_or(StatusCode::Unset),
        start: summary.start,
        earliest: summary.earliest,
        duration: summary.duration_nanos(),
        span_count: summary.span_count,
        error_count: summary.error_count,
        state: TraceState::Kept,
        sampling: Sampling::from(&summary.decision),
    };
    let services = summary.classes.iter().map(|class| &*class.service);
    facts.found(services, matched.into_iter())
}
