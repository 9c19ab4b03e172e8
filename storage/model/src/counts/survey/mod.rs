//! Surveys: the number of all traces that a filter finds, by time, duration and policy, and a sample of them.
//!
//! Invariant: surveys of distinct traces merge into the survey of all of them, and none grows with their number.

mod durations;
mod grid;
mod outcomes;
mod sample;
mod selector;
#[cfg(test)]
mod survey_test;

use std::sync::Arc;

use xxhash_rust::xxh3::xxh3_64;

pub use self::durations::{DurationBucket, Durations};
pub use self::grid::{Grid, GridCell, row_bound};
pub use self::outcomes::{Outcome, Outcomes};
pub use self::sample::{RootSample, SampledTrace, Stratum, TraceSample};
pub use self::selector::{Bounds, Selector};
use crate::ids::{TenantId, TraceId, UnixNanos};
use crate::limits::{EXAMINED_TRACES_PER_MS, MAX_SEARCH_LIMIT};
use crate::policy::fraction;
use crate::search::{FoundTrace, Receipt, SearchFilter, SearchOrder, SearchRequest, TraceState};
use crate::summary::TraceSummary;

/// A request for a survey.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SurveyRequest {
    /// The tenant that owns the traces.
    pub tenant: TenantId,
    /// The conditions. Only traces that start in the range count.
    pub filter: SearchFilter,
    /// Whether dropped traces count.
    pub dropped: DroppedTraces,
    /// The number of equal parts of the range, 1 to [`MAX_SURVEY_COLUMNS`](crate::limits::MAX_SURVEY_COLUMNS).
    pub columns: u32,
    /// If set, a sample is drawn of the traces that it selects and of the others.
    pub sample: Option<Selector>,
    /// If the index of a node has more traces than these in the range, some may stand for the others.
    pub examined: Option<u64>,
    /// Milliseconds after which the survey returns what it has counted, with `complete: false`.
    pub timeout_ms: u64,
}

/// The treatment of the dropped traces that the journal still holds.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum DroppedTraces {
    /// They do not count, and sampled traces stand for them.
    LeftOut = 0,
    /// They count like the others. That needs their spans.
    Included = 1,
    /// They count by their verdicts alone, which tell of no failures and no root. The filter must have no conditions.
    ByVerdict = 2,
}

impl SurveyRequest {
    /// The survey of the traces that a search finds, in one column and without a sample.
    #[must_use]
    pub fn of(search: &SearchRequest) -> Self {
        Self {
            tenant: search.tenant.clone(),
            filter: search.filter.clone(),
            dropped: if search.include_dropped {
                DroppedTraces::Included
            } else {
                DroppedTraces::LeftOut
            },
            columns: 1,
            sample: None,
            examined: Some(search.timeout_ms.saturating_mul(EXAMINED_TRACES_PER_MS)),
            timeout_ms: search.timeout_ms,
        }
    }

    /// The search that lists the traces which count.
    #[must_use]
    pub fn search(&self) -> SearchRequest {
        SearchRequest {
            tenant: self.tenant.clone(),
            filter: SearchFilter {
                overlaps: false,
                ..self.filter.clone()
            },
            limit: MAX_SEARCH_LIMIT,
            order: SearchOrder::Newest,
            cursor: None,
            include_dropped: self.dropped != DroppedTraces::LeftOut,
            spans_per_set: 0,
            timeout_ms: self.timeout_ms,
        }
    }
}

/// The answer to a [`SurveyRequest`].
#[derive(Debug, Clone)]
pub struct SurveyAnswer {
    /// The counts and the sample.
    pub survey: Survey,
    /// The coverage of the answer.
    pub receipt: Receipt,
}

/// The facts that a survey needs of a trace, with shared or borrowed names.
#[derive(Debug, Clone, PartialEq)]
pub struct SurveyedTrace<Name = Arc<str>> {
    /// The trace.
    pub trace_id: TraceId,
    /// The start by which searches sort it.
    pub start: UnixNanos,
    /// Its duration in nanoseconds.
    pub duration: u64,
    /// The number of its spans.
    pub span_count: u32,
    /// The number of those with the status error.
    pub error_count: u32,
    /// Open, kept or dropped.
    pub state: TraceState,
    /// The probability with which such a trace is kept, 0 to 1.
    pub probability: f64,
    /// The policy that decided.
    pub policy: Name,
    /// The service and the name of its root span.
    pub root: [Name; 2],
}

