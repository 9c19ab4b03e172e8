//! Compatibility with clients of Tempo.

use http::{Request, StatusCode};
use opentelemetry_proto::tonic::trace::v1::{Span, Status, TracesData};
use prost::Message;
use serde_json::json;
use spandrel_test_spans::{encoded, without_resource};

use crate::support::{Fake, GONE, KEPT, Node, send};

#[derive(Clone, PartialEq, prost::Message)]
struct TraceById {
    #[prost(message, optional, tag = "1")]
    trace: Option<TracesData>,
    #[prost(int32, tag = "3")]
    status: i32,
}

#[tokio::test]
async fn grafana_can_save_the_source_and_show_a_trace() {
    let node = Node::start(Fake {
        complete: false,
        ..Fake::default()
    })
    .await;
    assert_eq!(node.get("/api/echo").await.text(), "echo");
    let refused = node.post("/api/echo", "").await.json();
    assert_eq!(refused["error"]["code"], "wrong_method");
    assert!(node.get("/api/status/buildinfo").await.json()["version"].is_string());
    let v2 = node
        .get(&format!("/api/v2/traces/{KEPT}?start=1&end=2&q=x"))
        .await
        .json();
    assert_eq!(v2["status"], "PARTIAL");
    assert_eq!(v2["trace"]["resourceSpans"].as_array().unwrap().len(), 2);
    let v1 = node.get(&format!("/api/traces/{KEPT}")).await.json();
    assert_eq!(v1["batches"].as_array().unwrap().len(), 2);
    for version in ["/api/v2/traces", "/api/traces"] {
        let absent = node.get(&format!("{version}/{GONE}")).await;
        assert_eq!(absent.status, StatusCode::NOT_FOUND);
    }

    let get = |path: String| {
        Request::get(format!("http://{}{path}", node.http)).header("accept", "application/protobuf")
    };
    let answer = send(get(format!("/api/v2/traces/{KEPT}")), "")
        .await
        .unwrap();
    let by_id = TraceById::decode(answer.body).unwrap();
    assert_eq!(
        (by_id.trace.unwrap().resource_spans.len(), by_id.status),
        (2, 1)
    );
    let answer = send(get(format!("/api/traces/{KEPT}")), "").await.unwrap();
    assert_eq!(
        TracesData::decode(answer.body)
            .unwrap()
            .resource_spans
            .len(),
        2
    );
}

/// Tempo's clients read JSON with Go's jsonpb, which accepts ids in base64 only and would read hexadecimal ones as
/// other ids.
#[tokio::test]
async fn ids_are_base64_and_enums_have_names() {
    let span = Span {
        trace_id: vec![0xaa; 16],
        span_id: vec![1; 8],
        parent_span_id: vec![2; 8],
        name: "GET /".to_owned(),
        kind: 3,
        status: Some(Status {
            code: 2,
            message: "timeout".to_owned(),
        }),
        ..Span::default()
    };
    let node = Node::start(Fake {
        pieces: vec![encoded([without_resource([span])]).into()],
        ..Fake::default()
    })
    .await;
    let v2 = node.get(&format!("/api/v2/traces/{KEPT}")).await.json();
    let v1 = node.get(&format!("/api/traces/{KEPT}")).await.json();
    for spans in [&v2["trace"]["resourceSpans"], &v1["batches"]] {
        let span = &spans[0]["scopeSpans"][0]["spans"][0];
        assert_eq!(span["traceId"], "qqqqqqqqqqqqqqqqqqqqqg==");
        assert_eq!(span["spanId"], "AQEBAQEBAQE=");
        assert_eq!(span["parentSpanId"], "AgICAgICAgI=");
        assert_eq!(span["kind"], "SPAN_KIND_CLIENT");
        let status = json!({"code": "STATUS_CODE_ERROR", "message": "timeout"});
        assert_eq!(span["status"], status);
    }
    // The native API uses OTLP's JSON.
    let native = node.get(&format!("/v1/traces/{KEPT}")).await.json();
    let span = &native["trace"]["resourceSpans"][0]["scopeSpans"][0]["spans"][0];
    assert_eq!((&span["traceId"], &span["kind"]), (&json!(KEPT), &json!(3)));
}

/// `tempo-cli` fails on a response without `trace`.
#[tokio::test]
async fn a_trace_without_readable_spans_is_present_but_empty() {
    let node = Node::start(Fake {
        pieces: Vec::new(),
        ..Fake::default()
    })
    .await;
    let url = format!("http://{}/api/v2/traces/{KEPT}", node.http);
    let request = Request::get(url).header("accept", "application/protobuf");
    let answer = send(request, "").await.unwrap();
    let by_id = TraceById::decode(answer.body).unwrap();
    assert_eq!(by_id.trace, Some(TracesData::default()));
    let v2 = node.get(&format!("/api/v2/traces/{KEPT}")).await.json();
    assert_eq!(v2["trace"], json!({"resourceSpans": []}));
}

/// The fake's receipt names a node that is down, and its cursor never moves.
#[tokio::test]
async fn a_partial_search_ends_with_unfinished_jobs() {
    let node = Node::start(Fake::default()).await;
    for (limit, rounds) in [(1, 1), (20, 2)] {
        let answer = node.get(&format!("/api/search?limit={limit}")).await.json();
        assert_eq!(answer["traces"][0]["traceID"], KEPT);
        assert_eq!(answer["metrics"]["completedJobs"], rounds);
        assert_eq!(answer["metrics"]["totalJobs"], rounds + 1);
    }
}

/// With "All" chosen, Grafana writes every pod into the address, which passed the limits of queries and of headers.
#[tokio::test]
async fn a_long_query_fits_into_the_address_of_any_connection() {
    let node = Node::start(Fake::default()).await;
    let mut idle = Vec::new();
    for _ in 0..spandrel_api::limits::WIDE_CONNECTIONS {
        idle.push(tokio::net::TcpStream::connect(node.http).await.unwrap());
    }
    let pods =
        Vec::from_iter((0..1_800).map(|n| format!("checkout-worker-{:09x}-{n:05x}", n * 7_919)));
    let q = format!("%7Bresource.pod%3D~%22{}%22%7D", pods.join("%7C"));
    let request = Request::get(format!("http://{}/api/search?limit=1&q={q}", node.http));
    let answer = send(request.header("cookie", "a".repeat(20_000)), "")
        .await
        .unwrap();
    assert_eq!(answer.status, 200, "{}", answer.text());
    let asked = node.fake.search.lock().take().unwrap().filter.query;
    assert!(asked.to_string().contains(&pods.join("|")));
}
