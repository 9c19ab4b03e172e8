//! The number of replicas changes while a cluster runs.

use std::collections::BTreeSet;

use spandrel_actors::Node;
use spandrel_actors::membership::NodeStart;
use spandrel_model::cluster::NodeUse;
use spandrel_model::error::PortError;
use spandrel_model::ids::{NodeId, TenantId};
use spandrel_model::settings::Replication;
use spandrel_model::tenancy::{Author, Consent, Limit};
use spandrel_raft::ClusterState;

use crate::copies::{check_all_traces, send_and_store, until};
use crate::retention::noise;
use crate::support::cold::turn_on;
use crate::support::members::{Cluster, join_at, state_of_node, stop_all};
use crate::support::{HOUR, Sent, TestNode, apply, pass, span};
use crate::takeover::from_cold;

fn with_replicas(replication: u8) -> Cluster {
    Cluster {
        replication,
        ..Cluster::new()
    }
}

async fn set(node: &TestNode, replicas: usize) -> Result<(), PortError> {
    let stored = apply::<Replication>(&node.node, &replicas.to_string()).await;
    stored.map(drop)
}

/// Waits until each shard has exactly this many replicas, and older data lacks no copy.
async fn settle(node: &TestNode, replicas: usize) {
    pass(8).await;
    until(node, |view| {
        let state = node.node.cluster();
        let mut shards = state.shard_map.iter();
        view.lacking_copies == 0
            && shards.all(|record| record.isr.len() == replicas && record.joining.is_empty())
    })
    .await;
}

/// The nodes of each shard, and those of each piece of older data.
fn holders(state: &ClusterState) -> impl Iterator<Item = &Vec<NodeId>> {
    let older = state.holders.values().flat_map(|records| records.values());
    older.chain(state.shard_map.iter().map(|record| &record.isr))
}

#[tokio::test(start_paused = true)]
async fn older_hours_and_open_traces_get_their_copies() {
    let (cluster, tenant) = (with_replicas(1), TenantId::default());
    let [first, second, third] = cluster.three().await.map(|node| cluster.test_node(node));
    settle(&first, 1).await;
    send_and_store(&[&first, &second, &third]).await;
    let (other, late) = ("other".parse::<TenantId>().unwrap(), 100..120);
    let admin = first.node.admin();
    admin
        .create_tenant(&Author::default(), other.clone())
        .await
        .unwrap();
    first
        .send(
            &other,
            &Vec::from_iter(late.clone().map(|trace| span(trace, 1, 0))),
        )
        .await;

    // when spans arrive while the shards have no second replica yet
    set(&second, 3).await.unwrap();
    second
        .send(
            &other,
            &Vec::from_iter(late.clone().map(|trace| span(trace, 2, 1))),
        )
        .await;
    settle(&first, 3).await;

    let state = first.node.cluster();
    assert!(holders(&state).all(|nodes| nodes.len() == 3));
    let mut notes = state.tenancy.audit.iter();
    assert!(
        notes.any(|note| [&note.setting, &note.before, &note.after] == ["replication", "1", "3"])
    );
    third.node.stop().await;
    check_all_traces(&first).await;
    for trace in late {
        assert_eq!(second.spans(&other, trace).await.len(), 2);
    }
    assert_eq!(second.spans_alone(&tenant, 0).await.len(), 2);
    // The option of a restart has the number with which the cluster was founded.
    let third = cluster.restart(3).await;
    assert_eq!(third.cluster().replication, 3);
    stop_all([first.node, second.node, third]).await;
}

#[tokio::test(start_paused = true)]
async fn no_data_ever_has_fewer_copies_than_the_lower_number() {
    let cluster = with_replicas(3);
    let nodes = cluster.three().await.map(|node| cluster.test_node(node));
    settle(&nodes[0], 3).await;
    send_and_store(&nodes.each_ref()).await;
    for replicas in [2, 1] {
        let mut states = nodes[0].node.settings().watch();
        let too_few = states.wait_for(|state| holders(state).any(|nodes| nodes.len() < replicas));
        let lower = async {
            set(&nodes[0], replicas).await.unwrap();
            settle(&nodes[0], replicas).await;
        };
        tokio::select! {
            biased;
            state = too_few => panic!("{:?}", *state.unwrap()),
            () = lower => {}
        }
        check_all_traces(&nodes[1]).await;
    }
    stop_all(nodes.map(|one| one.node)).await;
}

/// The sum of the nodes was divided by the new number, so a tenant seemed thrice as large and lost hours to its limit.
#[tokio::test(start_paused = true)]
async fn a_lower_number_does_not_change_the_size_of_a_tenant() {
    check_size_with([3, 2, 1]).await;
}

#[tokio::test(start_paused = true)]
async fn a_higher_number_does_not_change_the_size_of_a_tenant() {
    check_size_with([1, 2, 3]).await;
}

/// A node that got a shard back stored its last two hours again, and both counted.
#[tokio::test(start_paused = true)]
async fn shards_that_come_back_do_not_change_the_size_of_a_tenant() {
    check_size_with([3, 1, 2]).await;
}

