//! A search with what is derived from its query once.

use std::ops::Deref;
use std::sync::{Arc, OnceLock};

use spandrel_model::evaluate::TraceQuery;
use spandrel_model::search::{Cursor, SearchRequest};
use spandrel_model::search_plan::SearchPlan;
use spandrel_model::summary::TraceSummary;

/// A request with its plan.
pub(super) struct PlannedSearch {
    request: SearchRequest,
    pub(super) plan: Arc<SearchPlan>,
    query: OnceLock<TraceQuery>,
}

impl PlannedSearch {
    pub(super) fn new(request: SearchRequest) -> Self {
        Self {
            plan: Arc::new(SearchPlan::new(&request.filter)),
            request,
            query: OnceLock::new(),
        }
    }

    /// The place of a trace by its summary.
    pub(super) fn place(&self, summary: &TraceSummary) -> Cursor {
        self.order
            .place(summary.trace_id, summary.start, summary.duration_nanos())
    }

    /// The query for whole traces, which many searches never need.
    pub(super) fn query(&self) -> &TraceQuery {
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
