//! `GET /v1/query/read`, `/v1/query/complete` and `/v1/query/series`.

use axum::extract::State;
use axum::http::Uri;
use axum::response::Response;
use spandrel_model::query::{Function, Statement};

use super::search::search_input;
use super::{Native, Question, json_response};
use crate::analysis::completion::completions;
use crate::analysis::series::ExplainedSeries;
use crate::dto::{Reading, SeriesResponse};
use crate::input::conditions::Condition;
use crate::input::parameters::Parameters;
use crate::input::query::RangeInput;
use crate::input::search_text::is_query;
use crate::input::series::SeriesInput;
use crate::input::time::{nanos_to_ms, now};
use crate::server::error::ApiError;
use crate::wire::query::converted;

/// The meaning of a typed text and of the conditions beside it.
pub(super) async fn read(
    State(native): State<Native>,
    Question(tenant, parameters): Question,
    uri: Uri,
) -> Result<Response, ApiError> {
    let text = Parameters::parse(uri.query())?.one("text")?;
    let conditions = search_input(&native, &tenant, parameters).await?.conditions;
    let trace_id = conditions
        .list
        .iter()
        .find_map(|condition| match condition {
            Condition::Trace(id) => Some(id.to_string()),
            _ => None,
        });
    let query = conditions.into_statement()?;
    let kind = match (&trace_id, &query) {
        (Some(_), _) => "trace",
        (None, Statement::Search(_)) => "search",
        (None, Statement::Metrics(_)) => "series",
    };
    let is_comparison = matches!(&query, Statement::Metrics(series)
        if series.aggregations().iter().any(|one| matches!(one.function, Function::Compare(_))));
    Ok(json_response(&Reading {
        kind: kind.to_owned(),
        trace_id,
        query: query.to_string(),
        text_is_query: text.is_some_and(|text| is_query(&text)),
        is_comparison,
    }))
}

pub(super) async fn complete(
    State(native): State<Native>,
    Question(tenant, mut parameters): Question,
) -> Result<Response, ApiError> {
    let text = parameters.one("q")?.unwrap_or_default();
    let at = parameters.number("at")?.unwrap_or(usize::MAX);
    let range = RangeInput::from_parameters(&mut parameters)?.with_future(now())?;
    parameters.finish()?;
    let query = native.ports.query.as_ref();
    Ok(json_response(
        &completions(query, &tenant, range, &text, at).await,
    ))
}

pub(super) async fn series(
    State(native): State<Native>,
    Question(tenant, mut parameters): Question,
) -> Result<Response, ApiError> {
    let input = SeriesInput::from_parameters(&mut parameters)?;
    parameters.finish()?;
    let series = ExplainedSeries::compute(native.ports.query.as_ref(), tenant, input).await?;
    Ok(json_response(&SeriesResponse {
        series: converted(series.answer.series),
        step_ms: nanos_to_ms(series.step),
        running_from: series.running_from,
        unit: series.unit.to_owned(),
        is_estimate: series.answer.is_estimate,
        query: series.query,
        hints: series.hints.sentences,
        suggestions: series.hints.suggestions,
        receipt: series.answer.receipt.into(),
    }))
}
