//! Zipkin's route on the OTLP ports.

use std::io::Write;
use std::net::SocketAddr;

use bytes::Bytes;
use http::Request;
use opentelemetry_proto::tonic::trace::v1::{Span, TracesData};
use prost::Message;
use serde_json::json;
use spandrel_api::ServeOptions;
use spandrel_model::credit::CreditPool;
use spandrel_model::error::PortError;
use spandrel_model::ports::ExportOutcome;
use spandrel_model::tenancy::AccessMode;
use spandrel_test_spans::{encoded, of_service};

use crate::support::{Answer, Fake, KEPT, Node, bind, send};

const JSON: (&str, &str) = ("content-type", "application/json");
const SPANS: &str = r#"[{"traceId":"a","id":"b","name":"pay","tags":{"error":""}}]"#;

async fn post(port: SocketAddr, headers: &[(&str, &str)], body: impl Into<Bytes>) -> Answer {
    let mut request = Request::post(format!("http://{port}/api/v2/spans"));
    for (name, value) in headers {
        request = request.header(*name, *value);
    }
    send(request, body).await.unwrap()
}

fn name_in(request: &Bytes) -> String {
    let traces = TracesData::decode(request.clone()).unwrap();
    traces.resource_spans[0].scope_spans[0].spans[0]
        .name
        .clone()
}

#[tokio::test]
async fn both_ports_take_spans_for_the_tenant_of_the_token() {
    let node = crate::access::node(AccessMode::Always).await;
    let token = ("x-spandrel-token", "ingest-shop");
    let mut gzip = flate2::write::GzEncoder::new(Vec::new(), flate2::Compression::fast());
    gzip.write_all(SPANS.as_bytes()).unwrap();
    let compressed = [JSON, token, ("content-encoding", "gzip")];
    for answer in [
        post(node.otlp_grpc, &[JSON, token], SPANS).await,
        post(node.otlp_http, &compressed, gzip.finish().unwrap()).await,
    ] {
        assert_eq!((answer.status.as_u16(), answer.text()), (202, ""));
    }
    let exported = node.exported().into_iter();
    let exported = exported.map(|(tenant, request)| format!("{tenant} {}", name_in(&request)));
    assert_eq!(Vec::from_iter(exported), ["shop pay", "shop pay"]);
    assert_eq!(node.fake.pool.used(), 0);
}

/// Some reporters send no content type, and lost all their spans.
#[tokio::test]
async fn a_program_needs_no_content_type() {
    let node = Node::start(Fake::default()).await;
    for headers in [&[][..], &[("content-type", "")]] {
        assert_eq!(post(node.otlp_http, headers, SPANS).await.status, 202);
        assert_eq!(name_in(&node.exported().pop().unwrap().1), "pay");
    }
}

