//! The ports: traits that `api` calls and `actors` implements. They are the only connection between the two.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use crate::cluster::{ClusterView, NewJoinToken};
use crate::credit::Credit;
use crate::error::PortError;
use crate::future::{BoxFuture, PortFuture};
pub use crate::ids::TraceExtent;
use crate::ids::{NodeId, TenantId, TraceId, UnixNanos};
use crate::search::{
    MissingPart, NamesAnswer, NamesRequest, SearchAnswer, SearchRequest, TraceState,
};
use crate::series::{CostAnswer, CostRequest, SeriesAnswer, SeriesRequest};
use crate::services::{MapAnswer, MapRequest, ServiceTotals, StatisticsAnswer, StatisticsRequest};
use crate::settings::{ClusterSetting, Stored, StoredSettings, Update};
use crate::survey::{SurveyAnswer, SurveyRequest};
use crate::tenancy::{Author, Limit};
use crate::verdict::{Trigger, Verdict};

/// The result of an acknowledged export request.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct ExportOutcome {
    /// Spans that are durable.
    pub accepted: u64,
    /// Invalid spans, which were not stored.
    pub rejected: u64,
    /// For people: why spans were rejected or changed, with counts; empty when none was.
    pub message: String,
}

/// Receives spans.
pub trait Ingest: Send + Sync {
    /// Resolves and checks the tenant of a request; `None` when the request names none.
    ///
    /// # Errors
    /// `Unauthenticated` when a tenant is required, `Forbidden` when it is unknown, `Invalid` when the name is
    /// malformed.
    fn tenant(&self, name: Option<&str>) -> Result<TenantId, PortError>;

    /// Takes credit for `bytes` of a request before they are read. While the node has no credit left, the request waits
    /// for it, but no longer than `patience`.
    ///
    /// # Errors
    /// `Unavailable` with a retry hint when the request got no credit.
    fn admit<'a>(
        &'a self,
        tenant: &'a TenantId,
        bytes: u64,
        patience: Duration,
    ) -> PortFuture<'a, Credit>;

    /// Takes credit for `more` bytes of a request that is in memory in part. It waits like [`Ingest::admit`], before
    /// requests of which nothing is in memory.
    ///
    /// # Errors
    /// As [`Ingest::admit`].
    fn expand<'a>(
        &'a self,
        tenant: &'a TenantId,
        credit: &'a mut Credit,
        more: u64,
        patience: Duration,
    ) -> PortFuture<'a, ()>;

    /// Stores one `ExportTraceServiceRequest` in protobuf. Returns when each accepted span is durable and can be
    /// found by trace id.
    ///
    /// # Errors
    /// `Invalid` for bytes that are no such message; `Unavailable` and `OverLimit` when the caller may try again later.
    fn export<'a>(
        &'a self,
        tenant: &'a TenantId,
        request: Bytes,
        credit: Credit,
    ) -> PortFuture<'a, ExportOutcome>;

    /// Offers to store the error spans of a request that [`Ingest::admit`] or [`Ingest::expand`] has refused. `None` if
    /// the request is not worth reading. [`Ingest::export`] does the same by itself for a request that it refuses.
    fn refused(&self, tenant: &TenantId, refusal: &PortError) -> Option<Box<dyn RefusedRequest>>;
}

impl dyn Ingest {
    /// Admits and stores a request of `length` bytes that needs no reading, as a sender in the same process has it. Like
    /// the OTLP ports, it offers a refused request for its error spans.
    ///
    /// # Errors
    /// As [`Ingest::admit`] and [`Ingest::export`].
    pub async fn send(
        &self,
        tenant: &TenantId,
        (length, body): (u64, impl FnOnce() -> Bytes),
        patience: Duration,
    ) -> Result<ExportOutcome, PortError> {
        let refusal = match self.admit(tenant, length, patience).await {
            Ok(credit) => return self.export(tenant, body(), credit).await,
            Err(refusal) => refusal,
        };
        let Some(mut refused) = self.refused(tenant, &refusal) else {
            return Err(refusal);
        };
        Err(match refused.credit(length, 0, patience).await {
            Some(credit) => refused.store_errors(body(), credit).await,
            None => refusal,
        })
    }
}

