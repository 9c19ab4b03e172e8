//! A node whose disk fills up gives its shards away. Spans are refused only if no other node can take over.

use std::path::Path;

use spandrel_actors::Node;
use spandrel_model::cluster::{ClusterView, NodeUse};
use spandrel_model::error::ErrorClass;
use spandrel_model::ids::{NodeId, TenantId};
use spandrel_model::policy::DEFAULT_POLICY;
use spandrel_model::settings::{ClusterSetting, PolicyFile};
use spandrel_model::tenancy::Author;
use spandrel_storage::disk::{Disk, SimulatedDisk};

use crate::flows::{stored, value};
use crate::retention::noise;
use crate::support::flows::{failed, healthy};
use crate::support::members::{Cluster, RESERVE_BYTES, state_of_node, stop_all, until};
use crate::support::{HOUR, Sent, TestNode, pass, span};

/// Bytes on the disk that do not belong to the node.
const OTHERS_BYTES: usize = 64 << 20;

/// Shards that a node leads, follows or joins.
fn shards(view: &ClusterView, node: u64) -> u32 {
    let mut nodes = view.nodes.iter();
    let node = nodes.find(|one| one.node == NodeId(node)).unwrap();
    node.primary_shards + node.in_sync_shards + node.filling_shards
}

/// Sets the free space of a disk.
fn leave(disk: &SimulatedDisk, free: u64) {
    disk.set_capacity(disk.used_bytes() + free);
}

fn cluster(replication: u8, with_own_disk: u64) -> Cluster {
    let mut cluster = Cluster::new();
    cluster.replication = replication;
    let disk = SimulatedDisk::new(with_own_disk);
    // Other files take most of the disk, because an empty small disk always has enough room.
    let others = vec![1; OTHERS_BYTES];
    disk.write_atomically(Path::new("/others"), &others)
        .unwrap();
    cluster.disks.insert(with_own_disk, disk);
    cluster
}

fn testing(cluster: &Cluster, node: Node) -> TestNode {
    cluster.test_node(node)
}

async fn check_takeover(replication: u8) {
    let cluster = cluster(replication, 3);
    let disk = &cluster.disks[&3];
    let nodes = cluster.three().await.map(|node| testing(&cluster, node));
    let first = &nodes[0].node;
    until(first, |view| view.lacking.is_empty() && shards(view, 3) > 0).await;
    let tenant = TenantId::default();
    let mut traces = 1..=u8::MAX;

    // The reserve is reached while spans arrive, also at that node: all are accepted, and the node loses its shards.
    leave(disk, RESERVE_BYTES / 4 * 3);
    while shards(&first.admin().cluster().await, 3) > 0 {
        let trace = traces.next().unwrap();
        nodes[usize::from(trace) % 3]
            .send(&tenant, &[span(trace, 1, 0)])
            .await;
        pass(1).await;
    }
    let view = first.admin().cluster().await;
    assert_eq!(state_of_node(&view, 3), Some(NodeUse::Full));

    // Half of the reserve is used: the node accepts no spans, and forwards those that it receives.
    leave(disk, RESERVE_BYTES / 4);
    pass(2).await;
    assert_eq!(nodes[2].node.admin().status().await.pressure, 4);
    let trace = traces.next().unwrap();
    nodes[2].send(&tenant, &[span(trace, 1, 0)]).await;

    // A little more free space changes nothing; much more does.
    leave(disk, RESERVE_BYTES / 4 * 7);
    pass(5).await;
    assert_eq!(shards(&first.admin().cluster().await, 3), 0);
    leave(disk, RESERVE_BYTES * 3);
    until(first, |view| {
        state_of_node(view, 3) == Some(NodeUse::Up)
            && shards(view, 3) > 0
            && view.lacking.is_empty()
    })
    .await;
    for trace in 1..traces.next().unwrap() {
        let spans = nodes[1].spans(&tenant, trace).await;
        assert_eq!(spans.len(), 1, "trace {trace}");
    }
    stop_all(nodes.map(|node| node.node)).await;
}

#[tokio::test(start_paused = true)]
async fn two_nodes_take_over_from_a_full_one() {
    check_takeover(2).await;
}

/// One of three replicas is given up, as if its node were down.
#[tokio::test(start_paused = true)]
async fn a_cluster_gives_up_the_third_replica_on_a_full_disk() {
    check_takeover(3).await;
}

