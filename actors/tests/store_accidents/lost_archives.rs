//! Archives that the store loses are noticed, written again or given up.

use spandrel_model::cold::Lacking;
use spandrel_model::tenancy::Author;
use spandrel_storage::archive::names;

use crate::support::cold::{archived_spans, finished, move_now, turn_on};
use crate::support::members::stop_all;
use crate::support::{HOUR, TestNode, pass, trace_id};
use crate::takeover::{found, keep, objects, production, shop};

async fn lost(node: &TestNode) -> u64 {
    pass(10).await;
    node.node.cold().status().await.lost_archives()
}

async fn verify(node: &TestNode) -> u64 {
    node.node.cold().start_verify().await.unwrap();
    let status = finished(&node.node).await;
    assert_eq!(status.command_error, None);
    status.lost_archives()
}

/// A lifecycle rule deleted archives, and the status showed nothing.
#[tokio::test(start_paused = true)]
async fn a_query_the_command_and_the_daily_check_each_notice_a_loss() {
    let (cluster, node, store) = production().await;
    assert_eq!(lost(&node).await, 0);
    let mut bodies = Vec::from_iter(objects(&store, "t="));
    bodies.retain(|(name, _)| name.ends_with(".0"));
    let zeros = vec![0; bodies[0].1.len()];
    store
        .objects
        .lock()
        .insert(bodies[0].0.clone(), zeros.into());
    assert!(node.node.query().trace(&shop(), trace_id(1)).await.is_err());
    assert_eq!(lost(&node).await, 1);
    store.objects.lock().remove(&bodies[1].0);
    assert_eq!(verify(&node).await, 2);
    store.objects.lock().remove(&bodies[2].0);
    cluster.clock.jump(24 * HOUR);
    assert_eq!(lost(&node).await, 3);

    store.objects.lock().extend([bodies[1].clone()]);
    assert_eq!(verify(&node).await, 2);
    let cold = node.node.cold();
    assert!(
        cold.status()
            .await
            .error
            .unwrap()
            .contains("--i-accept-loss")
    );
    cold.turn_on(&Author::default(), None, None, Lacking::GiveUp)
        .await
        .unwrap();
    assert_eq!(cold.status().await.error, None);
    assert_eq!(found(&node, 1..=3).await, [2]);
    node.node.stop().await;
}

#[tokio::test(start_paused = true)]
async fn manifests_and_the_hours_that_a_node_still_has_are_written_again() {
    let (cluster, node, store) = production().await;
    let moved = objects(&store, "t=");
    keep(&[&node], &shop(), 4).await;
    cluster.clock.jump(2 * HOUR);
    pass(30).await;
    assert_eq!(archived_spans(&node.node, &store, &shop()).len(), 4);
    store
        .objects
        .lock()
        .retain(|name, _| name == names::OWNER || moved.contains_key(name));
    cluster.clock.jump(24 * HOUR);
    assert_eq!(lost(&node).await, 0);
    assert_eq!(archived_spans(&node.node, &store, &shop()).len(), 4);
    node.node.stop().await;
}

/// A cluster whose bucket was gone accepted no other, so its disks filled.
#[tokio::test(start_paused = true)]
async fn a_store_without_an_owner_is_unreachable_until_cold_on_mends_or_replaces_it() {
    for url in [None, Some("memory://second")] {
        let (cluster, node, store) = production().await;
        let (cold, author) = (node.node.cold(), Author::default());
        store.objects.lock().remove(names::OWNER);
        assert!(
            cold.status()
                .await
                .error
                .unwrap()
                .contains("Only `spandrel cold on`")
        );
        turn_on(&node.node).await;
        keep(&[&node], &shop(), 4).await;
        cluster.clock.jump(2 * HOUR);
        pass(30).await;

        store.objects.lock().clear();
        cluster.clock.jump(24 * HOUR);
        assert_eq!(lost(&node).await, 0);
        let refused = cold
            .turn_on(&author, url, None, Lacking::Refuse)
            .await
            .unwrap_err();
        assert!(refused.message.contains("--i-accept-loss"), "{refused}");
        assert!(objects(&store, "").is_empty());

        cold.turn_on(&author, url, None, Lacking::GiveUp)
            .await
            .unwrap();
        assert_eq!(move_now(&node.node).await.archived.spans, 1);
        assert_eq!(found(&node, 1..=4).await, [4]);
        node.node.stop().await;
    }
}

/// The command read only the objects that its own node had found damaged, and reported success.
#[tokio::test(start_paused = true)]
async fn any_node_gives_up_the_damage_that_another_has_met() {
    let (cluster, first, store) = production().await;
    let second = cluster.test_node(cluster.join(2).await);
    pass(20).await;
    let mut bodies = objects(&store, "t=").into_iter();
    let (name, bytes) = bodies.find(|(name, _)| name.ends_with(".0")).unwrap();
    store
        .objects
        .lock()
        .insert(name, vec![0; bytes.len()].into());
    assert!(
        second
            .node
            .query()
            .trace(&shop(), trace_id(1))
            .await
            .is_err()
    );
    assert_eq!(lost(&first).await, 1);

    let cold = first.node.cold();
    cold.turn_on(&Author::default(), None, None, Lacking::GiveUp)
        .await
        .unwrap();

    assert_eq!(lost(&first).await, 0);
    assert_eq!(found(&second, 1..=3).await, [2, 3]);
    stop_all([first.node, second.node]).await;
}
