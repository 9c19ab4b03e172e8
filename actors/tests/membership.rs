//! A cluster in one process over links in memory: joining, silence, failover, leaving.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use spandrel_actors::Node;
use spandrel_actors::membership::NodeStart;
use spandrel_model::cluster::{NodeUse, NodeView};
use spandrel_model::ids::NodeId;
use spandrel_model::policy::KEEP_ALL_POLICY;
use spandrel_model::settings::PolicyFile;
use spandrel_raft::ClusterState;

use crate::support::counts::Counts;
use crate::support::members::{
    Cluster, address, join_at, move_shards, same_state, state_of_node, stop_all, until, voters,
};
use crate::support::{apply, pass};

#[tokio::test(start_paused = true)]
async fn three_nodes_become_one_cluster_of_three_voters() {
    let cluster = Cluster::new();
    let nodes = cluster.three().await;
    let state = same_state(&[&nodes[0], &nodes[1], &nodes[2]]).await;
    assert_eq!(state.nodes.len(), 3);
    let disks: BTreeSet<u64> = state.nodes.values().map(|node| node.disk_id).collect();
    assert_eq!(disks, BTreeSet::from([101, 102, 103]));
    let view = nodes[2].admin().cluster().await;
    assert_eq!(view.leader, Some(NodeId(1)));
    for node in &view.nodes {
        assert_eq!(node.state, NodeUse::Up);
        assert_eq!(node.version.as_deref(), Some(env!("CARGO_PKG_VERSION")));
    }
    for node in &nodes {
        assert!(node.admin().status().await.ready);
    }
    // every node accepts changes of the settings
    let policy = apply::<PolicyFile>(&nodes[1], KEEP_ALL_POLICY).await;
    assert_eq!(policy.unwrap().version, 2);
    // and all nodes apply them
    pass(2).await;
    for node in &nodes {
        assert_eq!(node.admin().status().await.policy_version, 2);
    }
    stop_all(nodes).await;
}

#[tokio::test(start_paused = true)]
async fn in_sync_replicas_take_over_from_a_stopped_leader() {
    let cluster = Cluster::new();
    let [first, second, third] = cluster.three().await;
    until(&first, |view| view.lacking.is_empty()).await;
    let before = first.cluster().shard_map.clone();
    assert!(before.iter().any(|old| old.primary == NodeId(1)));

    // when the Raft leader stops, which also leads shards
    first.stop().await;

    // then another node becomes leader, detects the silence, and in-sync replicas take over within the promised time
    let seen = Duration::from_secs(5);
    let took = until(&second, |view| {
        let gone = view.nodes.iter().find(|node| node.node == NodeId(1));
        let shards = |node: &NodeView| node.primary_shards + node.in_sync_shards;
        let is_gone = gone.is_some_and(|node| node.state == NodeUse::Down && shards(node) == 0);
        is_gone && view.leader.is_some_and(|leader| leader != NodeId(1))
    });
    let view = tokio::time::timeout(seen, took).await.expect("within 5 s");
    assert!(view.lacking.iter().all(|lack| lack.copies > 0));
    for (old, new) in before.iter().zip(&second.cluster().shard_map) {
        if old.primary == NodeId(1) {
            assert!(old.isr.contains(&new.primary) && new.term > old.term);
            assert!(!new.nodes().any(|node| node == NodeId(1)));
        }
    }

    // and the old leader returns as a follower
    let first = cluster.restart(1).await;
    until(&second, |view| state_of_node(view, 1) == Some(NodeUse::Up)).await;
    same_state(&[&first, &second, &third]).await;
    stop_all([first, second, third]).await;
}

#[tokio::test(start_paused = true)]
async fn a_shard_waits_for_its_last_complete_replica() {
    let cluster = Cluster::new();
    let [first, second, third] = cluster.three().await;
    move_shards(&first, 3, &[3]).await;
    // A clean stop would wait for second replicas.
    cluster.network.cut_off(&address(3));
    third.stop().await;
    let view = until(&first, |view| state_of_node(view, 3) == Some(NodeUse::Down)).await;
    pass(3).await;
    assert!(view.lacking.iter().all(|lack| lack.copies == 0));
    let records = first.cluster().shard_map.clone();
    assert!(records.iter().all(|record| record.primary == NodeId(3)));
    cluster.network.heal(&address(3));
    let third = cluster.restart(3).await;
    until(&first, |view| {
        view.lacking.iter().all(|lack| lack.copies == 1)
    })
    .await;
    stop_all([first, second, third]).await;
}

