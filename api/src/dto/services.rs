//! The bodies of service statistics and the map, which count all spans before sampling.
//!
//! Counts are numbers, not decimal strings: they stay far below 2^53.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::Receipt;
use crate::input::time::Instant;

/// `GET /v1/services/statistics`.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
#[non_exhaustive]
pub struct StatisticsResponse {
    /// Sorted by calls, most first.
    pub series: Vec<StatisticsSeries>,
    /// Milliseconds of a step; absent without `step`. It is raised to whole hours for a range that begins more than a
    /// day ago. The first step begins at `receipt.from`, and the last may be shorter or still running.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub step_ms: Option<u64>,
    /// The start of the first step that is still running or has just ended, and whose counts are too low.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub running_from: Option<Instant>,
    /// There were more series than the answer has.
    pub is_cut: bool,
    /// Sentences about services that join several namespaces or environments, or whose spans were sampled before they were sent.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub hints: Vec<String>,
    /// The range that was read, and the periods that may lack counts.
    pub receipt: Receipt,
}

/// The spans of a service, or of a group within it. Fields that `by` does not name are absent.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
#[non_exhaustive]
pub struct StatisticsSeries {
    /// The service.
    pub service: String,
    /// The name of the spans.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub operation: Option<String>,
    /// `server`, `client`, `internal`, `producer`, `consumer` or `unspecified`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub kind: Option<String>,
    /// The `service.version` of their resource; empty if it has none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub version: Option<String>,
    /// The `service.namespace` of their resource; may be empty.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub namespace: Option<String>,
    /// The `deployment.environment.name` of their resource; may be empty.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub environment: Option<String>,
    /// The number of spans, at least 1.
    pub calls: u64,
    /// The number of those that failed.
    pub errors: u64,
    /// Their mean duration in milliseconds.
    pub mean_ms: f64,
    /// An estimate of their median duration, at most 10 % off.
    pub p50_ms: f64,
    /// The same for the 95th percentile.
    pub p95_ms: f64,
    /// The same for the 99th percentile.
    pub p99_ms: f64,
    /// The occupied buckets in ascending order. They are not cumulative.
    pub histogram: Vec<DurationBucket>,
    /// Absent without `step`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub steps: Option<StatisticsSteps>,
}

/// The spans that took between `upToMs` / 2^(1/4) and `upToMs`.
#[derive(Debug, Clone, Copy, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
#[non_exhaustive]
pub struct DurationBucket {
    /// The end of the bucket in milliseconds, inclusive.
    pub up_to_ms: f64,
    /// The number of spans.
    pub calls: u64,
}

/// The course of a series. Each list has one value for each step.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
#[non_exhaustive]
pub struct StatisticsSteps {
    /// The numbers of spans.
    pub calls: Vec<u64>,
    /// The numbers of those that failed.
    pub errors: Vec<u64>,
    /// Estimates of the 95th percentile of their durations; null for a step without spans.
    pub p95_ms: Vec<Option<f64>>,
}

/// `GET /v1/services/map`.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
#[non_exhaustive]
pub struct MapResponse {
    /// The ends of the edges, sorted by column and row.
    pub nodes: Vec<MapNode>,
    /// Sorted by calls, most first.
    pub edges: Vec<MapEdge>,
    /// There were more edges than the answer has.
    pub is_cut: bool,
    /// Sentences about services that join several namespaces or environments, or whose spans were sampled before they were sent,
    /// and about calls whose address is unknown.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub hints: Vec<String>,
    /// The range that was read, and the periods that may lack counts.
    pub receipt: Receipt,
}

/// A service, or something that calls one or that one calls.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[non_exhaustive]
pub struct MapNode {
    /// `user`, `unknown`, or the type, a colon and the name with all that tells it from others.
    pub id: String,
    /// `service`, `queue`, `database`, `external`, `user` or `unknown`.
    pub r#type: String,
    /// Its name.
    pub name: String,
    /// The namespace of a service, if `by` names it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub namespace: Option<String>,
    /// The environment of a service or a queue, if `by` names it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub environment: Option<String>,
    /// The parts of its address that tell it from others of its name, such as `@cache.internal` or `:8443`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub address: Option<String>,
    /// Its column in a drawing, from 0. A caller stands left of its callee, unless their edge closes a cycle.
    pub column: u32,
    /// Its place in the column, from 0 and without gaps.
    pub row: u32,
}

/// The calls from one node to another, or to itself.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
#[non_exhaustive]
pub struct MapEdge {
    /// The id of the caller.
    pub from: String,
    /// The id of the callee.
    pub to: String,
    /// The number of calls, at least 1.
    pub calls: u64,
    /// The number of those that failed.
    pub errors: u64,
    /// An estimate of their median duration in milliseconds, at most 10 % off.
    pub p50_ms: f64,
    /// The same for the 95th percentile.
    pub p95_ms: f64,
    /// The same for the 99th percentile.
    pub p99_ms: f64,
    /// The median duration that the caller saw, which includes the network; absent if it has no spans for these calls.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub caller_p50_ms: Option<f64>,
    /// The same for the 95th percentile.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub caller_p95_ms: Option<f64>,
    /// The same for the 99th percentile.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub caller_p99_ms: Option<f64>,
}
