//! Series over more spans than the time or the bound allows, and over more values than an answer may have.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use opentelemetry_proto::tonic::trace::v1::Span;
use spandrel_actors::Node;
use spandrel_actors::membership::NodeStart;
use spandrel_model::ids::UnixNanos;
use spandrel_model::limits::MAX_SERIES;
use spandrel_model::policy::KEEP_ALL_POLICY;
use spandrel_model::query::Value;
use spandrel_model::series::{SeriesAnswer, SeriesRequest, Steps};
use spandrel_runtime::BlockingMode;
use spandrel_test_spans::{int, text};
use xxhash_rust::xxh3::xxh3_128;

use super::set_bound;
use super::survey_sampled::check_surveys;
use crate::query_test::cluster::support::TestNode;
use crate::query_test::cluster::support::cold::move_now;
use crate::query_test::cluster::support::members::{Cluster, move_shards, stop_all};
use crate::query_test::cluster::uncached;
use crate::query_test::cold::settle;
use crate::query_test::series::{BEGIN, complete, instant, raw, send_raw, sum};
use crate::query_test::series_cold::one_node;

const SECOND: u64 = UnixNanos::PER_SECOND;
/// The seconds with traces. Each has its own pages.
const SECONDS: u64 = 40;
const STEPS: Steps = Steps {
    first: UnixNanos(BEGIN.0 + 10 * SECOND - 1),
    step: 10 * SECOND,
    count: 4,
};
const COUNT: &str = "{} | count_over_time()";

/// The traffic is different in each step.
fn traces_in(second: u64) -> u64 {
    [200, 100, 150, 250][usize::try_from(second / 10).unwrap()]
}

fn span(second: u64, trace: u64, id: u64) -> Span {
    let hash = |id: u64| xxh3_128(format!("{second} {trace} {id}").as_bytes());
    Span {
        trace_id: hash(0).to_be_bytes().to_vec(),
        start_time_unix_nano: BEGIN.0 + second * SECOND,
        end_time_unix_nano: BEGIN.0 + second * SECOND + 1_000 * id,
        attributes: vec![
            text("noise", format!("{:x}{:x}", hash(id), hash(id + 10))),
            int("trace", second * 1_000 + trace),
        ],
        ..raw(1, id)
    }
}

/// Sends traces of ten spans. Half of the spans of every tenth trace come late.
pub(super) async fn fill(nodes: &[&TestNode]) {
    for second in 0..=SECONDS {
        let spans = |second, late: bool| {
            let all = (0..traces_in(second)).flat_map(|trace| (1..=10).map(move |id| (trace, id)));
            let chosen = all.filter(move |(trace, id)| late == (trace % 10 == 0 && *id > 5));
            chosen.map(move |(trace, id)| span(second, trace, id))
        };
        let (new, late) = (
            (second < SECONDS).then(|| spans(second, false)),
            second.checked_sub(1).map(|it| spans(it, true)),
        );
        send_raw(nodes[0], new.into_iter().chain(late).flatten()).await;
        settle(nodes).await;
    }
}

fn request(text: &str, beyond_ms: u64) -> SeriesRequest {
    let mut request = SeriesRequest {
        steps: STEPS,
        ..instant(text)
    };
    request.options.sample_beyond_ms = Some(beyond_ms);
    request
}

#[allow(clippy::cast_precision_loss)] // small numbers
fn assert_estimates(answer: &SeriesAnswer, spans_of_trace: u64, most_share: f64) {
    assert!(
        answer.is_estimate && answer.read_share.unwrap() < most_share,
        "{answer:?}"
    );
    assert_eq!(answer.series[0].samples.len(), STEPS.count);
    for ((_, value), step) in answer.series[0].samples.iter().zip(0..) {
        let sent = (10 * traces_in(10 * step) * spans_of_trace) as f64;
        assert!(
            (value / sent - 1.0).abs() < 0.05,
            "{value} instead of {sent}"
        );
    }
}

async fn check_samples(node: &TestNode, most_share: f64) {
    for (text, spans_of_trace) in [
        (COUNT, 10),
        ("{ duration > 3us } | count_over_time()", 7),
        ("{} > {} | count_over_time()", 9),
    ] {
        let answer = complete(&*uncached(node), request(text, 0)).await;
        assert_estimates(&answer, spans_of_trace, most_share);
        assert_eq!(
            complete(&*uncached(node), request(text, 0)).await.series,
            answer.series
        );
    }
}

