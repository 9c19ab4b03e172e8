//! The only node that can know a drop is down.

use spandrel_actors::Node;
use spandrel_assembler::limits::MAX_LATE_KEEPS;
use spandrel_model::ids::{NodeId, TenantId};
use spandrel_model::search::{SearchOrder, SearchRequest};

use super::joined::{
    BOTH, CREDIT_BYTES, TRACES, assert_whole, first, grow, jobs, restart_later_nodes, roots,
    single_copies, start_first, with_unknown_drops,
};
use super::{request, send};
use crate::counts::{statistics, sums};
use crate::support::members::{Cluster, address, stop_all};
use crate::support::{Sent, TestNode, pass, span, trace_id};

async fn may_lack_drops(node: &TestNode) -> bool {
    let answer = node.node.query().search(request(node, BOTH)).await;
    answer.unwrap().receipt.may_lack_drops
}

/// Three replicas, of which only the first knows that the roots were dropped. It is cut off.
async fn with_silent_drops(cluster: &Cluster) -> [TestNode; 3] {
    let ([first, second, third], _) = with_unknown_drops(cluster).await;
    // With more memory, the first node lets the others copy its kept traces.
    first.node.stop().await;
    let nodes = [start_first(cluster, 8 * CREDIT_BYTES).await, second, third];
    pass(120).await;
    cluster.network.cut_off(&address(1));
    pass(15).await;
    nodes
}

#[tokio::test(start_paused = true)]
async fn the_next_primary_still_waits_for_the_only_node_that_can_know_a_drop() {
    let cluster = Cluster::new();
    let [first, second, third] = with_silent_drops(&cluster).await;
    send(&second, &jobs(true)).await;
    pass(30).await;
    let [second, third] = restart_later_nodes(&cluster, [second, third]).await;
    // The notes of the former primaries expire meanwhile.
    pass(150).await;
    cluster.network.heal(&address(1));
    pass(60).await;
    assert_whole(&third, false, "with the node back").await;
    stop_all([first.node, second.node, third.node]).await;
}

#[tokio::test(start_paused = true)]
async fn answers_name_the_only_node_that_can_know_a_drop_until_it_is_back() {
    let (cluster, tenant) = (Cluster::new(), TenantId::default());
    let nodes = with_silent_drops(&cluster).await;
    let whole = Sent {
        error: true,
        ..span(99, 1, 0)
    };
    send(&nodes[1], &jobs(true)).await;
    nodes[1].send(&tenant, &[whole]).await;
    pass(30).await;
    assert_eq!(nodes[2].find(&tenant, 99).await.unwrap().missing, []);
    assert_first_is_named(&nodes[2], &Vec::from_iter(TRACES), "dropped").await;
    assert!(may_lack_drops(&nodes[1]).await && may_lack_drops(&nodes[2]).await);
    cluster.network.heal(&address(1));
    pass(60).await;
    assert!(!may_lack_drops(&nodes[2]).await);
    assert_whole(&nodes[2], false, "with the node back").await;
    stop_all(nodes.map(|one| one.node)).await;
}

