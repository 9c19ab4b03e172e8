//! The flow of a trace, and the search by links.

use std::ops::RangeInclusive;

use opentelemetry_proto::tonic::trace::v1::span::Link;
use opentelemetry_proto::tonic::trace::v1::{Span, Status};
use serde_json::{Value, json};
use spandrel_api::client::{FlowParameters, SearchOptions, SearchParameters};
use spandrel_api::limits::{COLD_FLOW_NANOS, FLOW_LOOKBACK_NANOS, MAX_HANDOVERS};
use spandrel_model::ids::TraceId;
use spandrel_test_spans::{encoded, of_service, text};

use crate::client::client;
use crate::support::stock::END;
use crate::support::web::Web;
use crate::support::{Fake, Node};

const MS: u64 = 1_000_000;
const PRODUCER: i32 = 4;
const CONSUMER: i32 = 5;

fn id(number: u64) -> TraceId {
    TraceId(u128::from(number).to_be_bytes())
}

fn span(number: u64, parent: u64, from_ms: u64, to_ms: u64) -> Span {
    Span {
        trace_id: vec![1; 16],
        span_id: number.to_be_bytes().to_vec(),
        parent_span_id: parent.to_be_bytes().to_vec(),
        name: format!("step {number}"),
        start_time_unix_nano: END + from_ms * MS,
        end_time_unix_nano: END + to_ms * MS,
        ..Span::default()
    }
}

fn queued(kind: i32, queue: &str, span: Span) -> Span {
    let attributes = vec![text("messaging.destination.name", queue)];
    Span {
        kind,
        attributes,
        ..span
    }
}

/// The span with links to pairs of trace and span.
fn linking(targets: impl IntoIterator<Item = (u64, u64)>, span: Span) -> Span {
    let links = targets.into_iter().map(|(trace, span)| Link {
        trace_id: id(trace).0.to_vec(),
        span_id: span.to_be_bytes().to_vec(),
        ..Link::default()
    });
    Span {
        links: links.collect(),
        ..span
    }
}

fn add(web: &mut Web, number: u64, service: &str, spans: impl IntoIterator<Item = Span>) {
    let trace = encoded([of_service(service, spans)]);
    web.traces.insert(id(number), trace.into());
}

/// Traces of one span each, with the traces that it links to.
fn graph(traces: &[(u64, &[u64])]) -> Web {
    let mut web = Web::default();
    for (number, targets) in traces {
        let targets = targets.iter().map(|target| (*target, 1));
        add(
            &mut web,
            *number,
            "any",
            [linking(targets, span(1, 0, *number, *number))],
        );
    }
    web
}

async fn serve(web: Web) -> Node {
    Node::start(Fake {
        web: Some(web),
        ..Fake::default()
    })
    .await
}

async fn flow(node: &Node, number: u64, query: &str) -> Value {
    let answer = node
        .get(&format!("/v1/traces/{}/flow?{query}", id(number)))
        .await;
    assert_eq!(answer.status, 200, "{answer:?}");
    answer.json()
}

/// The numbers of the traces with their distances, and `isCut`.
fn shape(flow: &Value) -> (Vec<(u64, i64)>, bool) {
    let traces = flow["traces"].as_array().unwrap().iter().map(|trace| {
        let number = u64::from_str_radix(trace["traceId"].as_str().unwrap(), 16);
        (number.unwrap(), trace["distance"].as_i64().unwrap())
    });
    (traces.collect(), flow["isCut"].as_bool().unwrap())
}

