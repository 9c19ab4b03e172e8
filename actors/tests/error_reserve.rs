//! The error spans of refused requests, on three nodes.

use std::time::Duration;

use bytes::Bytes;
use opentelemetry_proto::tonic::trace::v1::{Span, Status};
use spandrel_model::error::{ErrorClass, PortError};
use spandrel_model::ids::{TenantId, TraceId, UnixNanos};
use spandrel_model::ports::{ExportOutcome, TraceLookup};
use spandrel_model::search::{SearchFilter, TraceState};
use spandrel_model::settings::PolicyFile;
use spandrel_runtime::Clock;
use spandrel_test_spans::{encoded, without_resource};
use tokio::time::Instant;

use crate::limits::apply;
use crate::support::members::{Cluster, stop_all};
use crate::support::{self, ERRORS_ONLY, TestNode, pass, trace_id};

async fn start(limits: &str) -> (Cluster, [TestNode; 3]) {
    let cluster = Cluster::new();
    let nodes = cluster.three().await.map(|node| cluster.test_node(node));
    let policy = support::apply::<PolicyFile>(&nodes[0].node, ERRORS_ONLY);
    policy.await.unwrap();
    pass(10).await;
    set(&nodes[0], limits).await;
    (cluster, nodes)
}

async fn set(node: &TestNode, limits: &str) {
    let file = format!("tenants: {{default: {{{limits}}}}}");
    apply(node.node.tenants().as_ref(), &file).await;
    pass(2).await;
}

fn span(trace: TraceId, id: u8, is_error: bool, now: UnixNanos) -> Span {
    // In virtual time `now` is exactly the time of receipt, which no real span has.
    let end = now.minus(UnixNanos::PER_MILLI);
    Span {
        trace_id: trace.0.to_vec(),
        span_id: vec![id; 8],
        parent_span_id: if id == 1 { vec![] } else { vec![1; 8] },
        name: "GET /".to_owned(),
        start_time_unix_nano: end.0,
        end_time_unix_nano: end.0,
        status: is_error.then(|| Status {
            code: 2,
            ..Status::default()
        }),
        ..Span::default()
    }
}

async fn send(node: &TestNode, spans: Vec<Span>) -> Result<ExportOutcome, PortError> {
    let bytes = Bytes::from(encoded([without_resource(spans)]));
    let (ingest, tenant) = (node.node.ingest(), TenantId::default());
    let body = (bytes.len() as u64, || bytes);
    ingest.send(&tenant, body, Duration::ZERO).await
}

fn numbered(number: u64) -> TraceId {
    TraceId(u128::from(number + 1).to_be_bytes())
}

/// Uses up the limit on each node for minutes.
async fn exhaust(nodes: &[TestNode]) {
    for (node, trace) in nodes.iter().zip(0..) {
        let spans = (1..=250).map(|id| span(numbered(trace), id, false, node.clock.now()));
        send(node, spans.collect()).await.unwrap();
    }
}

/// Sends 500 spans a second for two minutes, in traces of one span, and never sends a request again. Returns the number of
/// error spans that were refused, and of those among them whose trace is kept.
async fn flood(nodes: &[TestNode], error_percent: u64) -> (usize, usize) {
    let (begun, mut refused) = (Instant::now(), Vec::new());
    for (request, node) in (0..600).zip(nodes.iter().cycle()) {
        tokio::time::sleep_until(begun + Duration::from_millis(request * 200)).await;
        let traces = (0..100).map(|at| (numbered(request * 100 + at), at < error_percent));
        let spans = traces.clone();
        let spans = spans.map(|(trace, fails)| span(trace, 1, fails, node.clock.now()));
        if let Err(refusal) = send(node, spans.collect()).await {
            assert_eq!(refusal.class, ErrorClass::OverLimit, "{refusal}");
            refused.extend(traces.filter(|(_, fails)| *fails).map(|(trace, _)| trace));
        }
    }
    pass(15).await;
    let (query, mut kept) = (nodes[0].node.query(), 0);
    for trace in &refused {
        let found = query.trace(&TenantId::default(), *trace).await.unwrap();
        kept +=
            usize::from(matches!(found, TraceLookup::Found(one) if one.state == TraceState::Kept));
    }
    (refused.len(), kept)
}

