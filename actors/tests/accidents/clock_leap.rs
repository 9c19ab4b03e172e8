//! A node that booted with a wrong year emptied its disk and its cold store within seconds.

use spandrel_actors::Node;
use spandrel_actors::membership::NodeStart;
use spandrel_model::ids::TenantId;
use spandrel_model::search::{SearchFilter, TraceState};
use spandrel_model::tenancy::Author;
use spandrel_storage::disk::SimulatedDisk;

use crate::support::cold::{URL, manifests, move_now, turn_on};
use crate::support::counts::Counts;
use crate::support::members::{Cluster, RESERVE_BYTES, join_at, stop_all};
use crate::support::{HOUR, TestClock, TestNode, pass, span, start};
use crate::takeover::{found, from_cold, objects, production, shop};

const YEAR: u64 = 365 * 24 * HOUR;

async fn keep(node: &TestNode, trace: u8) {
    node.send(&TenantId::default(), &[span(trace, 1, 0)]).await;
    pass(12).await;
    node.flush().await;
}

/// The numbers of the kept traces that a complete search finds.
async fn kept(node: &TestNode) -> Vec<u8> {
    let mut found = node
        .search(&TenantId::default(), SearchFilter::default())
        .await;
    found.retain(|trace| trace.state == TraceState::Kept);
    let mut numbers: Vec<u8> = found.iter().map(|trace| trace.trace_id.0[1]).collect();
    numbers.sort_unstable();
    numbers
}

async fn is_paused(node: &Node) -> bool {
    node.admin().status().await.expiry_paused_because.is_some()
}

#[tokio::test(start_paused = true)]
async fn a_single_node_deletes_nothing_until_its_clock_is_confirmed() {
    let (cluster, author) = (Cluster::new(), Author::default());
    let mut node = cluster.test_node(cluster.found().await);
    turn_on(&node.node).await;
    keep(&node, 1).await;
    let moved_before = move_now(&node.node).await.moved_before;
    cluster.clock.jump(2 * HOUR);
    keep(&node, 2).await;

    // The first start lacks the record, as after an upgrade.
    for is_first in [true, false] {
        node.node.stop().await;
        if is_first {
            std::fs::remove_file(cluster.data_dir(1).join("clock")).unwrap();
            cluster.clock.jump(YEAR);
        }
        node = cluster.test_node(cluster.restart(1).await);
        pass(12).await;
        assert!(is_paused(&node.node).await);
    }
    assert_eq!(node.node.cold().status().await.moved_before, moved_before);
    assert_eq!(
        move_now(&node.node).await.moved_before,
        moved_before.map(|at| at.plus(2 * HOUR))
    );
    cluster.clock.jump_back(YEAR);
    assert!(!is_paused(&node.node).await);
    assert_eq!(kept(&node).await, [1, 2]);

    cluster.clock.jump(YEAR);
    let admin = node.node.admin();
    assert_eq!(
        admin.resume_expiry(&author, false).await.unwrap_err().code,
        "loss"
    );
    admin.resume_expiry(&author, true).await.unwrap();
    pass(12).await;
    assert!(manifests(&node.node, &cluster.stores.at(URL)).is_empty());
    node.node.stop().await;
}

#[tokio::test(start_paused = true)]
async fn decisions_and_rate_limits_do_not_wait_for_the_wrong_year() {
    let (dir, clock) = (tempfile::tempdir().unwrap(), TestClock::new());
    let policy = "policies: [{name: few, type: rate_limiting, spans_per_second: 1}]";
    let node = start(dir.path(), &clock, policy).await;
    clock.jump(YEAR);
    keep(&node, 1).await;
    node.send(&TenantId::default(), &[span(2, 1, 0)]).await;
    pass(1).await;
    clock.jump_back(YEAR);
    for trace in 3..=6 {
        keep(&node, trace).await;
    }
    assert_eq!(node.node.admin().status().await.open_traces, 0);
    let mut kept = kept(&node).await;
    // The limit may have had nothing left for the trace that was open.
    kept.retain(|trace| *trace != 2);
    assert_eq!(kept, [1, 3, 4, 5, 6]);
    node.node.stop().await;
}

