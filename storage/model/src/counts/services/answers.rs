//! The requests for statistics and the map, and their answers.

use super::call_counts::CallCounts;
use crate::batch::{SpanKind, StatusCode};
use crate::ids::{TenantId, UnixNanos};
use crate::search::Receipt;

/// A condition on the kind of spans.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum KindFilter {
    /// Spans of this kind.
    Kind(SpanKind),
    /// One span for each request or message that a service handles.
    Entry,
}

/// The fields besides the service by which series differ.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Grouping {
    /// The name of the span.
    pub operation: bool,
    /// Its kind.
    pub kind: bool,
    /// The `service.version` of its resource.
    pub version: bool,
}

/// The way in which a request selects services by namespace and environment, and tells them apart.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Scoping {
    /// Only services of this `service.namespace`. The empty text selects those without one.
    pub namespace: Option<String>,
    /// The same for `deployment.environment.name`.
    pub environment: Option<String>,
    /// Services of different namespaces stay apart.
    pub by_namespace: bool,
    /// Services of different environments stay apart.
    pub by_environment: bool,
}

/// A request for calls, errors and durations.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct StatisticsRequest {
    /// The tenant that owns the data.
    pub tenant: TenantId,
    /// Start of the range. The receipt has the range that was read.
    pub from: UnixNanos,
    /// End of the range, exclusive.
    pub to: UnixNanos,
    /// Spans of any of these services; empty for all.
    pub services: Vec<String>,
    /// Spans that meet any of these conditions; empty for all.
    pub kinds: Vec<KindFilter>,
    /// Spans with this name.
    pub operation: Option<String>,
    /// The grouping.
    pub by: Grouping,
    /// The namespaces and environments.
    pub scoping: Scoping,
    /// Minutes of a step. The range may have [`MAX_STATISTICS_STEPS`](super::limits::MAX_STATISTICS_STEPS) of them.
    pub step_minutes: Option<u32>,
    /// The most series, at most [`MAX_STATISTICS_SERIES`](super::limits::MAX_STATISTICS_SERIES).
    pub limit: usize,
    /// Milliseconds after which the query fails.
    pub timeout_ms: u64,
}

/// The spans of a series in one step.
#[derive(Debug, Clone, Copy, PartialEq, Default)]
pub struct StepValues {
    /// Their number.
    pub calls: u64,
    /// The number of those that failed.
    pub errors: u64,
    /// An estimate of the 95th percentile of their durations; `None` without spans.
    pub p95_ms: Option<f64>,
}

/// The spans of a service, or of a group within it. Fields that the grouping does not name are `None`.
#[derive(Debug, Clone, PartialEq)]
pub struct StatisticsSeries {
    /// The service.
    pub service: String,
    /// The name of the spans.
    pub operation: Option<String>,
    /// Their kind.
    pub kind: Option<SpanKind>,
    /// Their version; empty if the resource has none.
    pub version: Option<String>,
    /// Their namespace, likewise.
    pub namespace: Option<String>,
    /// Their environment, likewise.
    pub environment: Option<String>,
    /// The sums over the whole range.
    pub tally: CallCounts,
    /// One value for each step of the range, from `receipt.from` on; empty without a step.
    pub steps: Vec<StepValues>,
}

/// The answer to a [`StatisticsRequest`].
#[derive(Debug, Clone, PartialEq, Default)]
pub struct StatisticsAnswer {
    /// Ordered by calls, most first, then by their names.
    pub series: Vec<StatisticsSeries>,
    /// Minutes of a step: whole hours if the range begins before the minutes that are kept.
    pub step_minutes: Option<u32>,
    /// There were more series than the limit, or than a query can tell apart.
    pub is_cut: bool,
    /// Sentences about services that are joined or sampled.
    pub hints: Vec<String>,
    /// The range that was read, and the periods that may lack counts. `inspected_spans` are the spans in the answer.
    pub receipt: Receipt,
}

