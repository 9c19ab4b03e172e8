//! Compares TraceQL searches with an evaluation of all spans of each trace, wherever the traces are.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use opentelemetry_proto::tonic::trace::v1::span::Event;
use opentelemetry_proto::tonic::trace::v1::{ResourceSpans, Span};
use prost::Message;
use spandrel_model::evaluate::{MessageRows, TraceQuery};
use spandrel_model::ids::{TraceId, UnixNanos};
use spandrel_model::otlp::RawContext;
use spandrel_model::policy::KEEP_ALL_POLICY;
use spandrel_model::ports::Query;
use spandrel_model::query::{Spansets, Statement};
use spandrel_model::search::{
    FoundTrace, SearchFilter, SearchOrder, SearchRequest, SpanDetails, TraceState,
};
use spandrel_model::traceql::parse;
use spandrel_runtime::Clock;
use spandrel_test_spans::{encoded, of_service, text};

use super::cluster::support::{ERRORS_ONLY, HOUR, pass};
use super::cluster::{ALONE, TWICE, TestCluster, id, request, send_traces, tenant};
use super::predicates::Numbers;

pub(super) const TRACES: u8 = 48;
const QUERIES: usize = 180;
const MILLI: u64 = UnixNanos::PER_MILLI;

fn query(text: &str) -> Spansets {
    match parse(text) {
        Ok(Statement::Search(query)) => query,
        other => panic!("{text}: {other:?}"),
    }
}

pub(super) fn search_for(text: &str, limit: usize) -> SearchRequest {
    request(SearchFilter::of(query(text)), limit)
}

fn now(cluster: &TestCluster) -> UnixNanos {
    cluster.nodes[&1].clock.now()
}

/// Sends spans of one trace to each replica of its shard.
async fn send(cluster: &TestCluster, trace: u8, spans: &[ResourceSpans]) {
    let bytes = encoded(spans.to_vec());
    for node in cluster.owners(trace) {
        let (ingest, tenant) = (cluster.nodes[&node].node.ingest(), tenant());
        let credit = ingest.admit(&tenant, bytes.len() as u64, Duration::ZERO);
        let credit = credit.await.unwrap();
        let outcome = ingest.export(&tenant, bytes.clone().into(), credit).await;
        assert_eq!(outcome.unwrap().rejected, 0);
    }
}

/// The results of all pages.
pub(super) async fn pages(port: &dyn Query, mut request: SearchRequest) -> Vec<FoundTrace> {
    let mut found = Vec::new();
    loop {
        let answer = port.search(request.clone()).await.unwrap();
        assert!(answer.receipt.is_complete(), "{:?}", answer.receipt);
        assert!(answer.traces.len() <= request.limit);
        found.extend(answer.traces);
        request.cursor = answer.next;
        if request.cursor.is_none() {
            return found;
        }
    }
}

async fn ids(port: &dyn Query, request: SearchRequest) -> BTreeSet<TraceId> {
    let found = pages(port, request).await.into_iter();
    found.map(|found| found.trace_id).collect()
}

pub(super) fn spans_of(trace: &[ResourceSpans]) -> impl Iterator<Item = &Span> {
    trace.iter().flat_map(|one| &one.scope_spans[0].spans)
}

/// The details of a trace, or `None` if it does not match.
pub(super) fn evaluated(query: &Spansets, trace: &[ResourceSpans]) -> Option<SpanDetails> {
    let resources = trace
        .iter()
        .map(|one| one.resource.clone().unwrap().encode_to_vec());
    let messages: Vec<_> = resources
        .zip(spans_of(trace).map(Span::encode_to_vec))
        .collect();
    let mut rows = MessageRows::default();
    for (resource, span) in &messages {
        let context = RawContext {
            resource,
            ..RawContext::default()
        };
        rows.push(&context, span);
    }
    let query = TraceQuery::new(query);
    let sets = query.evaluate(&mut rows).unwrap();
    (!sets.is_empty()).then(|| query.details(&mut rows, &sets, 2).unwrap())
}

pub(super) fn duration_of(trace: &[ResourceSpans]) -> u64 {
    let start = spans_of(trace).map(|span| span.start_time_unix_nano).min();
    let end = spans_of(trace).map(|span| span.end_time_unix_nano).max();
    end.unwrap() - start.unwrap()
}

