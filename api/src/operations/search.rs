//! The search for traces.

use spandrel_model::ids::TenantId;
use spandrel_model::query::Statement;
use spandrel_model::search::{SearchOrder, SearchRequest};

use super::survey::Sharing;
use super::{Backend, Operation, Route};
use crate::analysis::budget::Budget;
use crate::analysis::hints::units;
use crate::analysis::search::ResultPage;
use crate::analysis::survey::{Selection, Surveyor, add_columns, search_selected};
use crate::analysis::words::resolve_search;
use crate::dto::{FoundTrace, SearchResponse};
use crate::input::cursor::PageCursor;
use crate::input::declared::{Kind, declare};
use crate::input::query::SearchInput;
use crate::input::time::now;
use crate::limits::MAX_RESULT_COLUMNS;
use crate::server::error::ApiError;

declare! {
    /// Finds traces. The range is that of the starts of their earliest spans.
    pub(crate) struct Search {
        input: SearchInput;
        /// Only some of them: `failed`, `slow` (the slowest 5 %), `outliers` (the slowest 5 % of each root operation), `all`,
        /// or `FROM,TO,MIN_MS,MAX_MS`, whose parts may be empty.
        selection: Option<Selection> = "selected", Kind::Text;
        /// Adds the first failure of each trace, for up to 50 traces.
        with_failures: bool = "failures", Kind::Flag;
        /// Adds the values of this attribute in any span or resource, for up to 50 traces and 8 attributes.
        columns: Vec<String> = "column", Kind::Texts;
        sharing: Sharing;
    }
}

impl Operation for Search {
    const ROUTE: Route = Route::get("search", "/v1/traces/search", "search");
    type Found = SearchResponse;
    type Response = SearchResponse;

    async fn run(self, node: &Backend, tenant: TenantId) -> Result<SearchResponse, ApiError> {
        if self.columns.len() > MAX_RESULT_COLUMNS {
            return Err(ApiError::invalid(
                "column",
                format!("`column` may be given at most {MAX_RESULT_COLUMNS} times"),
            ));
        }
        let wanted = (self.with_failures, self.columns.clone());
        let reader = (wanted.0 || !wanted.1.is_empty()).then(|| self.sharing.reader(node, &tenant));
        let (page, request, budget) = self.page(node, tenant.clone()).await?;
        let found = |(trace, cut_by)| FoundTrace {
            cut_by,
            ..FoundTrace::from(trace)
        };
        let mut response = SearchResponse {
            traces: page.traces.into_iter().map(found).collect(),
            rest_before: page
                .next_cursor
                .as_deref()
                .and_then(PageCursor::rest_before),
            next_cursor: page.next_cursor,
            query: request.filter.query.to_string(),
            hints: page.hints.sentences,
            suggestions: page.hints.suggestions,
            receipt: page.receipt.into(),
        };
        if let Some(reader) = reader {
            add_columns(reader, &mut response.traces, wanted, budget).await;
        }
        Ok(response)
    }
}

impl Search {
    /// The results without their failures, the checked request, and the time that is left.
    pub(crate) async fn page(
        self,
        node: &Backend,
        tenant: TenantId,
    ) -> Result<(ResultPage, SearchRequest, Budget), ApiError> {
        let (mut input, selection, query) = (self.input, self.selection, node.query());
        resolve_search(query, &tenant, &mut input).await?;
        let (range, cursor, hints) = (input.range, input.page_cursor()?, input.hints);
        let may_lack_unit = input.conditions.may_lack_unit && cursor.is_none();
        let request = match &selection {
            None => input.into_newest_request(tenant, now())?,
            // The columns of the heat map end now.
            Some(_) => input.into_request(tenant, now())?,
        };
        let budget = Budget::new(request.timeout_ms);
        let mut page = match selection {
            None => ResultPage::search(query, &request, budget).await?,
            Some(selection) => {
                selected(
                    &self.sharing.surveyor(node, &request),
                    selection,
                    cursor,
                    budget,
                )
                .await?
            }
        };
        page.hints.sentences.extend(range.hint());
        if hints != Some(false) {
            if may_lack_unit {
                let statement = Statement::Search(request.filter.query.clone());
                page.hints.sentences.extend(units::for_query(&statement));
            }
            page.add_hints(query, &request, selection, budget).await;
        }
        Ok((page, request, budget))
    }
}

async fn selected(
    surveyor: &Surveyor<'_>,
    selection: Selection,
    cursor: Option<PageCursor>,
    budget: Budget,
) -> Result<ResultPage, ApiError> {
    let (filter, order) = (&surveyor.request.filter, surveyor.request.order);
    let min_duration = cursor.and_then(|cursor| cursor.min_duration);
    let page = search_selected(surveyor, &selection, min_duration, budget).await?;
    let next_cursor = page.answer.next.map(|after| PageCursor {
        from: filter.from,
        to: filter.to,
        after,
        order,
        // In the order of durations, a threshold that moves only moves the end of the list.
        min_duration: page.min_duration.filter(|_| order == SearchOrder::Newest),
    });
    let next_cursor = next_cursor.map(|cursor| cursor.encode());
    let (query, request) = (surveyor.query, surveyor.request);
    Ok(ResultPage::explain(query, request, page.answer, next_cursor, budget).await)
}