/// The others waited for an election timeout, and meanwhile called their answers incomplete.
#[tokio::test(start_paused = true)]
async fn a_leader_that_stops_has_a_successor_at_once() {
    let cluster = Cluster::new();
    let [first, second, third] = cluster.three().await;
    let view = until(&first, |view| view.lacking.is_empty()).await;
    assert_eq!(view.leader, Some(NodeId(1)));

    first.stop().await;

    let view = third.admin().cluster().await;
    assert_eq!(view.leader, Some(NodeId(2)));
    stop_all([second, third]).await;
}

#[tokio::test(start_paused = true)]
async fn a_disconnected_leader_marks_no_node_down() {
    let cluster = Cluster::new();
    let nodes = cluster.three().await;
    let start_ids =
        |state: &ClusterState| [2, 3].map(|node| state.nodes[&NodeId(node)].incarnation);
    let before = start_ids(&*same_state(&[&nodes[0], &nodes[1], &nodes[2]]).await);
    cluster.network.cut_off(&address(1));
    until(&nodes[1], |view| {
        state_of_node(view, 1) == Some(NodeUse::Down)
    })
    .await;
    // The old leader still takes itself for the leader, but does not say so: no majority confirms it.
    assert_eq!(nodes[0].admin().cluster().await.leader, None);
    cluster.network.heal(&address(1));
    until(&nodes[1], |view| {
        state_of_node(view, 1) == Some(NodeUse::Up)
    })
    .await;
    let state = same_state(&[&nodes[0], &nodes[1], &nodes[2]]).await;
    assert_eq!(start_ids(&state), before, "the others were up all the time");
    stop_all(nodes).await;
}

/// A follower went on naming its dead leader, and every node counted replicas that nobody could mark down any more.
#[tokio::test(start_paused = true)]
async fn without_a_majority_no_node_names_a_leader_or_counts_silent_replicas() {
    let counts = Counts::default();
    let _counted = metrics::set_default_local_recorder(&counts);
    let cluster = Cluster::new();
    let nodes = cluster.three().await;
    until(&nodes[0], |view| view.lacking.is_empty()).await;
    assert_eq!(counts.gauge("spandrel_majority_lost"), 0.0);
    cluster.network.cut_off(&address(1));
    cluster.network.cut_off(&address(2));
    for node in nodes.iter().rev() {
        let view = node.admin().cluster().await;
        assert_eq!(view.leader, None);
        assert_eq!(view.lacking.len(), usize::from(view.shards));
        assert!(view.lacking.iter().all(|lack| lack.copies == 1));
    }
    assert_eq!(counts.gauge("spandrel_majority_lost"), 1.0);
    cluster.network.heal(&address(1));
    cluster.network.heal(&address(2));
    until(&nodes[2], |view| view.leader.is_some()).await;
    stop_all(nodes).await;
}

#[tokio::test(start_paused = true)]
async fn nodes_that_do_not_fit_the_cluster_are_refused() {
    let cluster = Cluster::new();
    let first = cluster.found().await;
    let start = NodeStart::Join {
        addresses: vec![address(1)],
        token: None,
        expected_shards: Some(128),
    };
    let refused = cluster.try_start(2, start).await.err().unwrap();
    assert!(
        refused.reason.contains("128") && refused.reason.contains("has 4"),
        "{refused}"
    );
    assert_eq!(first.cluster().nodes.len(), 1, "nobody was let in");

    // a directory of another cluster
    let mut other = Cluster::new();
    other.network = Arc::clone(&cluster.network);
    let mut options = other.options(7, NodeStart::Found);
    options.seed.cluster_id = 0x77;
    let stranger = Node::start(options, other.environment(7)).await.unwrap();
    stranger.stop().await;
    let refused = other.try_start(7, join_at(&[1])).await.err().unwrap();
    let both = ["0000000000000077", "0000000000000001"];
    assert!(
        both.iter().all(|id| refused.reason.contains(id)),
        "{refused}"
    );

    // and an address without a node
    let refused = cluster.try_start(2, join_at(&[9])).await.err().unwrap();
    assert!(refused.reason.contains("node-9:7200"), "{refused}");
    first.stop().await;
}

