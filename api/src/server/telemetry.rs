//! Metrics of the API.

use std::time::Instant;

use metrics::{counter, describe_counter, describe_gauge, describe_histogram, gauge, histogram};

/// Describes the metrics of the API to the recorder of the process.
pub fn describe_metrics() {
    for (name, text) in [
        (
            "spandrel_api_received_bytes_total",
            "Bytes of export requests on the wire",
        ),
        (
            "spandrel_api_refused_total",
            "Export requests refused, by the code of the error",
        ),
        (
            "spandrel_api_requests_total",
            "Requests answered, by status",
        ),
    ] {
        describe_counter!(name, text);
    }
    for api in ["otlp_grpc", "otlp_http", "zipkin"] {
        counter!("spandrel_api_received_bytes_total", "api" => api).increment(0);
    }
    describe_gauge!("spandrel_api_connections", "Open connections of clients");
    describe_gauge!(
        "spandrel_certificate_expiry_seconds",
        "Time until the certificate of the client ports expires"
    );
    describe_gauge!("spandrel_api_requests_in_flight", "Requests under way");
    describe_histogram!(
        "spandrel_api_request_seconds",
        "Time to the head of the answer"
    );
}

/// Measures a request from its headers to the headers of its response. Its status is `cancelled` when the client
/// disconnected.
pub(crate) struct Observed {
    api: &'static str,
    started: Instant,
    code: Option<String>,
}

impl Observed {
    /// Starts the measurement.
    #[allow(clippy::disallowed_methods)] // used for a histogram only
    pub(crate) fn start(api: &'static str) -> Self {
        gauge!("spandrel_api_requests_in_flight", "api" => api).increment(1.0);
        Self {
            api,
            started: Instant::now(),
            code: None,
        }
    }

    /// Records the status of the response.
    pub(crate) fn answered(mut self, code: impl ToString) {
        self.code = Some(code.to_string());
    }
}

impl Drop for Observed {
    fn drop(&mut self) {
        let api = self.api;
        let code = self.code.take().unwrap_or_else(|| "cancelled".to_owned());
        gauge!("spandrel_api_requests_in_flight", "api" => api).decrement(1.0);
        counter!("spandrel_api_requests_total", "api" => api, "code" => code).increment(1);
        histogram!("spandrel_api_request_seconds", "api" => api)
            .record(self.started.elapsed().as_secs_f64());
    }
}

/// Counts bytes of request bodies, before decompression.
pub(crate) fn received(api: &'static str, bytes: usize) {
    counter!("spandrel_api_received_bytes_total", "api" => api).increment(bytes as u64);
}

/// Counts a refused export by the code of its error.
pub(crate) fn refused(api: &'static str, reason: &str) {
    counter!("spandrel_api_refused_total", "api" => api, "reason" => reason.to_owned())
        .increment(1);
}

/// Changes the number of open connections of a listener.
pub(crate) fn connections(listener: &'static str, change: f64) {
    gauge!("spandrel_api_connections", "listener" => listener).increment(change);
}
