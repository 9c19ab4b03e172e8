//! A node with fake ports, and a plain HTTP client for it.

pub mod fake_access;
mod fake_cold;
pub mod fake_counts;
pub mod fake_dry_runs;
mod fake_query;
mod fake_settings;
pub mod http_client;
mod node;
pub mod shop;
pub mod stock;
pub mod web;

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use opentelemetry_proto::tonic::trace::v1::Span;
use parking_lot::Mutex;
use spandrel_model::batch::{SpanKind, StatusCode as SpanStatus};
use spandrel_model::cluster::{ClusterView, NewJoinToken, NodeRole, NodeUse, NodeView, ShardLack};
use spandrel_model::credit::{Credit, CreditPool, Need, Purpose};
use spandrel_model::error::{ErrorClass, PortError};
use spandrel_model::future::{BoxFuture, PortFuture};
use spandrel_model::ids::{NodeId, ShardId, SpanId, TenantId, TraceId, UnixNanos};
use spandrel_model::ports::{
    Admin, DecisionView, ExportOutcome, Ingest, NodeStatus, Query, RefusedRequest, TraceAbsence,
    TraceAnswer, TraceLookup, TraceReader,
};
use spandrel_model::search::{
    Cursor, FoundTrace, MissingPart, Name, NamesAnswer, NamesKind, NamesRequest, Receipt,
    SearchAnswer, SearchRequest, TraceState,
};
use spandrel_model::series::{CostAnswer, CostRequest, SeriesAnswer, SeriesRequest};
use spandrel_model::services::{
    MapAnswer, MapRequest, ServiceTotals, StatisticsAnswer, StatisticsRequest,
};
use spandrel_model::settings::{ClusterSetting, Kind, StoredSettings, Update};
use spandrel_model::survey::{SurveyAnswer, SurveyRequest};
use spandrel_model::tenancy::{AccessRules, AccessSetting, Author};
use spandrel_model::verdict::{Trigger, Verdict};
use spandrel_test_spans::{encoded, of_service};
use tokio::net::TcpListener;
use tokio::sync::{Semaphore, oneshot};

use crate::support::fake_access::FakeAccess;
use crate::support::fake_counts::FakeCounts;
use crate::support::fake_settings::FakeSettings;
pub use crate::support::http_client::{Answer, send};
pub use crate::support::node::Node;
use crate::support::shop::Shop;
use crate::support::stock::Stock;

/// The id of a trace that the fake has.
pub const KEPT: &str = "aaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaa";
/// The id of a trace that was dropped and deleted.
pub const GONE: &str = "dddddddddddddddddddddddddddddddd";
/// The id of another trace that the fake has.
pub const OTHER: &str = "cccccccccccccccccccccccccccccccc";
/// The id of a trace that fails after its first piece.
pub const BROKEN: &str = "bbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbb";

/// A free port of this machine.
pub async fn bind() -> TcpListener {
    TcpListener::bind("127.0.0.1:0").await.unwrap()
}

/// The replies of the fake ports, and the requests that they received.
pub struct Fake {
    pub pool: Arc<CreditPool>,
    pub exports: Mutex<Vec<(TenantId, Bytes)>>,
    pub export_reply: Mutex<Result<ExportOutcome, PortError>>,
    pub export_hangs: bool,
    /// If set, refused requests are read with credit of this pool.
    pub reserve: Option<Arc<CreditPool>>,
    /// Error spans are never committed.
    pub reserve_hangs: bool,
    pub refused: Arc<Mutex<Vec<Bytes>>>,
    /// If set, exports wait for a permit.
    pub gate: Option<Arc<Semaphore>>,
    pub pieces: Vec<Bytes>,
    /// The pieces of [`OTHER`].
    pub other_pieces: Vec<Bytes>,
    pub complete: bool,
    pub search: Mutex<Option<SearchRequest>>,
    pub search_reply: Mutex<Result<(), PortError>>,
    pub names: Mutex<Option<NamesRequest>>,
    pub not_ready: Option<String>,
    /// If set, it answers searches and lookups.
    pub stock: Option<Stock>,
    /// If set, it answers searches, series and names.
    pub shop: Option<Shop>,
    /// If set, it answers searches and lookups.
    pub web: Option<web::Web>,
    pub names_fail: bool,
    pub cost: Mutex<(Option<CostRequest>, CostAnswer)>,
    /// If set, the total of a cost follows its range.
    pub kept_bytes_per_second: Option<f64>,
    pub counts: FakeCounts,
    /// Dropped traces from before this instant are deleted.
    pub dropped_since: UnixNanos,
    /// The reason that a search gives for their absence.
    pub lost_drops: &'static str,
    /// The reason for which surveys lack some dropped traces.
    pub gap_in_drops: Option<String>,
    pub access: Arc<FakeAccess>,
    /// The authors of changes.
    pub authors: Mutex<Vec<Author>>,
    pub settings: Mutex<FakeSettings>,
}

