//! A node in a test: real files, virtual time, handmade spans.

#![allow(
    dead_code,
    unreachable_pub,
    clippy::unwrap_used,
    clippy::expect_used,
    clippy::panic
)]

pub mod cold;
pub mod counts;
pub mod flows;
pub mod members;
pub mod network;

use std::collections::BTreeSet;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use opentelemetry_proto::tonic::trace::v1::span::Event;
use opentelemetry_proto::tonic::trace::v1::{Span, Status, TracesData};
use prost::Message;
use spandrel_actors::membership::NodeStart;
use spandrel_actors::{Node, NodeOptions};
use spandrel_link::NoLinks;
use spandrel_model::batch::SpanKind;
use spandrel_model::error::PortError;
use spandrel_model::ids::{SpanId, TenantId, TraceId, UnixNanos};
use spandrel_model::ports::{ExportOutcome, Query, TraceAnswer, TraceLookup};
use spandrel_model::search::{FoundTrace, SearchFilter, SearchOrder, SearchRequest};
use spandrel_model::settings::{ClusterSetting, Stored};
use spandrel_model::tenancy::Author;
use spandrel_raft::ClusterSeed;
use spandrel_runtime::{BlockingMode, Buggify, Clock, Env};
use spandrel_storage::disk::RealDisk;
use spandrel_test_spans::{encoded, of_service, text};

pub const HOUR: u64 = 3_600 * UnixNanos::PER_SECOND;
/// Keeps traces with errors and drops all others.
pub const ERRORS_ONLY: &str =
    "policies:\n  - {name: errors, type: status_code, status_codes: [ERROR]}\n";

/// Wall time that follows tokio's paused clock and can jump.
pub struct TestClock {
    start: tokio::time::Instant,
    base: AtomicU64,
}

impl TestClock {
    pub fn new() -> Arc<Self> {
        Arc::new(Self {
            start: tokio::time::Instant::now(),
            base: AtomicU64::new(1_800_000_000 * UnixNanos::PER_SECOND),
        })
    }

    pub fn jump(&self, nanos: u64) {
        self.base.fetch_add(nanos, Ordering::Relaxed);
    }

    pub fn jump_back(&self, nanos: u64) {
        self.base.fetch_sub(nanos, Ordering::Relaxed);
    }

    /// Jumps by more than a day, and confirms the new time to the cluster of a node.
    pub async fn leap(&self, nanos: u64, node: &Node) {
        self.jump(nanos);
        let (admin, author) = (node.admin(), Author::default());
        admin.resume_expiry(&author, true).await.unwrap();
    }
}

impl Clock for TestClock {
    fn now(&self) -> UnixNanos {
        let passed = u64::try_from(self.start.elapsed().as_nanos()).unwrap();
        UnixNanos(self.base.load(Ordering::Relaxed) + passed)
    }
}

pub struct TestNode {
    pub node: Node,
    pub clock: Arc<TestClock>,
}

pub fn options(dir: &Path, policy: &str) -> NodeOptions {
    NodeOptions {
        data_dir: dir.to_owned(),
        credit_bytes: 64 << 20,
        frame_cache_bytes: 4 << 20,
        filter_bytes: 1 << 20,
        store_cache_bytes: 4 << 20,
        recovery_window_seconds: 3_600,
        journal_max_bytes: 1 << 30,
        disk_reserve_bytes: Some(0),
        bucket_nanos: HOUR,
        require_tenant: false,
        start: NodeStart::Found,
        join_secret: None,
        seed: ClusterSeed {
            cluster_id: 1,
            routing_key: 2,
            shards: 4,
            replication: 1,
            retention_seconds: 7 * 24 * 3_600,
            policy_yaml: policy.to_owned(),
        },
        new_disk_id: 3,
        addresses: Default::default(),
        zone: String::new(),
    }
}

