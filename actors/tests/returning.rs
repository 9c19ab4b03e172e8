//! Nodes that return: after a stop, a partition or a crash, and from an image of their directory.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use crate::support::counts::Counts;
use crate::support::members::{
    Cluster, PATIENCE_S, address, join_at, move_shards, same_state, set_shards, state_of_node,
    stop_all, until, voters,
};
use crate::support::{ERRORS_ONLY, apply, pass, span};
use spandrel_actors::membership::NodeStart;
use spandrel_actors::{Node, NodeOptions};
use spandrel_model::cluster::NodeUse;
use spandrel_model::ids::{NodeId, TenantId};
use spandrel_model::settings::PolicyFile;
use spandrel_raft::ClusterState;
use spandrel_raft::state::ShardRecord;
use spandrel_runtime::{Env, StartPhase};
use spandrel_storage::disk::SimulatedDisk;
use tokio::sync::watch;

#[tokio::test(start_paused = true)]
async fn a_stopped_node_returns_with_its_identity() {
    let cluster = Cluster::new();
    let [first, second, third] = cluster.three().await;
    let before = first.cluster().nodes[&NodeId(3)].clone();
    third.stop().await;
    until(&first, |view| state_of_node(view, 3) == Some(NodeUse::Down)).await;
    assert_eq!(
        state_of_node(&second.admin().cluster().await, 2),
        Some(NodeUse::Up)
    );

    let third = cluster.restart(3).await;
    until(&first, |view| state_of_node(view, 3) == Some(NodeUse::Up)).await;
    let after = first.cluster().nodes[&NodeId(3)].clone();
    assert_eq!(after.disk_id, before.disk_id);
    assert_eq!(
        (after.boot, after.incarnation),
        (before.boot + 1, before.incarnation + 1)
    );
    assert!(!third.recovery.created);

    // joining again with a used directory is also a restart
    third.stop().await;
    let third = cluster.try_start(3, join_at(&[9, 2])).await.unwrap();
    let after = same_state(&[&first, &third]).await.nodes[&NodeId(3)].clone();
    assert_eq!(after.boot, before.boot + 2);
    assert_eq!(first.cluster().nodes.len(), 3);
    stop_all([first, second, third]).await;
}

#[tokio::test(start_paused = true)]
async fn a_disconnected_node_returns_without_a_restart() {
    let cluster = Cluster::new();
    let nodes = cluster.three().await;
    let before = nodes[0].cluster().nodes[&NodeId(2)].clone();
    cluster.network.cut_off(&address(2));
    until(&nodes[0], |view| {
        state_of_node(view, 2) == Some(NodeUse::Down)
    })
    .await;
    cluster.network.heal(&address(2));
    until(&nodes[0], |view| {
        state_of_node(view, 2) == Some(NodeUse::Up)
    })
    .await;
    let after = nodes[0].cluster().nodes[&NodeId(2)].clone();
    assert_eq!(
        (after.boot, after.incarnation),
        (before.boot, before.incarnation + 1)
    );
    until(&nodes[1], |_| true).await;
    same_state(&[&nodes[0], &nodes[1], &nodes[2]]).await;
    assert!(nodes[1].admin().status().await.ready);
    stop_all(nodes).await;
}

#[tokio::test(start_paused = true)]
async fn an_old_directory_is_refused_and_an_empty_one_is_a_new_node() {
    let cluster = Cluster::new();
    let [first, second, third] = cluster.three().await;
    third.stop().await;
    let identity = cluster.data_dir(3).join("identity.json");
    let old = std::fs::read(&identity).unwrap();
    cluster.restart(3).await.stop().await;
    cluster.restart(3).await.stop().await;
    // given the identity from two starts ago
    std::fs::write(&identity, old).unwrap();
    let refused = cluster.try_start(3, NodeStart::Found).await.err().unwrap();
    assert!(refused.reason.contains("older copy"), "{refused}");
    assert!(refused.reason.contains("spandrel node join"), "{refused}");

    // when the directory is emptied, which also changes the disk id
    std::fs::remove_dir_all(cluster.data_dir(3)).unwrap();
    let options = NodeOptions {
        new_disk_id: 333,
        ..cluster.options(3, join_at(&[2]))
    };
    let fourth = Node::start(options, cluster.environment(3)).await.unwrap();
    assert_eq!(fourth.admin().status().await.node, NodeId(4));
    // then the old node can be removed, and the new one takes its place
    until(&first, |view| state_of_node(view, 3) == Some(NodeUse::Down)).await;
    first.admin().remove_node(NodeId(3), false).await.unwrap();
    until(&first, |view| voters(view) == [1, 2, 4]).await;
    stop_all([first, second, fourth]).await;
}

