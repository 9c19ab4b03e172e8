//! `POST /v1/sampling/try` and its client.

use std::time::Duration;

use http::Request;
use serde_json::json;
use spandrel_api::client::{Client, ClientOptions};
use spandrel_api::dto::DryRunRequest;
use spandrel_model::tenancy::AccessMode;
use tokio::sync::Notify;

use crate::support::{Answer, Fake, Node, send};

const FILE: &str = "policies:
- {name: few, type: throughput, traces_per_second: 5}
- {name: errors, type: status_code, status_codes: [ERROR]}
";

async fn ask(node: &Node, headers: &[(&str, &str)], body: serde_json::Value) -> Answer {
    let mut request = Request::post(format!("http://{}/v1/sampling/try", node.http));
    for (name, value) in headers {
        request = request.header(*name, *value);
    }
    send(request, body.to_string()).await.unwrap()
}

#[tokio::test]
async fn sums_become_daily_figures_and_a_token_of_one_tenant_gets_only_that() {
    let node = crate::access::node(AccessMode::Always).await;
    let (cookie, body) = (
        ("cookie", "spandrel-session=read-shop"),
        json!({"yaml": FILE}),
    );
    let own = ask(
        &node,
        &[cookie, ("sec-fetch-site", "same-origin")],
        body.clone(),
    )
    .await
    .json();
    let tried =
        json!({"traces": 2, "bytes": 5_000, "bytesPerDay": 720_000, "diskBytesPerDay": 144_000});
    assert_eq!(
        (&own["tried"], &own["window"]["seconds"]),
        (&tried, &json!(600.0))
    );
    let policies = json!([
        {"policy": "few", "keptTraces": 2, "droppedTraces": 0, "bytesPerDay": 720_000},
        {"policy": "errors", "keptTraces": 0, "droppedTraces": 0, "bytesPerDay": 0},
    ]);
    assert_eq!(own["policies"], policies);
    assert_eq!(
        own["lost"],
        json!({"traces": 1, "examples": ["01".repeat(16)]})
    );
    let all = ask(&node, &[("x-spandrel-token", "read-all")], body.clone())
        .await
        .json();
    let says = |answer: &serde_json::Value, text| answer["notes"].to_string().contains(text);
    assert!(
        says(&own, "extrapolate")
            && says(&own, "Only this tenant")
            && !says(&all, "Only this tenant")
    );

    let foreign = ask(&node, &[cookie, ("sec-fetch-site", "cross-site")], body).await;
    assert_eq!(foreign.status, 403);
    let requests = node.dry_runs.requests.lock();
    let callers = requests
        .iter()
        .map(|it| (it.tenant.as_str(), it.may_read_all));
    assert_eq!(
        Vec::from_iter(callers),
        [("shop", false), ("default", true)]
    );
}

#[tokio::test]
async fn a_faulty_request_is_refused_before_any_line() {
    let node = Node::start(Fake::default()).await;
    for (body, advice) in [
        (
            json!({"yaml": "policies:\n- {name: odd, type: nonsense}"}),
            "line 2",
        ),
        (json!({"yaml": FILE, "last": "0s"}), "above zero"),
        (json!({"yaml": FILE, "last": "soon"}), "`last` must be"),
        (json!({"yaml": FILE, "since": "1m"}), "unknown field"),
    ] {
        let answer = ask(&node, &[("accept", "application/x-ndjson")], body).await;
        assert!(
            answer.status == 400 && answer.text().contains(advice),
            "{answer:?}"
        );
    }
    assert!(node.dry_runs.requests.lock().is_empty());
}

#[tokio::test]
async fn the_client_gets_progress_and_errors_and_can_go_away() {
    use crate::support::fake_dry_runs::{FAILS, HANGS};

    let node = Node::start(Fake::default()).await;
    let options = ClientOptions {
        addr: node.http.to_string(),
        ..ClientOptions::default()
    };
    let client = Client::connect(options).await.unwrap();
    let over = |last: Duration| DryRunRequest {
        yaml: FILE.to_owned(),
        last: Some(format!("{}s", last.as_secs())),
    };
    let mut seen = Vec::new();
    let minute = over(Duration::from_secs(60));
    let answer = client.try_policy(&minute, |done| seen.push(done)).await;
    assert_eq!((answer.unwrap().traces, seen), (3, vec![0.4]));
    let failed = client.try_policy(&over(FAILS), drop).await.unwrap_err();
    assert_eq!(failed.refusal().unwrap().code, "pressure");

    let (hangs, begun) = (over(HANGS), Notify::new());
    tokio::select! {
        ended = client.try_policy(&hangs, |_| begun.notify_one()) => panic!("{ended:?}"),
        () = begun.notified() => {}
    }
    let abandoned = node.dry_runs.abandoned.notified();
    tokio::time::timeout(Duration::from_secs(60), abandoned)
        .await
        .unwrap();
}

/// A policy with a misspelled key kept nothing, and the dry run did not say why.
#[tokio::test]
async fn names_that_no_span_has_get_a_warning() {
    let yaml = r#"policies:
- {name: a, type: string_attribute, key: shop.contry, values: [CH]}
- {name: b, type: string_attribute, key: order.id, values: [rare]}
- {name: c, type: traceql, query: '{ resource.service.name = "paymnt" || span.zone = "a" }'}
- {name: d, type: traceql, query: '{ resource.service.name = "gateway" && span.items > 9 || name = "chrage" }'}
- {name: e, type: string_attribute, key: service.name, values: [gatewy, payment]}
"#;
    let node = crate::queries::shop().await;
    let answer = ask(&node, &[], json!({"yaml": yaml})).await.json();
    let expected = json!([
        "the tenant's spans have no attribute `shop.contry`; did you mean shop.country?",
        "the tenant's spans have no attribute `zone` in this time",
        "the tenant's spans have no operation `chrage`",
        "the tenant's spans have no service `gatewy`; did you mean gateway?",
        "the tenant's spans have no service `paymnt`; did you mean payment?",
    ]);
    assert_eq!(answer["warnings"], expected, "{answer}");

    *node.fake.search_reply.lock() = Err(spandrel_model::error::PortError::internal(
        "no search works",
    ));
    let answer = ask(&node, &[], json!({"yaml": yaml})).await.json();
    assert!(
        answer["warnings"][0]
            .as_str()
            .unwrap()
            .starts_with("not all names"),
        "{answer}"
    );
}
