//! Service statistics, the map, metrics for Prometheus and Jaeger's dependencies.

use std::time::Duration;

use serde_json::{Value, json};
use spandrel_api::client::{MapParameters, StatisticsParameters};
use spandrel_model::batch::{SpanKind, StatusCode};
use spandrel_model::ids::UnixNanos;
use spandrel_model::search::Receipt;
use spandrel_model::services::{
    CallCounts, Grouping, KindFilter, MapAnswer, MapEdge, MapNode, NodeType, Scoping,
    ServiceTotals, SpanTotal, StatisticsAnswer, StatisticsSeries, StepValues,
};

use crate::client::client;
use crate::support::fake_counts::FakeCounts;
use crate::support::{Fake, Node, receipt};

const STATISTICS: &str = "/v1/services/statistics";
const DEPENDENCIES: &str = "/jaeger/api/dependencies";
/// A whole hour in seconds.
const START: u64 = 1_699_999_200;

fn at(seconds: u64) -> UnixNanos {
    UnixNanos(seconds * UnixNanos::PER_SECOND)
}

/// Spans with these durations in milliseconds. Those of a second or more have failed.
fn tally(durations: &[u64]) -> CallCounts {
    let mut tally = CallCounts::default();
    for ms in durations {
        tally.record(ms * 1_000_000, *ms >= 1_000);
    }
    tally
}

fn edge(from: (NodeType, &str), to: (NodeType, &str), durations: &[u64]) -> MapEdge {
    let [from, to] = [from, to].map(|(node_type, name)| MapNode::new(node_type, name));
    let tally = tally(durations);
    MapEdge {
        from,
        to,
        tally,
        of_caller: Default::default(),
    }
}

/// The service `orders` and the queue of the same name call each other.
fn edges() -> Vec<MapEdge> {
    use NodeType::{Database, External, Queue, Service, User};
    vec![
        edge((User, "user"), (Service, "orders"), &[2, 2, 1_024]),
        edge((Service, "orders"), (Queue, "orders"), &[2, 2]),
        edge((Queue, "orders"), (Service, "orders"), &[2]),
        edge((Service, "orders"), (Service, "pay"), &[2]),
        edge((Service, "pay"), (Database, "redis"), &[2]),
        edge((Service, "pay"), (External, "psp"), &[2]),
    ]
}

async fn node_with(counts: FakeCounts) -> Node {
    Node::start(Fake {
        counts,
        ..Fake::default()
    })
    .await
}

async fn node_with_map(edges: Vec<MapEdge>, receipt: Receipt) -> Node {
    let map = MapAnswer {
        edges,
        is_cut: false,
        hints: Vec::new(),
        receipt,
    };
    node_with(FakeCounts {
        map,
        ..FakeCounts::default()
    })
    .await
}

fn statistics() -> StatisticsAnswer {
    let tally = tally(&[2, 2, 2, 1_024]);
    let busy = StepValues {
        calls: 4,
        errors: 1,
        p95_ms: tally.percentile_ms(95),
    };
    let series = StatisticsSeries {
        service: "pay".to_owned(),
        operation: None,
        kind: Some(SpanKind::Server),
        version: Some(String::new()),
        namespace: None,
        environment: None,
        tally,
        steps: vec![StepValues::default(), busy],
    };
    StatisticsAnswer {
        series: vec![series],
        step_minutes: Some(30),
        is_cut: true,
        hints: Vec::new(),
        receipt: receipt(),
    }
}

