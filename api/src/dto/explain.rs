//! The body of an explanation: what has changed between two periods.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::{ExampleSpan, Receipt};
use crate::input::time::Instant;

/// `GET /v1/explain`.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
#[non_exhaustive]
pub struct Explanation {
    /// `changed`, `unchanged`, or `too_few_traces` if no cause was found but an incident cannot be ruled out.
    pub verdict: String,
    /// The verdict as a sentence.
    pub summary: String,
    /// Up to 20, by service. The service that has cost requests the most comes first.
    pub causes: Vec<Cause>,
    /// The period that is explained.
    pub period: ExplainedPeriod,
    /// The period that it is compared with.
    pub baseline: ExplainedPeriod,
    /// Up to 200 root operations. The one that has lost most time comes first.
    pub operations: Vec<ExplainedOperation>,
    /// The calls of the requested operation, or else of the first of `operations` that has the first cause: up to 500
    /// rows, each followed by its children.
    pub tree: Vec<CallRow>,
    /// With `calls`: the 200 statements and outside calls that took most time. They are those below the requested operation,
    /// or else those of the requested service.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub calls: Vec<CallGroup>,
    /// With `calls`: the requested operation's spans, by the request that has called them.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub callers: Vec<CallGroup>,
    /// `findOnset` has found the period. Its bounds are estimates.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_onset: bool,
    /// That period ends before the requested one, because the trouble has ended.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_over: bool,
    /// The start and the end of other minutes in which the counts stand out. Their traces were not compared.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub also_unusual: Option<[Instant; 2]>,
    /// The traces end before the period does.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub has_stopped: bool,
    /// The sampling policy has left no ordinary traces, so the figures do not stand for all.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_biased: bool,
    /// Sentences about what was not compared, and about changes that are no cause.
    pub hints: Vec<String>,
    /// Only a sample of the traces was read.
    pub is_estimate: bool,
    /// A bound has left out traces, operations, causes or rows.
    pub is_cut: bool,
    /// The range of the period, and what could not be read of either period.
    pub receipt: Receipt,
}

/// One of the two periods.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
#[non_exhaustive]
pub struct ExplainedPeriod {
    /// The earliest start of its traces.
    pub from: Instant,
    /// Its end, exclusive.
    pub to: Instant,
    /// Its traces before tail sampling; an estimate if a policy has sampled them.
    pub traces: u64,
    /// The traces whose spans were read.
    pub read: u64,
    /// Dropped traces were used too. A search finds those with `include=dropped`.
    pub with_dropped: bool,
}

/// A change that is certain and large, at its origin.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
#[non_exhaustive]
pub struct Cause {
    /// The service that is blamed.
    pub service: String,
    /// The name of the spans, with `…` in place of ids; for a gap that of the called operation.
    pub operation: String,
    /// `slower`, `gap`, `more_calls`, `fewer_calls`, `errors` or `silent`.
    pub kind: String,
    /// The other end of a gap or a silence, or the host, database or queue that the spans call.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub peer: Option<String>,
    /// For a gap, the service that has `operation`. It is either `service` or `peer`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub callee: Option<String>,
    /// The child that is called more or less often.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub call: Option<String>,
    /// The mean in the baseline, weighted to the period's mix of requests.
    pub before: f64,
    /// The mean in the period.
    pub after: f64,
    /// `ms`, `calls`, or `share` from 0 to 1.
    pub unit: String,
    /// The time that it adds to a trace with such spans. Changed calls count as a share of the request's duration, and a
    /// failure as at least a second.
    pub added_ms: f64,
    /// The share of the traces that have such spans, 0 to 1.
    pub request_share: f64,
    /// Up to three attribute values that carry the change, the narrowest first.
    pub attributes: Vec<Carrier>,
    /// The cause as a sentence.
    pub summary: String,
    /// A span of the period that shows it; null for a service that has none.
    pub example: Option<ExampleSpan>,
    /// A typical span of the baseline.
    pub baseline_example: Option<ExampleSpan>,
    /// TraceQL for such traces; null if it would be too long.
    pub query: Option<String>,
}

