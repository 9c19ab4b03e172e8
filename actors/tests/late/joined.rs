//! Late spans reach a node that has joined after the first ones.

use spandrel_actors::membership::NodeStart;
use spandrel_actors::{Node, NodeOptions};
use spandrel_model::ids::{NodeId, TenantId};
use spandrel_model::search::{SearchOrder, SearchRequest, TraceState};
use spandrel_model::settings::PolicyFile;
use spandrel_model::survey::SurveyRequest;

use super::{primary_of, request, send};
use crate::counts::{statistics, sums};
use crate::flows::value;
use crate::support::cold::{move_now, turn_on};
use crate::support::members::{Cluster, join_at, stop_all};
use crate::support::{ERRORS_ONLY, HOUR, Sent, TestNode, apply, pass, span, trace_id};

pub(super) const TRACES: std::ops::Range<u8> = 1..13;
pub(super) const BOTH: &str =
    "{ resource.service.name = `shop` } && { resource.service.name = `pay` }";
pub(super) const CREDIT_BYTES: u64 = 8 << 20;
const WINDOW_SECONDS: u64 = 6 * 3_600;

pub(super) fn roots(error: bool) -> Vec<Sent> {
    TRACES
        .map(|trace| Sent {
            error,
            ..span(trace, 1, 0)
        })
        .collect()
}

pub(super) fn jobs(error: bool) -> Vec<Sent> {
    TRACES
        .map(|trace| Sent {
            error,
            service: "pay",
            ..span(trace, 2, 1)
        })
        .collect()
}

/// A cluster in which a shard leaves its earlier hours behind when it moves.
pub(super) fn single_copies() -> Cluster {
    Cluster {
        replication: 1,
        ..Cluster::new()
    }
}

/// Starts the first node, or starts it again.
pub(super) async fn start_first(cluster: &Cluster, credit_bytes: u64) -> TestNode {
    let options = NodeOptions {
        credit_bytes,
        recovery_window_seconds: WINDOW_SECONDS,
        ..cluster.options(1, NodeStart::Found)
    };
    cluster.test_node(Node::start(options, cluster.environment(1)).await.unwrap())
}

/// A node that has decided the roots.
pub(super) async fn first(cluster: &Cluster, has_failed: bool) -> TestNode {
    let node = start_first(cluster, 8 * CREDIT_BYTES).await;
    apply::<PolicyFile>(&node.node, ERRORS_ONLY).await.unwrap();
    send(&node, &roots(has_failed)).await;
    pass(15).await;
    node.flush().await;
    node
}

pub(super) async fn join(cluster: &Cluster, number: u64) -> TestNode {
    let options = NodeOptions {
        recovery_window_seconds: WINDOW_SECONDS,
        ..cluster.options(number, join_at(&[1]))
    };
    let node = Node::start(options, cluster.environment(number)).await;
    cluster.test_node(node.unwrap())
}

/// Adds two nodes. Returns all, and the traces that these lead.
pub(super) async fn grow(cluster: &Cluster, first: TestNode) -> ([TestNode; 3], Vec<u8>) {
    let [second, third] = [join(cluster, 2).await, join(cluster, 3).await];
    pass(20).await;
    let moved = Vec::from_iter(TRACES.filter(|trace| primary_of(&first, *trace) != NodeId(1)));
    assert!(!moved.is_empty());
    ([first, second, third], moved)
}

/// Asserts that a search for both services finds and counts each trace with its two spans.
pub(super) async fn assert_whole(node: &TestNode, include_dropped: bool, what: &str) {
    let request = SearchRequest {
        include_dropped,
        ..request(node, BOTH)
    };
    let counted = node
        .node
        .query()
        .survey(SurveyRequest::of(&request))
        .await
        .unwrap();
    let answer = node.node.query().search(request).await.unwrap();
    assert_eq!(
        (answer.receipt.missing, counted.receipt.missing),
        (vec![], vec![]),
        "{what}"
    );
    let found = Vec::from_iter(answer.traces.iter().map(|it| (it.trace_id, it.span_count)));
    assert_eq!(
        found,
        Vec::from_iter(TRACES.map(|trace| (trace_id(trace), 2))),
        "{what}"
    );
    let count: f64 = counted.survey.outcomes.iter().map(|one| one.traces).sum();
    assert_eq!(count.to_string(), TRACES.len().to_string(), "{what}");
}

#[tokio::test(start_paused = true)]
async fn a_dropped_trace_is_judged_by_its_spans_on_both_nodes() {
    let cluster = single_copies();
    let first = first(&cluster, false).await;
    let (nodes, _) = grow(&cluster, first).await;
    send(&nodes[1], &jobs(false)).await;
    for (seconds, place) in [(1, "in memory"), (70, "in the journal")] {
        pass(seconds).await;
        assert_whole(&nodes[2], true, place).await;
    }
    stop_all(nodes.map(|one| one.node)).await;
}

