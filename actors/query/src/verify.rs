//! Checks candidates by their summaries and by columns, and names those whose spans must all be read. They are checked
//! in groups, so that a page of a block is opened once for all of them.

use std::collections::VecDeque;
use std::sync::Arc;

use spandrel_assembler::{ResultFacts, Sampling, UnverifiedTrace};
use spandrel_model::amount::counted;
use spandrel_model::batch::StatusCode;
use spandrel_model::error::PortError;
use spandrel_model::ids::{NodeId, ShardId, SpanId, TraceId};
use spandrel_model::limits::MAX_MATCHED_SPANS;
use spandrel_model::predicate::{Answer, Predicate, Test};
use spandrel_model::search::{Cursor, FoundTrace, MissingPart, TraceState};
use spandrel_model::search_plan::SearchPlan;
use spandrel_model::shard_set::ShardSet;
use spandrel_model::summary::TraceSummary;
use spandrel_model::verdict::CERTAIN;
use spandrel_runtime::Shared;
use spandrel_storage::block::{BlockError, FragmentLocation};

use super::planned::PlannedSearch;
use super::reader::TraceParts;
use super::search::evaluation::{Facts, Pending};
use super::sources::{Candidate, Origin, judge_summary};
use super::{block_error, stored_fragments};
use crate::found::unread_part;
use crate::whole::WholeReader;

/// The amount of data that a search has read.
#[derive(Debug, Default)]
pub(super) struct Inspected {
    pub(super) spans: u64,
    pub(super) bytes: u64,
    /// Raw bytes of the journal frames among it.
    pub(super) frame_bytes: u64,
    /// Candidates that were evaluated on all their spans.
    pub(super) evaluated: usize,
    pub(super) unreadable: Unreadable,
    /// Traces whose spans were needed but did not fit into memory.
    pub(super) too_large: Vec<TraceId>,
}

impl Inspected {
    /// The reason of the missing part for traces that did not fit into memory.
    pub(super) fn too_large_reason(&self) -> Option<String> {
        let first = self.too_large.first()?;
        let traces = counted(self.too_large.len() as u64, "trace", "traces");
        Some(format!(
            "no memory to read the spans of {traces}, the first being {first}: try later, or raise --memory"
        ))
    }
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

    /// The part of a search's range that may lack traces; `None` if everything could be read.
    pub(super) fn damage(&self, node: NodeId, request: &PlannedSearch) -> Option<MissingPart> {
        (self.count > 0).then(|| {
            let parts = counted(
                self.count,
                "record, page or block",
                "records, pages or blocks",
            );
            MissingPart {
                shards: self.shards(),
                ..unread_part(
                    node,
                    request,
                    request.cursor,
                    format!("{parts} cannot be read"),
                )
            }
        })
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
    candidate: Candidate,
    fragments: Vec<FragmentLocation>,
    /// The newest one. `None` for live traces, and if it is gone, cannot be read or rules the trace out.
    summary: Option<Arc<TraceSummary>>,
    pub(super) matched: Vec<SpanId>,
}

impl Prepared {
    /// A trace in the archives, by its summary; `None` if that rules it out.
    pub(super) fn of(summary: TraceSummary, request: &PlannedSearch) -> Option<Self> {
        let (answer, summary) = (judge_summary(&summary, &request.plan), Arc::new(summary));
        (answer != Answer::No).then(|| Self {
            candidate: Candidate {
                key: request.place(&summary),
                origin: Origin::Recent(Arc::clone(&summary)),
                exact: answer == Answer::Yes,
            },
            fragments: Vec::new(),
            summary: Some(summary),
            matched: Vec::new(),
        })
    }

    /// Whether its summary is not enough for its result.
    pub(super) fn needs_pages(&self, request: &PlannedSearch) -> bool {
        let plan = &request.plan;
        let has_conditions = plan.span().is_some() || !plan.services.is_empty();
        (has_conditions && self.needs_columns(request))
            || request.spans_per_set > 0
            || self.needs_spans(request)
    }

    /// Whether only all spans together can tell if the trace matches.
    fn needs_spans(&self, request: &PlannedSearch) -> bool {
        let is_truncated = self.summary.as_ref().is_some_and(|one| one.truncated);
        !request.plan.is_whole || (is_truncated && !self.candidate.exact)
    }

    /// Whether the columns are searched for its matching spans. Details tell them too, so with details only a trace that
    /// may not match is worth it.
    pub(super) fn needs_columns(&self, request: &PlannedSearch) -> bool {
        let is_told = (request.spans_per_set > 0 || !request.lists_spans) && self.candidate.exact;
        self.summary.is_some() && !self.needs_spans(request) && !is_told
    }
}

/// The result of checking a candidate on summaries and columns.
pub(super) enum Checked {
    /// It does not match.
    No,
    /// It is this result.
    Found(Box<FoundTrace>),
    /// All its spans must be read.
    Pending(Box<Pending>),
}

/// Candidates that are verified together.
pub(super) struct Verification<'a> {
    shared: &'a Shared,
    request: &'a PlannedSearch,
    checked: VecDeque<(Cursor, Checked)>,
    reader: WholeReader,
}

