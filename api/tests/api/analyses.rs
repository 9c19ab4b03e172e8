//! The calls with which a page displays one trace.

use bytes::Bytes;
use http::{Request, StatusCode};
use opentelemetry_proto::tonic::trace::v1::{Span, Status};
use serde_json::json;
use spandrel_api::dto::{FoundSpans, TraceComparison, TraceOutline};
use spandrel_test_spans::{encoded, of_service};

use crate::support::{BROKEN, Fake, GONE, KEPT, Node, OTHER, send};

const START: u64 = 1_700_000_000_000_000_000;

fn span(id: u8, parent: u8, name: &str, from_ms: u64, to_ms: u64) -> Span {
    Span {
        trace_id: vec![0xaa; 16],
        span_id: vec![id; 8],
        parent_span_id: if parent == 0 {
            Vec::new()
        } else {
            vec![parent; 8]
        },
        name: name.to_owned(),
        kind: 2,
        start_time_unix_nano: START + from_ms * 1_000_000,
        end_time_unix_nano: START + to_ms * 1_000_000,
        ..Span::default()
    }
}

fn piece(service: &str, spans: Vec<Span>) -> Bytes {
    encoded([of_service(service, spans)]).into()
}

/// A checkout with a failed charge and a missing parent.
fn checkout(charge_ms: u64) -> Vec<Bytes> {
    let mut charge = span(3, 1, "charge", 100, 100 + charge_ms);
    charge.status = Some(Status {
        message: "card refused".to_owned(),
        code: 2,
    });
    let selects = (10..18).map(|id| span(id, 2, "SELECT", u64::from(id), u64::from(id) + 5));
    vec![
        piece("pay", vec![charge]),
        piece(
            "stock",
            selects.chain([span(2, 1, "reserve", 10, 100)]).collect(),
        ),
        piece("shop", vec![span(1, 0, "checkout", 0, 110 + charge_ms)]),
        piece("mail", vec![span(5, 9, "receipt", 150, 160)]),
    ]
}

async fn shop() -> Node {
    Node::start(Fake {
        pieces: checkout(100),
        other_pieces: checkout(940),
        ..Fake::default()
    })
    .await
}

#[tokio::test]
async fn outline_has_columns_in_display_order() {
    let answer = shop()
        .await
        .get(&format!("/v1/traces/{KEPT}/outline"))
        .await;
    assert_eq!(answer.status, StatusCode::OK, "{answer:?}");
    let typed: TraceOutline = serde_json::from_slice(&answer.body).unwrap();
    assert_eq!(typed.spans.parent.len() * 16, typed.spans.id.len());
    let expected = json!({
        "traceId": KEPT,
        "state": "kept",
        "complete": true,
        "missing": [],
        "decision": answer.json()["decision"],
        "spanCount": 12,
        "startTime": "2023-11-14T22:13:20.000000000Z",
        "durationNanos": 210_000_000,
        "errorCount": 1,
        "requestNanos": null, "gaps": [], "leftOutSpans": 0,
        "services": ["pay", "stock", "shop", "mail"],
        "names": ["charge", "SELECT", "reserve", "checkout", "receipt"],
        "firstError": {"row": 11, "message": "card refused", "exceptionType": "", "description": "card refused"},
        "criticalPath": {
            "row": [0, 1, 9, 10, 1, 11, 0],
            "fromNanos": [0, 10_000_000, 12_000_000, 17_000_000, 22_000_000, 100_000_000, 200_000_000],
            "toNanos": [10_000_000, 12_000_000, 17_000_000, 22_000_000, 100_000_000, 200_000_000, 210_000_000],
        },
        "noCriticalPath": null,
        "spansAhead": 0,
        "folds": {"row": [2], "count": [6], "totalNanos": [30_000_000]},
    });
    let mut body = answer.json();
    let spans = body.as_object_mut().unwrap().remove("spans").unwrap();
    assert_eq!(body, expected);
    assert_eq!(
        spans["parent"],
        json!([-1, 0, 1, 2, 2, 2, 2, 2, 2, 1, 1, 0, -1, 12])
    );
    assert_eq!(
        spans["flags"],
        json!([0, 0, 4, 0, 0, 0, 0, 0, 0, 0, 0, 1, 2, 0])
    );
    assert_eq!(
        spans["service"],
        json!([2, 1, 1, 1, 1, 1, 1, 1, 1, 1, 1, 0, -1, 3])
    );
    assert_eq!(spans["clockNanos"], json!([]));
    let own_ms = spans["ownNanos"].as_array().unwrap().iter();
    let own_ms = own_ms.map(|nanos| nanos.as_i64().unwrap() / 1_000_000);
    assert_eq!(
        own_ms.collect::<Vec<_>>(),
        [20, 78, 30, 5, 5, 5, 5, 5, 5, 5, 5, 100, 0, 10]
    );
    let id = |row: usize| {
        spans["id"]
            .as_str()
            .unwrap()
            .get(row * 16..row * 16 + 16)
            .unwrap()
            .to_owned()
    };
    let expected = ["0101010101010101", "0000000000000000", "0909090909090909"];
    assert_eq!([0, 2, 12].map(id), expected);
}

