//! Cost and `span:size`: each kept span counts once with its own bytes, wherever it lies.

use std::collections::BTreeMap;

use opentelemetry_proto::tonic::trace::v1::span::Event;
use opentelemetry_proto::tonic::trace::v1::{ResourceSpans, Span, Status};
use prost::Message;
use spandrel_model::policy::KEEP_ALL_POLICY;
use spandrel_model::ports::Query;
use spandrel_model::query::{Field, Statement, Value};
use spandrel_model::search::SearchFilter;
use spandrel_model::series::{CostBy, CostRequest, Costs};
use spandrel_model::traceql;
use spandrel_test_spans::{encoded, of_resource, of_service, text};

use super::cluster::support::cold::move_now;
use super::cluster::support::{ERRORS_ONLY, HOUR, TestClock, pass, span, start};
use super::cluster::{Fault, TWICE, TestCluster, tenant, uncached};
use super::series::{ALL_SPANS, BEGIN, complete, instant, raw, send_raw, sum};
use super::series_cold::one_node;

const BY_NAME: CostBy = CostBy::Field(Field::Name);

fn request(by: CostBy) -> CostRequest {
    CostRequest {
        tenant: tenant(),
        by,
        spans: Default::default(),
        from: BEGIN.minus(HOUR),
        to: BEGIN.plus(HOUR),
        timeout_ms: 10_000,
        options: Default::default(),
    }
}

async fn costs(query: &dyn Query, request: CostRequest) -> Costs {
    let answer = query.cost(request).await.unwrap();
    assert!(answer.receipt.is_complete(), "{:?}", answer.receipt);
    answer.costs
}

/// Two spans for each trace. `filler` is the largest attribute as it is sent, and `noise` once it is compressed. A sampler
/// has kept half of such spans, which must not double their cost.
fn spans(traces: std::ops::RangeInclusive<u8>) -> Vec<Span> {
    let of_trace = |trace: u8| {
        let hash = |part: u8| format!("{:016x}", xxhash_rust::xxh3::xxh3_64(&[trace, part]));
        let root = Span {
            attributes: vec![
                text("filler", "x".repeat(4_200 + usize::from(trace))),
                text("noise", String::from_iter((0..40).map(hash))),
            ],
            trace_state: "ot=th:8;rv:ffffffffffffff".to_owned(),
            ..raw(trace, 1)
        };
        let event = Event {
            time_unix_nano: BEGIN.0,
            attributes: vec![text("stack", "at main"), text("noise", "-")],
            ..Event::default()
        };
        let child = Span {
            events: vec![event; 2],
            ..raw(trace, 2)
        };
        [root, child]
    };
    traces.flat_map(of_trace).collect()
}

/// The spans and bytes of each row.
type Rows = BTreeMap<Value, (f64, f64)>;

fn add(rows: &mut Rows, value: &str, bytes: usize) {
    let row = rows.entry(value.into()).or_default();
    *row = (
        row.0 + 1.0,
        row.1 + f64::from(u32::try_from(bytes).unwrap()),
    );
}

/// The rows by name and by key. A key costs the bytes that its span would lose with it; events keep a length of one byte.
fn expected(spans: &[Span]) -> [Rows; 2] {
    let (mut names, mut keys) = (Rows::new(), Rows::new());
    for span in spans {
        add(&mut names, &span.name, span.encoded_len());
        for key in ["filler", "noise", "stack"] {
            let mut less = span.clone();
            let of_events = less.events.iter_mut().map(|event| &mut event.attributes);
            for attributes in of_events.chain([&mut less.attributes]) {
                attributes.retain(|pair| pair.key != key);
            }
            if less != *span {
                add(&mut keys, key, span.encoded_len() - less.encoded_len());
            }
        }
    }
    [names, keys]
}

/// The bytes of the resource and the scope of a service.
fn context_bytes(of: &ResourceSpans) -> f64 {
    let scope = of.scope_spans[0]
        .scope
        .as_ref()
        .map_or(0, Message::encoded_len);
    f64::from(u32::try_from(of.resource.as_ref().unwrap().encoded_len() + scope).unwrap())
}

/// Those of the service of [`send_raw`].
fn shop_bytes() -> f64 {
    context_bytes(&of_service("shop", [raw(1, 1)]))
}

