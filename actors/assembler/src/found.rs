//! Builds search results from live entries and from summaries.

use std::collections::BTreeSet;
use std::sync::Arc;

use spandrel_model::batch::StatusCode;
use spandrel_model::ids::{SpanId, TraceId, UnixNanos};
use spandrel_model::limits::MAX_MATCHED_SPANS;
use spandrel_model::policy::fraction;
use spandrel_model::search::{FoundTrace, TraceState};
use spandrel_model::summary::{RootSpan, SummaryDecision};
use spandrel_model::verdict::CERTAIN;

/// The policy that decided a trace, and the probability with which it keeps such traces.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Sampling {
    /// Name of the policy. Empty for an open trace, or if no policy voted.
    pub policy: Arc<str>,
    /// In units of 2^-32.
    pub probability: u64,
}

impl Default for Sampling {
    /// The value for an open trace.
    fn default() -> Self {
        Self {
            policy: Arc::from(""),
            probability: CERTAIN,
        }
    }
}

impl From<&SummaryDecision> for Sampling {
    fn from(decision: &SummaryDecision) -> Self {
        Self {
            policy: Arc::clone(&decision.policy),
            probability: decision.probability,
        }
    }
}

/// Facts about a trace for a search result.
pub struct ResultFacts<'a> {
    pub trace_id: TraceId,
    pub root: Option<&'a RootSpan>,
    pub root_status: StatusCode,
    pub start: UnixNanos,
    /// In nanoseconds.
    pub duration: u64,
    pub span_count: u32,
    pub error_count: u32,
    pub state: TraceState,
    pub sampling: Sampling,
}

impl ResultFacts<'_> {
    /// Builds the result, with distinct services and the first [`MAX_MATCHED_SPANS`] distinct matched spans.
    pub fn found<'s>(
        self,
        services: impl Iterator<Item = &'s str>,
        matched: impl Iterator<Item = SpanId>,
    ) -> FoundTrace {
        let services: BTreeSet<&str> = services.collect();
        let text = |of: fn(&RootSpan) -> &str| self.root.map(of).unwrap_or_default().to_owned();
        let mut seen = BTreeSet::new();
        FoundTrace {
            trace_id: self.trace_id,
            root_service: text(|root| &root.service),
            root_operation: text(|root| &root.operation),
            root_is_guessed: self.root.is_some_and(|root| !root.parentless),
            start: self.start,
            duration: self.duration,
            status: match self.error_count {
                0 => self.root_status,
                _ => StatusCode::Error,
            },
            span_count: self.span_count,
            error_count: self.error_count,
            services: services.into_iter().map(str::to_owned).collect(),
            state: self.state,
            policy: self.sampling.policy.to_string(),
            probability: fraction(self.sampling.probability),
            matched_spans: matched
                .filter(|span| seen.insert(*span))
                .take(MAX_MATCHED_SPANS)
                .collect(),
            details: None,
        }
    }
}
