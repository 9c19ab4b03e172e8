//! Three whole nodes in one process for query tests, with a fixed shard map and links in memory that can fail.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use bytes::{Bytes, BytesMut};
use opentelemetry_proto::tonic::trace::v1::TracesData;
use parking_lot::Mutex;
use prost::Message;
use spandrel_link::{
    Caller, IncomingCall, Link, LinkClass, LinkError, MAX_LINK_MESSAGE_BYTES, PeerHandler,
    PeerService, Peers, Reachability,
};
use spandrel_model::ids::{Bucket, NodeId, ShardId, TenantId, Term, TraceId, UnixNanos};
use spandrel_model::ports::{Query, TraceAnswer, TraceLookup};
use spandrel_model::search::{SearchAnswer, SearchFilter, SearchOrder, SearchRequest};
use spandrel_model::summary::TraceSummary;
use spandrel_pages::{SpansFrom, commit_pages};
use spandrel_query::{Coordinator, CoordinatorParts, QueryServer};
use spandrel_raft::ClusterState;
use spandrel_raft::state::{HolderKey, NodeAddresses, NodeRecord, NodeState, ShardRecord};
use spandrel_runtime::Storage;
use spandrel_storage::block::PagePlace;
use tokio::sync::{oneshot, watch};
use tokio::time::Instant;

pub(super) use crate::test_support as support;
use support::{Sent, TestClock, TestNode, pass, span, start, trace_id};

/// One node per shard, without replicas.
pub(super) const ALONE: [&[u64]; 4] = [&[1], &[2], &[3], &[3]];
/// Two replicas of each shard.
pub(super) const TWICE: [&[u64]; 4] = [&[1, 2], &[2, 3], &[3, 1], &[3, 2]];

#[derive(Debug, Clone, Copy, PartialEq)]
pub(super) enum Fault {
    Dead,
    /// Accepts calls but does not respond.
    Mute,
    Slow(Duration),
    /// Responds to this many calls, then it is dead.
    DeadAfter(usize),
}

/// Shared by all links of a cluster.
#[derive(Default)]
pub(super) struct Network {
    servers: Mutex<BTreeMap<NodeId, QueryServer>>,
    pub(super) faults: Mutex<BTreeMap<NodeId, Fault>>,
    /// The called nodes, each with the bytes of its response.
    pub(super) calls: Mutex<Vec<(NodeId, usize)>>,
}

struct MemoryLink {
    me: NodeId,
    network: Arc<Network>,
    peers: watch::Receiver<Peers>,
}

#[async_trait]
impl Link for MemoryLink {
    async fn call(
        &self,
        to: NodeId,
        service: PeerService,
        class: LinkClass,
        request: Bytes,
        deadline: Duration,
    ) -> Result<Bytes, LinkError> {
        assert!(request.len() <= MAX_LINK_MESSAGE_BYTES);
        assert_ne!(to, self.me, "a node does not call itself");
        self.network.calls.lock().push((to, 0));
        let reason = || "test".to_owned();
        let unreachable = || LinkError::Unreachable {
            to,
            reason: reason(),
        };
        let fault = {
            let mut faults = self.network.faults.lock();
            if let Some(Fault::DeadAfter(left)) = faults.get_mut(&to) {
                match left.checked_sub(1) {
                    Some(one_less) => *left = one_less,
                    None => return Err(unreachable()),
                }
            }
            faults.get(&to).copied()
        };
        match fault {
            Some(Fault::Dead) => return Err(unreachable()),
            Some(Fault::Mute) => {
                tokio::time::sleep(deadline).await;
                return Err(LinkError::NoAnswer {
                    to,
                    reason: "it did not answer in time".to_owned(),
                });
            }
            Some(Fault::Slow(time)) => tokio::time::sleep(time.min(deadline)).await,
            Some(Fault::DeadAfter(_)) | None => {}
        }
        let server = self.network.servers.lock().get(&to).cloned();
        let (reply, answer) = oneshot::channel();
        server.ok_or_else(unreachable)?.deliver(IncomingCall {
            from: Caller::Node(self.me),
            service,
            class,
            request,
            reply,
        });
        match tokio::time::timeout(deadline, answer).await {
            Ok(Ok(Ok(answer))) => {
                assert!(answer.len() <= MAX_LINK_MESSAGE_BYTES, "{}", answer.len());
                let mut calls = self.network.calls.lock();
                calls.push((to, answer.len()));
                Ok(answer)
            }
            Ok(Ok(Err(reason))) => Err(LinkError::Refused { to, reason }),
            _ => Err(LinkError::NoAnswer {
                to,
                reason: reason(),
            }),
        }
    }