#[tokio::test]
async fn unreadable_traces_are_reported_with_a_reason() {
    let node = shop().await;
    for what in ["outline", "spans?span=0101010101010101", "find?text=x"] {
        let gone = node.get(&format!("/v1/traces/{GONE}/{what}")).await;
        assert_eq!(gone.status, StatusCode::NOT_FOUND);
        assert_eq!(gone.json()["error"]["reason"], "dropped");
        let broken = node.get(&format!("/v1/traces/{BROKEN}/{what}")).await;
        assert_eq!(broken.status, StatusCode::INTERNAL_SERVER_ERROR, "{what}");
        let wrong = node.get(&format!("/v1/traces/xyz/{what}")).await;
        assert_eq!(wrong.status, StatusCode::BAD_REQUEST);
    }
    let unknown = node.get(&format!("/v1/traces/{KEPT}/outline?x=1")).await;
    assert_eq!(unknown.json()["error"]["field"], "x");
}

#[tokio::test]
async fn invalid_utf8_is_shown_with_replacement_characters() {
    let mut bytes = piece("shop", vec![span(1, 0, "caf!", 0, 1)]).to_vec();
    let at = bytes.windows(4).position(|text| text == b"caf!").unwrap();
    bytes[at + 3] = 0xe9;
    let node = Node::start(Fake {
        pieces: vec![bytes.into()],
        ..Fake::default()
    })
    .await;
    let outline = node.get(&format!("/v1/traces/{KEPT}/outline")).await.json();
    assert_eq!(outline["names"], json!(["caf\u{fffd}"]));
}

#[tokio::test]
async fn full_spans_are_returned_by_id() {
    let node = shop().await;
    let path = |spans: &str| format!("/v1/traces/{KEPT}/spans?{spans}");
    let answer = node
        .get(&path(
            "span=0303030303030303&span=0505050505050505&span=0707070707070707",
        ))
        .await;
    let resources = answer.json()["resourceSpans"].clone();
    assert_eq!(resources.as_array().unwrap().len(), 2);
    let charge = &resources[0]["scopeSpans"][0]["spans"][0];
    assert_eq!(charge["spanId"], "0303030303030303");
    assert_eq!(charge["status"]["message"], "card refused");
    assert_eq!(
        resources[1]["resource"]["attributes"][0]["value"]["stringValue"],
        "mail"
    );
    for bad in ["", "span=xyz", &"span=0303030303030303&".repeat(101)] {
        let answer = node.get(&path(bad)).await;
        assert_eq!(answer.status, StatusCode::BAD_REQUEST, "{bad}");
        assert_eq!(answer.json()["error"]["field"], "span");
    }
}

#[tokio::test]
async fn spans_are_found_by_text() {
    let node = shop().await;
    let find = async |text: &str| {
        let answer = node
            .get(&format!("/v1/traces/{KEPT}/find?text={text}"))
            .await;
        serde_json::from_slice::<FoundSpans>(&answer.body).unwrap()
    };
    assert_eq!(find("CARD+refused").await.spans, ["0303030303030303"]);
    assert_eq!(find("service.name%3Dsto").await.spans.len(), 9);
    let nothing = find("nothing").await;
    assert_eq!((nothing.spans.len(), nothing.is_cut), (0, false));
    let empty = node.get(&format!("/v1/traces/{KEPT}/find")).await;
    assert_eq!(empty.json()["error"]["field"], "text");
}

#[tokio::test]
async fn two_traces_are_compared() {
    let node = shop().await;
    let answer = node
        .get(&format!("/v1/traces/compare?a={KEPT}&b={OTHER}"))
        .await;
    let compared: TraceComparison = serde_json::from_slice(&answer.body).unwrap();
    assert_eq!(
        compared.summary.as_deref(),
        Some("B is 840 ms slower, 840 ms of it in pay charge itself")
    );
    assert_eq!(
        (&*compared.a.trace_id, &*compared.b.trace_id),
        (KEPT, OTHER)
    );
    let names: Vec<(usize, &str)> = compared
        .rows
        .iter()
        .map(|row| (row.depth, &*row.name))
        .collect();
    let expected = [
        (0, "checkout"),
        (1, "reserve"),
        (2, "SELECT"),
        (1, "charge"),
        (0, "receipt"),
    ];
    assert_eq!(names, expected);

    let gone = node
        .get(&format!("/v1/traces/compare?a={KEPT}&b={GONE}"))
        .await;
    assert_eq!(gone.status, StatusCode::NOT_FOUND);
    assert_eq!(gone.json()["error"]["field"], "b");
    let one = node.get(&format!("/v1/traces/compare?a={KEPT}")).await;
    assert_eq!(one.status, StatusCode::BAD_REQUEST);
    assert_eq!(one.json()["error"]["field"], "b");
}

#[tokio::test]
async fn responses_on_loopback_are_not_compressed() {
    let spans = (0..5_000).map(|_| span(1, 0, "step", 0, 1)).collect();
    let node = Node::start(Fake {
        pieces: vec![piece("shop", spans)],
        ..Fake::default()
    })
    .await;
    let url = format!("http://{}/v1/traces/{KEPT}/outline", node.http);
    let answer = send(Request::get(url).header("accept-encoding", "gzip"), "")
        .await
        .unwrap();
    assert!(answer.body.len() > 100_000);
    assert_eq!(answer.header("content-encoding"), "");
}
