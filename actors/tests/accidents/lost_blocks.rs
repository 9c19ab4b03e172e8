//! An operator deletes block files. The node took their hours for empty: it answered 404, called searches complete, and
//! still counted as a copy when other nodes left.

use spandrel_model::ids::{NodeId, TenantId};
use spandrel_model::search::SearchFilter;
use spandrel_model::tenancy::Author;

use crate::support::cold::{URL, archived_spans, turn_on};
use crate::support::members::{Cluster, address, stop_all};
use crate::support::{HOUR, TestNode, pass, span, trace_id};

const TRACES: std::ops::Range<u8> = 1..20;

async fn store_traces(nodes: &[TestNode]) {
    pass(20).await;
    let spans = Vec::from_iter(TRACES.map(|trace| span(trace, 1, 0)));
    nodes[0].send(&TenantId::default(), &spans).await;
    pass(15).await;
    for node in nodes {
        node.flush().await;
    }
    pass(2).await;
}

/// Stores the traces, and waits until their hour is archived. It does not move.
async fn archive_traces(cluster: &Cluster, nodes: &[TestNode]) {
    turn_on(&nodes[0].node).await;
    store_traces(nodes).await;
    cluster.clock.jump(2 * HOUR);
    pass(30).await;
    let archived = archived_spans(
        &nodes[0].node,
        &cluster.stores.at(URL),
        &TenantId::default(),
    );
    assert_eq!(archived.len(), TRACES.len());
}

fn delete_blocks(cluster: &Cluster, node: u64) {
    std::fs::remove_dir_all(cluster.data_dir(node).join("blocks")).unwrap();
}

async fn assert_has_all(node: &TestNode) {
    for trace in TRACES {
        assert_eq!(node.spans_alone(&TenantId::default(), trace).await.len(), 1);
    }
}

#[tokio::test(start_paused = true)]
async fn blocks_that_are_deleted_on_one_running_node_after_the_other_come_back() {
    let (cluster, tenant) = (Cluster::new(), TenantId::default());
    let nodes = cluster.three().await.map(|node| cluster.test_node(node));
    store_traces(&nodes).await;
    for (number, node) in (1..).zip(&nodes) {
        delete_blocks(&cluster, number);
        for _ in 0..25 {
            pass(1).await;
            assert_eq!(
                node.search(&tenant, SearchFilter::default()).await.len(),
                TRACES.len()
            );
        }
        assert_has_all(node).await;
        let status = node.node.admin().status().await;
        assert_eq!(
            (status.uncompared_buckets, status.differing_buckets),
            (0, 0)
        );
    }
    stop_all(nodes.map(|one| one.node)).await;
}

#[tokio::test(start_paused = true)]
async fn a_node_has_left_only_when_the_others_really_have_its_data() {
    let cluster = Cluster::new();
    let nodes = cluster.three().await.map(|node| cluster.test_node(node));
    store_traces(&nodes).await;
    let leaving = nodes[2].node.admin();
    let is_needed = async || {
        let view = leaving.cluster().await;
        view.nodes
            .iter()
            .any(|one| one.node == NodeId(3) && one.needed_copies > 0)
    };
    leaving.leave_node(true).await.unwrap();
    pass(20).await;
    assert!(!is_needed().await);

    delete_blocks(&cluster, 1);
    assert!(is_needed().await);
    pass(30).await;

    assert!(!is_needed().await);
    assert_has_all(&nodes[0]).await;
    stop_all(nodes.map(|one| one.node)).await;
}

#[tokio::test(start_paused = true)]
async fn the_last_holder_reports_a_lost_block_until_the_loss_is_accepted() {
    let (cluster, tenant) = (Cluster::new(), TenantId::default());
    let node = cluster.test_node(cluster.found().await);
    store_traces(std::slice::from_ref(&node)).await;
    node.node.stop().await;
    delete_blocks(&cluster, 1);
    let node = cluster.test_node(cluster.restart(1).await);
    node.send(&tenant, &[span(TRACES.end, 1, 0)]).await;
    pass(30).await;
    node.flush().await;

    let (query, admin) = (node.node.query(), node.node.admin());
    let found = query.search(node.request(&tenant, SearchFilter::default()));
    assert!(!found.await.unwrap().receipt.is_complete());
    assert!(query.trace(&tenant, trace_id(1)).await.is_err());
    assert_eq!(admin.status().await.differing_buckets, 1);

    admin.give_up_lost_blocks(&Author::default()).await.unwrap();

    assert_eq!(node.search(&tenant, SearchFilter::default()).await.len(), 1);
    assert_eq!(admin.status().await.differing_buckets, 0);
    node.node.stop().await;
}

