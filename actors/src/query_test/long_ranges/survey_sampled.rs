//! Counts of traces by a condition on more spans than a survey may scan.

use opentelemetry_proto::tonic::trace::v1::Span;
use spandrel_model::ids::UnixNanos;
use spandrel_model::policy::KEEP_ALL_POLICY;
use spandrel_model::survey::{Survey, SurveyRequest};
use spandrel_test_spans::int;

use super::series_sampled::fill;
use super::set_bound;
use crate::query_test::cluster::support::cold::move_now;
use crate::query_test::cluster::support::{HOUR, TestNode};
use crate::query_test::cluster::uncached;
use crate::query_test::cold::settle;
use crate::query_test::series::{BEGIN, raw, send_raw};
use crate::query_test::series_cold::one_node;
use crate::query_test::survey::{survey, total};
use crate::query_test::traceql::search_for;

const SECOND: u64 = UnixNanos::PER_SECOND;

/// Counts the traces of the first nanoseconds in four columns.
async fn count(node: &TestNode, text: &str, nanos: u64) -> Survey {
    count_among(node, text, nanos, Some(1_000)).await
}

async fn count_among(node: &TestNode, text: &str, nanos: u64, examined: Option<u64>) -> Survey {
    let mut request = SurveyRequest {
        columns: 4,
        examined,
        ..SurveyRequest::of(&search_for(text, 1))
    };
    (request.filter.from, request.filter.to) = (BEGIN, BEGIN.plus(nanos));
    survey(&*uncached(node), &request).await
}

fn assert_columns(counted: &Survey, share: f64, tolerance: f64, text: &str) {
    let mut columns = [0.0; 4];
    counted
        .grid
        .cells()
        .for_each(|cell| columns[cell.column as usize] += cell.traces);
    for (traces, sent) in columns
        .into_iter()
        .zip([2_000.0, 1_000.0, 1_500.0, 2_500.0])
    {
        assert!(
            (traces / sent / share - 1.0).abs() < tolerance,
            "{text}: {columns:?}"
        );
    }
}

async fn check_archives(node: &TestNode) {
    let in_two_parts = "{ span.trace % 10 = 0 }";
    let exact = count_among(node, in_two_parts, 40 * SECOND, None).await;
    assert_eq!((total(&exact), exact.is_approximate), (700.0, false));
    let all = count_among(node, "{}", 40 * SECOND, Some(60_000)).await;
    assert_columns(&all, 1.0, 0.1, "{}");
    assert_eq!(
        all,
        count_among(node, "{}", 40 * SECOND, Some(60_000)).await
    );
    // First the plan calls for a sample, and then the bound.
    for (examined, bytes) in [(60_000, 100_000_000), (2_000_000, 2_000_000)] {
        set_bound(node, "cold_bytes", bytes).await;
        for (text, share) in [
            ("{ span.trace >= 0 }", 1.0),
            (in_two_parts, 0.1),
            ("{ span.trace % 10 = 0 && duration < 5us }", 0.1),
        ] {
            let counted = count_among(node, text, 40 * SECOND, Some(examined)).await;
            assert!(counted.is_approximate, "{text}");
            assert_columns(&counted, share, 0.2, text);
        }
    }
}

pub(super) async fn check_surveys(node: &TestNode) {
    for (text, share, tolerance) in [
        ("{ span.trace >= 0 }", 1.0, 0.05),
        ("{ span.trace >= 0 } > {}", 1.0, 0.2),
        // These traces match in both of their fragments.
        ("{ span.trace % 10 = 0 }", 0.1, 0.2),
        // These match only in the late one.
        ("{ span.trace % 10 = 0 && duration > 5us }", 0.1, 0.2),
    ] {
        let counted = count(node, text, 40 * SECOND).await;
        assert_columns(&counted, share, tolerance, text);
        assert!(
            counted.is_approximate || total(&counted) == (7_000.0 * share).round(),
            "{text}"
        );
    }
    // Rare matches are all found, and count once although they have two fragments.
    let rare = count(
        node,
        "{ span.trace + 0 = 3010 || span.trace + 0 = 3011 }",
        40 * SECOND,
    )
    .await;
    assert_eq!((total(&rare), rare.is_approximate), (2.0, false));
}

#[tokio::test(start_paused = true)]
async fn a_sample_of_pages_stands_for_the_traces_of_each_column() {
    let (_cluster, node, _) = one_node(KEEP_ALL_POLICY).await;
    fill(&[&node]).await;
    check_surveys(&node).await;
    let common = count(&node, "{ span.trace >= 0 }", 40 * SECOND).await;
    assert!(common.read_share().unwrap() < 0.8);
    assert_eq!(
        common,
        count(&node, "{ span.trace >= 0 }", 40 * SECOND).await
    );

    let ahead = Span {
        start_time_unix_nano: BEGIN.plus(100 * HOUR).0,
        attributes: vec![int("trace", 3_010)],
        ..raw(1, 1)
    };
    // A span from the far future counts at the time of its arrival, although its page lies beyond the range.
    send_raw(&node, [ahead]).await;
    settle(&[&node]).await;
    let arrived = count(&node, "{ span.trace + 0 = 3010 }", 10 * HOUR).await;
    assert_eq!((total(&arrived), arrived.is_approximate), (2.0, false));

    // The second trace lasts beyond the range.
    let both = count(
        &node,
        "{ span.trace + 0 = 3010 || span.trace + 0 = 30010 }",
        30 * SECOND + 1,
    )
    .await;
    assert_eq!((total(&both), both.is_approximate), (2.0, false));
    // The index rules out all traces, although each page has the value.
    let none = count(
        &node,
        "{ span.trace >= 0 && traceDuration > 1s }",
        40 * SECOND,
    )
    .await;
    assert_eq!((total(&none), none.is_approximate), (0.0, false));

    move_now(&node.node).await;
    check_archives(&node).await;
    assert_eq!(node.node.shared.scans.pool.used(), 0);
    node.node.stop().await;
}