    async fn call_address(
        &self,
        _: &str,
        _: PeerService,
        _: Bytes,
        _: Duration,
    ) -> Result<Bytes, LinkError> {
        unreachable!("queries know their nodes")
    }

    fn peers(&self) -> watch::Receiver<Peers> {
        self.peers.clone()
    }

    fn set_peers(&self, _: BTreeMap<NodeId, String>) {}

    fn set_isolated(&self, _: Option<String>) {}
}

pub(super) struct TestCluster {
    pub(super) nodes: BTreeMap<u64, TestNode>,
    pub(super) network: Arc<Network>,
    pub(super) state: watch::Sender<Arc<ClusterState>>,
    pub(super) has_contact: Arc<std::sync::atomic::AtomicBool>,
    peers: watch::Sender<Peers>,
    _dirs: Vec<tempfile::TempDir>,
}

pub(super) fn tenant() -> TenantId {
    TenantId::default()
}

/// The record of a shard. The primary is the first of `isr`.
fn record(isr: &[u64]) -> ShardRecord {
    let mut sorted: Vec<NodeId> = isr.iter().copied().map(NodeId).collect();
    sorted.sort_unstable();
    ShardRecord {
        term: Term(2),
        primary: NodeId(isr[0]),
        isr: sorted,
        joining: Vec::new(),
        moving_to: None,
    }
}

impl TestCluster {
    /// `shards` has the in-sync set of each of the four shards, with its primary first.
    pub(super) async fn start(policy: &str, shards: [&[u64]; 4]) -> Self {
        let clock = TestClock::new();
        let (mut nodes, mut dirs) = (BTreeMap::new(), Vec::new());
        let mut state = ClusterState {
            shards: 4,
            epoch: 5,
            shard_map: shards.iter().map(|isr| record(isr)).collect(),
            ..ClusterState::default()
        };
        let mut peers = BTreeMap::new();
        for node in 1..=3u64 {
            let dir = tempfile::tempdir().unwrap();
            nodes.insert(node, start(dir.path(), &clock, policy).await);
            dirs.push(dir);
            state.nodes.insert(
                NodeId(node),
                NodeRecord {
                    addresses: NodeAddresses::default(),
                    zone: String::new(),
                    incarnation: 1,
                    disk_id: node,
                    boot: 1,
                    state: NodeState::Up,
                },
            );
            let reachability = Reachability {
                connected: true,
                last_heard: Instant::now(),
                boot: 1,
            };
            peers.insert(NodeId(node), reachability);
        }
        let network = Arc::new(Network::default());
        let state = watch::Sender::new(Arc::new(state));
        for (id, node) in &nodes {
            let local = Arc::new(node.node.query_port());
            let server = QueryServer::new(local, NodeId(*id), state.subscribe());
            let mut servers = network.servers.lock();
            servers.insert(NodeId(*id), server);
        }
        Self {
            nodes,
            network,
            state,
            has_contact: Arc::new(true.into()),
            peers: watch::Sender::new(Arc::new(peers)),
            _dirs: dirs,
        }
    }

    pub(super) fn change(&self, change: impl FnOnce(&mut ClusterState)) {
        self.state.send_modify(|state| change(Arc::make_mut(state)));
    }

    /// Sets the holders of the data that a shard received in its first term, in the current bucket.
    pub(super) fn holds(&self, shard: ShardId, holders: &[u64]) {
        let now = spandrel_runtime::Clock::now(&*self.nodes[&1].clock);
        let bucket = Bucket::containing(now, support::HOUR);
        let term = Term(1);
        self.change(|state| {
            let records = state.holders.entry(bucket).or_default();
            let holders = holders.iter().copied().map(NodeId);
            Arc::make_mut(records).insert(HolderKey { shard, term }, holders.collect());
        });
    }

