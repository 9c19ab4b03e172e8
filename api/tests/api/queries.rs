//! TraceQL and typed text in the native protocols.

use http::StatusCode;
use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use serde_json::{Value, json};
use spandrel_api::client::{SearchOptions, SearchParameters, SeriesParameters};
use spandrel_model::ids::UnixNanos;

use crate::client::client;
use crate::support::shop::Shop;
use crate::support::{Answer, Fake, KEPT, Node};

pub const SEARCH: &str = "/v1/traces/search";
pub const SERIES: &str = "/v1/query/series";
const READ: &str = "/v1/query/read";

pub async fn shop() -> Node {
    let shop = Some(Shop::default());
    Node::start(Fake {
        shop,
        ..Fake::default()
    })
    .await
}

async fn get(node: &Node, route: &str, parameters: &[(&str, &str)]) -> Answer {
    let pair = |(name, value): &(&str, &str)| {
        format!("{name}={}", utf8_percent_encode(value, NON_ALPHANUMERIC))
    };
    let pairs: Vec<String> = parameters.iter().map(pair).collect();
    node.get(&format!("{route}?{}", pairs.join("&"))).await
}

/// The body of a successful answer.
pub async fn ask(node: &Node, route: &str, parameters: &[(&str, &str)]) -> Value {
    let answer = get(node, route, parameters).await;
    assert_eq!(answer.status, StatusCode::OK, "{parameters:?}: {answer:?}");
    answer.json()
}

pub fn count(answer: &Value) -> usize {
    answer["traces"].as_array().unwrap().len()
}

#[tokio::test]
async fn a_query_returns_its_spans_by_both_protocols() {
    let node = shop().await;
    let q = "{ span.items > 1 } | by(status) | select(span.order.id)";
    let answer = ask(&node, SEARCH, &[("q", q), ("contains", "keyerror")]).await;
    let span = json!({
        "spanId": "0101010101010101", "service": "gateway", "name": "POST /checkout", "status": "unset",
        "startTime": "2023-11-14T22:13:20.000000000Z", "durationMs": 1.5,
        "fields": {"span.items": 2, "span.order.id": "ord-2", "status": "unset"},
    });
    let set = json!({"matched": 1, "attributes": {"by(status)": "unset"}, "spans": [span]});
    assert_eq!(
        (count(&answer), &answer["traces"][0]["spanSets"]),
        (1, &json!([set]))
    );

    let mut options = SearchOptions::default();
    (options.query, options.contains) = (Some(q.to_owned()), vec!["keyerror".to_owned()]);
    let found = client(&node)
        .await
        .search_with(&SearchParameters::default(), &options)
        .await;
    let found = serde_json::to_value(found.unwrap()).unwrap();
    assert_eq!(
        (&found["traces"], &found["query"]),
        (&answer["traces"], &answer["query"])
    );
}

#[tokio::test]
async fn native_parameters_are_shown_as_a_query_and_have_spans_on_request() {
    let node = shop().await;
    let answer = ask(
        &node,
        SEARCH,
        &[("service", "payment"), ("tag", "psp.code=503")],
    )
    .await;
    assert_eq!(
        answer["query"],
        r#"{ resource.service.name = "payment" && any.psp.code = "503" }"#
    );
    assert_eq!(
        (count(&answer), answer["traces"][0].get("spanSets")),
        (3, None)
    );
    let answer = ask(&node, SEARCH, &[("tag", "error=true"), ("spss", "1")]).await;
    assert_eq!(
        (
            count(&answer),
            &answer["traces"][0]["spanSets"][0]["matched"]
        ),
        (2, &json!(1))
    );
}

#[tokio::test]
async fn surveys_and_the_slowest_take_any_query() {
    let node = shop().await;
    let q = ("q", "{} > { status = error }");
    let counted = ask(&node, "/v1/traces/distribution", &[q]).await;
    assert_eq!(counted["traces"], 1);
    assert_eq!(node.fake.search.lock().as_ref().unwrap().spans_per_set, 0);
    ask(&node, "/v1/traces/differences", &[q]).await;
    for more in [
        ("order", "slowest"),
        ("selected", "failed"),
        ("selected", "slow"),
        ("include", "dropped"),
    ] {
        let answer = ask(&node, SEARCH, &[q, more]).await;
        assert_eq!(count(&answer), 1, "{more:?}");
        assert_eq!(
            answer["traces"][0]["spanSets"][0]["spans"][0]["name"],
            "charge"
        );
    }
}