/// Copies a directory, to take or restore an image.
fn copy(from: &Path, to: &Path) {
    std::fs::create_dir_all(to).unwrap();
    for entry in std::fs::read_dir(from).unwrap() {
        let entry = entry.unwrap();
        let to = to.join(entry.file_name());
        if entry.file_type().unwrap().is_dir() {
            copy(&entry.path(), &to);
        } else {
            std::fs::copy(entry.path(), to).unwrap();
        }
    }
}

/// The image of the previous start would reach the same boot counter as the cluster has. Accepted, the node would be
/// shown as up while its settings never catch up and its joining shards stall.
#[tokio::test(start_paused = true)]
async fn an_image_of_the_previous_start_is_refused() {
    let cluster = Cluster::new();
    let [first, second, third] = cluster.three().await;
    third.stop().await;
    let (dir, image, last) = (
        cluster.data_dir(3),
        cluster.data_dir(33),
        cluster.data_dir(34),
    );
    copy(&dir, &image);
    cluster.restart(3).await.stop().await;

    // when the image is restored
    std::fs::rename(&dir, &last).unwrap();
    copy(&image, &dir);
    let refused = cluster.try_start(3, NodeStart::Found).await.err().unwrap();
    assert!(
        refused.reason.contains("an image of its directory"),
        "{refused}"
    );
    assert!(refused.reason.contains("spandrel node join"), "{refused}");
    assert_eq!(
        state_of_node(&first.admin().cluster().await, 3),
        Some(NodeUse::Down)
    );

    // then the node itself can still return
    std::fs::remove_dir_all(&dir).unwrap();
    std::fs::rename(&last, &dir).unwrap();
    let third = cluster.restart(3).await;
    until(&first, |view| state_of_node(view, 3) == Some(NodeUse::Up)).await;
    stop_all([first, second, third]).await;
}

/// Without start ids, such an image could not be told from the node after a crash, and would count as a replica of data
/// that it lacks.
#[tokio::test(start_paused = true)]
async fn an_image_of_a_running_node_is_refused_after_a_minute() {
    let mut cluster = Cluster::new();
    let disk = SimulatedDisk::new(3);
    cluster.disks.insert(3, disk.clone());
    let [first, second, third] = cluster.three().await;
    same_state(&[&first, &second, &third]).await;
    let before = first.cluster().nodes[&NodeId(3)].clone();
    let image = disk.image();
    pass(62).await;
    let after = first.cluster().nodes[&NodeId(3)].clone();
    assert_eq!(after, before, "for the others it goes on as it was");
    third.stop().await;
    let last = disk.image();

    // when the image is restored
    disk.restore(&image);
    let refused = cluster.try_start(3, NodeStart::Found).await.err().unwrap();
    assert!(
        refused.reason.contains("an image of its directory"),
        "{refused}"
    );

    // then the node itself can still return
    disk.restore(&last);
    let third = cluster.restart(3).await;
    until(&first, |view| state_of_node(view, 3) == Some(NodeUse::Up)).await;
    stop_all([first, second, third]).await;
}

#[tokio::test(start_paused = true)]
async fn a_node_that_died_twice_before_registering_is_accepted() {
    let cluster = Cluster::new();
    let nodes = cluster.three().await;
    same_state(&[&nodes[0], &nodes[1], &nodes[2]]).await;
    let before = nodes[0].cluster().nodes[&NodeId(3)].boot;
    stop_all(nodes).await;
    for _ in 0..2 {
        // alone it cannot register, and dies
        let waiting = cluster.restart(3);
        assert!(
            tokio::time::timeout(Duration::from_secs(9), waiting)
                .await
                .is_err()
        );
        cluster.network.detach(&address(3));
    }
    let (second, third) = tokio::join!(cluster.restart(2), cluster.restart(3));
    let state = same_state(&[&second, &third]).await;
    assert_eq!(state.nodes[&NodeId(3)].boot, before + 3);
    stop_all([second, third]).await;
}

/// The start waits while the majority is away, and its status says so.
#[tokio::test(start_paused = true)]
async fn a_starting_node_reports_that_it_waits_for_a_majority() {
    let cluster = Cluster::new();
    let nodes = cluster.three().await;
    same_state(&[&nodes[0], &nodes[1], &nodes[2]]).await;
    stop_all(nodes).await;

    // when one of three returns
    let (reached, mut phase) = watch::channel(StartPhase::default());
    let env = Env {
        start_phase: Arc::new(move |now| {
            reached.send_replace(now);
        }),
        ..cluster.environment(3)
    };
    let third = tokio::spawn(Node::start(cluster.options(3, NodeStart::Found), env));
    let waits = phase.wait_for(|phase| *phase == StartPhase::WaitingForMajority);
    let limit = Duration::from_secs(PATIENCE_S);
    drop(tokio::time::timeout(limit, waits).await.expect("in time"));
    pass(10).await;
    assert!(!third.is_finished());

    // then it starts once another one is back
    let second = cluster.restart(2).await;
    let third = third.await.unwrap().unwrap();
    assert_eq!(*phase.borrow(), StartPhase::Replaying);
    stop_all([second, third]).await;
}

