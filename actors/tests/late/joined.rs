//! Late spans reach a node that has joined after the first ones, which only the first node has.

use spandrel_actors::membership::NodeStart;
use spandrel_actors::{Node, NodeOptions};
use spandrel_model::ids::{NodeId, TenantId};
use spandrel_model::search::{SearchOrder, SearchRequest, TraceState};
use spandrel_model::settings::PolicyFile;
use spandrel_model::survey::SurveyRequest;
use spandrel_model::verdict::Trigger;
use spandrel_runtime::Clock;
use spandrel_test_spans::noise;

use super::{primary_of, request, send};
use crate::counts::{statistics, sums};
use crate::flows::value;
use crate::support::cold::{move_now, turn_on};
use crate::support::members::{Cluster, address, stop_all};
use crate::support::{ERRORS_ONLY, HOUR, Sent, TestNode, apply, pass, span, trace_id};

pub(super) const TRACES: std::ops::Range<u8> = 1..13;
pub(super) const BOTH: &str =
    "{ resource.service.name = `shop` } && { resource.service.name = `pay` }";
pub(super) const CREDIT_BYTES: u64 = 8 << 20;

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

/// A node that has decided the roots.
pub(super) async fn first(cluster: &Cluster, has_failed: bool) -> TestNode {
    first_with(cluster, has_failed, 8 * CREDIT_BYTES).await
}

/// Starts the first node, or starts it again.
pub(super) async fn start_first(cluster: &Cluster, credit_bytes: u64) -> TestNode {
    let options = NodeOptions {
        credit_bytes,
        recovery_window_seconds: 6 * 3_600,
        ..cluster.options(1, NodeStart::Found)
    };
    cluster.test_node(Node::start(options, cluster.environment(1)).await.unwrap())
}

async fn first_with(cluster: &Cluster, has_failed: bool, credit_bytes: u64) -> TestNode {
    let node = start_first(cluster, credit_bytes).await;
    apply::<PolicyFile>(&node.node, ERRORS_ONLY).await.unwrap();
    send(&node, &roots(has_failed)).await;
    pass(15).await;
    node.flush().await;
    node
}

