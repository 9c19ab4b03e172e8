//! The keys and values of menus, variables and completion.

use serde_json::json;

use super::client::{Grafana, list, text};
use super::shop::LONG_ROUTE_BYTES;

pub(super) async fn check(grafana: Grafana) {
    keys_have_scopes(grafana).await;
    values_have_types(grafana).await;
    native_lists_keep_their_form(grafana).await;
}

async fn keys_have_scopes(grafana: Grafana) {
    let mut scopes = list(&grafana.tags(2, "", "").await["scopes"]);
    let intrinsic = scopes.pop().unwrap();
    assert_eq!(intrinsic["name"], "intrinsic");
    for name in ["name", "status", "span:kind", "trace:rootService"] {
        assert!(list(&intrinsic["tags"]).contains(&json!(name)), "{name}");
    }
    let of_spans = [
        "db.system.name",
        "http.route",
        "http.status_code",
        "plan",
        "share/of all",
        "user",
        "user.id",
    ];
    let of_events = [
        "exception.message",
        "exception.stacktrace",
        "exception.type",
    ];
    let expected = [
        json!({"name": "span", "tags": of_spans}),
        json!({"name": "resource", "tags": ["plan", "service.name"]}),
        json!({"name": "event", "tags": of_events}),
        json!({"name": "link", "tags": ["cause"]}),
        json!({"name": "instrumentation", "tags": ["pooled"]}),
    ];
    assert_eq!(scopes, expected);
    assert_eq!(
        grafana.tags(2, "event", "").await["scopes"],
        json!([expected[2]])
    );
    assert_eq!(
        grafana.tags(1, "span", "").await["tagNames"],
        json!(of_spans)
    );
    assert_eq!(list(&grafana.tags(1, "", "").await["tagNames"]).len(), 13);
    let of_payment = grafana
        .tags(1, "span", r#"{resource.service.name="payment" && "#)
        .await;
    assert_eq!(of_payment["tagNames"], json!(["db.system.name"]));
}

async fn values_have_types(grafana: Grafana) {
    let services = ["string frontend", "string mailer", "string payment"];
    for (tag, q, expected) in [
        ("resource.service.name", "", &services[..]),
        (
            "resource.service.name",
            "{nestedSetParent<0 && true}",
            &services[..1],
        ),
        (
            "span.http.status_code",
            "{}",
            &["int 200", "string 200", "int 500"],
        ),
        ("resource.plan", "", &["string internal"]),
        ("span.plan", "{status=error && span.plan=}", &["string a.b"]),
        ("span.user.id", "", &["int 7"]),
        ("span.share/of all", "", &["float 0.5"]),
        (".pooled", "", &["bool true"]),
        ("event.exception.type", "", &["string Declined"]),
        ("link.cause", "", &["string order"]),
        ("span.cause", "", &[]),
        (
            "name",
            r#"{resource.service.name="payment"}"#,
            &["string Charge", "string SELECT"],
        ),
        ("event:name", "", &["string exception"]),
        ("rootName", "{kind=client}", &["string POST /checkout"]),
        (
            "status",
            "",
            &["keyword error", "keyword ok", "keyword unset"],
        ),
        (
            "duration",
            "{kind=client}",
            &["duration 10ms", "duration 50ms"],
        ),
    ] {
        assert_eq!(grafana.values(2, tag, q).await, expected, "{tag} {q}");
    }
    assert_eq!(
        grafana.values(1, "plan", "").await,
        ["a.b", "c.d", "free", "gold", "internal"]
    );
    assert_eq!(
        grafana.values(1, "http.status_code", "").await,
        ["200", "500"]
    );
    let cut = grafana.json("/api/search/tag/plan/values?limit=2").await;
    assert_eq!(list(&cut["tagValues"]).len(), 2);
    assert_ne!(cut["metrics"]["completedJobs"], cut["metrics"]["totalJobs"]);
}

async fn native_lists_keep_their_form(grafana: Grafana) {
    let tags = list(&grafana.json("/v1/tags?prefix=p").await["tags"]);
    let scopes: Vec<String> = tags.iter().map(|tag| text(&tag["scope"])).collect();
    assert_eq!(scopes, ["span", "instrumentation"], "plan and pooled");
    let routes = list(&grafana.json("/v1/tags/http.route/values").await["values"]);
    let lengths: Vec<usize> = routes.iter().map(|one| text(&one["value"]).len()).collect();
    assert_eq!(lengths, [LONG_ROUTE_BYTES]);
}
