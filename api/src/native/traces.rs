//! Fetches one trace, a piece at a time, follows its links, or promotes it.

use axum::body::Body;
use axum::extract::{Path, State};
use axum::http::{HeaderMap, HeaderValue, Uri};
use axum::response::{IntoResponse, Response};

use super::{Native, Question, json_response};
use crate::analysis::budget::in_time;
use crate::analysis::read::{head_of, lookup};
use crate::dto::{FlowResponse, NamedTrace, PromoteResponse};
use crate::input::flow::FlowInput;
use crate::input::parameters::Parameters;
use crate::input::trace_id::{find_trace_id, parse_id};
use crate::limits::DEFAULT_QUERY_TIMEOUT_MS;
use crate::server::error::ApiError;
use crate::server::pieces::{Pieces, Rendering, wants_protobuf};
use crate::wire::otlp_json::{Mapping, trace_document_end, trace_document_start};

pub(super) async fn trace(
    State(native): State<Native>,
    Path(trace_id): Path<String>,
    Question(tenant, parameters): Question,
    headers: HeaderMap,
) -> Result<Response, ApiError> {
    parameters.finish()?;
    let trace_id = parse_id(&trace_id)?;
    let mut answer = lookup(native.ports.query.as_ref(), &tenant, trace_id).await?;
    let (rendering, content_type) = if wants_protobuf(&headers) {
        (Rendering::raw(), "application/protobuf")
    } else {
        answer.count_spans().await?;
        let start = trace_document_start(&head_of(trace_id, &answer));
        (
            Rendering::json(Mapping::Otlp, start, trace_document_end),
            "application/json",
        )
    };
    let complete = if answer.is_complete() {
        "true"
    } else {
        "false"
    };
    let pieces = Pieces::open(answer.reader, rendering).await?;
    let headers = [
        ("content-type", HeaderValue::from_static(content_type)),
        (
            "spandrel-state",
            HeaderValue::from_static(answer.state.as_str()),
        ),
        ("spandrel-complete", HeaderValue::from_static(complete)),
    ];
    Ok((headers, Body::from_stream(pieces.into_stream())).into_response())
}

pub(super) async fn flow(
    State(native): State<Native>,
    Path(trace_id): Path<String>,
    Question(tenant, mut parameters): Question,
) -> Result<Response, ApiError> {
    let input = FlowInput::from_parameters(&mut parameters)?;
    parameters.finish()?;
    let request = input.into_request(tenant, &trace_id)?;
    let (query, admin) = (native.ports.query.as_ref(), native.ports.admin.as_ref());
    let flow = native.flow_slots.flow(query, admin, &request).await?;
    Ok(json_response(&FlowResponse {
        traces: flow.traces,
        handovers: flow.handovers,
        is_cut: flow.is_cut,
        receipt: flow.receipt.into(),
    }))
}

pub(super) async fn promote(
    State(native): State<Native>,
    Path(trace_id): Path<String>,
    Question(tenant, parameters): Question,
) -> Result<Response, ApiError> {
    parameters.finish()?;
    let trace_id = parse_id(&trace_id)?;
    let promoted = native.ports.query.promote(&tenant, trace_id);
    let decision = in_time(DEFAULT_QUERY_TIMEOUT_MS, promoted).await?;
    Ok(json_response(&PromoteResponse {
        trace_id: trace_id.to_string(),
        decision: decision.into(),
    }))
}

/// The trace id in the text of a page's search box; null without one.
pub(super) async fn named(uri: Uri) -> Result<Response, ApiError> {
    let mut parameters = Parameters::parse(uri.query())?;
    let text = parameters.one("text")?.unwrap_or_default();
    // Pages send the tenant with every request. It does not matter here.
    parameters.one("tenant")?;
    parameters.finish()?;
    let trace_id = find_trace_id(&text).map(|id| id.to_string());
    Ok(json_response(&NamedTrace { trace_id }))
}
