//! The JSON body of a flow: traces that links join.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::Receipt;
use crate::input::time::Instant;

/// `GET /v1/traces/{traceId}/flow`.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
#[non_exhaustive]
pub struct FlowResponse {
    /// Each trace once, sorted by distance, then by start.
    pub traces: Vec<FlowTrace>,
    /// Sorted by the start of the span that takes the work over.
    pub handovers: Vec<Handover>,
    /// Traces or handovers were left out: because of the depth, the limit, their size, or for a reason in the receipt.
    pub is_cut: bool,
    /// The range that was searched for traces downstream, and everything that could not be read.
    pub receipt: Receipt,
}

/// A trace of a flow. An absent one has only its id, its distance and its state.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
#[non_exhaustive]
pub struct FlowTrace {
    /// 32 hexadecimal digits.
    pub trace_id: String,
    /// Links from the requested trace: negative upstream, where its links lead, and positive downstream.
    pub distance: i32,
    /// `open`, `kept`, `dropped`, or `absent` if its spans never arrived or are deleted.
    pub state: String,
    /// Service of the root span, or of the earliest span if there is no root.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub root_service: Option<String>,
    /// Name of the root span, or of the earliest span if there is no root.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub root_operation: Option<String>,
    /// Whether the earliest span stands in for the root, because every span has a parent.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub root_is_guessed: bool,
    /// Start of the trace.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub start_time: Option<Instant>,
    /// Duration in milliseconds with a fraction.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub duration_ms: Option<f64>,
    /// Spans with status error.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub error_count: Option<u32>,
}

/// A link between two traces of a flow, or a consumer whose parent is a producer.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
#[non_exhaustive]
pub struct Handover {
    /// The target of the link, or the producer.
    pub from: HandoverSpan,
    /// The owner of the link, or the consumer.
    pub to: HandoverSpan,
    /// `link` or `parent`.
    pub via: String,
    /// The queue of `to`, else that of `from`, else empty.
    pub queue: String,
    /// Milliseconds from the end of `from` to the start of `to`, at least 0 and with the errors of their clocks; null if
    /// `from` was not found.
    pub wait_ms: Option<f64>,
}

/// One end of a handover.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
#[non_exhaustive]
pub struct HandoverSpan {
    /// 32 hexadecimal digits.
    pub trace_id: String,
    /// 16 hexadecimal digits.
    pub span_id: String,
    /// Its service; empty if the span was not found.
    pub service: String,
    /// The end of `from` or the start of `to`, between which the wait lies; null if the span was not found.
    pub time: Option<Instant>,
}