#[tokio::test]
async fn statistics_are_the_same_by_both_protocols() {
    let node = node_with(FakeCounts {
        statistics: statistics(),
        ..FakeCounts::default()
    })
    .await;
    let query = "service=pay&service=shop&kind=entry&kind=client&operation=charge&by=kind&by=version&step=30m&limit=7";
    let path = format!("{STATISTICS}?{query}&to={}&last=1h", START + 3_600);
    let answer = node.get(&path).await.json();
    let series = json!({
        "service": "pay", "kind": "server", "version": "", "calls": 4, "errors": 1,
        "meanMs": 257.5, "p50Ms": 1.834, "p95Ms": 939.0, "p99Ms": 939.0,
        "histogram": [{"upToMs": 2.0, "calls": 3}, {"upToMs": 1024.0, "calls": 1}],
        "steps": {"calls": [0, 4], "errors": [0, 1], "p95Ms": [null, 939.0]},
    });
    assert_eq!(answer["series"], json!([series]));
    assert_eq!(
        json!([answer["stepMs"], answer["isCut"]]),
        json!([1_800_000, true])
    );
    assert_eq!(answer["receipt"]["missing"][0]["reason"], "down");
    let asked = || node.fake.counts.statistics_request.lock().take().unwrap();
    let by_http = asked();
    assert_eq!((by_http.from, by_http.step_minutes), (at(START), Some(30)));
    let by = Grouping {
        operation: false,
        kind: true,
        version: true,
    };
    assert_eq!((by_http.by, by_http.limit), (by, 7));

    let mut parameters = StatisticsParameters::default();
    (parameters.from, parameters.to) = (Some(at(START)), Some(at(START + 3_600)));
    parameters.services = vec!["pay".to_owned(), "shop".to_owned()];
    parameters.kinds = vec![KindFilter::Entry, KindFilter::Kind(SpanKind::Client)];
    parameters.operation = Some("charge".to_owned());
    (parameters.by_kind, parameters.by_version) = (true, true);
    (parameters.step, parameters.limit) = (Some(Duration::from_secs(1_800)), Some(7));
    let found = client(&node).await.statistics(&parameters).await.unwrap();
    assert_eq!(serde_json::to_value(found).unwrap(), answer);
    assert_eq!(by_http.kinds, parameters.kinds);
    let mut by_grpc = asked();
    by_grpc.timeout_ms = by_http.timeout_ms;
    assert_eq!(by_grpc, by_http);
}

#[tokio::test]
async fn what_is_not_understood_is_refused_with_advice() {
    let node = Node::start(Fake::default()).await;
    for (path, advice) in [
        ("statistics?colour=red", "`colour` is not known"),
        ("statistics?by=colour", "version, namespace or environment"),
        ("statistics?kind=root", "one of entry, server"),
        ("statistics?step=90s", "whole minutes"),
        ("statistics?step=0", "whole minutes"),
        ("statistics?step=0m", "whole minutes"),
        ("statistics?limit=2001", "1 to 2000"),
        ("statistics?service=", "must not be empty"),
        ("map?service=a&service=b", "more than once"),
        ("map?by=version", "namespace or environment"),
        ("map?step=1m", "`step` is not known"),
        ("metrics?last=1h", "`last` is not known"),
    ] {
        let refused = node.get(&format!("/v1/services/{path}")).await;
        let has_advice = refused.text().contains(advice);
        assert!(refused.status == 400 && has_advice, "{path}: {refused:?}");
    }
}

#[tokio::test]
async fn a_service_may_have_the_name_of_a_route() {
    let node = Node::start(Fake::default()).await;
    for service in ["statistics", "map", "metrics"] {
        let answer = node
            .get(&format!("/v1/services/{service}/operations"))
            .await;
        assert_eq!(answer.json()["operations"][0]["name"], "a name");
    }
}

#[tokio::test]
async fn the_map_is_the_same_by_both_protocols() {
    let node = node_with_map(edges(), receipt()).await;
    let answer = node.get("/v1/services/map?service=pay").await.json();
    let nodes = answer["nodes"].as_array().unwrap().iter();
    let places = nodes.map(|it| json!([it["id"], it["type"], it["name"], it["column"], it["row"]]));
    let expected = json!([
        ["user", "user", "user", 0, 0],
        ["service:orders", "service", "orders", 1, 0],
        ["service:pay", "service", "pay", 2, 0],
        ["queue:orders", "queue", "orders", 2, 1],
        ["database:redis", "database", "redis", 3, 0],
        ["external:psp", "external", "psp", 3, 1],
    ]);
    assert_eq!(Value::from_iter(places), expected);
    let busiest = json!({
        "from": "user", "to": "service:orders", "calls": 3, "errors": 1, "p50Ms": 1.834, "p95Ms": 939.0, "p99Ms": 939.0,
    });
    assert_eq!(answer["edges"][0], busiest);
    let asked = || node.fake.counts.map_request.lock().take().unwrap().service;
    let mut parameters = MapParameters::default();
    parameters.service = asked();
    let found = client(&node).await.service_map(&parameters).await.unwrap();
    assert_eq!(serde_json::to_value(found).unwrap(), answer);
    assert_eq!(asked().as_deref(), Some("pay"));
}

