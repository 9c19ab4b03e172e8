//! A real Prometheus scrapes the counts of three nodes, and the queries of Grafana's service graph show the demo.

use std::collections::BTreeMap;

use spandrel_chaos::cluster_process::{ClusterOptions, ClusterProcess, Wiring};
use spandrel_chaos::limits::SETTLE_DEADLINE;
use spandrel_chaos::node_process::MachineOptions;
use spandrel_chaos::observe::wait_until;

use super::prometheus::Prometheus;
use super::{is_installed, run};

/// Drops every trace without an error.
const POLICY: &str = "
decision: {idle: 500ms, max_age: 2s}
policies: [{name: errors, type: status_code, status_codes: [ERROR]}]";
/// The edges of the demo: client, server and connection type.
const EDGES: [(&str, &str, &str); 23] = [
    ("user", "api-gateway", "virtual_node"),
    ("api-gateway", "auth-service", ""),
    ("api-gateway", "catalog-service", ""),
    ("api-gateway", "order-service", ""),
    ("catalog-service", "inventory-service", ""),
    ("order-service", "inventory-service", ""),
    ("order-service", "payment-service", ""),
    ("payment-service", "fraud-service", ""),
    ("order-service", "orders.placed", "messaging_system"),
    ("orders.placed", "notification-service", "messaging_system"),
    ("orders.placed", "settlement-worker", "messaging_system"),
    ("auth-service", "redis/sessions", "database"),
    ("catalog-service", "opensearch/catalog", "database"),
    ("catalog-service", "postgresql/catalog", "database"),
    ("catalog-service", "redis/catalog", "database"),
    ("inventory-service", "postgresql/inventory", "database"),
    ("notification-service", "redis/templates", "database"),
    ("order-service", "postgresql/orders", "database"),
    ("order-service", "redis/carts", "database"),
    ("settlement-worker", "postgresql/orders", "database"),
    (
        "notification-service",
        "api.mail.example.com",
        "virtual_node",
    ),
    ("payment-service", "api.psp.example.com", "virtual_node"),
    ("settlement-worker", "api.psp.example.com", "virtual_node"),
];

/// The positive values of a query, by these labels.
async fn values<const N: usize>(
    prometheus: &Prometheus,
    query: &str,
    labels: [&str; N],
) -> BTreeMap<[String; N], f64> {
    let series = prometheus.query(&format!("({query}) > 0")).await.unwrap();
    let values = series.iter().map(|one| {
        let label = |name| one["metric"][name].as_str().unwrap_or_default().to_owned();
        let value = one["value"][1].as_str().unwrap().parse().unwrap();
        (labels.map(label), value)
    });
    values.collect()
}

/// Sends whole traces, and waits until Prometheus has all spans and edges. Returns the number of spans.
async fn send_demo(
    cluster: &ClusterProcess,
    prometheus: &Prometheus,
    seed: u64,
    before: f64,
) -> f64 {
    let node = cluster.node(0);
    let endpoint = format!("--endpoint=http://{}", node.ports().otlp_grpc);
    let seed = format!("--seed={seed}");
    let flags = [
        "--spans=4000",
        "--rate=0",
        "--connections=1",
        "--grouping=trace",
    ];
    let demo = [
        &["demo", &endpoint, &seed, "--errors=0.2", "--json"],
        &flags[..],
    ]
    .concat();
    let report: serde_json::Value =
        serde_json::from_slice(&run(node.binary(), &demo).await).unwrap();
    let spans = before + report["acknowledgedSpans"].as_f64().unwrap();
    // Each server span is also a call, once its trace has ended. One that misses its trace has been counted at its client.
    let query = format!(
        r#"sum(traces_spanmetrics_calls_total) == {spans}
        and sum(traces_spanmetrics_calls_total{{span_kind="SPAN_KIND_SERVER"}})
            == sum(traces_service_graph_request_total{{connection_type=""}}
                or traces_service_graph_request_total{{client=~"user|unknown"}}
                or traces_service_graph_request_total{{connection_type="virtual_node", server=~".*-service"}})"#
    );
    let scraped = wait_until("all counts", SETTLE_DEADLINE, async || {
        // A flush saves the counts at once.
        for place in 0..cluster.len() {
            cluster.client(place).await?.flush().await?;
        }
        Ok(!prometheus.query(&query).await?.is_empty())
    });
    scraped.await.unwrap();
    spans
}