#[tokio::test]
async fn a_flow_has_its_waits_by_every_protocol() {
    let mut web = Web::default();
    let send = queued(PRODUCER, "orders", span(2, 1, 40, 50));
    let job = queued(CONSUMER, "jobs", span(3, 2, 750, 800));
    add(&mut web, 1, "shop", [send, span(1, 0, 0, 80), job]);
    // The second link repeats the first, and the last one stays within the trace.
    let mut mail = linking([(1, 2), (1, 2), (9, 5), (2, 1)], span(1, 0, 1_550, 1_580));
    mail.status = Some(Status {
        code: 2,
        ..Status::default()
    });
    add(&mut web, 2, "mail", [mail]);
    let node = serve(web).await;

    let answer = flow(&node, 2, "").await;
    let time = |second: &str| format!("2023-11-14T22:13:{second}Z");
    let end = |trace, span: u64, service: &str, second: Option<&str>| {
        json!({"traceId": id(trace).to_string(), "spanId": format!("{span:016x}"), "service": service,
            "time": second.map(time)})
    };
    let traces = json!([
        {"traceId": id(9).to_string(), "distance": -1, "state": "absent"},
        {"traceId": id(1).to_string(), "distance": -1, "state": "kept", "rootService": "shop",
            "rootOperation": "step 1", "startTime": time("20.000000000"), "durationMs": 800.0, "errorCount": 0},
        {"traceId": id(2).to_string(), "distance": 0, "state": "kept", "rootService": "mail",
            "rootOperation": "step 1", "startTime": time("21.550000000"), "durationMs": 30.0, "errorCount": 1},
    ]);
    let (sent, taken) = (
        end(1, 2, "shop", Some("20.050000000")),
        end(2, 1, "mail", Some("21.550000000")),
    );
    let handovers = json!([
        {"from": sent, "to": end(1, 3, "shop", Some("20.750000000")), "via": "parent", "queue": "jobs", "waitMs": 700.0},
        {"from": sent, "to": taken, "via": "link", "queue": "orders", "waitMs": 1500.0},
        {"from": end(9, 5, "", None), "to": taken, "via": "link", "queue": "", "waitMs": null},
    ]);
    assert_eq!(
        (&answer["traces"], &answer["handovers"]),
        (&traces, &handovers)
    );
    assert_eq!(
        json!([answer["isCut"], answer["receipt"]["complete"]]),
        json!([false, true])
    );

    let client = client(&node).await;
    let by_grpc = client.flow("2", &FlowParameters::default()).await.unwrap();
    assert_eq!(
        json!([by_grpc.traces, by_grpc.handovers]),
        json!([traces, handovers])
    );
    let unknown = client
        .flow("9", &FlowParameters::default())
        .await
        .unwrap_err();
    assert_eq!(unknown.refusal().unwrap().code, "not_found");

    let by_http = node
        .get("/v1/traces/search?linkedTo=1&hints=false")
        .await
        .json();
    assert_eq!(by_http["traces"][0]["traceId"], id(2).to_string());
    let mut options = SearchOptions::default();
    (options.linked_to, options.without_hints) = (Some("1".to_owned()), true);
    let found = client
        .search_with(&SearchParameters::default(), &options)
        .await;
    assert_eq!(json!(found.unwrap().traces), by_http["traces"]);
}

#[tokio::test]
async fn the_walk_never_turns_around_and_says_where_it_stops() {
    // The batch 3 takes 1 and 2; 4 is a sibling of it, and 5, 6 and 7 follow it.
    let mut web = graph(&[
        (1, &[]),
        (2, &[]),
        (3, &[1, 2]),
        (4, &[1]),
        (5, &[3]),
        (6, &[5]),
        (7, &[3]),
    ]);
    web.dropped = vec![id(2), id(7)];
    let node = serve(web).await;
    for (start, query, traces, is_cut) in [
        (3, "", vec![(1, -1), (2, -1), (3, 0), (5, 1), (6, 2)], false),
        (
            3,
            "depth=2&limit=5",
            vec![(1, -1), (2, -1), (3, 0), (5, 1), (6, 2)],
            false,
        ),
        (3, "depth=1", vec![(1, -1), (2, -1), (3, 0), (5, 1)], true),
        (3, "limit=3", vec![(1, -1), (3, 0), (5, 1)], true),
        (3, "limit=1", vec![(3, 0)], true),
        (
            2,
            "include=dropped",
            vec![(2, 0), (3, 1), (5, 2), (7, 2), (6, 3)],
            false,
        ),
        (6, "depth=2", vec![(3, -2), (5, -1), (6, 0)], true),
        (4, "depth=1", vec![(1, -1), (4, 0)], false),
    ] {
        assert_eq!(
            shape(&flow(&node, start, query).await),
            (traces, is_cut),
            "{start} {query}"
        );
    }
    for (path, status) in [
        ("8/flow", 404),
        ("x/flow", 400),
        ("3/flow?depth=9", 400),
        ("3/flow?limit=201", 400),
        ("3/flow?depth=0", 400),
        ("3/flow?last=1h", 400),
    ] {
        assert_eq!(
            node.get(&format!("/v1/traces/{path}")).await.status,
            status,
            "{path}"
        );
    }
}

#[tokio::test]
async fn a_cycle_ends_and_hides_nothing_behind_it() {
    let node = serve(graph(&[(1, &[2]), (2, &[1]), (3, &[2])])).await;
    let answer = flow(&node, 1, "depth=8").await;
    assert_eq!(shape(&answer), (vec![(2, -1), (1, 0), (3, 2)], false));
    assert_eq!(answer["handovers"].as_array().unwrap().len(), 3);
}

