//! The JSON bodies of the native API. The server writes them and the client reads them.

mod access;
mod causes;
mod cluster;
mod cold;
mod compare;
mod cost;
mod demo;
mod doctor;
mod dry_run;
mod erasure;
mod explain;
mod flow;
mod index;
mod outline;
mod query;
mod services;
mod session;
mod survey;
mod tenants;

use opentelemetry_proto::tonic::trace::v1::TracesData;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_with_decimal as decimal;

use crate::input::time::Instant;

pub use self::access::{
    AccessResponse, AuditResponse, AuditRow, CallerWithoutToken, CreateTokenRequest, CreatedToken,
    SetAccessRequest, TokenRow, TokensResponse,
};
pub use self::causes::{ExampleSpan, FailureGroup, RepeatedCall, SelectedOperation};
pub use self::cluster::{
    ClusterNode, ClusterResponse, CriticalZone, DiskShortage, JoinTokenResponse, LackingShard,
    LostMajority, RemoveNodeRequest, SetReplicationRequest,
};
pub use self::cold::{
    ColdAdoptRequest, ColdMoveRequest, ColdOnRequest, ColdProgress, ColdReads, ColdResponse,
    ColdRestore, ColdRestoreRequest, NodeStorage,
};
pub use self::compare::{ComparedRow, ComparedTrace, OperationTotals, TraceComparison};
pub use self::cost::{CostAmount, CostResponse, CostRow};
pub use self::demo::{DEMO_SERVICES, DemoResponse};
pub use self::doctor::{DoctorResponse, Finding, FindingExample};
pub use self::dry_run::{
    ChangedTraces, DRY_RUN_LINES, DryRunLine, DryRunRequest, DryRunResponse, DryRunWindow,
    KeptVolume, LostOperation, TriedPolicy,
};
pub use self::erasure::{EraseNamesRequest, EraseRequest, ErasurePlace, ErasureResponse};
pub use self::explain::{
    CallFigures, CallGroup, CallRow, CallTotals, Carrier, Cause, ExplainedOperation,
    ExplainedPeriod, Explanation, RequestFigures,
};
pub use self::flow::{FlowResponse, FlowTrace, Handover, HandoverSpan};
pub use self::index::{IndexedKeysResponse, SetIndexedKeysRequest};
pub use self::outline::{
    AnnotatedOutline, FirstErrorRow, FoldColumns, FoundSpans, OutlineGap, RecoveredRow, RowColumns,
    RowFlag, SegmentColumns, TraceOutline,
};
pub use self::query::{
    CompletionItem, Completions, Exemplar, MatchedSpan, NamedValues, QueryFault, Reading, Sample,
    Series, SeriesResponse, SpanSet, Suggestion,
};
pub use self::services::{
    DurationBucket, MapEdge, MapNode, MapResponse, StatisticsResponse, StatisticsSeries,
    StatisticsSteps,
};
pub use self::session::SessionResponse;
pub use self::survey::{
    ComparedTraces, DifferencesResponse, DifferingAttribute, DistributionResponse, DroppedTraces,
    OutcomesResponse, PolicyDrops, PolicyOutcome,
};
pub use self::tenants::{
    AllowSamplersRequest, AllowedSampler, AppliedLimits, ApplyLimitsRequest, ChangedLimits,
    DeletionResponse, LimitRow, LimitsResponse, LossRow, LostService, SamplingResponse,
    SamplingRow, SetLimitsRequest, SetSamplingRequest, SteeredService, TenantKeysResponse,
    TenantResponse,
};
pub use spandrel_model::cluster::Copying;

/// Counters as decimal strings, because JavaScript's numbers are exact only up to 2^53.
mod serde_with_decimal {
    use serde::{Deserialize, Deserializer, Serializer, de::Error as _};

    #[allow(clippy::trivially_copy_pass_by_ref)] // serde demands the reference
    pub(super) fn serialize<S: Serializer>(count: &u64, to: S) -> Result<S::Ok, S::Error> {
        to.collect_str(count)
    }

    pub(super) fn deserialize<'de, D: Deserializer<'de>>(from: D) -> Result<u64, D::Error> {
        String::deserialize(from)?.parse().map_err(D::Error::custom)
    }
}

/// `{"error":{...}}`.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct ErrorBody {
    /// The error.
    pub error: ErrorDetail,
}