#[tokio::test]
async fn the_sender_hears_of_rejections_and_refusals() {
    let node = Node::start(Fake::default()).await;
    *node.fake.export_reply.lock() = Ok(ExportOutcome {
        accepted: 0,
        rejected: 1,
        message: "1 x no id".to_owned(),
    });
    let answer = post(node.otlp_http, &[JSON], r#"[{"tags":7}]"#).await;
    let message = "1 x no id; 1 value was left out: `tags` has a value that does not fit it";
    let expected = json!({"partialSuccess": {"rejectedSpans": "1", "errorMessage": message}});
    assert_eq!((answer.status.as_u16(), answer.json()), (202, expected));

    *node.fake.export_reply.lock() = Err(PortError::unavailable("disk_full", "full", 2_000));
    let answer = post(node.otlp_http, &[JSON], SPANS).await;
    assert_eq!(
        (answer.status.as_u16(), answer.header("retry-after")),
        (503, "2")
    );
}

#[tokio::test]
async fn other_bodies_are_refused_with_advice() {
    let options = ServeOptions {
        max_request_bytes: 100,
        ..ServeOptions::default()
    };
    let node = Node::start_with(bind().await, Fake::default(), options).await;
    for (headers, body, status, says) in [
        (
            &[("content-type", "application/x-protobuf")][..],
            String::new(),
            415,
            "encoding to JSON",
        ),
        (
            &[("origin", "https://other.example")],
            SPANS.to_owned(),
            415,
            "application/json",
        ),
        (
            &[("origin", "null"), ("content-type", "")],
            SPANS.to_owned(),
            415,
            "application/json",
        ),
        (
            &[("sec-fetch-site", "cross-site")],
            SPANS.to_owned(),
            415,
            "application/json",
        ),
        (
            &[("content-type", "text/plain")],
            SPANS.to_owned(),
            415,
            "application/json",
        ),
        (&[], "\n\u{2}ab".to_owned(), 400, "JSON v2"),
        (
            &[JSON],
            r#"[{"binaryAnnotations":[]}]"#.to_owned(),
            400,
            "v1",
        ),
        (&[JSON], SPANS.repeat(2), 413, "smaller batches"),
    ] {
        let answer = post(node.otlp_http, headers, body).await;
        assert_eq!(answer.status, status);
        assert!(
            answer.json()["message"].as_str().unwrap().contains(says),
            "{answer:?}"
        );
    }
    assert!(node.exported().is_empty());
}

#[tokio::test]
async fn the_translated_form_needs_credit() {
    let node = Node::start(Fake {
        pool: CreditPool::new(256 << 10),
        ..Fake::default()
    })
    .await;
    // An empty annotation has 3 bytes as JSON, and 13 as an event.
    let body = |count| json!([{"annotations": vec![json!({}); count]}]).to_string();
    assert_eq!(post(node.otlp_http, &[JSON], body(2_000)).await.status, 202);
    let answer = post(node.otlp_http, &[JSON], body(20_000)).await;
    assert_eq!(answer.status, 413);
    assert!(answer.text().contains("send smaller batches"), "{answer:?}");
    let others = node.fake.pool.try_take(200 << 10).unwrap();
    let answer = post(node.otlp_http, &[JSON], body(5_000)).await;
    assert_eq!(answer.status, 503);
    assert!(answer.text().contains("no credit is left"), "{answer:?}");
    drop(others);
    assert_eq!((node.exported().len(), node.fake.pool.used()), (1, 0));
}

#[tokio::test]
async fn a_refused_request_is_read_for_its_error_spans() {
    let node = Node::start(Fake {
        pool: CreditPool::new(1),
        reserve: Some(CreditPool::new(1 << 20)),
        ..Fake::default()
    })
    .await;
    assert_eq!(post(node.otlp_http, &[JSON], SPANS).await.status, 503);
    assert_eq!(
        Vec::from_iter(node.fake.refused.lock().iter().map(name_in)),
        ["pay"]
    );
}

/// No filter found the name of a span together with a tag that came in a later request.
#[tokio::test]
async fn a_late_part_gets_the_name_of_its_span() {
    let span = Span {
        trace_id: vec![0xaa; 16],
        span_id: vec![1; 8],
        name: "get /cart".to_owned(),
        start_time_unix_nano: 1,
        ..Span::default()
    };
    let pieces = vec![encoded([of_service("shop", [span])]).into()];
    let node = Node::start(Fake {
        pieces,
        ..Fake::default()
    })
    .await;
    for (trace, service, name) in [
        (KEPT, "shop", "get /cart"),
        (KEPT, "pay", ""),
        ("1", "shop", ""),
    ] {
        let (local, tags) = (
            json!({"serviceName": service}),
            json!({"otel.scope.name": "a"}),
        );
        let part =
            json!([{"traceId": trace, "id": "01".repeat(8), "localEndpoint": local, "tags": tags}]);
        assert_eq!(
            post(node.otlp_http, &[JSON], part.to_string()).await.status,
            202
        );
        let exported = TracesData::decode(&node.exported().pop().unwrap().1[..]).unwrap();
        let part = &exported.resource_spans[0].scope_spans[0].spans[0];
        assert_eq!(
            (&*part.name, part.start_time_unix_nano),
            (name, u64::from(trace == KEPT))
        );
    }
    assert_eq!(node.fake.pool.used(), 0);
}
