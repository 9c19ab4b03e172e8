//! Statistics over many traces.

use http::StatusCode;
use serde_json::{Value, json};
use spandrel_model::ids::{NodeId, UnixNanos};
use spandrel_model::search::TraceState;
use spandrel_model::services::{Minute, StatisticsSeries, StepValues};

use crate::support::stock::{END, Stock, Stored, stored};
use crate::support::{Fake, Node};

/// Parameters for the hour that ends with the newest trace.
fn hour() -> String {
    format!("from={}&to={}", END - 3_600_000_000_000, END + 1)
}

async fn node(traces: Vec<Stored>) -> Node {
    Node::start(Fake {
        stock: Some(Stock::new(traces)),
        ..Fake::default()
    })
    .await
}

async fn ask(node: &Node, path: &str, query: &str) -> Value {
    let answer = node.get(&format!("/v1/{path}?{}&{query}", hour())).await;
    assert_eq!(answer.status, StatusCode::OK, "{answer:?}");
    answer.json()
}

/// 300 failed and 3,000 healthy traces of one hour. The failed ones used a version of the payment service that few of
/// the others used. A policy keeps one healthy trace in ten.
fn incident() -> Vec<Stored> {
    let failed = (0..300u32).map(|number| Stored {
        version: "2.4.1",
        ..stored(number, u64::from(number) * 12_000, 1_000).failed()
    });
    let healthy = (0..3_000u32).map(|number| {
        let duration_ms = 20 + u64::from(number % 80);
        let mut one = stored(1_000 + number, u64::from(number) * 1_199, duration_ms);
        one.found.policy = "a tenth".to_owned();
        one.found.probability = 0.1;
        if number % 40 == 0 {
            one.version = "2.4.1";
        }
        one
    });
    failed.chain(healthy).collect()
}

/// With the weight 0 on one side, every attribute of the other side was a difference.
#[tokio::test]
async fn linked_traces_have_no_weight() {
    let failed = (0..20).map(|number| stored(number, 1_000, 30).failed());
    let linked = (20..40).map(|number| {
        let mut one = stored(number, 2_000, 9_000);
        (one.found.policy, one.found.probability) = ("linked".to_owned(), 0.0);
        one
    });
    let node = node(failed.chain(linked).collect()).await;
    let differences = ask(&node, "traces/differences", "selected=failed").await;
    assert_eq!(differences["others"], json!({"traces": 0, "read": 0}));
    assert_eq!(differences["attributes"], json!([]));
    let counted = ask(&node, "traces/distribution", "").await;
    assert_eq!(counted["cells"].as_array().unwrap().len(), 1);
    let figures = ["traces", "slowMs", "isEstimate"].map(|field| &counted[field]);
    assert_eq!(json!(figures), json!([20, 30.0, true]));
}

/// Failed traces are all kept, and made an estimate from two others look certain.
#[tokio::test]
async fn a_few_heavy_traces_count_as_few() {
    let failed = (0..40).map(|number| stored(number, 1_000, 30).failed());
    let others = (40..82).map(|number| {
        let mut one = stored(number, 2_000, 30);
        one.found.probability = if number < 80 { 1.0 } else { 0.01 };
        one
    });
    let node = node(failed.chain(others).collect()).await;
    // These are 280² / 20,080 and 240² / 20,040.
    let counted = ask(&node, "traces/distribution", "").await;
    assert_eq!(counted["effectiveTraces"], 4);
    let differences = ask(&node, "traces/differences", "selected=failed").await;
    assert_eq!(differences["effectiveTraces"], 3);
}

#[tokio::test]
async fn the_version_that_fails_is_the_first_difference() {
    let node = node(incident()).await;
    let answer = ask(&node, "traces/differences", "selected=failed").await;
    assert_eq!(answer["selected"], json!({"traces": 300, "read": 80}));
    assert_eq!(answer["others"]["traces"], 30_000);
    assert_eq!(answer["others"]["read"], 64);
    let attributes = answer["attributes"].as_array().unwrap();
    let cause = &attributes[0];
    assert_eq!(
        (&cause["key"], &cause["value"], &cause["service"]),
        (
            &json!("service.version"),
            &json!("2.4.1"),
            &json!("payment-service")
        )
    );
    assert_eq!(cause["selectedShare"], 1.0);
    assert!(cause["otherShare"].as_f64().unwrap() < 0.1, "{cause}");
    // The host of that version and the error's type have nearly the same traces. The type is a symptom, and comes last.
    let keys = cause["alike"]
        .as_array()
        .unwrap()
        .iter()
        .map(|one| &one["key"]);
    assert_eq!(keys.collect::<Vec<_>>(), ["host.name", "error.type"]);
    assert_eq!(attributes.len(), 1);
    assert_eq!(answer["isEstimate"], true);
    assert_eq!(answer["failures"][0]["traces"], 300);
    assert_eq!(answer["failuresAreExact"], false);
    assert_eq!(answer["receipt"]["complete"], true);

    let slow = ask(&node, "traces/differences", "selected=,,500,").await;
    assert_eq!(slow["selected"]["traces"], 300);
    assert_eq!(slow["attributes"][0]["value"], "2.4.1");
    let all = ask(&node, "traces/differences", "selected=all").await;
    assert_eq!(all["others"], json!({"traces": 0, "read": 0}));
    assert_eq!(all["attributes"], json!([]));
}