impl<'a> Verification<'a> {
    /// Checks some candidates as far as that is possible without reading whole traces.
    pub(super) fn new(
        shared: &'a Shared,
        request: &'a PlannedSearch,
        group: Vec<Candidate>,
        inspected: &mut Inspected,
    ) -> Result<Self, PortError> {
        let prepared = prepare(shared, request, group, inspected)?.into_iter();
        let checked = prepared.map(|one| (one.candidate.key, check_one(shared, request, one)));
        Ok(Self {
            shared,
            request,
            checked: checked.collect(),
            reader: WholeReader::new(shared, request.query()),
        })
    }

    /// The place of the next candidate; `None` after the last one.
    pub(super) fn next_place(&self) -> Option<Cursor> {
        self.checked.front().map(|(place, _)| *place)
    }

    /// Takes the next candidate, and returns it if it matches.
    pub(super) fn take(&mut self, inspected: &mut Inspected) -> Option<FoundTrace> {
        match self.checked.pop_front()?.1 {
            Checked::No => None,
            Checked::Found(found) => Some(*found),
            Checked::Pending(pending) => {
                let later = self.checked.iter().filter_map(|(_, one)| match one {
                    Checked::Pending(pending) => Some(&pending.parts),
                    _ => None,
                });
                let read = self
                    .reader
                    .next(self.shared, [&pending.parts].into_iter().chain(later));
                inspected.evaluated += 1;
                pending.evaluate(self.shared, self.request, read, inspected)
            }
        }
    }
}

/// Reads the summaries and the matching spans of some candidates.
fn prepare(
    shared: &Shared,
    request: &PlannedSearch,
    group: Vec<Candidate>,
    inspected: &mut Inspected,
) -> Result<Vec<Prepared>, PortError> {
    let mut prepared = Vec::with_capacity(group.len());
    for candidate in group {
        let fragments = match &candidate.origin {
            // A replica that has joined may hold a part of a trace in memory that a block has in full.
            Origin::Live(live) if live.0.state == TraceState::Kept => {
                let shard = shared
                    .storage
                    .shard(&request.tenant, candidate.key.trace_id);
                fragments(shared, request, shard, &candidate)?
            }
            Origin::Live(_) => Vec::new(),
            Origin::Unverified(_) => {
                let shard = shared
                    .storage
                    .shard(&request.tenant, candidate.key.trace_id);
                fragments(shared, request, shard, &candidate)?
            }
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
        // The index knows less than a summary, and may have found an earlier fragment of a trace that has grown since.
        one.summary
            .take_if(|summary| judge_summary(summary, &request.plan) == Answer::No);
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
    stored_fragments(shared, &request.tenant, shard, candidate.key.trace_id).map_err(block_error)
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
                tracing::error!(%error, trace = %one.candidate.key.trace_id, "trace left out of a search");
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

/// The condition for the spans that a result lists: that of the search, or without one the services in the filter.
pub(super) fn shown_predicate(plan: &SearchPlan) -> Option<Predicate> {
    let services = plan.services.iter().cloned();
    let services = services.map(|one| Test::Service(one).into());
    let of_services = || (!plan.services.is_empty()).then(|| Predicate::Any(services.collect()));
    plan.span().cloned().or_else(of_services)
}

/// Reads the spans that a result lists.
fn read_matched(
    shared: &Shared,
    request: &PlannedSearch,
    prepared: &mut [Prepared],
    inspected: &mut Inspected,
) -> Result<(), PortError> {
    let Some(predicate) = shown_predicate(&request.plan) else {
        return Ok(());
    };
    let mut wanted: Vec<&mut Prepared> = prepared
        .iter_mut()
        .filter(|one| one.needs_columns(request))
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

pub(super) fn check_one(shared: &Shared, request: &PlannedSearch, prepared: Prepared) -> Checked {
    let (needs_spans, has_matched) = (
        prepared.needs_spans(request),
        prepared.needs_columns(request),
    );
    let trace_id = prepared.candidate.key.trace_id;
    let unknown = |trace: UnverifiedTrace| {
        let facts = Facts::Unknown(trace.start, trace.state, trace.sampling);
        (facts, trace.references)
    };
    let (facts, references) = match (prepared.candidate.origin, prepared.summary) {
        (Origin::Live(live), _) if prepared.fragments.is_empty() => {
            (Facts::Matching(live.0), live.1.references)
        }
        (Origin::Live(live), _) => unknown(live.1),
        (Origin::Unverified(trace), _) => unknown(trace),
        (_, None) => return Checked::No,
        (_, Some(summary)) if needs_spans => {
            (Facts::Known(found(&summary, Vec::new())), Vec::new())
        }
        _ if has_matched && request.plan.span().is_some() && prepared.matched.is_empty() => {
            return Checked::No;
        }
        (_, Some(summary)) => (
            Facts::Matching(found(&summary, prepared.matched)),
            Vec::new(),
        ),
    };
    match facts {
        Facts::Matching(found) if request.spans_per_set == 0 => Checked::Found(Box::new(found)),
        facts => {
            let parts = TraceParts {
                references: references.into(),
                fragments: prepared.fragments.into(),
                ..stored_parts(shared, request, trace_id)
            };
            Checked::Pending(Box::new(Pending { parts, facts }))
        }
    }
}

/// The parts of a trace, without any location yet.
pub(super) fn stored_parts(
    shared: &Shared,
    request: &PlannedSearch,
    trace_id: TraceId,
) -> TraceParts {
    TraceParts {
        tenant: request.tenant.clone(),
        shard: shared.storage.shard(&request.tenant, trace_id),
        trace_id,
        references: VecDeque::new(),
        fragments: VecDeque::new(),
        probability: CERTAIN,
    }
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
