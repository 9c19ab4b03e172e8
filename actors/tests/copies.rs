//! Older data with too few copies is copied by the nodes that should hold it.

use std::collections::BTreeSet;
use std::time::Duration;

use spandrel_model::cluster::{ClusterView, NodeUse};
use spandrel_model::ids::{NodeId, SpanId, TenantId};
use spandrel_model::search::SearchFilter;

use crate::support::members::{Cluster, state_of_node, stop_all, voters};
use crate::support::{TestNode, pass, span};

const TRACES: std::ops::Range<u8> = 0..24;
/// Longest wait for copies in seconds: a page may wait for ten minutes.
const PATIENCE_S: u64 = 900;

pub(crate) async fn until(node: &TestNode, condition: impl Fn(&ClusterView) -> bool) {
    let admin = node.node.admin();
    let watching = async {
        while !condition(&admin.cluster().await) {
            tokio::time::sleep(Duration::from_millis(100)).await;
        }
    };
    let limit = Duration::from_secs(PATIENCE_S);
    if tokio::time::timeout(limit, watching).await.is_err() {
        panic!("not in time: {:#?}", admin.cluster().await);
    }
}

fn in_sync(view: &ClusterView, node: u64) -> u32 {
    let mut nodes = view.nodes.iter();
    let node = nodes.find(|one| one.node == NodeId(node)).unwrap();
    node.in_sync_shards + node.filling_shards
}

fn needed(view: &ClusterView, node: u64) -> u32 {
    let mut nodes = view.nodes.iter();
    nodes
        .find(|one| one.node == NodeId(node))
        .unwrap()
        .needed_copies
}

/// Sends two spans of each trace and waits until all are decided and in blocks.
pub(crate) async fn send_and_store(nodes: &[&TestNode]) {
    let tenant = TenantId::default();
    for trace in TRACES {
        let spans = [span(trace, 1, 0), span(trace, 2, 1)];
        nodes[0].send(&tenant, &spans).await;
    }
    pass(70).await;
    for node in nodes {
        node.flush().await;
    }
}

/// Checks that every trace is found once, in complete results.
pub(crate) async fn check_all_traces(node: &TestNode) {
    let tenant = TenantId::default();
    // During an election, results say that newer data may be missing.
    for _ in 0..100 {
        let answer = node.find(&tenant, TRACES.start).await;
        if answer.is_some_and(|answer| answer.missing.is_empty()) {
            break;
        }
        pass(1).await;
    }
    for trace in TRACES {
        let answer = node.find(&tenant, trace).await.expect("the trace");
        assert!(answer.missing.is_empty(), "{:?}", answer.missing);
        let spans = node.spans(&tenant, trace).await;
        let both: BTreeSet<SpanId> = [1, 2].map(|id| SpanId([id; 8])).into();
        assert_eq!(spans, both, "trace {trace}");
    }
    let found = node.search(&tenant, SearchFilter::default()).await;
    assert_eq!(found.len(), TRACES.len());
    assert!(found.iter().all(|found| found.span_count == 2), "{found:?}");
}

#[tokio::test(start_paused = true)]
async fn data_of_a_founding_node_survives_its_loss() {
    let cluster = Cluster {
        replication: 2,
        ..Cluster::new()
    };
    let first = cluster.test_node(cluster.found().await);
    send_and_store(&[&first]).await;
    let second = cluster.test_node(cluster.join(2).await);
    let third = cluster.test_node(cluster.join(3).await);
    until(&second, |view| {
        view.lacking.is_empty() && voters(view).len() == 3
    })
    .await;
    until(&second, |view| view.lacking_copies == 0).await;
    check_all_traces(&third).await;
    first.node.stop().await;
    until(&second, |view| view.lacking.is_empty()).await;
    check_all_traces(&second).await;
    check_all_traces(&third).await;
    // and copies survive a restart
    third.node.stop().await;
    let third = cluster.test_node(cluster.restart(3).await);
    until(&second, |view| view.lacking.is_empty()).await;
    check_all_traces(&third).await;
    stop_all([second.node, third.node]).await;
}

#[tokio::test(start_paused = true)]
async fn a_node_leaves_after_its_older_data_was_copied() {
    let cluster = Cluster {
        replication: 2,
        ..Cluster::new()
    };
    let [first, second, third] = cluster.three().await.map(|node| cluster.test_node(node));
    until(&first, |view| {
        view.lacking.is_empty() && view.lacking_copies == 0
    })
    .await;
    send_and_store(&[&first, &second, &third]).await;
    third.node.admin().leave_node(true).await.unwrap();
    until(&first, |view| in_sync(view, 3) == 0 && needed(view, 3) == 0).await;
    third.node.stop().await;
    until(&first, |view| state_of_node(view, 3) == Some(NodeUse::Down)).await;
    first
        .node
        .admin()
        .remove_node(NodeId(3), false)
        .await
        .unwrap();
    until(&first, |view| view.lacking.is_empty()).await;
    check_all_traces(&first).await;
    check_all_traces(&second).await;
    stop_all([first.node, second.node]).await;
}

