//! The first spans of a sender with a fast clock are stored in an hour that ends before the trace starts.

use std::time::Duration;

use spandrel_actors::Node;
use spandrel_actors::membership::NodeStart;
use spandrel_model::ids::TenantId;
use spandrel_model::search::SearchOrder;
use spandrel_model::tenancy::Author;

use super::found;
use super::joined::{BOTH, CREDIT_BYTES, TRACES, grow, jobs, roots, single_copies, start_first};
use crate::flows::value;
use crate::support::cold::{finished, move_now, turn_on};
use crate::support::members::{Cluster, stop_all};
use crate::support::{HOUR, Sent, TestNode, pass, span};

const SINGLE: &str = "{} | count() = 1";

/// Stores spans of a sender whose clock is an hour ahead.
async fn store(nodes: &[TestNode], spans: Vec<Sent>) {
    let ahead = |span| Sent {
        ahead_ms: 3_600_000,
        ..span
    };
    let spans = Vec::from_iter(spans.into_iter().map(ahead));
    nodes[0].send(&TenantId::default(), &spans).await;
    pass(15).await;
    for node in nodes {
        node.flush().await;
    }
}

/// Stores the roots in one hour, and their jobs in the next hour, in which the traces start.
async fn store_in_two_hours(cluster: &Cluster, nodes: &[TestNode]) {
    for spans in [roots(true), jobs(true)] {
        store(nodes, spans).await;
        cluster.clock.jump(HOUR);
        pass(15).await;
    }
}

async fn assert_judged_whole(nodes: &[TestNode]) {
    for node in nodes {
        for (text, traces) in [(SINGLE, 0), (BOTH, TRACES.len())] {
            for order in [SearchOrder::Newest, SearchOrder::Slowest] {
                assert_eq!(found(node, text, order).await.len(), traces, "{text}");
            }
            let spans = value(node, &format!("{text} | count_over_time()")).await + 0.0;
            assert_eq!(spans.to_string(), (2 * traces).to_string(), "{text}");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_trace_is_whole_after_its_shard_has_moved_without_the_first_hour() {
    let cluster = single_copies();
    let nodes = [start_first(&cluster, 8 * CREDIT_BYTES).await];
    store_in_two_hours(&cluster, &nodes).await;

    let [first] = nodes;
    let (nodes, _) = grow(&cluster, first).await;

    assert_judged_whole(&nodes).await;
    stop_all(nodes.map(|one| one.node)).await;
}

/// The first node has the roots and gets the two last hours back at once, but the jobs only later.
#[tokio::test(start_paused = true)]
async fn a_node_that_gets_a_shard_back_is_not_trusted_with_its_outdated_part() {
    let cluster = single_copies();
    let nodes = [start_first(&cluster, 8 * CREDIT_BYTES).await];
    store(&nodes, roots(true)).await;
    let [first] = nodes;
    let (nodes, _) = grow(&cluster, first).await;
    store(&nodes, jobs(true)).await;
    cluster.clock.jump(2 * HOUR);
    pass(15).await;

    let search = async {
        for _ in 0..500 {
            assert_eq!(found(&nodes[0], SINGLE, SearchOrder::Newest).await, []);
            let spans = value(&nodes[0], &format!("{BOTH} | count_over_time()")).await;
            assert_eq!(spans.to_string(), (2 * TRACES.len()).to_string());
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    };
    let admin = nodes[1].node.admin();
    let (left, ()) = tokio::join!(admin.leave_node(true), search);

    left.unwrap();
    assert_judged_whole(&nodes[..1]).await;
    stop_all(nodes.map(|one| one.node)).await;
}

/// Moves the first hour to the cold tier, and then all hours.
async fn assert_whole_in_archives(cluster: &Cluster, nodes: &[TestNode]) {
    store_in_two_hours(cluster, nodes).await;
    let (node, author) = (&nodes[0].node, Author::default());
    turn_on(node).await;
    for older_than_seconds in [1_800, 0] {
        let cold = node.cold();
        cold.start_move(&author, older_than_seconds).await.unwrap();
        assert_eq!(finished(node).await.error, None);
        assert_judged_whole(nodes).await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_trace_is_whole_in_the_cold_tier_of_a_single_node() {
    let cluster = single_copies();
    let nodes = [start_first(&cluster, 8 * CREDIT_BYTES).await];
    assert_whole_in_archives(&cluster, &nodes).await;
    stop_all(nodes.map(|one| one.node)).await;
}

#[tokio::test(start_paused = true)]
async fn a_trace_is_whole_in_the_cold_tier_of_three_nodes() {
    let cluster = Cluster::new();
    let nodes = cluster.three().await.map(|node| cluster.test_node(node));
    pass(20).await;
    assert_whole_in_archives(&cluster, &nodes).await;
    stop_all(nodes.map(|one| one.node)).await;
}

/// Each root has a page of its own, so the search reads the parts of the first hour by their durations.
#[tokio::test(start_paused = true)]
async fn the_slowest_archived_trace_is_ranked_with_the_spans_of_its_later_hour() {
    let cluster = single_copies();
    let mut outside = cluster.environment(1);
    outside.page_sizes.page.spans = 1;
    let node = Node::start(cluster.options(1, NodeStart::Found), outside).await;
    let nodes = [cluster.test_node(node.unwrap())];
    let roots = roots(true).into_iter().map(|root| Sent {
        duration_ms: 100 * u64::from(root.trace),
        note: "wanted",
        ..root
    });
    // The value run of a small archive is not read.
    let others = (20..30).map(|trace| span(trace, 1, 0));
    let later = others.chain(jobs(true).into_iter().take(1));
    for spans in [roots.collect(), later.collect()] {
        store(&nodes, spans).await;
        cluster.clock.jump(HOUR);
        pass(15).await;
    }
    turn_on(&nodes[0].node).await;
    move_now(&nodes[0].node).await;

    let text = "{ span.shop.note = `wanted` }";
    let slowest = found(&nodes[0], text, SearchOrder::Slowest).await;

    let expected = TRACES.take(1).chain(TRACES.skip(1).rev());
    assert_eq!(
        Vec::from_iter(slowest.iter().map(|trace| trace.0)),
        Vec::from_iter(expected)
    );
    stop_all(nodes.map(|one| one.node)).await;
}