/// An error, for programs and for humans.
#[derive(Debug, Clone, PartialEq, Default, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
pub struct ErrorDetail {
    /// A stable lowercase word for programs.
    pub code: String,
    /// A human-readable sentence.
    pub message: String,
    /// The request's field at fault.
    pub field: Option<String>,
    /// Start of the faulty part of a query or a typed text, in UTF-16 code units.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub from: Option<usize>,
    /// End of that faulty part, exclusive.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub to: Option<usize>,
    /// The limit that was exceeded, with its unit.
    pub limit: Option<String>,
    /// The tenant concerned.
    pub tenant: Option<String>,
    /// When to try again, in milliseconds.
    pub retry_after_ms: Option<u64>,
    /// Why there is no such trace: `dropped`, `erased` or `unknown`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub reason: Option<String>,
    /// The node knows every trace that it acknowledged after this instant.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub retained_since: Option<Instant>,
    /// The decision on a dropped trace, while the node still has it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub decision: Option<Decision>,
}

/// The decision about a trace.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct Decision {
    /// `keep` or `drop`.
    pub verdict: String,
    /// Name of the policy that decided; empty when none voted.
    pub policy: String,
    /// The policy that would have kept a dropped trace without its rate limit, or `kept_bytes_per_day` if the tenant's
    /// daily budget dropped it.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub limited_by: String,
    /// `idle`, `max_age`, `cap`, `early_keep`, `pressure`, `late_span` or `promoted`.
    pub trigger: String,
    /// Version of the policy set.
    pub policy_version: u32,
    /// Probability with which this trace was kept, 0 to 1. It is 0 for the policy `linked`, which takes no sample.
    pub probability: f64,
    /// When the trace was decided, by the clock of the node that decided.
    pub decided_at: Instant,
    /// Until when the spans of a dropped trace are stored, approximately.
    pub recoverable_until: Option<Instant>,
}

/// A part of the queried data that could not be read.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct MissingPart {
    /// The node that did not answer.
    pub node: String,
    /// The shards concerned; empty means all of the node's.
    pub shards: Vec<u16>,
    /// The time range concerned.
    pub from: Instant,
    /// Its end, exclusive.
    pub to: Instant,
    /// The human-readable reason.
    pub reason: String,
}

/// The times and nodes that a response covers.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct Receipt {
    /// True when everything in the range was inspected.
    pub complete: bool,
    /// Start of the queried range.
    pub from: Instant,
    /// Its end, exclusive.
    pub to: Instant,
    /// Every trace that was kept before this instant is in the index.
    pub index_watermark: Instant,
    /// The parts that are missing from the response.
    pub missing: Vec<MissingPart>,
    /// Spans that were read.
    #[serde(with = "decimal")]
    #[schemars(with = "String")]
    pub inspected_spans: u64,
    /// Bytes read.
    #[serde(with = "decimal")]
    #[schemars(with = "String")]
    pub inspected_bytes: u64,
    /// The reads of the cold tier; absent if no archive was in range.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cold: Option<ColdReads>,
    /// The node has not reached its cold store since its start. If it runs from a backup, later hours may be missing.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub store_unchecked: bool,
}

/// `GET /v1/traces/{traceId}` without the spans.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct TraceHead {
    /// 32 hexadecimal digits.
    pub trace_id: String,
    /// `open`, `kept` or `dropped`.
    pub state: String,
    /// True when every replica set that may have a part of the trace answered.
    pub complete: bool,
    /// The parts that are missing from the response.
    pub missing: Vec<MissingPart>,
    /// Null while open.
    pub decision: Option<Decision>,
    /// The spans in the response. An incomplete one has the greater number if some node knows of more.
    #[serde(default, skip_serializing_if = "is_zero")]
    pub span_count: u32,
    /// The limits that have cut the trace, such as `trace_spans`: spans of it were rejected. Absent if there are none.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub cut_by: Vec<String>,
    /// The times of the trace.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub extent: Option<TraceExtent>,
    /// Some of its spans come from archives of the cold tier. Absent if none does.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub cold: bool,
}

/// The times of a trace as decisions and searches count them: for these, a time that is more than a day ahead is the
/// time of receipt.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct TraceExtent {
    /// The earliest start.
    pub start: Instant,
    /// The latest end.
    pub end: Instant,
}

#[allow(clippy::trivially_copy_pass_by_ref)] // serde demands the reference
fn is_zero(count: &u32) -> bool {
    *count == 0
}

/// `GET /v1/traces/{traceId}`.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct TraceResponse {
    /// Everything except the spans.
    #[serde(flatten)]
    pub head: TraceHead,
    /// The spans, as OTLP JSON.
    #[schemars(with = "NamedValues")]
    pub trace: TracesData,
}

/// `GET /v1/traces/id`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct NamedTrace {
    /// 32 hexadecimal digits; null when the text contains no trace id.
    pub trace_id: Option<String>,
}