#[tokio::test(start_paused = true)]
async fn data_of_a_node_that_is_down_for_long_is_copied() {
    let cluster = Cluster {
        replication: 2,
        ..Cluster::new()
    };
    let [first, second, third] = cluster.three().await.map(|node| cluster.test_node(node));
    until(&first, |view| {
        view.lacking.is_empty() && view.lacking_copies == 0
    })
    .await;
    send_and_store(&[&first, &second, &third]).await;
    third.node.stop().await;
    until(&first, |view| view.lacking.is_empty()).await;
    assert!(
        held_with_one_other(&first, 3) > 0,
        "copies of what it holds are one too few"
    );
    pass(700).await;
    assert_eq!(held_with_one_other(&first, 3), 0, "others have copied it");
    first
        .node
        .admin()
        .remove_node(NodeId(3), false)
        .await
        .unwrap();
    until(&first, |view| view.lacking_copies == 0).await;
    second.node.stop().await;
    check_all_traces_locally(&first).await;
    stop_all([first.node]).await;
}

/// The number of pieces of older data that node `node` holds together with at most one other node.
fn held_with_one_other(asked: &TestNode, node: u64) -> usize {
    let state = asked.node.cluster();
    let records = state.holders.values().flat_map(|records| records.values());
    let few = records.filter(|holders| holders.contains(&NodeId(node)) && holders.len() <= 2);
    few.count()
}

/// Like [`check_all_traces`], for a node without a majority, whose results are never complete.
async fn check_all_traces_locally(node: &TestNode) {
    let tenant = TenantId::default();
    for trace in TRACES {
        assert_eq!(
            node.spans_alone(&tenant, trace).await.len(),
            2,
            "trace {trace}"
        );
    }
}

#[tokio::test(start_paused = true)]
async fn the_only_copy_is_removed_only_if_its_loss_is_accepted() {
    let cluster = Cluster {
        replication: 1,
        ..Cluster::new()
    };
    let [first, second, third] = cluster.three().await.map(|node| cluster.test_node(node));
    until(&first, |view| (1..=3).all(|node| in_sync(view, node) > 0)).await;
    send_and_store(&[&first, &second, &third]).await;
    third.node.stop().await;
    until(&first, |view| state_of_node(view, 3) == Some(NodeUse::Down)).await;
    let refused = first
        .node
        .admin()
        .remove_node(NodeId(3), false)
        .await
        .unwrap_err();
    assert_eq!(refused.code, "only_copy");
    assert!(refused.message.contains("--i-accept-loss"), "{refused}");
    first
        .node
        .admin()
        .remove_node(NodeId(3), true)
        .await
        .unwrap();
    until(&first, |view| {
        view.lacking.is_empty() && view.lost_pieces > 0
    })
    .await;
    send_and_store(&[&first, &second]).await;
    stop_all([first.node, second.node]).await;
}

/// A copied fragment has only the spans that its sender had. After a restart the receiver must not treat it as a fragment
/// of its own, which would cover all earlier records.
#[tokio::test(start_paused = true)]
async fn unpaged_late_spans_survive_copying_and_a_restart() {
    let cluster = Cluster {
        replication: 2,
        ..Cluster::new()
    };
    let first = cluster.test_node(cluster.found().await);
    send_and_store(&[&first]).await;
    let second = cluster.test_node(cluster.join(2).await);
    until(&first, |view| view.lacking.is_empty()).await;
    // kept in the common term, and copied with the others
    let tenant = TenantId::default();
    for trace in TRACES {
        first.send(&tenant, &[span(trace, 3, 1)]).await;
    }
    pass(70).await;
    first.flush().await;
    until(&first, |view| view.lacking_copies == 0).await;
    for trace in TRACES {
        first.send(&tenant, &[span(trace, 4, 1)]).await;
    }
    pass(2).await;
    second.node.stop().await;
    let second = cluster.test_node(cluster.restart(2).await);
    until(&first, |view| view.lacking.is_empty()).await;
    second.flush().await;
    let all: BTreeSet<SpanId> = [1, 2, 3, 4].map(|id| SpanId([id; 8])).into();
    for trace in TRACES {
        assert_eq!(
            second.spans_alone(&tenant, trace).await,
            all,
            "trace {trace}"
        );
    }
    stop_all([first.node, second.node]).await;
}