/// Each of two nodes saw that the other would stay, so both left.
#[tokio::test(start_paused = true)]
async fn of_two_nodes_that_leave_at_once_only_one_may_if_the_replicas_need_the_other() {
    let mut cluster = Cluster::new();
    cluster.replication = 2;
    let [first, second, third] = cluster.three().await;
    same_state(&[&first, &second, &third]).await;
    let admins = [second.admin(), third.admin()];
    let outcomes = tokio::join!(admins[0].leave_node(false), admins[1].leave_node(false));
    let refusals = [outcomes.0, outcomes.1].into_iter().filter_map(Result::err);
    assert_eq!(Vec::from_iter(refusals.map(|error| error.code)), ["loss"]);
    stop_all([first, second, third]).await;
}

#[tokio::test(start_paused = true)]
async fn a_node_leaves_and_is_removed() {
    let cluster = Cluster::new();
    let [first, second, third] = cluster.three().await;
    until(&first, |view| view.lacking.is_empty()).await;
    third.admin().leave_node(true).await.unwrap();
    third.admin().leave_node(true).await.unwrap();
    until(&first, |view| {
        state_of_node(view, 3) == Some(NodeUse::Draining)
    })
    .await;
    let up = first
        .admin()
        .remove_node(NodeId(2), false)
        .await
        .unwrap_err();
    assert_eq!(up.code, "node_is_up");
    let own = first
        .admin()
        .remove_node(NodeId(1), false)
        .await
        .unwrap_err();
    assert_eq!(own.code, "own_node");
    let unknown = first
        .admin()
        .remove_node(NodeId(8), false)
        .await
        .unwrap_err();
    assert_eq!(unknown.code, "unknown_node");
    // when its shards have moved and it has stopped
    until(&first, |view| {
        let left = view.nodes.iter().find(|node| node.node == NodeId(3));
        left.is_some_and(|node| node.in_sync_shards + node.filling_shards == 0)
    })
    .await;
    third.stop().await;
    first.admin().remove_node(NodeId(3), false).await.unwrap();
    until(&first, |view| voters(view) == [1] && view.nodes.len() == 2).await;
    let last = [
        first.admin().cluster().await,
        second.admin().cluster().await,
    ];
    assert!(last.iter().all(|view| view.nodes.len() == 2));
    stop_all([second]).await;
    until(&first, |view| state_of_node(view, 2) == Some(NodeUse::Down)).await;
    let alone = first.admin().leave_node(true).await.unwrap_err();
    assert_eq!(alone.code, "last_node");
    first.stop().await;
}

/// A node that had left stayed one of three voters, so the cluster needed both others once it had stopped.
#[tokio::test(start_paused = true)]
async fn a_leaving_leader_gives_up_its_vote_and_the_lead() {
    let cluster = Cluster::new();
    let nodes = cluster.three().await;
    nodes[0].admin().leave_node(true).await.unwrap();
    until(&nodes[0], |view| {
        voters(view) == [2] && view.leader == Some(NodeId(2))
    })
    .await;
    stop_all(nodes).await;
}

/// A node of three left for good on request, and two copies of three stayed.
#[tokio::test(start_paused = true)]
async fn a_leave_below_the_replicas_needs_consent() {
    let cluster = Cluster::new();
    let [first, second, third] = cluster.three().await;
    let refused = third.admin().leave_node(false).await.unwrap_err();
    assert_eq!(refused.code, "loss");
    assert!(refused.message.contains("2 running nodes"), "{refused}");
    let view = third.admin().cluster().await;
    assert_eq!(state_of_node(&view, 3), Some(NodeUse::Up));

    let fourth = cluster.join(4).await;
    until(&third, |view| state_of_node(view, 4) == Some(NodeUse::Up)).await;
    third.admin().leave_node(false).await.unwrap();
    until(&second, |view| {
        state_of_node(view, 3) == Some(NodeUse::Draining)
    })
    .await;
    let refused = second.admin().leave_node(false).await.unwrap_err();
    assert_eq!(refused.code, "loss", "a leaving node does not stay");
    stop_all([first, second, third, fourth]).await;
}
