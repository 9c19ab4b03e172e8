//! The parts of `GET /v1/traces/differences` that name causes. Each `query` is the search as TraceQL, narrowed to the
//! traces of the finding; it is null if no query can say that.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::input::time::Instant;

/// A root operation of selected traces.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct SelectedOperation {
    /// The service; empty for the traces without a root.
    pub service: String,
    /// The name, with `…` in place of ids.
    pub operation: String,
    /// It is no root operation: the traces that were read lack their root, and are named after their earliest span.
    #[serde(
        default,
        rename = "rootIsGuessed",
        skip_serializing_if = "std::ops::Not::not"
    )]
    pub root_is_guessed: bool,
    /// Its selected traces; an estimate when not all were kept and read.
    pub selected: u64,
    /// Its other traces.
    pub others: u64,
    /// Finds the traces of both sides.
    pub query: Option<String>,
}

/// The selected traces that failed first in the same way.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct FailureGroup {
    /// The service of the span that failed first.
    pub service: String,
    /// The name of that span.
    pub operation: String,
    /// The type of its exception; may be empty.
    pub exception_type: String,
    /// The type, the code, the message and the host, with `…` in place of ids if the messages differ. It ends with
    /// `recovered` if the requests did.
    pub description: String,
    /// The number of traces; an estimate without `failuresAreExact`.
    pub traces: u64,
    /// The traces of the group whose spans were read.
    pub read: u64,
    /// The start of the earliest of those. Without `failuresAreExact` the range may have an earlier one.
    pub first_time: Instant,
    /// The failed span of that trace.
    pub example: ExampleSpan,
    /// Finds the traces with such a span, even if another one failed before it.
    pub query: Option<String>,
}

/// A call that traces of one root operation make many times.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct RepeatedCall {
    /// The service of the root.
    pub root_service: String,
    /// The name of the root.
    pub root_operation: String,
    /// The service that calls.
    pub service: String,
    /// The name of its spans.
    pub operation: String,
    /// The statement or address, with `…` in place of values if they differ; may be empty.
    pub statement: String,
    /// The number of traces in which the loop was seen.
    pub found_in: u64,
    /// The traces of the root operation that were read. Large ones are preferred.
    pub read: u64,
    /// The number of calls in the example.
    pub times: u64,
    /// The time from the start of its first call to the end of its last one.
    pub duration_ms: f64,
    /// The duration of the example's trace.
    pub trace_duration_ms: f64,
    /// The first call of the loop with the median duration.
    pub example: ExampleSpan,
    /// Finds the traces with this loop, under any root.
    pub query: Option<String>,
}

/// A span that shows a finding.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct ExampleSpan {
    /// 32 hexadecimal digits.
    pub trace_id: String,
    /// 16 hexadecimal digits.
    pub span_id: String,
    /// OTLP's number, 0 to 5.
    pub kind: u8,
}
