//! After a move or a failure, a query trusts no outdated replica, and fetches only the traces that no node can judge alone.

use std::time::Duration;

use spandrel_link::PeerService;
use spandrel_model::ids::{Bucket, NodeId, TenantId};
use spandrel_model::search::SearchOrder;
use spandrel_model::settings::PolicyFile;
use spandrel_model::survey::SurveyRequest;
use spandrel_runtime::Clock;

use super::hours::open_blocks;
use super::joined::{BOTH, TRACES, first, grow, jobs, join, roots, single_copies};
use super::{found, primary_of, request};
use crate::flows::value;
use crate::support::members::{Cluster, address, stop_all};
use crate::support::{ERRORS_ONLY, HOUR, Sent, TestNode, apply, pass, span};

async fn store(node: &TestNode, spans: &[Sent]) {
    node.send(&TenantId::default(), spans).await;
    pass(15).await;
    node.flush().await;
}

/// The same spans in traces that the first hour does not have.
fn renumbered(spans: Vec<Sent>) -> Vec<Sent> {
    let renumber = |span: Sent| Sent {
        trace: span.trace + 100,
        ..span
    };
    spans.into_iter().map(renumber).collect()
}

/// Asserts that a search, a count of traces and a series find the traces with both services, and that each asks every other node
/// at most twice.
async fn assert_no_fetch(cluster: &Cluster, nodes: &[TestNode], spans_of_trace: usize) {
    let (node, calls) = (&nodes[0], || cluster.network.calls(PeerService::Query));
    let (search, query) = (request(node, BOTH), node.node.query());
    let before = calls();
    let answer = query.search(search.clone()).await.unwrap();
    let after_search = calls();
    let counted = query.survey(SurveyRequest::of(&search)).await.unwrap();
    let after_count = calls();
    let spans = value(node, &format!("{BOTH} | count_over_time()")).await;

    let used = [
        after_search - before,
        after_count - after_search,
        calls() - after_count,
    ];
    assert!(
        used.iter().all(|calls| *calls <= 2 * (nodes.len() - 1)),
        "{used:?}"
    );
    assert_eq!(answer.receipt.missing, []);
    let sizes = Vec::from_iter(answer.traces.iter().map(|found| found.span_count as usize));
    assert_eq!(sizes, vec![spans_of_trace; TRACES.len()]);
    assert_eq!(counted.receipt.missing, []);
    assert!(!counted.survey.is_approximate);
    let traces: f64 = counted.survey.outcomes.iter().map(|one| one.traces).sum();
    assert_eq!(traces.to_string(), TRACES.len().to_string());
    assert_eq!(
        spans.to_string(),
        (spans_of_trace * TRACES.len()).to_string()
    );
}

/// A series fetched every trace of several hours once its shard had moved, and a count listed all traces.
#[tokio::test(start_paused = true)]
async fn a_former_replica_judges_the_traces_of_its_hours_alone() {
    let cluster = single_copies();
    let first = first(&cluster, true).await;
    cluster.clock.jump(HOUR);
    store(&first, &jobs(true)).await;
    cluster.clock.jump(3 * HOUR);
    pass(15).await;

    let (nodes, _) = grow(&cluster, first).await;

    let [first, second, third] = nodes;
    let nodes = [third, second, first];
    assert_no_fetch(&cluster, &nodes, 2).await;
    stop_all(nodes.map(|one| one.node)).await;
}

/// The new primary has inherited the dropped spans, so a late keep needs no other node.
#[tokio::test(start_paused = true)]
async fn a_late_keep_after_a_move_is_not_divided() {
    let cluster = single_copies();
    let first = first(&cluster, true).await;
    cluster.clock.jump(3 * HOUR);
    pass(15).await;
    store(&first, &renumbered(roots(false))).await;
    let (nodes, _) = grow(&cluster, first).await;

    nodes[0]
        .send(&TenantId::default(), &renumbered(jobs(true)))
        .await;

    // Before its page, a count that met such a trace had to begin again, and gave up while more arrived.
    pass(1).await;
    assert_no_fetch(&cluster, &nodes, 2).await;
    pass(15).await;
    for node in &nodes {
        node.flush().await;
    }
    assert_no_fetch(&cluster, &nodes, 2).await;
    stop_all(nodes.map(|one| one.node)).await;
}

