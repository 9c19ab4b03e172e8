//! The outline of a trace.

use axum::extract::{Path, State};
use axum::http::request::Parts;
use axum::response::Response;

use super::{Native, Question, to_json};
use crate::analysis::outline::{Outline, Spans};
use crate::analysis::read::{head_of, lookup};
use crate::input::trace_id::parse_id;
use crate::server::compression::JsonAnswer;
use crate::server::error::ApiError;

pub(super) async fn outline(
    State(native): State<Native>,
    Path(trace_id): Path<String>,
    Question(tenant, parameters): Question,
    request: Parts,
) -> Result<Response, ApiError> {
    parameters.finish()?;
    let trace_id = parse_id(&trace_id)?;
    let mut trace = lookup(native.ports.query.as_ref(), &tenant, trace_id).await?;
    let head = head_of(trace_id, &trace);
    let answer = JsonAnswer::to(&request);
    let analysis = native.analysis_slots.begin(Spans::default()).await?;
    let analysis = analysis.read(&mut *trace.reader, |spans, piece| Ok(spans.add(&piece)?));
    let outlined = move |spans: Spans| {
        let outline = Outline::of(spans.placed_within(head.extent)).into_columns(head);
        Ok(answer.response(to_json(&outline)?))
    };
    analysis.await?.finish(outlined).await?
}