#[tokio::test]
async fn a_fault_is_refused_with_its_place() {
    let node = shop().await;
    let q = r#"{ .a = "😀" && service = 1 }"#;
    for (route, field) in [(SEARCH, "q"), (SERIES, "q"), (READ, "text")] {
        let answer = get(&node, route, &[(field, q)]).await;
        assert_eq!(answer.status, StatusCode::BAD_REQUEST);
        let error = &answer.json()["error"];
        assert_eq!(
            json!([error["field"], error["from"], error["to"]]),
            json!([field, 15, 22])
        );
    }
    let refused = client(&node)
        .await
        .series(q, &SeriesParameters::default())
        .await
        .unwrap_err();
    assert_eq!(
        refused.refusal().map(|error| (error.from, error.to)),
        Some((Some(15), Some(22)))
    );
    for (route, parameters, advice) in [
        (
            SEARCH,
            [("q", "{} | rate()"), ("limit", "1")],
            "/v1/query/series",
        ),
        (SERIES, [("q", "{}"), ("step", "1m")], "rate()"),
        (
            SERIES,
            [("q", "{} | rate()"), ("exemplars", "1001")],
            "0 to 1000",
        ),
        (SEARCH, [("q", "{}"), ("spss", "101")], "0 to 100"),
    ] {
        let answer = get(&node, route, &parameters).await;
        assert!(
            answer.status == 400 && answer.text().contains(advice),
            "{answer:?}"
        );
    }
}

