//! Fetches and searches give the same answers from archives as from blocks, or say what they lack.

use std::collections::BTreeSet;
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::Duration;

use async_trait::async_trait;
use bytes::Bytes;
use opentelemetry_proto::tonic::trace::v1::ResourceSpans;
use spandrel_model::error::{ErrorClass, PortError};
use spandrel_model::ids::{SpanId, TenantId, UnixNanos};
use spandrel_model::ports::{Query, TraceLookup};
use spandrel_model::search::SearchOrder::{Newest, Slowest};
use spandrel_model::search::{FoundTrace, NamesKind, NamesRequest, SearchRequest, TraceState};
use spandrel_model::settings::Retention;
use spandrel_model::tenancy::Author;
use spandrel_runtime::{
    Clock, ColdStore, ColdStores, Env, ListedObject, MemoryStore, StoreAddress, StoreError,
};
use spandrel_test_spans::encoded;

use super::cluster::support::cold::{finished, move_now, turn_on};
use super::cluster::support::members::{Cluster, stop_all};
use super::cluster::support::{HOUR, Sent, TestNode, apply, pass, span};
use super::cluster::{id, read, tenant, uncached};
use super::predicates::Numbers;
use super::survey::check_survey;
use super::traceql::{TRACES, pages, random_request, search_for};
use crate::Node;
use crate::membership::NodeStart;

const QUERIES: usize = 45;
const MILLI: u64 = UnixNanos::PER_MILLI;
const DAY_S: u64 = 86_400;
/// Seconds in which a finished hour is sealed, archived and, if it is due, moved.
const SETTLED_S: u64 = 30;

/// A store that counts and delays the reads of ranges, which are all that queries send.
#[derive(Clone, Default)]
pub(super) struct Watched {
    pub(super) store: Arc<MemoryStore>,
    reads: Arc<AtomicU64>,
    pub(super) delay_ms: Arc<AtomicU64>,
    running: Arc<AtomicU64>,
    pub(super) most_at_once: Arc<AtomicU64>,
}

impl Watched {
    /// The reads since the last call.
    fn reads(&self) -> u64 {
        self.reads.swap(0, Relaxed)
    }
}

impl ColdStores for Watched {
    fn open(&self, _: StoreAddress<'_>) -> Result<Arc<dyn ColdStore>, StoreError> {
        Ok(Arc::new(self.clone()))
    }
}

#[async_trait]
impl ColdStore for Watched {
    async fn put(&self, name: &str, bytes: Bytes) -> Result<(), StoreError> {
        self.store.put(name, bytes).await
    }

    async fn get(&self, name: &str, most_bytes: u64) -> Result<Bytes, StoreError> {
        self.store.get(name, most_bytes).await
    }

    async fn get_range(&self, name: &str, range: Range<u64>) -> Result<Bytes, StoreError> {
        self.reads.fetch_add(1, Relaxed);
        let running = self.running.fetch_add(1, Relaxed) + 1;
        self.most_at_once.fetch_max(running, Relaxed);
        tokio::time::sleep(Duration::from_millis(self.delay_ms.load(Relaxed))).await;
        self.running.fetch_sub(1, Relaxed);
        self.store.get_range(name, range).await
    }

    async fn list(&self, folder: &str) -> Result<Vec<ListedObject>, StoreError> {
        self.store.list(folder).await
    }

    async fn folders(&self, folder: &str) -> Result<Vec<String>, StoreError> {
        self.store.folders(folder).await
    }

    async fn delete(&self, name: &str) -> Result<(), StoreError> {
        self.store.delete(name).await
    }
}

pub(super) async fn one_node() -> (Cluster, TestNode, Watched) {
    let (cluster, store) = (Cluster::new(), Watched::default());
    let env = Env {
        stores: Arc::new(store.clone()),
        ..cluster.environment(1)
    };
    let node = Node::start(cluster.options(1, NodeStart::Found), env).await;
    let node = cluster.test_node(node.unwrap());
    turn_on(&node.node).await;
    (cluster, node, store)
}

pub(super) async fn send(node: &TestNode, tenant: &TenantId, spans: Vec<ResourceSpans>) {
    let (bytes, ingest) = (Bytes::from(encoded(spans)), node.node.ingest());
    let sent = ingest.send(tenant, (bytes.len() as u64, || bytes), Duration::ZERO);
    assert_eq!(sent.await.unwrap().rejected, 0);
}