/// Whoever upgrades node by node is told what to do, and can still go back.
#[tokio::test(start_paused = true)]
async fn a_node_waits_without_a_change_until_no_other_speaks_another_protocol() {
    let cluster = Cluster::new();
    let [first, second, third] = cluster.three().await;
    same_state(&[&first, &second, &third]).await;
    third.stop().await;
    let identity = || std::fs::read(cluster.data_dir(3).join("identity.json")).unwrap();
    let before = identity();
    *cluster.network.foreign.lock() = [1, 2].map(address).into();

    let (reached, phase) = watch::channel(StartPhase::default());
    let env = Env {
        start_phase: Arc::new(move |now| {
            reached.send_replace(now);
        }),
        ..cluster.environment(3)
    };
    let third = tokio::spawn(Node::start(cluster.options(3, NodeStart::Found), env));
    pass(60).await;
    assert_eq!(*phase.borrow(), StartPhase::OtherProtocol);
    assert!(!third.is_finished() && identity() == before);

    // One node that was forgotten holds up no other.
    cluster.network.foreign.lock().remove(&address(1));
    pass(60).await;
    assert!(third.is_finished());
    stop_all([first, second, third.await.unwrap().unwrap()]).await;
}

/// A draining node must not return as up and take back the shards that it handed over.
#[tokio::test(start_paused = true)]
async fn a_draining_node_continues_to_leave_after_a_restart() {
    let cluster = Cluster::new();
    let [first, second, third] = cluster.three().await;
    until(&first, |view| view.lacking.is_empty()).await;
    third.admin().leave_node(true).await.unwrap();
    third.stop().await;
    until(&first, |view| state_of_node(view, 3) == Some(NodeUse::Down)).await;

    let third = cluster.restart(3).await;
    until(&first, |view| {
        state_of_node(view, 3) == Some(NodeUse::Draining)
    })
    .await;
    // when the operator repeats the request
    third.admin().leave_node(true).await.unwrap();
    until(&first, |view| {
        let left = view.nodes.iter().find(|node| node.node == NodeId(3));
        left.is_some_and(|node| node.in_sync_shards + node.filling_shards == 0)
    })
    .await;
    // and also after a partition
    cluster.network.cut_off(&address(3));
    until(&first, |view| state_of_node(view, 3) == Some(NodeUse::Down)).await;
    cluster.network.heal(&address(3));
    until(&first, |view| {
        state_of_node(view, 3) == Some(NodeUse::Draining)
    })
    .await;
    third.stop().await;
    first.admin().remove_node(NodeId(3), false).await.unwrap();
    stop_all([first, second]).await;
}

/// Sends `traces` open traces, each in its own request, and returns the node.
async fn send_traces(cluster: &Cluster, node: Node, traces: u64) -> Node {
    let node = cluster.test_node(node);
    for trace in 1..=u8::try_from(traces).unwrap() {
        node.send(&TenantId::default(), &[span(trace, 1, 0)]).await;
    }
    node.node
}

/// Adds the third node to the two replicas of each shard, against the plan: it gets a resync and is removed again.
async fn join_third_replica(node: &Node) {
    two_in_sync(node).await;
    set_shards(node, |old| {
        let nodes = (1..=3).map(NodeId);
        let others = nodes.filter(|node| old.nodes().all(|other| other != *node));
        ShardRecord {
            joining: others.take(1).collect(),
            ..old.clone()
        }
    })
    .await;
    two_in_sync(node).await;
}

/// Waits until each shard has two replicas and none joins.
async fn two_in_sync(node: &Node) {
    let settled = |state: &ClusterState| {
        let mut shards = state.shard_map.iter();
        shards.all(|record| record.isr.len() == 2 && record.joining.is_empty())
    };
    until(node, |_| settled(&node.cluster())).await;
}

