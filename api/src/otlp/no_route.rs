//! Responses to requests that the OTLP ports do not serve, with advice.

use axum::extract::Request;
use axum::http::{Method, StatusCode};
use axum::response::{IntoResponse, Response};

use crate::wire::grpc::is_grpc;

/// OTLP signals that are not stored, with the setting that stops SDKs from sending them.
const NOT_STORED: [(&str, &str); 3] = [
    ("metrics", "OTEL_METRICS_EXPORTER=none"),
    ("logs", "OTEL_LOGS_EXPORTER=none"),
    ("profiles", "no profiles exporter"),
];

/// The fallback handler of the OTLP ports.
pub(crate) async fn no_route(request: Request) -> Response {
    let is_grpc = is_grpc(request.headers());
    let (status, advice) = advice(request.method(), request.uri().path());
    if is_grpc {
        return tonic::Status::unimplemented(advice).into_http();
    }
    (status, advice + "\n").into_response()
}

fn advice(method: &Method, path: &str) -> (StatusCode, String) {
    let is_of = |signal: &str| {
        path == format!("/v1/{signal}")
            || path.starts_with(&format!("/opentelemetry.proto.collector.{signal}."))
    };
    if let Some((signal, setting)) = NOT_STORED.iter().find(|(signal, _)| is_of(signal)) {
        let advice = format!("{signal} are not stored here, only traces: set {setting}");
        return (StatusCode::NOT_FOUND, advice);
    }
    if path == "/api/v1/spans" {
        let advice = "Zipkin's v1 is not taken: send JSON v2 to /api/v2/spans";
        return (StatusCode::NOT_FOUND, advice.to_owned());
    }
    let takes_spans = ["/v1/traces", "/api/v2/spans"].contains(&path);
    if takes_spans && method == Method::OPTIONS {
        let advice = "a web page may send traces when the node is started with --cors-origin and the page's origin";
        return (StatusCode::METHOD_NOT_ALLOWED, advice.to_owned());
    }
    if takes_spans {
        let advice = format!("{method} is not served here: send traces by POST");
        return (StatusCode::METHOD_NOT_ALLOWED, advice);
    }
    let advice = "this port takes traces only, by OTLP/gRPC or by POST to /v1/traces, and Zipkin's by POST to /api/v2/spans; queries go to the port of the native API, 3200 by default";
    (StatusCode::NOT_FOUND, advice.to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn responses_have_advice() {
        for (method, path, status, says) in [
            (
                Method::POST,
                "/v1/metrics",
                404,
                "OTEL_METRICS_EXPORTER=none",
            ),
            (Method::POST, "/v1/logs", 404, "OTEL_LOGS_EXPORTER=none"),
            (
                Method::POST,
                "/opentelemetry.proto.collector.metrics.v1.MetricsService/Export",
                404,
                "OTEL_METRICS_EXPORTER=none",
            ),
            (Method::GET, "/v1/traces", 405, "by POST"),
            (Method::OPTIONS, "/v1/traces", 405, "--cors-origin"),
            (Method::POST, "/api/v1/spans", 404, "JSON v2"),
            (Method::GET, "/api/v2/spans", 405, "by POST"),
            (Method::POST, "/", 404, "/v1/traces"),
            (Method::GET, "/", 404, "3200"),
        ] {
            let (found, advice) = advice(&method, path);
            assert_eq!(found.as_u16(), status, "{path}");
            assert!(advice.contains(says), "{path}: {advice}");
        }
    }
}
