//! The body of the propagation doctor's answer.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::Receipt;

/// `GET /v1/doctor`.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
#[non_exhaustive]
pub struct DoctorResponse {
    /// The number of traces that were examined.
    pub examined_traces: u32,
    /// The limit or the time left traces of the range unread.
    pub is_sample: bool,
    /// One for each check, service and peer. Errors come first.
    pub findings: Vec<Finding>,
    /// Sentences about traces that were skipped, or to which only some checks apply.
    pub hints: Vec<String>,
    /// The range, and the traces that could not be read.
    pub receipt: Receipt,
}

/// The spans of a service that fail one check.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
#[non_exhaustive]
pub struct Finding {
    /// `unlinked_consumer`, `broken_call`, `orphan_span`, `unknown_service`, `missing_root`, `clock_skew` or
    /// `lost_context`.
    pub check: String,
    /// `error` or `warning`.
    pub severity: String,
    /// The service of the spans.
    pub service: String,
    /// The calling service, or the queue of a consumer; otherwise empty.
    pub peer: String,
    /// The number of the spans.
    pub spans: u32,
    /// A sentence that says what is wrong.
    pub message: String,
    /// A sentence that says what to do.
    pub fix: String,
    /// Up to three of the spans, each of another trace.
    pub examples: Vec<FindingExample>,
    /// For `clock_skew`: the median distance between the middles of the caller's span and the service's, in
    /// milliseconds. It is negative if the service is behind.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub skew_ms: Option<f64>,
}

/// A span that fails a check.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
#[non_exhaustive]
pub struct FindingExample {
    /// 32 hexadecimal digits.
    pub trace_id: String,
    /// 16 hexadecimal digits.
    pub span_id: String,
    /// For `broken_call`: the trace of the caller.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub other_trace_id: Option<String>,
}