#[tokio::test(start_paused = true)]
async fn spans_are_refused_at_the_reserve_if_no_node_can_take_over() {
    let cluster = cluster(2, 2);
    let disk = &cluster.disks[&2];
    let nodes = [cluster.found().await, cluster.join(2).await];
    let nodes = nodes.map(|node| testing(&cluster, node));
    until(&nodes[0].node, |view| view.lacking.is_empty()).await;
    let tenant = TenantId::default();

    // Above the reserve no span is refused, and the node keeps its shards: otherwise there would be one replica.
    leave(disk, RESERVE_BYTES / 4 * 5);
    pass(5).await;
    let mut traces = 1..=u8::MAX;
    let mut next = || traces.next().unwrap();
    nodes[0].send(&tenant, &[span(next(), 1, 0)]).await;
    assert!(nodes[0].node.admin().cluster().await.lacking.is_empty());

    leave(disk, RESERVE_BYTES / 4 * 3);
    pass(2).await;
    // Each primary learns of it from the next response of its follower.
    for node in &nodes {
        let _ = node.try_send(&tenant, &[span(next(), 1, 0)]).await;
    }
    for node in &nodes {
        for _ in 0..8 {
            let error = node.try_send(&tenant, &[span(next(), 1, 0)]).await;
            let error = error.unwrap_err();
            assert_eq!(
                (error.class, error.code),
                (ErrorClass::Unavailable, "disk_reserve")
            );
            assert!(error.retry_after_ms.is_some() && error.message.contains("`default`"));
        }
    }
    leave(disk, RESERVE_BYTES * 3);
    // A follower's report is valid for three seconds.
    pass(4).await;
    for node in &nodes {
        node.send(&tenant, &[span(next(), 1, 0)]).await;
    }
    stop_all(nodes.map(|node| node.node)).await;
}

/// The default policy filled the disk with healthy traces, and then failed traces were refused too.
#[tokio::test(start_paused = true)]
async fn the_default_policy_is_thinned_while_the_retention_does_not_fit_a_disk() {
    let mut cluster = cluster(2, 2);
    cluster.disks.insert(1, SimulatedDisk::new(1));
    cluster.disks[&1].set_capacity(1 << 30);
    let (disk, tenant) = (&cluster.disks[&2], TenantId::default());
    let first = cluster.test_node(cluster.found().await);
    let second = cluster.join(2).await;
    until(&first.node, |view| view.lacking.is_empty()).await;
    let next_round = async |node: &TestNode| {
        cluster.clock.jump(HOUR / 3);
        pass(3).await;
        node.node.admin().cluster().await.disk_shortage
    };
    leave(disk, RESERVE_BYTES * 2);
    assert_eq!(next_round(&first).await, None, "other files fill the disk");

    // An hour has over 500 KB, and 16 MB are left for a week.
    let spans = Vec::from_iter((1..=20).map(|id| Sent {
        service: "large",
        note: noise(u64::from(id)),
        ..span(1, id, 0)
    }));
    first.send(&tenant, &spans).await;
    pass(15).await;
    first.flush().await;
    second.admin().flush().await.unwrap();
    pass(2).await;
    leave(disk, RESERVE_BYTES * 2);
    let warning = next_round(&first).await.unwrap();
    assert_eq!(
        (warning.thinning.node, warning.is_thinned),
        (NodeId(2), false)
    );
    first
        .send_stages(&tenant, (1..=100).map(|number| healthy(number, &[])))
        .await;
    pass(15).await;
    assert_eq!(stored(&first, "shop").await, 100.0, "all is kept as before");

    let policy = PolicyFile::parse(DEFAULT_POLICY).unwrap();
    first
        .node
        .admin()
        .set(&Author::default(), &policy)
        .await
        .unwrap();
    stop_all([first.node, second]).await;
    let (first, second) = tokio::join!(cluster.restart(1), cluster.restart(2));
    let first = cluster.test_node(first);
    until(&first.node, |view| {
        view.leader.is_some() && view.lacking.is_empty()
    })
    .await;
    pass(5).await;
    let shortage = first.node.admin().cluster().await.disk_shortage.unwrap();
    assert!(shortage.is_thinned && shortage.thinning == warning.thinning);
    let stages = (101..=520).map(|number| match number {
        ..=500 => healthy(number, &[]),
        _ => failed(number, &[]),
    });
    first.send_stages(&tenant, stages).await;
    pass(15).await;
    assert_eq!(stored(&first, "mail").await, 20.0);
    let kept = stored(&first, "shop").await - 100.0;
    let weights = value(
        &first,
        "{ resource.service.name = \"shop\" } | count_over_time()",
    )
    .await;
    let expected = 100.0 + kept / shortage.thinning.share();
    assert!((1.0..200.0).contains(&kept), "{kept} of 400");
    assert!(
        (weights / expected - 1.0).abs() < 0.02,
        "{weights} for {expected}"
    );

    leave(disk, disk.used_bytes() * 2);
    assert_eq!(next_round(&first).await, None, "the disk was enlarged");
    stop_all([first.node, second]).await;
}
