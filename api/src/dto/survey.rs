//! JSON bodies that summarise many traces.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::{FailureGroup, Receipt, RepeatedCall, SelectedOperation};
use crate::input::time::Instant;

/// `GET /v1/traces/distribution`.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct DistributionResponse {
    /// The start of the first column.
    pub from: Instant,
    /// The end of the range, exclusive.
    pub to: Instant,
    /// Width of a column in milliseconds.
    pub column_ms: f64,
    /// Least duration of each row, ascending. The first row also has all shorter traces.
    pub rows_ms: Vec<f64>,
    /// Column, row, number of traces, number of failed traces. Empty cells are left out.
    pub cells: Vec<[u64; 4]>,
    /// Number of traces.
    pub traces: u64,
    /// Traces with an error.
    pub failed: u64,
    /// The least duration of the slowest 5 percent.
    pub slow_ms: f64,
    /// True when the numbers are extrapolated, because some traces were not kept or not read.
    pub is_estimate: bool,
    /// The number of traces on which the total rests, as (Σw)² / Σw² of their weights.
    #[serde(default)]
    pub effective_traces: u64,
    /// The share of the stored traces that was read, if a sample stands for them.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub read_share: Option<f64>,
    /// The times and nodes that the response covers.
    pub receipt: Receipt,
}

/// `GET /v1/traces/differences`.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct DifferencesResponse {
    /// The traces that `selected` names.
    pub selected: ComparedTraces,
    /// All other traces that the filter finds, or those of `othersQuery`.
    pub others: ComparedTraces,
    /// If all traces of the filter are selected: the filter without its conditions on failures, or else `baseline`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub others_query: Option<String>,
    /// The greatest difference first; attributes that only say that something failed are last.
    pub attributes: Vec<DifferingAttribute>,
    /// True when the spans of only a sample of the traces were compared.
    #[serde(default)]
    pub is_estimate: bool,
    /// All traces whose spans were read: those of both sides, and large ones for `repeats`.
    #[serde(default)]
    pub read: u64,
    /// The selected traces that the shares describe: those whose root operation was also read among the others.
    #[serde(default)]
    pub compared: u64,
    /// The number of compared traces on the smaller side, as (Σw)² / Σw² of their weights.
    #[serde(default)]
    pub effective_traces: u64,
    /// The root operations with the most selected traces.
    #[serde(default)]
    pub operations: Vec<SelectedOperation>,
    /// The failures of the selected traces, the most frequent first.
    #[serde(default)]
    pub failures: Vec<FailureGroup>,
    /// True when every selected trace that failed was read.
    #[serde(default)]
    pub failures_are_exact: bool,
    /// The loops in traces of either side. The one whose calls take longest comes first.
    #[serde(default)]
    pub repeats: Vec<RepeatedCall>,
    /// The times and nodes that the response covers.
    pub receipt: Receipt,
}

/// One side of a comparison.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct ComparedTraces {
    /// Number of traces; an estimate when not all were kept and read.
    pub traces: u64,
    /// Traces whose spans were read.
    pub read: u64,
}

/// An attribute that is more frequent in the selected traces than in the others.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct DifferingAttribute {
    /// Its key.
    pub key: String,
    /// Its value as the text that a search compares.
    pub value: String,
    /// The service with this attribute; null when several have it.
    pub service: Option<String>,
    /// Share of the selected traces that have it, 0 to 1.
    pub selected_share: f64,
    /// Share of the others, weighted to the same mix of root operations.
    pub other_share: f64,
    /// True when `value` is only the host, a path segment or a parameter of the attribute's addresses.
    #[serde(default)]
    pub is_part: bool,
    /// A long value without the beginning and the end that it shares with a value of the others.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub excerpt: Option<String>,
    /// Some further attributes that nearly the same traces have.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub alike: Vec<DifferingAttribute>,
    /// The search as TraceQL, narrowed to the traces with this attribute.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub query: Option<String>,
}

/// `GET /v1/sampling/outcomes`.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct OutcomesResponse {
    /// The traces that each policy has kept, by its name.
    pub policies: Vec<PolicyOutcome>,
    /// Dropped traces that are still readable.
    pub dropped: DroppedTraces,
    /// True when the numbers are extrapolated, because some traces were not read.
    pub is_estimate: bool,
    /// The times and nodes that the response covers.
    pub receipt: Receipt,
}

/// The traces that a policy has kept.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct PolicyOutcome {
    /// Its name.
    pub policy: String,
    /// Traces.
    pub traces: u64,
    /// Their spans.
    pub spans: u64,
    /// Traces with an error.
    pub errors: u64,
    /// Some of their ids.
    pub examples: Vec<String>,
}

/// The dropped traces.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct DroppedTraces {
    /// Traces.
    pub traces: u64,
    /// Their spans.
    pub spans: u64,
    /// Counts by the policy that dropped them. The name is empty for traces that no policy kept.
    pub by_policy: Vec<PolicyDrops>,
}

/// The traces that one policy has dropped.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct PolicyDrops {
    /// Its name.
    pub policy: String,
    /// Traces.
    pub traces: u64,
    /// Their spans.
    pub spans: u64,
}
