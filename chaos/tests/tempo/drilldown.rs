//! The queries of the panels of Traces Drilldown.

use std::collections::BTreeMap;

use serde_json::Value;

use super::client::{Grafana, SECOND, list, pairs, text};
use super::numbers;

/// The default signal, without filters.
const ROOTS: &str = "nestedSetParent<0 && true";
/// The step in seconds.
const STEP: u32 = 30;

pub(super) async fn check(grafana: Grafana) {
    each_signal_has_a_rate(grafana).await;
    durations_and_breakdowns(grafana).await;
    comparisons(grafana).await;
    structure(grafana).await;
    lists_of_spans(grafana).await;
}

/// The sum of the samples of each series times `factor`, rounded, by its labels.
async fn sums(grafana: Grafana, q: &str, step: u64, factor: u32) -> BTreeMap<String, String> {
    let sum = |series: &Value| {
        let samples = list(&series["samples"]);
        let sum: f64 = samples
            .iter()
            .map(|one| one["value"].as_f64().unwrap())
            .sum();
        (
            pairs(&series["labels"]),
            format!("{:.0}", sum * f64::from(factor)),
        )
    };
    grafana.range(q, step).await.iter().map(sum).collect()
}

/// The number of spans behind each series of rates, as `labels: count`.
async fn spans_of_rates(grafana: Grafana, q: &str) -> Vec<String> {
    let sums = sums(grafana, q, STEP.into(), STEP).await.into_iter();
    sums.map(|(labels, count)| format!("{labels}: {count}"))
        .collect()
}

async fn each_signal_has_a_rate(grafana: Grafana) {
    for (conditions, count) in [
        ("", 49),
        (ROOTS, 12),
        ("true && true", 49),
        ("kind=server && true", 24),
        ("kind=consumer && true", 1),
        (r#"span.db.system.name!="" && true"#, 12),
        ("nestedSetParent<0 && true && status=error", 3),
        (
            r#"true && resource.service.name="payment"&&status=error"#,
            3,
        ),
    ] {
        let q = format!("{{{conditions}}} | rate()");
        assert_eq!(
            spans_of_rates(grafana, &q).await,
            [format!("__name__=rate: {count}")],
            "{q}"
        );
    }
}

async fn durations_and_breakdowns(grafana: Grafana) {
    let q = format!("{{{ROOTS}}} | histogram_over_time(duration) with(sample=true)");
    let buckets = sums(grafana, &q, STEP.into(), 1).await;
    let expected = [
        ("0.134217728", "1"),
        ("0.268435456", "1"),
        ("0.536870912", "3"),
        ("1.073741824", "5"),
        ("2.147483648", "2"),
    ];
    let expected = expected.map(|(bound, count)| (format!("__bucket={bound}"), count.to_owned()));
    assert_eq!(buckets, expected.into());

    let named = "resource.service.name != nil";
    for (q, labels) in [
        (
            format!("{{{ROOTS}}} | quantile_over_time(duration, 0.9)"),
            "p=0.9",
        ),
        (
            format!(
                "{{{ROOTS} && {named}}} | quantile_over_time(duration, 0.9) by(resource.service.name)"
            ),
            "p=0.9 resource.service.name=frontend",
        ),
    ] {
        let milliseconds: u32 = sums(grafana, &q, 120, 1_000).await[labels].parse().unwrap();
        assert!((950..1_300).contains(&milliseconds), "{q}: {milliseconds}");
    }

    let q =
        format!("{{true && true && {named}}} | rate() by(resource.service.name) with(sample=true)");
    let by_service = [("frontend", 24), ("mailer", 1), ("payment", 24)];
    let by_service =
        by_service.map(|(name, count)| format!("resource.service.name={name}: {count}"));
    assert_eq!(spans_of_rates(grafana, &q).await, by_service);
    let q = format!("{{{ROOTS} && status=error && span.plan != nil}} | rate() by(span.plan)");
    assert_eq!(spans_of_rates(grafana, &q).await, ["span.plan=a.b: 3"]);
}

async fn comparisons(grafana: Grafana) {
    let q = format!("{{{ROOTS}}} | compare({{status = error}})");
    let counts = sums(grafana, &q, 120, 1).await;
    for (labels, count) in [
        ("selection span.plan=a.b", "3"),
        ("baseline span.plan=gold", "3"),
        ("selection_total span.plan=nil", "3"),
        ("baseline_total span.plan=nil", "9"),
        ("baseline resource.service.name=frontend", "9"),
    ] {
        assert_eq!(counts[&format!("__meta_type={labels}")], count, "{labels}");
    }
    // Checkouts 10 to 12 are slow enough, and the last starts too late.
    let (from, to) = (grafana.start * SECOND, (grafana.start + 110) * SECOND);
    let q =
        format!("{{{ROOTS}}} | compare({{duration >= 1s && duration <= 2s}}, 10, {from}, {to})");
    let counts = sums(grafana, &q, 120, 1).await;
    assert_eq!(counts["__meta_type=selection_total span.plan=nil"], "2");
}

/// The names and attributes of the spans of the first set of a trace.
fn spans(trace: &Value) -> Vec<String> {
    let spans = list(&trace["spanSets"][0]["spans"]);
    let shown = |span: &Value| format!("{}: {}", text(&span["name"]), pairs(&span["attributes"]));
    spans.iter().map(shown).collect()
}

async fn structure(grafana: Grafana) {
    let select = "select(status, resource.service.name, name, nestedSetParent, nestedSetLeft, nestedSetRight)";
    let q = format!("({{{ROOTS} }} &>> {{ kind = server }}) || ({{{ROOTS} }}) | {select}");
    let traces = grafana.search(&q, 200, 20).await;
    assert_eq!(traces.len(), 12);
    let expected = [
        "POST /checkout: kind=server nestedSetLeft=1 nestedSetParent=-1 nestedSetRight=8 service.name=frontend status=unset",
        "Charge: kind=server nestedSetLeft=3 nestedSetParent=2 nestedSetRight=6 service.name=payment status=unset",
    ];
    assert_eq!(spans(&traces[1]), expected);
    let failed = format!("{{{ROOTS} && status = error}}");
    let q = format!("({failed} &>> {{ status = error }}) || ({failed}) | {select}");
    let traces = grafana.search(&q, 200, 20).await;
    assert_eq!(
        (numbers(&traces), spans(&traces[0]).len()),
        (vec![12, 8, 4], 2)
    );
}

async fn lists_of_spans(grafana: Grafana) {
    let traces = grafana
        .search(
            &format!("{{{ROOTS}}} | select(span.http.status_code)"),
            200,
            10,
        )
        .await;
    assert_eq!(traces.len(), 12);
    assert_eq!(
        pairs(&traces[1]["spanSet"]["spans"][0]["attributes"]),
        "http.status_code=200"
    );
    let failed = format!("{{{ROOTS} && status = error}}");
    assert_eq!(numbers(&grafana.search(&failed, 200, 10).await), [12, 8, 4]);
    let slow = format!("{{{ROOTS}&& duration > 1.1s}}");
    assert_eq!(numbers(&grafana.search(&slow, 200, 10).await), [12]);

    let fields = "resource.service.name, event.exception.message,event.exception.stacktrace,event.exception.type";
    let q = format!("{failed} | select({fields}) with(most_recent=true)");
    let traces = grafana.search(&q, 400, 10).await;
    let expected = "exception.message=card declined exception.stacktrace=at pay() exception.type=Declined \
                    service.name=frontend status=error";
    assert_eq!(
        pairs(&traces[0]["spanSet"]["spans"][0]["attributes"]),
        expected
    );
}
