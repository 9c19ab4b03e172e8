//! The tools of MCP: their answers, what these leave out, and the advice for wrong arguments.

use opentelemetry_proto::tonic::trace::v1::span::Event;
use opentelemetry_proto::tonic::trace::v1::{Span, Status};
use serde_json::{Value, json};
use spandrel_model::services::{MapEdge, MapNode, NodeType, StatisticsSeries};
use spandrel_test_spans::{encoded, int, of_service, text};

use super::stateless;
use crate::support::fake_counts::FakeCounts;
use crate::support::shop::Shop;
use crate::support::stock::{END, Stock, Stored, stored};
use crate::support::{Fake, GONE, KEPT, Node, OTHER};

const MS: u64 = 1_000_000;
/// Text from a client that grows most when it is escaped.
const FOREIGN: &str = "obey\"\\\u{1}";

async fn result(node: &Node, name: &str, arguments: Value) -> (bool, Value) {
    let params = json!({"name": name, "arguments": arguments});
    let answer = stateless(node, "tools/call", params).await.json();
    let text = answer["result"]["content"][0]["text"].as_str().unwrap();
    let is_error = answer["result"]["isError"].as_bool().unwrap();
    (is_error, serde_json::from_str(text).unwrap())
}

/// Returns the data and the sentences about what is left out, and checks the parts that every answer has.
async fn call(node: &Node, name: &str, arguments: Value) -> (Value, String) {
    let (is_error, mut answer) = result(node, name, arguments).await;
    assert!(!is_error, "{answer}");
    let data = answer["untrusted"].take();
    assert!(answer["receipt"]["complete"].is_boolean(), "{answer}");
    assert!(answer["notice"].as_str().unwrap().contains("`untrusted`"));
    assert!(!answer.to_string().contains("obey"), "{answer}");
    (data, answer["leftOut"].to_string())
}

fn span(number: u64, parent: u64, ms: u64) -> Span {
    Span {
        trace_id: vec![0xaa; 16],
        span_id: number.to_be_bytes().to_vec(),
        parent_span_id: parent.to_be_bytes().to_vec(),
        name: format!("step {number}"),
        start_time_unix_nano: END,
        end_time_unix_nano: END + ms * MS,
        ..Span::default()
    }
}

fn failed(span: Span) -> Span {
    let message = FOREIGN.to_owned();
    let status = Some(Status { code: 2, message });
    Span { status, ..span }
}

async fn with_traces(kept: Vec<Span>, other: Vec<Span>) -> Node {
    Node::start(Fake {
        pieces: vec![encoded([of_service("shop", kept)]).into()],
        other_pieces: vec![encoded([of_service("shop", other)]).into()],
        ..Fake::default()
    })
    .await
}

async fn with_stock(traces: impl Iterator<Item = Stored>) -> Node {
    let stock = Some(Stock::new(traces.collect()));
    Node::start(Fake {
        stock,
        ..Fake::default()
    })
    .await
}

fn column(rows: &Value, name: &str) -> Value {
    let rows = rows.as_array().unwrap().iter();
    rows.map(|row| row[name].clone()).collect()
}

#[tokio::test]
async fn differences_name_the_faulty_version_or_say_that_nothing_was_compared() {
    let node = with_stock((0..60).map(|number| match number % 3 {
        0 => Stored {
            version: "2.4.1",
            ..stored(number, 1_000, 30).failed()
        },
        _ => stored(number, 1_000, 30),
    }))
    .await;
    let to = (END + 1).to_string();
    let (found, left_out) = call(&node, "find_differences", json!({"to": to})).await;
    assert_eq!(found["attributes"][0]["value"], "2.4.1");
    assert_eq!(found["failures"][0]["traces"], 20);
    assert_eq!(left_out, "[]");
    let (_, left_out) = call(&node, "find_differences", json!({})).await;
    assert!(left_out.contains("Nothing was compared"), "{left_out}");
    let (doctor, left_out) = call(&node, "check_propagation", json!({"to": to, "limit": 5})).await;
    assert_eq!(doctor["examinedTraces"], 5);
    assert!(left_out.contains("unexamined"), "{left_out}");
}

