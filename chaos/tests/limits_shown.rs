//! Traces at and beyond the limits, in every view of a real node: while they are live, and from pages after a restart.

use std::time::{SystemTime, UNIX_EPOCH};

use opentelemetry_proto::tonic::trace::v1::span::Event;
use opentelemetry_proto::tonic::trace::v1::{Span, Status};
use prost::Message;
use serde_json::{Value as Json, json};
use spandrel_chaos::http;
use spandrel_chaos::node_process::NodeProcess;
use spandrel_test_spans::{encoded, text, without_resource};
use tokio::process::Command;

/// Keeps every trace of the test at once.
const POLICY: &str = "
policies:
  - {name: all, type: always_sample}
";
const LIMITS: &str = "tiers: {default: {trace_spans: 100, trace_bytes: 200kB}}";
const SECOND: u64 = 1_000_000_000;

/// The traces of the test.
const MANY_SPANS: u8 = 1;
const MANY_BYTES: u8 = 2;
const JUST_FULL: u8 = 3;
const AHEAD: u8 = 4;
const CONVERSATION: u8 = 5;

fn id(trace: u8) -> String {
    format!("{trace:02x}").repeat(16)
}

/// A span that began five seconds ago and took one.
fn span(trace: u8, number: u8) -> Span {
    let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap();
    let start = (now.as_secs() - 5) * SECOND;
    Span {
        trace_id: vec![trace; 16],
        span_id: vec![number; 8],
        parent_span_id: if number == 1 { vec![] } else { vec![1; 8] },
        name: format!("step {number}"),
        start_time_unix_nano: start,
        end_time_unix_nano: start + SECOND,
        ..Span::default()
    }
}

/// Returns the number of rejected spans.
async fn send(node: &NodeProcess, spans: impl IntoIterator<Item = Span>) -> u64 {
    let request = encoded([without_resource(spans)]);
    let exporter = node.exporter().await.unwrap();
    let reply = exporter.export(request.into()).await.unwrap();
    reply.rejected_spans
}

async fn get(node: &NodeProcess, path: &str) -> Json {
    let answer = http::get(node.ports().http, path, "application/json").await;
    let answer = answer.unwrap();
    assert_eq!(answer.status, 200, "{path}: {}", answer.text());
    serde_json::from_slice(&answer.body).unwrap()
}

/// The traces that a search finds.
async fn found(node: &NodeProcess, query: &str) -> Vec<Json> {
    let answer = get(node, &format!("/v1/traces/search?{query}")).await;
    answer["traces"].as_array().unwrap().clone()
}

/// What `spandrel query trace` prints.
async fn drawn(node: &NodeProcess, trace: u8) -> String {
    let addr = format!("http://{}", node.ports().http);
    let mut command = Command::new(node.binary());
    command.args(["query", "trace", &id(trace), "--addr", &addr]);
    String::from_utf8(command.output().await.unwrap().stdout).unwrap()
}

async fn send_traces(node: &NodeProcess) {
    for trace in [MANY_SPANS, JUST_FULL] {
        assert_eq!(send(node, (1..=100).map(|n| span(trace, n))).await, 0);
    }
    let large = (1..=4).map(|number| Span {
        attributes: vec![text("body", "x".repeat(60_000))],
        ..span(MANY_BYTES, number)
    });
    assert_eq!(send(node, large).await, 0);
    let ahead = Span {
        end_time_unix_nano: u64::from(u32::MAX) * SECOND,
        ..span(AHEAD, 2)
    };
    assert_eq!(send(node, [span(AHEAD, 1), ahead]).await, 0);
    // With its events, the second span has more fields than a page stores as columns.
    let chats = [(1, 0), (2, 100)].map(|(number, events)| Span {
        attributes: (0..1_000)
            .map(|turn| text(&format!("turn.{turn}"), format!("{number}-{turn}")))
            .collect(),
        events: vec![Event::default(); events],
        ..span(CONVERSATION, number)
    });
    assert_eq!(send(node, chats).await, 0);

    // A shard counts the spans of a trace before it answers a query for it.
    for trace in [MANY_SPANS, MANY_BYTES] {
        get(node, &format!("/v1/traces/{}", id(trace))).await;
    }
    let later = [span(MANY_SPANS, 101), span(MANY_SPANS, 102)];
    assert_eq!(send(node, later).await, 2);
    let later = [span(MANY_SPANS, 103), span(MANY_BYTES, 5)];
    assert_eq!(send(node, later).await, 2);
}