pub fn environment(clock: &Arc<TestClock>) -> Env {
    Env {
        clock: Arc::clone(clock) as Arc<dyn Clock>,
        disk: Arc::new(RealDisk),
        blocking: BlockingMode::inline(),
        halt: Arc::new(|reason| panic!("the node halted: {reason}")),
        links: Arc::new(NoLinks),
        buggify: Buggify::default(),
        page_sizes: Default::default(),
        stores: Arc::new(spandrel_runtime::MemoryStores::default()),
        secret: Arc::new(|| {
            // Different each time, like random bits, across all starts of a test program.
            static DRAWN: AtomicU64 = AtomicU64::new(1);
            let mut secret = [7; 32];
            let drawn = DRAWN.fetch_add(1, Ordering::Relaxed);
            secret[..8].copy_from_slice(&drawn.to_le_bytes());
            secret
        }),
        start_phase: Arc::new(drop),
    }
}

pub async fn start(dir: &Path, clock: &Arc<TestClock>, policy: &str) -> TestNode {
    let node = Node::start(options(dir, policy), environment(clock))
        .await
        .unwrap();
    TestNode {
        node,
        clock: Arc::clone(clock),
    }
}

pub fn trace_id(number: u8) -> TraceId {
    let mut id = [number; 16];
    id[0] = 0xa0;
    TraceId(id)
}

/// A span to send.
#[derive(Debug, Clone)]
pub struct Sent {
    pub trace: u8,
    pub id: u8,
    pub parent: u8,
    pub service: &'static str,
    pub name: &'static str,
    pub error: bool,
    pub kind: SpanKind,
    pub note: &'static str,
    /// The note is an attribute of an event, not of the span itself.
    pub has_event: bool,
    /// Milliseconds from its start until now.
    pub before_ms: u64,
    /// Milliseconds by which the clock of its sender is ahead.
    pub ahead_ms: u64,
    pub duration_ms: u64,
    pub trace_state: &'static str,
}

pub fn span(trace: u8, id: u8, parent: u8) -> Sent {
    Sent {
        trace,
        id,
        parent,
        service: "shop",
        name: "GET /",
        error: false,
        kind: SpanKind::Unspecified,
        note: "plain",
        has_event: false,
        before_ms: 0,
        ahead_ms: 0,
        duration_ms: 5,
        trace_state: "",
    }
}

impl TestNode {
    pub async fn send(&self, tenant: &TenantId, spans: &[Sent]) {
        let outcome = self.try_send(tenant, spans).await.unwrap();
        assert_eq!(outcome.accepted, spans.len() as u64, "{}", outcome.message);
    }

    pub async fn try_send(
        &self,
        tenant: &TenantId,
        spans: &[Sent],
    ) -> Result<ExportOutcome, PortError> {
        let now = self.clock.now();
        let start = |sent: &Sent| {
            let start = now.minus(sent.before_ms * UnixNanos::PER_MILLI);
            start.0 + (sent.ahead_ms + u64::from(sent.id)) * UnixNanos::PER_MILLI
        };
        let resource_spans = spans.iter().map(|sent| {
            let route = text("http.route", "/items/{id}");
            let note = text("shop.note", sent.note);
            let span = Span {
                trace_id: trace_id(sent.trace).0.to_vec(),
                span_id: vec![sent.id; 8],
                parent_span_id: if sent.parent == 0 {
                    vec![]
                } else {
                    vec![sent.parent; 8]
                },
                name: sent.name.to_owned(),
                trace_state: sent.trace_state.to_owned(),
                kind: sent.kind as i32,
                start_time_unix_nano: start(sent),
                end_time_unix_nano: start(sent) + sent.duration_ms * UnixNanos::PER_MILLI,
                attributes: if sent.has_event {
                    vec![route]
                } else {
                    vec![route, note.clone()]
                },
                events: if sent.has_event {
                    vec![
                        Event::default(),
                        Event {
                            attributes: vec![note],
                            ..Event::default()
                        },
                    ]
                } else {
                    Vec::new()
                },
                status: sent.error.then(|| Status {
                    code: 2,
                    ..Status::default()
                }),
                ..Span::default()
            };
            of_service(sent.service, [span])
        });
        let bytes = Bytes::from(encoded(resource_spans));
        let length = bytes.len() as u64;
        let ingest = self.node.ingest();
        ingest
            .send(tenant, (length, || bytes), Duration::ZERO)
            .await
    }