    /// Removes the session with a node.
    pub(super) fn disconnect(&self, node: u64) {
        self.peers.send_modify(|peers| {
            if let Some(peer) = Arc::make_mut(peers).get_mut(&NodeId(node)) {
                peer.connected = false;
            }
        });
    }

    pub(super) fn fault(&self, node: u64, fault: Option<Fault>) {
        let mut faults = self.network.faults.lock();
        match fault {
            Some(fault) => faults.insert(NodeId(node), fault),
            None => faults.remove(&NodeId(node)),
        };
    }

    /// The query port of a node, as its clients use it.
    pub(super) fn query(&self, node: u64) -> Coordinator {
        self.query_by(node, self.state.subscribe())
    }

    /// The same for a node with another state of the cluster.
    pub(super) fn query_by(
        &self,
        node: u64,
        cluster: watch::Receiver<Arc<ClusterState>>,
    ) -> Coordinator {
        let has_contact = Arc::clone(&self.has_contact);
        Coordinator::new(CoordinatorParts {
            local: Arc::new(self.nodes[&node].node.query_port()),
            link: Some(Arc::new(MemoryLink {
                me: NodeId(node),
                network: Arc::clone(&self.network),
                peers: self.peers.subscribe(),
            })),
            cluster,
            node: NodeId(node),
            contact: Arc::new(move |_| {
                let has_contact = has_contact.load(std::sync::atomic::Ordering::Relaxed);
                Box::pin(std::future::ready(has_contact))
            }),
        })
    }

    pub(super) fn server(&self, node: u64) -> QueryServer {
        self.network.servers.lock()[&NodeId(node)].clone()
    }

    pub(super) fn storage(&self, node: u64) -> &Storage {
        &self.nodes[&node].node.shared.storage
    }

    pub(super) fn shard(&self, trace: u8) -> ShardId {
        self.storage(1).shard(&tenant(), trace_id(trace))
    }

    /// The in-sync set of a trace's shard.
    pub(super) fn owners(&self, trace: u8) -> Vec<u64> {
        let state = self.state.borrow();
        let record = state.shard(self.shard(trace)).unwrap();
        record.isr.iter().map(|node| node.0).collect()
    }

    pub(super) fn primary(&self, trace: u8) -> u64 {
        let state = self.state.borrow();
        state.shard(self.shard(trace)).unwrap().primary.0
    }

    /// The first trace with at least this number that belongs to the shard.
    pub(super) fn trace_in(&self, shard: u16, from: u8) -> u8 {
        (from..=255)
            .find(|trace| self.shard(*trace) == ShardId(shard))
            .unwrap()
    }

    /// Sends spans to every in-sync replica of their shard.
    pub(super) async fn send(&self, spans: &[support::Sent]) {
        for sent in spans {
            for node in self.owners(sent.trace) {
                let sent = std::slice::from_ref(sent);
                self.nodes[&node].send(&tenant(), sent).await;
            }
        }
    }

    /// Sends spans to one node, even if it does not hold their shard.
    pub(super) async fn send_to(&self, node: u64, spans: &[support::Sent]) {
        self.nodes[&node].send(&tenant(), spans).await;
    }

    /// Copies the blocks of one node to another.
    pub(super) fn copy_blocks(&self, from: u64, to: u64) {
        copy_blocks(&self.nodes[&from], &self.nodes[&to]);
    }

    pub(super) async fn flush(&self) {
        for node in self.nodes.values() {
            node.flush().await;
        }
    }

    pub(super) async fn stop(self) {
        for node in self.nodes.into_values() {
            node.node.stop().await;
        }
    }
}

/// The port for queries of a node that has no pieces of archives in its cache.
pub(super) fn uncached(node: &TestNode) -> Arc<dyn Query> {
    node.node.shared.cold.pieces.clear();
    node.node.query()
}

