//! Summaries of all traces that a search finds.

use spandrel_model::ids::TenantId;
use spandrel_model::limits::MAX_SURVEY_COLUMNS;
use spandrel_model::query::Statement;
use spandrel_model::search::SearchRequest;
use spandrel_model::traceql;

use super::{Backend, Operation, Route};
use crate::analysis::budget::Budget;
use crate::analysis::survey::{self, ComparedValues, Comparison, Selection, Surveyor, TraceReader};
use crate::analysis::words::resolve_search;
use crate::dto::{DifferencesResponse, DistributionResponse, OutcomesResponse};
use crate::input::declared::{Kind, TIMEOUT, declare};
use crate::input::query::{RangeInput, SearchInput, in_range};
use crate::input::time::now;
use crate::limits::DEFAULT_COLUMNS;
use crate::server::error::ApiError;

declare! {
    /// Whether the queries of one page share their work.
    pub(crate) struct Sharing {
        /// Keeps the sample and the traces that were read for 30 s, so that queries with the same conditions and times
        /// reuse them.
        is_on: bool = "shared", Kind::Flag;
    }
}

impl Sharing {
    pub(super) fn surveyor<'a>(
        &self,
        node: &'a Backend,
        request: &'a SearchRequest,
    ) -> Surveyor<'a> {
        Surveyor {
            query: node.query(),
            request,
            shared: self.is_on.then_some(&node.samples),
        }
    }

    pub(super) fn reader<'a>(&self, node: &'a Backend, tenant: &'a TenantId) -> TraceReader<'a> {
        TraceReader {
            query: node.query(),
            tenant,
            shared: self.is_on.then_some(&node.spans),
        }
    }
}

async fn checked(
    node: &Backend,
    tenant: TenantId,
    mut input: SearchInput,
) -> Result<(Budget, SearchRequest), ApiError> {
    resolve_search(node.query(), &tenant, &mut input).await?;
    let request = input.into_request(tenant, now())?;
    Ok((Budget::new(request.timeout_ms), request))
}

declare! {
    /// Counts the traces of a search by start and duration.
    pub(crate) struct Distribution {
        input: SearchInput;
        /// The number of equal parts of the range.
        columns: Option<u32> = "columns", Kind::Integer(1, MAX_SURVEY_COLUMNS.into(), Some(DEFAULT_COLUMNS.into()));
        sharing: Sharing;
    }
}

impl Operation for Distribution {
    const ROUTE: Route = Route::get("distribution", "/v1/traces/distribution", "survey");
    type Found = DistributionResponse;
    type Response = DistributionResponse;

    async fn run(self, node: &Backend, tenant: TenantId) -> Result<Self::Found, ApiError> {
        let columns = self.columns.unwrap_or(DEFAULT_COLUMNS);
        in_range("columns", columns.into(), MAX_SURVEY_COLUMNS.into())?;
        let may_sample = !self.input.conditions.forbids_sample;
        let (budget, request) = checked(node, tenant, self.input).await?;
        Ok(survey::distribution(
            &self.sharing.surveyor(node, &request),
            columns,
            may_sample,
            budget,
        )
        .await?)
    }
}

declare! {
    /// Finds the failures, loops and attributes that set the selected traces of a search apart.
    pub(crate) struct Differences {
        input: SearchInput;
        /// The traces to compare with the others, written as for a search; by default `failed`.
        selection: Option<Selection> = "selected", Kind::Text;
        /// TraceQL for the traces to compare with if the search leaves no others; `{}` for all.
        baseline: Option<String> = "baseline", Kind::Text;
        /// Also compares the hosts, path segments and parameters of addresses.
        with_parts: bool = "parts", Kind::Flag;
        sharing: Sharing;
    }
}

impl Operation for Differences {
    const ROUTE: Route = Route::get("differences", "/v1/traces/differences", "survey");
    type Found = DifferencesResponse;
    type Response = DifferencesResponse;

    async fn run(mut self, node: &Backend, tenant: TenantId) -> Result<Self::Found, ApiError> {
        let selection = self.selection.unwrap_or(Selection::Failed);
        let compared = if self.with_parts {
            ComparedValues::WithParts
        } else {
            ComparedValues::Whole
        };
        resolve_search(node.query(), &tenant, &mut self.input).await?;
        let mut unscoped = self.input.conditions.clone();
        let scope = std::mem::take(&mut unscoped.scope);
        let baseline = self.baseline.map(|text| match traceql::parse(&text) {
            Ok(Statement::Search(query)) => Ok(query.and(scope.clone().into())),
            _ => Err(ApiError::invalid(
                "baseline",
                "`baseline` must be TraceQL that finds traces, such as `{}`",
            )),
        });
        let comparison = Comparison {
            selection,
            compared,
            baseline: baseline.transpose()?,
            shown: unscoped.into_search()?,
            scope,
        };
        let request = self.input.into_request(tenant, now())?;
        let budget = Budget::new(request.timeout_ms);
        let surveyor = self.sharing.surveyor(node, &request);
        let reader = self.sharing.reader(node, &request.tenant);
        Ok(survey::differences(&surveyor, reader, comparison, budget).await?)
    }
}

declare! {
    /// Counts what each policy has kept, and what was dropped.
    pub(crate) struct Outcomes {
        range: RangeInput;
        /// The time limit in milliseconds.
        timeout_ms: Option<u64> = "timeoutMs", TIMEOUT;
    }
}

impl Operation for Outcomes {
    const ROUTE: Route = Route::get("outcomes", "/v1/sampling/outcomes", "survey");
    type Found = OutcomesResponse;
    type Response = OutcomesResponse;

    async fn run(self, node: &Backend, tenant: TenantId) -> Result<Self::Found, ApiError> {
        let input = SearchInput {
            range: self.range,
            timeout_ms: self.timeout_ms,
            ..SearchInput::default()
        };
        let (budget, request) = checked(node, tenant, input).await?;
        Ok(survey::outcomes(&Sharing::default().surveyor(node, &request), budget).await?)
    }
}
