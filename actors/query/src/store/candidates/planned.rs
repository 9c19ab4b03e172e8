//! A search with what is derived from its query once.

use std::ops::Deref;
use std::sync::{Arc, OnceLock};

use spandrel_model::evaluate::TraceQuery;
use spandrel_model::ids::UnixNanos;
use spandrel_model::search::{Cursor, SearchRequest};
use spandrel_model::search_plan::SearchPlan;
use spandrel_model::summary::TraceSummary;
use spandrel_model::survey::SurveyRequest;

/// A request with its plan.
pub(crate) struct PlannedSearch {
    request: SearchRequest,
    pub(crate) plan: Arc<SearchPlan>,
    /// False if results need not list their matching spans.
    pub(crate) lists_spans: bool,
    query: OnceLock<TraceQuery>,
}

impl PlannedSearch {
    pub(crate) fn new(request: SearchRequest) -> Self {
        Self {
            plan: Arc::new(SearchPlan::new(&request.filter)),
            request,
            lists_spans: true,
            query: OnceLock::new(),
        }
    }

    /// The search for the traces that a survey counts.
    pub(crate) fn for_survey(request: &SurveyRequest) -> Self {
        Self {
            lists_spans: false,
            ..Self::new(request.search())
        }
    }

    /// The place of a trace by its summary.
    pub(crate) fn place(&self, summary: &TraceSummary) -> Cursor {
        self.order
            .place(summary.trace_id, summary.start, summary.duration_nanos())
    }

    /// The latest start of a result, by the range and by the cursor.
    pub(crate) fn latest_start(&self) -> UnixNanos {
        self.order
            .latest_start(self.cursor)
            .min(self.filter.to.minus(1))
    }

    /// The query for whole traces, which many searches never need.
    pub(crate) fn query(&self) -> &TraceQuery {
        self.query
            .get_or_init(|| TraceQuery::new(&self.filter.query))
    }
}

impl Deref for PlannedSearch {
    type Target = SearchRequest;

    fn deref(&self) -> &SearchRequest {
        &self.request
    }
}