/// An attribute value without which three quarters of a change vanish, or which is new and on all its spans.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
#[non_exhaustive]
pub struct Carrier {
    /// Its key.
    pub key: String,
    /// Its value as text.
    pub value: String,
    /// Further values of this key, if several carry the change together.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub other_values: Vec<String>,
    /// The service that has it, if that is not the service of the cause.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub service: Option<String>,
}

/// A root operation in both periods.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, JsonSchema)]
#[non_exhaustive]
pub struct ExplainedOperation {
    /// Its service.
    pub service: String,
    /// Its name, with `…` in place of ids.
    pub operation: String,
    /// Its requests in the baseline; null if it is new.
    pub before: Option<RequestFigures>,
    /// Those in the period; null if it has vanished.
    pub after: Option<RequestFigures>,
}

/// The requests of a root operation in one period.
#[derive(Debug, Clone, Copy, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
#[non_exhaustive]
pub struct RequestFigures {
    /// Requests a second.
    pub rate: f64,
    /// The share of those whose root has failed, 0 to 1.
    pub error_share: f64,
    /// The mean duration of the root.
    pub mean_ms: f64,
    /// The traces that were read.
    pub read: u64,
}

/// The spans with the same service, name and peer below the same row.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
#[non_exhaustive]
pub struct CallRow {
    /// Levels below the first row.
    pub depth: usize,
    /// Their service; for a gap the caller.
    pub service: String,
    /// Their name; for a gap that of the called operation.
    pub operation: String,
    /// The other end of a call or a gap.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub peer: Option<String>,
    /// Their SQL statement, shortened, with `…` in place of values.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub statement: Option<String>,
    /// The row is the time of a call outside its server's span.
    pub is_gap: bool,
    /// One of the causes lies in this row.
    pub is_cause: bool,
    /// Its spans in the baseline; null without any.
    pub before: Option<CallFigures>,
    /// Those in the period; null without any.
    pub after: Option<CallFigures>,
}

/// The means of a row for one request.
#[derive(Debug, Clone, Copy, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
#[non_exhaustive]
pub struct CallFigures {
    /// Its spans.
    pub calls: f64,
    /// Those that have failed.
    pub errors: f64,
    /// The sum of their durations.
    pub total_ms: f64,
    /// Their time on the critical path, without that of the rows below. All rows add up to `totalMs` of the first.
    pub critical_ms: f64,
}

/// The calls of a service that differ only in their values.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, JsonSchema)]
#[non_exhaustive]
pub struct CallGroup {
    /// `statement`, `outside`, `model` or `caller`.
    pub kind: String,
    /// The service that calls; empty for the caller of a root.
    pub service: String,
    /// The name of its spans; for a caller that of its request.
    pub operation: String,
    /// The database or host; may be empty.
    pub peer: String,
    /// The statement or path with `…` in place of values, or the language model; may be empty.
    pub text: String,
    /// The calls of the baseline; null if none was read.
    pub before: Option<CallTotals>,
    /// The calls of the period.
    pub after: CallTotals,
    /// The slowest that was read of the period.
    pub example: ExampleSpan,
    /// TraceQL for such spans; null if it would be too long.
    pub query: Option<String>,
}

/// Sums over a period, estimated from the traces that were read.
#[derive(Debug, Clone, Copy, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
#[non_exhaustive]
pub struct CallTotals {
    /// The calls.
    pub calls: f64,
    /// The failed calls.
    pub errors: f64,
    /// The sum of the durations of all calls.
    pub total_ms: f64,
    /// The tokens that a language model has read.
    pub input_tokens: f64,
    /// The tokens that a language model has written.
    pub output_tokens: f64,
    /// The traces with such a call that were read.
    pub read: u64,
}