/// Beside counts without ports, two services seemed to share a third host.
#[tokio::test]
async fn the_map_says_that_the_address_of_some_calls_is_unknown() {
    for (other, hints) in [("", 1), (":9443", 0)] {
        let mut counts = FakeCounts::default();
        for address in [":8443", other] {
            let mut edge = edge(
                (NodeType::Service, "pay"),
                (NodeType::External, "psp"),
                &[2],
            );
            edge.to.address = address.to_owned();
            counts.map.edges.push(edge);
        }
        let map = node_with(counts).await.get("/v1/services/map").await.json();
        let found = map["hints"].to_string();
        assert_eq!(found.matches("calls to psp").count(), hints, "{map}");
    }
}

#[tokio::test]
async fn namespaces_and_environments_are_the_same_by_both_protocols() {
    let mut counts = FakeCounts {
        statistics: statistics(),
        ..FakeCounts::default()
    };
    let mut edge = edge(
        (NodeType::Service, "pay"),
        (NodeType::External, "psp"),
        &[2],
    );
    let scope = (Some(String::new()), Some("test".to_owned()));
    let series = &mut counts.statistics.series[0];
    (series.namespace, series.environment) = scope.clone();
    (edge.from.namespace, edge.from.environment) = scope.clone();
    (edge.to.address, edge.of_caller) = (":8443".to_owned(), tally(&[1_024]));
    counts.map.edges.push(edge);
    counts.map.hints.push("sampled".to_owned());
    counts.statistics.hints.push("joined".to_owned());
    let node = node_with(counts).await;
    let scoping = Scoping {
        namespace: scope.0,
        environment: scope.1,
        by_namespace: true,
        by_environment: true,
    };
    let assert_asked = || {
        let counts = &node.fake.counts;
        assert_eq!(
            counts.statistics_request.lock().take().unwrap().scoping,
            scoping
        );
        assert_eq!(counts.map_request.lock().take().unwrap().scoping, scoping);
    };

    let query = "namespace=(none)&environment=test&by=namespace&by=environment";
    let rows = node.get(&format!("{STATISTICS}?{query}")).await.json();
    let map = node.get(&format!("/v1/services/map?{query}")).await.json();
    assert_asked();
    for (answer, place, expected) in [
        (&rows, "/series/0/namespace", json!("")),
        (&rows, "/series/0/environment", json!("test")),
        (&rows, "/hints/0", json!("joined")),
        (&map, "/nodes/0/id", json!("service:pay (test)")),
        (&map, "/nodes/0/environment", json!("test")),
        (&map, "/nodes/1/name", json!("psp")),
        (&map, "/nodes/1/address", json!(":8443")),
        (&map, "/edges/0/callerP50Ms", json!(939.0)),
        (&map, "/hints/0", json!("sampled")),
    ] {
        assert_eq!(answer.pointer(place), Some(&expected), "{place}");
    }

    let (mut of_rows, mut of_map) = (StatisticsParameters::default(), MapParameters::default());
    (of_rows.scoping, of_map.scoping) = (scoping.clone(), scoping.clone());
    let client = client(&node).await;
    assert_eq!(json!(client.statistics(&of_rows).await.unwrap()), rows);
    assert_eq!(json!(client.service_map(&of_map).await.unwrap()), map);
    assert_asked();
}