#[tokio::test]
async fn words_are_a_service_a_whole_value_or_a_part() {
    let node = shop().await;
    for (text, query, traces) in [
        ("payment", r#"{ resource.service.name = "payment" }"#, 3),
        ("ord-1", r#"{ .* = "ord-1" }"#, 1),
        ("ord-200", r#"{ contains("ord-200") }"#, 1),
        ("ord-9", r#"{ .* = "ord-9" }"#, 0),
        ("KeyError", r#"{ contains("KeyError") }"#, 2),
        ("'No such table'", r#"{ contains("No such table") }"#, 2),
        ("items>=2", "{ any.items >= 2 }", 2),
    ] {
        let reading = ask(&node, READ, &[("text", text)]).await;
        assert_eq!(reading, json!({"kind": "search", "query": query}));
        assert_eq!(
            count(&ask(&node, SEARCH, &[("text", text)]).await),
            traces,
            "{text}"
        );
    }
    let trace = ask(&node, READ, &[("text", KEPT)]).await;
    assert_eq!(
        (&trace["kind"], &trace["traceId"]),
        (&json!("trace"), &json!(KEPT))
    );
    let search = SearchParameters {
        tags: vec!["a=b&c".to_owned()],
        ..SearchParameters::default()
    };
    let client = client(&node).await;
    let series = client
        .read_query("{} | rate()", &search, &SearchOptions::default())
        .await
        .unwrap();
    assert_eq!(
        (&*series.kind, &*series.query),
        ("series", r#"{ any.a = "b&c" } | rate()"#)
    );
}

#[tokio::test]
async fn series_are_the_same_by_both_protocols() {
    let node = shop().await;
    let q = "{ status = error } | rate()";
    let range = [("from", "2023-11-14T22:00"), ("to", "2023-11-14T23:00")];
    let answer = ask(
        &node,
        SERIES,
        &[("q", q), ("step", "1m"), range[0], range[1]],
    )
    .await;
    let time = "2023-11-14T22:00:00.000000000Z";
    let exemplar =
        json!({"traceId": "01".repeat(16), "spanId": "02".repeat(8), "time": time, "value": 0.25});
    let series = json!({"labels": {"p": 0.5}, "samples": [{"time": time, "value": 2.0}], "exemplars": [exemplar]});
    assert_eq!(answer["series"], json!([series]));
    let about = ["stepMs", "unit", "isEstimate", "hints", "query"].map(|name| &answer[name]);
    let exact = answer["hints"][1].as_str().unwrap();
    assert!(exact.contains("/v1/services/statistics"), "{exact}");
    assert_eq!(
        json!(about),
        json!([60_000.0, "perSecond", true, ["a note", exact], q])
    );

    let mut parameters = SeriesParameters::default();
    let at = |seconds: u64| Some(UnixNanos(seconds * UnixNanos::PER_SECOND));
    (parameters.from, parameters.to) = (at(1_699_999_200), at(1_700_002_800));
    parameters.step = Some(std::time::Duration::from_secs(60));
    let found = client(&node).await.series(q, &parameters).await.unwrap();
    assert_eq!(serde_json::to_value(found).unwrap(), answer);
}

#[tokio::test]
async fn completions_have_words_keys_and_values() {
    let node = shop().await;
    for (q, from, text, kind) in [
        ("{ dur", 2, "duration", "intrinsic"),
        ("{ span.sh", 2, "span.shop.country", "key"),
        ("{ region", 2, "resource.cloud.region", "key"),
        (
            "{ .a = \"😀\" && span.psp.code = \"5",
            31,
            "\"503\"",
            "value",
        ),
        ("{ .items = ", 11, "2", "value"),
        ("{ resource.service.name = \"p", 26, "\"payment\"", "value"),
        ("{ name = \"ch", 9, "\"charge\"", "value"),
    ] {
        let answer = ask(&node, "/v1/query/complete", &[("q", q)]).await;
        let items = answer["items"].as_array().unwrap();
        assert!(
            items.contains(&json!({"text": text, "kind": kind})),
            "{q}: {answer}"
        );
        assert!(
            answer["from"] == from && answer["error"]["message"].is_string(),
            "{q}: {answer}"
        );
    }
    let inside = ask(
        &node,
        "/v1/query/complete",
        &[("q", "{ status = error }"), ("at", "12")],
    )
    .await;
    assert_eq!(
        json!([inside["from"], inside["to"], inside["error"]]),
        json!([11, 16, null])
    );
}

#[tokio::test]
async fn the_node_says_which_texts_are_whole_queries() {
    let node = shop().await;
    for (text, is_query, is_comparison) in [
        (" ({ } | rate())", true, false),
        ("{ } | compare({ status = error })", true, true),
        (r#"{ name = "| compare({" } | rate()"#, true, false),
        (r#"{"level": "error"}"#, false, false),
        ("GET /orders/{id}", false, false),
    ] {
        let reading = ask(&node, READ, &[("text", text)]).await;
        let completed = ask(&node, "/v1/query/complete", &[("q", text), ("at", "0")]).await;
        let flags = [
            &reading["textIsQuery"],
            &completed["textIsQuery"],
            &reading["isComparison"],
        ];
        assert_eq!(
            flags.map(|flag| *flag == true),
            [is_query, is_query, is_comparison],
            "{text}"
        );
    }
}

#[tokio::test]
async fn words_are_completed_without_names() {
    let node = Node::start(Fake {
        names_fail: true,
        ..Fake::default()
    })
    .await;
    let answer = ask(&node, "/v1/query/complete", &[("q", "{ stat")]).await;
    assert_eq!(
        answer["items"][0],
        json!({"text": "status", "kind": "intrinsic"})
    );
}

#[tokio::test]
async fn a_policy_that_compares_text_with_a_number_gets_a_warning() {
    let node = shop().await;
    let stored = "`span.psp.code` is stored as text but compared with a number";
    for (query, advice) in [
        (
            "{ span.psp.code = 502 }",
            Some(r#"this matches both: span.psp.code = 502 || span.psp.code = "502""#),
        ),
        (
            "{} && { span.psp.code >= 500 }",
            Some("the policy type `numeric_attribute` matches both"),
        ),
        ("{ span.items > 1 }", None),
    ] {
        let yaml = format!("policies: [{{name: a, type: traceql, query: '{query}'}}]");
        let answer = node
            .post("/v1/admin/policy", &json!({"yaml": yaml}).to_string())
            .await;
        assert_eq!(answer.status, StatusCode::OK);
        let warning = advice.map(|advice| {
            format!("the sampling policy misses spans of tenant `default`: {stored}; {advice}")
        });
        assert_eq!(answer.json()["warnings"][0], json!(warning), "{query}");
    }
}
