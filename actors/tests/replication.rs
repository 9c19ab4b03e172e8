//! Shards with replicas: three nodes in one process over links in memory.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use crate::support::network::Network;
use crate::support::{Sent, TestClock, TestNode, environment, options, span, trace_id};
use bytes::Bytes;
use opentelemetry_proto::tonic::common::v1::any_value;
use opentelemetry_proto::tonic::trace::v1::Span;
use opentelemetry_proto::tonic::trace::v1::span::Event;
use spandrel_actors::membership::NodeStart;
use spandrel_actors::{Node, NodeOptions};
use spandrel_model::ids::{NodeId, SpanId, TenantId};
use spandrel_model::policy::KEEP_ALL_POLICY;
use spandrel_model::ports::ExportOutcome;
use spandrel_raft::ClusterState;
use spandrel_raft::state::NodeAddresses;
use spandrel_runtime::Env;
use spandrel_test_spans::{encoded, pair, without_resource};
use tempfile::TempDir;

/// Longest wait in seconds for a change that the cluster makes by itself.
const PATIENCE_S: u64 = 30;
const SHARDS: u16 = 8;

struct Cluster {
    network: Arc<Network>,
    clock: Arc<TestClock>,
    dir: TempDir,
    replication: u8,
}

fn address(number: u64) -> String {
    format!("node-{number}:7200")
}

impl Cluster {
    fn new(replication: u8) -> Self {
        Self {
            network: Arc::default(),
            clock: TestClock::new(),
            dir: TempDir::new().unwrap(),
            replication,
        }
    }

    fn options(&self, number: u64, start: NodeStart) -> NodeOptions {
        let dir = self.dir.path().join(number.to_string());
        let mut options = options(&dir, KEEP_ALL_POLICY);
        options.seed.replication = self.replication;
        options.seed.shards = SHARDS;
        NodeOptions {
            start,
            new_disk_id: number + 100,
            addresses: NodeAddresses {
                link: address(number),
                ..NodeAddresses::default()
            },
            ..options
        }
    }

    async fn start(&self, number: u64, start: NodeStart) -> TestNode {
        let environment = Env {
            links: self.network.links(&address(number)),
            ..environment(&self.clock)
        };
        let node = Node::start(self.options(number, start), environment);
        TestNode {
            node: node.await.unwrap(),
            clock: Arc::clone(&self.clock),
        }
    }

    async fn join(&self, number: u64) -> TestNode {
        let join = NodeStart::Join {
            addresses: vec![address(1)],
            token: None,
            expected_shards: None,
        };
        self.start(number, join).await
    }

    /// Three nodes, with all replicas of each shard.
    async fn three(&self) -> [TestNode; 3] {
        let nodes = [
            self.start(1, NodeStart::Found).await,
            self.join(2).await,
            self.join(3).await,
        ];
        until(&nodes[0], |state| is_settled(state, self.replication)).await;
        nodes
    }
}

/// Whether every shard has its replicas, and no node leads more than one shard above its share.
fn is_settled(state: &ClusterState, copies: u8) -> bool {
    let full = state
        .shard_map
        .iter()
        .all(|record| record.isr.len() == usize::from(copies) && record.joining.is_empty());
    let nodes: BTreeSet<NodeId> = state.nodes.keys().copied().collect();
    let led = |node: &NodeId| {
        state
            .shard_map
            .iter()
            .filter(|record| record.primary == *node)
            .count()
    };
    let most = usize::from(SHARDS).div_ceil(nodes.len()) + 1;
    full && nodes.iter().all(|node| led(node) <= most)
}

