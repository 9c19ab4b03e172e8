//! Receives spans by OTLP/gRPC and OTLP/HTTP, and in Zipkin's JSON.

mod admission;
mod body;
mod budget;
mod decompress;
#[cfg(any(test, debug_assertions))]
pub(crate) mod decompress_oracle;
mod exports;
mod grpc;
mod grpc_head;
mod http;
mod no_route;
mod origins;

use std::time::Duration;

use axum::body::Body;
use axum::http::Request;
use opentelemetry_proto::tonic::collector::trace::v1::{
    ExportTracePartialSuccess, ExportTraceServiceResponse,
};
use spandrel_model::error::PortError;
use spandrel_model::ports::ExportOutcome;

pub(crate) use self::exports::Exports;
pub(crate) use self::grpc::{router as grpc_router, routes as grpc_routes};
pub(crate) use self::http::{router as http_router, routes as http_routes};
pub(crate) use self::no_route::no_route;
pub use self::origins::{CorsOrigin, InvalidOrigin};
use crate::limits::{DEADLINE_MARGIN_MS, FRAME_BYTES, TIMED_OUT_RETRY_MS};
use crate::server::connection::LargestChunk;
use crate::server::error::ApiError;

/// The largest chunk in which the body of a request arrives.
fn chunk_bytes(request: &Request<Body>) -> usize {
    let largest = request.extensions().get::<LargestChunk>();
    largest.map_or(FRAME_BYTES as usize, |LargestChunk(bytes)| *bytes)
}

/// Runs an export within the client's deadline. When the time is over, the spans are not known to be durable: the whole
/// request is refused with a retry hint, never answered with a partial success.
async fn within_deadline<T>(
    deadline: Duration,
    export: impl Future<Output = Result<T, ApiError>>,
) -> Result<T, ApiError> {
    let limit = time_limit(deadline);
    tokio::time::timeout(limit, export)
        .await
        .unwrap_or_else(|_| {
            let ms = limit.as_millis();
            let message = format!("the spans were not received and made durable within {ms} ms");
            Err(PortError::unavailable("deadline", message, TIMED_OUT_RETRY_MS).into())
        })
}

/// Time limit of an export, short enough that the client still receives the response before `deadline`.
fn time_limit(deadline: Duration) -> Duration {
    deadline - (deadline / 10).min(Duration::from_millis(DEADLINE_MARGIN_MS))
}

/// Runs long work off the network threads.
async fn offloaded<T: Send + 'static>(
    work: impl FnOnce() -> Result<T, ApiError> + Send + 'static,
) -> Result<T, ApiError> {
    tokio::task::spawn_blocking(work)
        .await
        .unwrap_or_else(|_| Err(PortError::internal("decoding the request failed").into()))
}

/// OTLP's response. It has a partial success only if there is something to report (OTLP, "Partial Success").
fn response_of(outcome: ExportOutcome) -> ExportTraceServiceResponse {
    let nothing = outcome.rejected == 0 && outcome.message.is_empty();
    ExportTraceServiceResponse {
        partial_success: (!nothing).then(|| ExportTracePartialSuccess {
            rejected_spans: i64::try_from(outcome.rejected).unwrap_or(i64::MAX),
            error_message: outcome.message,
        }),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn responses_are_sent_before_the_deadline() {
        let answered = |deadline_ms| time_limit(Duration::from_millis(deadline_ms)).as_millis();
        assert_eq!([0, 50, 10_000].map(answered), [0, 45, 9_500]);
    }
}
