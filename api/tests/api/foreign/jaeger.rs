//! Jaeger's query API. `services.rs` has its dependencies.

use std::ops::ControlFlow;

use bytes::Bytes;
use http::Request;
use opentelemetry_proto::tonic::common::v1::any_value::Value as Any;
use opentelemetry_proto::tonic::common::v1::{AnyValue, ArrayValue, InstrumentationScope};
use opentelemetry_proto::tonic::trace::v1::span::{Event, Link};
use opentelemetry_proto::tonic::trace::v1::{ResourceSpans, Span, Status, TracesData};
use prost::Message;
use serde_json::{Value, json};
use spandrel_api::files::{self, Found};
use spandrel_api::limits::{
    JAEGER_HELD_TRACE_BYTES, MAX_JAEGER_PROCESSES_BYTES, MAX_JAEGER_TRACES,
};
use spandrel_model::ids::TraceId;
use spandrel_model::tenancy::AccessMode;
use spandrel_test_spans::{encoded, int, of_resource, of_service, pair, text};

use crate::support::stock::{Stock, stored};
use crate::support::web::Web;
use crate::support::{BROKEN, Fake, GONE, KEPT, Node, send};

const START: u64 = 1_700_000_000_000_000_000;
const SERVER: i32 = 2;
const CLIENT: i32 = 3;

fn id(number: u128) -> TraceId {
    TraceId(number.to_be_bytes())
}

fn span(number: u64, parent: u64, name: &str, kind: i32) -> Span {
    let parent = (parent > 0).then(|| parent.to_be_bytes().to_vec());
    Span {
        trace_id: id(1).0.to_vec(),
        span_id: number.to_be_bytes().to_vec(),
        parent_span_id: parent.unwrap_or_default(),
        name: name.to_owned(),
        kind,
        start_time_unix_nano: START,
        end_time_unix_nano: START + 5_000_000,
        ..Span::default()
    }
}

/// A span with every field that Jaeger's form can hold.
fn charge() -> ResourceSpans {
    let charge = Span {
        flags: 1,
        trace_state: "a=b".to_owned(),
        attributes: vec![
            text("card", "vi*a"),
            int("code", 502),
            int("large", 1 << 60),
            pair("ratio", Any::DoubleValue(0.5)),
            pair("cached", Any::BoolValue(false)),
            pair("bytes", Any::BytesValue(vec![0, 255])),
        ],
        dropped_events_count: 3,
        events: vec![Event {
            time_unix_nano: START + 1_000,
            name: "retry".to_owned(),
            attributes: vec![int("attempt", 2)],
            ..Event::default()
        }],
        links: vec![Link {
            trace_id: vec![9; 16],
            span_id: vec![8; 8],
            attributes: vec![text("opentracing.ref_type", "follows_from")],
            ..Link::default()
        }],
        status: Some(Status {
            message: "declined".to_owned(),
            code: 2,
        }),
        ..span(2, 1, "charge", CLIENT)
    };
    let mut group = of_resource(
        vec![text("service.name", "pay"), text("host.name", "a")],
        [charge],
    );
    group.scope_spans[0].scope = Some(InstrumentationScope {
        name: "brave".to_owned(),
        version: "6".to_owned(),
        ..InstrumentationScope::default()
    });
    group
}

/// The traces get the ids 1, 2 and so on.
fn web(traces: impl IntoIterator<Item = Vec<ResourceSpans>>) -> Web {
    let traces = (1..).map(id).zip(
        traces
            .into_iter()
            .map(|groups| Bytes::from(encoded(groups))),
    );
    Web {
        traces: traces.collect(),
        ..Web::default()
    }
}

async fn node_with(web: Web) -> Node {
    let web = Some(web);
    Node::start(Fake {
        web,
        ..Fake::default()
    })
    .await
}

async fn get(node: &Node, path: &str) -> (u16, Value) {
    let path = path.replace('"', "%22");
    let answer = node.get(&format!("/jaeger/api/{path}")).await;
    (answer.status.as_u16(), answer.json())
}

fn each(list: &Value, pointer: &str) -> Value {
    let elements = list.as_array().unwrap().iter();
    elements
        .map(|one| one.pointer(pointer).cloned().unwrap_or_default())
        .collect()
}