/// A request that stays refused, and is read for its error spans alone.
pub trait RefusedRequest: Send {
    /// Takes credit for `more` bytes of the request, which holds `held` bytes of such credit. It waits like
    /// [`Ingest::admit`]. `None`: the request cannot be read.
    fn credit(&mut self, more: u64, held: u64, patience: Duration)
    -> BoxFuture<'_, Option<Credit>>;

    /// Stores the error spans of an `ExportTraceServiceRequest`, as far as the tenant's reserve allows. Returns the
    /// refusal, whose message now tells of them.
    fn store_errors(
        self: Box<Self>,
        request: Bytes,
        credit: Credit,
    ) -> BoxFuture<'static, PortError>;
}

/// The decision about a trace, as users see it.
#[derive(Debug, Clone, PartialEq)]
pub struct DecisionView {
    /// Keep or drop.
    pub verdict: Verdict,
    /// Name of the policy that decided; empty when none voted.
    pub policy: String,
    /// The policy that would have kept a dropped trace if its rate limit had allowed it, or `kept_bytes_per_day` if the
    /// tenant's budget dropped it; otherwise empty.
    pub limited_by: String,
    /// Why the trace was decided at that moment.
    pub trigger: Trigger,
    /// Version of the policy set.
    pub policy_version: u32,
    /// Probability with which such a trace is kept, 0 to 1.
    pub probability: f64,
    /// By the clock of the node that decided.
    pub decided_at: UnixNanos,
    /// For a dropped trace: about how long the journal still holds it.
    pub recoverable_until: Option<UnixNanos>,
}

impl DecisionView {
    /// Takes the policy and the probability of another keep of the trace, if that probability is greater.
    pub fn raise_to(&mut self, other: &Self) {
        if other.probability > self.probability {
            *self = Self {
                trigger: self.trigger,
                decided_at: self.decided_at,
                ..other.clone()
            };
        }
    }
}

/// Reads the spans of a trace piece by piece.
pub trait TraceReader: Send {
    /// The next piece: the bytes of a protobuf `TracesData` (its `resource_spans`, about 1 MiB at most). All pieces
    /// concatenated are one `TracesData`. `None` at the end.
    ///
    /// # Errors
    /// `Corrupt` or `Unavailable` when the rest cannot be read.
    fn next(&mut self) -> PortFuture<'_, Option<Bytes>>;

    /// The number of spans in all pieces; `None` from a reader that cannot look ahead.
    ///
    /// # Errors
    /// As for [`Self::next`].
    fn count(&mut self) -> PortFuture<'_, Option<u32>> {
        Box::pin(async move { Ok(None) })
    }
}

/// A trace that was found.
pub struct TraceAnswer {
    /// Open, kept or dropped.
    pub state: TraceState,
    /// The parts that could not be read.
    pub missing: Vec<MissingPart>,
    /// The decision; `None` while the trace is open.
    pub decision: Option<DecisionView>,
    /// The most spans that some holder knows of, until [`Self::count_spans`] has read them.
    pub span_count: u32,
    /// Its times, if its holders know them.
    pub extent: Option<TraceExtent>,
    /// Some of its spans come from archives of the cold tier.
    pub is_cold: bool,
    /// The spans.
    pub reader: Box<dyn TraceReader>,
}

impl TraceAnswer {
    /// Whether every place that may hold a part of the trace was read.
    #[must_use]
    pub fn is_complete(&self) -> bool {
        self.missing.is_empty()
    }

