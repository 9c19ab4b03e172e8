//! The bodies of `POST /v1/sampling/try`.

use serde::{Deserialize, Serialize};

use super::{ErrorDetail, Receipt};
use crate::input::time::Instant;

/// The media type of a response that consists of [`DryRunLine`]s.
pub const DRY_RUN_LINES: &str = "application/x-ndjson";

/// `POST /v1/sampling/try`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct DryRunRequest {
    /// The policy file's text.
    pub yaml: String,
    /// The length of the window, such as `10m`, which is the default.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub last: Option<String>,
}

/// The effect that a policy file would have had on the recent traces of a tenant.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct DryRunResponse {
    /// The time in which the compared traces began to arrive.
    pub window: DryRunWindow,
    /// The traces that were compared.
    pub traces: u64,
    /// The traces that were really kept.
    pub current: KeptVolume,
    /// The traces that the file would have kept.
    pub tried: KeptVolume,
    /// The policies of the file, in its order.
    pub policies: Vec<TriedPolicy>,
    /// Traces that were dropped and would be kept.
    pub gained: ChangedTraces,
    /// Traces that were kept and would be dropped.
    pub lost: ChangedTraces,
    /// The lost traces that have an error.
    pub lost_errors: ChangedTraces,
    /// Operations that have kept traces now and would have none, the rarest first; at most 100.
    pub lost_operations: Vec<LostOperation>,
    /// Traces that a user has promoted. They are in no other figure.
    pub promoted_traces: u64,
    /// Traces that were kept because they are linked to a failed one. A file without `flows` loses them.
    pub linked_traces: u64,
    /// Traces that the policy in force or the file has not decided yet. They are in no other figure.
    pub undecided_traces: u64,
    /// Traces that a policy of the file would keep, but the tenant's daily budget would drop.
    pub over_budget_traces: u64,
    /// Probable mistakes in the file, a sentence each, such as a key that no recent span has.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub warnings: Vec<String>,
    /// The qualifications of these figures, a sentence each, to be shown with them.
    pub notes: Vec<String>,
    /// The nodes that the response covers.
    pub receipt: Receipt,
}

/// The time that a dry run covers. It may be shorter than the request asked for.
#[derive(Debug, Clone, Copy, PartialEq, Serialize, Deserialize)]
pub struct DryRunWindow {
    /// Its start.
    pub from: Instant,
    /// Its end, exclusive.
    pub to: Instant,
    /// Its length, with a fraction.
    pub seconds: f64,
}

/// The amount of kept traces.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct KeptVolume {
    /// Traces in the window.
    pub traces: u64,
    /// Bytes of their spans as received.
    pub bytes: u64,
    /// The same, extrapolated to a day.
    pub bytes_per_day: u64,
    /// An estimate of the disk bytes of one copy of these; null while there is too little stored data to tell.
    pub disk_bytes_per_day: Option<u64>,
}

/// The traces that one policy of the file would have decided.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct TriedPolicy {
    /// Its name.
    pub policy: String,
    /// Traces that it keeps.
    pub kept_traces: u64,
    /// Traces that it drops.
    pub dropped_traces: u64,
    /// Bytes of the kept ones, extrapolated to a day.
    pub bytes_per_day: u64,
}

/// Traces whose verdict would change.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ChangedTraces {
    /// Their number.
    pub traces: u64,
    /// The ids of up to ten of them, the newest first.
    pub examples: Vec<String>,
}

/// An operation of which no trace would be kept.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct LostOperation {
    /// Its service.
    pub service: String,
    /// The name of its spans.
    pub operation: String,
    /// The kept traces that have it now.
    pub traces: u64,
}

/// A line of the response to a request with `Accept: application/x-ndjson`. The last line is the answer or an error.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum DryRunLine {
    /// The part of the work that is done, 0 to 1.
    Progress(f64),
    /// The result.
    Answer(Box<DryRunResponse>),
    /// The reason why there is no result.
    Error(Box<ErrorDetail>),
}
