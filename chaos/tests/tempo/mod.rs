//! The requests of Grafana's Tempo data source and of Traces Drilldown, against a real process.

mod by_id;
mod client;
mod data_source;
mod drilldown;
mod lists;
mod schema;
mod shop;

use std::time::Duration;

use serde_json::{Value, json};
use spandrel_chaos::node_process::NodeProcess;
use spandrel_chaos::observe::wait_until;
use spandrel_chaos::{http, load};

use self::client::Field::{Number, Text};
use self::client::{Grafana, SECOND, escaped, list, text};

const KEEP_SOON: &str =
    "decision: {idle: 1s, max_age: 2s}\npolicies: [{name: all, type: always_sample}]\n";

/// The numbers of traces, in their order.
fn numbers(traces: &[Value]) -> Vec<u64> {
    let number = |trace: &Value| u64::from_str_radix(&text(&trace["traceID"]), 16).unwrap();
    traces.iter().map(number).collect()
}

/// A node, and the data source of its tenant `shop` with two minutes that ended a while ago.
async fn start(export: impl FnOnce(u64) -> Vec<u8>) -> (NodeProcess, Grafana) {
    let node = NodeProcess::start(&["--shards=4"], Some(KEEP_SOON))
        .await
        .unwrap();
    node.client()
        .await
        .unwrap()
        .create_tenant("shop")
        .await
        .unwrap();
    let start = (load::now().unwrap().0 / SECOND - 240) / 120 * 120;
    let sent = http::export(node.ports().otlp_http, "shop", &export(start))
        .await
        .unwrap();
    assert_eq!(sent.status, 200, "{}", sent.text());
    let grafana = Grafana {
        addr: node.ports().http,
        tenant: "shop",
        start,
        end: start + 120,
    };
    (node, grafana)
}

#[tokio::test]
async fn grafana_reads_live_and_stored_traces_of_its_tenant() {
    let _turn = crate::turn::beside_others().await;
    let (node, grafana) = start(shop::shop).await;
    for is_stored in [false, true] {
        if is_stored {
            store(&node, grafana).await;
        }
        data_source::check(grafana).await;
        lists::check(grafana).await;
        drilldown::check(grafana).await;
        another_tenant_sees_nothing(grafana).await;
    }
    data_source::check_refusals(grafana).await;
}

/// Waits for the decisions, and writes the traces to their block.
async fn store(node: &NodeProcess, grafana: Grafana) {
    let are_kept = async || {
        let traces = list(&grafana.json("/v1/traces/search").await["traces"]);
        Ok(traces.iter().all(|trace| trace["state"] == "kept"))
    };
    let decided = wait_until("the decisions", Duration::from_secs(60), are_kept);
    decided.await.unwrap();
    node.client().await.unwrap().flush().await.unwrap();
}

async fn another_tenant_sees_nothing(grafana: Grafana) {
    let other = Grafana {
        tenant: "default",
        ..grafana
    };
    assert!(other.search("{}", 20, 3).await.is_empty());
    assert!(other.range("{} | rate() by (name)", 30).await.is_empty());
    assert!(other.instant("{} | rate() by (name)").await.is_empty());
    assert_eq!(other.tags(1, "", "").await["tagNames"], json!([]));
    assert_eq!(other.tags(2, "span", "").await["scopes"], json!([]));
    assert!(other.values(1, "service.name", "").await.is_empty());
    assert!(other.values(2, "name", "").await.is_empty());
    assert_eq!(
        other.get(&format!("/api/v2/traces/{:032x}", 1)).await.0,
        404
    );
}

#[tokio::test]
async fn large_answers_come_in_pages_and_say_what_they_leave_out() {
    let _turn = crate::turn::beside_others().await;
    let (_node, grafana) = start(|base| shop::crowd(base, 450)).await;
    let newest: Vec<u64> = (21..=450).rev().collect();
    let whole = grafana.json("/api/search?limit=430").await;
    assert_eq!(numbers(&list(&whole["traces"])), newest);

    let stream = grafana.stream("Search", &[Text(8, "{}"), Number(4, 430)]);
    let messages = stream.await.unwrap();
    let jobs = |message: &Value| {
        ["completedJobs", "totalJobs"].map(|jobs| message["metrics"][jobs].as_u64().unwrap())
    };
    assert_eq!(
        messages.iter().map(jobs).collect::<Vec<_>>(),
        [[1, 2], [2, 3], [3, 3]]
    );
    let traces: Vec<Value> = messages
        .iter()
        .flat_map(|one| list(&one["traces"]))
        .collect();
    assert_eq!(numbers(&traces), newest);

    // These values are more than the labels of a query may be, so those of the newest traces are listed.
    let path = format!(
        "/api/v2/search/tag/span.ticket/values?q={}",
        escaped("{kind=server}")
    );
    let values = grafana.json(&path).await;
    assert_eq!(list(&values["tagValues"]).len(), 200);
    assert!(text(&values["tagValues"][0]["value"]).starts_with("0251x"));
    assert_eq!(jobs(&values), [1, 2]);

    // Without a condition all are listed, and are more than one message holds.
    let stream = grafana.stream("SearchTagValuesV2", &[Text(1, "span.ticket")]);
    let messages = stream.await.unwrap();
    let counts = messages.iter().map(|one| list(&one["tagValues"]).len());
    assert_eq!(counts.collect::<Vec<_>>(), [225, 225]);
}