/// Adds two nodes. Returns all, and the traces that these lead.
pub(super) async fn grow(cluster: &Cluster, first: TestNode) -> ([TestNode; 3], Vec<u8>) {
    let [second, third] =
        [cluster.join(2).await, cluster.join(3).await].map(|node| cluster.test_node(node));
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

pub(super) async fn restart_later_nodes(cluster: &Cluster, nodes: [TestNode; 2]) -> [TestNode; 2] {
    stop_all(nodes.map(|one| one.node)).await;
    let restarted = tokio::join!(cluster.restart(2), cluster.restart(3));
    <[Node; 2]>::from(restarted).map(|node| cluster.test_node(node))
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

/// Three nodes, of which only the first knows that the roots were dropped.
pub(super) async fn with_unknown_drops(cluster: &Cluster) -> ([TestNode; 3], Vec<u8>) {
    let first = first_with(cluster, false, CREDIT_BYTES).await;
    // A joining node gets the verdicts of as much journal as the first one has credit.
    while first.node.admin().status().await.journal_bytes < 2 * CREDIT_BYTES {
        let now = cluster.clock.now().0;
        let filler = (1..=64).map(|id| Sent {
            note: noise(now + u64::from(id), 12_000).leak(),
            ..span(id, 1, 0)
        });
        first
            .send(&"other".parse().unwrap(), &Vec::from_iter(filler))
            .await;
        cluster.clock.jump(HOUR / 30);
        pass(1).await;
    }
    grow(cluster, first).await
}

#[tokio::test(start_paused = true)]
async fn a_drop_that_was_not_repeated_for_a_new_node_is_found_by_a_late_error() {
    let (cluster, tenant) = (single_copies(), TenantId::default());
    let (nodes, moved) = with_unknown_drops(&cluster).await;
    send(
        &nodes[1],
        &[roots(false), jobs(true)].concat()[TRACES.len() / 2..],
    )
    .await;
    pass(30).await;

    let trigger = nodes[2]
        .find(&tenant, moved[0])
        .await
        .unwrap()
        .decision
        .unwrap()
        .trigger;
    assert_eq!(
        trigger,
        Trigger::EarlyKeep,
        "its node has not known the drop"
    );
    assert_whole(&nodes[2], false, "kept").await;
    assert_eq!(
        sums(&statistics(&nodes[2], &tenant).await),
        [("pay", 12, 12), ("shop", 12, 0)]
    );
    stop_all(nodes.map(|one| one.node)).await;
}

#[tokio::test(start_paused = true)]
async fn such_a_drop_is_searched_and_counted_before_the_late_spans_are_idle() {
    for (is_kept, replication) in [(true, 1), (false, 1), (true, 3), (false, 3)] {
        let cluster = Cluster {
            replication,
            ..Cluster::new()
        };
        let ([first, second, third], _) = with_unknown_drops(&cluster).await;
        // With more memory, the first node lets the others copy its kept traces.
        first.node.stop().await;
        let nodes = [start_first(&cluster, 8 * CREDIT_BYTES).await, second, third];
        pass(120).await;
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
async fn a_late_keep_gets_the_spans_of_a_node_that_was_down_although_its_primary_restarts() {
    for (knows_drop, leap) in [(true, 0), (false, 0), (true, 48 * HOUR), (false, 48 * HOUR)] {
        let cluster = single_copies();
        let ([first, second, third], moved) = if knows_drop {
            let first = first(&cluster, false).await;
            grow(&cluster, first).await
        } else {
            with_unknown_drops(&cluster).await
        };
        cluster.network.cut_off(&address(1));
        pass(5).await;
        let (early, later): (Vec<_>, Vec<_>) = jobs(true)
            .into_iter()
            .partition(|job| job.trace == moved[0]);
        send(&second, &early).await;
        pass(150).await;
        let part = second.find(&TenantId::default(), moved[0]).await.unwrap();
        assert!(!part.is_complete(), "its root is on the node that is down");
        // All clocks are wrong for a while, which trims no journal.
        cluster.clock.jump(leap);
        pass(30).await;
        let [second, third] = restart_later_nodes(&cluster, [second, third]).await;
        pass(if leap > 0 { 30 } else { 0 }).await;
        cluster.clock.jump_back(leap);
        cluster.network.heal(&address(1));
        pass(30).await;
        send(&second, &later).await;
        pass(20).await;
        let what = format!("knows the drop: {knows_drop}; leap: {leap}");
        assert_whole(&third, false, &what).await;
        stop_all([first.node, second.node, third.node]).await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_recall_that_has_waited_beyond_the_recovery_window_stores_nothing() {
    let cluster = single_copies();
    let first = first(&cluster, false).await;
    let ([first, second, third], moved) = grow(&cluster, first).await;
    cluster.network.cut_off(&address(1));
    pass(5).await;
    let mut job = jobs(true);
    job.retain(|job| job.trace == moved[0]);
    send(&second, &job).await;
    pass(150).await;
    let blocks = || {
        [2, 3].map(|node| {
            std::fs::read_dir(cluster.data_dir(node).join("blocks"))
                .unwrap()
                .count()
        })
    };
    tokio::join!(second.flush(), third.flush());
    let before = blocks();
    stop_all([second.node, third.node]).await;
    cluster.clock.jump(8 * HOUR);
    cluster.network.heal(&address(1));
    let restarted = tokio::join!(cluster.restart(2), cluster.restart(3));
    let [second, third] = <[Node; 2]>::from(restarted).map(|node| cluster.test_node(node));
    pass(90).await;
    tokio::join!(second.flush(), third.flush());
    assert_eq!(
        blocks(),
        before,
        "a block of this hour would outlast the retention of the trace"
    );
    stop_all([first.node, second.node, third.node]).await;
}

#[tokio::test(start_paused = true)]
async fn a_drop_is_recalled_although_the_page_could_not_wait_for_the_lookup() {
    let cluster = single_copies();
    let (nodes, _) = with_unknown_drops(&cluster).await;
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
async fn a_trace_is_promoted_although_only_its_former_primary_has_it() {
    for (knows_drop, is_flushed) in [(true, false), (true, true), (false, true)] {
        let (cluster, tenant) = (single_copies(), TenantId::default());
        let (nodes, _) = if knows_drop {
            grow(&cluster, first(&cluster, false).await).await
        } else {
            with_unknown_drops(&cluster).await
        };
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
            "knows the drop: {knows_drop}; flushed: {is_flushed}"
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

/// It may be the only node with these spans, as it is if a primary has given their recall up.
#[tokio::test(start_paused = true)]
async fn a_former_replica_serves_dropped_spans_although_it_has_learnt_of_their_keep() {
    let cluster = Cluster {
        replication: 2,
        ..Cluster::new()
    };
    let (nodes, _) = grow(&cluster, first(&cluster, false).await).await;
    send(&nodes[1], &jobs(true)).await;
    pass(15).await;
    for node in &nodes {
        node.flush().await;
    }
    // The first node replaces the second one, and gets the latest verdicts before it copies older pages.
    let [first, second, third] = nodes;
    let watch = async {
        for tick in 0..1_000 {
            tokio::time::sleep(std::time::Duration::from_millis(20)).await;
            for trace in TRACES {
                let own = first.spans_alone(&TenantId::default(), trace).await;
                assert!(!own.is_empty(), "trace {trace} at tick {tick}");
            }
        }
    };
    tokio::join!(second.node.stop(), watch);
    stop_all([first.node, third.node]).await;
}