pub(super) async fn settle(nodes: &[&TestNode]) {
    pass(20).await;
    for node in nodes {
        node.flush().await;
    }
}

pub(super) async fn next_hour(node: &TestNode) {
    node.clock.jump(HOUR);
    pass(SETTLED_S).await;
}

/// Sends generated traces over two hours. A third of them has a fragment in each.
async fn fill(nodes: &[&TestNode], numbers: &mut Numbers) -> UnixNanos {
    let node = nodes[0];
    node.clock.jump(HOUR - 5 * 60_000 * MILLI);
    let first = node.clock.now().minus(20_000 * MILLI);
    let tree = |trace| numbers.tree(trace, first.plus(u64::from(trace) * 200 * MILLI));
    let traces: Vec<_> = (1..=TRACES).map(tree).collect();
    let every_third = |first| traces.iter().skip(first).step_by(3);
    send(node, &tenant(), every_third(0).flatten().cloned().collect()).await;
    settle(nodes).await;
    let early = every_third(1).flat_map(|spans| spans[..1].to_vec());
    send(node, &tenant(), early.collect()).await;
    // Another tenant has other spans under the same ids.
    let others = (1..=9).map(|trace| span(trace, 77, 0));
    node.send(&"other".parse().unwrap(), &Vec::from_iter(others))
        .await;
    settle(nodes).await;
    node.clock.jump(10 * 60_000 * MILLI);
    let late = every_third(1).chain(every_third(2)).flatten();
    send(node, &tenant(), late.cloned().collect()).await;
    settle(nodes).await;
    first
}

/// The answers to some searches, and to a fetch of each trace.
async fn answers(
    port: &dyn Query,
    requests: &[SearchRequest],
) -> (Vec<Vec<FoundTrace>>, Vec<String>) {
    let (mut found, mut fetched) = (Vec::new(), Vec::new());
    for request in requests {
        found.push(pages(port, request.clone()).await);
        check_survey(port, request).await;
    }
    for trace in 1..=TRACES {
        let TraceLookup::Found(answer) = port.trace(&tenant(), id(trace)).await.unwrap() else {
            panic!("trace {trace} is absent");
        };
        assert!(answer.is_complete(), "{:?}", answer.missing);
        let policy = answer.decision.as_ref().map(|one| one.policy.clone());
        let head = (answer.state, answer.span_count, answer.extent, policy);
        fetched.push(format!("{head:?} {:?}", read(answer).await.0));
    }
    (found, fetched)
}