/// A trace that a limit had cut looked whole in every view.
async fn check_cut(node: &NodeProcess, trace: u8, limit: Option<&str>, spans: usize) {
    let id = id(trace);
    let cut_by = limit.map_or(Json::Null, |limit| json!([limit]));
    let native = get(node, &format!("/v1/traces/{id}")).await;
    assert_eq!(
        (&native["cutBy"], &native["complete"]),
        (&cut_by, &json!(true))
    );
    let outline = get(node, &format!("/v1/traces/{id}/outline")).await;
    assert_eq!(
        (&outline["cutBy"], &outline["spanCount"]),
        (&cut_by, &json!(spans))
    );
    let compared = get(node, &format!("/v1/traces/compare?a={id}&b={id}")).await;
    assert_eq!(compared["b"]["cutBy"], cut_by);

    let reply = node.client().await.unwrap().trace(&id).await.unwrap();
    assert_eq!(reply.head.cut_by, Vec::from_iter(limit));
    let document: Json = serde_json::from_str(&reply.json()).unwrap();
    assert_eq!(document["cutBy"], cut_by);
    let drawn = drawn(node, trace).await;
    let line = drawn.lines().find_map(|line| line.strip_prefix("cut by "));
    assert_eq!(
        line.and_then(|line| line.split(':').next()),
        limit,
        "{drawn}"
    );

    let results = found(node, "").await;
    let result = results.iter().find(|result| result["traceId"] == id);
    assert_eq!(result.unwrap()["cutBy"], cut_by);
    let (client, all) = (node.client().await.unwrap(), Default::default());
    let results = client.search(&all).await.unwrap().traces;
    let result = results.iter().find(|result| result.trace_id == id);
    assert_eq!(result.unwrap().cut_by, Vec::from_iter(limit));

    let path = format!("/api/v2/traces/{id}");
    let tempo = get(node, &path).await;
    assert_eq!(tempo["status"], limit.map_or("COMPLETE", |_| "PARTIAL"));
    let binary = http::get(node.ports().http, &path, "application/protobuf").await;
    let end = TempoEnd::decode(binary.unwrap().body.as_slice()).unwrap();
    assert_eq!(end.status, i32::from(limit.is_some()));
    assert_eq!(tempo["message"], end.message);
    if let Some(limit) = limit {
        assert!(end.message.contains(limit), "{}", end.message);
        let found = found(node, &format!("tag=spandrel.cut={limit}")).await;
        assert_eq!((found.len(), &found[0]["traceId"]), (1, &json!(id)));
    }
}

/// The last fields of Tempo's `TraceByIDResponse`.
#[derive(Clone, PartialEq, Message)]
struct TempoEnd {
    #[prost(int32, tag = "3")]
    status: i32,
    #[prost(string, tag = "4")]
    message: String,
}

/// A span that ended in 2106 was drawn with a length of 693,539 hours, while a search said seconds.
async fn check_time_ahead(node: &NodeProcess) {
    let id = id(AHEAD);
    let traces = found(node, "").await;
    let result = traces.iter().find(|trace| trace["traceId"] == id).unwrap();
    let outline = get(node, &format!("/v1/traces/{id}/outline")).await;
    let nanos = outline["durationNanos"].as_f64().unwrap();
    let searched_ms = result["durationMs"].as_f64().unwrap();
    assert!((nanos / 1e6 - searched_ms).abs() < 0.01, "{nanos} {result}");
    assert_eq!(
        (&outline["startTime"], &outline["spansAhead"]),
        (&result["startTime"], &json!(1))
    );
    let compared = get(node, &format!("/v1/traces/compare?a={id}&b={id}")).await;
    assert_eq!(compared["a"]["durationNanos"], outline["durationNanos"]);
    let took =
        spandrel_api::time::format_duration(outline["durationNanos"].as_i64().unwrap().into());
    let drawn = drawn(node, AHEAD).await;
    let head = format!("{took} (request 1.00 s)  2 spans");
    assert!(drawn.contains(&head), "{drawn}");
    assert!(drawn.contains("its time 2106-02-07"), "{drawn}");
}

/// A conversation with a language model lost its attributes after the 128th.
async fn check_conversation(node: &NodeProcess) {
    for number in [1, 2] {
        let found = found(node, &format!("tag=turn.999={number}-999")).await;
        assert_eq!(
            (found.len(), &found[0]["traceId"]),
            (1, &json!(id(CONVERSATION)))
        );
    }
}

#[tokio::test]
async fn all_views_agree_on_traces_at_the_limits() {
    let _turn = crate::turn::beside_others().await;
    let node = NodeProcess::start(&["--memory=368MiB"], Some(POLICY));
    let mut node = node.await.unwrap();
    let client = node.client().await.unwrap();
    client.apply_limits(LIMITS.to_owned(), false).await.unwrap();
    send_traces(&node).await;

    for is_stored in [false, true] {
        if is_stored {
            client.flush().await.unwrap();
            node.stop().await.unwrap();
            node.restart().await.unwrap();
        }
        // Each cut trace has one placeholder, however many requests were rejected.
        check_cut(&node, MANY_SPANS, Some("trace_spans"), 101).await;
        check_cut(&node, MANY_BYTES, Some("trace_bytes"), 5).await;
        check_cut(&node, JUST_FULL, None, 100).await;
        check_time_ahead(&node).await;
        check_conversation(&node).await;
    }
}