    /// Sets `span_count` to the spans that the reader returns. An incomplete trace keeps a greater number.
    ///
    /// # Errors
    /// `Corrupt` or `Unavailable` when some spans cannot be read.
    pub async fn count_spans(&mut self) -> Result<(), PortError> {
        if let Some(read) = self.reader.count().await?
            && (self.is_complete() || read > self.span_count)
        {
            self.span_count = read;
        }
        Ok(())
    }
}

/// Why a trace was not found.
#[derive(Debug, Clone, PartialEq)]
pub enum TraceAbsence {
    /// It was dropped and its spans are deleted, but its verdict is still known.
    Dropped(DecisionView),
    /// An administrator has erased it. Only the node that a client has asked says so.
    Erased,
    /// Nothing is known about it.
    Unknown {
        /// Traces acknowledged since then would be known.
        retained_since: UnixNanos,
        /// As in a receipt. Only the node that a client has asked sets it.
        store_unchecked: bool,
    },
}

/// The result of a lookup by trace id.
pub enum TraceLookup {
    /// Found.
    Found(TraceAnswer),
    /// Not found.
    Absent(TraceAbsence),
}

/// Reads traces.
pub trait Query: Send + Sync {
    /// One trace by id.
    ///
    /// # Errors
    /// `Unavailable` (`holders_unreachable`) when nothing was found while some holder did not answer.
    fn trace<'a>(&'a self, tenant: &'a TenantId, trace_id: TraceId) -> PortFuture<'a, TraceLookup>;

    /// Searches for traces.
    ///
    /// # Errors
    /// `OverLimit` when too many queries of the tenant run.
    fn search(&self, request: SearchRequest) -> PortFuture<'_, SearchAnswer>;

    /// Counts all traces that a filter finds, and draws a sample of them.
    ///
    /// # Errors
    /// As [`Query::search`].
    fn survey(&self, request: SurveyRequest) -> PortFuture<'_, SurveyAnswer>;

    /// Computes time series from spans.
    ///
    /// # Errors
    /// As [`Query::search`]; `Invalid` when the result would have too many series or samples.
    fn series(&self, request: SeriesRequest) -> PortFuture<'_, SeriesAnswer>;

    /// Adds up the bytes of kept spans, by the values of a field or by attribute key.
    ///
    /// # Errors
    /// As [`Query::search`]; `Invalid` for a field that needs the whole trace.
    fn cost(&self, request: CostRequest) -> PortFuture<'_, CostAnswer>;

    /// Lists services, operations, tags or tag values.
    ///
    /// # Errors
    /// As [`Query::search`].
    fn names(&self, request: NamesRequest) -> PortFuture<'_, NamesAnswer>;

    /// Adds up calls, errors and durations of all spans, also of those that were dropped.
    ///
    /// # Errors
    /// As [`Query::search`]; `Invalid` for too many steps; `Unavailable` when the counts cannot be read in time.
    fn statistics(&self, request: StatisticsRequest) -> PortFuture<'_, StatisticsAnswer>;

    /// Adds up the calls between services, queues, databases and outside hosts.
    ///
    /// # Errors
    /// As [`Query::statistics`].
    fn service_map(&self, request: MapRequest) -> PortFuture<'_, MapAnswer>;

    /// The counters of this node alone, for Prometheus.
    ///
    /// # Errors
    /// As [`Query::search`].
    fn service_totals<'a>(&'a self, tenant: &'a TenantId) -> PortFuture<'a, ServiceTotals>;

    /// The hashes that attribute rules may have stored for a text.
    fn stored_forms(&self, tenant: &TenantId, text: &str) -> Vec<String>;

    /// True if this node has lately stored an attribute with the key for the tenant; false says nothing. It asks no
    /// other node and reads no disk.
    fn knows_key(&self, tenant: &TenantId, key: &str) -> bool;

    /// The limits that may have cut a stored trace of the tenant.
    fn size_limits(&self, tenant: &TenantId) -> Vec<Limit>;

    /// Keeps a trace that is open or was dropped. Returns the decision that then holds.
    ///
    /// # Errors
    /// `NotFound` when the journal no longer holds the trace.
    fn promote<'a>(
        &'a self,
        tenant: &'a TenantId,
        trace_id: TraceId,
    ) -> PortFuture<'a, DecisionView>;
}