/// Checks both tables and `span:size` in series. Returns the table by key.
async fn assert_cost(query: &dyn Query, spans: &[Span], when: &str) -> Costs {
    let [names, keys] = expected(spans);
    let bytes: f64 = names.values().map(|row| row.1).sum();
    for selected in ALL_SPANS {
        let text = format!("{selected} | sum_over_time(span:size) with(extrapolate=false)");
        assert_eq!(
            sum(&complete(query, instant(&text)).await),
            bytes,
            "{when}: {text}"
        );
    }
    let mut last = Costs::default();
    for (by, rows) in [(BY_NAME, names), (CostBy::Key, keys)] {
        last = costs(query, request(by.clone())).await;
        let found = last.rows.iter();
        let mut found =
            Rows::from_iter(found.map(|(value, cost)| (value.clone(), (cost.spans, cost.bytes))));
        // The resource counts once on each node that reads spans of it.
        let of_resource = (last.total.bytes - bytes).round();
        assert!(
            [1.0, 2.0, 3.0].contains(&(of_resource / shop_bytes())),
            "{when}: {last:?}"
        );
        if by == CostBy::Key {
            let (with_service, _) = found.remove(&"service.name".into()).unwrap();
            assert_eq!((found, with_service), (rows, last.total.spans), "{when}");
            continue;
        }
        assert!(found.keys().eq(rows.keys()), "{when}: {found:?}");
        let mut added = 0.0;
        for (found, row) in found.values().zip(rows.values()) {
            assert!(found.0 == row.0 && found.1 >= row.1, "{when}: {last:?}");
            added += found.1 - row.1;
        }
        assert_eq!(added.round(), of_resource, "{when}");
    }
    last
}

/// Checks that a search finds the traces with a span that is larger than that of trace 3.
async fn assert_search(query: &dyn Query, expected: usize, when: &str) {
    let size = spans(3..=3)[0].encoded_len();
    for text in [
        format!("{{ span:size > {size} }}"),
        format!("{{}} | max(span:size) > {size}"),
    ] {
        let Ok(Statement::Search(parsed)) = traceql::parse(&text) else {
            panic!("{text}");
        };
        let found = query.search(super::cluster::request(SearchFilter::of(parsed), 100));
        assert_eq!(
            found.await.unwrap().traces.len(),
            expected,
            "{when}: {text}"
        );
    }
}

#[tokio::test(start_paused = true)]
async fn sizes_are_the_same_in_the_journal_in_pages_and_in_archives() {
    let (_cluster, node, _objects) = one_node(KEEP_ALL_POLICY).await;
    let (sent, other) = (spans(1..=20), "other".parse().unwrap());
    send_raw(&node, sent.clone()).await;
    send_raw(&node, spans(1..=2)).await;
    node.send(&other, &[span(1, 9, 0)]).await;
    pass(1).await;
    let query = uncached(&node);
    let live = assert_cost(&*query, &sent, "in the journal").await;
    assert_eq!(
        (live.spans_without_page, live.total.disk_bytes),
        (40.0, 0.0)
    );
    assert_search(&*query, 17, "in the journal").await;

    pass(12).await;
    node.flush().await;
    let paged = assert_cost(&*query, &sent, "in a page").await;
    assert_search(&*query, 17, "in a page").await;
    let blocks = &node.node.shared.storage.blocks;
    let on_disk = blocks
        .tenant_bytes(blocks.buckets().unwrap()[0].bucket)
        .unwrap()[&tenant()];
    assert_eq!(paged.spans_without_page, 0.0);
    assert_eq!(
        paged.total.disk_bytes.round(),
        f64::from(u32::try_from(on_disk).unwrap()) + shop_bytes()
    );
    let (largest, cost) = &paged.rows[0];
    assert_eq!(*largest, "noise".into());
    assert!(
        (0.7..1.0).contains(&(cost.disk_bytes / paged.total.disk_bytes)),
        "{paged:?}"
    );
    let roots = Vec::from_iter(sent.iter().filter(|span| span.events.is_empty()));
    let spans = spandrel_model::predicate::Test::Exists("filler".to_owned()).into();
    let some = costs(
        &*query,
        CostRequest {
            spans,
            ..request(CostBy::Key)
        },
    )
    .await;
    let bytes = u32::try_from(roots.iter().map(|span| span.encoded_len()).sum::<usize>()).unwrap();
    assert_eq!(
        (some.total.bytes, some.rows.len()),
        (f64::from(bytes) + shop_bytes(), 3)
    );
    let of_other = CostRequest {
        tenant: other,
        ..request(BY_NAME)
    };
    assert_eq!(costs(&*query, of_other).await.total.spans, 1.0);
    for (from, to, count) in [(0, 1, 40.0), (1, 2, 0.0)] {
        let (from, to) = (BEGIN.plus(from), BEGIN.plus(to));
        let narrow = CostRequest {
            from,
            to,
            ..request(BY_NAME)
        };
        assert_eq!(costs(&*query, narrow).await.total.spans, count);
    }

    move_now(&node.node).await;
    assert!(blocks.buckets().unwrap().is_empty());
    let query = uncached(&node);
    let archived = assert_cost(&*query, &sent, "in an archive").await;
    assert_eq!(archived.rows[0].0, "noise".into());
    assert_search(&*query, 17, "in an archive").await;
    assert_eq!(node.node.shared.scans.pool.used(), 0);
    node.node.stop().await;
}

