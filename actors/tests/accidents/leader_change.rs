//! Queries while no Raft leader can confirm the shard map.

use std::time::Duration;

use spandrel_model::ids::TenantId;
use spandrel_model::search::SearchFilter;
use tokio::time::Instant;

use super::outages::running;
use crate::support::members::{address, stop_all};
use crate::support::{TestNode, pass};

/// Whether a search says that the node has no contact to the majority, and how long the search takes.
async fn search(node: &TestNode, timeout_ms: u64) -> (bool, Duration) {
    let mut request = node.request(&TenantId::default(), SearchFilter::default());
    request.timeout_ms = timeout_ms;
    let began = Instant::now();
    let answer = node.node.query().search(request).await.unwrap();
    let mut missing = answer.receipt.missing.iter();
    let is_cut_off = missing.any(|part| part.reason.contains("no contact to the majority"));
    (is_cut_off, began.elapsed())
}

#[tokio::test(start_paused = true)]
async fn a_query_waits_for_the_next_leader() {
    // given three nodes whose leader is gone
    let (cluster, nodes) = running::<3>(3).await;
    pass(10).await;
    cluster.network.cut_off(&address(1));

    // when a short query cannot wait for the election
    let (is_cut_off, _) = search(&nodes[1], 100).await;
    assert!(is_cut_off);

    // then a longer query still waits, and has contact to the majority
    let (is_cut_off, _) = search(&nodes[1], 10_000).await;
    assert!(!is_cut_off);

    // and the old leader says that it has none, within the time that the API gives a short query
    let (is_cut_off, took) = search(&nodes[0], 500).await;
    assert!(
        is_cut_off && took < Duration::from_millis(1_500),
        "{took:?}"
    );

    cluster.network.heal(&address(1));
    stop_all(nodes.map(|node| node.node)).await;
}

#[tokio::test(start_paused = true)]
async fn a_node_that_is_cut_off_waits_for_a_leader_only_once() {
    let (cluster, nodes) = running::<3>(3).await;
    pass(10).await;
    cluster.network.cut_off(&address(3));
    let query = nodes[2].node.query();
    let request = nodes[2].request(&TenantId::default(), SearchFilter::default());
    let mut times = Vec::new();
    for _ in 0..2 {
        let began = Instant::now();
        let answer = query.search(request.clone()).await.unwrap();
        assert!(!answer.receipt.is_complete());
        times.push(began.elapsed());
    }
    assert!(times[1] + Duration::from_secs(1) < times[0], "{times:?}");

    cluster.network.heal(&address(3));
    stop_all(nodes.map(|node| node.node)).await;
}
