//! Exports wait for memory credit, over real HTTP and gRPC.

use std::future::Future;
use std::time::Duration;

use opentelemetry_proto::tonic::collector::trace::v1::ExportTraceServiceRequest;
use opentelemetry_proto::tonic::collector::trace::v1::trace_service_client::TraceServiceClient;
use prost::Message;
use spandrel_model::credit::{Credit, CreditPool};
use tonic::codec::CompressionEncoding;
use tonic::{Code, Request, Response, Status};

use crate::support::{Fake, Node, piece};

/// The smallest pool of a node.
const POOL_BYTES: u64 = 64 << 20;
/// Far longer than any step takes.
const HANG: Duration = Duration::from_secs(30);

/// A node without credit, and the credit that it lacks.
async fn exhausted() -> (Node, Credit) {
    let pool = CreditPool::new(POOL_BYTES);
    let all = pool.try_take(POOL_BYTES).unwrap();
    let fake = Fake {
        pool,
        ..Fake::default()
    };
    (Node::start(fake).await, all)
}

async fn waiting(node: &Node, requests: usize) {
    let wait = async {
        while node.fake.pool.waiting() != requests {
            tokio::time::sleep(Duration::from_millis(1)).await;
        }
    };
    tokio::time::timeout(HANG, wait).await.unwrap();
}

fn export_by_grpc(
    node: &Node,
    timeout: &'static str,
) -> impl Future<Output = Result<Response<()>, Status>> + Send + 'static {
    let address = format!("http://{}", node.otlp_grpc);
    async move {
        let client = TraceServiceClient::connect(address).await.unwrap();
        let mut client = client.send_compressed(CompressionEncoding::Gzip);
        let request = ExportTraceServiceRequest::decode(piece("by gRPC")).unwrap();
        let mut request = Request::new(request);
        // By hand, because tonic's own timer would end the call first.
        let timeout = timeout.parse().unwrap();
        request.metadata_mut().insert("grpc-timeout", timeout);
        Ok(client.export(request).await?.map(|_| ()))
    }
}

#[tokio::test]
async fn exports_wait_for_credit_and_are_stored() {
    let (node, all) = exhausted().await;
    let by_grpc = tokio::spawn(export_by_grpc(&node, "20S"));
    waiting(&node, 1).await;
    let headers = [("content-type", "application/x-protobuf")];
    let by_http = node.export(&headers, piece("by HTTP"));
    let released = async {
        waiting(&node, 2).await;
        assert_eq!(node.exported(), []);
        drop(all);
    };
    let (by_http, ()) = tokio::join!(by_http, released);
    assert_eq!(by_http.status, 200);
    by_grpc.await.unwrap().unwrap();
    let mut stored: Vec<_> = node.exported().into_iter().map(|(_, body)| body).collect();
    stored.sort();
    let mut sent = vec![piece("by gRPC"), piece("by HTTP")];
    sent.sort();
    assert_eq!(stored, sent);
    assert_eq!(node.fake.pool.used(), 0);
}

#[tokio::test]
async fn an_export_is_refused_with_a_retry_hint_before_its_deadline() {
    let (node, _all) = exhausted().await;
    let refused = export_by_grpc(&node, "400m").await.unwrap_err();
    // The code of the fake, not that of a missed deadline.
    assert_eq!(
        (refused.code(), refused.message()),
        (Code::Unavailable, "no credit is left")
    );
    assert!(!refused.details().is_empty());
    assert_eq!(node.fake.pool.waiting(), 0);
}

#[tokio::test]
async fn a_client_that_gives_up_leaves_the_queue() {
    let (node, _all) = exhausted().await;
    let export = tokio::spawn(export_by_grpc(&node, "20S"));
    waiting(&node, 1).await;
    export.abort();
    waiting(&node, 0).await;
}

/// A node that has so many bytes of credit left, and reads refused requests.
async fn with_reserve(left: u64) -> (Node, Credit) {
    let fake = Fake {
        reserve: Some(CreditPool::new(POOL_BYTES / 20)),
        // Too small for requests to wait.
        pool: CreditPool::new(1_400),
        ..Fake::default()
    };
    let others = fake.pool.try_take(1_300 - left).unwrap();
    (Node::start(fake).await, others)
}

#[tokio::test]
async fn a_refused_export_is_read_for_its_errors_and_stays_refused() {
    let json = [("content-type", "application/json")];
    let spans = format!("{{\"resourceSpans\":[{{}}]{}}}", " ".repeat(200));
    // With some credit left, a request is refused only when it is to be transcoded.
    for left in [0, 1_000] {
        let (node, _others) = with_reserve(left).await;
        let refused = export_by_grpc(&node, "20S").await.unwrap_err();
        assert_eq!(refused.message(), "no credit is left");
        assert_eq!(node.export(&json, spans.clone()).await.status, 503);
        let read = node.fake.refused.lock().clone();
        assert_eq!((read.len(), &read[0]), (2, &piece("by gRPC")));

        // Neither a broken body nor one that is too large for the reserve changes the response.
        for body in ["{".repeat(300), " ".repeat(3_000_000)] {
            assert_eq!(node.export(&json, body).await.status, 503);
        }
        assert_eq!(
            (node.exported(), node.fake.refused.lock().len()),
            (vec![], 2)
        );
        assert_eq!(node.fake.reserve.as_ref().unwrap().used(), 0);
    }
}

#[tokio::test]
async fn a_refusal_arrives_although_error_spans_are_not_committed_in_time() {
    let fake = Fake {
        reserve: Some(CreditPool::new(POOL_BYTES / 20)),
        reserve_hangs: true,
        pool: CreditPool::new(1_400),
        ..Fake::default()
    };
    let _others = fake.pool.try_take(1_300).unwrap();
    let node = Node::start(fake).await;
    let refused = export_by_grpc(&node, "2S").await.unwrap_err();
    assert_eq!(refused.message(), "no credit is left");
    assert_eq!(node.fake.refused.lock().len(), 1);
}
