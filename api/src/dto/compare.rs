//! The JSON body of a comparison of two traces.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::FailedSpan;
use crate::input::time::Instant;

/// `GET /v1/traces/compare`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct TraceComparison {
    /// The first trace.
    pub a: ComparedTrace,
    /// The second.
    pub b: ComparedTrace,
    /// Which trace is slower and in which operation; null when they take equally long.
    pub summary: Option<String>,
    /// The operations of both traces, each followed by the operations that it calls.
    pub rows: Vec<ComparedRow>,
    /// Operations beyond the limit on rows, which are left out.
    pub left_out_rows: usize,
}

/// One of the traces.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct ComparedTrace {
    /// 32 hexadecimal digits.
    pub trace_id: String,
    /// Start of the earliest span.
    pub start_time: Instant,
    /// From there to the end of the last span.
    pub duration_nanos: i64,
    /// Service of its first root; empty when none was received.
    pub root_service: String,
    /// Name of its first root.
    pub root_name: String,
    /// Spans.
    pub span_count: usize,
    /// Spans with status error.
    pub error_count: usize,
    /// The limits that have cut the trace, such as `trace_spans`: spans of it were rejected. Absent if there are none.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub cut_by: Vec<String>,
    /// The span that failed first. Absent if none failed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub failed_in: Option<FailedSpan>,
}

/// Spans with the same service, name and kind below the same operations.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct ComparedRow {
    /// Levels below the root.
    pub depth: usize,
    /// The service.
    pub service: String,
    /// The name of the spans.
    pub name: String,
    /// OTLP's number, 0 to 5.
    pub kind: u8,
    /// Its spans in the first trace; null without any.
    pub a: Option<OperationTotals>,
    /// Its spans in the second trace; null without any.
    pub b: Option<OperationTotals>,
}

/// The spans of a row in one of the traces.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct OperationTotals {
    /// Number of spans.
    pub count: usize,
    /// Sum of their durations.
    pub total_nanos: i64,
    /// The part of this sum in which none of their children ran.
    pub own_nanos: i64,
    /// Spans with status error.
    pub errors: usize,
    /// Id of the longest span, 16 hexadecimal digits.
    pub example_span: String,
}
