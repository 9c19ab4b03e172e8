//! A shard moves with its history, so its former replicas are not needed for late spans.

use spandrel_actors::Node;
use spandrel_model::cluster::ClusterView;
use spandrel_model::ids::{NodeId, TenantId};
use spandrel_model::search::TraceState;
use spandrel_model::splitmix::mix;
use spandrel_model::verdict::Trigger;

use super::joined::{TRACES, assert_whole, first, grow, jobs, roots, single_copies};
use super::{primary_of, send};
use crate::counts::{statistics, sums};
use crate::flows::value;
use crate::support::members::{Cluster, address, stop_all};
use crate::support::{HOUR, Sent, TestNode, pass, span};

/// Asserts that each trace is fetched in this state with so many spans, and that nothing is said to be missing.
async fn assert_fetched(node: &TestNode, state: TraceState, spans: usize, what: &str) {
    let tenant = TenantId::default();
    for trace in TRACES {
        let found = node.find(&tenant, trace).await.unwrap();
        assert_eq!((found.state, found.missing), (state, vec![]), "{what}");
        assert_eq!(node.spans(&tenant, trace).await.len(), spans, "{what}");
    }
}

async fn restart(cluster: &Cluster, [second, third]: [TestNode; 2]) -> [TestNode; 2] {
    stop_all([second.node, third.node]).await;
    let restarted = tokio::join!(cluster.restart(2), cluster.restart(3));
    let nodes = <[Node; 2]>::from(restarted).map(|node| cluster.test_node(node));
    pass(15).await;
    nodes
}

#[tokio::test(start_paused = true)]
async fn late_spans_find_their_trace_although_the_node_that_decided_it_is_down() {
    for (was_kept, is_kept) in [(false, false), (false, true), (true, true)] {
        for restarts in [false, true] {
            let cluster = Cluster::new();
            let ([first, second, third], _) = grow(&cluster, first(&cluster, was_kept).await).await;
            cluster.network.cut_off(&address(1));
            pass(15).await;
            let mut later = [second, third];
            if restarts {
                later = restart(&cluster, later).await;
            }
            send(&later[0], &jobs(is_kept)).await;
            let state = if is_kept {
                TraceState::Kept
            } else {
                TraceState::Dropped
            };
            for seconds in [1, 90] {
                pass(seconds).await;
                let what =
                    format!("kept: {was_kept}, {is_kept}; restarts: {restarts}; {seconds} s");
                assert_fetched(&later[1], state, 2, &what).await;
                assert_whole(&later[1], !is_kept, &what).await;
            }
            cluster.network.heal(&address(1));
            let [second, third] = later;
            stop_all([first.node, second.node, third.node]).await;
        }
    }
}

#[tokio::test(start_paused = true)]
async fn dropped_traces_survive_the_leave_of_their_only_replica() {
    let (cluster, tenant) = (single_copies(), TenantId::default());
    let ([first, second, third], _) = grow(&cluster, first(&cluster, false).await).await;
    // The second node passes on what it has inherited.
    for leaving in [&first, &second] {
        leaving.node.admin().leave_node(true).await.unwrap();
        pass(30).await;
    }
    stop_all([first.node, second.node]).await;
    for node in [1, 2] {
        third
            .node
            .admin()
            .remove_node(NodeId(node), false)
            .await
            .unwrap();
    }
    assert_fetched(&third, TraceState::Dropped, 1, "dropped").await;

    send(&third, &[roots(false), jobs(true)].concat()).await;
    pass(30).await;
    let decision = third.find(&tenant, 1).await.unwrap().decision.unwrap();
    assert_eq!(decision.trigger, Trigger::LateSpan);
    assert_whole(&third, false, "kept").await;
    assert_eq!(
        sums(&statistics(&third, &tenant).await),
        [("pay", 12, 12), ("shop", 12, 0)]
    );
    third.node.stop().await;
}