#[tokio::test]
async fn a_distribution_weighs_sampled_traces() {
    let node = node(incident()).await;
    let answer = ask(&node, "traces/distribution", "columns=30").await;
    assert_eq!(answer["columnMs"], 120_000.000001);
    assert_eq!(answer["failed"], 300);
    assert_eq!(answer["isEstimate"], true);
    assert_eq!(answer["traces"], 30_300);
    let rows = answer["rowsMs"].as_array().unwrap();
    assert_eq!(
        (&rows[0], rows.last().unwrap()),
        (&json!(10.0), &json!(2_000.0))
    );
    let cells = answer["cells"].as_array().unwrap();
    let failed = cells.iter().filter(|cell| cell[3] != 0);
    assert_eq!(failed.clone().count(), 30, "in each column");
    assert!(
        failed
            .clone()
            .all(|cell| cell[2] == cell[3] && cell[2] == 10)
    );

    let searches = node.fake.stock.as_ref().unwrap().searches.lock();
    assert!(searches.is_empty());
}

#[tokio::test]
async fn unsampled_traces_are_counted_exactly() {
    let traces = (0..5_000).map(|number| stored(number, u64::from(number), 5));
    let node = node(traces.collect()).await;
    let answer = ask(&node, "traces/distribution", "").await;
    assert_eq!(
        (&answer["traces"], &answer["isEstimate"], &answer["slowMs"]),
        (&json!(5_000), &json!(false), &json!(5.0))
    );
    let searches = node.fake.stock.as_ref().unwrap().searches.lock();
    assert!(searches.is_empty());
}

/// Follows `nextCursor` to the last page and returns all trace ids.
async fn pages(node: &Node, query: &str) -> Vec<String> {
    let mut ids = Vec::new();
    let mut answer = ask(node, "traces/search", query).await;
    loop {
        let traces = answer["traces"].as_array().unwrap();
        ids.extend(traces.iter().map(|one| one["traceId"].to_string()));
        let Some(cursor) = answer["nextCursor"].as_str() else {
            return ids;
        };
        assert!(ids.len() < 10_000, "no end");
        let next = format!("/v1/traces/search?{query}&cursor={cursor}");
        answer = node.get(&next).await.json();
    }
}

#[tokio::test]
async fn pages_contain_each_selected_trace_once() {
    let node = node(incident()).await;
    let count = async |query: &str| {
        let ids = pages(&node, query).await;
        let distinct: std::collections::BTreeSet<_> = ids.iter().collect();
        assert_eq!(distinct.len(), ids.len(), "{query}");
        ids.len()
    };
    assert_eq!(count("selected=failed&limit=70").await, 300);
    // The trace failed, but not the gateway's own span.
    assert_eq!(count("selected=failed&service=api-gateway").await, 300);
    let operation = "operation=POST+/checkout";
    assert_eq!(
        count(&format!("selected=failed&{operation}&limit=7")).await,
        300
    );
    let slow = count("selected=slow&limit=100").await;
    assert!((301..=500).contains(&slow), "{slow}");
    assert_eq!(count("selected=all&limit=1000").await, 3_300);
    let last_minute = END - 60_000_000_000 + 1;
    assert_eq!(count(&format!("selected={last_minute},,,500")).await, 51);
}

/// A page of selected traces went on after the time of a step had run out, and called the times missing that it then read.
#[tokio::test]
async fn a_page_that_stops_early_lacks_only_what_its_cursor_leads_to() {
    let node = node(incident()).await;
    *node.fake.stock.as_ref().unwrap().stops_after.lock() = Some(3);
    for query in ["limit=50", "selected=all", "selected=failed"] {
        let answer = ask(&node, "traces/search", query).await;
        let rest = answer["restBefore"].as_str().unwrap();
        assert_eq!(answer["receipt"]["missing"][0]["to"], rest, "{query}");
    }
    let slowest = ask(&node, "traces/search", "order=slowest").await;
    assert!(slowest["nextCursor"].is_string() && slowest["restBefore"].is_null());
}

