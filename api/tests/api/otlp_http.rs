use std::io::Write;

use http::{Request, StatusCode};
use opentelemetry_proto::tonic::collector::trace::v1::ExportTraceServiceResponse;
use opentelemetry_proto::tonic::trace::v1::TracesData;
use prost::Message;
use serde_json::json;
use spandrel_api::ServeOptions;
use spandrel_model::credit::CreditPool;
use spandrel_model::error::{ErrorClass, PortError};
use spandrel_model::ports::ExportOutcome;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

use crate::support::{Fake, Node, bind, piece, send};

const PROTOBUF: (&str, &str) = ("content-type", "application/x-protobuf");
const JSON: (&str, &str) = ("content-type", "application/json; charset=utf-8");

fn gzip(bytes: &[u8]) -> Vec<u8> {
    let mut encoder = flate2::write::GzEncoder::new(Vec::new(), flate2::Compression::best());
    encoder.write_all(bytes).unwrap();
    encoder.finish().unwrap()
}

#[tokio::test]
async fn every_encoding_arrives_as_the_same_protobuf() {
    let node = Node::start(Fake::default()).await;
    let request = piece("span");
    let decoded = TracesData::decode(request.clone()).unwrap();
    let as_json = serde_json::to_vec(&decoded).unwrap();
    for (format, body) in [(PROTOBUF, request.to_vec()), (JSON, as_json)] {
        for (encoding, body) in [
            ("identity", body.clone()),
            ("gzip", gzip(&body)),
            ("ZSTD", zstd::stream::encode_all(&body[..], 1).unwrap()),
        ] {
            let answer = node
                .export(
                    &[
                        format,
                        ("content-encoding", encoding),
                        ("x-scope-orgid", "team"),
                    ],
                    body,
                )
                .await;
            assert_eq!(
                answer.status,
                StatusCode::OK,
                "{format:?} {encoding} {answer:?}"
            );
            let kind = format.1.split(';').next().unwrap();
            assert_eq!(answer.header("content-type"), kind);
            assert_eq!(
                answer.body,
                if kind == "application/json" {
                    &b"{}"[..]
                } else {
                    &[]
                }
            );
        }
    }
    let exports = node.exported();
    assert_eq!(exports.len(), 6);
    for (tenant, bytes) in exports {
        assert_eq!(tenant.as_str(), "team");
        assert_eq!(TracesData::decode(bytes).unwrap(), decoded);
    }
    assert_eq!(node.fake.pool.used(), 0);
}

/// `curl --data-binary @traces.json` with a file of the Collector's `file` exporter.
#[tokio::test]
async fn a_file_with_one_request_per_line_is_one_request() {
    let node = Node::start(Fake::default()).await;
    let mut lines = Vec::new();
    for name in ["first", "second"] {
        let request = TracesData::decode(piece(name)).unwrap();
        serde_json::to_writer(&mut lines, &request).unwrap();
        lines.extend(b"\r\n");
    }
    let answer = node.export(&[JSON], lines).await;
    assert_eq!((answer.status, answer.text()), (StatusCode::OK, "{}"));
    let exports = node.exported();
    let (_, request) = &exports[0];
    let joined = [piece("first"), piece("second")].concat();
    assert_eq!(
        TracesData::decode(request.clone()).unwrap(),
        TracesData::decode(joined.as_slice()).unwrap()
    );
    assert_eq!(exports.len(), 1);
}

#[tokio::test]
async fn rejected_spans_are_a_partial_success() {
    let node = Node::start(Fake::default()).await;
    *node.fake.export_reply.lock() = Ok(ExportOutcome {
        accepted: 1,
        rejected: 2,
        message: "2 spans without an id".to_owned(),
    });
    let answer = node.export(&[PROTOBUF], piece("span")).await;
    let partial = ExportTraceServiceResponse::decode(answer.body)
        .unwrap()
        .partial_success
        .unwrap();
    assert_eq!(
        (partial.rejected_spans, &*partial.error_message),
        (2, "2 spans without an id")
    );
    let answer = node.export(&[JSON], "{}").await;
    assert_eq!(
        answer.json(),
        json!({"partialSuccess": {"rejectedSpans": "2", "errorMessage": "2 spans without an id"}})
    );
}

#[tokio::test]
async fn refusals_have_a_retry_hint() {
    let node = Node::start(Fake::default()).await;
    let over = PortError {
        retry_after_ms: Some(2_100),
        ..PortError::new(ErrorClass::OverLimit, "span_rate", "too many spans")
    };
    *node.fake.export_reply.lock() = Err(over);
    let answer = node.export(&[PROTOBUF], piece("span")).await;
    assert_eq!(answer.status, StatusCode::TOO_MANY_REQUESTS);
    assert_eq!(answer.header("retry-after"), "3");
    assert_eq!(answer.header("content-type"), "application/x-protobuf");
    let status = tonic_types_status(&answer.body);
    assert_eq!(status, (8, "too many spans".to_owned()));
    let unavailable = PortError::unavailable("failover", "the shard moves", 500);
    *node.fake.export_reply.lock() = Err(unavailable);
    let answer = node.export(&[JSON], "{}").await;
    assert_eq!(answer.status, StatusCode::SERVICE_UNAVAILABLE);
    assert_eq!(answer.header("retry-after"), "1");
    assert_eq!(answer.json()["code"], 14);
    assert_eq!(answer.json()["details"][0]["retryDelay"], "0.500s");
}