/// Stores three hours with the first number of replicas, and checks the size and the limit of their tenant with each.
async fn check_size_with(numbers: [u8; 3]) {
    let (cluster, tenant) = (with_replicas(numbers[0]), TenantId::default());
    let nodes = cluster.three().await.map(|node| cluster.test_node(node));
    settle(&nodes[0], numbers[0].into()).await;
    for hour in 0..3 {
        // The first hour is the one in which the nodes have joined.
        cluster.clock.jump(u64::from(hour.min(1)) * HOUR);
        pass(15).await;
        for trace in hour * 40..(hour + 1) * 40 {
            let note = noise(trace.into());
            nodes[0]
                .send(
                    &tenant,
                    &[Sent {
                        note,
                        ..span(trace, 1, 0)
                    }],
                )
                .await;
        }
        pass(70).await;
        for node in &nodes {
            node.flush().await;
        }
    }
    // Each of the 120 traces has 60,000 random hexadecimal digits, so they take a little more than 3.6 MB.
    let (tenants, author) = (nodes[1].node.tenants(), Author::default());
    let limit = [("stored_bytes".to_owned(), "4500KB".to_owned())];
    let limited = tenants.set_limits(&author, &tenant, &limit, &[], Consent::Loss);
    limited.await.unwrap();

    for replicas in numbers.map(usize::from) {
        set(&nodes[0], replicas).await.unwrap();
        settle(&nodes[0], replicas).await;
        pass(90).await;
        let view = tenants.tenant(&tenant).await.unwrap();
        let stored = view.limits.iter().find(|it| it.limit == Limit::StoredBytes);
        let stored = stored.unwrap().now.unwrap();
        assert!((3.5e6..4.2e6).contains(&stored), "{stored} with {replicas}");
        assert!(nodes[2].find(&tenant, 0).await.is_some(), "with {replicas}");
    }
    stop_all(nodes.map(|one| one.node)).await;
}

#[tokio::test(start_paused = true)]
async fn new_copies_go_to_other_zones_and_wait_for_enough_nodes() {
    let cluster = with_replicas(1);
    let mut nodes = Vec::new();
    for (number, zone) in (1..).zip(["a", "a", "b", "b"]) {
        let start = match number {
            1 => NodeStart::Found,
            _ => join_at(&[1]),
        };
        let mut options = cluster.options(number, start);
        options.zone = zone.to_owned();
        let node = Node::start(options, cluster.environment(number)).await;
        nodes.push(cluster.test_node(node.unwrap()));
    }
    settle(&nodes[0], 1).await;
    send_and_store(&Vec::from_iter(&nodes)).await;

    set(&nodes[0], 2).await.unwrap();
    settle(&nodes[0], 2).await;
    let state = nodes[0].node.cluster();
    let zones =
        |nodes: &Vec<NodeId>| BTreeSet::from_iter(nodes.iter().map(|node| state.zone(*node)));
    assert!(holders(&state).all(|nodes| zones(nodes).len() == 2));

    set(&nodes[0], 7).await.unwrap();
    settle(&nodes[0], 4).await;
    nodes.push(cluster.test_node(cluster.join(5).await));
    settle(&nodes[0], 5).await;
    check_all_traces(&nodes[4]).await;
    stop_all(nodes.into_iter().map(|one| one.node)).await;
}

#[tokio::test(start_paused = true)]
async fn the_change_does_not_wait_for_a_node_that_is_down() {
    let cluster = with_replicas(1);
    let [first, second, third] = cluster.three().await.map(|node| cluster.test_node(node));
    set(&first, 2).await.unwrap();
    settle(&first, 2).await;
    send_and_store(&[&first, &second, &third]).await;

    third.node.stop().await;
    set(&first, 3).await.unwrap();
    let third = cluster.test_node(cluster.restart(3).await);
    settle(&first, 3).await;
    check_all_traces(&third).await;
    stop_all([first.node, second.node, third.node]).await;
}

#[tokio::test(start_paused = true)]
async fn a_number_that_would_stop_all_exports_is_refused() {
    let cluster = with_replicas(1);
    let first = cluster.test_node(cluster.found().await);
    let second = cluster.join(2).await;
    second.stop().await;
    until(&first, |view| state_of_node(view, 2) == Some(NodeUse::Down)).await;
    assert_eq!(set(&first, 2).await.unwrap_err().code, "too_few_nodes");
    first.node.stop().await;
}

#[tokio::test(start_paused = true)]
async fn a_cluster_from_the_store_has_the_new_number() {
    let cluster = with_replicas(1);
    let first = cluster.test_node(cluster.found().await);
    turn_on(&first.node).await;
    set(&first, 5).await.unwrap();
    pass(30).await;
    first.node.stop().await;

    let restored = from_cold(&cluster, 2, false).await;
    assert_eq!(restored.node.cluster().replication, 5);
    restored.node.stop().await;
}
