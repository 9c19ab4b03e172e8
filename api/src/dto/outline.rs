//! The JSON body of an outline. It has a column for each field, because browsers parse arrays of numbers several times
//! faster than an object for each span.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::TraceHead;
use crate::input::time::Instant;

/// `GET /v1/traces/{traceId}/outline`.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
#[non_exhaustive]
pub struct AnnotatedOutline {
    /// The rows.
    #[serde(flatten)]
    pub outline: TraceOutline,
    /// The hosts with paths, and the statements, of calls whose names do not tell them.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub labels: Vec<String>,
    /// For each row the index of its label, or -1. It is empty if there are no labels.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub row_labels: Vec<i64>,
    /// The failed spans from which their request has recovered.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub recovered: Vec<RecoveredRow>,
    /// The row and the number, from 1, of each attempt at a call that was retried, with or without success.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub attempts: Vec<[usize; 2]>,
}

/// A failed span from which its request has recovered.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[non_exhaustive]
pub struct RecoveredRow {
    /// Its row.
    pub row: usize,
    /// The attempts, including the successful one. It is 1 if nothing was repeated.
    pub attempts: u32,
}

/// An outline without its annotations. The same response can be read as this type.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct TraceOutline {
    /// The state of the trace and its decision. `spanCount` is the number of spans that were read.
    #[serde(flatten)]
    pub head: TraceHead,
    /// Start of the earliest span; all other times are nanoseconds after it.
    pub start_time: Instant,
    /// From there to the end of the last span.
    pub duration_nanos: i64,
    /// The duration of the root span, if the trace lasts over a tenth longer, as with a job that a request has queued.
    #[serde(default)]
    pub request_nanos: Option<i64>,
    /// The long times without a span, in order. Drawings fold them.
    #[serde(default)]
    pub gaps: Vec<OutlineGap>,
    /// Spans with status error.
    pub error_count: usize,
    /// Spans beyond the limit on rows, which are left out.
    pub left_out_spans: usize,
    /// Spans with a time that was more than a day ahead. Their rows lie within the `extent`, as for searches.
    #[serde(default)]
    pub spans_ahead: usize,
    /// Services; rows refer to them by index.
    pub services: Vec<String>,
    /// Span names; rows refer to them by index.
    pub names: Vec<String>,
    /// The span in which the error that ended the request began.
    pub first_error: Option<FirstErrorRow>,
    /// The critical path: the spans that the end of the trace waited for, in order of time.
    pub critical_path: SegmentColumns,
    /// Why there is no critical path, if there is none.
    pub no_critical_path: Option<String>,
    /// Rows that group many similar siblings, which are their children.
    pub folds: FoldColumns,
    /// All rows in display order: the descendants of a row follow it directly.
    pub spans: RowColumns,
}

/// A long time in which no span runs, neither by the clients' clocks nor by aligned ones.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
#[non_exhaustive]
pub struct OutlineGap {
    /// Nanoseconds after the start of the trace.
    pub from_nanos: i64,
    /// Its end, likewise.
    pub to_nanos: i64,
    /// The row of the first span after it.
    pub row: usize,
    /// That span is a consumer, or its parent is a producer.
    pub is_queue: bool,
    /// The queue of the consumer, else that of the producer, else empty.
    pub queue: String,
    /// The wait from the end of the producer, which may lie before the gap; without a producer the length of the gap.
    pub wait_nanos: i64,
}

/// The span in which the error that ended the request began.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct FirstErrorRow {
    /// Its row.
    pub row: usize,
    /// Its status message, or the message of its exception; may be empty.
    pub message: String,
    /// The type of its last exception, or else its `error.type`; may be empty.
    #[serde(default)]
    pub exception_type: String,
    /// The type and the message for people, or an HTTP status without a message; may be empty.
    #[serde(default)]
    pub description: String,
}

/// Segments of the critical path.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct SegmentColumns {
    /// The row. Segments of rows below a fold refer to the fold.
    pub row: Vec<usize>,
    /// Start by the clock of the row, like `startNanos`. To align the clocks, add the row's `clockNanos`.
    pub from_nanos: Vec<i64>,
    /// End, by the same clock.
    pub to_nanos: Vec<i64>,
}

/// Groups of similar siblings.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct FoldColumns {
    /// The row of the group.
    pub row: Vec<usize>,
    /// Number of siblings.
    pub count: Vec<usize>,
    /// Sum of their durations.
    pub total_nanos: Vec<i64>,
}

/// The columns. Each has one entry per row.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct RowColumns {
    /// 16 hexadecimal digits per row, concatenated: the id of the span or of the missing parent, or zeros for a fold.
    pub id: String,
    /// The parent row in the tree; -1 for a root.
    pub parent: Vec<i64>,
    /// Nanoseconds after the start of the trace.
    pub start_nanos: Vec<i64>,
    /// Duration; 0 when the span ends before it starts.
    pub duration_nanos: Vec<i64>,
    /// The part of the duration in which no child ran, by aligned clocks; for a fold the sum over its children.
    #[serde(default)]
    pub own_nanos: Vec<i64>,
    /// Index of the service, or -1.
    pub service: Vec<i64>,
    /// Index of the name, or -1.
    pub name: Vec<i64>,
    /// OTLP's number, 0 to 5.
    pub kind: Vec<u8>,
    /// A sum of 1 (failed), 2 (missing parent), 4 (fold), 8 (cycle), 16 (ends before it starts), 32 (events), 64 (links) and
    /// 128 (starts before its parent).
    pub flags: Vec<u8>,
    /// Nanoseconds to add to the start to align clocks; empty when all clocks agree.
    pub clock_nanos: Vec<i64>,
}

/// The properties of a row.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[repr(u8)]
pub enum RowFlag {
    /// The span failed.
    Error = 1,
    /// The row is a parent that was not received.
    MissingParent = 2,
    /// The row groups its children, which are similar.
    Fold = 4,
    /// The parents of the span form a cycle.
    Cycle = 8,
    /// The span ends before it starts.
    Backwards = 16,
    /// The span has events.
    Events = 32,
    /// The span has links.
    Links = 64,
    /// The span starts before its parent.
    Early = 128,
}

/// `GET /v1/traces/{traceId}/find`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct FoundSpans {
    /// Ids of 16 hexadecimal digits.
    pub spans: Vec<String>,
    /// The kind of each span, OTLP's number, 0 to 5. A client span and the server span that it calls can share an id.
    #[serde(default)]
    pub kinds: Vec<u8>,
    /// True when there are more.
    pub is_cut: bool,
}