/// The state of a node, for users and for `/ready`.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct NodeStatus {
    /// The node.
    pub node: NodeId,
    /// The cluster's name.
    pub cluster: String,
    /// The program's version.
    pub version: String,
    /// True when the settings are applied, the journal is replayed and the listeners are open.
    pub ready: bool,
    /// Why it is not ready, for people; empty when it is.
    pub not_ready_because: String,
    /// Shards of the cluster.
    pub shards: u16,
    /// Memory pressure, 0 (none) to 4 (refusing).
    pub pressure: u8,
    /// Bytes of the credit pool and bytes taken.
    pub credit_capacity_bytes: u64,
    /// See `credit_capacity_bytes`.
    pub credit_used_bytes: u64,
    /// Open traces.
    pub open_traces: u64,
    /// Kept traces that are not stored in a block yet.
    pub unpaged_traces: u64,
    /// Buckets whose data has yet to be compared with other nodes. That happens once a day, and on request.
    pub uncompared_buckets: u64,
    /// Buckets that could not be compared or still lack data; the log says why.
    pub differing_buckets: u64,
    /// Bytes of the journal on disk.
    pub journal_bytes: u64,
    /// Bytes of the block files.
    pub block_bytes: u64,
    /// Bytes of the index.
    pub index_bytes: u64,
    /// Oldest instant that the journal covers.
    pub journal_since: UnixNanos,
    /// Everything that was kept before this instant is in the index.
    pub index_watermark: UnixNanos,
    /// Version of the active policy set.
    pub policy_version: u32,
    /// A description of each active policy, one line each.
    pub policies: Vec<String>,
    /// Period after which kept traces expire, in seconds.
    pub retention_seconds: u64,
    /// The reason and the remedy while a leap of the clock pauses expiry, for people.
    pub expiry_paused_because: Option<String>,
    /// The number and the error while kept traces cannot be written to blocks, for people.
    pub paging_fails_because: Option<String>,
    /// The oldest release that starts on the node's directory.
    pub oldest_release: String,
    /// The settings that have limited the node in the last minutes.
    pub bounds: Vec<ReachedBound>,
}

/// A setting that limits a node, and a value that would do.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReachedBound {
    /// What the node is short of, such as `credit`.
    pub shortage: String,
    /// What that leads to, for people.
    pub effect: String,
    /// `--memory`, `--journal-max-bytes` or `ulimit -n`.
    pub setting: String,
    /// The value, as the setting takes it.
    pub enough: String,
}

impl std::fmt::Display for ReachedBound {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let (effect, setting, enough) = (&self.effect, &self.setting, &self.enough);
        write!(f, "{effect}: restart the node with `{setting} {enough}`")
    }
}

/// The clients of a listener.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ClientKind {
    /// Those of the OTLP ports.
    Exporter,
    /// Those of the HTTP port, including health checks.
    Query,
}

/// The right of a client to keep a connection open, until this is dropped.
#[derive(Debug)]
pub struct ConnectionPlace {
    /// Whether there is memory for the buffers that a large request leaves. If not, the connection must end after one.
    pub keeps_buffers: bool,
    /// What the connection has taken.
    pub held: Vec<Credit>,
}

/// Admits the connections of clients.
pub trait Connections: std::fmt::Debug + Send + Sync {
    /// The place for a client that has connected. Without one the client must wait, and the node reports why.
    fn place(&self, kind: ClientKind) -> Option<ConnectionPlace>;

    /// Whether others may soon need the memory that stalled clients hold.
    fn is_memory_short(&self) -> bool {
        false
    }
}

/// The active policy file, or the result of checking one.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct PolicyView {
    /// Version; 0 for a file that is only checked.
    pub version: u32,
    /// The YAML text as it was applied.
    pub yaml: String,
}

