//! Hints that explain small search results.

use opentelemetry_proto::tonic::trace::v1::Span;
use spandrel_api::client::SearchParameters;
use spandrel_model::ids::UnixNanos;
use spandrel_test_spans::{encoded, int, of_service, text};

use crate::client::client;
use crate::queries::{SEARCH, SERIES, ask, count, shop};
use crate::support::shop::Shop;
use crate::support::stock::Stock;
use crate::support::{Fake, Node};

/// A misspelled name gives a hint: with "no traces" alone, users search for the cause in the wrong place.
#[tokio::test]
async fn similar_names_are_suggested() {
    let node = Node::start(Fake {
        stock: Some(Stock::default()),
        ..Fake::default()
    })
    .await;
    let hint = "no service `a nmae`; did you mean a name?";
    let answer = node.get("/v1/traces/search?service=a+nmae").await;
    assert_eq!(answer.json()["hints"][0], hint);
    let selected = node.get("/v1/traces/search?service=a+nmae&selected=failed");
    assert_eq!(selected.await.json()["hints"][0], hint);
    let search = SearchParameters {
        services: vec!["a name".to_owned()],
        operation: Some("a nmae".to_owned()),
        ..SearchParameters::default()
    };
    let found = client(&node).await.search(&search).await.unwrap();
    assert_eq!(found.hints, ["no operation `a nmae`; did you mean a name?"]);
    // A search without names has no hints, so its response is the one that released clients know.
    let answer = node.get("/v1/traces/search").await;
    assert_eq!(answer.json().get("hints"), None);
}

/// The receipt is complete, which alone would look as if there had been no dropped traces.
#[tokio::test]
async fn deleted_drops_are_mentioned() {
    let node = Node::start(Fake {
        dropped_since: UnixNanos(1_797_886_800 * UnixNanos::PER_SECOND),
        ..Fake::default()
    })
    .await;
    let path = "/v1/traces/search?from=2026-12-21&to=2026-12-22&include=dropped";
    let answer = node.get(path).await;
    let hint = "dropped traces are known since 2026-12-21T21:00:00Z; older ones are forgotten";
    assert_eq!(answer.json()["hints"][0], hint);
    let later = path.replace("from=2026-12-21", "from=2026-12-21T21:00");
    assert_eq!(node.get(&later).await.json().get("hints"), None);
    let absent = node.get("/v1/traces/1234567890abcdef").await;
    let since = "dropped ones are known since 2020-09-13T12:26:40Z";
    assert!(absent.text().contains(since), "{absent:?}");
}

/// The only hint of a search, and the number of traces that its suggestion finds.
async fn advice(node: &Node, parameters: &[(&str, &str)]) -> (String, Option<usize>) {
    let answer = ask(node, SEARCH, parameters).await;
    assert_eq!(
        answer["hints"].as_array().map(Vec::len),
        Some(1),
        "{answer}"
    );
    let (hint, suggestion) = (
        answer["hints"][0].as_str().unwrap(),
        &answer["suggestions"][0],
    );
    let Some(query) = suggestion["query"].as_str() else {
        return (hint.to_owned(), None);
    };
    assert_eq!(suggestion["hint"], hint);
    (
        hint.to_owned(),
        Some(count(&ask(node, SEARCH, &[("q", query)]).await)),
    )
}

