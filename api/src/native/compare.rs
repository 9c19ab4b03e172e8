//! Compares two traces.

use axum::extract::State;
use axum::http::request::Parts;
use axum::response::Response;
use spandrel_model::ids::{TenantId, TraceId};
use spandrel_model::ports::TraceAnswer;

use super::{Native, Question, to_json};
use crate::analysis::chosen;
use crate::analysis::read::lookup;
use crate::input::parameters::Parameters;
use crate::input::trace_id::parse_id;
use crate::server::compression::JsonAnswer;
use crate::server::error::ApiError;

pub(super) async fn compare(
    State(native): State<Native>,
    Question(tenant, mut parameters): Question,
    request: Parts,
) -> Result<Response, ApiError> {
    let ids = [id(&mut parameters, "a")?, id(&mut parameters, "b")?];
    parameters.finish()?;
    let a = one(&native, &tenant, "a", ids[0]).await?;
    let b = one(&native, &tenant, "b", ids[1]).await?;
    let answer = JsonAnswer::to(&request);
    let answer = move |compared| Ok(answer.response(to_json(&compared)?));
    chosen::compare(&native.analysis_slots, ids, [a, b], answer).await?
}

fn id(parameters: &mut Parameters, name: &str) -> Result<TraceId, ApiError> {
    let Some(text) = parameters.one(name)? else {
        let message = "two traces are compared: name them as in `?a=TRACE&b=TRACE`";
        return Err(ApiError::invalid(name, message));
    };
    parse_id(&text).map_err(|error| about(name, error.into()))
}

async fn one(
    native: &Native,
    tenant: &TenantId,
    name: &str,
    id: TraceId,
) -> Result<TraceAnswer, ApiError> {
    let found = lookup(native.ports.query.as_ref(), tenant, id).await;
    found.map_err(|error| about(name, error.into()))
}

/// Names the parameter of the trace that an error is about.
fn about(name: &str, mut error: ApiError) -> ApiError {
    error.detail.field = Some(name.to_owned());
    error.detail.message = format!("trace {name}: {}", error.detail.message);
    error
}
