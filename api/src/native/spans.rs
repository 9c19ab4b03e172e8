//! Full spans of a trace by their ids.

use axum::extract::{Path, State};
use axum::http::request::Parts;
use axum::response::Response;

use super::{Native, Question};
use crate::analysis::chosen::{span_ids, whole_spans};
use crate::analysis::read::lookup;
use crate::input::trace_id::parse_id;
use crate::limits::MAX_WHOLE_SPANS;
use crate::server::compression::JsonAnswer;
use crate::server::error::ApiError;
use crate::wire::otlp_json::RenderedTraces;

pub(super) async fn spans(
    State(native): State<Native>,
    Path(trace_id): Path<String>,
    Question(tenant, mut parameters): Question,
    request: Parts,
) -> Result<Response, ApiError> {
    let ids = parameters.many("span");
    if !(1..=MAX_WHOLE_SPANS).contains(&ids.len()) {
        let message =
            format!("name 1 to {MAX_WHOLE_SPANS} spans, as in `?span=00f067aa0ba902b7&span=...`");
        return Err(ApiError::invalid("span", message));
    }
    let ids = span_ids(&ids)?;
    parameters.finish()?;
    let trace_id = parse_id(&trace_id)?;
    let trace = lookup(native.ports.query.as_ref(), &tenant, trace_id).await?;
    let answer = JsonAnswer::to(&request);
    let document = move |found: &[u8]| {
        let mut json = b"{\"resourceSpans\":[".to_vec();
        json.extend(RenderedTraces::default().piece(found));
        json.extend_from_slice(b"]}");
        answer.response(json)
    };
    Ok(whole_spans(&native.analysis_slots, trace.reader, ids, document).await?)
}
