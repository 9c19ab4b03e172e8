//! All replicas store a late span in the same hour, because a copy takes each hour from any of its holders.

use std::sync::Arc;

use spandrel_model::ids::{Bucket, TenantId};
use spandrel_runtime::Clock;
use spandrel_storage::block::{BlockOptions, BlockStore};
use spandrel_storage::disk::RealDisk;

use crate::support::members::{Cluster, stop_all};
use crate::support::{HOUR, pass, span, trace_id};

const TRACES: std::ops::Range<u8> = 1..40;

#[tokio::test(start_paused = true)]
async fn a_late_span_is_in_the_hour_of_its_receipt_whenever_pages_are_written() {
    let (cluster, tenant) = (Cluster::new(), TenantId::default());
    let nodes = cluster.three().await.map(|node| cluster.test_node(node));
    let router = nodes[0].node.cluster().router().unwrap();
    pass(20).await;
    let clock = &cluster.clock;
    clock.jump(HOUR - HOUR / 30 - clock.now().0 % HOUR);
    let first = Bucket::containing(clock.now(), HOUR).0;
    let roots = Vec::from_iter(TRACES.map(|trace| span(trace, 1, 0)));
    nodes[0].send(&tenant, &roots).await;
    pass(130).await;
    // Of the shards that it follows, only this node has its pages before the late spans come in the next hour.
    nodes[0].flush().await;
    // New traces share the records of the late spans, and the job that writes their pages.
    let mut late = Vec::from_iter(TRACES.map(|trace| span(trace, 2, 1)));
    late.extend((TRACES.end..120).map(|trace| span(trace, 1, 0)));
    nodes[0].send(&tenant, &late).await;
    pass(15).await;
    for node in &nodes {
        node.flush().await;
    }
    stop_all(nodes.map(|one| one.node)).await;

    for node in 1..=3 {
        let dir = cluster.data_dir(node).join("blocks");
        let blocks = BlockStore::open(Arc::new(RealDisk), &dir, BlockOptions::default()).unwrap();
        for id in TRACES.map(trace_id) {
            let shard = router.shard(router.hash(router.tenant_seed(&tenant), id));
            let fragments = blocks.fragments(&tenant, shard, id).unwrap();
            let stored = Vec::from_iter(fragments.iter().map(|one| (one.bucket.0, one.rows)));
            assert_eq!(stored, [(first + 1, 1), (first, 1)], "node {node}, {id}");
        }
    }
}