#[tokio::test]
async fn the_queries_of_grafanas_service_graph_give_the_edges_of_the_demo() {
    if !is_installed("prometheus") {
        return;
    }
    let _turn = crate::turn::beside_others().await;
    let cluster = ClusterProcess::start(ClusterOptions {
        nodes: 3,
        seeds: &["--shards=8"],
        arguments: &[],
        policy: POLICY,
        wiring: Wiring::Direct,
        machine: MachineOptions::default(),
    });
    let cluster = cluster.await.unwrap();
    let nodes = [0, 1, 2].map(|place| cluster.node(place).ports().http);
    let prometheus = Prometheus::start(&nodes, "/v1/services/metrics").await;
    // A rate needs two different samples of a series.
    let spans = send_demo(&cluster, &prometheus, 1, 0.0).await;
    send_demo(&cluster, &prometheus, 2, spans).await;

    let by_node = "sum by (instance) (traces_spanmetrics_calls_total)";
    assert_eq!(values(&prometheus, by_node, ["instance"]).await.len(), 3);
    check_graph(&prometheus).await;
    check_span_metrics(&prometheus).await;
}

async fn check_graph(prometheus: &Prometheus) {
    let rates = async |metric: &str| {
        let query = format!("sum by (client, server) (rate(traces_service_graph_{metric}[10m]))");
        values(prometheus, &query, ["client", "server"]).await
    };
    let (failed, seconds) = (
        rates("request_failed_total").await,
        rates("request_server_seconds_sum").await,
    );
    let requests = rates("request_total").await;
    let ends = EDGES.map(|(client, server, _)| [client, server].map(str::to_owned));
    for edge in &ends {
        assert!(
            requests.contains_key(edge) && seconds.contains_key(edge),
            "{edge:?}: {requests:?}"
        );
    }
    assert!(failed.keys().all(|edge| requests.contains_key(edge)));
    // A fifth of the traces fail, and some errors do not reach the user.
    let share = failed[&ends[0]] / requests[&ends[0]];
    assert!((0.05..0.4).contains(&share), "{share}");

    let query = "sum by (client, server, connection_type) (traces_service_graph_request_total)";
    let mut calls = values(prometheus, query, ["client", "server", "connection_type"]).await;
    let all: f64 = calls.values().sum();
    for edge in EDGES {
        let labels = <[&str; 3]>::from(edge).map(str::to_owned);
        assert!(calls.remove(&labels).is_some(), "{edge:?}: {calls:?}");
    }
    // The demo holds a few spans back. If they miss their trace, a call lacks its caller or its callee.
    let are_virtual = calls.keys().all(|[.., kind]| kind == "virtual_node");
    assert!(
        are_virtual && calls.values().sum::<f64>() < all / 100.0,
        "{calls:?}"
    );
}

/// The queries of the table above Grafana's graph.
async fn check_span_metrics(prometheus: &Prometheus) {
    let (servers, label) = (r#"span_kind="SPAN_KIND_SERVER""#, ["span_name"]);
    let rate = |filter: &str| {
        format!("sum(rate(traces_spanmetrics_calls_total{{{filter}}}[10m])) by (span_name)")
    };
    let calls = values(prometheus, &rate(servers), label).await;
    let failing = format!(r#"{servers}, status_code="STATUS_CODE_ERROR""#);
    let errors = values(prometheus, &rate(&failing), label).await;
    assert!(!errors.is_empty());
    assert!(errors.iter().all(|(name, errors)| *errors <= calls[name]));
    let p90 = format!(
        "histogram_quantile(.9, sum(rate(traces_spanmetrics_latency_bucket{{{servers}}}[10m])) by (le, span_name))"
    );
    let seconds = values(prometheus, &p90, label).await;
    assert!(seconds.keys().eq(calls.keys()), "{seconds:?}");
    // The slowest operation, the checkout, takes a good part of a second.
    let slowest = seconds.values().copied().fold(0.0, f64::max);
    assert!((0.1..16.0).contains(&slowest), "{seconds:?}");
}
