use std::sync::Arc;
use std::time::Duration;

use opentelemetry_proto::tonic::collector::trace::v1::ExportTraceServiceRequest;
use opentelemetry_proto::tonic::collector::trace::v1::trace_service_client::TraceServiceClient;
use prost::Message;
use spandrel_api::client::{Client, ClientOptions};
use spandrel_model::credit::CreditPool;
use spandrel_model::error::{ErrorClass, PortError};
use spandrel_model::ports::ExportOutcome;
use tonic::codec::CompressionEncoding;
use tonic::transport::Channel;
use tonic::{Code, Request};

use crate::support::{Fake, Node, piece, send};

async fn client(node: &Node) -> TraceServiceClient<Channel> {
    TraceServiceClient::connect(format!("http://{}", node.otlp_grpc))
        .await
        .unwrap()
}

fn request() -> ExportTraceServiceRequest {
    ExportTraceServiceRequest::decode(piece("span")).unwrap()
}

#[tokio::test]
async fn a_real_client_exports_plain_and_compressed() {
    let node = Node::start(Fake::default()).await;
    let plain = client(&node).await;
    let clients = [
        plain.clone(),
        plain.clone().send_compressed(CompressionEncoding::Gzip),
        plain.send_compressed(CompressionEncoding::Zstd),
    ];
    for mut client in clients {
        let mut request = Request::new(request());
        request
            .metadata_mut()
            .insert("x-scope-orgid", "team".parse().unwrap());
        let reply = client.export(request).await.unwrap().into_inner();
        assert_eq!(reply.partial_success, None);
    }
    let exports = node.exported();
    assert_eq!(exports.len(), 3);
    for (tenant, bytes) in exports {
        assert_eq!((tenant.as_str(), bytes), ("team", piece("span")));
    }
    assert_eq!(node.fake.pool.used(), 0);
}

#[tokio::test]
async fn each_port_takes_both_protocols() {
    let node = Node::start(Fake::default()).await;
    for port in [node.otlp_grpc, node.otlp_http] {
        let connected = TraceServiceClient::connect(format!("http://{port}"));
        connected.await.unwrap().export(request()).await.unwrap();
        let request = http::Request::post(format!("http://{port}/v1/traces"))
            .header("content-type", "application/x-protobuf");
        let answer = send(request, piece("span")).await.unwrap();
        assert_eq!(answer.status, 200);
    }
    assert_eq!(node.exported().len(), 4);
}

/// Python's exporters offer `deflate` and send the zlib format; Swift's sends the bare stream. Both were refused.
#[tokio::test]
async fn deflate_is_taken_in_both_forms_by_both_protocols() {
    use std::io::Read;

    use flate2::Compression;
    use flate2::read::{DeflateEncoder, ZlibEncoder};

    let node = Node::start(Fake::default()).await;
    let (plain, mut zlib, mut bare) = (piece("span"), Vec::new(), Vec::new());
    let level = Compression::default();
    let read = ZlibEncoder::new(&plain[..], level).read_to_end(&mut zlib);
    read.unwrap();
    let read = DeflateEncoder::new(&plain[..], level).read_to_end(&mut bare);
    read.unwrap();
    for body in [zlib, bare] {
        let length = u32::try_from(body.len()).unwrap().to_be_bytes();
        let message = [&[1][..], &length, &body].concat();
        let path = "opentelemetry.proto.collector.trace.v1.TraceService/Export";
        let request = http::Request::post(format!("http://{}/{path}", node.otlp_grpc))
            .header("content-type", "application/grpc")
            .header("grpc-encoding", "deflate");
        send(request, message).await.unwrap();
        let headers = [
            ("content-type", "application/x-protobuf"),
            ("content-encoding", "deflate"),
        ];
        assert_eq!(node.export(&headers, body).await.status, 200);
    }
    let exported = node.exported().into_iter().map(|(_, bytes)| bytes);
    assert_eq!(exported.collect::<Vec<_>>(), vec![plain; 4]);
    assert_eq!(node.fake.pool.used(), 0);
}

#[tokio::test]
async fn a_large_request_arrives_whole() {
    let node = Node::start(Fake::default()).await;
    let mut large = request();
    let name = "x".repeat(1_000);
    let span = &mut large.resource_spans[0].scope_spans[0].spans;
    span[0].name = name;
    *span = vec![span[0].clone(); 5_000];
    let mut client = client(&node).await;
    client.export(large.clone()).await.unwrap();
    let mut compressed = client.send_compressed(CompressionEncoding::Zstd);
    // 5 MB of one span compress by more than 200 times. That was once refused as a bomb.
    compressed.export(large.clone()).await.unwrap();
    let exported = node.exported().into_iter().map(|(_, bytes)| bytes);
    assert!(exported.eq([large.encode_to_vec(), large.encode_to_vec()]));
}

