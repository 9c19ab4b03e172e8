//! A real Prometheus scrapes two nodes in two zones, and evaluates every alert and every panel.

use std::collections::BTreeSet;
use std::path::Path;

use serde_json::Value;
use spandrel_api::client::SearchParameters;
use spandrel_chaos::limits::{DECIDED_DEADLINE, SETTLE_DEADLINE};
use spandrel_chaos::node_process::{
    ClockKind, MachineOptions, NodeOptions, NodeProcess, Role, program,
};
use spandrel_chaos::observe::wait_until;
use spandrel_test_spans::{int, text};

use super::prometheus::Prometheus;
use super::{export, failed, is_installed, read, root, run, trace_id};

const POLICY: &str = "
decision: {idle: 100ms, max_age: 1s}
policies: [{name: errors, type: status_code, status_codes: [ERROR]}]";
/// Keys that differ only in what the text format must escape.
const ODD_KEYS: [&str; 4] = ["a\"", "a\\\"", "a\\\n", "a\\\\"];

/// The links and the second node's ports have certificates, since only then is their expiry reported.
async fn start_nodes(certificates: &Path) -> [NodeProcess; 2] {
    let binary = program(ClockKind::default()).unwrap();
    let dir = certificates.display();
    let (authority, out) = (format!("--dir={dir}/ca"), format!("--out={dir}/node"));
    run(&binary, &["cluster", "ca", "init", &authority]).await;
    let issue = [
        "cluster",
        "ca",
        "issue",
        &authority,
        "--host=127.0.0.1",
        &out,
    ];
    run(&binary, &issue).await;
    let links = format!("--link-tls-dir={dir}/node");
    let east = ["--zone=east", "--shards=4", "--replication=2", &links];
    let east = NodeProcess::start(&east, Some(POLICY)).await.unwrap();
    let west = NodeProcess::start_as(NodeOptions {
        role: Role::Joins(vec![east.advertised()]),
        arguments: &[
            "--zone=west",
            &links,
            &format!("--tls-cert={dir}/node/node.pem"),
            &format!("--tls-key={dir}/node/node.key"),
        ],
        policy: None,
        proxy: None,
        machine: MachineOptions::default(),
    })
    .await;
    [east, west.unwrap()]
}

/// Sends a trace that is kept and one that is dropped, stores the first, and searches and fetches it.
async fn use_node(node: &NodeProcess, round: u64) -> anyhow::Result<()> {
    let attributes = ODD_KEYS.map(|key| text(key, "odd")).to_vec();
    let kept = failed(root(2 * round, attributes));
    export(node, [kept, root(2 * round + 1, Vec::new())]).await?;
    let client = node.client().await?;
    client.flush().await?;
    client.search(&SearchParameters::default()).await?;
    client.trace(&trace_id(2 * round)).await?;
    Ok(())
}

/// Sends more spans and more keys than the tenant may, some of them with errors. Refusals are expected.
async fn exceed_limits(node: &NodeProcess, round: u64) {
    let traces = (0..200).map(|number| 1_000 * round + number);
    let spans = traces.map(|trace| root(trace, vec![int(&format!("cart.{}", trace % 40), trace)]));
    let spans = spans.enumerate();
    let spans = spans.map(|(at, span)| if at < 40 { failed(span) } else { span });
    let _ = export(node, spans).await;
    node.client().await.unwrap().flush().await.unwrap();
}

/// The selectors in a query: each metric with its label matchers.
fn selectors(query: &str) -> Vec<&str> {
    let starts = query.match_indices("spandrel_");
    let starts = starts.chain(query.match_indices("up{"));
    let selectors = starts.map(|(start, _)| {
        let rest = &query[start..];
        let name_end = rest.find(|c: char| !c.is_ascii_alphanumeric() && c != '_');
        match name_end {
            Some(end) if rest[end..].starts_with('{') => &rest[..=rest.find('}').unwrap()],
            Some(end) => &rest[..end],
            None => rest,
        }
    });
    selectors.collect()
}

/// The queries of all panels. Grafana's only variable is the data source; Prometheus would refuse one in a query.
fn panel_queries() -> Vec<String> {
    let dashboard = read("docs/deploy/monitoring/grafana.json");
    let dashboard: Value = serde_json::from_str(&dashboard).unwrap();
    let panels = dashboard["panels"].as_array().unwrap().iter();
    let panels = panels.filter(|panel| panel["type"] != "row");
    let targets = panels.flat_map(|panel| panel["targets"].as_array().unwrap());
    let queries = targets.map(|target| target["expr"].as_str().unwrap().to_owned());
    queries.collect()
}

