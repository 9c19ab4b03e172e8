//! All replicas store a late span in the same hour. Where stored blocks differ in that, a copy must not lose it between two hours.

use std::sync::Arc;

use spandrel_model::ids::{Bucket, NodeId, TenantId};
use spandrel_model::settings::Replication;
use spandrel_runtime::Clock;
use spandrel_storage::block::{BlockOptions, BlockStore, PagePlace};
use spandrel_storage::disk::RealDisk;

use crate::support::cold::{move_now, try_move, turn_on};
use crate::support::members::{Cluster, stop_all};
use crate::support::{HOUR, TestNode, apply, pass, span, trace_id};

const TRACES: std::ops::Range<u8> = 1..40;

pub(super) fn open_blocks(cluster: &Cluster, node: u64) -> BlockStore {
    let dir = cluster.data_dir(node).join("blocks");
    BlockStore::open(Arc::new(RealDisk), &dir, BlockOptions::default()).unwrap()
}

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
    // Only this node writes the pages of the shards that it follows before the late spans come in the next hour.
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
        let blocks = open_blocks(&cluster, node);
        for id in TRACES.map(trace_id) {
            let shard = router.shard(router.hash(router.tenant_seed(&tenant), id));
            let fragments = blocks.fragments(&tenant, shard, id).unwrap();
            let stored = Vec::from_iter(fragments.iter().map(|one| (one.bucket.0, one.rows)));
            assert_eq!(stored, [(first + 1, 1), (first, 1)], "node {node}, {id}");
        }
    }
}

/// Stores traces with a late span in the next hour, and returns the first hour.
async fn store_in_two_hours(cluster: &Cluster, nodes: &[TestNode]) -> Bucket {
    pass(20).await;
    let clock = &cluster.clock;
    clock.jump(HOUR - HOUR / 30 - clock.now().0 % HOUR);
    let first = Bucket::containing(clock.now(), HOUR);
    for (id, parent, seconds) in [(1, 0, 130), (2, 1, 15)] {
        let spans = Vec::from_iter(TRACES.map(|trace| span(trace, id, parent)));
        nodes[0].send(&TenantId::default(), &spans).await;
        pass(seconds).await;
        for node in nodes {
            node.flush().await;
        }
    }
    first
}

/// The same on three nodes, which it stops. The nodes `early` then have the late span in the first hour, where a block may have it if
/// the trace still waits for its page.
async fn store_differently(cluster: &Cluster, early: &[u64]) -> u32 {
    let nodes = cluster.three().await.map(|node| cluster.test_node(node));
    let first = store_in_two_hours(cluster, &nodes).await;
    stop_all(nodes.map(|one| one.node)).await;

    for node in early {
        let (blocks, second) = (open_blocks(cluster, *node), Bucket(first.0 + 1));
        let mut after = Some(PagePlace::default());
        while let Some(place) = after.filter(|_| blocks.block(second).unwrap().is_some()) {
            let part = blocks.export(second, &|_| true, NodeId(9), place).unwrap();
            let mut write = part.write.unwrap();
            write.bucket = first;
            write.summaries.iter_mut().for_each(|it| it.bucket = first);
            blocks.commit(&write).unwrap();
            after = part.next;
        }
        blocks.remove(&|bucket, _| bucket == second).unwrap();
    }
    first.0
}

async fn restart_all(cluster: &Cluster) -> [TestNode; 3] {
    let nodes = tokio::join!(cluster.restart(1), cluster.restart(2), cluster.restart(3));
    <[_; 3]>::from(nodes).map(|node| cluster.test_node(node))
}

