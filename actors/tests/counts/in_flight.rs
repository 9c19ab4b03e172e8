//! The counts of spans whose primary is replaced before it learns of their commit.

use super::*;
use crate::accidents::hung_disk::Disk;

#[tokio::test(start_paused = true)]
async fn a_replaced_primary_counts_its_spans_in_flight_when_it_is_back() {
    let (mut cluster, disk) = (cluster(), Disk::default());
    disk.give_to(&mut cluster, 3);
    let nodes = three(&cluster).await;
    // The other replicas store its records, and take over before its own write ends.
    let end = disk.hang();
    send(&nodes[0], 1..=30).await;
    assert!(tokio::time::Instant::now() < end);
    tokio::time::sleep_until(end).await;
    settle(&nodes[0], &[1, 2, 3]).await;
    pass(SHARED_S).await;
    assert_complete(&nodes, 30).await;
    stop_all(nodes.map(|node| node.node)).await;
}

#[tokio::test(start_paused = true)]
async fn the_gap_of_a_crash_reaches_back_to_spans_that_have_long_been_in_flight() {
    let (cluster, tenant) = (cluster(), TenantId::default());
    let [first, second, third] = three(&cluster).await;
    cluster.network.cut_off(&address(3));
    let sent_at = cluster.clock.now();
    assert!(third.try_send(&tenant, &traces(1..=30)).await.is_err());
    pass(150).await;
    crash(&cluster, 3, third).await;
    let third = cluster.restart(3).await;
    pass(SILENT_S).await;
    let gaps = statistics(&first, &tenant).await.receipt.missing;
    assert!(gaps.iter().any(|gap| gap.from <= sent_at), "{gaps:?}");
    stop_all([first.node, second.node, third]).await;
}

/// Spans can wait for the earlier ones of their traces while their node saves its counts.
#[tokio::test(start_paused = true)]
async fn the_gap_of_a_lost_node_begins_before_its_last_save() {
    let cluster = cluster();
    let [first, second, third] = three(&cluster).await;
    let sent_at = cluster.clock.now();
    send(&first, 1..=30).await;
    pass(SHARED_S).await;
    let is_named = async || {
        pass(SILENT_S).await;
        let gaps = gaps_beside(&first, 30).await;
        assert_eq!(nodes_of(&gaps), [3]);
        assert!(gaps[0].from <= sent_at, "{gaps:?}");
    };
    crash(&cluster, 3, third).await;
    is_named().await;
    let admin = first.node.admin();
    admin.remove_node(NodeId(3), true).await.unwrap();
    is_named().await;
    stop_all([first.node, second.node]).await;
}
