//! Writes the totals of a tenant in Prometheus' text format, under the names that Grafana's service graph reads.

use std::collections::BTreeMap;
use std::iter::once;

use std::sync::Arc;

use spandrel_model::services::{CallCounts, MapEdge, NodeType, ServiceTotals, SpanTotal};

/// The ends of the buckets, as powers of two milliseconds: from 0.002 seconds to 37 hours. Each is a series in Prometheus,
/// so they are further apart after 9 minutes.
const BUCKET_EXPONENTS: [u8; 23] = [
    1, 2, 3, 4, 5, 6, 7, 8, 9, 10, 11, 12, 13, 14, 15, 16, 17, 18, 19, 21, 23, 25, 27,
];
const NANOS_PER_SECOND: u128 = 1_000_000_000;

/// A metric, and the function that writes the lines of one series from the metric's name and the labels.
#[derive(Clone, Copy)]
struct Metric {
    name: &'static str,
    kind: &'static str,
    help: &'static str,
    lines: fn(&str, &str, &CallCounts) -> String,
}

const OF_SPANS: &[Metric] = &[
    Metric {
        name: "traces_spanmetrics_calls_total",
        kind: "counter",
        help: "Spans that this node has counted before sampling",
        lines: calls,
    },
    Metric {
        name: "traces_spanmetrics_latency",
        kind: "histogram",
        help: "Durations of these spans in seconds",
        lines: histogram,
    },
];

const OF_EDGES: &[Metric] = &[
    Metric {
        name: "traces_service_graph_request_total",
        kind: "counter",
        help: "Calls from a client to a server that this node has counted before sampling",
        lines: calls,
    },
    Metric {
        name: "traces_service_graph_request_failed_total",
        kind: "counter",
        help: "Calls that failed",
        lines: errors,
    },
    Metric {
        name: "traces_service_graph_request_server_seconds",
        kind: "histogram",
        help: "Durations of the calls",
        lines: histogram,
    },
];

const OF_CALLERS: &[Metric] = &[Metric {
    name: "traces_service_graph_request_client_seconds",
    kind: "histogram",
    help: "Durations of the calls as their callers saw them",
    lines: histogram,
}];

/// The text, one series at a time: 10,000 of them take some 30 MB.
pub(super) fn text(totals: ServiceTotals) -> impl Iterator<Item = String> + Send {
    let spans = totals.spans.into_iter();
    let spans = merged(spans.map(|total| (span_labels(&total), total.tally)));
    let calls = totals
        .edges
        .iter()
        .filter(|edge| edge.from.node_type == NodeType::Service);
    let calls = merged(calls.map(|edge| (edge_labels(edge), edge.of_caller.clone())));
    let edges = totals.edges.into_iter();
    let edges = merged(edges.map(|edge| (edge_labels(&edge), edge.tally)));
    metrics(OF_SPANS, spans)
        .chain(metrics(OF_EDGES, edges))
        .chain(metrics(OF_CALLERS, calls))
}

/// Adds up series with equal labels, of which Prometheus would keep only one. Labels have bare names, and a queue may
/// have the name of a service.
fn merged(series: impl Iterator<Item = (String, CallCounts)>) -> Arc<[(String, CallCounts)]> {
    let mut sums: BTreeMap<String, CallCounts> = BTreeMap::new();
    for (labels, tally) in series {
        sums.entry(labels).or_default().add(&tally);
    }
    sums.into_iter().collect()
}

fn metrics(
    metrics: &'static [Metric],
    series: Arc<[(String, CallCounts)]>,
) -> impl Iterator<Item = String> + Send {
    metrics.iter().flat_map(move |metric| {
        let (name, series) = (metric.name, Arc::clone(&series));
        let head = format!(
            "# HELP {name} {}\n# TYPE {name} {}\n",
            metric.help, metric.kind
        );
        let lines = (0..series.len()).map(move |at| {
            let (labels, tally) = &series[at];
            (metric.lines)(name, labels, tally)
        });
        once(head).chain(lines)
    })
}

fn span_labels(total: &SpanTotal) -> String {
    format!(
        r#"service="{}",span_name="{}",span_kind="SPAN_KIND_{}",status_code="STATUS_CODE_{}""#,
        escaped(&total.service),
        escaped(&total.operation),
        total.kind.as_str().to_ascii_uppercase(),
        total.status.as_str().to_ascii_uppercase(),
    )
}

fn edge_labels(edge: &MapEdge) -> String {
    let connection = match (edge.from.node_type, edge.to.node_type) {
        (NodeType::Service, NodeType::Service) => "",
        (NodeType::Queue, _) | (_, NodeType::Queue) => "messaging_system",
        (_, NodeType::Database) => "database",
        _ => "virtual_node",
    };
    let (client, server) = (escaped(&edge.from.name), escaped(&edge.to.name));
    format!(r#"client="{client}",server="{server}",connection_type="{connection}""#)
}

/// The value of a label. The format knows only these three escapes, and takes every other character as it is.
fn escaped(value: &str) -> String {
    let value = value.replace('\\', r"\\");
    value.replace('"', r#"\""#).replace('\n', r"\n")
}

fn calls(name: &str, labels: &str, tally: &CallCounts) -> String {
    format!("{name}{{{labels}}} {}\n", tally.calls())
}

/// Written for 0 too: `rate` does not see the first error of a series that begins with it.
fn errors(name: &str, labels: &str, tally: &CallCounts) -> String {
    format!("{name}{{{labels}}} {}\n", tally.errors())
}

fn histogram(name: &str, labels: &str, tally: &CallCounts) -> String {
    let bucket =
        |end: &str, calls: u64| format!("{name}_bucket{{{labels},le=\"{end}\"}} {calls}\n");
    let mut lines = String::new();
    for exponent in BUCKET_EXPONENTS {
        let ms = 1_u32 << exponent;
        let end = format!("{}.{:03}", ms / 1_000, ms % 1_000);
        lines += &bucket(&end, tally.calls_up_to(exponent));
    }
    lines += &bucket("+Inf", tally.calls());
    let (seconds, nanos) = (
        tally.nanos() / NANOS_PER_SECOND,
        tally.nanos() % NANOS_PER_SECOND,
    );
    lines += &format!("{name}_sum{{{labels}}} {seconds}.{nanos:09}\n");
    lines + &format!("{name}_count{{{labels}}} {}\n", tally.calls())
}