/// `POST /v1/traces/{traceId}/promote`.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct PromoteResponse {
    /// 32 hexadecimal digits.
    pub trace_id: String,
    /// The new decision.
    pub decision: Decision,
}

/// One trace of `GET /v1/traces/search`.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct FoundTrace {
    /// 32 hexadecimal digits.
    pub trace_id: String,
    /// Service of the root span; empty when none was received.
    pub root_service: String,
    /// Name of its root.
    pub root_operation: String,
    /// Whether the earliest span stands in for the root, because every span has a parent.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub root_is_guessed: bool,
    /// Start of the trace.
    pub start_time: Instant,
    /// Duration in milliseconds with a fraction.
    pub duration_ms: f64,
    /// `error`, `ok` or `unset`.
    pub status: String,
    /// Spans.
    pub span_count: u32,
    /// Spans with status error.
    pub error_count: u32,
    /// Its services, sorted.
    pub services: Vec<String>,
    /// `open`, `kept` or `dropped`.
    pub state: String,
    /// Name of the policy that kept or dropped it; empty while it is open.
    #[serde(default)]
    pub policy: String,
    /// Probability with which such a trace is kept, 0 to 1; 1 while it is open, and 0 for the policy `linked`.
    #[serde(default = "certain")]
    pub probability: f64,
    /// With `failures=true`: the span that failed first; null when no span failed or the spans could not be read in
    /// time.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub failed_in: Option<Option<FailedSpan>>,
    /// With `failures=true`: the names of its operations of GraphQL.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub graphql_operation: Option<String>,
    /// For each `column`, up to three values that its spans or resources have. It is absent if the spans were not read.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub columns: Vec<Vec<String>>,
    /// Spans that meet the conditions, 16 hexadecimal digits each.
    pub matched_spans: Vec<String>,
    /// With `q`, `text` or `spss`: the sets of spans that the query has left.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub span_sets: Vec<SpanSet>,
    /// The limits in force that have cut it, such as `trace_spans`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub cut_by: Vec<String>,
}

/// Default for older servers, which do not send the probability.
fn certain() -> f64 {
    1.0
}

/// The span in which a trace failed first.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct FailedSpan {
    /// 16 hexadecimal digits.
    pub span_id: String,
    /// OTLP's number, 0 to 5. A client span and the server span that it calls can share an id.
    #[serde(default)]
    pub kind: u8,
    /// Its service.
    pub service: String,
    /// Its name.
    pub operation: String,
    /// Status message, or the message of the exception; empty without both.
    pub message: String,
    /// The type of its last exception, or else its `error.type`; may be empty.
    #[serde(default)]
    pub exception_type: String,
    /// The type and the message for people, or an HTTP status without a message; may be empty.
    #[serde(default)]
    pub description: String,
}

/// `GET /v1/traces/search`.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct SearchResponse {
    /// Newest start first, then by trace id. Kept traces are sorted by the start that was known at the decision.
    pub traces: Vec<FoundTrace>,
    /// The cursor of the next page; null on the last one.
    pub next_cursor: Option<String>,
    /// The next pages cover the traces that start before this time, and so each missing part whose `to` is no later.
    /// Absent on the last page, and in the order of durations.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub rest_before: Option<Instant>,
    /// The times and nodes that the response covers.
    pub receipt: Receipt,
    /// All conditions as TraceQL.
    #[serde(default)]
    pub query: String,
    /// Human-readable reasons for a small result, such as a service that does not exist.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub hints: Vec<String>,
    /// The queries that hints propose.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub suggestions: Vec<Suggestion>,
}

/// `GET /v1/services`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct ServicesResponse {
    /// Sorted.
    pub services: Vec<String>,
    /// The times and nodes that the response covers.
    pub receipt: Receipt,
}

/// An operation of a service.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Operation {
    /// The span's name.
    pub name: String,
    /// `server`, `client`, `internal`, `producer`, `consumer` or `unspecified`.
    pub kind: String,
}

/// `GET /v1/services/{service}/operations`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct OperationsResponse {
    /// Sorted.
    pub operations: Vec<Operation>,
    /// The times and nodes that the response covers.
    pub receipt: Receipt,
}

/// An attribute key.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Tag {
    /// The key.
    pub key: String,
    /// `span`, `resource`, `event`, `link` or `instrumentation`.
    pub scope: String,
    /// Whether the key is one of the search index now; a search for any other one reads spans.
    pub indexed: bool,
}

/// `GET /v1/tags`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct TagsResponse {
    /// Sorted.
    pub tags: Vec<Tag>,
    /// The times and nodes that the response covers.
    pub receipt: Receipt,
}