#[tokio::test]
async fn failed_traces_name_the_failed_span() {
    let node = node(vec![stored(1, 5, 5).failed(), stored(2, 6, 5)]).await;
    let answer = ask(&node, "traces/search", "failures=true").await;
    assert_eq!(
        answer["traces"][0]["failedIn"],
        json!({
            "spanId": "0202020202020202",
            "kind": 0,
            "service": "payment-service",
            "operation": "PSP HTTP Call",
            "message": "payment authorization failed",
            "exceptionType": "Declined",
            "description": "Declined: payment authorization failed",
        })
    );
    let healthy = answer["traces"][1].as_object().unwrap();
    assert_eq!(healthy.get("failedIn"), Some(&Value::Null));
    let without = ask(&node, "traces/search", "").await;
    let first = without["traces"][0].as_object().unwrap();
    assert!(!first.contains_key("failedIn"));
    assert_eq!(
        (&first["policy"], &first["probability"]),
        (&json!("errors"), &json!(1.0))
    );
}

#[tokio::test]
async fn outcomes_are_counted_by_policy() {
    let mut traces = incident();
    traces.extend((0..500u32).map(|number| {
        let mut one = stored(10_000 + number, u64::from(number) * 7_000, 5);
        one.found.state = TraceState::Dropped;
        one.found.policy = String::new();
        one
    }));
    let node = node(traces).await;
    let answer = ask(&node, "sampling/outcomes", "").await;
    let policies = answer["policies"].as_array().unwrap();
    assert_eq!(policies[0]["policy"], "a tenth");
    assert_eq!(policies[0]["traces"], 3_000);
    assert_eq!(
        json!([policies[1]["spans"], policies[1]["errors"]]),
        json!([600, 300])
    );
    assert_eq!(policies[1]["policy"], "errors");
    assert_eq!(policies[1]["examples"].as_array().unwrap().len(), 3);
    assert_eq!(answer["dropped"]["traces"], 500);
    assert_eq!(answer["dropped"]["byPolicy"][0]["policy"], "");
    assert_eq!(answer["isEstimate"], false);
}

#[tokio::test]
async fn invalid_requests_are_refused_before_any_read() {
    let node = node(incident()).await;
    for (path, field) in [
        ("traces/search?selected=bad", "selected"),
        ("traces/search?selected=1,2,,", "selected"),
        ("traces/search?selected=,,5,&maxDurationMs=4", "selected"),
        ("traces/search?failures=yes", "failures"),
        ("traces/differences?selected=1,2", "selected"),
        ("traces/differences?columns=5", "columns"),
        ("traces/distribution?columns=0", "columns"),
        ("traces/distribution?columns=121", "columns"),
        ("traces/distribution?selected=all", "selected"),
        ("sampling/outcomes?service=a", "service"),
    ] {
        let answer = node.get(&format!("/v1/{path}")).await;
        assert_eq!(answer.status, StatusCode::BAD_REQUEST, "{path}");
        assert_eq!(answer.json()["error"]["field"], field, "{path}");
    }
    assert!(node.fake.stock.as_ref().unwrap().surveys.lock().is_empty());
    let searches = node.fake.stock.as_ref().unwrap().searches.lock();
    assert!(searches.is_empty());
}

/// A page queries the distribution and then the differences. Reading a sample for each would be most of the work.
#[tokio::test]
async fn queries_with_shared_use_one_sample() {
    let node = node(incident()).await;
    let count = || {
        let stock = node.fake.stock.as_ref().unwrap();
        std::mem::take(&mut *stock.surveys.lock()).len()
    };
    let alone = ask(&node, "traces/differences", "").await;
    let surveyed = count();
    assert_eq!(surveyed, 1);

    let distribution = ask(&node, "traces/distribution", "shared=true").await;
    assert_eq!(count(), surveyed);
    let shared = ask(&node, "traces/differences", "shared=true").await;
    assert_eq!(count(), 0);
    assert_eq!(shared["attributes"][0], alone["attributes"][0]);
    assert_eq!(shared["selected"], alone["selected"]);
    assert_eq!(shared["selected"]["traces"], distribution["failed"]);

    // The sample gives the threshold for slow traces. The traces themselves must still be searched.
    let slow = ask(&node, "traces/search", "selected=slow&limit=10&shared=true").await;
    assert_eq!(slow["traces"].as_array().unwrap().len(), 10);
    assert_eq!(count(), 0);
    ask(&node, "traces/differences", "service=shop&shared=true").await;
    assert!(count() > 0, "other conditions need another sample");
    ask(&node, "traces/distribution", "shared=true").await;
    assert_eq!(
        count(),
        surveyed,
        "who asks for a distribution wants what is new"
    );
    let wrong = format!("/v1/traces/differences?{}&shared=x", hour());
    assert_eq!(node.get(&wrong).await.json()["error"]["field"], "shared");
}