impl<'a> From<&'a FoundTrace> for SurveyedTrace<&'a str> {
    fn from(found: &'a FoundTrace) -> Self {
        Self {
            trace_id: found.trace_id,
            start: found.start,
            duration: found.duration,
            span_count: found.span_count,
            error_count: found.error_count,
            state: found.state,
            probability: found.probability,
            policy: &found.policy,
            root: [&found.root_service, &found.root_operation],
        }
    }
}

impl<'a> From<&'a TraceSummary> for SurveyedTrace<&'a str> {
    fn from(summary: &'a TraceSummary) -> Self {
        Self {
            trace_id: summary.trace_id,
            start: summary.start,
            duration: summary.duration_nanos(),
            span_count: summary.span_count,
            error_count: summary.error_count,
            state: TraceState::Kept,
            probability: fraction(summary.decision.probability),
            policy: &summary.decision.policy,
            root: summary
                .root
                .as_ref()
                .map_or([""; 2], |root| [&root.service, &root.operation]),
        }
    }
}

/// A hash of a trace id that is the same on all nodes.
#[inline]
#[must_use]
pub fn fingerprint(trace_id: TraceId) -> u64 {
    xxh3_64(&trace_id.0)
}

/// The counts of some traces.
#[derive(Debug, Clone, PartialEq)]
pub struct Survey {
    /// The received traces by start and duration.
    pub grid: Grid,
    /// Their durations in finer steps.
    pub durations: Durations,
    /// The stored traces by state and policy.
    pub outcomes: Outcomes,
    /// Empty unless the request asks for it.
    pub sample: TraceSample,
    /// Some traces count for more or less than one received trace, because a policy has sampled or linked them.
    pub is_weighted: bool,
    /// The number of stored traces is an estimate too, because only some of them were examined.
    pub is_approximate: bool,
    /// The stored traces for which others stand.
    pub unexamined: f64,
    selector: Option<Selector>,
    dropped: DroppedTraces,
}

impl Survey {
    /// The survey of no traces.
    #[must_use]
    pub fn new(request: &SurveyRequest) -> Self {
        Self {
            grid: Grid::new(request.filter.from, request.filter.to, request.columns),
            durations: Durations::default(),
            outcomes: Outcomes::default(),
            sample: TraceSample::default(),
            is_weighted: false,
            is_approximate: false,
            unexamined: 0.0,
            selector: request.sample,
            dropped: request.dropped,
        }
    }

    /// Counts a trace, which stands for `stored` traces in the store: 1 unless others were not examined.
    pub fn add<Name: AsRef<str>>(&mut self, trace: &SurveyedTrace<Name>, stored: f64) {
        let sent = match trace.probability {
            // Kept traces do not stand for dropped ones that count themselves.
            _ if self.dropped != DroppedTraces::LeftOut => stored,
            // No sampler chose a linked trace, so the sampled ones already stand for it.
            ..=0.0 => 0.0,
            probability => stored / probability,
        };
        self.is_weighted |= sent != stored;
        self.is_approximate |= stored > 1.0;
        self.unexamined += stored - 1.0;
        self.grid.add(trace, sent);
        self.durations.add(DurationBucket {
            least: trace.duration,
            stored,
            sent,
        });
        self.outcomes.add(trace, stored);
        if let Some(selector) = self.selector.filter(|_| sent > 0.0) {
            self.sample
                .add(trace, selector.selects(trace), (stored, sent));
        }
    }

    /// The share of the matching stored traces that was examined, unless all were.
    #[must_use]
    pub fn read_share(&self) -> Option<f64> {
        let stored: f64 = self.outcomes.iter().map(|outcome| outcome.traces).sum();
        (self.unexamined > 0.0).then(|| 1.0 - self.unexamined / stored)
    }

    /// Adds the survey of other traces for the same request.
    pub fn merge(&mut self, other: Self) {
        other.grid.cells().for_each(|cell| self.grid.add_cell(cell));
        other
            .durations
            .buckets()
            .for_each(|bucket| self.durations.add(bucket));
        other
            .outcomes
            .iter()
            .for_each(|outcome| self.outcomes.merge(outcome));
        other
            .sample
            .into_roots()
            .into_iter()
            .for_each(|root| self.sample.merge(root));
        self.is_weighted |= other.is_weighted;
        self.is_approximate |= other.is_approximate;
        self.unexamined += other.unexamined;
    }
}