/// A value of an attribute.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct TagValue {
    /// The value as text.
    pub value: String,
    /// `string`, `int`, `double` or `bool`.
    pub r#type: String,
}

/// `GET /v1/tags/{key}/values`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct TagValuesResponse {
    /// Sorted.
    pub values: Vec<TagValue>,
    /// The times and nodes that the response covers.
    pub receipt: Receipt,
}

/// `GET /v1/status`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct StatusResponse {
    /// The node's id.
    pub node: String,
    /// The cluster's name.
    pub cluster: String,
    /// The program's version.
    pub version: String,
    /// True when the settings are applied, the journal is replayed and the listeners are open.
    pub ready: bool,
    /// Why it is not ready; empty when it is.
    pub not_ready_because: String,
    /// Number of shards of the cluster.
    pub shards: u16,
    /// Memory pressure, 0 (none) to 4 (refusing).
    pub pressure: u8,
    /// Size of the credit pool in bytes.
    pub credit_capacity_bytes: u64,
    /// Bytes of the credit pool in use.
    pub credit_used_bytes: u64,
    /// Open traces.
    pub open_traces: u64,
    /// Kept traces that are not yet in a block.
    pub unpaged_traces: u64,
    /// Buckets that are not yet compared with other nodes.
    pub uncompared_buckets: u64,
    /// Buckets that could not be compared, or that still lack data.
    pub differing_buckets: u64,
    /// Bytes of the journal on disk.
    pub journal_bytes: u64,
    /// Bytes of the block files.
    pub block_bytes: u64,
    /// Bytes of the index.
    pub index_bytes: u64,
    /// The start of the journal's range.
    pub journal_since: Instant,
    /// Every trace that was kept before this instant is in the index.
    pub index_watermark: Instant,
    /// Version of the policy set in force.
    pub policy_version: u32,
    /// One line for each policy in force.
    pub policies: Vec<String>,
    /// Period after which kept traces expire, in seconds.
    pub retention_seconds: u64,
    /// The reason and the remedy while a leap of the clock pauses expiry.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub expiry_paused_because: Option<String>,
    /// The number and the error while kept traces cannot be written to blocks. They stay in the journal.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub paging_fails_because: Option<String>,
    /// The oldest release that starts on the node's directory.
    #[serde(default)]
    pub oldest_release: Option<String>,
    /// The settings that have limited the node in the last ten minutes, each with a value that would do.
    #[serde(default)]
    pub bounds: Vec<spandrel_model::ports::ReachedBound>,
    /// The port of OTLP/gRPC.
    #[serde(default)]
    pub otlp_grpc_port: u16,
    /// The port of OTLP/HTTP.
    #[serde(default)]
    pub otlp_http_port: u16,
}

/// Response of `GET` and `POST /v1/admin/policy`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct PolicyResponse {
    /// Version of the policy set.
    pub version: u32,
    /// The YAML text as it was applied.
    pub yaml: String,
    /// After a change: what may not work as intended, a sentence each.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub warnings: Vec<String>,
}

/// `POST /v1/admin/policy`, whichever version is in force.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct ApplyPolicyRequest {
    /// The policy file's text.
    pub yaml: String,
}

/// Response of `GET` and `POST` for a setting that is a file, such as `/v1/admin/rules`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SettingResponse {
    /// Version of the setting.
    pub version: u32,
    /// The setting as a YAML file.
    pub yaml: String,
    /// After a change: what may not work as intended, a sentence each.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub warnings: Vec<String>,
}

/// `POST` for a setting that is a file, such as `/v1/admin/rules`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, rename_all = "camelCase")]
pub struct ApplySettingRequest {
    /// The file's text.
    pub yaml: String,
    /// The version that the file replaces. If another one is in force, the request fails with the code `changed`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub version: Option<u32>,
    /// Let an empty file of rules remove all rules.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub accept_loss: bool,
}

pub use self::{ApplyPolicyRequest as ApplyRulesRequest, SettingResponse as RulesResponse};

/// `POST /v1/admin/retention`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, rename_all = "camelCase")]
pub struct SetRetentionRequest {
    /// How long kept traces are stored, such as `14d`.
    pub retention: String,
    /// Delete the traces that are older than that.
    #[serde(default)]
    pub accept_loss: bool,
}

/// `GET /v1/admin/tenants`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct TenantsResponse {
    /// Sorted.
    pub tenants: Vec<String>,
}

/// `POST /v1/admin/tenants`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct CreateTenantRequest {
    /// The new tenant's name.
    pub tenant: String,
}

/// The response of calls that return no data.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct DoneResponse {}
