//! Searches that include dropped traces, whose verdicts come from the journal, in one order with all others.

use std::collections::BTreeMap;
use std::time::Duration;

use spandrel_actors::Node;
use spandrel_actors::membership::NodeStart;
use spandrel_model::batch::StatusCode;
use spandrel_model::ids::{NodeId, TenantId, UnixNanos};
use spandrel_model::predicate::Test;
use spandrel_model::query::Spansets;
use spandrel_model::search::{FoundTrace, Receipt, SearchFilter, SearchRequest, TraceState};
use spandrel_raft::ClusterState;
use spandrel_runtime::Clock;

use crate::support::members::{Cluster, PATIENCE_S};
use crate::support::{ERRORS_ONLY, Sent, TestClock, TestNode, pass, span, start, trace_id};

fn tenant() -> TenantId {
    TenantId::default()
}

fn early(trace: u8, id: u8, parent: u8, before_ms: u64) -> Sent {
    Sent {
        before_ms,
        ..span(trace, id, parent)
    }
}

fn failed(sent: Sent) -> Sent {
    Sent {
        error: true,
        ..sent
    }
}

/// All pages with up to `limit` traces each, and the last receipt.
async fn pages(node: &TestNode, filter: &SearchFilter, limit: usize) -> (Vec<FoundTrace>, Receipt) {
    let mut request = SearchRequest {
        include_dropped: true,
        limit,
        ..node.request(&tenant(), filter.clone())
    };
    let mut all = Vec::new();
    loop {
        let answer = node.node.query().search(request.clone()).await.unwrap();
        assert!(answer.traces.len() <= limit);
        all.extend(answer.traces);
        request.cursor = answer.next;
        if request.cursor.is_none() {
            return (all, answer.receipt);
        }
    }
}

/// All traces that match the filter; checks that pages of any size yield the same.
async fn found(node: &TestNode, filter: &SearchFilter) -> Vec<FoundTrace> {
    let (all, receipt) = pages(node, filter, 1_000).await;
    assert!(receipt.is_complete(), "{receipt:?}");
    let places: Vec<_> = all
        .iter()
        .map(|found| (std::cmp::Reverse(found.start), found.trace_id))
        .collect();
    assert!(places.is_sorted(), "{places:?}");
    for limit in [1, 3, 7] {
        assert_eq!(pages(node, filter, limit).await.0, all, "{limit} a page");
    }
    all
}

fn states(found: &[FoundTrace]) -> BTreeMap<u8, (TraceState, u32)> {
    let states = found
        .iter()
        .map(|found| (found.trace_id.0[1], (found.state, found.span_count)));
    let states: BTreeMap<_, _> = states.collect();
    assert_eq!(states.len(), found.len(), "each trace once");
    states
}

#[tokio::test(start_paused = true)]
async fn dropped_traces_are_found_by_every_condition() {
    let dir = tempfile::tempdir().unwrap();
    let clock = TestClock::new();
    let node = start(dir.path(), &clock, ERRORS_ONLY).await;
    // given: dropped traces, some with equal starts; kept traces in a block and live; open traces
    let dropped: Vec<Sent> = (1..=40)
        .map(|n| Sent {
            service: if n % 2 == 0 { "shop" } else { "cart" },
            note: if n % 5 == 0 { "rare" } else { "plain" },
            ..early(n, 1, 0, u64::from(n % 7) * 50)
        })
        .collect();
    let kept: Vec<Sent> = (41..=50)
        .map(|n| failed(early(n, 1, 0, u64::from(n % 7) * 50)))
        .collect();
    node.send(&tenant(), &dropped).await;
    node.send(&tenant(), &kept).await;
    pass(12).await;
    node.flush().await;
    node.send(&tenant(), &[failed(span(51, 1, 0))]).await;
    pass(12).await;
    let open = [span(52, 1, 0), span(52, 2, 1)];
    node.send(&tenant(), &open).await;

    let check = async |node: &TestNode| {
        // then: a search finds all of them in one order
        let all = found(node, &SearchFilter::default()).await;
        let states = states(&all);
        assert_eq!(states.len(), 52);
        for (trace, (state, spans)) in states {
            let expected = match trace {
                1..=40 => (TraceState::Dropped, 1),
                52 => (TraceState::Open, 2),
                _ => (TraceState::Kept, 1),
            };
            assert_eq!((state, spans), expected, "{trace}");
        }
        // and: a search without dropped traces finds none of them
        let without = node.search(&tenant(), SearchFilter::default()).await;
        assert_eq!(without.len(), 12);
        // and: each condition applies to them too
        let by_service = SearchFilter::of(Test::service("cart"));
        assert_eq!(found(node, &by_service).await.len(), 20);
        let by_note = SearchFilter::of(Test::tag("shop.note", "rare"));
        let rare = found(node, &by_note).await;
        assert_eq!(rare.len(), 8);
        assert!(rare.iter().all(|found| found.matched_spans.len() == 1));
        let by_route = SearchFilter::of_span([
            Test::service("cart"),
            Test::tag("http.route", "/items/{id}"),
        ]);
        assert_eq!(found(node, &by_route).await.len(), 20);
        let by_status = SearchFilter::of(Test::Status(StatusCode::Error));
        assert_eq!(found(node, &by_status).await.len(), 11);
        let too_long =
            SearchFilter::of(Spansets::default().within_duration(Some(6_000_000), Some(7_000_000)));
        assert_eq!(numbers(&found(node, &too_long).await), [52]);
        let newest = all[20].start;
        let in_range = SearchFilter {
            from: newest,
            ..SearchFilter::default()
        };
        let expected = all.iter().filter(|found| found.start >= newest);
        assert_eq!(found(node, &in_range).await.len(), expected.count());
    };
    check(&node).await;
    node.node.stop().await;
    let node = start(dir.path(), &clock, ERRORS_ONLY).await;
    check(&node).await;
    node.node.stop().await;
}