impl Default for Fake {
    fn default() -> Self {
        Self {
            pool: CreditPool::new(256 << 20),
            exports: Mutex::default(),
            export_reply: Mutex::new(Ok(ExportOutcome::default())),
            export_hangs: false,
            reserve: None,
            reserve_hangs: false,
            refused: Arc::default(),
            gate: None,
            pieces: vec![piece("first"), piece("<second>")],
            other_pieces: Vec::new(),
            complete: true,
            search: Mutex::default(),
            search_reply: Mutex::new(Ok(())),
            names: Mutex::default(),
            not_ready: None,
            stock: None,
            shop: None,
            web: None,
            names_fail: false,
            kept_bytes_per_second: None,
            cost: Mutex::default(),
            counts: FakeCounts::default(),
            dropped_since: UnixNanos(0),
            gap_in_drops: None,
            lost_drops: spandrel_model::search::DROPS_HAVE_EXPIRED,
            access: Arc::default(),
            authors: Mutex::default(),
            settings: Mutex::default(),
        }
    }
}

/// `TracesData` with one span of this name.
pub fn piece(name: &str) -> Bytes {
    let span = Span {
        trace_id: vec![0xaa; 16],
        span_id: vec![1; 8],
        name: name.to_owned(),
        ..Default::default()
    };
    encoded([of_service("shop", [span])]).into()
}

pub fn decision() -> DecisionView {
    DecisionView {
        verdict: Verdict::Keep,
        policy: "errors".to_owned(),
        limited_by: String::new(),
        trigger: Trigger::Idle,
        policy_version: 3,
        probability: 1.0,
        decided_at: UnixNanos(1_700_000_000_000_000_000),
        recoverable_until: None,
    }
}

pub fn receipt() -> Receipt {
    Receipt {
        from: UnixNanos(1),
        to: UnixNanos(2),
        index_watermark: UnixNanos(3),
        missing: vec![MissingPart {
            node: NodeId(7),
            shards: vec![ShardId(1)],
            from: UnixNanos(1),
            to: UnixNanos(2),
            reason: "down".to_owned(),
        }],
        inspected_spans: u64::MAX,
        inspected_bytes: 9,
        dropped_since: UnixNanos(0),
        cold: None,
        store_unchecked: false,
    }
}

pub fn found() -> FoundTrace {
    FoundTrace {
        trace_id: TraceId([0xaa; 16]),
        root_service: "shop".to_owned(),
        root_operation: "<script>alert(1)</script>".to_owned(),
        root_is_guessed: false,
        start: UnixNanos(1_700_000_000_000_000_000),
        duration: 12_500_000,
        status: SpanStatus::Error,
        span_count: 12,
        error_count: 1,
        services: vec!["shop".to_owned()],
        state: TraceState::Kept,
        policy: "errors".to_owned(),
        probability: 1.0,
        matched_spans: vec![SpanId([1; 8])],
        details: None,
    }
}

impl Ingest for Fake {
    fn tenant(&self, name: Option<&str>) -> Result<TenantId, PortError> {
        match name {
            None => Ok(TenantId::default()),
            Some("unknown") => Err(PortError::new(
                ErrorClass::Forbidden,
                "unknown_tenant",
                "the tenant `unknown` does not exist",
            )),
            Some(name) => name
                .parse()
                .map_err(|_| PortError::invalid("tenant", "no tenant's name")),
        }
    }

