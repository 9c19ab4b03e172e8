//! Nodes that come and go keep no surplus on their disks.

mod damaged_block;

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use futures_util::future::join_all;
use spandrel_model::ids::ShardId;

use super::cluster::support::members::{Cluster, move_shards, stop_all};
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

/// Records that were on their way to the disk seemed needed, so the journal was not trimmed until a restart.
#[tokio::test(start_paused = true)]
async fn a_node_needs_no_record_of_a_shard_that_it_has_lost_under_load() {
    let mut cluster = Cluster::new();
    let millis = Arc::new(AtomicU64::new(0));
    let slow = Arc::clone(&millis);
    let takes = move || Duration::from_millis(slow.load(Ordering::Relaxed));
    cluster.disk_times.insert(3, Arc::new(takes));
    let nodes = cluster.three().await.map(|node| cluster.test_node(node));
    pass(30).await;
    move_shards(&nodes[0].node, 1, &[1, 2, 3]).await;

    millis.store(900, Ordering::Relaxed);
    let load = join_all((1..=40).map(async |id| {
        tokio::time::sleep(Duration::from_millis(100 * u64::from(id))).await;
        let spans = Vec::from_iter((1..=10).map(|trace| span(trace, id, 0)));
        let _ = nodes[0].try_send(&tenant(), &spans).await;
    }));
    let removal = async {
        pass(1).await;
        let admin = nodes[2].node.admin();
        let (left, ()) = tokio::join!(
            admin.leave_node(true),
            move_shards(&nodes[0].node, 1, &[1, 2])
        );
        left.unwrap();
    };
    tokio::join!(load, removal);
    millis.store(0, Ordering::Relaxed);
    pass(120).await;

    let storage = &nodes[2].node.shared.storage;
    for shard in (0..storage.router.shards()).map(ShardId) {
        assert_eq!(
            storage.checkpoints.mark(shard),
            storage.journal.last_lsn(shard)
        );
    }
    stop_all(nodes.map(|one| one.node)).await;
}
