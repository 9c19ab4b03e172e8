//! A block has spans of a trace, but cannot read them.

use std::sync::Arc;

use spandrel_model::ids::{ShardId, SpanId, TenantId, UnixNanos};
use spandrel_model::search::SearchFilter;
use spandrel_runtime::Clock;
use spandrel_storage::block::{BlockOptions, BlockStore};
use spandrel_storage::disk::SimulatedDisk;

use crate::query_test::cluster::support::members::{Cluster, stop_all};
use crate::query_test::cluster::support::{Sent, pass, span, trace_id};

fn both_spans() -> [Sent; 2] {
    [span(1, 1, 0), span(1, 2, 1)]
}

/// How many span ids and whole spans of trace 1 can be read; `None` if its fragment or its summary cannot.
fn readable(blocks: &BlockStore, shard: ShardId) -> Option<(usize, usize)> {
    let fragments = blocks.fragments(&TenantId::default(), shard, trace_id(1));
    let (fragments, mut spans) = (fragments.ok()?, 0);
    blocks.newest_summary(&fragments).ok()??;
    let mut ids = Vec::new();
    blocks
        .visit_span_ids(&fragments, &mut |_, read| ids = read)
        .ok()?;
    let visited = blocks.visit_all(&fragments, &mut |_, _, _, _| spans += 1);
    visited.ok().map(|()| (ids.len(), spans))
}

/// A cluster whose stopped node can read only so many ids of the two spans of trace 1 and none of their bytes, and the time at
/// which these were sent.
async fn with_damaged_page(readable_ids: usize) -> (Cluster, UnixNanos) {
    let (mut cluster, tenant) = (Cluster::new(), TenantId::default());
    let disk = SimulatedDisk::new(1);
    cluster.replication = 1;
    cluster.disks.insert(1, disk.clone());
    let node = cluster.test_node(cluster.found().await);
    let sent_at = cluster.clock.now();
    node.send(&tenant, &both_spans()).await;
    pass(60).await;
    node.flush().await;
    let storage = &node.node.shared.storage;
    let router = storage.router;
    let shard = router.shard(router.hash(router.tenant_seed(&tenant), trace_id(1)));
    let bucket = storage.blocks.buckets().unwrap()[0].bucket;
    node.node.stop().await;

    let (dir, sound) = (cluster.data_dir(1).join("blocks"), disk.image());
    let path = dir.join(format!("bucket-{}.block", bucket.0));
    let damages = |at: &u64| {
        disk.restore(&sound);
        assert!(disk.flip(&path, *at, 1));
        let damaged = disk.image();
        let blocks = BlockStore::open(Arc::new(disk.clone()), &dir, BlockOptions::default());
        let left = readable(&blocks.unwrap(), shard);
        disk.restore(&damaged);
        left == Some((readable_ids, 0))
    };
    let mut offsets = (4_096..disk.len_of(&path).unwrap()).step_by(13);
    assert!(offsets.find(damages).is_some());
    (cluster, sent_at)
}

/// The span count that a search shows after the damaged spans came again.
async fn span_count_after_repeat(readable_ids: usize) -> u32 {
    let ((cluster, sent_at), tenant) = (with_damaged_page(readable_ids).await, TenantId::default());
    let node = cluster.test_node(cluster.restart(1).await);
    pass(10).await;
    let before_ms = cluster.clock.now().since(sent_at) / UnixNanos::PER_MILLI;
    let again = both_spans().map(|span| Sent { before_ms, ..span });
    node.send(&tenant, &again).await;
    pass(60).await;
    node.flush().await;
    let request = node.request(&tenant, SearchFilter::default());
    let found = node.node.query().search(request).await.unwrap().traces;
    node.node.stop().await;
    assert_eq!(found.len(), 1);
    found[0].span_count
}

#[tokio::test(start_paused = true)]
async fn repeated_spans_count_once_if_their_ids_are_damaged() {
    assert_eq!(span_count_after_repeat(0).await, 2);
}

#[tokio::test(start_paused = true)]
async fn repeated_spans_count_once_if_their_other_bytes_are_damaged() {
    assert_eq!(span_count_after_repeat(2).await, 2);
}

#[tokio::test(start_paused = true)]
async fn another_node_gets_a_late_span_and_is_told_of_the_damage() {
    let ((cluster, _), tenant) = (with_damaged_page(2).await, TenantId::default());
    let holder = cluster.test_node(cluster.restart(1).await);
    pass(10).await;
    let other = cluster.test_node(cluster.join(2).await);
    let lookup = other.node.query().trace(&tenant, trace_id(1)).await;
    assert!(lookup.is_err_and(|error| error.message.contains("node repair")));

    holder.send(&tenant, &[span(1, 3, 1)]).await;
    let missing = other.find(&tenant, 1).await.unwrap().missing;
    assert!(
        missing
            .iter()
            .any(|part| part.reason.contains("node repair"))
    );
    assert!(other.spans(&tenant, 1).await.contains(&SpanId([3; 8])));
    stop_all([holder.node, other.node]).await;
}