/// Code and message of a `google.rpc.Status`.
fn tonic_types_status(bytes: &[u8]) -> (i32, String) {
    #[derive(Clone, PartialEq, prost::Message)]
    struct Status {
        #[prost(int32, tag = "1")]
        code: i32,
        #[prost(string, tag = "2")]
        message: String,
    }
    let status = Status::decode(bytes).unwrap();
    (status.code, status.message)
}

#[tokio::test]
async fn unreadable_requests_are_refused_permanently() {
    let node = Node::start(Fake::default()).await;
    let zeros = vec![0; (64 << 20) + 1];
    type Headers = &'static [(&'static str, &'static str)];
    let cases: [(Headers, Vec<u8>, u16); 9] = [
        (&[], vec![], 415),
        (&[("content-type", "text/plain")], vec![], 415),
        (&[PROTOBUF, ("content-encoding", "br")], vec![], 415),
        (
            &[PROTOBUF, ("content-encoding", "gzip")],
            b"no gzip".to_vec(),
            400,
        ),
        (&[PROTOBUF, ("content-encoding", "gzip")], gzip(&zeros), 413),
        (&[PROTOBUF], zeros, 413),
        (&[JSON], b"{\"resourceSpans\":7}".to_vec(), 400),
        (&[JSON], b"{\"resourceSpans\":[".to_vec(), 400),
        (&[PROTOBUF, ("x-scope-orgid", "unknown")], vec![], 403),
    ];
    for (headers, body, status) in cases {
        let answer = node.export(headers, body).await;
        assert_eq!(answer.status.as_u16(), status, "{headers:?} {answer:?}");
    }
    assert!(node.exported().is_empty());
    assert_eq!(node.fake.pool.used(), 0);
}

/// Only the value that does not fit is lost. The client gets a message about it in addition to the node's own.
#[tokio::test]
async fn invalid_values_are_omitted_and_reported() {
    let node = Node::start(Fake::default()).await;
    let deep = format!(
        r#"{{"resourceSpans":[{{"resource":{{"attributes":[{{"key":"k","value":{}{}}}]}}}}]}}"#,
        r#"{"arrayValue":{"values":["#.repeat(10_000),
        "]}}".repeat(10_000)
    );
    let answer = node.export(&[JSON], deep).await;
    assert_eq!(answer.status, StatusCode::OK);
    let told = answer.json()["partialSuccess"]["errorMessage"].to_string();
    assert!(told.contains("1 value was left out"), "{told}");
    assert_eq!(node.exported().len(), 1);
}

/// Some clients read the response only after they have sent everything. If the server closed the connection earlier,
/// they would see an error and repeat the request.
#[tokio::test]
async fn a_client_that_sends_everything_first_gets_the_refusal() {
    let options = ServeOptions {
        max_request_bytes: 1 << 20,
        ..ServeOptions::default()
    };
    let node = Node::start_with(bind().await, Fake::default(), options).await;
    for (path, status) in [("/v1/traces", "413"), ("/v1/metrics", "404")] {
        let mut stream = TcpStream::connect(node.otlp_http).await.unwrap();
        let body = vec![0; 20 << 20];
        let head = format!(
            "POST {path} HTTP/1.1\r\nhost: a\r\ncontent-type: application/x-protobuf\r\ncontent-length: {}\r\n\r\n",
            body.len()
        );
        stream.write_all(head.as_bytes()).await.unwrap();
        stream.write_all(&body).await.unwrap();
        let mut answer = [0; 12];
        stream.read_exact(&mut answer).await.unwrap();
        assert_eq!(answer, format!("HTTP/1.1 {status}").as_bytes());
    }
}

#[tokio::test]
async fn allowed_web_pages_may_export() {
    let preflight = async |node: &Node, origin: &str| {
        let request = Request::options(format!("http://{}/v1/traces", node.otlp_http))
            .header("origin", origin)
            .header("access-control-request-method", "POST")
            .header(
                "access-control-request-headers",
                "content-type,x-scope-orgid",
            );
        send(request, Vec::new()).await.unwrap()
    };
    let options = ServeOptions {
        cors_origins: vec!["https://*.example".parse().unwrap()],
        ..ServeOptions::default()
    };
    let node = Node::start_with(bind().await, Fake::default(), options).await;
    let page = "https://shop.example";
    let answer = preflight(&node, page).await;
    assert_eq!(answer.status, StatusCode::OK);
    assert_eq!(answer.header("access-control-allow-origin"), page);
    assert_eq!(answer.header("access-control-allow-credentials"), "true");
    let headers = answer.header("access-control-allow-headers");
    assert_eq!(headers, "content-type,x-scope-orgid");
    let answer = node
        .export(&[JSON, ("origin", page)], "{\"resourceSpans\":[]}")
        .await;
    assert_eq!(answer.header("access-control-allow-origin"), page);
    let answer = preflight(&node, "https://other.test").await;
    assert!(!answer.headers.contains_key("access-control-allow-origin"));

    let answer = preflight(&Node::start(Fake::default()).await, page).await;
    assert_eq!(answer.status, StatusCode::METHOD_NOT_ALLOWED);
    assert!(String::from_utf8_lossy(&answer.body).contains("--cors-origin"));
}

#[tokio::test]
async fn without_credit_a_request_is_refused_before_it_is_read() {
    let node = Node::start(Fake {
        pool: CreditPool::new(10),
        ..Fake::default()
    })
    .await;
    let answer = node.export(&[PROTOBUF], vec![0; 1_000]).await;
    assert_eq!(answer.status, StatusCode::SERVICE_UNAVAILABLE);
    assert_eq!(answer.header("retry-after"), "2");
    assert_eq!(node.fake.pool.peak(), 0);
}
