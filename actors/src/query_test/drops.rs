//! Dropped traces move with their shard's journal. Queries find them there, or say that they have expired.

use spandrel_model::ids::{NodeId, UnixNanos};
use spandrel_model::ports::TraceLookup;
use spandrel_model::search::{DROPS_HAVE_EXPIRED, SearchRequest};
use spandrel_model::settings::PolicyFile;
use spandrel_runtime::Clock;

use super::cluster::support::members::{Cluster, address, stop_all};
use super::cluster::support::{HOUR, Sent, TestNode, apply, pass, span};
use super::cluster::{id, read, tenant};
use super::survey::check_survey;
use super::traceql::{pages, search_for};
use crate::Node;
use crate::membership::NodeStart;

pub(super) async fn keep_only_errors(node: &TestNode) {
    let policy = "policies: [{name: errors, type: status_code, status_codes: [ERROR]}]";
    apply::<PolicyFile>(&node.node, policy).await.unwrap();
}

pub(super) async fn found_with_two_replicas(cluster: &Cluster) -> TestNode {
    let mut options = cluster.options(1, NodeStart::Found);
    options.seed.replication = 2;
    cluster.test_node(Node::start(options, cluster.environment(1)).await.unwrap())
}

/// Lets two nodes join, and waits until shards and older data have moved.
pub(super) async fn grow(cluster: &Cluster, first: TestNode) -> [TestNode; 3] {
    let nodes = [
        first,
        cluster.test_node(cluster.join(2).await),
        cluster.test_node(cluster.join(3).await),
    ];
    pass(90).await;
    nodes
}

fn with_dropped() -> SearchRequest {
    SearchRequest {
        include_dropped: true,
        ..search_for("{}", 7)
    }
}

#[tokio::test(start_paused = true)]
async fn after_joins_every_node_returns_each_dropped_trace_whole() {
    let cluster = Cluster::new();
    let first = found_with_two_replicas(&cluster).await;
    keep_only_errors(&first).await;
    let began = first.clock.now();
    first
        .send(
            &tenant(),
            &Vec::from_iter((1..=30).map(|trace| span(trace, 1, 0))),
        )
        .await;
    pass(20).await;
    let nodes = grow(&cluster, first).await;
    // Some late spans have the times of their roots, so that both parts have equal figures.
    let ago_ms = nodes[1].clock.now().since(began) / UnixNanos::PER_MILLI + 1;
    let late = (1..=15).map(|trace| Sent {
        before_ms: if trace <= 8 { ago_ms } else { 0 },
        ..span(trace, 2, 1)
    });
    nodes[1].send(&tenant(), &Vec::from_iter(late)).await;
    pass(20).await;
    let spans_of = |trace: u8| 1 + usize::from(trace <= 15);
    for node in &nodes {
        for trace in 1..=30 {
            let answer = node.find(&tenant(), trace).await.unwrap();
            assert_eq!(answer.missing, []);
            assert_eq!(read(answer).await.0.len(), spans_of(trace));
        }
        let found = pages(&*node.node.query(), with_dropped()).await.into_iter();
        let mut found = Vec::from_iter(found.map(|one| (one.trace_id, one.span_count as usize)));
        found.sort_unstable();
        assert!(
            found
                .into_iter()
                .eq((1..=30).map(|trace| (id(trace), spans_of(trace))))
        );
        // The journal of one replica may have a single span of a larger trace.
        let single = SearchRequest {
            include_dropped: true,
            ..search_for("{} | count() = 1", 7)
        };
        let found = pages(&*node.node.query(), single).await.into_iter();
        let mut found = Vec::from_iter(found.map(|one| one.trace_id));
        found.sort_unstable();
        assert_eq!(found, Vec::from_iter((16..=30).map(id)));
        assert_eq!(check_survey(&*node.node.query(), &with_dropped()).await, 30);
    }

    // The first node had the first spans alone when they were dropped.
    cluster.network.cut_off(&address(1));
    pass(20).await;
    let found = pages(&*nodes[2].node.query(), with_dropped()).await;
    assert_eq!(found.len(), 30);
    for trace in 1..=30 {
        let answer = nodes[2].find(&tenant(), trace).await.unwrap();
        assert_eq!(answer.missing, []);
        assert_eq!(read(answer).await.0.len(), spans_of(trace));
    }
    stop_all(nodes.map(|node| node.node)).await;
}

