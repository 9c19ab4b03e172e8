//! Late spans reach a trace whose block is damaged.

use std::sync::Arc;

use spandrel_actors::Node;
use spandrel_actors::membership::NodeStart;
use spandrel_model::ids::{TenantId, UnixNanos};
use spandrel_runtime::Clock;
use spandrel_storage::block::{BlockOptions, BlockStore};
use spandrel_storage::disk::SimulatedDisk;

use super::request;
use crate::support::members::Cluster;
use crate::support::{Sent, pass, span, trace_id};

/// Only its summary tells that the trace starts in the range.
#[tokio::test(start_paused = true)]
async fn a_search_that_cannot_read_the_start_of_a_trace_says_so() {
    let (mut cluster, tenant, disk) = (Cluster::new(), TenantId::default(), SimulatedDisk::new(1));
    cluster.disks.insert(1, disk.clone());
    let start = async || {
        let node = Node::start(cluster.options(1, NodeStart::Found), cluster.environment(1));
        cluster.test_node(node.await.unwrap())
    };
    let node = start().await;
    let router = node.node.cluster().router().unwrap();
    let shard = router.shard(router.hash(router.tenant_seed(&tenant), trace_id(1)));
    node.send(&tenant, &[span(1, 1, 0)]).await;
    let to = cluster.clock.now().minus(30 * UnixNanos::PER_SECOND);
    pass(15).await;
    node.flush().await;
    let earliest = Sent {
        before_ms: 60_000,
        ..span(1, 2, 1)
    };
    node.send(&tenant, &[earliest]).await;
    pass(15).await;
    node.flush().await;
    node.node.stop().await;

    let (dir, intact) = (cluster.data_dir(1).join("blocks"), disk.image());
    let open = || {
        let options = BlockOptions {
            boot: 80,
            ..BlockOptions::default()
        };
        BlockStore::open(Arc::new(disk.clone()), &dir, options).unwrap()
    };
    disk.restore(&intact);
    let path = dir.join(format!(
        "bucket-{}.block",
        open().buckets().unwrap()[0].bucket.0
    ));
    let damages_summary = |at: &u64| {
        disk.restore(&intact);
        assert!(disk.flip(&path, *at, 1));
        let (rotten, blocks) = (disk.image(), open());
        let is_damaged = blocks
            .fragments(&tenant, shard, trace_id(1))
            .is_ok_and(|fragments| blocks.newest_summary(&fragments).is_err());
        drop(blocks);
        disk.restore(&rotten);
        is_damaged
    };
    // The few rows of a table are at the beginning of its page.
    let pages = (4_096..disk.len_of(&path).unwrap()).step_by(4_096);
    let mut places = pages.flat_map(|page| (page..page + 400).step_by(48));
    assert!(places.any(|at| damages_summary(&at)));

    let node = start().await;
    pass(15).await;
    let job = Sent {
        service: "pay",
        ..span(1, 3, 1)
    };
    node.send(&tenant, &[job]).await;
    let mut earlier = request(&node, "{ resource.service.name = `pay` }");
    earlier.filter.to = to;
    let answer = node.node.query().search(earlier).await.unwrap();
    assert!(answer.traces.len() == 1 || !answer.receipt.is_complete());
    node.node.stop().await;
}