async fn assert_has_late_spans(node: &TestNode, case: &str) {
    for trace in TRACES {
        let spans = node.spans_alone(&TenantId::default(), trace).await;
        assert_eq!(spans.len(), 2, "{case}, trace {trace}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_lost_block_comes_back_with_the_spans_that_other_holders_have_in_the_other_hour() {
    for (early, lost) in [(&[3][..], 0), (&[1, 2], 1)] {
        let cluster = Cluster::new();
        let lost = store_differently(&cluster, early).await + lost;
        let file = format!("blocks/bucket-{lost}.block");
        std::fs::remove_file(cluster.data_dir(3).join(file)).unwrap();

        let nodes = restart_all(&cluster).await;
        pass(60).await;

        assert_has_late_spans(&nodes[2], &format!("early on {early:?}")).await;
        stop_all(nodes.map(|one| one.node)).await;
    }
}

/// Damages the magic numbers of some pages in a block, which are counted by their places in its file.
fn damage_block(cluster: &Cluster, node: u64, bucket: u32, is_hit: impl Fn(u64) -> bool) {
    let file = format!("blocks/bucket-{bucket}.block");
    let path = cluster.data_dir(node).join(file);
    let mut bytes = std::fs::read(&path).unwrap();
    let pages = Vec::from_iter((0..bytes.len()).filter(|at| bytes[*at..].starts_with(b"SPPG")));
    assert!(!pages.is_empty());
    for (number, at) in (0..).zip(pages) {
        bytes[at] ^= u8::from(is_hit(number));
    }
    std::fs::write(path, bytes).unwrap();
}

#[tokio::test(start_paused = true)]
async fn a_copy_turns_to_the_holder_that_gives_both_hours() {
    for damaged in [1, 2] {
        let cluster = Cluster::new();
        let first = store_differently(&cluster, &[3]).await;
        let file = format!("blocks/bucket-{first}.block");
        std::fs::remove_file(cluster.data_dir(3).join(file)).unwrap();
        damage_block(&cluster, damaged, first + 1, |_| true);

        let nodes = restart_all(&cluster).await;
        pass(200).await;

        assert_has_late_spans(&nodes[2], &format!("damage on {damaged}")).await;
        stop_all(nodes.map(|one| one.node)).await;
    }
}

/// No replica could archive its block, and none compared it any more.
#[tokio::test(start_paused = true)]
async fn replicas_with_different_damage_mend_an_hour_that_has_moved() {
    let (cluster, tenant) = (Cluster::new(), TenantId::default());
    let nodes = cluster.three().await.map(|node| cluster.test_node(node));
    pass(60).await;
    let hour = Bucket::containing(cluster.clock.now(), HOUR).0;
    for trace in 1..=3 {
        nodes[0].send(&tenant, &[span(trace, 1, 0)]).await;
        pass(15).await;
        for node in &nodes {
            node.flush().await;
        }
    }
    stop_all(nodes.map(|one| one.node)).await;
    for node in 1..=3 {
        damage_block(&cluster, node, hour, |page| page + 1 == node);
    }
    let nodes = restart_all(&cluster).await;
    pass(20).await;
    turn_on(&nodes[0].node).await;
    assert!(try_move(&nodes[0].node).await.error.is_some());

    cluster.clock.jump(2 * HOUR);
    pass(60).await;
    for node in &nodes {
        node.node.admin().repair().await.unwrap();
    }
    pass(300).await;

    move_now(&nodes[0].node).await;
    for trace in 1..=3 {
        assert_eq!(nodes[0].spans_alone(&tenant, trace).await.len(), 1);
    }
    stop_all(nodes.map(|one| one.node)).await;
}

#[tokio::test(start_paused = true)]
async fn a_further_replica_gets_the_spans_that_holders_have_in_different_hours() {
    for early in 1..=3 {
        let cluster = Cluster {
            replication: 2,
            ..Cluster::new()
        };
        store_differently(&cluster, &[early]).await;
        let nodes = restart_all(&cluster).await;
        pass(60).await;

        apply::<Replication>(&nodes[0].node, "3").await.unwrap();
        pass(120).await;

        for node in &nodes {
            assert_has_late_spans(node, &format!("early on {early}")).await;
        }
        stop_all(nodes.map(|one| one.node)).await;
    }
}

#[tokio::test(start_paused = true)]
async fn an_hour_is_copied_although_its_only_holder_has_lost_the_hour_before() {
    let cluster = Cluster::new();
    let node = cluster.test_node(cluster.found().await);
    let first = store_in_two_hours(&cluster, std::slice::from_ref(&node)).await;
    let file = format!("blocks/bucket-{}.block", first.0);
    std::fs::remove_file(cluster.data_dir(1).join(file)).unwrap();
    pass(10).await;

    let joined = cluster.join(2).await;
    pass(400).await;

    let state = joined.cluster();
    let has_all = |bucket| state.holders[&bucket].values().all(|it| it.len() == 2);
    assert!(!has_all(first) && has_all(Bucket(first.0 + 1)));
    stop_all([node.node, joined]).await;
}