#[tokio::test(start_paused = true)]
async fn a_search_warns_before_the_late_spans_are_idle() {
    for is_kept in [true, false] {
        let cluster = Cluster::new();
        let nodes = with_silent_drops(&cluster).await;
        send(&nodes[1], &jobs(is_kept)).await;
        for node in &nodes[1..] {
            assert!(may_lack_drops(node).await, "kept: {is_kept}");
        }
        cluster.network.heal(&address(1));
        stop_all(nodes.map(|one| one.node)).await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_search_leaves_no_doubt_about_new_traces_whose_roots_follow() {
    let (cluster, tenant) = (Cluster::new(), TenantId::default());
    let nodes = with_silent_drops(&cluster).await;
    let renamed = |sent: Sent| Sent {
        trace: sent.trace + 100,
        ..sent
    };
    let [jobs, roots] =
        [jobs(true), roots(false)].map(|spans| Vec::from_iter(spans.into_iter().map(renamed)));
    nodes[1].send(&tenant, &jobs).await;
    assert!(may_lack_drops(&nodes[2]).await);
    nodes[1].send(&tenant, &roots).await;
    for seconds in [1, 30] {
        pass(seconds).await;
        assert!(!may_lack_drops(&nodes[2]).await, "after {seconds} s");
    }
    cluster.network.heal(&address(1));
    stop_all(nodes.map(|one| one.node)).await;
}

/// The late spans outnumber those of each verdict, so no count shows that the first ones are missing.
#[tokio::test(start_paused = true)]
async fn a_known_drop_on_a_silent_node_is_named_however_many_spans_follow() {
    for is_kept in [true, false] {
        let cluster = Cluster::new();
        let first = first(&cluster, false).await;
        let (nodes, _) = grow(&cluster, first).await;
        pass(30).await;
        cluster.network.cut_off(&address(1));
        pass(15).await;
        for (round, seconds) in (1..).zip([1, 30, 1, 150, 1]) {
            // Each of these looks like a root, so that the trace does not seem to continue anything.
            let late = TRACES.flat_map(|trace| {
                (0..2 * round).map(move |id| Sent {
                    error: is_kept,
                    service: "pay",
                    ..span(trace, 10 * round + id, 0)
                })
            });
            send(&nodes[1], &Vec::from_iter(late)).await;
            pass(seconds).await;
            if round > 2 {
                tokio::join!(nodes[1].flush(), nodes[2].flush());
            }
            let what = format!("kept: {is_kept}; round {round}");
            for trace in TRACES {
                let found = nodes[2].find(&TenantId::default(), trace).await.unwrap();
                let named = Vec::from_iter(found.missing.iter().map(|part| part.node));
                assert_eq!(named, [NodeId(1)], "{what}");
            }
            let request = SearchRequest {
                include_dropped: !is_kept,
                ..request(&nodes[2], BOTH)
            };
            let receipt = nodes[2].node.query().search(request).await.unwrap().receipt;
            assert!(!receipt.is_complete() || receipt.may_lack_drops, "{what}");
        }
        cluster.network.heal(&address(1));
        pass(90).await;
        assert_fetched(&nodes[2], 1 + 2 * (1..=5).sum::<u32>()).await;
        stop_all(nodes.map(|one| one.node)).await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_search_warns_at_once_if_the_page_could_not_wait_for_the_lookup() {
    let cluster = Cluster::new();
    let nodes = with_silent_drops(&cluster).await;
    send(&nodes[1], &jobs(true)).await;
    pass(1).await;
    tokio::join!(nodes[1].flush(), nodes[2].flush());
    for seconds in 0..4 {
        assert!(may_lack_drops(&nodes[2]).await, "round {seconds}");
        pass(seconds).await;
    }
    cluster.network.heal(&address(1));
    stop_all(nodes.map(|one| one.node)).await;
}

/// Asserts that a fetch of each trace names only the first node, for a reason with these words.
async fn assert_first_is_named(node: &TestNode, traces: &[u8], words: &str) {
    for trace in traces {
        let found = node.find(&TenantId::default(), *trace).await.unwrap();
        let named = found.missing.iter();
        let named = named.map(|part| (part.node, part.reason.contains(words)));
        assert_eq!(
            Vec::from_iter(named),
            [(NodeId(1), true)],
            "{:?}",
            found.missing
        );
    }
}

/// Asserts that each trace is fetched with so many spans, and that nothing is said to be missing.
async fn assert_fetched(node: &TestNode, spans: u32) {
    for trace in TRACES {
        let found = node.find(&TenantId::default(), trace).await.unwrap();
        assert_eq!((found.span_count, found.missing), (spans, vec![]));
    }
}

#[tokio::test(start_paused = true)]
async fn two_drops_that_did_not_know_each_other_are_one_trace() {
    let cluster = Cluster::new();
    let nodes = with_silent_drops(&cluster).await;
    send(&nodes[1], &jobs(false)).await;
    for seconds in [1, 90] {
        pass(seconds).await;
        assert_first_is_named(&nodes[2], &Vec::from_iter(TRACES), "did not answer").await;
    }
    // The first node learns the second drops.
    cluster.network.heal(&address(1));
    pass(60).await;
    for node in &nodes {
        assert_fetched(node, 2).await;
        assert_whole(node, true, "with the node back").await;
    }
    send(&nodes[1], &roots(false)).await;
    pass(30).await;
    assert_eq!(
        sums(&statistics(&nodes[2], &TenantId::default()).await),
        [("pay", 12, 0), ("shop", 12, 0)]
    );
    stop_all(nodes.map(|one| one.node)).await;
}

#[tokio::test(start_paused = true)]
async fn a_keep_after_two_such_drops_gets_the_spans_of_both() {
    for (restarts_before, restarts_after) in [(false, false), (true, false), (false, true)] {
        let cluster = Cluster::new();
        let [first, second, third] = with_silent_drops(&cluster).await;
        let mut later = [second, third];
        send(&later[0], &jobs(false)).await;
        pass(90).await;
        if restarts_before {
            later = restart_later_nodes(&cluster, later).await;
            pass(30).await;
        }
        let errors = TRACES.map(|trace| Sent {
            error: true,
            ..span(trace, 3, 2)
        });
        send(&later[0], &Vec::from_iter(errors)).await;
        pass(30).await;
        if restarts_after {
            later = restart_later_nodes(&cluster, later).await;
        }
        pass(150).await;
        let what = format!("restarts before: {restarts_before}; after: {restarts_after}");
        assert!(may_lack_drops(&later[1]).await, "{what}");
        cluster.network.heal(&address(1));
        pass(60).await;
        let listed = super::found(&later[1], BOTH, SearchOrder::Newest).await;
        assert_eq!(
            Vec::from_iter(listed.iter().map(|(trace, spans, ..)| (*trace, *spans))),
            Vec::from_iter(TRACES.map(|trace| (trace, 3))),
            "{what}"
        );
        let [second, third] = later;
        stop_all([first.node, second.node, third.node]).await;
    }
}

#[tokio::test(start_paused = true)]
async fn too_many_keeps_without_their_drops_are_named_beyond_a_restart() {
    let cluster = Cluster::new();
    let [first, second, third] = with_silent_drops(&cluster).await;
    let says_so = async |node: &TestNode| {
        let answer = node.node.query().search(request(node, BOTH)).await.unwrap();
        let mut missing = answer.receipt.missing.iter();
        missing.any(|part| part.reason.starts_with("too many traces were kept"))
    };
    assert!(!says_so(&third).await);
    let (router, mut sent) = (second.node.cluster().router().unwrap(), 0);
    let shard =
        |tenant: &_, trace| router.shard(router.hash(router.tenant_seed(tenant), trace_id(trace)));
    for number in 0.. {
        let tenant: TenantId = format!("t{number}").parse().unwrap();
        let jobs =
            (1..=u8::MAX).filter(|trace| shard(&tenant, *trace) == shard(&TenantId::default(), 1));
        let jobs = Vec::from_iter(jobs.map(|trace| Sent {
            error: true,
            ..span(trace, 2, 1)
        }));
        second.send(&tenant, &jobs).await;
        sent += jobs.len();
        if sent > MAX_LATE_KEEPS {
            break;
        }
    }
    pass(20).await;
    assert!(says_so(&third).await);

    cluster.network.heal(&address(1));
    // The records of that time are no longer replayed.
    pass(100).await;
    stop_all([first.node, second.node, third.node]).await;
    let restarted = tokio::join!(cluster.restart(1), cluster.restart(2), cluster.restart(3));
    let nodes = <[Node; 3]>::from(restarted).map(|node| cluster.test_node(node));
    pass(30).await;
    assert!(says_so(&nodes[2]).await, "after a restart");
    stop_all(nodes.map(|one| one.node)).await;
}

#[tokio::test(start_paused = true)]
async fn a_fetch_names_no_node_whose_terms_had_no_records() {
    let cluster = Cluster::new();
    let nodes = cluster.three().await.map(|node| cluster.test_node(node));
    pass(60).await;
    cluster.network.cut_off(&address(2));
    pass(15).await;
    send(&nodes[0], &jobs(true)).await;
    pass(30).await;
    for trace in TRACES {
        let found = nodes[2].find(&TenantId::default(), trace).await.unwrap();
        assert_eq!(found.missing, []);
    }
    assert!(!may_lack_drops(&nodes[2]).await);
    cluster.network.heal(&address(2));
    stop_all(nodes.map(|one| one.node)).await;
}

#[tokio::test(start_paused = true)]
async fn spans_that_were_repeated_while_their_node_was_down_count_once_in_a_fetch() {
    let cluster = single_copies();
    let (nodes, moved) = grow(&cluster, first(&cluster, false).await).await;
    let (tenant, trace) = (TenantId::default(), moved[0]);
    cluster.network.cut_off(&address(1));
    pass(5).await;
    let mut again = [roots(false), jobs(true)].concat();
    again.retain(|sent| sent.trace == trace);
    send(&nodes[1], &again).await;
    pass(30).await;
    let answer = nodes[1].node.query().search(request(&nodes[1], BOTH)).await;
    let missing = answer.unwrap().receipt.missing;
    assert!(
        missing.iter().all(|part| part.node == NodeId(1)),
        "{missing:?}"
    );
    cluster.network.heal(&address(1));
    pass(30).await;
    let found = nodes[2].find(&tenant, trace).await.unwrap();
    assert_eq!((found.span_count, found.missing), (2, vec![]));
    stop_all(nodes.map(|one| one.node)).await;
}