/// A request for the map.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct MapRequest {
    /// The tenant that owns the data.
    pub tenant: TenantId,
    /// Start of the range. The receipt has the range that was read.
    pub from: UnixNanos,
    /// End of the range, exclusive.
    pub to: UnixNanos,
    /// Only the edges of this service, and those of its queues.
    pub service: Option<String>,
    /// The namespaces and environments.
    pub scoping: Scoping,
    /// Milliseconds after which the query fails.
    pub timeout_ms: u64,
}

/// The type of a node of the map.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum NodeType {
    /// The caller of root server spans. Its name is `user`.
    User,
    /// The caller of server spans whose parent is missing. Its name is `unknown`.
    Unknown,
    /// A service that sends spans.
    Service,
    /// A queue or topic.
    Queue,
    /// A database.
    Database,
    /// A called host that sends no spans.
    External,
}

impl NodeType {
    /// The lowercase word that the API uses.
    #[must_use]
    pub fn as_str(self) -> &'static str {
        match self {
            Self::User => "user",
            Self::Unknown => "unknown",
            Self::Service => "service",
            Self::Queue => "queue",
            Self::Database => "database",
            Self::External => "external",
        }
    }
}

/// An end of an edge.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct MapNode {
    /// Its type.
    pub node_type: NodeType,
    /// Its name.
    pub name: String,
    /// The parts of its address that tell it from others of that name, such as `@cache.internal` or `:8443`.
    pub address: String,
    /// The namespace of a service, if the request tells namespaces apart.
    pub namespace: Option<String>,
    /// The same for the environment of a service or a queue.
    pub environment: Option<String>,
}

impl MapNode {
    /// A node that its name alone identifies.
    #[must_use]
    pub fn new(node_type: NodeType, name: impl AsRef<[u8]>) -> Self {
        Self {
            node_type,
            name: String::from_utf8_lossy(name.as_ref()).into_owned(),
            address: String::new(),
            namespace: None,
            environment: None,
        }
    }

    /// Its name with all that tells it from others, such as `shop/api (staging)`.
    #[must_use]
    pub fn label(&self) -> String {
        // An empty part is shown only if the name could be mistaken for one with that part.
        let namespace = self
            .namespace
            .as_ref()
            .filter(|it| !it.is_empty() || self.name.contains('/'));
        let environment = self
            .environment
            .as_ref()
            .filter(|it| !it.is_empty() || self.name.contains(" ("));
        let before = namespace.map(|it| format!("{it}/")).unwrap_or_default();
        let after = environment.map(|it| format!(" ({it})")).unwrap_or_default();
        format!("{before}{}{}{after}", self.name, self.address)
    }
}

/// The calls from one node to another.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct MapEdge {
    /// The caller.
    pub from: MapNode,
    /// The callee.
    pub to: MapNode,
    /// The calls.
    pub tally: CallCounts,
    /// The calls for which the caller has a span, with the durations that it saw.
    pub of_caller: CallCounts,
}

/// The answer to a [`MapRequest`].
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct MapAnswer {
    /// Ordered by calls, most first, then by their ends. Each pair of ends appears once.
    pub edges: Vec<MapEdge>,
    /// There were more edges than an answer has, or than a query can tell apart.
    pub is_cut: bool,
    /// Sentences about services that are joined or sampled.
    pub hints: Vec<String>,
    /// The range that was read, and the periods that may lack counts. `inspected_spans` are the calls in the answer.
    pub receipt: Receipt,
}

/// The spans of one series for Prometheus.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SpanTotal {
    /// Their service.
    pub service: String,
    /// Their name.
    pub operation: String,
    /// Their kind.
    pub kind: SpanKind,
    /// Their status.
    pub status: StatusCode,
    /// The spans.
    pub tally: CallCounts,
}

/// The counts of a tenant that one node has saved since its start, without series that have been idle for long.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct ServiceTotals {
    /// Each series once.
    pub spans: Vec<SpanTotal>,
    /// Each pair of ends once. Ends of different types may have the same name.
    pub edges: Vec<MapEdge>,
}
