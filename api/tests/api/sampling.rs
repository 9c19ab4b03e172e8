//! Jaeger's remote sampling, as samplers ask for it.

use std::net::SocketAddr;

use http::Request;
use http::uri::PathAndQuery;
use serde_json::json;
use spandrel_api::client::{Client, ClientOptions};
use spandrel_api::dto::{SamplingRow, SetSamplingRequest};
use spandrel_model::tenancy::{AccessMode, Role};
use tonic::transport::Endpoint;

use crate::access::{node, token};
use crate::support::fake_access::FakeAccess;
use crate::support::{Fake, Node, send};

#[derive(Clone, PartialEq, prost::Message)]
struct Question {
    #[prost(string, tag = "1")]
    service: String,
}

#[derive(Clone, PartialEq, prost::Message)]
struct Probabilistic {
    #[prost(double, tag = "1")]
    rate: f64,
}

#[derive(Clone, PartialEq, prost::Message)]
struct Strategy {
    #[prost(int32, tag = "1")]
    kind: i32,
    #[prost(message, tag = "2")]
    probabilistic: Option<Probabilistic>,
}

#[tokio::test]
async fn samplers_ask_by_http() {
    let tokens = vec![
        token("samples", Role::Sampling, Some("shop")),
        token("reads", Role::Read, Some("shop")),
    ];
    let access = FakeAccess::new(AccessMode::Always, tokens).into();
    let node = Node::start(Fake {
        access,
        ..Fake::default()
    })
    .await;
    let long = format!("/sampling?service={}", "x".repeat(257));
    for address in [node.http, node.otlp_http] {
        for (path, token, expected) in [
            ("/sampling?service=cart", "samples", 200),
            ("/api/sampling?service=cart", "samples", 200),
            ("/sampling/samples?service=cart", "", 200),
            ("/sampling/samples/sampling?service=cart", "", 200),
            ("/sampling", "samples", 400),
            (&long, "samples", 400),
            ("/sampling?service=cart", "reads", 401),
            ("/sampling/wrong?service=cart", "", 401),
        ] {
            let mut request = Request::get(format!("http://{address}{path}"));
            if !token.is_empty() {
                request = request.header("x-spandrel-token", token);
            }
            let answer = send(request, "").await.unwrap();
            assert_eq!(answer.status, expected, "{path}: {}", answer.text());
            let strategy = json!({
                "strategyType": "PROBABILISTIC",
                "probabilisticSampling": {"samplingRate": 0.25},
            });
            if expected == 200 {
                assert_eq!(answer.json(), strategy, "{path}");
            }
        }
    }
}

async fn ask_by_grpc(address: SocketAddr, service: &str) -> Result<Strategy, tonic::Status> {
    let endpoint = Endpoint::from_shared(format!("http://{address}")).unwrap();
    let mut client = tonic::client::Grpc::new(endpoint.connect().await.unwrap());
    client.ready().await.unwrap();
    let question = tonic::Request::new(Question {
        service: service.to_owned(),
    });
    const PATH: &str = "/jaeger.api_v2.SamplingManager/GetSamplingStrategy";
    let codec = tonic_prost::ProstCodec::<Question, Strategy>::default();
    let answer = client.unary(question, PathAndQuery::from_static(PATH), codec);
    Ok(answer.await?.into_inner())
}

#[tokio::test]
async fn samplers_ask_by_grpc() {
    let node = node(AccessMode::Open).await;
    for address in [node.http, node.otlp_grpc] {
        let strategy = ask_by_grpc(address, "cart").await.unwrap();
        let probabilistic = Some(Probabilistic { rate: 0.25 });
        assert_eq!((strategy.kind, strategy.probabilistic), (0, probabilistic));
    }
}

/// Java's sampler asks by gRPC, where the service is in the body. It can send no token, and kept 0.1 % after a refusal.
#[tokio::test]
async fn the_guard_knows_the_service_of_a_question_by_grpc() {
    let node = node(AccessMode::Always).await;
    let list = serde_json::from_value(json!({"cart": "shop"})).unwrap();
    *node.fake.access.allowed.lock() = list;
    for address in [node.http, node.otlp_grpc] {
        let strategy = ask_by_grpc(address, "cart").await.unwrap();
        assert_eq!(strategy.probabilistic, Some(Probabilistic { rate: 0.25 }));
        let unlisted = ask_by_grpc(address, "tax").await.unwrap();
        assert_eq!(unlisted.probabilistic, Some(Probabilistic { rate: 1.0 }));
        let too_long = ask_by_grpc(address, &"x".repeat(600)).await.unwrap_err();
        assert_eq!(too_long.code(), tonic::Code::InvalidArgument);
    }
}

#[tokio::test]
async fn the_client_changes_goals() {
    let node = node(AccessMode::Open).await;
    let options = ClientOptions {
        addr: format!("http://{}", node.http),
        ..ClientOptions::default()
    };
    let client = Client::connect(options).await.unwrap();
    let goal = SetSamplingRequest {
        tenant: "shop".to_owned(),
        target: Some(50.0),
        ..SetSamplingRequest::default()
    };
    client.set_sampling(&goal).await.unwrap();
    let row = SamplingRow {
        tenant: "shop".to_owned(),
        service: String::new(),
        probability: None,
        target: Some(50.0),
    };
    assert_eq!(client.sampling().await.unwrap().goals, [row]);
    let both = SetSamplingRequest {
        probability: Some(0.1),
        ..goal.clone()
    };
    let refused = client.set_sampling(&both).await.unwrap_err().to_string();
    assert!(refused.contains("only one"), "{refused}");
    let none = SetSamplingRequest {
        target: None,
        ..goal
    };
    client.set_sampling(&none).await.unwrap();
    assert!(client.sampling().await.unwrap().goals.is_empty());
}