    fn admit<'a>(
        &'a self,
        tenant: &'a TenantId,
        bytes: u64,
        patience: Duration,
    ) -> PortFuture<'a, Credit> {
        Box::pin(async move {
            self.credit_for(tenant, Purpose::Admit, bytes, 0, patience)
                .await
        })
    }

    fn expand<'a>(
        &'a self,
        tenant: &'a TenantId,
        credit: &'a mut Credit,
        more: u64,
        patience: Duration,
    ) -> PortFuture<'a, ()> {
        Box::pin(async move {
            let (purpose, held) = (Purpose::Expand, credit.bytes());
            let more = self.credit_for(tenant, purpose, more, held, patience);
            credit.join(more.await?);
            Ok(())
        })
    }

    fn export<'a>(
        &'a self,
        tenant: &'a TenantId,
        request: Bytes,
        credit: Credit,
    ) -> PortFuture<'a, ExportOutcome> {
        Box::pin(async move {
            assert!(
                credit.bytes() >= request.len() as u64,
                "bytes came without credit"
            );
            if self.export_hangs {
                std::future::pending::<()>().await;
            }
            if let Some(gate) = &self.gate {
                gate.acquire().await.unwrap().forget();
            }
            self.exports.lock().push((tenant.clone(), request));
            self.export_reply.lock().clone()
        })
    }

    fn refused(&self, _: &TenantId, refusal: &PortError) -> Option<Box<dyn RefusedRequest>> {
        Some(Box::new(FakeRefused {
            pool: self.reserve.clone()?,
            read: Arc::clone(&self.refused),
            refusal: refusal.clone(),
            hangs: self.reserve_hangs,
        }))
    }
}

struct FakeRefused {
    pool: Arc<CreditPool>,
    read: Arc<Mutex<Vec<Bytes>>>,
    refusal: PortError,
    hangs: bool,
}

impl RefusedRequest for FakeRefused {
    fn credit(&mut self, more: u64, _: u64, _: Duration) -> BoxFuture<'_, Option<Credit>> {
        Box::pin(async move { self.pool.try_take(more) })
    }

    fn store_errors(
        self: Box<Self>,
        request: Bytes,
        credit: Credit,
    ) -> BoxFuture<'static, PortError> {
        Box::pin(async move {
            assert!(credit.bytes() >= request.len() as u64);
            self.read.lock().push(request);
            if self.hangs {
                std::future::pending::<()>().await;
            }
            self.refusal
        })
    }
}

impl Fake {
    /// Waits for credit like a node.
    async fn credit_for(
        &self,
        tenant: &TenantId,
        purpose: Purpose,
        bytes: u64,
        held: u64,
        patience: Duration,
    ) -> Result<Credit, PortError> {
        let need = Need {
            tenant: tenant.clone(),
            purpose,
            bytes,
            held,
        };
        let refused =
            || PortError::unavailable("pressure", "no credit is left", 1_500).with_tenant(tenant);
        if let Some(credit) = self.pool.try_take_for(&need) {
            return Ok(credit);
        }
        let (sender, granted) = oneshot::channel();
        let grant = |credit| drop(sender.send(credit));
        let _place = self.pool.queue(need, grant).ok_or_else(refused)?;
        let granted = tokio::time::timeout(patience, granted).await;
        granted.map_err(|_| refused())?.map_err(|_| refused())
    }
}

struct FakeReader {
    pieces: std::vec::IntoIter<Bytes>,
    breaks: bool,
    count: Option<u32>,
}

impl TraceReader for FakeReader {
    fn next(&mut self) -> PortFuture<'_, Option<Bytes>> {
        Box::pin(async move {
            match self.pieces.next() {
                None if self.breaks => Err(PortError::internal("the disk is gone")),
                next => Ok(next),
            }
        })
    }

    fn count(&mut self) -> PortFuture<'_, Option<u32>> {
        Box::pin(async move { Ok(self.count) })
    }
}