#[tokio::test(start_paused = true)]
async fn a_member_goes_by_the_majority() {
    let (cluster, own) = (Cluster::new(), TestClock::new());
    let start_first = async || {
        let mut env = cluster.environment(1);
        env.clock = own.clone();
        cluster.test_node(
            Node::start(cluster.options(1, NodeStart::Found), env)
                .await
                .unwrap(),
        )
    };
    let first = start_first().await;
    let others = [cluster.join(2).await, cluster.join(3).await];
    pass(10).await;
    keep(&first, 1).await;
    let hours = || Vec::from_iter(others[0].cluster().holders.keys().copied());
    let before = hours();

    assert!(first.node.settings().leads());
    own.jump(YEAR);
    keep(&first, 2).await;
    first.node.stop().await;
    let first = start_first().await;
    keep(&first, 3).await;
    assert!(is_paused(&first.node).await);
    assert_eq!((kept(&first).await, hours()), (vec![1, 2, 3], before));
    let refused = first
        .node
        .admin()
        .resume_expiry(&Author::default(), true)
        .await;
    assert_eq!(refused.unwrap_err().code, "clock");

    // Its clock is corrected, and it returns after two days.
    first.node.stop().await;
    own.jump_back(YEAR - 48 * HOUR);
    for _ in 0..2 {
        cluster.clock.jump(24 * HOUR);
        pass(2).await;
    }
    let first = start_first().await;
    pass(2).await;
    assert!(!is_paused(&first.node).await);
    stop_all(others.into_iter().chain([first.node])).await;
}

#[tokio::test(start_paused = true)]
async fn a_short_disk_costs_expired_blocks_unless_they_can_move() {
    for (has_store, left) in [(false, 0), (true, 1)] {
        let (mut cluster, disk) = (Cluster::new(), SimulatedDisk::new(1));
        cluster.disks.insert(1, disk.clone());
        let node = cluster.test_node(cluster.found().await);
        if has_store {
            turn_on(&node.node).await;
        }
        keep(&node, 1).await;
        cluster.clock.jump(YEAR);
        pass(12).await;
        assert!(node.node.admin().status().await.block_bytes > 0);
        disk.set_capacity(disk.used_bytes() + RESERVE_BYTES * 3 / 4);
        pass(20).await;
        assert_eq!(node.node.admin().status().await.block_bytes, 0);
        cluster.clock.jump_back(YEAR);
        let found = node
            .node
            .query()
            .search(node.request(&TenantId::default(), SearchFilter::default()))
            .await;
        assert_eq!(found.unwrap().traces.len(), left);
        node.node.stop().await;
    }
}

/// The new directory had no time on record, so it trusted the wrong year and emptied the store.
#[tokio::test(start_paused = true)]
async fn a_node_that_takes_a_store_over_compares_its_clock_with_the_archives() {
    let (cluster, old, store) = production().await;
    old.node.stop().await;
    let archives = objects(&store, "t=");
    cluster.clock.jump(YEAR);

    let node = from_cold(&cluster, 2, false).await;
    // New members with the same clock are no majority against the pause.
    let mut nodes = Vec::new();
    for number in [3, 4] {
        let options = cluster.options(number, join_at(&[2]));
        nodes.push(
            Node::start(options, cluster.environment(number))
                .await
                .unwrap(),
        );
    }
    pass(30).await;

    assert!(is_paused(&node.node).await);
    assert_eq!(objects(&store, "t="), archives);
    let refused = node
        .node
        .tenants()
        .delete(&Author::default(), &shop(), false)
        .await;
    assert!(refused.unwrap_err().message.contains("has leapt"));
    cluster.clock.jump_back(YEAR);
    assert!(!is_paused(&node.node).await);
    assert_eq!(found(&node, 1..=3).await, [1, 2, 3]);
    stop_all(nodes.into_iter().chain([node.node])).await;
}