#[tokio::test(start_paused = true)]
async fn a_sample_covers_each_step_of_blocks_and_archives() {
    let (_cluster, node, _) = one_node(KEEP_ALL_POLICY).await;
    fill(&[&node]).await;
    let forbidden = format!("{COUNT} with(sample=false)");
    for _tier in ["blocks", "archives"] {
        check_samples(&node, 0.8).await;
        for (text, beyond_ms, expected) in [
            (COUNT, 1_000, 70_000.0),
            (&forbidden, 0, 70_000.0),
            ("{} | min_over_time(span.trace)", 0, 60_000.0),
            ("{ span.trace + 0 = 3007 } | count_over_time()", 0, 10.0),
        ] {
            let answer = complete(&*uncached(&node), request(text, beyond_ms)).await;
            assert_eq!(
                (sum(&answer), answer.is_estimate),
                (expected, false),
                "{text}"
            );
        }
        move_now(&node.node).await;
    }

    // Here only the bound calls for a sample. Sizes need whole pages.
    let sized = "{ span:size > 1 } | count_over_time()";
    let forbidden = format!("{sized} with(sample=false)");
    set_bound(&node, "cold_bytes", 2_000_000).await;
    assert_estimates(
        &complete(&*uncached(&node), request(sized, 1_000)).await,
        10,
        0.8,
    );
    let cut = uncached(&node)
        .series(request(&forbidden, 1_000))
        .await
        .unwrap();
    assert!(!cut.is_estimate && cut.receipt.missing[0].reason.contains("cold_bytes"));
    // These bounds are about the pages from which a scan learns its pace. The whole traces of a page lie in three.
    for (filter, spans_of_trace, bytes) in [
        ("{} > {}", 9, 1_500_000),
        (r#"{ span.noise =~ ".+" }"#, 10, 1_000_000),
    ] {
        set_bound(&node, "cold_bytes", bytes).await;
        let asked = request(&format!("{filter} | count_over_time()"), 1_000);
        assert_estimates(
            &complete(&*uncached(&node), asked).await,
            spans_of_trace,
            0.8,
        );
    }
    assert_eq!(node.node.shared.scans.pool.used(), 0);
    node.node.stop().await;
}

#[tokio::test(start_paused = true)]
async fn a_scan_that_is_slower_than_planned_thins_the_rest() {
    let (cluster, takes) = (
        Cluster::new(),
        Arc::new(parking_lot::Mutex::new(Duration::ZERO)),
    );
    let (mut env, of_step) = (cluster.environment(1), Arc::clone(&takes));
    env.blocking = BlockingMode::Inline(Arc::new(move || *of_step.lock()));
    let node = cluster.test_node(
        Node::start(cluster.options(1, NodeStart::Found), env)
            .await
            .unwrap(),
    );
    fill(&[&node]).await;
    *takes.lock() = Duration::from_millis(100);
    // Each page is a step, because some of its traces have another one.
    let hurried = |hint| SeriesRequest {
        timeout_ms: 1_700,
        ..request(
            &format!("{{}} > {{}} | count_over_time() with(sample={hint})"),
            60_000,
        )
    };
    assert!(
        !uncached(&node)
            .series(hurried(false))
            .await
            .unwrap()
            .receipt
            .is_complete()
    );
    assert_estimates(&complete(&*uncached(&node), hurried(true)).await, 9, 0.8);
    *takes.lock() = Duration::ZERO;
    node.node.stop().await;
}

#[tokio::test(start_paused = true)]
async fn replicas_sample_their_own_spans_and_rank_many_values() {
    let cluster = Cluster::new();
    let nodes = cluster.three().await;
    move_shards(&nodes[0], 1, &[1, 2, 3]).await;

    let nodes = nodes.map(|node| cluster.test_node(node));
    fill(&nodes.each_ref()).await;
    let primaries = BTreeSet::from_iter(
        nodes[0]
            .node
            .cluster()
            .shard_map
            .iter()
            .map(|it| it.primary),
    );
    assert_eq!(primaries.len(), 3);
    // Each reads 20,000 spans before it plans, so only the one with two of the four shards skips some.
    check_samples(&nodes[2], 6.0 / 7.0).await;
    check_surveys(&nodes[2]).await;

    let frequent = |id: u64| Span {
        attributes: vec![text("noise", "frequent")],
        ..span(0, 1_000 + id, 1)
    };
    send_raw(&nodes[0], (0..20).map(frequent)).await;
    let (query, by_noise) = (uncached(&nodes[2]), format!("{COUNT} by (span.noise)"));
    assert!(
        query
            .series(instant(&by_noise))
            .await
            .unwrap_err()
            .message
            .contains(&MAX_SERIES.to_string())
    );
    let top = complete(&*query, instant(&format!("{by_noise} | topk(3)"))).await;
    assert_eq!(
        (top.series.len(), sum(&top), top.is_estimate),
        (3, 22.0, false)
    );
    assert!(
        top.series
            .iter()
            .any(|one| one.labels[0].1 == Value::from("frequent"))
    );
    stop_all(nodes.map(|node| node.node)).await;
}