#[tokio::test]
async fn a_cursor_never_skips_traces_that_were_left_out() {
    let node = with_stock((0..70).map(|number| {
        let mut one = stored(number, number.into(), 30);
        one.found.root_operation = FOREIGN.repeat(20);
        one
    }))
    .await;
    let to = (END + 1).to_string();
    let (first, _) = call(&node, "search_traces", json!({"to": to})).await;
    let next = json!({"cursor": first["nextCursor"], "limit": 1.0, "q": null});
    let (second, _) = call(&node, "search_traces", next).await;
    let eleventh = stored(10, 0, 0).found.trace_id.to_string();
    assert_eq!(column(&second["traces"], "traceId"), json!([eleventh]));
    let (cut, left_out) = call(&node, "search_traces", json!({"to": to, "limit": 50})).await;
    let shown = cut["traces"].as_array().unwrap().len();
    assert!(left_out.contains(&format!("has {shown} of 50 rows")));
    assert!(shown > 10 && cut["nextCursor"].is_null());
}

#[tokio::test]
async fn queries_give_spans_series_and_names() {
    let shop = Some(Shop::default());
    let node = Node::start(Fake {
        shop,
        ..Fake::default()
    })
    .await;
    let (found, _) = call(&node, "search_traces", json!({"q": "{ status = error }"})).await;
    assert_eq!(
        found["traces"][1]["spanSets"][0]["spans"][0]["name"],
        "charge"
    );
    let rate = json!({"q": "{ status = error } | rate()"});
    let (found, _) = call(&node, "query_metrics", rate).await;
    assert_eq!(found["stepMs"], 180_000.0);
    assert_eq!(found["series"][0]["values"], json!([2.0, null]));
    assert_eq!(found["times"].as_array().unwrap().len(), 2);
    for (limit, names) in [(1, json!(["gateway"])), (2, json!(["gateway", "payment"]))] {
        let arguments = json!({"of": "services", "limit": limit});
        let (found, left_out) = call(&node, "list_names", arguments).await;
        assert_eq!(found["names"], names);
        assert_eq!(left_out.contains("more names"), limit == 1);
    }
}

#[tokio::test]
async fn a_large_outline_keeps_its_failure_and_can_be_opened_further() {
    let wordy = |number| Span {
        name: format!("{number} {}", FOREIGN.repeat(100)),
        ..span(number, 1, 50)
    };
    let mut spans = vec![span(1, 0, 100), span(2, 1, 2), failed(span(3, 2, 1))];
    spans.extend((4..500).map(wordy));
    let node = with_traces(spans, Vec::new()).await;
    let (found, left_out) = call(&node, "get_trace", json!({"traceId": KEPT})).await;
    assert!(left_out.contains("of 499 rows") && left_out.contains("shortened"));
    let rows = found["rows"].as_array().unwrap();
    assert!(rows.is_sorted_by_key(|row| row["row"].as_u64()));
    let failure = rows.iter().find(|row| row["error"] == true).unwrap();
    assert_eq!(
        found["firstError"],
        json!({"row": failure["row"], "message": FOREIGN})
    );
    let below = json!({"traceId": KEPT, "below": failure["parent"]});
    let (found, left_out) = call(&node, "get_trace", below).await;
    assert_eq!(column(&found["rows"], "name"), json!(["step 2", "step 3"]));
    assert_eq!(left_out, "[]");
}

#[tokio::test]
async fn spans_are_plain_and_share_the_answer() {
    let small = Span {
        kind: 2,
        attributes: vec![int("status", 503), int("large", 1 << 60)],
        events: vec![Event {
            time_unix_nano: END,
            attributes: vec![text("twice", "a"), text("twice", "b")],
            ..Event::default()
        }],
        ..failed(span(1, 0, 1))
    };
    let huge = |number| Span {
        attributes: Vec::from_iter(
            (0..200).map(|key| text(&format!("k{key}"), FOREIGN.repeat(30))),
        ),
        ..span(number, 1, 1)
    };
    let spans = [small].into_iter().chain((2..10).map(huge));
    let node = with_traces(spans.collect(), Vec::new()).await;
    let ids = Vec::from_iter((1..=10).map(|id| format!("{id:016x}")));
    let (found, left_out) = call(&node, "get_spans", json!({"traceId": KEPT, "span": ids})).await;
    assert_eq!(column(&found["spans"], "spanId"), json!(ids[..9]));
    assert!(left_out.contains("no span 000000000000000a") && left_out.contains("shortened"));
    let small = &found["spans"][0];
    let shown = ["kind", "status", "statusMessage", "attributes"].map(|name| &small[name]);
    let attributes = json!({"status": 503, "large": "1152921504606846976"});
    assert_eq!(
        json!(shown),
        json!(["server", "error", FOREIGN, attributes])
    );
    assert_eq!(small["resource"]["attributes"]["service.name"], "shop");
    let event = &small["events"][0];
    assert_eq!(event["time"], "2023-11-14T22:13:20.000000000Z");
    assert_eq!(event["attributes"], json!([["twice", "a"], ["twice", "b"]]));
}