#[tokio::test(start_paused = true)]
async fn hours_of_the_wrong_year_do_not_vouch_for_a_node_without_a_record() {
    let (cluster, old, store) = production().await;
    cluster.clock.jump(YEAR);
    keep(&old, 4).await;
    move_now(&old.node).await;
    old.node.stop().await;
    let archives = objects(&store, "t=");

    let node = from_cold(&cluster, 2, false).await;
    pass(30).await;
    assert!(is_paused(&node.node).await);
    // It then knows as little as a new member that nobody answers.
    node.node.stop().await;
    std::fs::remove_file(cluster.data_dir(2).join("clock")).unwrap();
    let node = from_cold(&cluster, 2, false).await;
    pass(30).await;
    assert!(is_paused(&node.node).await);
    assert_eq!(objects(&store, "t="), archives);
    node.node.stop().await;
}

#[tokio::test(start_paused = true)]
async fn a_new_member_does_not_begin_a_pause_that_has_ended() {
    let (cluster, first, _) = production().await;
    cluster.clock.jump(72 * HOUR);
    first
        .node
        .admin()
        .resume_expiry(&Author::default(), true)
        .await
        .unwrap();
    let second = cluster.join(2).await;
    assert!(!is_paused(&second).await);
    stop_all([first.node, second]).await;
}

/// The block of the wrong year stayed open until that year, and kept the spans of deleted tenants.
#[tokio::test(start_paused = true)]
async fn a_tenant_that_was_deleted_during_a_leap_leaves_the_block_of_that_date() {
    let counts = Counts::default();
    let _recorder = metrics::set_default_local_recorder(&counts);
    let (cluster, author) = (Cluster::new(), Author::default());
    let node = cluster.test_node(cluster.found().await);
    node.node
        .admin()
        .create_tenant(&author, shop())
        .await
        .unwrap();
    cluster.clock.jump(YEAR);
    node.send(&shop(), &[span(1, 1, 0)]).await;
    keep(&node, 2).await;
    node.node
        .tenants()
        .delete(&author, &shop(), true)
        .await
        .unwrap();

    cluster.clock.jump_back(YEAR);
    pass(20).await;

    assert_eq!(counts.get("spandrel_spans_expired_total", ""), 1);
    assert_eq!(kept(&node).await, [2]);
    node.node.stop().await;
}

/// The deletion ended at today's date, so the traces of the wrong year stayed for the next tenant of that name.
#[tokio::test(start_paused = true)]
async fn a_deletion_after_the_correction_covers_the_wrong_year() {
    let counts = Counts::default();
    let _recorder = metrics::set_default_local_recorder(&counts);
    let (cluster, author) = (Cluster::new(), Author::default());
    let node = cluster.test_node(cluster.found().await);
    let admin = node.node.admin();
    admin.create_tenant(&author, shop()).await.unwrap();
    cluster.clock.jump(YEAR);
    node.send(&shop(), &[span(1, 1, 0)]).await;
    keep(&node, 2).await;
    cluster.clock.jump_back(YEAR);

    node.node
        .tenants()
        .delete(&author, &shop(), true)
        .await
        .unwrap();
    cluster.clock.jump(12 * HOUR);
    pass(20).await;

    assert_eq!(counts.get("spandrel_spans_expired_total", ""), 1);
    let refused = admin
        .create_tenant(&author, shop())
        .await
        .unwrap_err()
        .message;
    assert!(
        refused.contains("another name") && refused.ends_with("365d"),
        "{refused}"
    );
    admin
        .create_tenant(&author, "store".parse().unwrap())
        .await
        .unwrap();
    node.node.stop().await;
}

#[tokio::test(start_paused = true)]
async fn a_deletion_covers_the_hours_of_a_clock_that_was_less_than_a_day_ahead() {
    let (cluster, node, _) = production().await;
    let author = Author::default();
    node.send(&shop(), &[span(4, 1, 0)]).await;
    keep(&node, 5).await;
    cluster.clock.jump_back(10 * HOUR);

    node.node
        .tenants()
        .delete(&author, &shop(), true)
        .await
        .unwrap();
    cluster.clock.jump(14 * HOUR);
    node.node
        .admin()
        .create_tenant(&author, shop())
        .await
        .unwrap();

    assert!(found(&node, 1..=4).await.is_empty());
    node.node.stop().await;
}
