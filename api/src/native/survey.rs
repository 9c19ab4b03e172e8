//! Summaries of all traces that match a filter: `GET /v1/traces/distribution`, `/v1/traces/differences` and
//! `/v1/sampling/outcomes`.

use axum::extract::State;
use axum::response::Response;
use spandrel_model::limits::MAX_SURVEY_COLUMNS;
use spandrel_model::search::SearchRequest;

use super::search::search_input;
use super::{Native, Question, json_response};
use crate::analysis::budget::Budget;
use crate::analysis::survey::{self, ComparedValues, Selection, Surveyor, TraceReader};
use crate::input::parameters::Parameters;
use crate::input::query::{RangeInput, SearchInput};
use crate::input::time::now;
use crate::limits::DEFAULT_COLUMNS;
use crate::server::error::ApiError;

pub(super) async fn distribution(
    State(native): State<Native>,
    Question(tenant, mut parameters): Question,
) -> Result<Response, ApiError> {
    let count = columns_of(&mut parameters)?;
    let shares = parameters.flag("shared")?.unwrap_or(false);
    let input = search_input(&native, &tenant, parameters).await?;
    let request = input.into_request(tenant, now())?;
    let surveyor = Surveyor {
        shared: shares.then_some(&native.samples),
        ..surveyor(&native, &request)
    };
    let budget = Budget::new(request.timeout_ms);
    Ok(json_response(
        &survey::distribution(&surveyor, count, budget).await?,
    ))
}

pub(super) async fn differences(
    State(native): State<Native>,
    Question(tenant, mut parameters): Question,
) -> Result<Response, ApiError> {
    let selection = Selection::from_parameters(&mut parameters)?.unwrap_or(Selection::Failed);
    let compared = match parameters.flag("parts")? {
        Some(true) => ComparedValues::WithParts,
        Some(false) | None => ComparedValues::Whole,
    };
    let shares = parameters.flag("shared")?.unwrap_or(false);
    let input = search_input(&native, &tenant, parameters).await?;
    let request = input.into_request(tenant, now())?;
    let surveyor = Surveyor {
        shared: shares.then_some(&native.samples),
        ..surveyor(&native, &request)
    };
    let budget = Budget::new(request.timeout_ms);
    let reader = TraceReader {
        query: surveyor.query,
        tenant: &request.tenant,
        shared: shares.then_some(&native.spans),
    };
    let differences =
        survey::differences(&surveyor, reader, (&selection, compared), budget).await?;
    Ok(json_response(&differences))
}

pub(super) async fn outcomes(
    State(native): State<Native>,
    Question(tenant, mut parameters): Question,
) -> Result<Response, ApiError> {
    let input = SearchInput {
        range: RangeInput::from_parameters(&mut parameters)?,
        timeout_ms: parameters.number("timeoutMs")?,
        ..SearchInput::default()
    };
    parameters.finish()?;
    let request = input.into_request(tenant, now())?;
    let surveyor = surveyor(&native, &request);
    let budget = Budget::new(request.timeout_ms);
    Ok(json_response(&survey::outcomes(&surveyor, budget).await?))
}

/// The surveyor for a search request, which shares no samples.
pub(super) fn surveyor<'a>(native: &'a Native, request: &'a SearchRequest) -> Surveyor<'a> {
    Surveyor {
        query: native.ports.query.as_ref(),
        request,
        shared: None,
    }
}

fn columns_of(parameters: &mut Parameters) -> Result<u32, ApiError> {
    let columns = parameters.number("columns")?.unwrap_or(DEFAULT_COLUMNS);
    if (1..=MAX_SURVEY_COLUMNS).contains(&columns) {
        return Ok(columns);
    }
    let message = format!("`columns` must be 1 to {MAX_SURVEY_COLUMNS}, got {columns}");
    Err(ApiError::invalid("columns", message))
}
