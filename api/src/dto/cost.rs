//! The body of the answer about a tenant's cost.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::Receipt;

/// `GET /v1/cost`.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
#[non_exhaustive]
pub struct CostResponse {
    /// The field of the rows as TraceQL, or `key`.
    pub by: String,
    /// The largest first: by `keptBytes` for a field, and by `diskBytes` for keys.
    pub rows: Vec<CostRow>,
    /// The sum of the rows that are not listed; absent if all are.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub other: Option<CostAmount>,
    /// All kept spans of the range. Rows of keys add up to less, because ids, times and names have no key.
    pub total: CostAmount,
    /// For keys: a line for the file of attribute rules that drops the largest attribute that a rule can drop, if
    /// that takes at least a tenth of the disk.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub drop_rule: Option<String>,
    /// The numbers are extrapolated from a sample of the spans.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_estimate: bool,
    /// The share of the spans that was read, if the range has so many that a sample stands for them.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub read_share: Option<f64>,
    /// Sentences about what the numbers leave out.
    pub hints: Vec<String>,
    /// The times and nodes that the response covers.
    pub receipt: Receipt,
}

/// The cost of the spans with one value of a field, or of the attributes with one key.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, JsonSchema)]
#[non_exhaustive]
pub struct CostRow {
    /// The key, or the value as the label of a series has it. It is null for the spans that lack the field.
    pub value: serde_json::Value,
    /// Its cost.
    #[serde(flatten)]
    pub amount: CostAmount,
}

/// Kept spans and their bytes. Each span counts once, without the weight of its sample and without replicas.
#[derive(Debug, Clone, Copy, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
#[non_exhaustive]
pub struct CostAmount {
    /// The spans; for a key those that have it.
    pub kept_spans: u64,
    /// Their bytes as OTLP, with each resource and scope once an hour; for a key the bytes of its attributes.
    pub kept_bytes: u64,
    /// An estimate of their part of the compressed pages and of the resources, without indexes; 0 while no page has them.
    pub disk_bytes: u64,
    /// Their part of the total, 0 to 1: of `keptBytes` for a field, and of `diskBytes` for keys.
    pub share: f64,
}
