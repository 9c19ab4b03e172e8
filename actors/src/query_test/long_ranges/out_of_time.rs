//! A search that runs out of time is continued by its cursor. No call reads the pages of the earlier ones again.

use std::sync::Arc;
use std::time::Duration;

use opentelemetry_proto::tonic::trace::v1::Span;
use parking_lot::Mutex;
use spandrel_model::ids::TraceId;
use spandrel_model::search::SearchOrder;
use spandrel_model::survey::SurveyRequest;
use spandrel_query::NEXT_PAGE_GOES_ON;
use spandrel_runtime::Clock;
use spandrel_test_spans::{of_service, text};
use tokio::time::Instant;

use super::set_bound;
use crate::query_test::cluster::support::cold::{move_now, turn_on};
use crate::query_test::cluster::support::members::{Cluster, stop_all};
use crate::query_test::cluster::support::{HOUR, Sent, TestNode, pass, span};
use crate::query_test::cluster::{id, tenant, uncached};
use crate::query_test::cold::{next_hour, send, settle};
use crate::query_test::survey::{survey, total};
use crate::query_test::traceql::search_for;

const TIMEOUT_MS: u64 = 100;
/// The first step of a search takes so long that its scan has time for one page.
const STALL: Duration = Duration::from_millis(78);
const PAGES: u8 = 16;
const PAGE_TRACES: u8 = 12;

/// Nodes without replicas, whose blocking work can be stalled.
struct SlowNodes {
    nodes: Vec<TestNode>,
    stalled_until: Arc<Mutex<Instant>>,
    _cluster: Cluster,
}

/// The sum of all calls of a search.
#[derive(Debug, Default)]
struct Searched {
    ids: Vec<TraceId>,
    calls: u8,
    spans: u64,
}

impl SlowNodes {
    async fn start(count: u64) -> Self {
        let (mut cluster, mut nodes) = (Cluster::new(), Vec::new());
        let stalled_until = Arc::new(Mutex::new(Instant::now()));
        cluster.replication = 1;
        for number in 1..=count {
            let until = Arc::clone(&stalled_until);
            let takes = move || until.lock().saturating_duration_since(Instant::now());
            cluster.disk_times.insert(number, Arc::new(takes));
            let node = match number {
                1 => cluster.found().await,
                _ => cluster.join(number).await,
            };
            nodes.push(cluster.test_node(node));
        }
        pass(120).await;
        let state = nodes[0].node.cluster();
        assert!(state.shard_map.iter().any(|shard| shard.primary.0 == count));
        Self {
            nodes,
            stalled_until,
            _cluster: cluster,
        }
    }

    /// Stores a page on each node, with these spans besides. The first trace of the page has a zebra.
    async fn store(&self, page: u8, further: Option<Sent>) {
        let first = first_of(page);
        let others = (first + 1..first + PAGE_TRACES).map(|trace| span(trace, 1, 0));
        let spans = others.chain([zebra(span(first, 1, 0))]).chain(further);
        self.nodes[0].send(&tenant(), &Vec::from_iter(spans)).await;
        settle(&Vec::from_iter(&self.nodes)).await;
    }

    /// Follows the cursors. Each call must move on, and lack only what comes after its cursor.
    async fn search(&self, word: &str) -> Searched {
        self.search_by(word, SearchOrder::Newest).await
    }

