//! A primary builds pages once, and its followers store them.

use std::collections::BTreeSet;
use std::time::Duration;

use spandrel_actors::Node;
use spandrel_model::ids::{SpanId, TenantId};
use spandrel_model::search::SearchFilter;

use crate::support::members::{Cluster, stop_all};
use crate::support::{TestNode, pass, span};

const TRACES: std::ops::Range<u8> = 1..40;
/// Some traces on each shard.
const EARLY: std::ops::Range<u8> = 1..13;
/// Seconds after which a kept trace is due for its page.
const DUE_S: u64 = 600;

/// Seconds without a change of the shard map after which the cluster counts as settled.
const CALM_S: u64 = 5;

/// Three nodes with all shards that lead some each, after all moves have ended. A move would cause a resync, and traces
/// with repeated spans are paged by each node itself.
async fn settled(cluster: &Cluster) -> [TestNode; 3] {
    let nodes = cluster.three().await;
    let settling = async {
        loop {
            let [before, ..] = nodes.each_ref().map(Node::cluster);
            pass(CALM_S).await;
            let is_calm = |node: &Node| node.cluster().shard_map == before.shard_map;
            let is_whole = before
                .shard_map
                .iter()
                .all(|record| record.isr.len() == 3 && record.joining.is_empty());
            if is_whole && nodes.iter().all(is_calm) {
                break;
            }
        }
    };
    let limit = Duration::from_secs(10 * CALM_S);
    tokio::time::timeout(limit, settling)
        .await
        .expect("in time");
    nodes.map(|node| cluster.test_node(node))
}

#[tokio::test(start_paused = true)]
async fn a_follower_stores_the_pages_of_its_primary() {
    let cluster = Cluster::new();
    let nodes = settled(&cluster).await;
    let tenant = TenantId::default();
    for trace in TRACES {
        let spans = [span(trace, 1, 0), span(trace, 2, 1)];
        nodes[1].send(&tenant, &spans).await;
    }
    pass(DUE_S - 100).await;
    for node in &nodes {
        let waiting = node.node.admin().status().await.unpaged_traces;
        assert_eq!(waiting, TRACES.len() as u64);
    }
    // All traces are due. A follower would build its own pages ten seconds later.
    pass(105).await;
    for node in &nodes {
        // The simulated disk takes time.
        for _ in 0..3 {
            if node.node.admin().status().await.unpaged_traces > 0 {
                pass(1).await;
            }
        }
        assert_eq!(node.node.admin().status().await.unpaged_traces, 0);
        let both: BTreeSet<SpanId> = [1, 2].map(|id| SpanId([id; 8])).into();
        for trace in TRACES {
            assert_eq!(
                node.spans_alone(&tenant, trace).await,
                both,
                "trace {trace}"
            );
        }
        let alone = node.node.query_local();
        let found = alone.search(node.request(&tenant, SearchFilter::default()));
        let found = found.await.unwrap().traces;
        assert_eq!(found.len(), TRACES.len());
        assert!(found.iter().all(|found| found.span_count == 2));
    }
    stop_all(nodes.map(|node| node.node)).await;
}

#[tokio::test(start_paused = true)]
async fn a_follower_builds_pages_that_it_does_not_receive() {
    let cluster = Cluster::new();
    let nodes = settled(&cluster).await;
    let tenant = TenantId::default();
    for trace in EARLY {
        nodes[0].send(&tenant, &[span(trace, 1, 0)]).await;
    }
    pass(70).await;
    // Two nodes store them early: the pages of their primaries, which hold more traces, then no longer match.
    nodes[1].flush().await;
    nodes[2].flush().await;
    for trace in TRACES.skip(EARLY.len()) {
        nodes[0].send(&tenant, &[span(trace, 1, 0)]).await;
    }
    // All traces are due shortly after the early ones, and those of refused pages later.
    pass(DUE_S + 80).await;
    for node in &nodes {
        assert_eq!(node.node.admin().status().await.unpaged_traces, 0);
        for trace in TRACES {
            let spans = node.spans_alone(&tenant, trace).await;
            assert_eq!(spans, [SpanId([1; 8])].into(), "trace {trace}");
        }
    }
    stop_all(nodes.map(|node| node.node)).await;
}
