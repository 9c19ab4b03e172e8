//! The parts that all requests to the query API share: their tenant, their parameters, and the search for traces.

use std::collections::BTreeSet;
use std::marker::PhantomData;
use std::sync::Arc;

use axum::extract::FromRequestParts;
use axum::http::request::Parts;
use axum::response::IntoResponse;
use spandrel_model::error::PortError;
use spandrel_model::ids::TenantId;
use spandrel_model::limits::MAX_SEARCH_LIMIT;
use spandrel_model::ports::Query;
use spandrel_model::search::{FoundTrace, Receipt, SearchOrder, SearchRequest};

use super::Jaeger;
use super::answer::Lacks;
use crate::analysis::budget::{Budget, in_time};
use crate::analysis::search::{run_out, unread};
use crate::analysis::slots::AnalysisSlots;
use crate::input::jaeger::JaegerSearch;
use crate::input::parameters::Parameters;
use crate::limits::JAEGER_FINDING_PERCENT;
use crate::server::error::ApiError;
use crate::server::tenant;

/// A request whose errors have the form `E`.
pub(super) struct Question<E> {
    pub(super) source: Source,
    pub(super) parameters: Parameters,
    errors: PhantomData<E>,
}

impl<E: From<ApiError> + IntoResponse> FromRequestParts<Jaeger> for Question<E> {
    type Rejection = E;

    async fn from_request_parts(request: &mut Parts, jaeger: &Jaeger) -> Result<Self, E> {
        let tenant = tenant::from_headers(jaeger.ports.ingest.as_ref(), &request.headers)?;
        let parameters = Parameters::parse(request.uri.query()).map_err(ApiError::from)?;
        Ok(Self {
            source: Source {
                query: Arc::clone(&jaeger.ports.query),
                tenant,
                slots: jaeger.slots.clone(),
            },
            parameters,
            errors: PhantomData,
        })
    }
}

/// The data that a request may read.
pub(super) struct Source {
    pub(super) query: Arc<dyn Query>,
    pub(super) tenant: TenantId,
    pub(super) slots: AnalysisSlots,
}

impl Source {
    /// Finds the newest traces, page by page, and leaves a part of the budget for reading them.
    pub(super) async fn find(
        &self,
        search: JaegerSearch,
        budget: Budget,
    ) -> Result<(Vec<FoundTrace>, Lacks), PortError> {
        let budget = budget.share(JAEGER_FINDING_PERCENT);
        let mut receipt = Receipt::empty(search.filter.from, search.filter.to);
        let (mut traces, mut cursor) = (Vec::new(), None);
        // A trace that gains an earlier span moves to a later page.
        let mut seen = BTreeSet::new();
        loop {
            let request = SearchRequest {
                tenant: self.tenant.clone(),
                filter: search.filter.clone(),
                limit: (search.limit - traces.len()).min(MAX_SEARCH_LIMIT),
                order: SearchOrder::Newest,
                cursor,
                include_dropped: false,
                spans_per_set: 0,
                timeout_ms: budget.left_ms(),
            };
            let page = in_time(request.timeout_ms, self.query.search(request)).await?;
            traces.extend(
                page.traces
                    .into_iter()
                    .filter(|one| seen.insert(one.trace_id)),
            );
            receipt.add(page.receipt);
            if page.next.is_none() || traces.len() >= search.limit {
                break;
            }
            if budget.is_over() || page.next == cursor {
                run_out(&mut receipt);
                break;
            }
            cursor = page.next;
        }
        let mut lacks = Lacks::from_iter(unread(&receipt));
        lacks.refuse_if(traces.is_empty(), "trace")?;
        if search.is_limit_cut {
            let most = search.limit;
            lacks.add(
                None,
                format!("the limit is cut to {most} traces: if there are more, narrow the search"),
            );
        }
        Ok((traces, lacks))
    }
}