fn numbers(found: &[FoundTrace]) -> Vec<u8> {
    found.iter().map(|found| found.trace_id.0[1]).collect()
}

/// The late span starts before the trace: the verdict then sorts before the entry, and a search must neither miss the
/// trace nor find it twice.
#[tokio::test(start_paused = true)]
async fn a_dropped_trace_with_late_spans_is_found_once() {
    let dir = tempfile::tempdir().unwrap();
    let clock = TestClock::new();
    let node = start(dir.path(), &clock, ERRORS_ONLY).await;
    node.send(&tenant(), &[early(1, 1, 0, 100), early(2, 1, 0, 3_000)])
        .await;
    pass(12).await;
    // when: a late span of trace 1 starts before trace 2
    node.send(&tenant(), &[early(1, 2, 1, 20_000)]).await;
    let everything = SearchFilter::default();
    for _ in 0..2 {
        let all = found(&node, &everything).await;
        let order: Vec<u8> = all.iter().map(|found| found.trace_id.0[1]).collect();
        assert_eq!(order, [2, 1]);
        assert_eq!(states(&all)[&1], (TraceState::Dropped, 2));
        // and again after its entry has left the shard
        pass(12).await;
    }
    // when: a late failed span turns the drop into a keep
    node.send(&tenant(), &[failed(early(1, 3, 1, 0))]).await;
    for flushed in [false, true] {
        pass(12).await;
        if flushed {
            node.flush().await;
        }
        let all = found(&node, &everything).await;
        assert_eq!(
            states(&all),
            BTreeMap::from([(1, (TraceState::Kept, 3)), (2, (TraceState::Dropped, 1))])
        );
    }
    node.node.stop().await;
}

#[tokio::test(start_paused = true)]
async fn a_promoted_trace_is_kept_and_not_dropped() {
    let dir = tempfile::tempdir().unwrap();
    let clock = TestClock::new();
    let node = start(dir.path(), &clock, ERRORS_ONLY).await;
    node.send(&tenant(), &[span(1, 1, 0), span(2, 1, 0)]).await;
    pass(12).await;
    let query = node.node.query();
    query.promote(&tenant(), trace_id(1)).await.unwrap();
    for flushed in [false, true] {
        if flushed {
            node.flush().await;
        }
        let all = found(&node, &SearchFilter::default()).await;
        assert_eq!(
            states(&all),
            BTreeMap::from([(1, (TraceState::Kept, 1)), (2, (TraceState::Dropped, 1))])
        );
    }
    node.node.stop().await;
}

/// Verdicts are deleted with their slice, like the spans before them.
#[tokio::test(start_paused = true)]
async fn trimmed_verdicts_are_not_found() {
    let dir = tempfile::tempdir().unwrap();
    let clock = TestClock::new();
    let node = start(dir.path(), &clock, ERRORS_ONLY).await;
    node.send(&tenant(), &[span(1, 1, 0)]).await;
    pass(12).await;
    assert_eq!(found(&node, &SearchFilter::default()).await.len(), 1);
    clock.jump(3 * crate::support::HOUR);
    node.send(&tenant(), &[span(2, 1, 0)]).await;
    pass(30).await;
    let (left, receipt) = pages(&node, &SearchFilter::default(), 1_000).await;
    assert_eq!(numbers(&left), [2]);
    assert_eq!(
        receipt.missing[0].reason,
        spandrel_model::search::DROPS_HAVE_EXPIRED
    );
    assert_eq!(node.node.admin().status().await.bounds, []);
    node.node.stop().await;
}

