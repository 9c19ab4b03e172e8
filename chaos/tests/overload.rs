//! A real node that refuses exports: whom it refuses first, and what it stores of them all the same.

use std::time::Duration;

use opentelemetry_proto::tonic::trace::v1::{Span, Status};
use serde_json::Value as Json;
use spandrel_chaos::http::{self, Answer, Metrics};
use spandrel_chaos::limits::DECIDED_DEADLINE;
use spandrel_chaos::load::now;
use spandrel_chaos::node_process::NodeProcess;
use spandrel_chaos::observe::wait_until;
use spandrel_test_spans::{encoded, text, without_resource};
use tokio::process::Command;

use crate::pressure::MEMORY;

const POLICY: &str = "
policies: [{name: errors, type: status_code, status_codes: [ERROR]}]
priorities: {tenants: {staging: low}}
";
const SPANS: u128 = 100;
const SECRET: &str = "someone@example.com";

/// The request with this number: traces of one span, of which the first has failed.
fn request(number: u128) -> Vec<u8> {
    let now = now().unwrap().0;
    let spans = (0..SPANS).map(|at| Span {
        trace_id: (number * SPANS + at + 1).to_be_bytes().to_vec(),
        span_id: vec![1; 8],
        name: "GET /".to_owned(),
        start_time_unix_nano: now,
        end_time_unix_nano: now,
        attributes: vec![text("user.email", SECRET)],
        status: (at == 0).then(|| Status {
            code: 2,
            ..Status::default()
        }),
        ..Span::default()
    });
    encoded([without_resource(spans)])
}

async fn send(node: &NodeProcess, tenant: &str, body: &[u8]) -> Answer {
    let answer = http::export(node.ports().otlp_http, tenant, body).await;
    answer.unwrap()
}

/// Runs a command, and returns what it prints.
async fn run(node: &NodeProcess, arguments: &str) -> String {
    let addr = format!("http://{}", node.ports().http);
    let mut command = Command::new(node.binary());
    command.args(arguments.split(' ')).args(["--addr", &addr]);
    let output = command.output().await.unwrap();
    assert!(output.status.success(), "{arguments}: {output:?}");
    String::from_utf8(output.stdout).unwrap()
}

async fn metric(node: &NodeProcess, name: &str, label: &str) -> f64 {
    let metrics = Metrics::read(node.ports().http).await;
    metrics.unwrap().sum(name, label)
}

#[tokio::test]
async fn failed_traces_are_found_although_the_client_never_retries() {
    let _turn = crate::turn::beside_others().await;
    let node = NodeProcess::start(&[], Some(POLICY)).await.unwrap();
    let dir = tempfile::tempdir().unwrap();
    let rules = dir.path().join("rules.yaml");
    std::fs::write(&rules, "- {key: user.email, do: drop}").unwrap();
    run(&node, &format!("rules apply {}", rules.display())).await;
    run(&node, "tenant set default spans_per_second=1000 burst=1s").await;

    // Five times the limit. A machine that cannot keep up sends the requests that are due at once.
    let (mut turns, mut refused) = (tokio::time::interval(Duration::from_millis(20)), 0);
    for number in 0..200 {
        turns.tick().await;
        let answer = send(&node, "default", &request(number)).await;
        if answer.status != 200 {
            assert_eq!(answer.status, 429, "{}", answer.text());
            assert!(answer.headers.contains("retry-after"));
            refused += 1;
        }
    }
    assert!(
        refused > 0,
        "no request was refused: the test proves nothing"
    );

    let path = "/v1/traces/search?status=error&limit=1000";
    let all_are_found = async || {
        let answer = http::get(node.ports().http, path, "application/json").await?;
        let found: Json = serde_json::from_slice(&answer.body)?;
        let stored = metric(&node, "spandrel_error_reserve_spans_total", "\"stored\"").await;
        Ok(found["traces"].as_array().map(Vec::len) == Some(200) && stored == f64::from(refused))
    };
    let found = wait_until(
        "all failed traces are found",
        DECIDED_DEADLINE,
        all_are_found,
    );
    found.await.unwrap();
    // Nothing else of the refused requests is stored, and the rules hold for what is.
    let applied = metric(&node, "spandrel_spans_applied_total", "").await;
    assert_eq!(applied, f64::from((200 - refused) * 100 + refused));
    let secrets = run(&node, &format!("query search --json --value {SECRET}")).await;
    assert!(!secrets.contains("traceId"), "{secrets}");
}

#[tokio::test]
async fn a_full_node_refuses_low_priority_first_and_stores_its_errors() {
    let _turn = crate::turn::beside_others().await;
    let node = NodeProcess::start(&[MEMORY], Some(POLICY)).await.unwrap();
    run(&node, "tenant create staging").await;
    for tenant in ["staging", "default"] {
        assert_eq!(send(&node, tenant, &request(0)).await.status, 200);
    }

    // Uploads that never arrive hold 83 % of the credit until their deadline.
    let capacity = node.client().await.unwrap().status().await.unwrap();
    let length = usize::try_from(capacity.credit_capacity_bytes * 83 / 100 / 20).unwrap();
    let mut uploads = Vec::new();
    for _ in 0..20 {
        let upload = http::begin_export(node.ports().otlp_http, "default", length);
        uploads.push(upload.await.unwrap());
    }
    let mut number = 0;
    let is_refused = async || {
        number += 1;
        let answer = send(&node, "staging", &request(number)).await;
        Ok(answer.status == 503 && answer.text().contains("`staging` has low priority"))
    };
    wait_until("a refusal", DECIDED_DEADLINE, is_refused)
        .await
        .unwrap();
    assert_eq!(send(&node, "default", &request(1)).await.status, 200);

    drop(uploads);
    let is_served = async || Ok(send(&node, "staging", &request(0)).await.status == 200);
    wait_until("the end of the refusals", DECIDED_DEADLINE, is_served)
        .await
        .unwrap();
    for (at, is_stored) in [(1, true), (2, false)] {
        let addr = format!("http://{}", node.ports().http);
        let trace = format!("{:032x}", number * SPANS + at);
        let mut fetch = Command::new(node.binary());
        fetch.args([
            "query", "trace", &trace, "--tenant", "staging", "--addr", &addr,
        ]);
        assert_eq!(fetch.output().await.unwrap().status.success(), is_stored);
    }
    let losses = run(&node, "tenant losses staging").await;
    assert!(losses.contains("low_priority"), "{losses}");
}
