//! A search with what is derived from its query once.

use std::ops::Deref;
use std::sync::Arc;

use spandrel_model::search::SearchRequest;
use spandrel_model::search_plan::SearchPlan;

/// A request with its plan.
pub(super) struct PlannedSearch {
    request: SearchRequest,
    pub(super) plan: Arc<SearchPlan>,
}

impl PlannedSearch {
    pub(super) fn new(request: SearchRequest) -> Self {
        Self {
            plan: Arc::new(SearchPlan::new(&request.filter)),
            request,
        }
    }
}

impl Deref for PlannedSearch {
    type Target = SearchRequest;

    fn deref(&self) -> &SearchRequest {
        &self.request
    }
}