/// Checks the trace of a root, a failed step 2, and its 200 children. That step has been rejected once.
async fn check_rejected_parent(node: &NodeProcess, has_arrived: bool) {
    let (id, arrived) = (id(MANY_SPANS), u32::from(has_arrived));
    let asked = |query: &str| String::from_iter(query.bytes().map(|byte| format!("%{byte:02x}")));
    for (spans, expected) in [
        ("{ name = `step 1` } >> { name != `step 2` }", 200),
        ("{ name = `step 1` } >> {}", 200 + arrived),
        ("{ name = `step 1` } !>> { name != `step 1` }", 0),
        ("{ status = error } > {}", 200),
        ("{ contains(`Spans`) }", 0),
        ("{ status = error && span.job = nil } > {}", 0),
        ("{ span.job = `sync` } > {}", 200 * arrived),
        (
            "{ span.job = `sync` } > { span.spandrel.cut = nil }",
            200 * arrived,
        ),
        ("{ span.spandrel.cut != nil } > {}", 200 - 200 * arrived),
        ("{ name = `step 1` && span:childCount = 1 }", 1),
    ] {
        let query = asked(&format!("{spans} | count_over_time()"));
        let answer = get(node, &format!("/v1/query/series?instant=true&q={query}")).await;
        let counted = &answer["series"][0]["samples"][0]["value"];
        assert_eq!(
            counted.as_f64().unwrap_or(0.0),
            f64::from(expected),
            "{spans}: {answer}"
        );
        let found = found(node, &format!("q={}", asked(spans))).await;
        assert_eq!(found.len(), usize::from(expected > 0), "{spans}");
    }
    let cut = asked("{ span.spandrel.cut != nil }");
    let times = "query.startTimeMin=2020-01-01T00:00:00Z&query.startTimeMax=2100-01-01T00:00:00Z";
    for (path, place, errors) in [
        ("/v1/traces/search".to_owned(), "/traces/0", "errorCount"),
        (format!("/v1/traces/{id}/outline"), "", "errorCount"),
        (
            format!("/v1/traces/compare?a={id}&b={id}"),
            "/a",
            "errorCount",
        ),
        (
            format!("/api/search?q={cut}"),
            "/traces/0/serviceStats/unknown_service",
            "errorCount",
        ),
        (
            format!("/jaeger/api/v3/trace-summaries?{times}"),
            "/summaries/0",
            "errorSpanCount",
        ),
    ] {
        let answer = get(node, &path).await;
        let counts = answer
            .pointer(place)
            .map(|it| (&it["spanCount"], &it[errors]));
        assert_eq!(counts, Some((&json!(202), &json!(1))), "{path}");
    }
    let flow = get(node, &format!("/v1/traces/{id}/flow")).await;
    assert_eq!(flow["traces"][0]["errorCount"], 1);
    assert!(flow["receipt"].to_string().contains("trace_spans"));
    assert_eq!(found(node, "value=trace_spans").await.len(), 1);
    assert!(drawn(node, MANY_SPANS).await.contains("  202 spans"));
    let jaeger = &get(node, &format!("/jaeger/api/traces/{id}")).await["data"][0];
    assert_eq!(jaeger["spans"].as_array().unwrap().len(), 202);
    assert!(jaeger.to_string().contains("the limit trace_spans"));
    check_cut(node, MANY_SPANS, Some("trace_spans"), 202).await;
}

#[tokio::test]
async fn a_placeholder_stands_for_its_span_in_all_views_until_that_arrives() {
    let _turn = crate::turn::beside_others().await;
    let node = NodeProcess::start(&["--memory=368MiB"], Some(POLICY));
    let node = node.await.unwrap();
    let client = node.client().await.unwrap();
    client.apply_limits(LIMITS.to_owned(), false).await.unwrap();
    let children = (3..=202).map(|number| Span {
        parent_span_id: vec![2; 8],
        ..span(MANY_SPANS, number)
    });
    assert_eq!(send(&node, children.chain([span(MANY_SPANS, 1)])).await, 0);
    get(&node, &format!("/v1/traces/{}", id(MANY_SPANS))).await;
    let parent = Span {
        attributes: vec![text("job", "sync")],
        status: Some(Status {
            code: 2,
            ..Status::default()
        }),
        ..span(MANY_SPANS, 2)
    };
    assert_eq!(send(&node, [parent.clone()]).await, 1);
    check_rejected_parent(&node, false).await;

    let raised = LIMITS.replace("100", "1000");
    client.apply_limits(raised, false).await.unwrap();
    assert_eq!(send(&node, [parent]).await, 0);
    check_rejected_parent(&node, true).await;
    client.flush().await.unwrap();
    check_rejected_parent(&node, true).await;
}
