//! `GET /v1/doctor` and its gRPC call: the choice of traces, and those that cannot be judged.

use opentelemetry_proto::tonic::trace::v1::Span;
use serde_json::{Value, json};
use spandrel_api::client::{Client, ClientOptions, DoctorParameters};
use spandrel_model::ids::UnixNanos;
use spandrel_model::search::TraceState;
use spandrel_test_spans::{encoded, of_service};

use crate::support::stock::{END, Stock, Stored, stored};
use crate::support::{Fake, Node};

const MINUTE: u64 = 60_000_000_000;

async fn with_stock(traces: Vec<Stored>) -> Node {
    let stock = Some(Stock::new(traces));
    Node::start(Fake {
        stock,
        ..Fake::default()
    })
    .await
}

async fn ask(node: &Node, parameters: &str) -> Value {
    let path = format!("/v1/doctor?to={}&timeoutMs=60000&{parameters}", END + 1);
    let answer = node.get(&path).await;
    assert_eq!(answer.status, 200, "{}", answer.text());
    answer.json()
}

/// The number of examined traces, whether they are a sample, and whether the receipt is complete.
fn coverage(answer: &Value) -> Value {
    let complete = &answer["receipt"]["complete"];
    json!([answer["examinedTraces"], answer["isSample"], complete])
}

/// A fake whose only trace is an orphan of a service without a name.
fn with_faults() -> Fake {
    let span = Span {
        trace_id: vec![0xaa; 16],
        span_id: vec![1; 8],
        parent_span_id: vec![2; 8],
        ..Span::default()
    };
    Fake {
        pieces: vec![encoded([of_service("", [span])]).into()],
        ..Fake::default()
    }
}

#[tokio::test]
async fn the_newest_finished_traces_are_examined_over_several_pages() {
    let mut traces = Vec::from_iter((0..1_003).map(|at| stored(at, u64::from(at), 1)));
    traces[0].found.state = TraceState::Open;
    traces[1].found.state = TraceState::Dropped;
    let node = with_stock(traces).await;
    let all = ask(&node, "limit=1002").await;
    assert_eq!(coverage(&all), json!([1_002, false, true]));
    assert_eq!(all["findings"], json!([]));
    let hint = all["hints"][0].as_str().unwrap();
    assert!(hint.starts_with("1 trace skipped as unfinished"), "{hint}");
    assert_eq!(
        coverage(&ask(&node, "limit=7").await),
        json!([7, true, true])
    );
}

#[tokio::test]
async fn settled_includes_open_and_running_traces_and_moves_the_range() {
    let (mut open, mut running) = (stored(1, 5, 1), stored(2, 6, 1));
    open.found.state = TraceState::Open;
    running.found.duration = spandrel_api::time::now().0 - END;
    let node = with_stock(vec![open, running, stored(3, 7, 1)]).await;
    for (parameters, examined) in [
        ("", 1),
        ("settled=true", 3),
        ("service=payment-service&service=other", 1),
        ("service=another&service=other", 0),
        ("service=other", 0),
    ] {
        let answer = ask(&node, parameters).await;
        assert_eq!(answer["examinedTraces"], examined, "{parameters}");
    }
    for (parameters, length, lag) in [("", 15, 90), ("last=2m&settled=true", 2, 0)] {
        let before = spandrel_api::time::now();
        node.get(&format!("/v1/doctor?{parameters}")).await;
        let filter = node.fake.search.lock().clone().unwrap().filter;
        assert_eq!(filter.to.since(filter.from), length * MINUTE);
        let asked_at = filter.to.plus(lag * UnixNanos::PER_SECOND);
        assert!((before..=spandrel_api::time::now().plus(1)).contains(&asked_at));
    }
}

#[tokio::test]
async fn a_partly_fetched_trace_gives_no_finding_and_an_incomplete_receipt() {
    let node = Node::start(Fake {
        complete: false,
        ..with_faults()
    })
    .await;
    let answer = ask(&node, "limit=1&settled=true").await;
    assert_eq!(coverage(&answer), json!([0, true, false]));
    assert_eq!(answer["findings"], json!([]));
    let missing = answer["receipt"]["missing"].to_string();
    assert!(missing.contains("1 trace not examined"), "{missing}");
}

#[tokio::test]
async fn a_search_that_makes_no_progress_ends_as_a_sample() {
    let node = Node::start(with_faults()).await;
    let answer = ask(&node, "settled=true").await;
    assert_eq!(coverage(&answer), json!([1, true, false]));
}

#[tokio::test]
async fn grpc_and_http_give_the_same_answer() {
    let node = Node::start(with_faults()).await;
    let options = ClientOptions {
        addr: node.http.to_string(),
        timeout_ms: 60_000,
        ..ClientOptions::default()
    };
    let client = Client::connect(options).await.unwrap();
    let mut parameters = DoctorParameters::default();
    (parameters.to, parameters.limit) = (Some(UnixNanos(END + 1)), Some(1));
    parameters.last = Some(std::time::Duration::from_secs(60));
    parameters.settled = true;
    let by_grpc = client.doctor(&parameters).await.unwrap();
    let checks = Vec::from_iter(by_grpc.findings.iter().map(|it| it.check.as_str()));
    assert_eq!(checks, ["unknown_service", "missing_root"]);
    let by_http = ask(&node, "limit=1&last=1m&settled=true").await;
    assert_eq!(serde_json::to_value(by_grpc).unwrap(), by_http);
}

#[tokio::test]
async fn wrong_parameters_are_refused_with_advice() {
    let node = Node::start(Fake::default()).await;
    for (parameters, advice) in [
        ("check=orphan_span", "takes from, to, last, service"),
        ("limit=5001", "1 to 5000"),
        ("settled=yes", "true or false"),
        ("service=", "must not be empty"),
        ("from=10s+ago", "without `settled` the range ends 90 s ago"),
    ] {
        let answer = node.get(&format!("/v1/doctor?{parameters}")).await;
        assert_eq!(answer.status, 400, "{parameters}");
        assert!(answer.text().contains(advice), "{}", answer.text());
    }
}

#[tokio::test]
async fn expired_drops_are_a_hint_and_no_failure() {
    let node = Node::start(Fake {
        stock: Some(Stock::new(vec![stored(1, 1, 1)])),
        dropped_since: spandrel_model::ids::UnixNanos(END),
        ..Fake::default()
    })
    .await;
    let answer = ask(&node, "limit=9").await;
    assert_eq!(coverage(&answer), json!([1, false, true]));
    assert!(answer["hints"].to_string().contains("known since"));
}