/// Sends traffic until no alert is even pending, and returns the rules.
async fn wait_until_quiet(prometheus: &Prometheus, nodes: &[NodeProcess; 2]) -> Vec<Value> {
    let (mut round, mut rules, mut has_data) = (0, Vec::new(), false);
    let mut evaluated_before = Value::Null;
    let quiet = wait_until("no alert", SETTLE_DEADLINE, async || {
        for node in nodes {
            round += 1;
            use_node(node, round).await?;
        }
        rules = prometheus.rules().await?;
        let evaluated = rules[0]["lastEvaluation"].clone();
        if !has_data {
            let deciding = "sum by (zone) (rate(spandrel_decision_delay_seconds_count[5m])) > 0";
            has_data = prometheus.query(deciding).await?.len() == nodes.len();
            evaluated_before = evaluated.clone();
        }
        let is_quiet = |rule: &Value| rule["health"] == "ok" && rule["state"] == "inactive";
        Ok(evaluated != evaluated_before && rules.iter().all(is_quiet))
    })
    .await;
    assert!(quiet.is_ok(), "{quiet:?}: {rules:#?}");
    rules
}

async fn label_values(prometheus: &Prometheus, query: &str, label: &str) -> BTreeSet<String> {
    let series = prometheus.query(query).await.unwrap();
    let values = series.iter().map(|one| one["metric"][label].as_str());
    values.map(|value| value.unwrap().to_owned()).collect()
}

/// The manual names every metric that the nodes have shown.
async fn check_manual(prometheus: &Prometheus) {
    let manual = read("docs/reference/metrics.md");
    let all = r#"count by (__name__) ({__name__=~"spandrel_.+"})"#;
    for name in label_values(prometheus, all, "__name__").await {
        let ends = ["_bucket", "_sum", "_count"].iter();
        let name = ends.fold(name.as_str(), |name, end| name.trim_end_matches(end));
        assert!(
            manual.contains(&format!("`{name}`")),
            "{name} is not in the manual"
        );
    }
}

#[tokio::test]
async fn prometheus_evaluates_every_alert_and_panel() {
    if !is_installed("prometheus") {
        return;
    }
    let _turn = crate::turn::beside_others().await;
    let certificates = tempfile::tempdir().unwrap();
    let nodes = start_nodes(certificates.path()).await;
    let prometheus =
        Prometheus::start(&nodes.each_ref().map(|node| node.ports().http), "/metrics").await;

    let rules = wait_until_quiet(&prometheus, &nodes).await;

    // Some series exist only for a tenant that is over its limits.
    let addr = format!("--addr=http://{}", nodes[0].ports().http);
    let limits = [
        "tenant",
        "set",
        "default",
        "spans_per_second=50",
        "index_keys=16",
        &addr,
    ];
    run(nodes[0].binary(), &limits).await;
    let panels = panel_queries();
    let alerts = rules.iter().map(|rule| rule["query"].as_str().unwrap());
    let queries = alerts.chain(panels.iter().map(String::as_str));
    let mut empty: BTreeSet<&str> = queries.flat_map(selectors).collect();
    empty.extend(panels.iter().map(String::as_str));
    let mut round = 1_000;
    let filled = wait_until("series for every query", DECIDED_DEADLINE, async || {
        round += 1;
        exceed_limits(&nodes[0], round).await;
        for query in empty.clone() {
            if !prometheus.query(query).await?.is_empty() {
                empty.remove(query);
            }
        }
        Ok(empty.is_empty())
    })
    .await;
    assert!(filled.is_ok(), "{filled:?}: {empty:#?}");

    let zones = label_values(&prometheus, "spandrel_pressure_level", "zone").await;
    assert_eq!(Vec::from_iter(zones), ["east", "west"]);
    let keys = label_values(
        &prometheus,
        "last_over_time(spandrel_attribute_values[5m])",
        "key",
    )
    .await;
    assert!(ODD_KEYS.iter().all(|key| keys.contains(*key)), "{keys:?}");
    let rules = prometheus.rules().await.unwrap();
    assert!(
        rules.iter().all(|rule| rule["health"] == "ok"),
        "{rules:#?}"
    );
    check_manual(&prometheus).await;
}