    pub async fn find(&self, tenant: &TenantId, trace: u8) -> Option<TraceAnswer> {
        find(self.node.query().as_ref(), tenant, trace).await
    }

    /// The span ids of a trace in a query's result. Panics on repeated spans.
    pub async fn spans(&self, tenant: &TenantId, trace: u8) -> BTreeSet<SpanId> {
        spans_of(self.find(tenant, trace).await, trace).await
    }

    /// The span ids that the node itself holds.
    pub async fn spans_alone(&self, tenant: &TenantId, trace: u8) -> BTreeSet<SpanId> {
        let found = find(self.node.query_local().as_ref(), tenant, trace).await;
        spans_of(found, trace).await
    }

    /// The same; `None` if the trace is missing or incomplete.
    pub async fn try_spans_alone(&self, tenant: &TenantId, trace: u8) -> Option<BTreeSet<SpanId>> {
        let query = self.node.query_local();
        match query.trace(tenant, trace_id(trace)).await {
            Ok(TraceLookup::Found(answer)) if answer.is_complete() => {
                read_spans(answer, trace).await.ok()
            }
            _ => None,
        }
    }

    pub fn request(&self, tenant: &TenantId, filter: SearchFilter) -> SearchRequest {
        SearchRequest {
            tenant: tenant.clone(),
            filter: SearchFilter {
                to: UnixNanos(u64::MAX),
                ..filter
            },
            limit: 100,
            order: SearchOrder::Newest,
            cursor: None,
            include_dropped: false,
            spans_per_set: 0,
            timeout_ms: 10_000,
        }
    }

    pub async fn search(&self, tenant: &TenantId, filter: SearchFilter) -> Vec<FoundTrace> {
        let answer = self
            .node
            .query()
            .search(self.request(tenant, filter))
            .await
            .unwrap();
        assert!(answer.receipt.is_complete(), "{:?}", answer.receipt);
        answer.traces
    }

    pub async fn flush(&self) {
        self.node.admin().flush().await.unwrap();
    }
}

/// Lets virtual time pass, with everything that is due.
pub async fn pass(seconds: u64) {
    tokio::time::sleep(Duration::from_secs(seconds)).await;
}

async fn find(query: &dyn Query, tenant: &TenantId, trace: u8) -> Option<TraceAnswer> {
    match query.trace(tenant, trace_id(trace)).await.unwrap() {
        TraceLookup::Found(mut answer) => {
            answer.count_spans().await.unwrap();
            Some(answer)
        }
        TraceLookup::Absent(_) => None,
    }
}

async fn spans_of(answer: Option<TraceAnswer>, trace: u8) -> BTreeSet<SpanId> {
    match answer {
        Some(answer) => read_spans(answer, trace).await.unwrap(),
        None => BTreeSet::new(),
    }
}

async fn read_spans(mut answer: TraceAnswer, trace: u8) -> Result<BTreeSet<SpanId>, PortError> {
    let mut bytes = BytesMut::new();
    while let Some(piece) = answer.reader.next().await? {
        bytes.extend_from_slice(&piece);
    }
    let data = TracesData::decode(bytes.freeze()).unwrap();
    let mut ids = BTreeSet::new();
    let spans = data.resource_spans.iter().flat_map(|one| &one.scope_spans);
    for span in spans.flat_map(|scope| &scope.spans) {
        assert_eq!(span.trace_id, trace_id(trace).0);
        assert!(
            ids.insert(SpanId(span.span_id.clone().try_into().unwrap())),
            "a double"
        );
    }
    Ok(ids)
}

/// Checks and stores the text of a setting for the whole cluster.
pub async fn apply<S: ClusterSetting>(node: &Node, text: &str) -> Result<Stored, PortError> {
    node.admin().set(&Author::default(), &S::parse(text)?).await
}