#[tokio::test(start_paused = true)]
async fn at_five_times_the_limit_all_failed_traces_are_found() {
    let (_cluster, nodes) = start("spans_per_second: 100, burst: 10s").await;
    let (refused, kept) = flood(&nodes, 1).await;
    assert!(refused > 450, "{refused}");
    assert_eq!(kept, refused);
    stop_all(nodes.map(|node| node.node)).await;
}

#[tokio::test(start_paused = true)]
async fn of_many_errors_a_tenth_of_the_limit_is_stored() {
    // All clients send to one node, whose reserve follows its share of the limit.
    let (_cluster, nodes) = start("spans_per_second: 100, burst: 10s").await;
    let (refused, kept) = flood(&nodes[1..2], 5).await;
    assert!(refused > 2_200, "{refused}");
    // Ten a second for two minutes, and the savings of 35 s.
    assert!((1_350..=1_570).contains(&kept), "{kept}");
    let (tenants, tenant) = (nodes[0].node.tenants(), TenantId::default());
    let losses = tenants.tenant(&tenant).await.unwrap().losses;
    let lost = losses.iter().find(|loss| loss.cause == "error_reserve");
    assert_eq!(lost.unwrap().spans, (refused - kept) as u64);
    stop_all(nodes.map(|node| node.node)).await;
}

#[tokio::test(start_paused = true)]
async fn a_retry_stores_nothing_twice() {
    let (cluster, nodes) = start("spans_per_second: 3, burst: 1s, error_reserve: 100%").await;
    let (tenant, now) = (TenantId::default(), cluster.clock.now());
    let request = |trace: u8| {
        let spans = (1..=3).map(|id| span(trace_id(trace), id, id == 2, now));
        // A span without times gets that of its receipt.
        let timeless = span(trace_id(trace), 4, true, UnixNanos(0));
        spans.chain([timeless]).collect::<Vec<_>>()
    };
    exhaust(&nodes).await;
    // The first trace is in a block when its request is accepted, and the second one is not.
    for trace in [1, 2] {
        for node in [&nodes[0], &nodes[0], &nodes[1]] {
            let refusal = send(node, request(trace)).await.unwrap_err();
            assert_eq!(refusal.code, "spans_per_second");
            let says = refusal.message;
            assert!(says.ends_with("stored all the same (1 of 2)"), "{says}");
            assert_eq!(nodes[2].spans(&tenant, trace).await.len(), 1);
        }
        if trace == 1 {
            pass(15).await;
            for node in &nodes {
                node.flush().await;
            }
        }
    }
    set(&nodes[0], "").await;
    for trace in [1, 2] {
        send(&nodes[2], request(trace)).await.unwrap();
    }
    for _ in ["live", "stored"] {
        pass(15).await;
        let found = nodes[0].search(&tenant, SearchFilter::default()).await;
        for trace in [1, 2] {
            assert_eq!(nodes[1].spans(&tenant, trace).await.len(), 4);
            let found = found.iter().find(|one| one.trace_id == trace_id(trace));
            let counts = found.map(|one| (one.span_count, one.error_count));
            assert_eq!(counts, Some((4, 2)), "trace {trace}");
        }
        for node in &nodes {
            node.flush().await;
        }
    }
    stop_all(nodes.map(|node| node.node)).await;
}

#[tokio::test(start_paused = true)]
async fn without_a_reserve_a_refused_request_leaves_nothing() {
    let (cluster, nodes) = start("spans_per_second: 3, burst: 1s, error_reserve: 0").await;
    exhaust(&nodes).await;
    let failed = span(trace_id(1), 1, true, cluster.clock.now());
    let refusal = send(&nodes[0], vec![failed]).await.unwrap_err();
    assert!(!refusal.message.contains("error spans"), "{refusal}");
    assert!(nodes[0].find(&TenantId::default(), 1).await.is_none());
    stop_all(nodes.map(|node| node.node)).await;
}