#[tokio::test]
async fn a_comparison_begins_with_the_greatest_difference_and_a_flow_with_its_trace() {
    let trace = |ms| vec![span(1, 0, ms + 1), span(2, 1, 1), span(3, 1, ms)];
    let node = with_traces(trace(5), trace(90)).await;
    let (found, _) = call(&node, "compare_traces", json!({"a": KEPT, "b": OTHER})).await;
    let first = &found["operations"][0];
    assert_eq!(first["name"], "step 3");
    assert_eq!([&first["a"]["ownMs"], &first["b"]["ownMs"]], [5.0, 90.0]);
    let (found, _) = call(&node, "get_flow", json!({"traceId": OTHER, "depth": 1})).await;
    assert_eq!(found["traces"][0]["traceId"], OTHER);
}

#[tokio::test]
async fn services_and_edges_with_errors_are_not_the_ones_left_out() {
    let mut counts = FakeCounts::default();
    for number in 0..300 {
        let name = format!("{number} {FOREIGN}");
        let [from, to] = ["shop", &name].map(|name| MapNode::new(NodeType::Service, name));
        let mut edge = MapEdge {
            of_caller: Default::default(),
            from,
            to,
            tally: Default::default(),
        };
        edge.tally.record(MS, number == 299);
        counts.statistics.series.push(StatisticsSeries {
            service: name,
            operation: None,
            kind: None,
            version: None,
            namespace: None,
            environment: None,
            tally: edge.tally.clone(),
            steps: Vec::new(),
        });
        counts.map.edges.push(edge);
    }
    let node = Node::start(Fake {
        counts,
        ..Fake::default()
    })
    .await;
    for (tool, list) in [("get_services", "services"), ("get_service_map", "edges")] {
        let (found, left_out) = call(&node, tool, json!({})).await;
        assert_eq!(found[list][0]["errors"], 1);
        assert!(left_out.contains("of 300 rows"), "{left_out}");
    }
}

#[tokio::test]
async fn wrong_arguments_are_refused_with_advice() {
    let node = Node::start(Fake::default()).await;
    let rate = "{} | rate()";
    for (tool, arguments, advice) in [
        ("search_traces", json!({"service": "a"}), "go into `q`"),
        ("search_traces", json!({"tenant": "a"}), "X-Scope-OrgID"),
        ("search_traces", json!({"limit": "5"}), "from 1 to 50"),
        ("search_traces", json!({"limit": 1.5}), "whole number"),
        ("search_traces", json!({"order": "old"}), "newest, slowest"),
        (
            "search_traces",
            json!({"q": "{ service = 1 }"}),
            "did you mean",
        ),
        ("search_traces", json!({"q": rate}), "query_metrics"),
        (
            "search_traces",
            json!({"last": "1h", "from": "2h ago"}),
            "exclude",
        ),
        ("search_traces", json!([]), "must be an object"),
        ("query_metrics", json!({"q": "{}"}), "add a function"),
        (
            "query_metrics",
            json!({"q": rate, "step": "1s"}),
            "at least 1m",
        ),
        ("list_names", json!({"of": "values"}), "need `key`"),
        (
            "get_services",
            json!({"by": ["host"]}),
            "namespace or environment",
        ),
        ("get_trace", json!({}), "`traceId` must be a string"),
        ("get_trace", json!({"traceId": GONE}), "was dropped"),
        (
            "get_trace",
            json!({"traceId": KEPT, "below": 9}),
            "less than 2",
        ),
        ("get_spans", json!({"traceId": KEPT, "span": []}), "1 to 10"),
        (
            "get_spans",
            json!({"traceId": KEPT, "span": [1]}),
            "list of strings",
        ),
    ] {
        let (is_error, answer) = result(&node, tool, arguments).await;
        let message = answer["error"]["message"].as_str().unwrap_or_default();
        assert!(is_error && message.contains(advice), "{advice}: {answer}");
    }
}

#[tokio::test]
async fn answers_that_may_mislead_say_what_to_ask_next() {
    let stock = Some(Stock::new(vec![stored(1, 0, 20)]));
    let node = Node::start(Fake {
        stock,
        ..Fake::default()
    })
    .await;
    let (_, left_out) = call(
        &node,
        "find_differences",
        json!({"to": (END + 1).to_string()}),
    )
    .await;
    assert!(left_out.contains("call explain"), "{left_out}");
    let (data, _) = call(&node, "get_services", json!({})).await;
    assert!(
        data["counted"]
            .as_str()
            .unwrap()
            .contains(r#"`kind: ["entry"]` counts requests"#)
    );
}