#[tokio::test]
async fn the_reader_of_files_gets_the_span_back() {
    let node = node_with(web([vec![charge()]])).await;
    let (_, answer) = get(&node, "traces/1?prettyPrint=true&start=1&end=2").await;
    let trace = &answer["data"][0];
    assert_eq!(
        (&trace["traceID"], &answer["errors"]),
        (&json!("0000000000000001"), &Value::Null)
    );
    let large = json!({"key": "large", "type": "int64", "value": "1152921504606846976"});
    assert_eq!(trace["spans"][0]["tags"][2], large);
    let mut read = Vec::new();
    let mut collect = |found| {
        let Found::Spans(spans) = found else {
            panic!("{found:?}")
        };
        read.extend(TracesData::decode(spans).unwrap().resource_spans);
        ControlFlow::Continue(())
    };
    files::read(answer.to_string().as_bytes(), &mut collect).unwrap();
    assert_eq!(read, [charge()]);
}

#[tokio::test]
async fn values_that_jaeger_lacks_become_text() {
    let values = [
        Some(Any::IntValue(1)),
        Some(Any::StringValue("a".to_owned())),
        None,
    ];
    let values = values.map(|value| AnyValue { value }).to_vec();
    let attributes = vec![
        pair("list", Any::ArrayValue(ArrayValue { values })),
        pair("nan", Any::DoubleValue(f64::NAN)),
    ];
    let odd = Span {
        attributes,
        ..span(1, 0, "odd", 0)
    };
    let node = node_with(web([vec![of_service("pay", [odd])]])).await;
    let tags = &get(&node, "traces/1").await.1["data"][0]["spans"][0]["tags"];
    assert_eq!(each(tags, "/value"), json!([r#"[1,"a",null]"#, "NaN"]));
    assert_eq!(each(tags, "/type"), json!(["string", "string"]));
}

/// A trace above the size that is held is read twice.
#[tokio::test]
async fn the_halves_of_a_shared_span_get_distinct_ids() {
    let trace = |padding: usize| {
        let root = Span {
            attributes: vec![text("padding", "x".repeat(padding))],
            ..span(1, 0, "root", SERVER)
        };
        vec![
            of_service(
                "pay",
                [
                    span(3, 2, "query", CLIENT),
                    span(2, 1, "serve", SERVER),
                    span(5, 4, "lost", 0),
                ],
            ),
            of_service("shop", [span(2, 1, "call", CLIENT), root]),
        ]
    };
    let node = node_with(web([trace(0), trace(JAEGER_HELD_TRACE_BYTES)])).await;
    let hex = |ids: [u64; 5]| json!(ids.map(|id| (id > 0).then(|| format!("{id:016x}"))));
    for (path, ids, parents) in [
        ("traces/1", [3, 6, 5, 2, 1], [6, 2, 4, 1, 0]),
        ("traces/2", [3, 6, 5, 2, 1], [6, 2, 4, 1, 0]),
        ("traces/1?raw=true", [3, 2, 5, 2, 1], [2, 1, 4, 1, 0]),
    ] {
        let spans = &get(&node, path).await.1["data"][0]["spans"];
        assert_eq!(each(spans, "/spanID"), hex(ids), "{path}");
        assert_eq!(each(spans, "/references/0/spanID"), hex(parents), "{path}");
        assert_eq!(
            each(spans, "/processID"),
            json!(["p1", "p1", "p1", "p2", "p2"])
        );
    }
    let summary = &get(&node, "v3/trace-summaries").await.1["summaries"][1];
    assert_eq!(
        (&summary["spanCount"], &summary["orphanSpanCount"]),
        (&json!(5), &json!(1))
    );
    assert_eq!(each(&summary["services"], "/spanCount"), json!([3, 2]));
}

#[tokio::test]
async fn processes_beyond_the_limit_keep_their_service() {
    let pod = |number: u64, bytes: usize| {
        let attributes = vec![
            text("service.name", "pay"),
            text("pod", number.to_string().repeat(bytes)),
        ];
        of_resource(attributes, [span(number, 0, "work", 0)])
    };
    let node = node_with(web([vec![
        pod(1, MAX_JAEGER_PROCESSES_BYTES / 2),
        pod(2, 1),
        pod(3, 1),
    ]]))
    .await;
    let trace = &get(&node, "traces/1").await.1["data"][0];
    assert_eq!(
        each(&trace["spans"], "/processID"),
        json!(["p1", "p2", "p2"])
    );
    assert_eq!(
        trace["processes"]["p2"],
        json!({"serviceName": "pay", "tags": []})
    );
    assert!(
        trace["warnings"][0]
            .as_str()
            .unwrap()
            .contains("too many processes")
    );
}

#[tokio::test]
async fn one_span_meets_all_conditions_and_the_shown_tags_can_be_searched() {
    let root = || of_service("shop", [span(1, 0, "root", SERVER)]);
    let node = node_with(web([vec![root(), charge()], vec![root()]])).await;
    for (conditions, expected) in [
        ("service=shop", &[2, 1][..]),
        ("service=shop&limit=1", &[2]),
        ("service=shop&operation=charge", &[]),
        ("service=shop&tag=error:true", &[]),
        ("service=pay&tag=error:false", &[]),
        (
            r#"tags={"error":"true","span.kind":"client","code":502,"host.name":"a"}"#,
            &[1],
        ),
        (
            "tag=event:retry&tag=attempt:2&tag=otel.scope.name:brave&tag=otel.status_description:declined",
            &[1],
        ),
        ("tag=card:vi*a&minDuration=5ms&maxDuration=5ms", &[1]),
        ("tag=card:v*", &[]),
        ("minDuration=6ms", &[]),
    ] {
        let (_, answer) = get(&node, &format!("traces?{conditions}")).await;
        let expected: Value = expected.iter().map(|id| format!("{id:016x}")).collect();
        assert_eq!(each(&answer["data"], "/traceID"), expected, "{conditions}");
    }
    let (_, answer) = get(
        &node,
        "v3/traces?query.service_name=shop&query.rawTraces=true",
    )
    .await;
    let names = each(
        &answer["result"]["resourceSpans"],
        "/scopeSpans/0/spans/0/name",
    );
    assert_eq!(
        (names, answer.get("warnings")),
        (json!(["root", "root", "charge"]), None)
    );
    assert_eq!(get(&node, "v3/traces?query.serviceName=none").await.0, 404);
    assert_eq!(
        get(&node, "v3/trace-summaries?query.serviceName=none")
            .await
            .1,
        json!({"summaries": []})
    );
}

#[tokio::test]
async fn a_search_reads_further_pages_up_to_its_limit() {
    let traces = (0..1_003).map(|number| stored(number, number.into(), 1));
    let stock = Some(Stock::new(traces.collect()));
    let node = Node::start(Fake {
        stock,
        ..Fake::default()
    })
    .await;
    let path = "v3/traces?query.searchDepth=1002&query.startTimeMin=2020-01-01T00:00:00Z";
    let (_, answer) = get(&node, path).await;
    assert_eq!(
        answer["result"]["resourceSpans"].as_array().unwrap().len(),
        2 * 1_002
    );
    let searches = node.fake.stock.as_ref().unwrap().searches.lock();
    assert_eq!(
        Vec::from_iter(searches.iter().map(|search| search.limit)),
        [1_000, 2]
    );
}

#[tokio::test]
async fn traces_that_cannot_be_read_are_named() {
    let mut web = web([
        vec![charge()],
        vec![of_service("shop", [span(1, 0, "root", 0)])],
    ]);
    web.unreachable.push(id(2));
    let node = node_with(web).await;
    let (_, answer) = get(&node, "traces").await;
    assert_eq!(
        each(&answer["data"], "/traceID"),
        json!(["0000000000000001"])
    );
    assert_eq!(
        answer["errors"],
        json!([{"msg": "down", "traceID": "0000000000000002"}])
    );
    let (status, answer) = get(&node, "traces?traceID=7").await;
    assert_eq!((status, &answer["data"]), (200, &json!([])));
    assert_eq!(
        each(&answer["errors"], "/traceID"),
        json!(["0000000000000007"])
    );
    for path in ["v3/traces", "v3/trace-summaries"] {
        assert_eq!(
            get(&node, path).await.1["warnings"],
            json!([format!("trace {}: down", id(2))])
        );
        assert_eq!(
            get(&node, &format!("{path}?query.serviceName=shop"))
                .await
                .0,
            503
        );
    }
    assert_eq!(get(&node, "traces?service=shop").await.0, 503);
}

#[tokio::test]
async fn a_partial_answer_says_so() {
    let node = Node::start(Fake {
        complete: false,
        ..Fake::default()
    })
    .await;
    let unread = "some data was not read (node 7: down)";
    let (_, services) = get(&node, "services").await;
    assert_eq!(
        (&services["data"], &services["errors"]),
        (&json!(["a name"]), &json!([{"msg": unread}]))
    );
    let expected =
        json!({"operations": [{"name": "a name", "spanKind": "server"}], "warnings": [unread]});
    assert_eq!(get(&node, "v3/operations?service=a").await.1, expected);
    assert_eq!(
        get(&node, "operations?service=a&spanKind=client").await.1["data"],
        json!([])
    );
    assert_eq!(
        get(&node, "traces?limit=1").await.1["errors"][0]["msg"],
        unread
    );

    let lack = "some nodes that may hold spans of this trace did not answer";
    let (_, answer) = get(&node, &format!("traces/{KEPT}")).await;
    let trace = &answer["data"][0];
    assert_eq!(
        [&answer["errors"][0]["msg"], &trace["warnings"][0]],
        [lack; 2]
    );
    assert!(
        each(&trace["spans"], "/warnings/0")
            .as_array()
            .unwrap()
            .contains(&json!(lack))
    );
    let (_, answer) = get(&node, &format!("v3/traces/{KEPT}")).await;
    assert_eq!(answer["warnings"], json!([format!("trace {KEPT}: {lack}")]));
    let broken = Request::get(format!(
        "http://{}/jaeger/api/v3/traces/{BROKEN}",
        node.http
    ));
    assert!(send(broken, "").await.is_err());
}

/// Jaeger UI passes parameters of its own page on, such as `uiEmbed` within Kiali, and every such request was refused.
#[tokio::test]
async fn every_route_ignores_unknown_parameters() {
    let node = Node::start(Fake::default()).await;
    let routes = spandrel_api::native_rights().into_iter();
    for route in routes.filter_map(|(path, _)| path.strip_prefix("/jaeger/api/")) {
        let path = route.replace("{trace_id}", KEPT).replace("{service}", "a");
        let path = format!("{path}?service=a&endTs=1700000000000");
        let plain = get(&node, &path).await;
        assert_ne!(plain.0, 400, "{path}");
        let embedded = get(&node, &format!("{path}&uiEmbed=v0&lookback=&raw=")).await;
        assert_eq!(embedded, plain, "{path}");
    }
}

#[tokio::test]
async fn a_large_limit_is_cut_with_a_warning() {
    let traces = (0..MAX_JAEGER_TRACES + 1).map(|number| u16::try_from(number).unwrap());
    let traces = traces.map(|number| stored(number.into(), number.into(), 1));
    let stock = Some(Stock::new(traces.collect()));
    let node = Node::start(Fake {
        stock,
        ..Fake::default()
    })
    .await;
    let warning = format!("the limit is cut to {MAX_JAEGER_TRACES} traces");
    let (_, answer) = get(&node, "traces?limit=100000&start=1").await;
    assert_eq!(answer["data"].as_array().unwrap().len(), MAX_JAEGER_TRACES);
    assert!(
        answer["errors"][0]["msg"]
            .as_str()
            .unwrap()
            .starts_with(&warning)
    );
    let node = node_with(web([vec![charge()]])).await;
    let path = "v3/trace-summaries?query.searchDepth=2000&query.startTimeMin=2020-01-01T00:00:00Z";
    let (_, answer) = get(&node, path).await;
    assert!(
        answer["warnings"][0]
            .as_str()
            .unwrap()
            .starts_with(&warning)
    );
}

#[tokio::test]
async fn errors_have_the_form_of_their_version() {
    let node = Node::start(Fake::default()).await;
    for (path, status, says) in [
        (format!("traces/{GONE}"), 404, "dropped"),
        (format!("traces/{BROKEN}"), 500, "disk"),
        ("v3/traces/7".to_owned(), 404, "no such trace"),
        ("traces?limit=many".to_owned(), 400, "`limit`"),
        ("v3/operations".to_owned(), 400, "`service` is required"),
        (
            "operations?service=a&spanKind=any".to_owned(),
            400,
            "`spanKind`",
        ),
    ] {
        let (found, answer) = get(&node, &path).await;
        let (code, message) = if path.starts_with("v3/") {
            (&answer["error"]["httpCode"], &answer["error"]["message"])
        } else {
            (&answer["errors"][0]["code"], &answer["errors"][0]["msg"])
        };
        assert_eq!((found, code), (status, &json!(status)), "{path}");
        assert!(
            message.as_str().unwrap().contains(says),
            "{path}: {message}"
        );
    }
}

#[tokio::test]
async fn the_token_sets_the_tenant() {
    let node = crate::access::node(AccessMode::Always).await;
    for path in ["services", "v3/trace-summaries?query.searchDepth=1"] {
        let request = Request::get(format!("http://{}/jaeger/api/{path}", node.http));
        let answer = send(request.header("authorization", "Bearer read-shop"), "").await;
        assert_eq!(answer.unwrap().status, 200);
    }
    assert_eq!(
        node.fake.names.lock().as_ref().unwrap().tenant.as_str(),
        "shop"
    );
    assert_eq!(
        node.fake.search.lock().as_ref().unwrap().tenant.as_str(),
        "shop"
    );
}
