//! Dry runs decide the journal again with the real code, and neither change nor disturb anything.

mod cluster;
mod resources;

use std::ops::Range;
use std::time::Duration;

use bytes::Bytes;
use opentelemetry_proto::tonic::trace::v1::{Span, Status};
use rand::{RngExt, SeedableRng};
use rand_chacha::ChaCha20Rng;
use spandrel_actors::Node;
use spandrel_actors::membership::NodeStart;
use spandrel_model::error::PortError;
use spandrel_model::ids::TenantId;
use spandrel_model::policy::dry_run::{DryRunAnswer, DryRunRequest};
use spandrel_model::policy::{KEEP_ALL_POLICY, PolicySet};
use spandrel_model::ports::TraceLookup;
use spandrel_model::search::TraceState;
use spandrel_test_spans::{encoded, of_service, text};

use crate::support::flows::{failed, healthy, stage_id};
use crate::support::members::Cluster;
use crate::support::{ERRORS_ONLY, TestNode, pass};
use crate::takeover::shop;

const GOLD: &str = "{name: gold, type: string_attribute, key: tier, values: [gold]}";

/// A file that decides after a second.
fn file(policies: &[&str]) -> String {
    let policies = policies.join(", ");
    format!("decision: {{idle: 1s, max_age: 5s}}\npolicies: [{policies}]\n")
}

const ERRORS: &str = "{name: errors, type: status_code, status_codes: [ERROR]}";

async fn start(cluster: &Cluster, number: u64, start: NodeStart, policy: &str) -> TestNode {
    let mut options = cluster.options(number, start);
    policy.clone_into(&mut options.seed.policy_yaml);
    options.credit_bytes = 16 << 20;
    let node = Node::start(options, cluster.environment(number)).await;
    cluster.test_node(node.unwrap())
}

async fn alone(policy: &str) -> (Cluster, TestNode) {
    let mut cluster = crate::counts::cluster();
    cluster.replication = 1;
    let node = start(&cluster, 1, NodeStart::Found, policy).await;
    (cluster, node)
}

/// Span 1 is the root. Its bytes do not depend on the time at which it is sent.
fn span(trace: u32, id: u8, name: &str, tier: &str) -> Span {
    Span {
        trace_id: stage_id(trace).0.to_vec(),
        span_id: vec![id; 8],
        parent_span_id: if id == 1 { vec![] } else { vec![1; 8] },
        name: name.to_owned(),
        start_time_unix_nano: 1_800_000_000_000_000_000,
        end_time_unix_nano: 1_800_000_000_005_000_000,
        attributes: vec![text("tier", tier)],
        ..Span::default()
    }
}

fn failing(span: Span) -> Span {
    let status = Some(Status {
        code: 2,
        ..Status::default()
    });
    Span { status, ..span }
}

fn roots(traces: Range<u32>, name: &str, tier: &str) -> Vec<Span> {
    traces.map(|trace| span(trace, 1, name, tier)).collect()
}

async fn send(node: &TestNode, tenant: &TenantId, spans: impl IntoIterator<Item = Span>) {
    let bytes = Bytes::from(encoded([of_service("shop", spans)]));
    let ingest = node.node.ingest();
    let sent = ingest.send(tenant, (bytes.len() as u64, || bytes), Duration::ZERO);
    assert_eq!(sent.await.unwrap().rejected, 0);
}

fn request(yaml: &str) -> DryRunRequest {
    DryRunRequest {
        tenant: TenantId::default(),
        may_read_all: false,
        yaml: yaml.to_owned(),
        idle_ms: PolicySet::parse(yaml, 0).unwrap().decision_idle_ms(),
        last: Duration::from_secs(600),
    }
}

async fn run(node: &TestNode, request: DryRunRequest) -> Result<DryRunAnswer, PortError> {
    node.node.dry_runs().run(request, &|_| ()).await
}

pub(crate) async fn try_file(node: &TestNode, yaml: &str) -> DryRunAnswer {
    let answer = run(node, request(yaml)).await.unwrap();
    assert!(answer.receipt.is_complete(), "{:?}", answer.receipt);
    answer
}

async fn really_kept(node: &TestNode, traces: Range<u32>) -> u64 {
    let (query, mut kept) = (node.node.query(), 0);
    for trace in traces {
        let found = query.trace(&TenantId::default(), stage_id(trace)).await;
        kept +=
            u64::from(matches!(found, Ok(TraceLookup::Found(it)) if it.state == TraceState::Kept));
    }
    kept
}

