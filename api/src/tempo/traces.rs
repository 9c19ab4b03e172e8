//! Returns a trace by its id.

use std::sync::Arc;

use axum::body::Body;
use axum::extract::{Path, State};
use axum::http::header::CONTENT_TYPE;
use axum::http::{HeaderMap, StatusCode};
use axum::response::{IntoResponse, Response};
use prost::Message;
use serde_json::json;
use spandrel_model::ports::TraceAnswer;

use super::PlainError;
use crate::analysis::read::{lookup, what_lacks, why_unread};
use crate::input::trace_id::parse_id;
use crate::server::error::ApiError;
use crate::server::pieces::{Pieces, Rendering, wants_protobuf};
use crate::server::ports::Ports;
use crate::server::tenant;
use crate::wire::otlp_json::Mapping;

/// The fields after `trace` in `tempopb.TraceByIDResponse`.
#[derive(Clone, PartialEq, Message)]
struct TraceByIdEnd {
    /// 0 is COMPLETE, 1 is PARTIAL.
    #[prost(int32, tag = "3")]
    status: i32,
    #[prost(string, tag = "4")]
    message: String,
}

pub(super) async fn trace_v2(
    State(ports): State<Arc<Ports>>,
    Path(trace_id): Path<String>,
    headers: HeaderMap,
) -> Result<Response, PlainError> {
    let answer = find(&ports, &trace_id, &headers).await?;
    let unread = why_unread(&answer.missing);
    if wants_protobuf(&headers) {
        let end = move |cut_by: &[String]| {
            let lacks = what_lacks(unread, cut_by);
            let end = TraceByIdEnd {
                status: i32::from(lacks.is_some()),
                message: lacks.unwrap_or_default(),
            };
            end.encode_to_vec()
        };
        return send(answer, Rendering::field(end), "application/protobuf").await;
    }
    let end = move |cut_by: &[String]| {
        let (status, message) = match what_lacks(unread, cut_by) {
            Some(lacks) => ("PARTIAL", json!(lacks)),
            None => ("COMPLETE", json!("")),
        };
        format!("]}},\"status\":\"{status}\",\"message\":{message}}}").into_bytes()
    };
    let start = "{\"trace\":{\"resourceSpans\":[";
    let rendering = Rendering::json(Mapping::Protobuf, start, end);
    send(answer, rendering, "application/json").await
}

pub(super) async fn trace_v1(
    State(ports): State<Arc<Ports>>,
    Path(trace_id): Path<String>,
    headers: HeaderMap,
) -> Result<Response, PlainError> {
    let answer = find(&ports, &trace_id, &headers).await?;
    if wants_protobuf(&headers) {
        return send(answer, Rendering::raw(), "application/protobuf").await;
    }
    send(
        answer,
        Rendering::json(Mapping::Protobuf, "{\"batches\":[", |_| b"]}".to_vec()),
        "application/json",
    )
    .await
}

async fn find(ports: &Ports, trace_id: &str, headers: &HeaderMap) -> Result<TraceAnswer, ApiError> {
    let tenant = tenant::from_headers(ports.ingest.as_ref(), headers)?;
    let answer = lookup(ports.query.as_ref(), &tenant, parse_id(trace_id)?).await;
    answer.map_err(|error| {
        let mut error = ApiError::from(error);
        if error.status == StatusCode::NOT_FOUND {
            "trace not found".clone_into(&mut error.detail.message);
        }
        error
    })
}

async fn send(
    answer: TraceAnswer,
    rendering: Rendering,
    content_type: &'static str,
) -> Result<Response, PlainError> {
    let pieces = Pieces::open(answer.reader, rendering).await?;
    let body = Body::from_stream(pieces.into_stream());
    Ok(([(CONTENT_TYPE, content_type)], body).into_response())
}