#[tokio::test]
async fn prometheus_gets_each_series_once() {
    let span = |operation: String| SpanTotal {
        service: "a\"b\\c\nd".to_owned(),
        operation,
        kind: SpanKind::Server,
        status: StatusCode::Error,
        tally: tally(&[2, 3, 20_000]),
    };
    // Enough series for several pieces of the stream.
    let spans = (0..100).map(|at| span(format!("GET /{at}"))).collect();
    let totals = ServiceTotals {
        spans,
        edges: edges(),
    };
    let node = node_with(FakeCounts {
        totals,
        ..FakeCounts::default()
    })
    .await;
    let answer = node.get("/v1/services/metrics").await;
    assert!(answer.header("content-type").contains("version=0.0.4"));
    let lines: Vec<&str> = answer.text().lines().collect();
    // Five merged edges have a line for each of two counters, and spans for one. A histogram has 26, and the four
    // edges from services have a second one.
    assert_eq!(lines.len(), 6 * 2 + 100 * 27 + 5 * 28 + 4 * 26);
    let span = r#"service="a\"b\\c\nd",span_name="GET /99",span_kind="SPAN_KIND_SERVER",status_code="STATUS_CODE_ERROR""#;
    let edge = |metric: &str, client: &str, server: &str, kind: &str, value: u8| {
        let labels = format!(r#"client="{client}",server="{server}",connection_type="{kind}""#);
        format!("traces_service_graph_request_{metric}{{{labels}}} {value}")
    };
    for line in [
        "# TYPE traces_spanmetrics_latency histogram".to_owned(),
        format!("traces_spanmetrics_calls_total{{{span}}} 3"),
        format!(r#"traces_spanmetrics_latency_bucket{{{span},le="0.002"}} 1"#),
        format!(r#"traces_spanmetrics_latency_bucket{{{span},le="16.384"}} 2"#),
        format!(r#"traces_spanmetrics_latency_bucket{{{span},le="32.768"}} 3"#),
        format!(r#"traces_spanmetrics_latency_bucket{{{span},le="134217.728"}} 3"#),
        format!(r#"traces_spanmetrics_latency_bucket{{{span},le="+Inf"}} 3"#),
        format!("traces_spanmetrics_latency_sum{{{span}}} 20.005000000"),
        format!("traces_spanmetrics_latency_count{{{span}}} 3"),
        edge("total", "orders", "orders", "messaging_system", 3),
        edge("failed_total", "user", "orders", "virtual_node", 1),
        edge("failed_total", "orders", "pay", "", 0),
        edge("total", "pay", "psp", "virtual_node", 1),
        edge("server_seconds_count", "pay", "redis", "database", 1),
    ] {
        assert!(lines.contains(&line.as_str()), "{line}");
    }
}

#[tokio::test]
async fn jaeger_gets_bare_names_in_its_envelope() {
    let node = node_with_map(edges(), Receipt::empty(at(0), at(60))).await;
    let path = format!("{DEPENDENCIES}?endTs={START}000&lookback=60000");
    let data = json!([
        {"parent": "orders", "child": "orders", "callCount": 3},
        {"parent": "orders", "child": "pay", "callCount": 1},
        {"parent": "pay", "child": "psp", "callCount": 1},
        {"parent": "pay", "child": "redis", "callCount": 1},
    ]);
    let expected = json!({"data": data, "total": 4, "limit": 0, "offset": 0, "errors": null});
    assert_eq!(node.get(&path).await.json(), expected);
    let asked = node.fake.counts.map_request.lock().take().unwrap();
    assert_eq!((asked.from, asked.to), (at(START - 60), at(START)));
    for query in ["endTs=1699999200000000", "lookback=1h", "lookback=0"] {
        let refused = node.get(&format!("{DEPENDENCIES}?{query}")).await;
        assert_eq!(refused.status, 400, "{query}");
        assert_eq!(refused.json()["errors"][0]["code"], 400, "{query}");
    }
}

#[tokio::test]
async fn jaeger_is_told_of_missing_counts() {
    for (edges, status) in [(edges(), 200), (Vec::new(), 503)] {
        let answer = node_with_map(edges, receipt()).await;
        let answer = answer.get(DEPENDENCIES).await;
        let (body, has_data) = (answer.json(), status == 200);
        assert_eq!(
            (answer.status.as_u16(), body["data"].is_array()),
            (status, has_data)
        );
        assert_eq!(body["errors"].is_null(), has_data);
        let place = if has_data {
            "/warnings/0"
        } else {
            "/errors/0/msg"
        };
        let message = body.pointer(place).unwrap().as_str().unwrap();
        assert!(message.ends_with("(node 7: down)"), "{message}");
    }
}

#[tokio::test]
async fn traceql_metrics_point_to_statistics_where_there_are_some() {
    let node = crate::queries::shop().await;
    for route in ["query", "query_range"] {
        for (by, is_counted) in [("name", true), ("span.region", false)] {
            let path = format!("/api/metrics/{route}?q=%7B%7D%7Crate()by({by})");
            let answer = node.get(&path).await.json();
            let message = answer["message"].as_str().unwrap();
            assert_eq!(message.contains(STATISTICS), is_counted, "{message}");
        }
    }
}