/// `--tag shop.country=CH --status error` found 4 of 13 failed traces, and called its answer complete.
#[tokio::test]
async fn conditions_on_different_spans_are_suggested() {
    let node = shop().await;
    let hint = "the conditions must hold on one span; on different spans they find 2 traces: \
                { status = error } && { any.shop.country = \"CH\" }";
    let native = [("tag", "shop.country=CH"), ("status", "error")];
    let q = ("q", r#"{ status = error && any.shop.country = "CH" }"#);
    for parameters in [&native[..], &[q], &[q, ("selected", "failed")]] {
        assert_eq!(advice(&node, parameters).await, (hint.to_owned(), Some(2)));
    }
    let nothing_more = ask(&node, SEARCH, &[("text", "shop.country=CH items=1")]).await;
    assert_eq!(nothing_more.get("hints"), None);
}

#[tokio::test]
async fn a_full_page_costs_no_further_search() {
    let node = shop().await;
    let searches = &node.fake.shop.as_ref().unwrap().searches;
    for more in [("limit", "1"), ("hints", "false")] {
        let answer = ask(
            &node,
            SEARCH,
            &[("text", "shop.country=CH status=error"), more],
        )
        .await;
        let asked = std::mem::take(&mut *searches.lock());
        assert_eq!((asked.len(), answer.get("hints")), (1, None));
    }
}

#[tokio::test]
async fn an_empty_result_names_its_cause() {
    let node = shop().await;
    let near = "no attribute `shop.contry`; did you mean shop.country?";
    for (parameter, expected, found) in [
        (("tag", "shop.contry=CH"), near, Some(3)),
        (("tag", "shop.contry != DE"), near, Some(3)),
        (
            ("q", "{} > {} && { span.shop.contry != nil }"),
            near,
            Some(3),
        ),
        (
            ("q", r#"{ span.name = "x" }"#),
            "no attribute `span.name`; did you mean the field name?",
            None,
        ),
        (
            ("operation", "chrage"),
            "no operation `chrage`; did you mean charge?",
            Some(3),
        ),
        (("exists", "zone"), "no attribute `zone` in this time", None),
        (
            ("q", r#"{ span.cloud.region = "south" }"#),
            "no `span.cloud.region`; did you mean resource.cloud.region?",
            Some(3),
        ),
        (
            ("text", "paymnt"),
            "no service `paymnt`; did you mean payment?",
            Some(3),
        ),
        (
            ("q", r#"{ .service.name = "paymnt" }"#),
            "no service `paymnt`; did you mean payment?",
            Some(3),
        ),
        (
            ("q", r#"{ rootServiceName = "gatway" }"#),
            "no service `gatway`; did you mean gateway?",
            Some(3),
        ),
        (
            ("tag", "shop.country=ch"),
            "no `shop.country` with the value `ch`; did you mean CH?",
            Some(3),
        ),
        (
            ("value", "ord-"),
            "a value must match a whole text; this query looks for a part: ",
            Some(3),
        ),
        (
            ("q", r#"{ name =~ "check" }"#),
            "a pattern must match a whole text; ",
            Some(3),
        ),
        (
            ("tag", "order.id=~ord-(1"),
            "`~ord-(1` was searched as it is, ",
            None,
        ),
    ] {
        let (hint, suggested) = advice(&node, &[parameter]).await;
        assert!(hint.starts_with(expected), "{parameter:?}: {hint}");
        assert_eq!(suggested, found, "{parameter:?}");
    }
    let with_colon = ask(&node, SEARCH, &[("text", "shop.country:CH")]).await;
    assert_eq!(count(&with_colon), 3);
    // The status has answered this, so the missing attribute `span.kind` is no cause.
    assert_eq!(
        ask(&node, SEARCH, &[("tag", "span.kind=consumer")])
            .await
            .get("hints"),
        None
    );
}

#[tokio::test]
async fn a_comparison_with_another_type_gets_the_query_that_works() {
    let node = shop().await;
    let as_text =
        "`span.psp.code` is stored as text but compared with a number; this query matches both: ";
    let as_number =
        "`.items` is stored as a number but compared with text; this query matches both: ";
    for (q, expected, found) in [
        ("{ span.psp.code = 503 }", as_text, 3),
        (
            "{ span.psp.code >= 500 && span.psp.code < 600 }",
            as_text,
            3,
        ),
        (r#"{ .items = "2" }"#, as_number, 1),
        (r#"{ .items =~ "[12]" }"#, as_number, 2),
    ] {
        let (hint, suggested) = advice(&node, &[("q", q)]).await;
        assert!(hint.starts_with(expected), "{q}: {hint}");
        assert_eq!(suggested, Some(found), "{q}");
    }
    assert_eq!(
        ask(&node, SEARCH, &[("q", "{ .items > 7 }")])
            .await
            .get("hints"),
        None
    );
}

#[tokio::test]
async fn series_that_miss_spans_get_hints() {
    let node = shop().await;
    for (q, better) in [
        (
            "{ .psp.code > 499 } | rate()",
            "{ any.psp.code > 499 } | rate()",
        ),
        (
            "{ status = error || .psp.code > 499 } | rate()",
            "{ status = error || any.psp.code > 499 } | rate()",
        ),
        ("{ span.itms > 1 } | rate()", "{ span.items > 1 } | rate()"),
    ] {
        let answer = ask(&node, SERIES, &[("q", q)]).await;
        assert_eq!(answer["suggestions"][0]["query"], better, "{answer}");
    }
    let answer = ask(
        &node,
        SERIES,
        &[("q", "{ false } | sum_over_time(span.itms)")],
    )
    .await;
    assert_eq!(
        answer["hints"][1],
        "no attribute `itms`; did you mean items?"
    );
}

#[tokio::test]
async fn a_last_beside_from_is_said_to_be_ignored() {
    let node = shop().await;
    for (route, more) in [
        (SEARCH, ("q", "{}")),
        (SERIES, ("q", "{} | rate()")),
        ("/v1/cost", ("limit", "1")),
        ("/v1/doctor", ("service", "none")),
    ] {
        for other in ["from", "to"] {
            let answer = ask(&node, route, &[more, ("last", "5m"), (other, "1h ago")]).await;
            let is_told = answer["hints"].to_string().contains("`last` is ignored");
            assert_eq!(is_told, other == "from", "{route}");
        }
    }
}

#[tokio::test]
async fn series_name_a_step_that_is_still_running() {
    let node = shop().await;
    for (end, is_running) in [(("last", "2h"), true), (("to", "48h ago"), false)] {
        let answer = ask(&node, SERIES, &[("q", "{} | rate()"), ("step", "24h"), end]).await;
        assert_eq!(answer["runningFrom"].is_string(), is_running);
    }
}

/// A search by the stable keys silently missed the spans of libraries that send the older ones.
#[tokio::test]
async fn other_names_of_a_key_are_suggested() {
    for is_archived in [false, true] {
        check_other_names(is_archived).await;
    }
}

async fn check_other_names(is_archived: bool) {
    let stable = |code| int("http.response.status_code", code);
    let older = |code| int("http.status_code", code);
    let spans = [
        vec![stable(502)],
        vec![older(500), text("http.method", "GET")],
        vec![stable(404), older(404)],
    ];
    let traces = spans
        .map(|attributes| {
            encoded([of_service(
                "shop",
                [Span {
                    attributes,
                    ..Span::default()
                }],
            )])
        })
        .into();
    let shop = Some(Shop {
        traces,
        is_archived,
        ..Shop::default()
    });
    let node = Node::start(Fake {
        shop,
        ..Fake::default()
    })
    .await;
    for (text, limit, named, found) in [
        ("http.response.status_code>=500", "9", "http.status_code", 2),
        ("http.response.status_code>=500", "1", "http.status_code", 2),
        (
            "{ span.http.status_code >= 500 }",
            "9",
            "http.response.status_code",
            2,
        ),
        (
            "http.response.status_code=500 http.request.method=GET",
            "9",
            "http.method",
            1,
        ),
    ] {
        let (hint, better) = advice(&node, &[("text", text), ("limit", limit)]).await;
        assert!(
            hint.starts_with(&format!("some spans have `{named}`")),
            "{hint}"
        );
        assert_eq!(better, Some(found), "{hint}");
    }
    let misses_none = ask(&node, SEARCH, &[("text", "http.status_code=404")]).await;
    assert_eq!(misses_none.get("hints"), None);
}

/// `{ duration > 500 }` found every trace, and nothing said why.
#[tokio::test]
async fn a_duration_without_a_unit_gets_a_hint_even_on_a_full_page() {
    let node = shop().await;
    for (q, lacks_unit) in [
        ("{ duration > 500 }", true),
        ("{ duration < 500 }", true),
        ("{ traceDuration > 0.5 }", true),
        ("{ duration > 0 }", false),
        ("{ duration > 500us }", false),
        ("{ duration > 5us }", false),
        ("{ duration < 500ns }", false),
        ("{ traceDuration > 500ns }", false),
    ] {
        let found = ask(&node, SEARCH, &[("q", q), ("limit", "1")]).await;
        let series = ask(&node, SERIES, &[("q", &format!("{q} | rate()"))]).await;
        for hints in [&found["hints"], &series["hints"]] {
            assert_eq!(hints.to_string().contains("nanoseconds"), lacks_unit, "{q}");
        }
    }
}