/// The former replica answers for an old hour, and also has the first spans of newer traces.
#[tokio::test(start_paused = true)]
async fn the_outdated_part_on_a_former_replica_is_no_result() {
    let cluster = single_copies();
    let first = first(&cluster, true).await;
    cluster.clock.jump(3 * HOUR);
    pass(15).await;
    store(&first, &renumbered(roots(true))).await;
    let (nodes, _) = grow(&cluster, first).await;

    store(&nodes[1], &renumbered(jobs(true))).await;

    for order in [SearchOrder::Newest, SearchOrder::Slowest] {
        let single = found(&nodes[2], "{} | count() = 1", order).await;
        assert_eq!(
            Vec::from_iter(single.iter().map(|one| one.0)),
            Vec::from_iter(TRACES)
        );
        let whole = found(&nodes[2], BOTH, order).await;
        assert_eq!(whole.len(), TRACES.len());
    }
    stop_all(nodes.map(|one| one.node)).await;
}

/// The traces stayed listed as divided after their first spans had been copied, so every later query fetched them.
#[tokio::test(start_paused = true)]
async fn a_copy_unites_the_late_spans_that_a_joining_replica_has_stored() {
    const LATE_SPANS: u8 = 100;
    let (cluster, tenant) = (single_copies(), TenantId::default());
    let first = first(&cluster, true).await;
    cluster.clock.jump(3 * HOUR);
    pass(15).await;
    store(&first, &renumbered(roots(true))).await;

    let second = join(&cluster, 2).await;
    for id in 2..2 + LATE_SPANS {
        let late = TRACES.map(|trace| Sent {
            service: "pay",
            ..span(trace + 100, id, 1)
        });
        first.send(&tenant, &Vec::from_iter(late)).await;
        second.flush().await;
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
    pass(60).await;

    let nodes = [first, second];
    assert_no_fetch(&cluster, &nodes, 1 + usize::from(LATE_SPANS)).await;
    stop_all(nodes.map(|one| one.node)).await;
    // Within one hour and with one probability, a block lists only a trace that has been divided.
    let hour = Bucket::containing(cluster.clock.now(), HOUR);
    let listed = open_blocks(&cluster, 2).continued(hour, &tenant, &|_| true);
    let listed = listed.unwrap();
    assert!(!listed.is_empty() && listed.iter().all(|trace| !trace.is_divided));
}

/// A follower left out the acknowledged spans of whose commit it had not heard, and called its answer complete.
#[tokio::test(start_paused = true)]
async fn a_follower_waits_for_the_last_spans_of_a_lost_primary() {
    let cluster = Cluster::new();
    let nodes = cluster.three().await.map(|node| cluster.test_node(node));
    // No verdict follows these spans at once, which would tell the followers of their commit.
    apply::<PolicyFile>(&nodes[0].node, ERRORS_ONLY)
        .await
        .unwrap();
    pass(20).await;
    let mut spans = roots(false);
    spans.retain(|span| primary_of(&nodes[0], span.trace) == NodeId(3));
    assert!(!spans.is_empty());
    nodes[2].send(&TenantId::default(), &spans).await;

    cluster.network.cut_off(&address(3));

    let query = nodes[0].node.query();
    let answer = query.search(request(&nodes[0], "{}")).await.unwrap();
    assert_eq!(answer.receipt.missing, []);
    assert_eq!(answer.traces.len(), spans.len());
    stop_all(nodes.map(|one| one.node)).await;
}
