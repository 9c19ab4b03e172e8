//! Accidents with whole machines: a stop of all nodes, lost disks, clones and snapshots.

use std::ops::Range;
use std::sync::Arc;

use spandrel_actors::Node;
use spandrel_actors::membership::NodeStart;
use spandrel_model::ids::{NodeId, TenantId};
use spandrel_model::search::SearchFilter;
use spandrel_runtime::Env;
use spandrel_storage::disk::{DiskImage, SimulatedDisk};

use crate::support::members::{Cluster, address, join_at, stop_all, until};
use crate::support::{TestNode, pass, span};

/// A cluster at rest that has the traces 1 to 12.
pub(super) async fn running<const N: usize>(replication: u8) -> (Cluster, [TestNode; N]) {
    let disks = (1..=N as u64).map(|number| (number, SimulatedDisk::new(number)));
    let cluster = Cluster {
        replication,
        disks: disks.collect(),
        ..Cluster::new()
    };
    let mut nodes = vec![cluster.test_node(cluster.found().await)];
    for number in 2..=N as u64 {
        nodes.push(cluster.test_node(cluster.join(number).await));
    }
    settle(&nodes[0]).await;
    send(&nodes[0], 1..13).await;
    (cluster, nodes.try_into().ok().unwrap())
}

pub(super) async fn settle(asked: &TestNode) {
    pass(8).await;
    until(&asked.node, |view| {
        view.lacking.is_empty() && view.lacking_copies == 0
    })
    .await;
}

pub(super) async fn send(node: &TestNode, traces: Range<u8>) {
    let spans: Vec<_> = traces.map(|trace| span(trace, 1, 0)).collect();
    node.send(&TenantId::default(), &spans).await;
}

/// The number of traces in a complete search.
pub(super) async fn found(node: &TestNode) -> usize {
    node.search(&TenantId::default(), SearchFilter::default())
        .await
        .len()
}

fn give_disk(cluster: &mut Cluster, number: u64, image: &DiskImage) {
    let disk = SimulatedDisk::new(number);
    disk.restore(image);
    cluster.disks.insert(number, disk);
}

/// Each node that stopped left the in-sync sets, so all shards waited for the disk of the last one.
#[tokio::test(start_paused = true)]
async fn the_disk_of_the_node_that_stopped_last_may_be_lost() {
    for replication in [2, 3] {
        let (cluster, nodes) = running::<3>(replication).await;
        stop_all(nodes.into_iter().rev().map(|one| one.node)).await;

        let (second, third) = tokio::join!(cluster.restart(2), cluster.restart(3));
        let second = cluster.test_node(second);
        pass(5).await;
        send(&second, 13..25).await;
        for trace in 1..25 {
            assert_eq!(second.spans(&TenantId::default(), trace).await.len(), 1);
        }
        stop_all([second.node, third]).await;
    }
}

/// Neither node could be removed, because a shard named both and had no primary to change that.
#[tokio::test(start_paused = true)]
async fn two_lost_disks_are_given_up_one_after_the_other() {
    for primary_goes_first in [true, false] {
        let (cluster, nodes) = running::<5>(2).await;
        let record = nodes[0].node.cluster().shard_map[0].clone();
        let mut lost = record.isr;
        lost.sort_by_key(|node| (*node == record.primary) != primary_goes_first);
        for node in &lost {
            cluster.network.cut_off(&address(node.0));
        }
        let asked = nodes
            .iter()
            .find(|one| !lost.contains(&one.node.settings().node()))
            .unwrap();
        pass(5).await;

        let admin = asked.node.admin();
        for node in &lost {
            assert!(
                admin
                    .cluster()
                    .await
                    .lacking
                    .iter()
                    .any(|lack| lack.copies == 0)
            );
            let refused = admin.remove_node(*node, false).await.unwrap_err();
            assert!(refused.message.contains("the newest spans of"), "{refused}");
            admin.remove_node(*node, true).await.unwrap();
        }

        settle(asked).await;
        send(asked, 13..45).await;
        let request = asked.request(&TenantId::default(), SearchFilter::default());
        let answer = asked.node.query().search(request).await.unwrap();
        assert!(answer.traces.len() >= 32 && !answer.receipt.is_complete());
        for part in &answer.receipt.missing {
            assert!(lost.contains(&part.node) && part.reason.contains("was removed"));
        }
        stop_all(nodes.map(|one| one.node)).await;
    }
}

/// The clone took the sessions and the shards of the original, without the spans that had arrived since.
#[tokio::test(start_paused = true)]
async fn a_clone_is_refused_but_a_node_may_move_to_another_address() {
    let (mut cluster, [first, second, third]) = running(3).await;
    let disk = cluster.disks[&3].clone();
    give_disk(&mut cluster, 3, &disk.image());
    let start_elsewhere = |disk: &SimulatedDisk, start| {
        let mut options = cluster.options(3, start);
        options.addresses.link = address(9);
        let env = Env {
            disk: Arc::new(disk.clone()),
            ..cluster.environment(9)
        };
        Node::start(options, env)
    };
    let before = first.node.cluster().nodes.clone();
    for start in [NodeStart::Found, join_at(&[1])] {
        let refused = start_elsewhere(&cluster.disks[&3], start)
            .await
            .err()
            .unwrap();
        assert!(
            refused.reason.contains("node 3 is running at node-3"),
            "{refused}"
        );
    }
    assert_eq!(first.node.cluster().nodes, before);

    third.node.stop().await;
    let moved = cluster.test_node(start_elsewhere(&disk, NodeStart::Found).await.unwrap());
    settle(&first).await;
    assert_eq!(found(&moved).await, 12);
    stop_all([first.node, second.node, moved.node]).await;
}

/// The snapshot went on as the primary, and made its followers discard the spans that it lacked.
#[tokio::test(start_paused = true)]
async fn a_young_snapshot_catches_up_before_it_leads() {
    let (mut cluster, nodes) = running::<3>(3).await;
    let NodeId(primary) = nodes[0].node.cluster().shard_map[0].primary;
    let image = cluster.disks[&primary].image();
    send(&nodes[0], 13..45).await;

    // when all nodes end without a failover, and one of them starts from the snapshot
    (1..=3).for_each(|number| cluster.network.cut_off(&address(number)));
    stop_all(nodes.map(|one| one.node)).await;
    (1..=3).for_each(|number| cluster.network.heal(&address(number)));
    give_disk(&mut cluster, primary, &image);
    let nodes = tokio::join!(cluster.restart(1), cluster.restart(2), cluster.restart(3));

    let nodes = <[Node; 3]>::from(nodes).map(|node| cluster.test_node(node));
    settle(&nodes[0]).await;
    for node in &nodes {
        assert_eq!(found(node).await, 44);
    }
    stop_all(nodes.map(|one| one.node)).await;
}