pub(super) fn is_in_range(filter: &SearchFilter, trace: &[ResourceSpans]) -> bool {
    let start = spans_of(trace).map(|span| span.start_time_unix_nano).min();
    let end = spans_of(trace).map(|span| span.end_time_unix_nano).max();
    let last = if filter.overlaps { end } else { start };
    start < Some(filter.to.0) && last >= Some(filter.from.0)
}

/// Sends traces so that some are in each place. A higher number starts later.
pub(super) async fn fill(
    cluster: &TestCluster,
    numbers: &mut Numbers,
) -> BTreeMap<u8, Vec<ResourceSpans>> {
    let first = now(cluster).minus(20_000 * MILLI);
    let tree = |trace| {
        (
            trace,
            numbers.tree(trace, first.plus(u64::from(trace) * 200 * MILLI)),
        )
    };
    let traces: BTreeMap<u8, _> = (1..=TRACES).map(tree).collect();
    // The traces with these remainders by 8 get a part of their spans. The rest repeats the last span of the first part.
    let send_part = async |remainders: &[u8], part: fn(&[ResourceSpans]) -> &[ResourceSpans]| {
        for (trace, spans) in traces
            .iter()
            .filter(|(one, _)| remainders.contains(&(*one % 8)))
        {
            send(cluster, *trace, part(spans)).await;
        }
    };
    // Indexed: whole, and in two fragments.
    send_part(&[0], |all| all).await;
    send_part(&[1, 2, 3], |all| &all[..2]).await;
    pass(12).await;
    cluster.flush().await;
    send_part(&[1], |all| &all[1..]).await;
    pass(12).await;
    cluster.flush().await;
    // In pages, but not yet in the index.
    send_part(&[4], |all| all).await;
    send_part(&[2], |all| &all[1..]).await;
    pass(12).await;
    cluster.nodes[&1].clock.jump(HOUR / 6);
    while cluster.storage(2).recent.oldest_decision().is_none() {
        pass(1).await;
    }
    // Decided and in memory, with late spans in memory, and undecided.
    send_part(&[5], |all| all).await;
    pass(12).await;
    send_part(&[3], |all| &all[1..]).await;
    send_part(&[6, 7], |all| all).await;
    send_part(&[7], |all| all).await;
    traces
}

pub(super) fn random_request(numbers: &mut Numbers, first: UnixNanos) -> SearchRequest {
    let mut query = query(&numbers.traceql(2, TRACES));
    if numbers.below(6) == 0 {
        query = query.with_services(&["cart".to_owned()]);
    }
    let mut request = request(SearchFilter::of(query), numbers.of(&[3, 50]));
    request.include_dropped = numbers.below(3) > 0;
    request.spans_per_set = numbers.of(&[0, 2]);
    request.order = numbers.of(&[
        SearchOrder::Newest,
        SearchOrder::Newest,
        SearchOrder::Slowest,
    ]);
    if numbers.below(2) == 0 {
        let from = first.plus(numbers.below(8_000) as u64 * MILLI);
        (request.filter.from, request.filter.to) = (from, from.plus(2_000 * MILLI));
        request.filter.overlaps = numbers.below(3) > 0;
    }
    request
}

