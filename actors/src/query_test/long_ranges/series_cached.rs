//! A refresh reads only the steps that have changed, and no change is hidden from it.

use opentelemetry_proto::tonic::trace::v1::{Span, Status};
use spandrel_model::ids::UnixNanos;
use spandrel_model::policy::KEEP_ALL_POLICY;
use spandrel_model::series::{SeriesAnswer, SeriesRequest, Steps};
use spandrel_model::tenancy::{Author, Consent};
use spandrel_runtime::Clock;

use crate::query_test::cluster::support::cold::move_now;
use crate::query_test::cluster::support::{HOUR, TestNode, pass, span};
use crate::query_test::cluster::{tenant, uncached};
use crate::query_test::cold::{next_hour, settle};
use crate::query_test::series::{BEGIN, complete, instant, raw, send_raw, sum};
use crate::query_test::series_cold::one_node;

pub(super) const ERRORS_AND_A_QUARTER: &str = "policies:
  - {name: errors, type: status_code, status_codes: [ERROR]}
  - {name: some, type: probabilistic, sampling_percentage: 25}";

/// A span of an hour that every sampler keeps.
fn at(hour: u8, trace: u8, id: u64) -> Span {
    let start = BEGIN.0 + u64::from(hour) * HOUR;
    Span {
        name: format!("hour {hour}"),
        start_time_unix_nano: start,
        end_time_unix_nano: start + 1_000 * id,
        trace_state: "ot=rv:ffffffffffffff".to_owned(),
        ..raw(trace, id)
    }
}

/// Stores a trace of ten spans in each of three hours.
async fn fill(node: &TestNode) {
    for hour in 0..3 {
        send_raw(node, (1..=10).map(|id| at(hour, hour + 1, id))).await;
        settle(&[node]).await;
        next_hour(node).await;
    }
}

/// A request for four hours that may use the cache.
fn panel(text: &str, first_hour: u64) -> SeriesRequest {
    let first = UnixNanos(BEGIN.0 + (first_hour + 1) * HOUR - 1);
    let mut request = SeriesRequest {
        steps: Steps {
            first,
            step: HOUR,
            count: 4,
        },
        exemplars: 4,
        ..instant(text)
    };
    request.options.uses_cache = true;
    request
}

/// The spans of each hour, and the number that was read for them. Other panels must be the same as without the cache.
async fn refresh(node: &TestNode, first_hour: u64) -> (Vec<f64>, u64) {
    let query = uncached(node);
    for text in [
        "{} | quantile_over_time(duration, .5, 1) by (name)",
        "{} | histogram_over_time(duration)",
        "({} | max_over_time(duration) by (name)) / ({} | rate() by (name))",
    ] {
        let cached = complete(&*query, panel(text, first_hour)).await;
        let fresh = complete(
            &*query,
            SeriesRequest {
                options: Default::default(),
                ..panel(text, first_hour)
            },
        )
        .await;
        let shown = |answer: SeriesAnswer| (answer.series, answer.is_estimate, answer.notes);
        let has_exemplars =
            |answer: &SeriesAnswer| answer.series.iter().any(|one| !one.exemplars.is_empty());
        assert_eq!(has_exemplars(&cached), has_exemplars(&fresh), "{text}");
        let [cached, fresh] = [cached, fresh].map(|mut answer| {
            answer
                .series
                .iter_mut()
                .for_each(|one| one.exemplars.clear());
            shown(answer)
        });
        assert_eq!(cached, fresh, "{text}");
    }
    let answer = complete(&*query, panel("{} | count_over_time()", first_hour)).await;
    (
        answer.series[0].samples.iter().map(|it| it.1).collect(),
        answer.receipt.inspected_spans,
    )
}