#[tokio::test(start_paused = true)]
async fn a_kept_trace_is_whole_before_its_late_spans_have_a_page_and_after_a_sudden_one() {
    for is_flushed in [false, true] {
        let cluster = single_copies();
        let first = first(&cluster, true).await;
        // The journals forget the keeps.
        cluster.clock.jump(9 * HOUR);
        first.send(&TenantId::default(), &[span(99, 1, 0)]).await;
        pass(15).await;
        let (nodes, _) = grow(&cluster, first).await;
        send(&nodes[1], &jobs(true)).await;
        pass(1).await;
        for node in nodes.iter().filter(|_| is_flushed) {
            node.flush().await;
        }
        pass(12).await;
        assert_whole(&nodes[2], false, &format!("flushed: {is_flushed}")).await;
        stop_all(nodes.map(|one| one.node)).await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_trace_that_was_dropped_before_a_move_is_searched_and_counted_before_the_late_spans_are_idle()
 {
    for (is_kept, replication) in [(true, 1), (false, 1), (true, 3), (false, 3)] {
        let cluster = Cluster {
            replication,
            ..Cluster::new()
        };
        let (nodes, _) = grow(&cluster, first(&cluster, false).await).await;
        send(&nodes[1], &jobs(is_kept)).await;
        pass(1).await;
        for node in nodes.iter().rev() {
            let what = format!("kept: {is_kept}; {replication} replicas");
            assert_whole(node, !is_kept, &what).await;
            if is_kept {
                let spans = value(node, "{} | count_over_time()").await;
                assert_eq!(spans.to_string(), (2 * TRACES.len()).to_string(), "{what}");
            }
        }
        stop_all(nodes.map(|one| one.node)).await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_late_keep_has_its_dropped_spans_after_a_sudden_page() {
    let cluster = single_copies();
    let (nodes, _) = grow(&cluster, first(&cluster, false).await).await;
    send(&nodes[1], &jobs(true)).await;
    pass(1).await;
    for node in &nodes {
        node.flush().await;
    }
    for trace in TRACES {
        let found = nodes[2].find(&TenantId::default(), trace).await.unwrap();
        assert_eq!(
            (found.state, found.span_count, found.missing),
            (TraceState::Kept, 2, vec![])
        );
    }
    pass(30).await;
    assert_whole(&nodes[2], false, "after a flush").await;
    stop_all(nodes.map(|one| one.node)).await;
}

#[tokio::test(start_paused = true)]
async fn a_trace_is_promoted_although_its_shard_has_moved() {
    for is_flushed in [false, true] {
        let (cluster, tenant) = (single_copies(), TenantId::default());
        let (nodes, _) = grow(&cluster, first(&cluster, false).await).await;
        let query = nodes[2].node.query();
        assert!(query.promote(&tenant, trace_id(99)).await.is_err());
        for trace in TRACES {
            query.promote(&tenant, trace_id(trace)).await.unwrap();
            for node in nodes.iter().filter(|_| is_flushed) {
                node.flush().await;
            }
        }
        pass(90).await;
        let listed = super::found(
            &nodes[2],
            "{ resource.service.name = `shop` }",
            SearchOrder::Newest,
        )
        .await;
        assert_eq!(
            Vec::from_iter(listed.iter().map(|(trace, spans, ..)| (*trace, *spans))),
            Vec::from_iter(TRACES.map(|trace| (trace, 1))),
            "flushed: {is_flushed}"
        );
        assert_eq!(
            sums(&statistics(&nodes[2], &tenant).await),
            [("shop", 12, 0)]
        );
        stop_all(nodes.map(|one| one.node)).await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_series_weighs_a_sampled_trace_by_its_late_error_on_another_node() {
    let cluster = single_copies();
    cluster.clock.jump(HOUR / 2);
    let first = first(&cluster, false).await;
    let policy =
        format!("{ERRORS_ONLY}  - {{name: some, type: probabilistic, sampling_percentage: 50}}\n");
    apply::<PolicyFile>(&first.node, &policy).await.unwrap();
    let others = |spans: Vec<Sent>| {
        Vec::from_iter(spans.into_iter().map(|one| Sent {
            trace: one.trace + 100,
            ..one
        }))
    };
    first
        .send(&TenantId::default(), &others(roots(false)))
        .await;
    pass(15).await;
    first.flush().await;
    // No later node gets a copy of that hour.
    cluster.clock.jump(3 * HOUR);
    pass(15).await;
    let (nodes, _) = grow(&cluster, first).await;
    // The hour of the join is copied meanwhile.
    pass(70).await;
    nodes[1]
        .send(&TenantId::default(), &others(jobs(true)))
        .await;
    for place in ["memory", "blocks", "archives"] {
        pass(3).await;
        for spans in [
            "{ status != error }",
            "{} | count() = 2 | { status = error }",
        ] {
            let count = value(&nodes[2], &format!("{spans} | count_over_time()")).await;
            assert_eq!(
                count.to_string(),
                TRACES.len().to_string(),
                "{spans} in {place}"
            );
        }
        for node in &nodes {
            node.flush().await;
        }
        if place == "blocks" {
            turn_on(&nodes[0].node).await;
            move_now(&nodes[0].node).await;
        }
    }
    stop_all(nodes.map(|one| one.node)).await;
}
