//! `GET /v1/traces/search`.

use axum::extract::State;
use axum::response::Response;
use spandrel_model::ids::TenantId;
use spandrel_model::search::SearchOrder;

use super::survey::surveyor;
use super::{Native, Question, json_response};
use crate::analysis::budget::Budget;
use crate::analysis::search::ResultPage;
use crate::analysis::survey::{Selection, Surveyor, TraceReader, add_failures, search_selected};
use crate::analysis::words::resolve_search;
use crate::dto::{FoundTrace, SearchResponse};
use crate::input::cursor::PageCursor;
use crate::input::parameters::Parameters;
use crate::input::query::SearchInput;
use crate::input::time::now;
use crate::server::error::ApiError;

pub(super) async fn search(
    State(native): State<Native>,
    Question(tenant, mut parameters): Question,
) -> Result<Response, ApiError> {
    let selection = Selection::from_parameters(&mut parameters)?;
    let wants_failures = parameters.flag("failures")?.unwrap_or(false);
    let shares = parameters.flag("shared")?.unwrap_or(false);
    let input = search_input(&native, &tenant, parameters).await?;
    let range = input.range;
    let (cursor, order, without_hints) = (input.page_cursor()?, input.order, input.without_hints);
    if selection.is_some() && order == SearchOrder::Slowest {
        let message = "`order=slowest` and `selected` exclude each other";
        return Err(ApiError::invalid("order", message));
    }
    let request = match &selection {
        None => input.into_newest_request(tenant, now())?,
        // The columns of the heat map end now.
        Some(_) => input.into_request(tenant, now())?,
    };
    let budget = Budget::new(request.timeout_ms);
    let query = native.ports.query.as_ref();
    let mut page = match selection {
        None => ResultPage::search(query, &request, budget).await?,
        Some(selection) => {
            let surveyor = Surveyor {
                shared: shares.then_some(&native.samples),
                ..surveyor(&native, &request)
            };
            selected(&surveyor, selection, cursor, budget).await?
        }
    };
    page.hints.sentences.extend(range.hint());
    if !without_hints {
        page.add_hints(query, &request, selection, budget).await;
    }
    let found = |(trace, cut_by)| FoundTrace {
        cut_by,
        ..FoundTrace::from(trace)
    };
    let mut response = SearchResponse {
        traces: page.traces.into_iter().map(found).collect(),
        next_cursor: page.next_cursor,
        query: request.filter.query.to_string(),
        hints: page.hints.sentences,
        suggestions: page.hints.suggestions,
        receipt: page.receipt.into(),
    };
    if wants_failures {
        let reader = TraceReader {
            query,
            tenant: &request.tenant,
            shared: shares.then_some(&native.spans),
        };
        add_failures(reader, &mut response.traces, budget).await;
    }
    Ok(json_response(&response))
}

async fn selected(
    surveyor: &Surveyor<'_>,
    selection: Selection,
    cursor: Option<PageCursor>,
    budget: Budget,
) -> Result<ResultPage, ApiError> {
    let filter = &surveyor.request.filter;
    let min_duration = cursor.and_then(|cursor| cursor.min_duration);
    let page = search_selected(surveyor, &selection, min_duration, budget).await?;
    let next_cursor = page.answer.next.map(|after| PageCursor {
        from: filter.from,
        to: filter.to,
        after,
        order: SearchOrder::Newest,
        min_duration: page.min_duration,
    });
    let next_cursor = next_cursor.map(|cursor| cursor.encode());
    let (query, request) = (surveyor.query, surveyor.request);
    Ok(ResultPage::explain(query, request, page.answer, next_cursor, budget).await)
}

/// The input of a search from the remaining parameters, with its words resolved.
pub(super) async fn search_input(
    native: &Native,
    tenant: &TenantId,
    mut parameters: Parameters,
) -> Result<SearchInput, ApiError> {
    let mut input = SearchInput::from_parameters(&mut parameters)?;
    parameters.finish()?;
    resolve_search(native.ports.query.as_ref(), tenant, &mut input).await?;
    Ok(input)
}