#[tokio::test]
async fn a_trace_without_links_costs_one_search_of_a_stated_range() {
    let mut web = graph(&[(1, &[]), (2, &[])]);
    web.cold = vec![id(2)];
    let node = serve(web).await;
    for number in [1, 2] {
        assert_eq!(
            shape(&flow(&node, number, "depth=1").await),
            (vec![(number, 0)], false)
        );
    }
    let searches = node.fake.web.as_ref().unwrap().searches.lock();
    let [hot, cold] = searches.as_slice() else {
        panic!("{searches:?}");
    };
    assert_eq!(hot.filter.from.0, END + MS - FLOW_LOOKBACK_NANOS);
    assert!(hot.filter.to > spandrel_api::time::now());
    assert_eq!(cold.filter.to.0, END + 2 * MS + COLD_FLOW_NANOS);
}

#[tokio::test]
async fn a_trace_that_cannot_be_read_is_in_the_receipt_and_not_absent() {
    for (is_hanging, query, reason) in [
        (false, "", "down"),
        (true, "timeoutMs=1000", "longer than 1000 ms"),
    ] {
        let mut web = graph(&[(1, &[2]), (2, &[])]);
        *(if is_hanging {
            &mut web.hanging
        } else {
            &mut web.unreachable
        }) = vec![id(2)];
        let node = serve(web).await;
        // On a busy machine even the requested trace may take too long.
        let path = format!("/v1/traces/1/flow?{query}");
        let mut answer = node.get(&path).await;
        for _ in 0..30 {
            if answer.status == 504 {
                answer = node.get(&path).await;
            }
        }
        let answer = answer.json();
        assert_eq!(shape(&answer), (vec![(1, 0)], true));
        let receipt = &answer["receipt"];
        assert!(
            receipt["complete"] == false && receipt["missing"].to_string().contains(reason),
            "{receipt}"
        );
    }
}

#[tokio::test]
async fn a_flood_of_links_is_cut_but_keeps_the_link_that_matters() {
    let full = |span_id: u64, targets: RangeInclusive<u64>, trace: fn(u64) -> u64| {
        linking(
            targets.map(|target| (trace(target), target)),
            span(span_id, 0, 10, 20),
        )
    };
    let mut web = graph(&[(1, &[]), (4, &[1])]);
    // More links to unknown traces than are kept, before the only one to the requested trace.
    let strangers = (1..=40).map(|at| full(at, at * 128..=at * 128 + 127, |target| target));
    add(
        &mut web,
        2,
        "batch",
        strangers.chain([linking([(1, 1)], span(99, 0, 30, 40))]),
    );
    add(
        &mut web,
        3,
        "batch",
        (1..=20).map(|at| full(at, 1..=128, |_| 1)),
    );
    let node = serve(web).await;

    let answer = flow(&node, 1, "timeoutMs=60000").await;
    assert_eq!(shape(&answer), (vec![(1, 0), (4, 1), (2, 1), (3, 1)], true));
    let handovers = answer["handovers"].as_array().unwrap();
    let into = |number| {
        handovers
            .iter()
            .filter(|one| one["to"]["traceId"] == id(number).to_string())
            .count()
    };
    assert_eq!([2, 3, 4].map(into), [1, MAX_HANDOVERS - 2, 1]);
    let (upstream, is_cut) = shape(&flow(&node, 2, "timeoutMs=60000").await);
    assert_eq!((upstream.len(), is_cut), (50, true));
}

#[tokio::test]
async fn a_link_with_a_trace_id_of_eight_bytes_is_followed() {
    let (mut web, mut owner) = (graph(&[(1, &[])]), linking([(1, 1)], span(1, 0, 2, 2)));
    owner.links[0].trace_id.drain(..8);
    add(&mut web, 2, "any", [owner]);
    let answer = flow(&serve(web).await, 2, "").await;
    assert_eq!(shape(&answer), (vec![(1, -1), (2, 0)], false));
}

/// The flow of a cold trace searched one day, and called itself complete.
#[tokio::test]
async fn the_flow_of_a_cold_trace_names_the_time_that_it_has_not_searched() {
    let mut web = graph(&[(1, &[]), (2, &[])]);
    web.cold = vec![id(2)];
    let node = serve(web).await;
    for number in [1, 2] {
        let answer = node.get(&format!("/v1/traces/{}/flow", id(number))).await;
        assert_eq!(answer.text().contains("followed for a day"), number == 2);
    }
}