#[tokio::test(start_paused = true)]
async fn a_range_before_the_journal_is_named() {
    let cluster = Cluster::new();
    let node = cluster.test_node(cluster.found().await);
    keep_only_errors(&node).await;
    for trace in 1..=4 {
        node.clock.leap(HOUR, &node.node).await;
        node.send(&tenant(), &[span(trace, 1, 0)]).await;
        pass(60).await;
    }
    let receipt = node
        .node
        .query()
        .search(with_dropped())
        .await
        .unwrap()
        .receipt;
    let missing = Vec::from_iter(receipt.missing.iter().map(|part| (&*part.reason, part.to)));
    assert_eq!(missing, [(DROPS_HAVE_EXPIRED, receipt.dropped_since)]);
    let mut recent = with_dropped();
    recent.filter.from = receipt.dropped_since;
    assert_eq!(
        node.node
            .query()
            .search(recent)
            .await
            .unwrap()
            .receipt
            .missing,
        []
    );
    node.node.stop().await;
}

/// A fetch called the expired spans damaged, and a search advised more time.
#[tokio::test(start_paused = true)]
async fn a_dropped_trace_that_expires_part_by_part_is_fetched_with_the_spans_left() {
    expire_part_by_part(false).await;
}

/// A fetch blamed any node that had ever left, with the same effect.
#[tokio::test(start_paused = true)]
async fn expired_spans_are_not_blamed_on_a_node_that_has_left() {
    expire_part_by_part(true).await;
}

async fn expire_part_by_part(has_lost_a_member: bool) {
    let cluster = Cluster::new();
    let first = found_with_two_replicas(&cluster).await;
    keep_only_errors(&first).await;
    let part = |id| Vec::from_iter((1..=15).map(|trace| span(trace, id, id - 1)));
    first.send(&tenant(), &part(1)).await;
    pass(20).await;
    let nodes = grow(&cluster, first).await;
    if has_lost_a_member {
        let fourth = cluster.join(4).await;
        fourth.admin().leave_node(true).await.unwrap();
        pass(90).await;
        fourth.stop().await;
        pass(30).await;
        let admin = nodes[0].node.admin();
        admin.remove_node(NodeId(4), false).await.unwrap();
    }
    let (mut spans_found, mut spans_left) = (Vec::new(), Vec::new());
    for step in 0..10 {
        cluster.clock.jump(HOUR / 6);
        pass(15).await;
        // Commits close the slices of journals, so that these can expire.
        let mut spans = Vec::from_iter((0..8).map(|it| span(100 + 8 * step + it, 1, 0)));
        if [0, 2].contains(&step) {
            spans.extend(part(2 + step));
        }
        nodes[1].send(&tenant(), &spans).await;
        pass(15).await;

        let search = SearchRequest {
            include_dropped: true,
            ..search_for("{} | count() > 0", 500)
        };
        let port = nodes[usize::from(step) % 3].node.query();
        let mut answer = port.search(search).await.unwrap();
        answer.traces.retain(|it| it.trace_id < id(100));
        let mut missing = answer.receipt.missing;
        let found = answer.traces.iter().map(|it| it.span_count).sum::<u32>();
        assert!(found > 0 || !missing.is_empty(), "step {step}");
        let mut left = 0;
        for trace in 1..=15 {
            let TraceLookup::Found(fetched) = port.trace(&tenant(), id(trace)).await.unwrap()
            else {
                continue;
            };
            let gaps = fetched.missing.clone();
            let spans = read(fetched).await.0.len();
            let is_short = spans < 2 + usize::from(step >= 2);
            assert_eq!(gaps.len(), usize::from(is_short), "step {step}");
            missing.extend(gaps);
            left += spans;
        }
        missing.retain(|part| part.reason != DROPS_HAVE_EXPIRED);
        assert_eq!(missing, [], "step {step}");
        spans_found.push(found);
        spans_left.push(left);
    }
    spans_found.dedup();
    spans_left.dedup();
    assert_eq!(spans_found, [30, 45, 0]);
    assert_eq!(spans_left, [30, 45, 30, 15, 0]);
    stop_all(nodes.map(|one| one.node)).await;
}

/// Until it had its page, a fetch advised a repair.
#[tokio::test(start_paused = true)]
async fn a_trace_that_is_kept_after_its_first_span_has_expired_is_not_damaged() {
    let cluster = Cluster::new();
    let node = cluster.test_node(cluster.found().await);
    keep_only_errors(&node).await;
    for (step, sent) in [span(1, 1, 0), span(2, 1, 0), span(1, 2, 1), span(3, 1, 0)]
        .into_iter()
        .enumerate()
    {
        cluster.clock.jump(u64::from(step > 0) * HOUR * 5 / 12);
        pass(15).await;
        node.send(&tenant(), &[sent]).await;
        pass(30).await;
    }
    let port = node.node.query();
    port.promote(&tenant(), id(1)).await.unwrap();

    for _before_and_after_its_page in 0..2 {
        let answer = node.find(&tenant(), 1).await.unwrap();
        let reasons = Vec::from_iter(answer.missing.iter().map(|part| &part.reason));
        assert_eq!(reasons, [DROPS_HAVE_EXPIRED]);
        assert_eq!(read(answer).await.0.len(), 1);
        node.flush().await;
    }
    node.node.stop().await;
}