#[tokio::test(start_paused = true)]
async fn searches_find_what_an_evaluation_of_all_spans_finds() {
    let cluster = TestCluster::start(ERRORS_ONLY, TWICE).await;
    let mut numbers = Numbers(45);
    let traces = fill(&cluster, &mut numbers).await;
    let everything = SearchRequest {
        include_dropped: true,
        ..search_for("{}", 100)
    };
    let all = pages(&cluster.query(1), everything).await;
    let states: BTreeMap<TraceId, TraceState> =
        all.iter().map(|one| (one.trace_id, one.state)).collect();
    assert_eq!(
        (states.len(), BTreeSet::from_iter(states.values()).len()),
        (traces.len(), 3)
    );
    let (alone, mut matches) = (cluster.nodes[&2].node.query_local(), 0);
    for _ in 0..QUERIES {
        let request = random_request(&mut numbers, all[all.len() - 1].start);
        let expected = traces.iter().rev().filter_map(|(trace, spans)| {
            let is_visible = request.include_dropped || states[&id(*trace)] != TraceState::Dropped;
            let details = evaluated(&request.filter.query, spans)?;
            let details = Some(details).filter(|_| request.spans_per_set > 0);
            (is_visible && is_in_range(&request.filter, spans)).then_some((*trace, details))
        });
        let mut expected: Vec<_> = expected.collect();
        if request.order == SearchOrder::Slowest {
            expected.sort_by_key(|(trace, _)| (Reverse(duration_of(&traces[trace])), id(*trace)));
        }
        matches += expected.len();
        let found = async |port: &dyn Query| -> Vec<_> {
            let found = pages(port, request.clone()).await.into_iter();
            found.map(|one| (one.trace_id.0[1], one.details)).collect()
        };
        let context = format!("{} {request:?}", request.filter.query);
        assert_eq!(
            found(&cluster.query(1)).await,
            expected,
            "three nodes, {context}"
        );
        expected.retain(|(trace, _)| cluster.owners(*trace).contains(&2));
        assert_eq!(found(alone.as_ref()).await, expected, "one node, {context}");
    }
    assert!(matches > 4 * QUERIES, "{matches}");
    assert!(cluster.storage(2).recent.oldest_decision().is_some());
    cluster.stop().await;
}

fn one_span(trace: u8, number: u8, (start, end): (UnixNanos, UnixNanos)) -> Span {
    Span {
        trace_id: id(trace).0.to_vec(),
        span_id: vec![number; 8],
        name: "work".to_owned(),
        start_time_unix_nano: start.0,
        end_time_unix_nano: end.0,
        ..Span::default()
    }
}

#[tokio::test(start_paused = true)]
async fn a_trace_overlaps_a_range_hours_after_its_block() {
    let cluster = TestCluster::start(KEEP_ALL_POLICY, ALONE).await;
    let start = now(&cluster);
    // The first ends at once, the second lasts for hours, and the third gets a span when the range is over.
    for (trace, lasts) in [(1, MILLI), (2, 3 * HOUR), (3, MILLI)] {
        let span = Span {
            attributes: vec![text("shop.note", "early")],
            ..one_span(trace, 1, (start, start.plus(lasts)))
        };
        send(&cluster, trace, &[of_service("shop", [span])]).await;
    }
    pass(12).await;
    cluster.flush().await;
    cluster.nodes[&1].clock.jump(4 * HOUR);
    let late = one_span(3, 2, (now(&cluster), now(&cluster)));
    send(&cluster, 3, &[of_service("shop", [late])]).await;
    for _ in 0..2 {
        for text in ["{}", r#"{span.shop.note="early"}"#, "{} | count() > 0"] {
            let mut request = search_for(text, 1);
            (request.filter.from, request.filter.to) = (start.plus(2 * HOUR), start.plus(3 * HOUR));
            assert_eq!(ids(&cluster.query(1), request.clone()).await, [].into());
            request.filter.overlaps = true;
            assert_eq!(
                ids(&cluster.query(1), request).await,
                [id(2), id(3)].into(),
                "{text}"
            );
        }
        pass(12).await;
        cluster.flush().await;
    }
    cluster.stop().await;
}

