//! `spandrel index` on a real node: the keys change, and searches find the same traces.

use std::process::Stdio;

use opentelemetry_proto::tonic::trace::v1::Span;
use opentelemetry_proto::tonic::trace::v1::span::Event;
use serde_json::{Value, json};
use spandrel_chaos::node_process::NodeProcess;
use spandrel_model::policy::KEEP_ALL_POLICY;
use spandrel_test_spans::{encoded, of_service, text};
use tokio::process::Command;

/// Runs a command. Returns its standard output if it succeeds, and otherwise its standard error.
async fn run(node: &NodeProcess, line: &str) -> Result<String, String> {
    let addr = format!("http://{}", node.ports().http);
    let mut process = Command::new(node.binary());
    process.args(line.split(' ')).args(["--addr", &addr]);
    let output = process.stdin(Stdio::null()).output().await.unwrap();
    if output.status.success() {
        Ok(String::from_utf8(output.stdout).unwrap())
    } else {
        Err(String::from_utf8(output.stderr).unwrap())
    }
}

async fn json(node: &NodeProcess, line: &str) -> Value {
    serde_json::from_str(&run(node, &format!("{line} --json")).await.unwrap()).unwrap()
}

/// Sends a trace with a route, and with a tier on its span or, if its number is even, on an event.
async fn send(node: &NodeProcess, trace: u8) {
    let mut span = Span {
        trace_id: vec![trace; 16],
        span_id: vec![1; 8],
        attributes: vec![text("http.route", "/cart")],
        events: vec![Event::default()],
        ..Span::default()
    };
    match trace % 2 {
        0 => span.events[0].attributes.push(text("shop.tier", "gold")),
        _ => span.attributes.push(text("shop.tier", "gold")),
    }
    let request = encoded([of_service("shop", [span])]);
    let exporter = node.exporter().await.unwrap();
    exporter.export(request.into()).await.unwrap();
}

async fn assert_found(node: &NodeProcess, traces: u8) {
    for tag in ["shop.tier=gold", "http.route=/cart"] {
        let answer = json(node, &format!("query search --tag {tag}")).await;
        let found = answer["traces"].as_array().unwrap().len();
        assert_eq!(found, usize::from(traces), "{tag}: {answer}");
    }
}

#[tokio::test]
async fn the_keys_change_and_searches_find_the_same() {
    let _turn = crate::turn::beside_others().await;
    let node = NodeProcess::start(&["--memory=368MiB"], Some(KEEP_ALL_POLICY));
    let mut node = node.await.unwrap();
    let shown = run(&node, "index show").await.unwrap();
    for part in [
        "# version 0\n",
        "\nhttp.route\n",
        "few values",
        "value index",
    ] {
        assert!(shown.contains(part), "{shown}");
    }
    let mut traces = 0;
    for (change, keys) in [
        ("index show", 6),
        ("index add shop.tier shop.region", 8),
        ("index remove shop.tier http.route", 6),
        ("index set shop.tier http.route", 2),
    ] {
        let answer = json(&node, change).await;
        assert_eq!(answer["keys"].as_array().unwrap().len(), keys, "{answer}");
        for _ in 0..2 {
            traces += 1;
            send(&node, traces).await;
        }
        assert_found(&node, traces).await;
        node.client().await.unwrap().flush().await.unwrap();
        assert_found(&node, traces).await;
    }

    node.kill().unwrap();
    node.restart().await.unwrap();
    let in_force = json(&node, "index show").await;
    assert_eq!(in_force["keys"], json!(["http.route", "shop.tier"]));
    assert_found(&node, traces).await;
    let audit = run(&node, "audit").await.unwrap();
    assert!(
        audit.contains("indexed keys") && audit.contains("shop.region"),
        "{audit}"
    );

    for (line, advice) in [
        ("index add shop.*", "name each key in full"),
        ("index add shop.tier=gold", "without a value"),
        ("index remove shop.teir", "is not a key of the search index"),
        ("index add a --tenant shop", "whole cluster"),
    ] {
        let refused = run(&node, line).await.unwrap_err();
        assert!(refused.contains(advice), "{line}: {refused}");
    }
    let client = node.client().await.unwrap();
    let outdated = client.set_indexed_keys(Vec::new(), Some(0)).await;
    let refused = outdated.unwrap_err().to_string();
    assert!(refused.contains("read it again"), "{refused}");
    assert_eq!(json(&node, "index add shop.tier").await, in_force);
}
