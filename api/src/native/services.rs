//! `GET /v1/services/statistics`, `/v1/services/map` and `/v1/services/metrics`.

use axum::extract::State;
use axum::http::request::Parts;
use axum::response::Response;

use super::{Native, PROMETHEUS_TEXT, Question, service_metrics, to_json};
use crate::analysis::budget::in_time;
use crate::analysis::services::{self, map_response, statistics_response};
use crate::analysis::slots::offloaded;
use crate::input::services::{MapInput, StatisticsInput};
use crate::limits::DEFAULT_QUERY_TIMEOUT_MS;
use crate::server::compression::{JsonAnswer, streamed};
use crate::server::error::ApiError;

pub(super) async fn statistics(
    State(native): State<Native>,
    Question(tenant, mut parameters): Question,
    request: Parts,
) -> Result<Response, ApiError> {
    let input = StatisticsInput::from_parameters(&mut parameters)?;
    parameters.finish()?;
    let found = services::statistics(native.ports.query.as_ref(), tenant, input).await?;
    let answer = JsonAnswer::to(&request);
    let body = || to_json(&statistics_response(found));
    offloaded(move || Ok(body().map(|json| answer.response(json)))).await?
}

pub(super) async fn map(
    State(native): State<Native>,
    Question(tenant, mut parameters): Question,
    request: Parts,
) -> Result<Response, ApiError> {
    let input = MapInput::from_parameters(&mut parameters)?;
    parameters.finish()?;
    let found = services::map(native.ports.query.as_ref(), tenant, input).await?;
    let answer = JsonAnswer::to(&request);
    let body = || to_json(&map_response(found));
    offloaded(move || Ok(body().map(|json| answer.response(json)))).await?
}

pub(super) async fn metrics(
    State(native): State<Native>,
    Question(tenant, parameters): Question,
    request: Parts,
) -> Result<Response, ApiError> {
    parameters.finish()?;
    let totals = native.ports.query.service_totals(&tenant);
    let totals = in_time(DEFAULT_QUERY_TIMEOUT_MS, totals).await?;
    let text = offloaded(|| Ok(service_metrics::text(totals))).await?;
    Ok(streamed(&request, PROMETHEUS_TEXT, text))
}