    /// For the slowest, it then searches the older times that the receipts have named.
    async fn search_by(&self, word: &str, order: SearchOrder) -> Searched {
        let mut request = search_for(&format!(r#"{{ span.shop.note =~ ".*{word}.*" }}"#), 200);
        (request.timeout_ms, request.order) = (TIMEOUT_MS, order);
        let (mut searched, mut older) = (Searched::default(), None);
        loop {
            *self.stalled_until.lock() = Instant::now() + STALL;
            let node = &self.nodes[usize::from(searched.calls) % self.nodes.len()];
            // The cache cannot hold what a real bound allows.
            if order == SearchOrder::Slowest {
                node.node.shared.cold.pieces.clear();
            }
            let answer = node.node.query().search(request.clone()).await.unwrap();
            searched
                .ids
                .extend(answer.traces.iter().map(|one| one.trace_id));
            searched.calls += 1;
            searched.spans += answer.receipt.inspected_spans;
            let rest_before = answer.next.map(|next| next.rank + 1);
            for part in &answer.receipt.missing {
                let is_left = match order {
                    SearchOrder::Newest => Some(part.to.0) <= rest_before,
                    SearchOrder::Slowest if part.reason.ends_with(NEXT_PAGE_GOES_ON) => {
                        answer.next.is_some()
                    }
                    SearchOrder::Slowest => {
                        older = older.max(Some(part.to));
                        part.to < request.filter.to
                    }
                };
                assert!(is_left, "{answer:?} {searched:?}");
            }
            if answer.next.is_none()
                && let Some(to) = older.take()
            {
                (request.filter.to, request.cursor) = (to, None);
                continue;
            }
            if answer.next.is_none() {
                searched.ids.sort_unstable();
                return searched;
            }
            assert!(answer.next > request.cursor);
            request.cursor = answer.next;
        }
    }

    async fn stop(self) {
        stop_all(self.nodes.into_iter().map(|node| node.node)).await;
    }
}

fn first_of(page: u8) -> u8 {
    page * PAGE_TRACES + 1
}

fn zebra(span: Sent) -> Sent {
    Sent {
        note: "a zebra",
        ..span
    }
}

/// Two pages are in archives, two in an earlier block, and one trace is live. Some traces match only by a late span.
async fn check_all_tiers(nodes: u64) {
    let slow = SlowNodes::start(nodes).await;
    turn_on(&slow.nodes[0].node).await;
    let mut expected = vec![id(255)];
    for page in 0..PAGES {
        let late = [5, 7, 11, 15]
            .contains(&page)
            .then(|| first_of(page - 4) + 1);
        slow.store(page, late.map(|trace| zebra(span(trace, 2, 1))))
            .await;
        expected.extend(late.into_iter().chain([first_of(page)]).map(id));
        if page == 1 {
            move_now(&slow.nodes[0].node).await;
        }
        if page == 1 || page == 3 {
            next_hour(&slow.nodes[0]).await;
        }
    }
    let live = Sent {
        before_ms: 100_000,
        ..zebra(span(255, 1, 0))
    };
    slow.nodes[0].send(&tenant(), &[live]).await;
    expected.sort_unstable();

    // An answer can have traces of the times that it names as missing.
    let mut slowest = slow.search_by("zebra", SearchOrder::Slowest).await;
    slowest.ids.dedup();
    assert_eq!(slowest.ids, expected);
    for (word, ids) in [("zebra", expected), ("okapi", Vec::new())] {
        let searched = slow.search(word).await;
        assert_eq!(searched.ids, ids);
        assert!(searched.calls >= PAGES - 4, "{searched:?}");
        assert!(
            searched.spans < 2 * u64::from(PAGES * PAGE_TRACES),
            "{searched:?}"
        );
    }
    slow.stop().await;
}

#[tokio::test(start_paused = true)]
async fn one_node_goes_on_where_it_stopped() {
    check_all_tiers(1).await;
}

#[tokio::test(start_paused = true)]
async fn three_nodes_go_on_where_they_stopped() {
    check_all_tiers(3).await;
}

#[tokio::test(start_paused = true)]
async fn a_search_ends_although_a_wrong_clock_lets_it_skip_no_page() {
    let slow = SlowNodes::start(1).await;
    for page in 0..4 {
        let behind = Sent {
            before_ms: 600_000,
            ..span(200 + page, 1, 0)
        };
        slow.store(page, Some(behind)).await;
    }
    let searched = slow.search("zebra").await;
    assert_eq!(searched.ids, Vec::from_iter((0..4).map(first_of).map(id)));
    assert!(searched.calls > 1);
    slow.stop().await;
}

#[tokio::test(start_paused = true)]
async fn traces_that_last_into_skipped_pages_do_not_hold_the_cursor_back() {
    let slow = SlowNodes::start(1).await;
    let node = &slow.nodes[0];
    slow.store(0, None).await;
    // They are more than a round takes from the index, and only the last one matches.
    for (number, parent) in [(1, 0), (2, 1)] {
        let mut spans = Vec::from_iter((20..255).map(|trace| span(trace, number, parent)));
        spans.extend((number == 2).then(|| zebra(span(254, 3, 1))));
        node.send(&tenant(), &spans).await;
        settle(&[node]).await;
    }
    let searched = slow.search("zebra").await;
    assert_eq!((searched.ids, searched.calls), (vec![id(1), id(254)], 3));
    slow.stop().await;
}

#[tokio::test(start_paused = true)]
async fn a_live_trace_is_found_although_it_is_indexed_between_two_rounds() {
    let (mut cluster, steps) = (Cluster::new(), Arc::new(Mutex::new(None::<u8>)));
    let left = Arc::clone(&steps);
    let takes = move || {
        let left = &mut *left.lock();
        let is_stalled = *left == Some(0);
        *left = left.and_then(|steps| steps.checked_sub(1));
        Duration::from_secs(30 * u64::from(is_stalled))
    };
    cluster.disk_times.insert(1, Arc::new(takes));
    let node = cluster.test_node(cluster.found().await);
    for stalled in 0..4 {
        // Only the oldest trace matches, and the others are more than a round takes from a shard.
        let word = format!("zebra {stalled}");
        let now = node.clock.now().0;
        let spans = (0..400_u32).map(|number| Span {
            trace_id: [[stalled + 1; 4], number.to_be_bytes()].concat().repeat(2),
            span_id: vec![1; 8],
            start_time_unix_nano: now + u64::from(number),
            end_time_unix_nano: now + 1_000,
            attributes: vec![text("shop.note", if number == 0 { &word } else { "plain" })],
            ..Span::default()
        });
        send(&node, &tenant(), vec![of_service("shop", spans)]).await;
        pass(1).await;
        let mut request = search_for(&format!(r#"{{ contains("{word}") }}"#), 1);
        request.timeout_ms = 60_000;
        *steps.lock() = Some(stalled);
        let (query, nodes) = (node.node.query(), [&node]);
        let (answer, ()) = tokio::join!(query.search(request), settle(&nodes));
        assert_eq!(answer.unwrap().traces.len(), 1, "step {stalled}");
    }
    node.node.stop().await;
}

#[tokio::test(start_paused = true)]
async fn a_span_from_the_far_future_is_found_at_the_time_of_its_arrival() {
    let slow = SlowNodes::start(1).await;
    let node = &slow.nodes[0];
    let ahead = Span {
        trace_id: id(200).0.to_vec(),
        span_id: vec![1; 8],
        start_time_unix_nano: node.clock.now().plus(100 * HOUR).0,
        attributes: vec![text("shop.note", "a zebra")],
        ..Span::default()
    };
    send(node, &tenant(), vec![of_service("shop", [ahead])]).await;
    settle(&[node]).await;
    slow.store(0, None).await;
    assert_eq!(slow.search("zebra").await.ids, [id(1), id(200)]);
    slow.stop().await;
}

#[tokio::test(start_paused = true)]
async fn a_search_goes_on_beyond_the_bound_for_archives() {
    // A value run names the only page of each archive, or so many that their summaries lead the search.
    check_bound_for_archives(60, true).await;
    check_bound_for_archives(120, false).await;
}

/// Adds a span to each of the first traces.
async fn send_late(node: &TestNode, number: u8, traces: u8) {
    let late = |trace| Sent {
        note: "late",
        ..span(trace, number, 1)
    };
    node.send(&tenant(), &Vec::from_iter((1..=traces).map(late)))
        .await;
}

/// Counts 120 traces by their late spans, although the bound does not allow a request for each.
async fn check_late_spans(node: &TestNode) {
    let request = SurveyRequest::of(&search_for(r#"{ span.shop.note = "late" }"#, 1));
    let counted = survey(&*uncached(node), &request).await;
    assert_eq!(
        (total(&counted).round(), counted.is_approximate),
        (120.0, true)
    );
    // Traces with spans in both tiers are fetched, within a further bound.
    send_late(node, 3, 120).await;
    settle(&[node]).await;
    let receipt = uncached(node).survey(request).await.unwrap().receipt;
    assert!(
        receipt.cold.unwrap().requests <= 200 && !receipt.is_complete(),
        "{receipt:?}"
    );
}

async fn check_bound_for_archives(pages: u8, is_hourly: bool) {
    let slow = SlowNodes::start(1).await;
    let node = &slow.nodes[0];
    turn_on(&node.node).await;
    // Each page takes two requests.
    for trace in 1..=pages {
        let now = node.clock.now().0;
        let span = Span {
            trace_id: id(trace).0.to_vec(),
            span_id: vec![1; 8],
            start_time_unix_nano: now,
            end_time_unix_nano: now + 1 + u64::from(trace) * 37 % 127,
            attributes: vec![text("shop.note", "a zebra")],
            ..Span::default()
        };
        // Each page also has a trace that is shorter than any cursor.
        let short = Span {
            trace_id: id(pages + trace).0.to_vec(),
            end_time_unix_nano: now,
            attributes: vec![text("shop.note", "plain")],
            ..span.clone()
        };
        send(node, &tenant(), vec![of_service("shop", [span, short])]).await;
        settle(&[node]).await;
        if is_hourly {
            next_hour(node).await;
        }
    }
    // One page of late spans leads to all the others.
    if !is_hourly {
        send_late(node, 2, pages).await;
        settle(&[node]).await;
    }
    move_now(&node.node).await;
    set_bound(node, "cold_requests", 100).await;
    for (order, most_calls) in [(SearchOrder::Newest, 2), (SearchOrder::Slowest, 4)] {
        let mut searched = slow.search_by("zebra", order).await;
        if order == SearchOrder::Slowest {
            searched.ids.dedup();
        }
        assert_eq!(searched.ids, Vec::from_iter((1..=pages).map(id)));
        assert!(searched.calls <= most_calls, "{searched:?}");
        assert!(searched.calls > 1, "{order:?} {pages}");
    }
    if !is_hourly {
        check_late_spans(node).await;
    }
    slow.stop().await;
}
