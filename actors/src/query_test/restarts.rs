//! A node that returns copies the hours that it has missed a part of.

use super::cluster::support::members::{Cluster, stop_all};
use super::cluster::support::{TestNode, pass, span};
use super::cluster::tenant;

fn stored_spans(node: &TestNode) -> u64 {
    let blocks = node.node.shared.storage.blocks.buckets().unwrap();
    blocks.iter().map(|block| block.spans).sum()
}

/// It stored them beside its own fragments, and both counted for `stored_bytes`.
#[tokio::test(start_paused = true)]
async fn restarts_store_no_span_again() {
    let cluster = Cluster {
        replication: 3,
        ..Cluster::new()
    };
    let mut nodes = Vec::from(cluster.three().await.map(|node| cluster.test_node(node)));
    pass(60).await;
    let send = async |node: &TestNode, traces: std::ops::Range<u8>, id| {
        let spans = Vec::from_iter(traces.map(|trace| span(trace, id, id - 1)));
        node.send(&tenant(), &spans).await;
        pass(30).await;
    };

    for number in 1..=3 {
        let first = 30 * number;
        send(&nodes[0], first..first + 10, 1).await;
        for node in &nodes {
            node.flush().await;
        }
        // These wait for their page when the node stops.
        send(&nodes[0], first + 10..first + 20, 1).await;
        nodes.remove(0).node.stop().await;
        // It misses new traces, and late spans of both kinds.
        send(&nodes[0], first + 20..first + 30, 1).await;
        send(&nodes[0], first..first + 20, 2).await;
        nodes.push(cluster.test_node(cluster.restart(number.into()).await));
        pass(700).await;

        let stored = Vec::from_iter(nodes.iter().map(stored_spans));
        assert_eq!(stored, [50 * u64::from(number); 3]);
    }
    stop_all(nodes.into_iter().map(|one| one.node)).await;
}