/// Compares the answers while all hours are in blocks, while the first has moved, and when all have.
async fn compare_tiers(nodes: &[&TestNode]) {
    let mut numbers = Numbers(46);
    let first = fill(nodes, &mut numbers).await;
    // All traces are kept, and the recovery window ends between the answers.
    let request = |_| SearchRequest {
        include_dropped: false,
        ..random_request(&mut numbers, first)
    };
    let mut requests = Vec::from_iter((0..QUERIES).map(request));
    requests.extend([search_for("{}", 7), search_for("{}", 100)]);
    requests[QUERIES].tenant = "other".parse().unwrap();
    let port = uncached(nodes[nodes.len() - 1]);
    let (hot, fetched) = answers(&*port, &requests).await;
    assert!(hot.iter().map(Vec::len).sum::<usize>() > 4 * QUERIES);
    assert_eq!(hot[QUERIES].len(), 9);

    next_hour(nodes[0]).await;
    next_hour(nodes[0]).await;
    let (cold, author) = (nodes[0].node.cold(), Author::default());
    for (older_than, blocks) in [(2 * 3_600, 1), (0, 0)] {
        cold.start_move(&author, older_than).await.unwrap();
        let status = finished(&nodes[0].node).await;
        assert_eq!(status.error, None);
        for node in nodes {
            let left = node.node.shared.storage.blocks.buckets().unwrap();
            assert_eq!(left.len(), blocks);
        }
        let (found, again) = answers(&*port, &requests).await;
        assert_eq!(again, fetched);
        for ((found, hot), request) in found.iter().zip(&hot).zip(&requests) {
            let query = &request.filter.query;
            assert_eq!(found, hot, "{blocks} blocks: {query} {request:?}");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn three_nodes_answer_alike_from_blocks_and_archives() {
    let cluster = Cluster::new();
    let nodes = cluster.three().await.map(|node| cluster.test_node(node));
    turn_on(&nodes[0].node).await;
    compare_tiers(&nodes.each_ref()).await;
    stop_all(nodes.map(|node| node.node)).await;
}

/// Keeps traces of two spans, and moves them. The first has a rare note.
async fn keep_and_move(node: &TestNode, traces: Range<u8>) {
    keep(node, traces).await;
    move_now(&node.node).await;
}

pub(super) async fn keep(node: &TestNode, traces: Range<u8>) {
    let spans = traces.flat_map(|trace| {
        let note = if trace == 1 { "order-70001" } else { "plain" };
        [
            span(trace, 1, 0),
            Sent {
                note,
                ..span(trace, 2, 1)
            },
        ]
    });
    node.send(&tenant(), &Vec::from_iter(spans)).await;
    settle(&[node]).await;
}

async fn refusal(node: &TestNode, trace: u8) -> PortError {
    let lookup = uncached(node).trace(&tenant(), id(trace)).await;
    lookup.map(drop).unwrap_err()
}

#[tokio::test(start_paused = true)]
async fn queries_send_few_requests() {
    let (_cluster, node, store) = one_node().await;
    for hour in 0..12 {
        keep(&node, hour * 10 + 1..hour * 10 + 11).await;
        next_hour(&node).await;
    }
    move_now(&node.node).await;
    keep(&node, 200..210).await;
    let port = uncached(&node);
    store.reads();

    assert!(!node.find(&tenant(), 200).await.unwrap().is_cold);
    assert!(node.find(&tenant(), 199).await.is_none());
    let newest = port.search(search_for("{}", 10)).await.unwrap();
    assert_eq!((newest.traces.len(), store.reads()), (10, 0));
    assert!(newest.receipt.is_complete() && newest.next.is_some());

    // The second trace is in the same page, which the cache has then.
    for (trace, reads) in [(55, 2), (56, 0)] {
        let lookup = port.trace(&tenant(), id(trace)).await.unwrap();
        assert!(matches!(lookup, TraceLookup::Found(found) if found.is_cold));
        assert_eq!(store.reads(), reads);
    }

    let order = search_for(r#"{ span.shop.note = "order-70001" }"#, 20);
    let found = port.search(order).await.unwrap();
    assert_eq!(found.traces[0].matched_spans, [SpanId([2; 8])]);
    assert_eq!((found.traces.len(), found.next), (1, None));
    let cold = found.receipt.cold.unwrap();
    assert_eq!((cold.archives, cold.requests), (12, store.reads()));
    assert!(cold.requests <= 12 + 4, "{cold:?}");

    let names = NamesRequest {
        tenant: tenant(),
        kind: NamesKind::Services,
        from: UnixNanos(0),
        to: UnixNanos(u64::MAX),
        limit: 10,
        prefix: String::new(),
    };
    // The catalogue remembers the vocabulary of each archive.
    for reads in [12, 0] {
        let listed = uncached(&node).names(names.clone()).await.unwrap();
        assert_eq!(
            (listed.receipt.cold.unwrap().requests, store.reads()),
            (reads, reads)
        );
    }
    node.node.stop().await;
}

#[tokio::test(start_paused = true)]
async fn a_slow_store_ends_a_search_where_its_cursor_continues() {
    let (_cluster, node, store) = one_node().await;
    for hour in 0..8 {
        keep(&node, hour * 3 + 1..hour * 3 + 4).await;
        next_hour(&node).await;
    }
    move_now(&node.node).await;
    store.delay_ms.store(400, Relaxed);
    let mut request = SearchRequest {
        timeout_ms: 1_000,
        ..search_for("{}", 100)
    };
    let (mut found, mut incomplete) = (Vec::new(), 0);
    loop {
        let answer = uncached(&node).search(request.clone()).await.unwrap();
        found.extend(answer.traces.iter().map(|one| one.trace_id));
        request.cursor = answer.next;
        let Some(cursor) = answer.next else {
            assert!(answer.receipt.is_complete());
            break;
        };
        let [rest] = &answer.receipt.missing[..] else {
            panic!("{:?}", answer.receipt);
        };
        assert!(rest.reason.contains("cold restore"));
        assert_eq!(rest.to.0, cursor.rank + 1);
        incomplete += 1;
    }
    found.sort_unstable();
    assert_eq!(found, Vec::from_iter((1..=24).map(id)));
    assert!(incomplete > 0);
    node.node.stop().await;
}

#[tokio::test(start_paused = true)]
async fn unreadable_archives_are_named() {
    let (_cluster, node, store) = one_node().await;
    keep_and_move(&node, 1..5).await;
    keep(&node, 9..10).await;
    let intact = store.store.objects.lock().clone();
    let faults: [(&dyn Fn(), &str); 3] = [
        (
            &|| store.store.is_absent.store(true, Relaxed),
            "cannot be reached",
        ),
        (
            &|| {
                let mut objects = store.store.objects.lock();
                let bodies = objects.iter_mut().filter(|(name, _)| name.ends_with(".0"));
                bodies.for_each(|(_, bytes)| *bytes = bytes.iter().map(|byte| !byte).collect());
            },
            "wrong bytes",
        ),
        (
            &|| {
                store
                    .store
                    .objects
                    .lock()
                    .retain(|name, _| !name.ends_with(".0"))
            },
            "lacks",
        ),
    ];
    for (fault, reason) in faults {
        fault();
        let error = refusal(&node, 2).await;
        assert_eq!(
            (error.class, error.code),
            (ErrorClass::Unavailable, "cold_unreachable")
        );
        assert!(error.message.contains(reason), "{error}");
        assert!(node.find(&tenant(), 9).await.unwrap().is_complete());
        assert!(node.find(&tenant(), 8).await.is_none());
        let answer = uncached(&node).search(search_for("{}", 10)).await.unwrap();
        assert_eq!(
            (answer.traces.len(), answer.receipt.is_complete()),
            (1, false)
        );
        assert!(answer.receipt.missing[0].reason.contains(reason));
        store.store.is_absent.store(false, Relaxed);
        store.store.objects.lock().clone_from(&intact);
    }
    assert_eq!(pages(&*uncached(&node), search_for("{}", 2)).await.len(), 5);
    node.node.stop().await;
}

#[tokio::test(start_paused = true)]
async fn a_late_span_joins_a_moved_trace() {
    let (_cluster, node, store) = one_node().await;
    apply::<Retention>(&node.node, &(30 * DAY_S).to_string())
        .await
        .unwrap();
    keep_and_move(&node, 1..4).await;
    let (port, owner) = (uncached(&node), tenant());
    let kept = port.promote(&owner, id(3)).await.unwrap();
    // The journal knows the first trace when its late span arrives, and has forgotten the second.
    for trace in [1, 2] {
        node.send(&owner, &[span(trace, 3, 1)]).await;
        if trace == 1 {
            store.delay_ms.store(60_000, Relaxed);
            let began = tokio::time::Instant::now();
            let answer = node.find(&owner, trace).await.unwrap();
            // The catalogue lists the trace, so the fetch waits for the store as long as for a node.
            let most = Duration::from_millis(spandrel_query::limits::LOOKUP_TIMEOUT_MS + 1_000);
            assert!(!answer.is_complete() && began.elapsed() < most);
            store.delay_ms.store(0, Relaxed);
        }
        for step in 0..3 {
            let answer = node.find(&owner, trace).await.unwrap();
            let head = (
                answer.state,
                answer.span_count,
                answer.is_cold,
                answer.is_complete(),
            );
            assert_eq!(head, (TraceState::Kept, 3, true, true), "{trace} {step}");
            assert_eq!(read(answer).await.0, [[1; 8], [2; 8], [3; 8]].into());
            match step {
                0 => settle(&[&node]).await,
                _ => drop(move_now(&node.node).await),
            }
        }
        node.clock.leap(30 * HOUR, &node.node).await;
        pass(120).await;
    }
    assert_eq!(
        port.promote(&owner, id(3)).await.unwrap().policy,
        kept.policy
    );
    let unknown = port.promote(&owner, id(8)).await.unwrap_err();
    assert_eq!(unknown.class, ErrorClass::NotFound);
    let whole = pages(
        &*port,
        search_for("{ nestedSetParent < 0 } > {} | count() = 2", 1),
    )
    .await;
    let whole = whole.iter().map(|one| (one.trace_id, one.span_count));
    assert_eq!(BTreeSet::from_iter(whole), [(id(1), 3), (id(2), 3)].into());
    node.node.stop().await;
}

/// A node had only the late spans of a moved trace. Its version removed what the archives had found, or the archived part
/// was listed although the whole trace does not match.
#[tokio::test(start_paused = true)]
async fn a_trace_in_both_tiers_is_judged_by_all_its_spans() {
    let (_cluster, node, store) = one_node().await;
    keep_and_move(&node, 1..4).await;
    let late = [3, 4, 5].map(|id| span(2, id, 9));
    node.send(&tenant(), &late).await;
    let port = uncached(&node);
    for state in ["in memory", "in a block"] {
        pass(5).await;
        for (query, expected) in [
            ("{}", &[(1, 2), (2, 5), (3, 2)][..]),
            ("{} > {}", &[(1, 2), (2, 5), (3, 2)]),
            ("{} | count() = 2", &[(1, 2), (3, 2)]),
            ("{} | count() = 3", &[]),
        ] {
            for (order, limit) in [(Newest, 9), (Newest, 1), (Slowest, 9), (Slowest, 1)] {
                let request = SearchRequest {
                    order,
                    ..search_for(query, limit)
                };
                let found = pages(&*port, request).await.into_iter();
                let mut found = Vec::from_iter(found.map(|one| (one.trace_id, one.span_count)));
                found.sort_unstable();
                let expected = expected.iter().map(|(trace, spans)| (id(*trace), *spans));
                let when = format!("{state}: {query}, {limit} of the {order:?}");
                if order == Slowest && limit == 1 {
                    // No holder knows the whole duration, so the trace may belong on an earlier page.
                    assert!(
                        found.iter().map(|one| one.0).eq(expected.map(|one| one.0)),
                        "{when}"
                    );
                } else {
                    assert_eq!(found, Vec::from_iter(expected), "{when}");
                }
            }
        }
        settle(&[&node]).await;
    }

    // Summaries decide this search, so only the fetch of the divided trace reads a page.
    store.reads();
    let found = uncached(&node).search(search_for("{}", 9)).await.unwrap();
    assert_eq!(found.receipt.cold.unwrap().requests, store.reads());
    node.node.stop().await;
}

/// The summary of a late root knew nothing of the failed child that had moved, and ruled the trace out at its true start.
#[tokio::test(start_paused = true)]
async fn a_trace_in_two_archives_is_found_by_its_true_start() {
    let (_cluster, node, _) = one_node().await;
    let child = |trace| Sent {
        error: true,
        name: "step",
        ..span(trace, 2, 1)
    };
    node.send(&tenant(), &[1, 2, 3].map(child)).await;
    settle(&[&node]).await;
    move_now(&node.node).await;
    let before = node.clock.now().minus(300_000 * MILLI);
    let root = |trace| Sent {
        before_ms: 600_000 + 1_000 * u64::from(trace),
        ..span(trace, 1, 0)
    };
    node.send(&tenant(), &[1, 2, 3].map(root)).await;
    settle(&[&node]).await;
    move_now(&node.node).await;
    let port = uncached(&node);
    for query in [
        "{}",
        "{ status = error }",
        r#"{ name = "step" } && { name = "GET /" }"#,
    ] {
        for (order, limit) in [(Newest, 9), (Newest, 1), (Slowest, 9), (Slowest, 1)] {
            let mut request = SearchRequest {
                order,
                ..search_for(query, limit)
            };
            request.filter.to = before;
            let found = pages(&*port, request.clone()).await.into_iter();
            let mut found = Vec::from_iter(found.map(|one| (one.trace_id, one.span_count)));
            found.sort_unstable();
            assert_eq!(
                found,
                [1, 2, 3].map(|trace| (id(trace), 2)),
                "{query}, {limit} of the {order:?}"
            );
            check_survey(&*port, &request).await;
        }
    }
    node.node.stop().await;
}

#[tokio::test(start_paused = true)]
async fn a_trace_is_read_whole_although_its_block_moves_during_the_fetch() {
    let (_cluster, node, _) = one_node().await;
    keep(&node, 1..4).await;
    let answer = node.find(&tenant(), 2).await.unwrap();
    move_now(&node.node).await;
    // The new block of the same hour has other spans in the same rows.
    let others = (11..14).flat_map(|trace| [span(trace, 8, 0), span(trace, 9, 8)]);
    node.send(&tenant(), &Vec::from_iter(others)).await;
    settle(&[&node]).await;
    assert_eq!(read(answer).await.0, [[1; 8], [2; 8]].into());
    node.node.stop().await;
}