/// Reads and changes the state of the node and the cluster.
pub trait Admin: Send + Sync {
    /// The node's state.
    fn status(&self) -> BoxFuture<'_, NodeStatus>;

    /// The replicated settings as this node knows them now.
    fn settings(&self) -> Arc<dyn StoredSettings>;

    /// Replicates the update of a setting, and records it. Returns once this node has applied it.
    ///
    /// # Errors
    /// `NotFound` for an unknown tenant; `Unavailable` when the setting has changed since it was read, when the settings
    /// cannot be replicated now.
    fn store<'a>(&'a self, author: &'a Author, update: Update) -> PortFuture<'a, ()>;

    /// Registers a tenant.
    ///
    /// # Errors
    /// `OverLimit` at 10,000 tenants.
    fn create_tenant<'a>(&'a self, author: &'a Author, tenant: TenantId) -> PortFuture<'a, ()>;

    /// The cluster as this node sees it. Briefly queries the other nodes for their versions.
    fn cluster(&self) -> BoxFuture<'_, ClusterView>;

    /// Drains this node: it hands its shards over and gets no new ones. When no shard names it any more, it may be
    /// stopped and removed.
    ///
    /// # Errors
    /// `Invalid` when no other node is up, or when fewer nodes than replicas would stay and `accepts_loss` is false;
    /// `Unavailable` when the settings cannot be replicated now.
    fn leave_node(&self, accepts_loss: bool) -> PortFuture<'_, ()>;

    /// Removes a node from the cluster for good.
    ///
    /// # Errors
    /// `NotFound`; `Invalid` when it is this node, when it is up, when a shard still names it, or when it is the only
    /// holder of some older data and `accepts_loss` is false; `Unavailable`.
    fn remove_node(&self, node: NodeId, accepts_loss: bool) -> PortFuture<'_, ()>;

    /// Starts looking for older data that this node should copy, and retries holders that refused a moment ago.
    ///
    /// # Errors
    /// `Unavailable` when the node is stopping.
    fn repair(&self) -> PortFuture<'_, ()>;

    /// Gives up the traces of this node's missing or destroyed blocks that no other node and no archive has.
    ///
    /// # Errors
    /// `Unavailable`.
    fn give_up_lost_blocks<'a>(&'a self, author: &'a Author) -> PortFuture<'a, ()>;

    /// Creates a token with which nodes can join for a day.
    ///
    /// # Errors
    /// `Invalid` when too many are valid; `Unavailable`.
    fn create_join_token<'a>(&'a self, author: &'a Author) -> PortFuture<'a, NewJoinToken>;

    /// Replaces the secret that guards the links, and revokes all join tokens.
    ///
    /// # Errors
    /// `Invalid` while a member does not answer; `Unavailable`.
    fn replace_link_secret<'a>(&'a self, author: &'a Author) -> PortFuture<'a, ()>;

    /// Confirms the clock of this node, which ends the pause of expiry on all nodes whose clocks agree with it.
    ///
    /// # Errors
    /// `Invalid` with the code `clock` if most nodes have another time, and with `loss` unless the loss is accepted.
    fn resume_expiry<'a>(&'a self, author: &'a Author, accepts_loss: bool) -> PortFuture<'a, ()>;

    /// Writes kept traces to blocks and the index immediately, without waiting for full pages, and saves the counts.
    ///
    /// # Errors
    /// `Unavailable` when the disk fails.
    fn flush(&self) -> PortFuture<'_, ()>;
}

impl dyn Admin {
    /// Checks and stores a setting of the whole cluster. Returns the text that is in force then.
    ///
    /// # Errors
    /// As [`Update::new`] and [`Admin::store`].
    pub async fn set<S: ClusterSetting>(
        &self,
        author: &Author,
        value: &S,
    ) -> Result<Stored, PortError> {
        let update = Update::new(&*self.settings(), value)?;
        self.store(author, update).await?;
        Ok(self.settings().current(S::KIND))
    }
}