/// `node repair` waited for ever, and did not say which node had to give the block up.
#[tokio::test(start_paused = true)]
async fn every_node_names_the_last_holders_of_a_block_that_all_have_lost() {
    let (cluster, tenant) = (Cluster::new(), TenantId::default());
    let nodes = cluster.three().await.map(|node| cluster.test_node(node));
    store_traces(&nodes).await;
    (1..=3).for_each(|number| delete_blocks(&cluster, number));
    pass(30).await;
    let lost = async |asked: usize| {
        let view = nodes[asked].node.admin().cluster().await;
        Vec::from_iter(view.nodes.iter().map(|one| one.lost_blocks))
    };
    let named = lost(0).await;
    assert!(named.contains(&1) && lost(1).await == named && lost(2).await == named);

    for (node, _) in nodes.iter().zip(named).filter(|(_, blocks)| *blocks > 0) {
        node.node
            .admin()
            .give_up_lost_blocks(&Author::default())
            .await
            .unwrap();
    }
    pass(60).await;

    assert_eq!(lost(0).await, [0, 0, 0]);
    assert_eq!(nodes[0].node.admin().cluster().await.lacking_copies, 0);
    assert!(
        nodes[0]
            .search(&tenant, SearchFilter::default())
            .await
            .is_empty()
    );
    stop_all(nodes.map(|one| one.node)).await;
}

#[tokio::test(start_paused = true)]
async fn an_older_copy_of_a_block_is_not_taken_for_the_whole() {
    let (cluster, tenant) = (Cluster::new(), TenantId::default());
    let node = cluster.test_node(cluster.found().await);
    store_traces(std::slice::from_ref(&node)).await;
    node.node.stop().await;
    let mut files = std::fs::read_dir(cluster.data_dir(1).join("blocks")).unwrap();
    let path = files.next().unwrap().unwrap().path();
    let backup = std::fs::read(&path).unwrap();
    let node = cluster.test_node(cluster.restart(1).await);
    node.send(&tenant, &[span(TRACES.end, 1, 0)]).await;
    pass(30).await;
    node.flush().await;
    node.node.stop().await;

    std::fs::write(&path, backup).unwrap();

    // The second start has only the marker to go by.
    for _ in 0..2 {
        let node = cluster.test_node(cluster.restart(1).await);
        pass(10).await;
        let request = node.request(&tenant, SearchFilter::default());
        let range = (request.filter.from, request.filter.to);
        let found = node.node.query().search(request).await.unwrap();
        assert!(found.traces.len() >= TRACES.len() && !found.receipt.is_complete());
        let missing = &found.receipt.missing[0];
        assert_eq!((missing.from, missing.to), range);
        node.node.stop().await;
    }
}

/// Once the block was given up, its hour looked empty and complete although the store had all of it.
#[tokio::test(start_paused = true)]
async fn the_archives_answer_for_a_block_that_was_given_up() {
    for is_tier_off in [false, true] {
        let (cluster, author) = (Cluster::new(), Author::default());
        let node = cluster.test_node(cluster.found().await);
        archive_traces(&cluster, std::slice::from_ref(&node)).await;
        if is_tier_off {
            node.node.cold().turn_off(&author).await.unwrap();
        }
        delete_blocks(&cluster, 1);
        pass(10).await;

        node.node
            .admin()
            .give_up_lost_blocks(&author)
            .await
            .unwrap();

        assert_has_all(&node).await;
        let found = node
            .search(&TenantId::default(), SearchFilter::default())
            .await;
        assert_eq!(found.len(), TRACES.len());
        node.node.stop().await;
    }
}

#[tokio::test(start_paused = true)]
async fn the_archives_answer_for_a_last_holder_that_was_removed() {
    let cluster = Cluster {
        replication: 1,
        ..Cluster::new()
    };
    let nodes = cluster.three().await.map(|node| cluster.test_node(node));
    archive_traces(&cluster, &nodes).await;
    cluster.network.cut_off(&address(3));
    pass(5).await;

    nodes[0]
        .node
        .admin()
        .remove_node(NodeId(3), true)
        .await
        .unwrap();

    pass(5).await;
    for trace in TRACES {
        let found = nodes[1].find(&TenantId::default(), trace).await;
        assert_eq!(found.unwrap().span_count, 1);
    }
    stop_all(nodes.map(|one| one.node)).await;
}