#[tokio::test(start_paused = true)]
async fn the_status_names_a_journal_that_holds_less_than_its_window() {
    let dir = tempfile::tempdir().unwrap();
    let clock = TestClock::new();
    let mut options = crate::support::options(dir.path(), ERRORS_ONLY);
    options.journal_max_bytes = 8 << 10;
    let started = spandrel_actors::Node::start(options, crate::support::environment(&clock));
    let node = started.await.unwrap();
    let node = crate::support::TestNode { node, clock };
    node.send(&tenant(), &[span(1, 1, 0)]).await;
    pass(12).await;
    // A commit to the next slice closes this one.
    node.clock.jump(crate::support::HOUR / 6);
    node.send(&tenant(), &[span(2, 1, 0)]).await;
    pass(30).await;
    let bounds = node.node.admin().status().await.bounds;
    let settings = Vec::from_iter(bounds.iter().map(|bound| &bound.setting));
    assert_eq!(settings, ["--journal-max-bytes"]);
    node.node.stop().await;
}

#[tokio::test(start_paused = true)]
async fn a_search_without_time_reports_unread_verdicts() {
    let dir = tempfile::tempdir().unwrap();
    let clock = TestClock::new();
    let node = start(dir.path(), &clock, ERRORS_ONLY).await;
    node.send(&tenant(), &[span(1, 1, 0)]).await;
    pass(12).await;
    let request = SearchRequest {
        include_dropped: true,
        timeout_ms: 0,
        ..node.request(&tenant(), SearchFilter::default())
    };
    let answer = node.node.query().search(request).await.unwrap();
    assert!(!answer.receipt.is_complete());
    let reasons = answer.receipt.missing.iter().map(|part| &*part.reason);
    assert!(
        reasons
            .clone()
            .any(|reason| reason.contains("not inspected in time")),
        "{:?}",
        reasons.collect::<Vec<_>>()
    );
    node.node.stop().await;
}

async fn until(node: &TestNode, condition: impl Fn(&ClusterState) -> bool) {
    let watching = async {
        while !condition(&node.node.cluster()) {
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    };
    let waited = tokio::time::timeout(Duration::from_secs(6 * PATIENCE_S), watching).await;
    assert!(waited.is_ok(), "{:#?}", node.node.cluster().shard_map);
}

#[tokio::test(start_paused = true)]
async fn drops_are_found_after_a_replica_has_joined() {
    // given: a node that dropped traces while it was alone
    let mut cluster = Cluster::new();
    cluster.replication = 2;
    let mut options = cluster.options(1, NodeStart::Found);
    options.seed.policy_yaml = ERRORS_ONLY.to_owned();
    let first = Node::start(options, cluster.environment(1)).await.unwrap();
    let first = cluster.test_node(first);
    let old: Vec<Sent> = (1..=8).map(|n| span(n, 1, 0)).collect();
    first.send(&tenant(), &old).await;
    pass(12).await;
    assert_eq!(found(&first, &SearchFilter::default()).await.len(), 8);
    // when: a second node joins, is in sync with all shards and leads some, and both drop traces
    let second = cluster.test_node(cluster.join(2).await);
    until(&first, |state| {
        let mut shards = state.shard_map.iter();
        let leads = |node| state.shard_map.iter().any(|shard| shard.primary == node);
        shards.all(|shard| shard.isr.len() == 2) && leads(NodeId(2)) && leads(NodeId(1))
    })
    .await;
    let new: Vec<Sent> = (11..=18).map(|n| span(n, 1, 0)).collect();
    second.send(&tenant(), &new).await;
    pass(12).await;

    // then: both nodes find the old drops and the new ones
    for node in [&first, &second] {
        let all = found(node, &SearchFilter::default()).await;
        assert_eq!(
            states(&all),
            (1..=8)
                .chain(11..=18)
                .map(|trace| (trace, (TraceState::Dropped, 1)))
                .collect()
        );
    }
    // and: once they are older than the recovery window, a newer range is still complete
    cluster.clock.jump(3 * crate::support::HOUR);
    pass(30).await;
    let newest: Vec<Sent> = (21..=28).map(|n| span(n, 1, 0)).collect();
    second.send(&tenant(), &newest).await;
    pass(12).await;
    for node in [&first, &second] {
        let filter = SearchFilter {
            from: node.clock.now().minus(60 * UnixNanos::PER_SECOND),
            ..SearchFilter::default()
        };
        assert_eq!(found(node, &filter).await.len(), 8);
    }
    first.node.stop().await;
    second.node.stop().await;
}