#[tokio::test(start_paused = true)]
async fn the_policy_in_force_gives_what_was_really_decided() {
    let policy = file(&[
        ERRORS,
        GOLD,
        "{name: probes, type: drop, drop_sub_policy: [{type: string_attribute, key: tier, values: [probe]}]}",
        "{name: large, type: span_count, min_spans: 5}",
        "{name: some, type: probabilistic, sampling_percentage: 10}",
    ]);
    let (_cluster, node) = alone(&policy).await;
    let mut random = ChaCha20Rng::seed_from_u64(49);
    send(&node, &TenantId::default(), roots(0..150, "GET /", "plain")).await;
    // The pauses are clearly shorter or longer than `idle`, so some spans are late. Some come twice.
    for pause_ms in [0, 3_000, 0, 3_000, 40_000, 3_000] {
        let spans = (0..100).map(|_| {
            let tier = [
                "gold", "probe", "plain", "plain", "plain", "plain", "plain", "plain",
            ];
            let (trace, id) = (random.random_range(0..150), random.random_range(2..6));
            let span = span(
                trace,
                id,
                "query",
                tier[(trace as usize + usize::from(id)) * 7 % 8],
            );
            if random.random_ratio(1, 20) {
                failing(span)
            } else {
                span
            }
        });
        send(&node, &TenantId::default(), Vec::from_iter(spans)).await;
        tokio::time::sleep(Duration::from_millis(pause_ms)).await;
    }
    pass(5).await;
    let answer = try_file(&node, &policy).await;
    let (sums, kept) = (&answer.sums, really_kept(&node, 0..150).await);
    assert!((30..120).contains(&kept), "{kept}");
    assert_eq!((sums.traces, sums.current.traces), (150, kept));
    assert_eq!(sums.tried, sums.current);
    assert_eq!((sums.gained.traces, sums.lost.traces), (0, 0));
    assert!(answer.lost_operations.is_empty());
    node.node.stop().await;
}

#[tokio::test(start_paused = true)]
async fn late_spans_decide_and_a_repeated_request_counts_once() {
    let (_cluster, node) = alone(&file(&[ERRORS])).await;
    let own = TenantId::default();
    send(&node, &own, roots(0..3, "GET /", "plain")).await;
    send(&node, &own, roots(3..5, "GET /", "gold")).await;
    pass(5).await;
    let before = try_file(&node, &file(&[GOLD])).await.sums.tried;
    assert_eq!((before.traces, before.spans), (2, 2));
    send(&node, &own, roots(3..5, "GET /", "gold")).await;
    pass(5).await;
    assert_eq!(try_file(&node, &file(&[GOLD])).await.sums.tried, before);

    let late = [
        span(0, 2, "mail", "gold"),
        failing(span(1, 2, "refund", "plain")),
    ];
    send(&node, &own, late).await;
    pass(5).await;
    let answer = try_file(&node, &file(&[GOLD])).await;
    let sums = &answer.sums;
    assert_eq!(
        (sums.traces, sums.tried.traces, sums.tried.spans),
        (5, 3, 4)
    );
    assert_eq!(sums.lost_errors.examples[0].1, stage_id(1));
    let lost = answer.lost_operations.iter();
    assert_eq!(
        Vec::from_iter(lost.map(|it| (&*it.operation, it.traces))),
        [("refund", 1)]
    );
    node.node.stop().await;
}

#[tokio::test(start_paused = true)]
async fn a_trace_belongs_to_the_window_of_its_first_span() {
    let (_cluster, node) = alone(ERRORS_ONLY).await;
    let own = TenantId::default();
    // The first comes before the replay, and the second while the limiters are warmed.
    for (trace, seconds) in [(0, 100), (1, 30), (2, 5)] {
        send(&node, &own, [span(trace, 1, "GET /", "plain")]).await;
        pass(seconds).await;
    }
    send(
        &node,
        &own,
        (0..3).map(|trace| failing(span(trace, 2, "query", "plain"))),
    )
    .await;
    pass(20).await;
    let last = Duration::from_secs(30);
    let answer = run(
        &node,
        DryRunRequest {
            last,
            ..request(ERRORS_ONLY)
        },
    )
    .await
    .unwrap();
    assert_eq!(answer.receipt.to.since(answer.receipt.from), 30_000_000_000);
    let sums = &answer.sums;
    assert_eq!((sums.traces, sums.tried.spans, sums.undecided), (1, 2, 0));
    assert!(!answer.begins_late && !answer.ends_early);
    node.node.stop().await;
}