#[tokio::test]
async fn partial_success_and_refusals_reach_the_client() {
    let node = Node::start(Fake::default()).await;
    let mut client = client(&node).await;
    *node.fake.export_reply.lock() = Ok(ExportOutcome {
        accepted: 0,
        rejected: 1,
        message: "no trace id".to_owned(),
    });
    let reply = client
        .export(request())
        .await
        .unwrap()
        .into_inner()
        .partial_success
        .unwrap();
    assert_eq!(
        (reply.rejected_spans, &*reply.error_message),
        (1, "no trace id")
    );

    for (class, code) in [
        (ErrorClass::OverLimit, Code::ResourceExhausted),
        (ErrorClass::Unavailable, Code::Unavailable),
    ] {
        let error = PortError {
            retry_after_ms: Some(1_500),
            ..PortError::new(class, "busy", "come back – later")
        };
        *node.fake.export_reply.lock() = Err(error);
        let status = client.export(request()).await.unwrap_err();
        assert_eq!(
            (status.code(), status.message()),
            (code, "come back – later")
        );
        // RetryInfo: retry_delay { seconds: 1, nanos: 500_000_000 }
        let retry_info = b"\x0a\x28type.googleapis.com/google.rpc.RetryInfo\x12\x0a\x0a\x08\x08\x01\x10\x80\xca\xb5\xee\x01";
        let found = status
            .details()
            .windows(retry_info.len())
            .any(|part| part == retry_info);
        assert!(found, "{:?}", status.details());
        let hint = status.metadata().get_bin("google.rpc.retryinfo-bin");
        let hint = hint.unwrap().to_bytes().unwrap();
        assert_eq!(hint, retry_info[retry_info.len() - 10..]);
    }
}

#[tokio::test]
async fn client_deadlines_are_respected_and_credit_is_released() {
    let node = Node::start(Fake {
        export_hangs: true,
        ..Fake::default()
    })
    .await;
    // The header is set by hand, because tonic's own timer would end the call first.
    let mut request = Request::new(request());
    request
        .metadata_mut()
        .insert("grpc-timeout", "50m".parse().unwrap());
    let status = client(&node).await.export(request).await.unwrap_err();
    assert!(
        matches!(
            status.code(),
            Code::Unavailable | Code::Cancelled | Code::DeadlineExceeded
        ),
        "{status}"
    );
    let returned = async {
        while node.fake.pool.used() > 0 {
            tokio::task::yield_now().await;
        }
    };
    tokio::time::timeout(Duration::from_secs(10), returned)
        .await
        .unwrap();
}

#[tokio::test]
async fn invalid_requests_are_refused() {
    let node = Node::start(Fake {
        pool: CreditPool::new(10),
        ..Fake::default()
    })
    .await;
    let mut client = client(&node).await;
    let status = client.export(request()).await.unwrap_err();
    assert_eq!(status.code(), Code::Unavailable);
    assert_eq!(node.fake.pool.peak(), 0);
    let mut stranger = Request::new(request());
    stranger
        .metadata_mut()
        .insert("x-scope-orgid", "unknown".parse().unwrap());
    assert_eq!(
        client.export(stranger).await.unwrap_err().code(),
        Code::PermissionDenied
    );
    let node = Node::start(Fake::default()).await;
    let mut large = request();
    large.resource_spans[0].schema_url = "x".repeat(65 << 20);
    let status = self::client(&node).await.export(large).await.unwrap_err();
    assert_eq!(status.code(), Code::ResourceExhausted, "{status}");
}

#[tokio::test]
async fn the_client_exports_raw_bytes_and_returns_errors() {
    let node = Node::start(Fake::default()).await;
    let client = Client::connect(ClientOptions {
        addr: node.otlp_grpc.to_string(),
        tenant: Some("team".to_owned()),
        timeout_ms: 10_000,
    })
    .await
    .unwrap();
    let reply = client.export(piece("raw")).await.unwrap();
    assert_eq!(reply.rejected_spans, 0);
    assert_eq!(node.exported()[0].1, piece("raw"));
    let error = PortError::unavailable("failover", "the shard moves", 1_234);
    *node.fake.export_reply.lock() = Err(error);
    let error = client.export(piece("raw")).await.unwrap_err();
    assert_eq!(error.retry_after_ms(), Some(1_234));
    assert_eq!(error.refusal().unwrap().code, "failover");
}

#[tokio::test]
async fn an_open_export_is_acknowledged_during_shutdown() {
    // given an export that waits
    let gate = Arc::new(tokio::sync::Semaphore::new(0));
    let mut node = Node::start(Fake {
        gate: Some(Arc::clone(&gate)),
        ..Fake::default()
    })
    .await;
    let mut client = client(&node).await;
    let export = tokio::spawn(async move { client.export(request()).await });
    let arrived = async {
        while node.fake.pool.used() == 0 {
            tokio::task::yield_now().await;
        }
    };
    tokio::time::timeout(Duration::from_secs(10), arrived)
        .await
        .unwrap();
    // when the node stops, and then the export is done
    let served = node.stop();
    let refused = async {
        while TraceServiceClient::connect(format!("http://{}", node.otlp_grpc))
            .await
            .is_ok()
        {}
    };
    tokio::time::timeout(Duration::from_secs(10), refused)
        .await
        .unwrap();
    gate.add_permits(1);
    // then it is acknowledged, and serving ends
    export.await.unwrap().unwrap();
    tokio::time::timeout(Duration::from_secs(20), served)
        .await
        .unwrap()
        .unwrap();
    assert_eq!(node.exported().len(), 1);
}