/// The query of a group finds only failed traces, so a click on it had nothing to compare with.
#[tokio::test]
async fn a_group_of_failures_is_compared_with_the_healthy_traces_of_its_operation() {
    let node = node(incident()).await;
    let all = ask(&node, "traces/differences", "").await;
    let query = all["failures"][0]["query"].as_str().unwrap();
    let query = String::from_iter(query.bytes().map(|byte| format!("%{byte:02x}")));
    let group = ask(&node, "traces/differences", &format!("q={query}")).await;
    assert_eq!(group["attributes"][0]["value"], "2.4.1");
    assert_eq!(group["others"]["traces"], 30_000);
    assert_eq!(
        group["othersQuery"],
        r#"{ resource.service.name = "payment-service" && name = "PSP HTTP Call" }"#
    );
}

/// Explains the second half of the hour. Each half has 300 traces, of which a policy has kept the 30 and 150 failed ones.
async fn explained(dropped_since: u64) -> Value {
    let traces = (0..600).filter_map(|number| {
        let mut one = stored(number, u64::from(number) * 6_000, 20);
        one.found.policy = "errors".to_owned();
        if number % if number < 300 { 2 } else { 10 } == 0 {
            return Some(one.failed());
        }
        one.found.state = TraceState::Dropped;
        (one.found.start.0 >= dropped_since).then_some(one)
    });
    let fake = Fake {
        stock: Some(Stock::new(traces.collect())),
        dropped_since: UnixNanos(dropped_since),
        ..Fake::default()
    };
    explained_with_counts(fake, 1_200).await
}

fn series_of(steps: Vec<StepValues>) -> StatisticsSeries {
    StatisticsSeries {
        service: "shop".to_owned(),
        operation: None,
        kind: None,
        version: None,
        namespace: None,
        environment: None,
        tally: Default::default(),
        steps,
    }
}

async fn explained_with_counts(mut fake: Fake, spans: usize) -> Value {
    let (counts, mut series) = (&mut fake.counts.statistics, series_of(Vec::new()));
    (0..spans).for_each(|_| series.tally.record(1, false));
    (counts.series, counts.receipt.to) = (vec![series], UnixNanos(END + 1));
    Node::start(fake)
        .await
        .get(&format!("/v1/explain?last=30m&to={}", END + 1))
        .await
        .json()
}

#[tokio::test]
async fn a_time_without_spans_lacks_no_dropped_traces() {
    for (spans, gap_in_counts, is_idle) in [
        (0, None, true),
        (1_200, None, false),
        (0, Some("a node is down".to_owned()), false),
    ] {
        let mut fake = Fake {
            stock: Some(Stock::new(Vec::new())),
            gap_in_drops: Some("a node has joined".to_owned()),
            ..Fake::default()
        };
        let counted = &mut fake.counts.statistics.receipt;
        counted.add_reasons(NodeId(2), gap_in_counts);
        let answer = explained_with_counts(fake, spans).await;
        assert_eq!(answer["isBiased"] == true, !is_idle, "{answer}");
        assert_eq!(answer["receipt"]["complete"], is_idle, "{answer}");
    }
}

#[tokio::test]
async fn an_explanation_uses_the_dropped_traces_that_have_not_expired() {
    let minutes_ago = |minutes: u64| END + 1 - minutes * 60_000_000_000;
    let part = explained(minutes_ago(45)).await;
    let cause = &part["causes"][0];
    assert_eq!(
        json!([cause["kind"], cause["before"], cause["after"]]),
        json!(["errors", 0.1, 0.5]),
        "{part}"
    );
    assert_eq!(
        json!([part["baseline"]["traces"], part["baseline"]["read"]]),
        json!([300, 150])
    );

    let none = explained(minutes_ago(30)).await;
    assert_eq!(
        json!([none["verdict"], none["causes"]]),
        json!(["too_few_traces", []])
    );
    assert!(
        none["hints"]
            .to_string()
            .contains("no ordinary traces of the baseline, only those of `errors`"),
        "{none}"
    );
}