/// The journal of the first node then has a drop, a gap that it inherits, and later records, in this order of time.
#[tokio::test(start_paused = true)]
async fn a_replica_that_returns_knows_the_newest_verdicts() {
    for is_kept in [false, true] {
        let cluster = single_copies();
        let (nodes, _) = grow(&cluster, first(&cluster, false).await).await;
        send(&nodes[1], &jobs(is_kept)).await;
        pass(30).await;
        for leaving in &nodes[1..] {
            leaving.node.admin().leave_node(true).await.unwrap();
            pass(30).await;
        }
        assert!(
            TRACES
                .into_iter()
                .all(|trace| primary_of(&nodes[0], trace) == NodeId(1))
        );
        let state = if is_kept {
            TraceState::Kept
        } else {
            TraceState::Dropped
        };
        assert_fetched(&nodes[0], state, 2, "after the return").await;
        assert_whole(&nodes[0], true, "after the return").await;
        stop_all(nodes.map(|one| one.node)).await;
    }
}

/// The inherited spans fill a fragment, and lie between two records of the first node's own journal.
#[tokio::test(start_paused = true)]
async fn a_replica_that_returns_writes_a_large_trace_whole() {
    let (cluster, tenant) = (single_copies(), TenantId::default());
    let (nodes, moved) = grow(&cluster, first(&cluster, false).await).await;
    let (trace, note) = (moved[0], &*"x".repeat(450_000).leak());
    for id in 3..15 {
        let large = Sent {
            note,
            ..span(trace, id, 1)
        };
        send(&nodes[1], &[large]).await;
    }
    pass(30).await;
    for leaving in &nodes[1..] {
        leaving.node.admin().leave_node(true).await.unwrap();
        pass(30).await;
    }
    send(&nodes[0], &jobs(true)).await;
    pass(30).await;
    nodes[0].flush().await;
    assert_eq!(nodes[0].spans_alone(&tenant, trace).await.len(), 14);
    stop_all(nodes.map(|one| one.node)).await;
}

#[tokio::test(start_paused = true)]
async fn a_new_primary_has_the_recent_hours_and_leaves_older_ones_to_their_holder() {
    for (hours_later, has_copy) in [(0, true), (1, true), (2, false)] {
        let cluster = single_copies();
        let first = first(&cluster, true).await;
        cluster.clock.jump(hours_later * HOUR);
        pass(15).await;
        let (nodes, moved) = grow(&cluster, first).await;
        let view: ClusterView = nodes[0].node.admin().cluster().await;
        assert_eq!(view.lacking_copies, 0);
        for trace in moved {
            let primary = &nodes[usize::try_from(primary_of(&nodes[0], trace).0).unwrap() - 1];
            let own = primary.spans_alone(&TenantId::default(), trace).await;
            assert_eq!(
                own.len(),
                usize::from(has_copy),
                "after {hours_later} hours"
            );
        }
        send(&nodes[1], &jobs(true)).await;
        pass(30).await;
        assert_whole(&nodes[2], false, "with late spans").await;
        let spans = value(&nodes[2], "{} | count_over_time()").await;
        assert_eq!(spans.to_string(), (2 * TRACES.len()).to_string());
        stop_all(nodes.map(|one| one.node)).await;
    }
}

/// Text that hardly compresses.
fn noise(seed: u8) -> &'static str {
    let places = (0..450_000).map(|place| mix(place << 8 | u64::from(seed)));
    String::from_iter(places.map(|number| char::from(number.to_le_bytes()[0] & 127))).leak()
}

#[tokio::test(start_paused = true)]
async fn a_history_that_is_larger_than_a_message_reaches_every_replica() {
    let (cluster, traces) = (Cluster::new(), 1..=3);
    let first = first(&cluster, false).await;
    for (id, note) in (3..6).map(|id| (id, noise(id))) {
        for trace in traces.clone() {
            send(
                &first,
                &[Sent {
                    note,
                    ..span(trace, id, 1)
                }],
            )
            .await;
        }
    }
    pass(15).await;
    let (nodes, _) = grow(&cluster, first).await;
    send(&nodes[1], &jobs(true)).await;
    pass(30).await;
    for node in &nodes {
        for trace in traces.clone() {
            assert_eq!(node.spans_alone(&TenantId::default(), trace).await.len(), 5);
        }
    }
    stop_all(nodes.map(|node| node.node)).await;
}