/// Copies the blocks of one node to another.
pub(super) fn copy_blocks(from: &TestNode, to: &TestNode) {
    copy_blocks_with(from, to, |_| {});
}

/// The same, with a change of each summary.
pub(super) fn copy_blocks_with(from: &TestNode, to: &TestNode, change: impl Fn(&mut TraceSummary)) {
    let unreadable = BTreeSet::new();
    commit_blocks(from, to, &SpansFrom::Node { unreadable }, change);
}

/// Copies blocks without leaving out the spans that the receiver has, as stored blocks may show.
pub(super) fn repeat_blocks(from: &TestNode, to: &TestNode) {
    let origin = SpansFrom::Journal {
        compared: [].into(),
        continuing: [].into(),
    };
    commit_blocks(from, to, &origin, |_| {});
}

fn commit_blocks(
    from: &TestNode,
    to: &TestNode,
    origin: &SpansFrom,
    change: impl Fn(&mut TraceSummary),
) {
    let (from, to) = (&from.node.shared, &to.node.shared);
    for block in from.storage.blocks.buckets().unwrap() {
        let mut after = Some(PagePlace::default());
        while let Some(place) = after {
            let part = from
                .storage
                .blocks
                .export(block.bucket, &|_| true, to.node, place);
            let part = part.unwrap();
            if let Some(mut write) = part.write {
                write.summaries.iter_mut().for_each(&change);
                commit_pages(to, write, origin).unwrap();
            }
            after = part.next;
        }
    }
}

/// The ids of all spans in a response, and the length of its longest piece. Panics on repeated spans.
pub(super) async fn read(answer: TraceAnswer) -> (BTreeSet<[u8; 8]>, usize) {
    let mut reader = answer.reader;
    let (mut bytes, mut longest) = (BytesMut::new(), 0);
    while let Some(piece) = reader.next().await.unwrap() {
        longest = longest.max(piece.len());
        bytes.extend_from_slice(&piece);
    }
    let data = TracesData::decode(bytes.freeze()).unwrap();
    let mut ids = BTreeSet::new();
    let spans = data.resource_spans.iter().flat_map(|one| &one.scope_spans);
    for span in spans.flat_map(|scope| &scope.spans) {
        assert!(
            ids.insert(span.span_id.clone().try_into().unwrap()),
            "a double"
        );
    }
    (ids, longest)
}

pub(super) fn id(trace: u8) -> TraceId {
    trace_id(trace)
}

pub(super) async fn fetch(query: &Coordinator, trace: u8) -> TraceAnswer {
    match query.trace(&tenant(), id(trace)).await.unwrap() {
        TraceLookup::Found(answer) => answer,
        TraceLookup::Absent(absence) => panic!("trace {trace} is absent: {absence:?}"),
    }
}

pub(super) fn request(filter: SearchFilter, limit: usize) -> SearchRequest {
    SearchRequest {
        tenant: tenant(),
        filter: SearchFilter {
            to: UnixNanos(u64::MAX),
            ..filter
        },
        limit,
        order: SearchOrder::Newest,
        cursor: None,
        include_dropped: false,
        spans_per_set: 0,
        timeout_ms: 10_000,
    }
}

pub(super) fn everything(limit: usize) -> SearchRequest {
    request(SearchFilter::default(), limit)
}

pub(super) async fn search(query: &Coordinator, request: SearchRequest) -> SearchAnswer {
    query.search(request).await.unwrap()
}

fn late(trace: u8, before_ms: u64) -> Sent {
    Sent {
        before_ms,
        ..span(trace, 1, 0)
    }
}

/// Sends traces to every shard, some with equal starts: half of them end up in blocks, half stay live.
pub(super) async fn send_traces(cluster: &TestCluster) {
    let traces: Vec<Sent> = (1..=60).map(|n| late(n, u64::from(n % 7) * 50)).collect();
    cluster.send(&traces[..30]).await;
    pass(12).await;
    cluster.flush().await;
    cluster.send(&traces[30..]).await;
    // Lets the assemblers tick: all traces are kept.
    pass(1).await;
}