#[tokio::test]
async fn a_count_by_a_forbidden_sample_is_incomplete() {
    let node = node(incident()).await;
    let stock = node.fake.stock.as_ref().unwrap();
    for (is_approximate, may_sample, is_complete) in [
        (false, false, true),
        (true, true, true),
        (true, false, false),
    ] {
        *stock.is_approximate.lock() = is_approximate;
        let query = format!("q=%7B%7D+with(sample%3D{may_sample})");
        let counted = ask(&node, "traces/distribution", &query).await;
        assert_eq!(counted["receipt"]["complete"], is_complete);
        assert_eq!(
            stock.surveys.lock().pop().unwrap().examined.is_some(),
            may_sample
        );
    }
}

/// If all traces of the sample took equally long, none of the others could be slow.
#[tokio::test]
async fn an_outlier_is_found_although_the_sample_lacks_it() {
    let mut traces = Vec::from_iter((0..2_000).map(|number| stored(number, number.into(), 10)));
    traces.sort_by_key(|one| spandrel_model::survey::fingerprint(one.found.trace_id));
    traces[1_999].found.duration = 9_000_000_000;
    let answer = ask(&node(traces).await, "traces/search", "selected=outliers").await;
    let found = answer["traces"].as_array().unwrap().iter();
    assert_eq!(
        Vec::from_iter(found.map(|one| &one["durationMs"])),
        [9_000.0]
    );
}

/// Each id took one of the places for root operations, so most healthy traces counted under none.
#[tokio::test]
async fn roots_with_ids_are_counted_together() {
    let traces = (0..600).map(|number| {
        let mut one = stored(number, number.into(), 10);
        one.found.root_operation = format!("GET /users/{number}");
        if number % 6 == 0 { one.failed() } else { one }
    });
    let answer = ask(&node(traces.collect()).await, "traces/differences", "").await;
    let figures = ["operation", "selected", "others"].map(|field| &answer["operations"][0][field]);
    assert_eq!(json!(figures), json!(["GET /users/…", 100, 500]));
}

/// After a join, a few seconds of traces were the whole baseline.
#[tokio::test]
async fn young_traffic_gets_a_baseline_although_earlier_drops_are_unknown() {
    let traces = (0..=30).map(|minute| stored(minute, u64::from(minute) * 60_000, 30));
    let node = Node::start(Fake {
        stock: Some(Stock::new(traces.collect())),
        dropped_since: UnixNanos(END - 3_600_000_000_000),
        lost_drops: "dropped traces are not copied",
        ..Fake::default()
    })
    .await;
    let answer = ask(&node, "explain", "findOnset=true").await;
    let traces = ["baseline", "period"].map(|side| &answer[side]["traces"]);
    assert_eq!(json!(traces), json!([10, 21]), "{answer}");
}

/// The counts showed no onset, and the whole hour diluted the failures.
#[tokio::test]
async fn the_traces_lead_to_failures_of_the_last_minutes() {
    let traces = (0..7_200).map(|second| {
        let one = stored(second, u64::from(second) * 1_000, 30);
        let one_in = if second < 600 { 15 } else { 500 };
        if second % one_in == 0 {
            one.failed()
        } else {
            one
        }
    });
    let node = node(traces.collect()).await;
    assert_eq!(ask(&node, "explain", "").await["causes"], json!([]));
    let answer = ask(&node, "explain", "findOnset=true").await;
    let found = [
        &answer["causes"][0]["service"],
        &answer["isOnset"],
        &answer["isOver"],
    ];
    assert_eq!(
        json!(found),
        json!(["payment-service", true, null]),
        "{answer}"
    );
    let seconds = answer["period"]["traces"].as_u64().unwrap();
    assert!(seconds.abs_diff(600) < 120, "{answer}");
}

/// An unrelated failure had begun the run of the counts, and the answer gave its time.
#[tokio::test]
async fn the_traces_correct_an_onset_that_the_counts_put_too_early() {
    let traces = (0..7_200).map(|second| {
        let one = stored(second, u64::from(second) * 1_000, 30);
        if second < 300 && second % 3 == 0 {
            one.failed()
        } else {
            one
        }
    });
    let mut fake = Fake {
        stock: Some(Stock::new(traces.collect())),
        ..Fake::default()
    };
    let steps = (0..120).map(|minute| StepValues {
        calls: 60,
        errors: if minute < 111 { 0 } else { 20 },
        p95_ms: Some(30.0),
    });
    let counts = &mut fake.counts.statistics;
    (counts.series, counts.step_minutes) = (vec![series_of(steps.collect())], Some(1));
    counts.receipt.from = UnixNanos(END - 120 * Minute::NANOS);
    let answer = ask(&Node::start(fake).await, "explain", "findOnset=true").await;
    let seconds = answer["period"]["traces"].as_u64().unwrap();
    assert!(seconds.abs_diff(300) < 30, "{answer}");
}