/// Short-lived processes with long command lines took most of the disk, and the report named another service.
#[tokio::test(start_paused = true)]
async fn each_resource_costs_once_however_many_pages_have_it() {
    let (_cluster, node, _objects) = one_node(KEEP_ALL_POLICY).await;
    let process = |number: u8, trace: u8| {
        let line = text("command_line", format!("{number:03}").repeat(1_000));
        of_resource(vec![text("service.name", "builder"), line], [raw(trace, 1)])
    };
    let mut expected = 0.0;
    for page in [0, 10, 20] {
        let sent = Vec::from_iter((1..=10).map(|number| process(number, page + number)));
        for one in &sent {
            expected +=
                f64::from(u32::try_from(one.scope_spans[0].spans[0].encoded_len()).unwrap());
            expected += if page == 0 { context_bytes(one) } else { 0.0 };
        }
        let bytes = bytes::Bytes::from(encoded(sent));
        let (ingest, body) = (node.node.ingest(), (bytes.len() as u64, || bytes.clone()));
        let patience = std::time::Duration::from_secs(5);
        ingest.send(&tenant(), body, patience).await.unwrap();
        send_raw(&node, spans(100 + page..=100 + page)).await;
        pass(12).await;
        node.flush().await;
    }
    for place in ["pages", "archives"] {
        let query = uncached(&node);
        let by_service = costs(&*query, request(CostBy::Field(Field::service()))).await;
        let (service, cost) = &by_service.rows[0];
        assert_eq!(
            (service, cost.spans, cost.bytes),
            (&"builder".into(), 30.0, expected),
            "{place}"
        );
        assert!(cost.disk_bytes > 30_000.0, "{place}: {cost:?}");
        let by_key = costs(&*query, request(CostBy::Key)).await;
        let (key, cost) = &by_key.rows[0];
        assert_eq!((key, cost.spans), (&"command_line".into(), 30.0), "{place}");
        assert!(
            (30_000.0..30_500.0).contains(&cost.bytes),
            "{place}: {cost:?}"
        );
        move_now(&node.node).await;
    }
    node.node.stop().await;
}

#[tokio::test(start_paused = true)]
async fn open_and_dropped_traces_cost_nothing() {
    let dir = tempfile::tempdir().unwrap();
    let node = start(dir.path(), &TestClock::new(), ERRORS_ONLY).await;
    let failed = Span {
        status: Some(Status {
            code: 2,
            ..Status::default()
        }),
        ..raw(9, 1)
    };
    send_raw(&node, spans(1..=3).into_iter().chain([failed.clone()])).await;
    let query = node.node.query();
    pass(1).await;
    assert!(costs(&*query, request(BY_NAME)).await.total.spans <= 1.0);
    pass(12).await;
    assert_cost(&*query, &[failed], "after the decisions").await;
    let whole = query.cost(request(CostBy::Field(Field::RootName))).await;
    assert!(whole.unwrap_err().message.contains("whole trace"));
    assert!(traceql::parse("{} | cost()").is_err());
    node.node.stop().await;
}

/// Stores the spans of 16 traces on each of their replicas.
async fn store(cluster: &TestCluster) {
    for trace in 1..=16 {
        for node in cluster.owners(trace) {
            send_raw(&cluster.nodes[&node], spans(trace..=trace)).await;
        }
    }
    pass(12).await;
    cluster.flush().await;
}

#[tokio::test(start_paused = true)]
async fn replicas_cost_once_whichever_node_is_asked_or_fails() {
    let (cluster, sent) = (
        TestCluster::start(KEEP_ALL_POLICY, TWICE).await,
        spans(1..=16),
    );
    store(&cluster).await;
    for node in 1..=3 {
        let found = assert_cost(&cluster.query(node), &sent, "healthy").await;
        assert_eq!(found.rows[0].0, "noise".into());
        // Hexadecimal digits shrink to a half, so two replicas would be near the bytes that were sent.
        assert!(
            found.rows[0].1.disk_bytes < 0.75 * found.rows[0].1.bytes,
            "{found:?}"
        );
    }
    cluster.fault(3, Some(Fault::Dead));
    assert_cost(&cluster.query(1), &sent, "without node 3").await;
    cluster.stop().await;
}
