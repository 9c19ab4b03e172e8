//! The searches and metrics queries of the data source.

use serde_json::{Value, json};

use super::client::Field::{Entry, Number, Text};
use super::client::{Grafana, SECOND, escaped, list, pairs};
use super::numbers;

pub(super) async fn check(grafana: Grafana) {
    // "Save & test" with streaming.
    assert_eq!(numbers(&grafana.search("{}", 1, 3).await), [13]);
    the_form_finds_traces(grafana).await;
    a_trace_has_its_fields(grafana).await;
    older_clients_find_traces(grafana).await;
    metrics_have_samples_and_exemplars(grafana).await;
}

async fn the_form_finds_traces(grafana: Grafana) {
    let checkouts: Vec<u64> = (1..=12).rev().collect();
    for (q, expected) in [
        (
            r#"{resource.service.name="mailer" && name="send"}"#,
            &[13][..],
        ),
        (
            r#"{(span.plan="free" || span.plan="gold")}"#,
            &[10, 9, 6, 5, 2, 1],
        ),
        (
            r#"{(span.plan!="free" && span.plan!="gold")}"#,
            &[12, 11, 8, 7, 4, 3],
        ),
        (r#"{span.plan=~"free|go"}"#, &[9, 5, 1]),
        (r#"{span.plan=~"a\\.b|c\\.d"}"#, &[12, 11, 8, 7, 4, 3]),
        ("{status=error && duration>500ms}", &[12, 8]),
        ("{traceDuration>1s}", &[12, 11]),
        ("{kind=server}", &checkouts),
        ("{kind=consumer} with (most_recent=true)", &[13]),
    ] {
        assert_eq!(numbers(&grafana.search(q, 20, 3).await), expected, "{q}");
    }
    // Checkout 12 begins before this range and reaches into it.
    let (start, end) = (grafana.start + 116, grafana.start + 117);
    let short = Grafana {
        start,
        end,
        ..grafana
    };
    assert_eq!(numbers(&short.search("{}", 20, 3).await), [12]);
}

async fn a_trace_has_its_fields(grafana: Grafana) {
    let start = ((grafana.start + 115) * SECOND).to_string();
    let q = r#"{name = "POST /checkout" && span.http.status_code >= 500 || status = error} | count() > 1"#;
    let set = json!({
        "matched": 2,
        "attributes": [{"key": "count()", "value": {"intValue": "2"}}],
        "spans": [{
            "spanID": "0000000000000001",
            "name": "POST /checkout",
            "startTimeUnixNano": start,
            "durationNanos": "1200000000",
            "attributes": [
                {"key": "http.status_code", "value": {"intValue": "500"}},
                {"key": "status", "value": {"stringValue": "error"}},
            ],
        }],
    });
    let expected = json!({
        "traceID": "0000000000000000000000000000000c",
        "rootServiceName": "frontend",
        "rootTraceName": "POST /checkout",
        "startTimeUnixNano": start,
        "durationMs": 1200,
        "spanSet": set,
        "spanSets": [set],
        "serviceStats": {
            "frontend": {"spanCount": 2, "errorCount": 1},
            "payment": {"spanCount": 2, "errorCount": 1},
        },
    });
    assert_eq!(grafana.search(q, 1, 1).await, [expected]);

    let grouped = grafana
        .search("{kind=client} | by(resource.service.name)", 1, 3)
        .await;
    let sets = list(&grouped[0]["spanSets"]);
    let groups: Vec<String> = sets.iter().map(|set| pairs(&set["attributes"])).collect();
    assert_eq!(
        groups,
        [
            "by(resource.service.name)=frontend",
            "by(resource.service.name)=payment"
        ]
    );
    let orphan = grafana
        .search("{kind=consumer && span.plan=nil}", 1, 3)
        .await;
    assert_eq!(orphan[0]["rootServiceName"], "mailer");
    assert_eq!(
        pairs(&orphan[0]["spanSet"]["spans"][0]["attributes"]),
        "kind=consumer plan=nil"
    );
}

async fn older_clients_find_traces(grafana: Grafana) {
    let tags = escaped(r#"http.status_code=500 service.name="PAY""#);
    let path = format!("/api/search?tags={tags}&minDuration=500ms&maxDuration=1s");
    let request = [
        Entry(1, "http.status_code", "500"),
        Entry(1, "service.name", "PAY"),
        Number(2, 500),
        Number(3, 1_000),
        Number(5, grafana.start),
        Number(6, grafana.end),
    ];
    let found = grafana.both(&path, "Search", &request).await;
    assert_eq!(numbers(&list(&found["traces"])), [8]);
}

fn samples(series: &Value) -> Vec<f64> {
    let samples = list(&series["samples"]);
    samples
        .iter()
        .map(|one| one["value"].as_f64().unwrap())
        .collect()
}

async fn metrics_have_samples_and_exemplars(grafana: Grafana) {
    let q = "{status=error && nestedSetParent<0} | count_over_time()";
    let series = grafana.range(q, 30).await;
    assert_eq!(pairs(&series[0]["labels"]), "__name__=count_over_time");
    assert_eq!(samples(&series[0]), [0.0, 0.0, 1.0, 1.0, 1.0]);
    let ms = |seconds: u64| ((grafana.start + seconds) * 1_000).to_string();
    assert_eq!(series[0]["samples"][4]["timestampMs"], ms(120));
    let exemplar = &series[0]["exemplars"][0];
    let labels = format!("span:id={:016x} trace:id={:032x}", 1, 4);
    assert_eq!(pairs(&exemplar["labels"]), labels);
    assert_eq!(
        (&exemplar["timestampMs"], &exemplar["value"]),
        (&json!(ms(35)), &json!(0.4))
    );

    let (start, end) = (grafana.start, grafana.end);
    let date = spandrel_api::time::format_instant(spandrel_model::ids::UnixNanos(end * SECOND));
    for range in [
        format!("start={}&end={}&step=30", start * SECOND, end * SECOND),
        format!("start={start}.0&end={date}&step=30000ms"),
        format!("since=2m&end={end}&step=30.0"),
    ] {
        let path = format!("/api/metrics/query_range?q={}&{range}", escaped(q));
        assert_eq!(
            list(&grafana.json(&path).await["series"]),
            series,
            "{range}"
        );
    }

    let instant = grafana
        .instant("{kind=server} | count_over_time() by (span.http.status_code)")
        .await;
    let shown = |one: &Value| (pairs(&one["labels"]), one["value"].as_f64().unwrap());
    let mut instant: Vec<_> = instant.iter().map(shown).collect();
    instant.sort_by(|a, b| a.0.cmp(&b.0));
    let label = |code| format!("span.http.status_code={code}");
    assert_eq!(
        instant,
        [
            (label("200"), 9.0),
            (label("500"), 3.0),
            (label("nil"), 12.0)
        ]
    );
}

pub(super) async fn check_refusals(grafana: Grafana) {
    let (search, rate) = (escaped("{}"), escaped("{} | rate()"));
    for (path, advice) in [
        (
            format!("search?q={}", escaped("{ service = 1 }")),
            "line 1, column 3: ",
        ),
        (format!("search?q={rate}"), "/api/metrics/query_range"),
        (format!("metrics/query_range?q={search}"), "| rate()"),
        ("metrics/query".to_owned(), "`q` must be given"),
        (
            format!("metrics/query_range?q={rate}&step=1ms"),
            "use a step of at least",
        ),
        (format!("metrics/query_range?q={rate}&step=-1"), "`step` "),
        (
            format!("search?q={search}&tags=a%3Db"),
            "exclude each other",
        ),
        ("search?limit=10001".to_owned(), "at most 10000"),
        ("search?spss=1001".to_owned(), "at most 1000"),
        ("search?start=9&end=8".to_owned(), "must not be after"),
        (
            "search?minDuration=2s&maxDuration=1s".to_owned(),
            "is greater than",
        ),
        ("search?service.name=payment".to_owned(), "`q` or `tags`"),
        ("v2/search/tags?scope=all".to_owned(), "`scope` must be"),
        ("v2/search/tag/plan/values".to_owned(), ".plan"),
    ] {
        let (status, message) = grafana.get(&format!("/api/{path}")).await;
        assert!(
            status == 400 && message.contains(advice),
            "{path}: {status} {message}"
        );
    }
    const INVALID_ARGUMENT: u32 = 3;
    for (method, request) in [
        ("Search", Text(8, "{")),
        ("Search", Number(4, 10_001)),
        ("MetricsQueryRange", Text(1, "{}")),
        ("SearchTagValuesV2", Text(1, "")),
    ] {
        assert_eq!(
            grafana.stream(method, &[request]).await,
            Err(INVALID_ARGUMENT),
            "{method}"
        );
    }
}
