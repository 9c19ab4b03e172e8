//! Tempo's query API, which Grafana's data source and Traces Drilldown use, by HTTP and as gRPC streams.
//!
//! `http` and `grpc` only read requests and send responses. Both pass the same questions to `search`, `metrics`, `tags`
//! and `values`, which answer with the messages of `proto/tempopb`; the JSON is derived from these.

mod attributes;
mod columns;
mod coverage;
mod grpc;
mod http;
mod legacy;
mod listing;
mod messages;
mod metrics;
mod question;
mod search;
mod shown;
mod tags;
mod traces;
mod values;

use std::sync::Arc;

use axum::Json;
use axum::http::header::RETRY_AFTER;
use axum::response::{IntoResponse, Response};
use axum::routing::{get, post};
use serde_json::{Value, json};
use spandrel_model::tenancy::Right;

use crate::server::access::Routes;
use crate::server::error::ApiError;
use crate::server::ports::Ports;

/// The routes. They ignore unknown parameters, as Tempo does: Grafana sends more than it needs to.
pub(crate) fn routes() -> Routes<Arc<Ports>> {
    const READ: Right = Right::Read;
    Routes::new()
        .add(READ, "/api/echo", get(async || "echo"))
        .add(READ, "/api/status/buildinfo", get(build_info))
        .add(READ, "/api/v2/traces/{trace_id}", get(traces::trace_v2))
        .add(READ, "/api/traces/{trace_id}", get(traces::trace_v1))
        .add(READ, "/api/search", get(self::http::search))
        .add(READ, "/api/metrics/query_range", get(self::http::range))
        .add(READ, "/api/metrics/query", get(self::http::instant))
        .add(READ, "/api/search/tags", get(self::http::tags_v1))
        .add(READ, "/api/v2/search/tags", get(self::http::tags_v2))
        // The path is `TAG/values`, and a tag may contain slashes.
        .add(READ, "/api/search/tag/{*path}", get(self::http::values_v1))
        .add(
            READ,
            "/api/v2/search/tag/{*path}",
            get(self::http::values_v2),
        )
        .add(READ, "/tempopb.StreamingQuerier/{rpc}", post(grpc::call))
}

async fn build_info() -> Json<Value> {
    Json(json!({
        "version": env!("CARGO_PKG_VERSION"), "revision": "", "branch": "", "buildDate": "", "buildUser": "",
        "goVersion": "",
    }))
}

/// An error in plain text, which Grafana shows as it is.
struct PlainError(ApiError);

impl<E: Into<ApiError>> From<E> for PlainError {
    fn from(error: E) -> Self {
        Self(error.into())
    }
}

impl IntoResponse for PlainError {
    fn into_response(self) -> Response {
        let retry_after = self.0.retry_after().map(|after| [(RETRY_AFTER, after)]);
        (self.0.status, retry_after, self.0.detail.message).into_response()
    }
}
