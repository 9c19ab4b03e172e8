//! Nodes that had all moved dialled each other's old addresses for ever, and no majority could record the new ones.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use spandrel_actors::{Node, StartError};
use spandrel_runtime::Env;
use spandrel_storage::disk::SimulatedDisk;

use super::outages::{found, running, send, settle};
use crate::support::members::{Cluster, address, join_at, stop_all};
use crate::support::{TestNode, pass};

/// Runs `node join` for a node's directory on this disk, at the address `at`.
async fn join(
    cluster: &Cluster,
    (number, disk): (u64, &SimulatedDisk),
    at: u64,
    named: &[u64],
) -> Result<Node, StartError> {
    let mut options = cluster.options(number, join_at(named));
    options.addresses.link = address(at);
    let env = Env {
        disk: Arc::new(disk.clone()),
        ..cluster.environment(at)
    };
    let started = tokio::time::timeout(Duration::from_secs(300), Node::start(options, env));
    started.await.expect("in time")
}

/// Stops all nodes, and starts each at its place, `apart` seconds after the one before. Each is given all places.
async fn move_all(
    cluster: &Cluster,
    nodes: impl IntoIterator<Item = TestNode>,
    places: &[u64],
    apart: u64,
) -> Vec<TestNode> {
    stop_all(nodes.into_iter().map(|one| one.node)).await;
    let starts = (1..).zip(places).map(async |(number, at)| {
        pass(apart * (number - 1)).await;
        let node = join(cluster, (number, &cluster.disks[&number]), *at, places);
        cluster.test_node(node.await.unwrap())
    });
    let nodes = join_all(starts).await;
    settle(&nodes[0]).await;
    nodes
}

async fn check_move<const N: usize>(places: [u64; N], apart: u64) {
    let (cluster, nodes) = running::<N>(3).await;
    let nodes = move_all(&cluster, nodes, &places, apart).await;
    send(&nodes[N - 1], 13..25).await;
    pass(1).await;
    for node in &nodes {
        let state = node.node.cluster();
        let links = state.nodes.values().map(|one| one.addresses.link.clone());
        assert_eq!(Vec::from_iter(links), places.map(address));
        assert_eq!(found(node).await, 24);
    }
    stop_all(nodes.into_iter().map(|one| one.node)).await;
}

#[tokio::test(start_paused = true)]
async fn all_nodes_return_at_new_addresses() {
    check_move([11], 0).await;
    check_move([11, 12], 0).await;
    check_move([11, 12, 13], 0).await;
    check_move([11, 12, 13, 14, 15], 0).await;
}

#[tokio::test(start_paused = true)]
async fn some_nodes_keep_or_swap_their_addresses() {
    for places in [[1, 2, 13], [1, 12, 13], [2, 1, 3], [2, 3, 1]] {
        check_move(places, 0).await;
    }
}

#[tokio::test(start_paused = true)]
async fn moved_nodes_may_start_a_minute_apart() {
    check_move([11, 12, 13], 60).await;
}

/// The copy knows only addresses at which nobody answers any more, and has as many starts as the original.
#[tokio::test(start_paused = true)]
async fn a_copy_from_before_the_move_is_refused() {
    let (cluster, nodes) = running::<3>(3).await;
    let image = cluster.disks[&3].image();
    let nodes = move_all(&cluster, nodes, &[11, 12, 13], 0).await;
    let before = nodes[0].node.cluster();

    // when the copy reaches the cluster at once, or only while it waits
    for unreachable_for in [0, 10] {
        let copy = SimulatedDisk::new(9);
        copy.restore(&image);
        cluster.network.cut_off(&address(19));
        let heal = async {
            if unreachable_for > 0 {
                pass(unreachable_for).await;
            }
            cluster.network.heal(&address(19));
        };
        let ((), started) = tokio::join!(biased; heal, join(&cluster, (3, &copy), 19, &[11]));
        let refused = started.err().unwrap();
        let told = "node 3 is running at node-13";
        assert!(refused.reason.contains(told), "{refused}");
    }

    let after = nodes[0].node.cluster();
    assert_eq!((&after.nodes, after.epoch), (&before.nodes, before.epoch));
    assert_eq!(found(&nodes[2]).await, 12);
    stop_all(nodes.into_iter().map(|one| one.node)).await;
}

/// Such a copy knows no other node to ask, and would elect itself.
#[tokio::test(start_paused = true)]
async fn a_copy_of_the_founder_from_before_the_first_join_is_refused() {
    let (cluster, [first]) = running::<1>(3).await;
    let copy = SimulatedDisk::new(9);
    copy.restore(&cluster.disks[&1].image());
    let second = cluster.join(2).await;
    settle(&first).await;

    let refused = join(&cluster, (1, &copy), 19, &[2]).await.err().unwrap();
    assert!(refused.reason.contains("node 1 is running"), "{refused}");
    stop_all([first.node, second]).await;
}
