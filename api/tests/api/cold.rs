//! The routes of the cold tier, and their client.

use serde_json::json;
use spandrel_api::client::{Client, ClientOptions};
use spandrel_api::dto::{ColdAdoptRequest, ColdOnRequest, ColdRestoreRequest};

use crate::support::{Fake, Node};

#[tokio::test]
async fn the_status_has_its_fields() {
    let node = Node::start(Fake::default()).await;
    let expected = json!({
        "enabled": true, "url": "file:///srv/cold", "afterSeconds": 604_800, "reachable": true, "error": null,
        "otherOwner": null, "commandError": null, "behind": false, "lostArchives": 0,
        "busy": false, "movedBefore": "1970-01-01T01:00:00Z", "archives": 24, "spans": "91000", "bytes": "8200000",
        "waitingHours": 2, "progress": null, "restores": [], "readOnly": false, "warnings": [], "node": "1",
        "nodes": [{
            "node": "1", "hotBytes": 0, "coldLocalBytes": 0, "freeBytes": 0, "growthBytesPerDay": null,
            "lastsSeconds": null, "waitingHours": 2, "error": null,
        }],
    });
    for path in ["/v1/admin/cold", "/v1/cluster/storage"] {
        assert_eq!(node.get(path).await.json(), expected);
    }
}

#[tokio::test]
async fn the_client_makes_each_change() {
    let node = Node::start(Fake::default()).await;
    let addr = node.http.to_string();
    let options = ClientOptions {
        addr,
        ..ClientOptions::default()
    };
    let client = Client::connect(options).await.unwrap();
    let on = ColdOnRequest {
        url: Some("file:///a".to_owned()),
        after: Some("2h".to_owned()),
    };
    let restore = ColdRestoreRequest {
        from: "1970-01-01T00:00:01Z".to_owned(),
        to: "1970-01-01T00:00:02Z".to_owned(),
        tenant: Some("shop".to_owned()),
        r#for: None,
    };
    assert_eq!(client.turn_cold_on(&on).await.unwrap().spans, 91_000);
    assert_eq!(node.post("/v1/admin/cold", "{}").await.status, 200);
    client.start_cold_move("0s").await.unwrap();
    client.start_cold_restore(&restore).await.unwrap();
    client.turn_cold_off().await.unwrap();
    client.turn_cold_on_accepting_loss(&on).await.unwrap();
    let adopt = ColdAdoptRequest {
        take_over: true,
        ..ColdAdoptRequest::default()
    };
    client.start_cold_adopt(&adopt).await.unwrap();
    client.start_cold_verify().await.unwrap();
    let expected = [
        "on Some(\"file:///a\") Some(7200)",
        "on None None",
        "move 0",
        "restore 1000000000-2000000000 shop 604800",
        "off",
        "on with loss Some(\"file:///a\")",
        "adopt true false",
        "verify",
    ];
    assert_eq!(*node.cold.calls.lock(), expected);
}

#[tokio::test]
async fn wrong_requests_change_nothing() {
    let node = Node::start(Fake::default()).await;
    for (path, body, status) in [
        ("", r#"{"url": "file:///absent"}"#, 503),
        ("", r#"{"after": "soon"}"#, 400),
        ("", r#"{"secret": "x"}"#, 400),
        ("?tenant=shop", "{}", 400),
        ("/move", "{}", 400),
        ("/move", r#"{"olderThan": "500ms"}"#, 400),
        ("/move?tenant=shop", r#"{"olderThan": "1d"}"#, 400),
        ("/restore", r#"{"from": "then", "to": "now"}"#, 400),
        (
            "/restore",
            r#"{"from": "-1d", "to": "now", "for": "0s"}"#,
            400,
        ),
        (
            "/restore",
            r#"{"from": "-1d", "to": "now", "tenant": "a/b"}"#,
            400,
        ),
        (
            "/restore?tenant=shop",
            r#"{"from": "-1d", "to": "now"}"#,
            400,
        ),
    ] {
        let answer = node.post(&format!("/v1/admin/cold{path}"), body).await;
        assert_eq!(answer.status, status, "{path} {body}");
    }
    assert!(node.cold.calls.lock().is_empty());
}