#[tokio::test(start_paused = true)]
async fn a_late_span_matches_although_its_block_starts_after_the_range() {
    let cluster = TestCluster::start(KEEP_ALL_POLICY, ALONE).await;
    for (number, note) in [(1, "early"), (2, "late")] {
        cluster.nodes[&1].clock.jump(HOUR * 2 / 3);
        let span = Span {
            attributes: vec![text("shop.note", note)],
            ..one_span(1, number, (now(&cluster), now(&cluster)))
        };
        send(&cluster, 1, &[of_service("shop", [span])]).await;
        pass(12).await;
        cluster.flush().await;
    }
    for (note, expected) in [("late", 1), ("other", 0)] {
        let mut request = search_for(&format!(r#"{{span.shop.note="{note}"}}"#), 5);
        request.filter.to = now(&cluster).minus(HOUR / 2);
        assert_eq!(ids(&cluster.query(1), request).await.len(), expected);
    }
    cluster.stop().await;
}

#[tokio::test(start_paused = true)]
async fn the_duration_of_a_trace_comes_from_its_corrected_times_everywhere() {
    let cluster = TestCluster::start(KEEP_ALL_POLICY, ALONE).await;
    let start = now(&cluster);
    let spans = [(1, start), (2, UnixNanos(0))].map(|(number, since)| Span {
        attributes: vec![text("shop.note", "odd")],
        ..one_span(1, number, (since, start.plus(MILLI)))
    });
    send(&cluster, 1, &[of_service("shop", spans)]).await;
    for _ in 0..2 {
        for text in [
            r#"{any.shop.note="odd" && traceDuration<1s}"#,
            "{traceDuration<1s} | count() = 2",
        ] {
            let found = ids(&cluster.query(1), search_for(text, 5)).await;
            assert_eq!(found, [id(1)].into(), "{text}");
        }
        pass(12).await;
        cluster.flush().await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_standard_key_on_an_event_gives_the_same_answer_everywhere() {
    let cluster = TestCluster::start(KEEP_ALL_POLICY, ALONE).await;
    let span = Span {
        attributes: vec![text("shop.note", "plain")],
        events: vec![Event {
            attributes: vec![text("http.route", "/e")],
            ..Event::default()
        }],
        ..one_span(1, 1, (now(&cluster), now(&cluster)))
    };
    send(&cluster, 1, &[of_service("shop", [span])]).await;
    for _ in 0..2 {
        for beside in ["true", r#"any.shop.note="plain""#, "duration < 1s"] {
            for (scope, count) in [("any", 1), ("span", 0), ("event", 1)] {
                let text = format!(r#"{{{scope}.http.route="/e" && {beside}}}"#);
                let found = ids(&cluster.query(1), search_for(&text, 5)).await;
                assert_eq!(found.len(), count, "{text}");
            }
        }
        pass(12).await;
        cluster.flush().await;
    }
    cluster.stop().await;
}

#[tokio::test(start_paused = true)]
async fn a_search_for_an_id_reads_only_that_trace() {
    let cluster = TestCluster::start(KEEP_ALL_POLICY, ALONE).await;
    send_traces(&cluster).await;
    for trace in [7, 47] {
        let request = search_for(&format!(r#"{{trace:id="{}"}}"#, id(trace)), 5);
        let answer = cluster.query(1).search(request).await.unwrap();
        assert_eq!(
            Vec::from_iter(answer.traces.iter().map(|one| one.trace_id)),
            [id(trace)]
        );
        assert!(answer.receipt.inspected_spans <= 2, "{:?}", answer.receipt);
    }
    cluster.stop().await;
}

/// Twelve traces of 600 KB, whose details take several messages between nodes.
#[tokio::test(start_paused = true)]
async fn large_traces_and_details_are_paid_for_or_named_in_the_receipt() {
    let cluster = TestCluster::start(KEEP_ALL_POLICY, [&[2], &[2], &[2], &[2]]).await;
    for trace in 1..=12 {
        let spans = (1..=10).map(|number| Span {
            attributes: vec![text("stack", "é".repeat(30_000))],
            ..one_span(trace, number, (now(&cluster), now(&cluster)))
        });
        send(&cluster, trace, &[of_service("shop", spans)]).await;
    }
    pass(12).await;
    cluster.flush().await;
    let mut request = search_for("{} | count() > 1 | select(span.stack)", 20);
    request.spans_per_set = 10;
    let answer = cluster.query(1).search(request.clone()).await.unwrap();
    assert_eq!(
        (answer.traces.len(), answer.receipt.is_complete()),
        (12, true)
    );
    for found in &answer.traces {
        assert_eq!(found.details.as_ref().unwrap().spansets[0].spans.len(), 10);
    }

    let (pool, alone) = (
        &cluster.nodes[&2].node.shared.pool,
        cluster.nodes[&2].node.query_local(),
    );
    let leave = |mebibytes: u64| pool.try_take(pool.capacity() - pool.used() - (mebibytes << 20));
    let taken = leave(12).unwrap();
    let answer = alone.search(request.clone()).await.unwrap();
    assert!(
        (1..12).contains(&answer.traces.len()),
        "{}",
        answer.traces.len()
    );
    assert!(answer.receipt.missing[0].reason.contains("no memory"));
    drop(taken);
    let _taken = leave(4).unwrap();
    let answer = alone.search(request).await.unwrap();
    assert!(answer.traces.is_empty());
    let reason = &answer.receipt.missing[0].reason;
    assert!(reason.contains("no memory to read the spans"), "{reason}");
    cluster.stop().await;
}