/// A resync repeats the shard's spans in new records. Each resync must repeat each span once, not also the repetitions
/// of earlier ones, which would double the records every time.
#[tokio::test(start_paused = true)]
async fn each_resync_repeats_each_span_once() {
    const RESYNCS: u64 = 11;
    const SPANS: u64 = 40;
    let mut cluster = Cluster::new();
    cluster.replication = 2;
    let [first, second, third] = cluster.three().await;
    until(&first, |view| view.lacking.is_empty()).await;
    // The traces must stay open: a copy of the running hour would move kept traces to blocks.
    let policy = format!("decision: {{idle: 60s, max_age: 60s}}\n{ERRORS_ONLY}");
    apply::<PolicyFile>(&first, &policy).await.unwrap();
    pass(1).await;
    let first = send_traces(&cluster, first, SPANS).await;
    for _ in 0..RESYNCS {
        join_third_replica(&first).await;
    }
    first.stop().await;
    let first = cluster.restart(1).await;
    // With doubling there would be 2,000 records of each span, at most 128 to a frame.
    let frames = first.recovery.frames;
    assert!(frames > SPANS + RESYNCS, "{frames}: nothing was repeated");
    assert!(frames < RESYNCS * SPANS, "{frames}");
    stop_all([first, second, third]).await;
}

/// The replicas that joined a shard: resumed and resynced ones.
fn joined(counts: &Counts) -> (u64, u64) {
    let of = |how| counts.get("spandrel_replicas_joined_total", how);
    (of("went_on"), of("filled"))
}

/// After a short absence a node resumes with what it lacks, instead of a resync of all its shards.
#[tokio::test(start_paused = true)]
async fn a_node_resumes_after_a_short_absence() {
    const TIMES: u64 = 5;
    let counts = Counts::default();
    let _counted = metrics::set_default_local_recorder(&counts);
    let cluster = Cluster::new();
    let [first, second, mut third] = cluster.three().await;
    until(&first, |view| view.lacking.is_empty()).await;
    let first = send_traces(&cluster, first, 40).await;
    let shards = first.cluster().shard_map.len() as u64;
    let (resumed, resynced) = joined(&counts);
    for _ in 0..TIMES {
        // when it was stopped
        third.stop().await;
        until(&first, |view| !view.lacking.is_empty()).await;
        third = cluster.restart(3).await;
        until(&first, |view| view.lacking.is_empty()).await;
        // and when it was disconnected, with no message on its way
        tokio::time::sleep(Duration::from_secs(1)).await;
        cluster.network.cut_off(&address(3));
        until(&first, |view| !view.lacking.is_empty()).await;
        cluster.network.heal(&address(3));
        until(&first, |view| view.lacking.is_empty()).await;
    }
    // then it resumed all shards each time
    let now = joined(&counts);
    assert_eq!((now.0 - resumed, now.1 - resynced), (2 * TIMES * shards, 0));
    stop_all([first, second, third]).await;
}

/// Discarded state stays discarded after a restart, although the journal still has its records.
#[tokio::test(start_paused = true)]
async fn a_discarded_replica_gets_a_resync_even_after_a_restart() {
    let counts = Counts::default();
    let _counted = metrics::set_default_local_recorder(&counts);
    let mut cluster = Cluster::new();
    cluster.replication = 2;
    let [first, mut second, mut third] = cluster.three().await;
    until(&first, |view| view.lacking.is_empty()).await;
    let first = send_traces(&cluster, first, 40).await;
    join_third_replica(&first).await;
    for _ in 0..3 {
        two_in_sync(&first).await;
        second.stop().await;
        second = cluster.restart(2).await;
        two_in_sync(&first).await;
        third.stop().await;
        third = cluster.restart(3).await;
        // when the discarded replicas join
        two_in_sync(&first).await;
        let before = joined(&counts);
        let shards = first.cluster().shard_map.len() as u64;
        join_third_replica(&first).await;
        let now = joined(&counts);
        assert_eq!((now.0 - before.0, now.1 - before.1), (0, shards));
    }
    stop_all([first, second, third]).await;
}

#[tokio::test(start_paused = true)]
async fn a_fetch_names_spans_that_a_lost_primary_has_not_confirmed() {
    let (cluster, tenant) = (Cluster::new(), TenantId::default());
    let nodes = cluster.three().await.map(|node| cluster.test_node(node));
    move_shards(&nodes[0].node, 2, &[1, 2, 3]).await;
    nodes[1].send(&tenant, &[span(1, 1, 0)]).await;
    pass(1).await;
    nodes[1].send(&tenant, &[span(1, 2, 1)]).await;
    cluster.network.cut_off(&address(2));
    let answer = nodes[0].find(&tenant, 1).await.unwrap();
    assert_eq!(
        answer.is_complete(),
        answer.span_count == 2,
        "{:?}",
        answer.missing
    );
    drop(answer);
    stop_all(nodes.map(|node| node.node)).await;
}