impl Admin for Fake {
    fn status(&self) -> BoxFuture<'_, NodeStatus> {
        Box::pin(async move {
            NodeStatus {
                node: NodeId(7),
                cluster: "test<b>".to_owned(),
                version: "0.1.0".to_owned(),
                ready: self.not_ready.is_none(),
                not_ready_because: self.not_ready.clone().unwrap_or_default(),
                shards: 64,
                pressure: 0,
                credit_capacity_bytes: self.pool.capacity(),
                credit_used_bytes: self.pool.used(),
                open_traces: 1,
                unpaged_traces: 2,
                uncompared_buckets: 3,
                differing_buckets: 4,
                journal_bytes: 3,
                block_bytes: 4,
                index_bytes: 5,
                journal_since: UnixNanos(6),
                index_watermark: UnixNanos(7),
                policy_version: 3,
                policies: vec!["errors: keep".to_owned()],
                retention_seconds: 604_800,
                expiry_paused_because: None,
                paging_fails_because: None,
                oldest_release: "0.4".to_owned(),
                bounds: Vec::new(),
            }
        })
    }

    fn settings(&self) -> Arc<dyn StoredSettings> {
        Arc::new(self.settings.lock().clone())
    }

    fn store<'a>(&'a self, _: &'a Author, update: Update) -> PortFuture<'a, ()> {
        Box::pin(async move {
            if update.kind == Kind::ACCESS {
                let mode = AccessSetting::read(update.text.as_deref()).unwrap();
                *self.access.rules.lock() = AccessRules::new(mode, []);
            }
            self.settings.lock().store(update);
            Ok(())
        })
    }

    fn create_tenant<'a>(&'a self, author: &'a Author, _: TenantId) -> PortFuture<'a, ()> {
        Box::pin(async move {
            self.authors.lock().push(author.clone());
            Ok(())
        })
    }

    fn resume_expiry<'a>(&'a self, _: &'a Author, _: bool) -> PortFuture<'a, ()> {
        Box::pin(async move { Ok(()) })
    }

    fn flush(&self) -> PortFuture<'_, ()> {
        Box::pin(async move { Ok(()) })
    }

    fn cluster(&self) -> BoxFuture<'_, ClusterView> {
        Box::pin(async move {
            let node = |node: u64, role| NodeView {
                node: NodeId(node),
                state: NodeUse::Up,
                role,
                zone: "a".to_owned(),
                link_address: format!("10.0.0.{node}:7200"),
                http_address: String::new(),
                grpc_address: String::new(),
                version: (node == 7).then(|| "0.1.0".to_owned()),
                boot: 3,
                silent_ms: (node == 8).then_some(40),
                primary_shards: 32,
                in_sync_shards: 64,
                filling_shards: 0,
                needed_copies: 6,
                lost_blocks: 0,
                damaged_blocks: 0,
                copying: None,
            };
            ClusterView {
                cluster: "00000000000000ab".to_owned(),
                asked: NodeId(7),
                leader: Some(NodeId(8)),
                epoch: 12,
                shards: 64,
                replication: 3,
                effective_replication: 2,
                nodes: vec![node(7, NodeRole::Voter), node(8, NodeRole::Leader)],
                lacking: vec![ShardLack {
                    shard: ShardId(5),
                    copies: 1,
                }],
                lacking_copies: 9,
                lost_pieces: 0,
                critical_zones: Vec::new(),
                disk_shortage: None,
            }
        })
    }

    fn leave_node(&self, _: bool) -> PortFuture<'_, ()> {
        Box::pin(async move {
            let message = "no other node is up";
            Err(PortError::new(ErrorClass::Invalid, "last_node", message))
        })
    }

    fn remove_node(&self, node: NodeId, accepts_loss: bool) -> PortFuture<'_, ()> {
        Box::pin(async move {
            if node == NodeId(8) && accepts_loss {
                return Ok(());
            }
            if node == NodeId(8) {
                let message = "nobody else holds it";
                return Err(PortError::new(ErrorClass::Invalid, "only_copy", message));
            }
            let message = "it is not in the cluster";
            Err(PortError::new(
                ErrorClass::NotFound,
                "unknown_node",
                message,
            ))
        })
    }

    fn repair(&self) -> PortFuture<'_, ()> {
        Box::pin(async move { Ok(()) })
    }

    fn give_up_lost_blocks<'a>(&'a self, _: &'a Author) -> PortFuture<'a, ()> {
        Box::pin(async move { Ok(()) })
    }

    fn replace_link_secret<'a>(&'a self, _: &'a Author) -> PortFuture<'a, ()> {
        Box::pin(async move { Ok(()) })
    }

    fn create_join_token<'a>(&'a self, _: &'a Author) -> PortFuture<'a, NewJoinToken> {
        Box::pin(async move {
            Ok(NewJoinToken {
                token: "spandrel-join-1".to_owned(),
                expires: UnixNanos(8),
            })
        })
    }
}