#[tokio::test(start_paused = true)]
async fn promoted_and_linked_traces_are_counted_apart() {
    let policy = file(&[ERRORS]) + "flows: {}";
    let (_cluster, node) = alone(&policy).await;
    let own = TenantId::default();
    let stages = [
        healthy(0, &[]),
        failed(1, &[0]),
        healthy(2, &[]),
        healthy(3, &[]),
    ];
    node.send_stages(&own, stages).await;
    pass(8).await;
    node.node.query().promote(&own, stage_id(2)).await.unwrap();
    assert_eq!(really_kept(&node, 0..4).await, 3);
    let sums = try_file(&node, &policy).await.sums;
    assert_eq!((sums.traces, sums.promoted, sums.linked), (3, 1, 1));
    assert_eq!(
        (sums.current.traces, sums.tried.traces, sums.lost.traces),
        (2, 2, 0)
    );
    let sums = try_file(&node, &file(&[ERRORS])).await.sums;
    assert_eq!(
        (sums.tried.traces, sums.lost.traces),
        (1, 1),
        "without flows"
    );
    node.node.stop().await;
}

/// The answers for a token of one tenant and for one of all, while another tenant sends so many traces of this tier.
async fn beside_another_tenant(traces: u32, tier: &str) -> [DryRunAnswer; 2] {
    let (_cluster, node) = alone(&file(&[ERRORS])).await;
    for second in 0..8 {
        let started = tokio::time::Instant::now();
        send(
            &node,
            &TenantId::default(),
            roots(second * 20..second * 20 + 20, "GET /", "gold"),
        )
        .await;
        send(
            &node,
            &shop(),
            roots(second * traces..(second + 1) * traces, tier, tier),
        )
        .await;
        tokio::time::sleep_until(started + Duration::from_secs(1)).await;
    }
    pass(5).await;
    let limited = "{name: few, type: and, and_sub_policy: [{name: gold, type: string_attribute, key: tier, values: [gold]}, {name: rate, type: throughput, traces_per_second: 2}]}";
    let own = request(&file(&[limited]));
    let all = DryRunRequest {
        may_read_all: true,
        ..own.clone()
    };
    let answers = [
        run(&node, own).await.unwrap(),
        run(&node, all).await.unwrap(),
    ];
    node.node.stop().await;
    answers
}

#[tokio::test(start_paused = true)]
async fn the_answer_does_not_change_with_another_tenant() {
    let [own, all] = beside_another_tenant(1, "plain").await;
    let [own_beside_gold, all_beside_gold] = beside_another_tenant(40, "gold").await;
    assert_eq!(own.sums.traces, 160);
    assert!((1..160).contains(&own.sums.tried.traces), "{own:?}");
    assert_eq!(own, own_beside_gold);
    // A token of all tenants sees that they share the limit.
    assert_eq!(all.sums.tried, own.sums.tried);
    assert!(all_beside_gold.sums.tried.traces < own.sums.tried.traces);
    assert_eq!(all_beside_gold.sums.traces, 160);
}

#[tokio::test(start_paused = true)]
async fn the_budget_of_the_tenant_applies() {
    let (_cluster, node) = alone(&file(&[ERRORS])).await;
    let filler = "x".repeat(1_000);
    for second in 0..30 {
        let spans = roots(second * 20..second * 20 + 20, "GET /", &filler);
        send(&node, &TenantId::default(), spans).await;
        pass(1).await;
    }
    pass(12).await;
    assert_eq!(
        try_file(&node, KEEP_ALL_POLICY).await.sums.tried.traces,
        600
    );
    // About a twentieth of the traffic.
    let limits = "tenants: {default: {kept_bytes_per_day: 90MB}}";
    crate::limits::apply(&*node.node.tenants(), limits).await;
    pass(2).await;
    let sums = try_file(&node, KEEP_ALL_POLICY).await.sums;
    assert!((10..200).contains(&sums.tried.traces), "{sums:?}");
    assert_eq!(sums.tried.traces + sums.over_budget, 600);
    node.node.stop().await;
}

#[tokio::test(start_paused = true)]
async fn the_window_ends_before_the_traces_that_wait_for_their_root() {
    let policy = format!("decision: {{idle: 1s, max_age: 10s}}\n{ERRORS_ONLY}");
    let (_cluster, node) = alone(&policy).await;
    for trace in 0..30 {
        send(
            &node,
            &TenantId::default(),
            [span(trace, 2, "query", "plain")],
        )
        .await;
        pass(1).await;
    }
    let answer = try_file(&node, &policy).await;
    let seconds = answer.receipt.to.since(answer.receipt.from) / 1_000_000_000;
    assert_eq!(answer.sums.undecided, 0);
    assert!(
        seconds >= 18 && answer.sums.traces.abs_diff(seconds) <= 1,
        "{answer:?}"
    );
    node.node.stop().await;
}