async fn until(node: &TestNode, condition: impl Fn(&ClusterState) -> bool) {
    let watching = async {
        while !condition(&node.node.cluster()) {
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    };
    let waited = tokio::time::timeout(Duration::from_secs(PATIENCE_S), watching).await;
    assert!(
        waited.is_ok(),
        "not in time: {:#?}",
        node.node.cluster().shard_map
    );
}

/// Waits until all nodes are voters, so that the settings survive the loss of any node. Shards may be settled earlier.
async fn until_all_vote(nodes: &[TestNode]) {
    let settings = nodes[0].node.settings();
    let watching = async {
        while settings.members().voters.len() < nodes.len() {
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    };
    let limit = Duration::from_secs(PATIENCE_S);
    tokio::time::timeout(limit, watching)
        .await
        .expect("in time");
}

/// Waits until a node itself holds exactly these spans of a trace.
async fn until_spans(node: &TestNode, trace: u8, wanted: &BTreeSet<SpanId>) {
    let tenant = TenantId::default();
    let watching = async {
        while node.try_spans_alone(&tenant, trace).await.as_ref() != Some(wanted) {
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    };
    let waited = tokio::time::timeout(Duration::from_secs(PATIENCE_S), watching).await;
    let found = node.spans_alone(&tenant, trace).await;
    assert!(waited.is_ok(), "trace {trace}: {found:?} of {wanted:?}");
}

fn ids(numbers: &[u8]) -> BTreeSet<SpanId> {
    numbers.iter().map(|id| SpanId([*id; 8])).collect()
}

/// One span of each trace; each shard gets some.
fn spans(traces: std::ops::Range<u8>, id: u8, parent: u8) -> Vec<Sent> {
    traces.map(|trace| span(trace, id, parent)).collect()
}

/// The number of nodes that hold exactly these spans of a trace. All are asked, because the test does not know the
/// shard.
async fn holders(nodes: &[&TestNode], trace: u8, wanted: &BTreeSet<SpanId>) -> usize {
    let tenant = TenantId::default();
    let mut holders = 0;
    for node in nodes {
        holders += usize::from(node.try_spans_alone(&tenant, trace).await.as_ref() == Some(wanted));
    }
    holders
}

async fn until_held(nodes: &[&TestNode], trace: u8, wanted: &BTreeSet<SpanId>, copies: usize) {
    let watching = async {
        while holders(nodes, trace, wanted).await < copies {
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    };
    let waited = tokio::time::timeout(Duration::from_secs(PATIENCE_S), watching).await;
    assert!(
        waited.is_ok(),
        "trace {trace} is held {} times",
        holders(nodes, trace, wanted).await
    );
}

#[tokio::test(start_paused = true)]
async fn spans_sent_to_any_node_reach_every_replica() {
    for replication in [2, 3] {
        // given: three nodes
        let cluster = Cluster::new(replication);
        let nodes = cluster.three().await;
        let tenant = TenantId::default();

        // when: the spans of each trace arrive at different nodes
        nodes[0].send(&tenant, &spans(0..20, 1, 0)).await;
        nodes[1].send(&tenant, &spans(0..20, 2, 1)).await;
        nodes[2].send(&tenant, &spans(0..20, 3, 1)).await;

        // then: each trace is complete on as many nodes as there should be replicas, and on no other
        let all: Vec<&TestNode> = nodes.iter().collect();
        for trace in 0..20 {
            until_held(&all, trace, &ids(&[1, 2, 3]), usize::from(replication)).await;
            let held = holders(&all, trace, &ids(&[1, 2, 3])).await;
            assert_eq!(held, usize::from(replication));
        }
        for node in nodes {
            node.node.stop().await;
        }
    }
}

#[tokio::test(start_paused = true)]
async fn acknowledged_spans_survive_the_loss_of_any_node() {
    for lost in 0..3 {
        // given: three nodes, two replicas, and open traces, some with spans from before the joins
        let cluster = Cluster::new(2);
        let tenant = TenantId::default();
        let first = cluster.start(1, NodeStart::Found).await;
        first.send(&tenant, &spans(0..20, 1, 0)).await;
        let nodes = [first, cluster.join(2).await, cluster.join(3).await];
        until(&nodes[0], |state| is_settled(state, 2)).await;
        until_all_vote(&nodes).await;
        nodes[1].send(&tenant, &spans(0..20, 2, 1)).await;

        // when: one node is lost
        cluster.network.cut_off(&address(lost + 1));
        let lost_id = NodeId(lost + 1);
        let rest: Vec<&TestNode> = (0..3)
            .filter(|node| *node != lost)
            .map(|node| &nodes[usize::try_from(node).unwrap()])
            .collect();
        until(rest[0], |state| {
            let mut records = state.shard_map.iter();
            records.all(|record| {
                record.primary != lost_id && record.isr.len() == 2 && !record.isr.contains(&lost_id)
            })
        })
        .await;

        // then: both others hold all spans and accept more
        rest[0].send(&tenant, &spans(0..20, 3, 1)).await;
        for trace in 0..20 {
            until_spans(rest[0], trace, &ids(&[1, 2, 3])).await;
            until_spans(rest[1], trace, &ids(&[1, 2, 3])).await;
        }
    }
}

/// Bytes that do not compress.
fn noise(seed: u64, bytes: usize) -> Vec<u8> {
    let mut state = seed | 1;
    let mut noise = Vec::with_capacity(bytes + 8);
    while noise.len() < bytes {
        state ^= state << 13;
        state ^= state >> 7;
        state ^= state << 17;
        noise.extend(state.to_le_bytes());
    }
    noise.truncate(bytes);
    noise
}

/// A span of about `times` x 128,000 bytes that do not compress.
fn large_span(trace: u8, times: u64) -> Span {
    let attribute = |seed| {
        pair(
            &format!("noise.{seed}"),
            any_value::Value::BytesValue(noise(seed, 2_000)),
        )
    };
    let event = |number: u64| Event {
        name: "noise".to_owned(),
        attributes: (0..times)
            .map(|at| attribute(number * times + at + 1))
            .collect(),
        ..Event::default()
    };
    Span {
        trace_id: trace_id(trace).0.to_vec(),
        span_id: vec![1; 8],
        name: "large".to_owned(),
        start_time_unix_nano: 1_800_000_000_000_000_000,
        end_time_unix_nano: 1_800_000_000_000_000_001,
        events: (0..64).map(event).collect(),
        ..Span::default()
    }
}

async fn export(node: &TestNode, spans: Vec<Span>) -> ExportOutcome {
    let request = encoded([without_resource(spans)]);
    let (tenant, bytes) = (TenantId::default(), Bytes::from(request));
    let ingest = node.node.ingest();
    let credit = ingest.admit(&tenant, bytes.len() as u64, Duration::ZERO);
    let credit = credit.await.unwrap();
    ingest.export(&tenant, bytes, credit).await.unwrap()
}

/// A span that is too large for a message between nodes must neither block its shard nor fail the whole request.
#[tokio::test(start_paused = true)]
async fn the_largest_spans_are_replicated_and_larger_ones_rejected() {
    let cluster = Cluster::new(3);
    let nodes = cluster.three().await;
    for (number, node) in (0u8..).zip(&nodes) {
        // many large spans, some for each node; one fits after its values are cut, one never does
        let traces = number * 20..number * 20 + 12;
        let mut large: Vec<Span> = traces.clone().map(|trace| large_span(trace, 4)).collect();
        large.insert(5, large_span(200, 9));
        large.insert(
            7,
            Span {
                trace_state: "x".repeat(600_000),
                ..large_span(201, 1)
            },
        );
        let outcome = export(node, large).await;
        assert_eq!((outcome.accepted, outcome.rejected), (13, 1));
        for named in ["`default`", "524288 bytes", "resource and scope"] {
            assert!(outcome.message.contains(named), "{}", outcome.message);
        }
        // then all replicas hold them, and also the spans after them
        let last = number * 20 + 12;
        node.send(&TenantId::default(), &spans(last..last + 8, 1, 0))
            .await;
        for trace in traces.start..last + 8 {
            until_held(&nodes.each_ref(), trace, &ids(&[1]), 3).await;
        }
    }
    for node in nodes {
        node.node.stop().await;
    }
}
