//! `GET /v1/cost`: its parameters, the rows that it lists, and its rule; and the daily budgets that are compared with it.

use std::time::Duration;

use serde_json::json;
use spandrel_api::client::{Client, ClientOptions, CostParameters};
use spandrel_api::dto::ApplyLimitsRequest;
use spandrel_model::ids::UnixNanos;
use spandrel_model::query::Value;
use spandrel_model::series::{Cost, Costs};

use crate::support::{Fake, Node};

fn cost(spans: f64, bytes: f64, disk_bytes: f64) -> Cost {
    Cost {
        spans,
        bytes,
        disk_bytes,
    }
}

/// A node with these two rows, a third one, and some that it has merged.
async fn with_rows(first: Value, second: Value) -> Node {
    let fake = Fake::default();
    fake.cost.lock().1.costs = Costs {
        rows: vec![
            (first, cost(5.0, 500.0, 80.4)),
            (second, cost(3.0, 300.0, 10.0)),
            ("third".into(), cost(1.0, 150.0, 5.0)),
        ],
        merged: cost(1.0, 50.0, 4.6),
        total: cost(10.0, 1_000.0, 100.0),
        spans_without_page: 2.0,
    };
    Node::start(fake).await
}

#[tokio::test]
async fn rows_past_the_limit_are_summed_and_estimates_are_named() {
    let node = with_rows(Value::Int(503), Value::Nil).await;
    let answer = node.get("/v1/cost?limit=2").await.json();
    assert_eq!(answer["by"], "resource.service.name");
    let rows = json!([
        {"value": 503, "keptSpans": 5, "keptBytes": 500, "diskBytes": 80, "share": 0.5},
        {"value": null, "keptSpans": 3, "keptBytes": 300, "diskBytes": 10, "share": 0.3},
    ]);
    assert_eq!(answer["rows"], rows);
    let other = json!({"keptSpans": 2, "keptBytes": 200, "diskBytes": 10, "share": 0.2});
    assert_eq!(
        (&answer["other"], &answer["total"]["share"]),
        (&other, &json!(1.0))
    );
    assert!(answer.get("dropRule").is_none());
    let hints = answer["hints"].to_string();
    for part in ["an estimate", "leave out 2 spans", "may lack"] {
        assert!(hints.contains(part), "{hints}");
    }
    let asked = node.fake.cost.lock().0.clone().unwrap();
    assert_eq!(asked.to.since(asked.from), 3_600 * UnixNanos::PER_SECOND);
    for (parameters, field) in [
        ("by=", "by"),
        ("by=service.name", "by"),
        ("by=name)%20|%20rate(", "by"),
        ("limit=1001", "limit"),
        ("last=soon", "last"),
    ] {
        let refused = node.get(&format!("/v1/cost?{parameters}")).await;
        assert_eq!(refused.status, 400, "{parameters}");
        assert_eq!(refused.json()["error"]["field"], field, "{parameters}");
    }
}

#[tokio::test]
async fn the_client_gets_a_rule_for_the_largest_key_that_can_be_dropped() {
    let node = with_rows("spandrel.changed".into(), "a: \"b\"".into()).await;
    let options = ClientOptions {
        addr: node.http.to_string(),
        tenant: Some("shop".to_owned()),
        ..ClientOptions::default()
    };
    let client = Client::connect(options).await.unwrap();
    let mut parameters = CostParameters::default();
    parameters.by = Some("key".to_owned());
    parameters.to = Some(UnixNanos(1_800_000_000_123_456_789));
    parameters.last = Some(Duration::from_secs(90));
    let answer = client.cost(&parameters).await.unwrap();
    let rule = r#"- {key: "a: \"b\"", do: drop, tenants: [shop]}"#;
    assert_eq!(answer.drop_rule.as_deref(), Some(rule));
    assert_eq!(answer.rows[1].amount.share, 0.1);
    let asked = node.fake.cost.lock().0.clone().unwrap();
    assert_eq!(
        (asked.tenant.as_str(), Some(asked.to)),
        ("shop", parameters.to)
    );
    assert_eq!(asked.to.since(asked.from), 90 * UnixNanos::PER_SECOND);
    parameters.by = Some("span.\"a&b\"".to_owned());
    assert_eq!(
        Some(client.cost(&parameters).await.unwrap().by),
        parameters.by
    );
}

/// The report advised dropping the largest attribute, however small it was.
#[tokio::test]
async fn a_small_or_unknown_share_gets_no_rule() {
    let node = with_rows("a".into(), "b".into()).await;
    for disk_bytes in [900.0, 0.0] {
        node.fake.cost.lock().1.costs.total.disk_bytes = disk_bytes;
        let answer = node.get("/v1/cost?by=key").await.json();
        assert_eq!(answer["rows"][0]["value"], "a");
        assert_eq!(answer.get("dropRule"), None);
    }
}

async fn keeping_173_mb_a_day() -> Node {
    let fake = Fake {
        kept_bytes_per_second: Some(2_000.0),
        ..Fake::default()
    };
    Node::start(fake).await
}

#[tokio::test]
async fn a_budget_far_below_the_kept_bytes_gets_a_warning() {
    let node = keeping_173_mb_a_day().await;
    let options = ClientOptions {
        addr: node.http.to_string(),
        ..ClientOptions::default()
    };
    let client = Client::connect(options).await.unwrap();
    for (of, budget, warns) in [
        ("tenants", "12MB", true),
        ("tiers", "12MB", true),
        ("tenants", "100MB", false),
    ] {
        let request = ApplyLimitsRequest {
            yaml: format!("{of}: {{default: {{kept_bytes_per_day: {budget}}}}}"),
            dry_run: true,
        };
        let applied = client.apply_limits_with(&request, false).await.unwrap();
        let told = applied.warnings.concat();
        assert_eq!(
            told.contains("`default` keeps about 173MB a day"),
            warns,
            "{told}"
        );
    }
}

#[tokio::test]
async fn a_budget_shows_its_use() {
    let node = keeping_173_mb_a_day().await;
    let answer = node.get("/v1/tenant?tenant=budgeted").await.json();
    assert_eq!(answer["limits"][0]["now"], 172.8e6, "{answer}");
}