#[tokio::test(start_paused = true)]
async fn only_the_steps_with_new_or_late_spans_are_read_again() {
    let (_cluster, node, _) = one_node(KEEP_ALL_POLICY).await;
    fill(&node).await;
    assert_eq!(refresh(&node, 0).await, (vec![10.0, 10.0, 10.0, 0.0], 30));
    assert_eq!(refresh(&node, 0).await, (vec![10.0, 10.0, 10.0, 0.0], 0));
    for spans in [1_u32, 2] {
        send_raw(&node, [at(3, 4, spans.into())]).await;
        assert_eq!(
            refresh(&node, 1).await,
            (vec![10.0, 10.0, spans.into(), 0.0], spans.into())
        );
    }
    settle(&[&node]).await;
    assert_eq!(refresh(&node, 1).await, (vec![10.0, 10.0, 2.0, 0.0], 2));
    send_raw(&node, [at(1, 2, 11)]).await;
    assert_eq!(refresh(&node, 1).await, (vec![11.0, 10.0, 2.0, 0.0], 11));
    settle(&[&node]).await;
    assert_eq!(refresh(&node, 1).await, (vec![11.0, 10.0, 2.0, 0.0], 11));

    move_now(&node.node).await;
    for read in [33, 0] {
        assert_eq!(refresh(&node, 0).await, (vec![10.0, 11.0, 10.0, 2.0], read));
    }
    send_raw(&node, [at(0, 1, 10), at(0, 1, 11)]).await;
    settle(&[&node]).await;
    assert_eq!(refresh(&node, 0).await.0, [11.0, 11.0, 10.0, 2.0]);
    node.node.stop().await;
}

#[tokio::test(start_paused = true)]
async fn a_new_weight_reaches_the_steps_of_the_earlier_spans() {
    for is_moved in [false, true] {
        let (_cluster, node, _) = one_node(ERRORS_AND_A_QUARTER).await;
        fill(&node).await;
        if is_moved {
            move_now(&node.node).await;
        }
        assert_eq!(refresh(&node, 0).await.0, [40.0, 40.0, 40.0, 0.0]);
        let status = Some(Status {
            code: 2,
            ..Status::default()
        });
        send_raw(
            &node,
            [Span {
                status,
                ..at(3, 3, 11)
            }],
        )
        .await;
        pass(1).await;
        refresh(&node, 0).await;
        settle(&[&node]).await;
        assert_eq!(refresh(&node, 0).await.0, [40.0, 40.0, 10.0, 1.0]);
        // No weight is left in the range, so this is no estimate.
        assert_eq!(refresh(&node, 2).await, (vec![10.0, 1.0, 0.0, 0.0], 0));
        node.node.stop().await;
    }
}

#[tokio::test(start_paused = true)]
async fn expired_hours_and_deleted_tenants_leave_the_cached_steps() {
    let (_cluster, node, _) = one_node(KEEP_ALL_POLICY).await;
    let (tenants, author, query) = (node.node.tenants(), Author::default(), uncached(&node));
    let other = SeriesRequest {
        tenant: "other".parse().unwrap(),
        ..panel("{} | count_over_time()", 0)
    };
    node.node
        .admin()
        .create_tenant(&author, other.tenant.clone())
        .await
        .unwrap();
    let limit = [("retention".to_owned(), "4h".to_owned())];
    tenants
        .set_limits(&author, &tenant(), &limit, &[], Consent::Loss)
        .await
        .unwrap();
    fill(&node).await;
    node.send(&other.tenant, &[span(1, 1, 0)]).await;
    settle(&[&node]).await;
    assert_eq!(refresh(&node, 0).await.0, [10.0, 10.0, 10.0, 0.0]);
    assert_eq!(sum(&complete(&*query, other.clone()).await), 1.0);

    tenants.delete(&author, &other.tenant, true).await.unwrap();
    assert_eq!(
        query.series(other.clone()).await.unwrap_err().code,
        "unknown_tenant"
    );
    for _ in 0..2 {
        next_hour(&node).await;
    }
    assert_eq!(refresh(&node, 0).await.0, [0.0, 10.0, 10.0, 0.0]);
    // Its name becomes free for a new tenant.
    let free_at = tenants.deletion(&other.tenant).await.unwrap().free_at;
    node.clock.jump(free_at.since(node.clock.now()));
    node.node
        .admin()
        .create_tenant(&author, other.tenant.clone())
        .await
        .unwrap();
    pass(5).await;
    assert_eq!(sum(&complete(&*query, other).await), 0.0);
    node.node.stop().await;
}
