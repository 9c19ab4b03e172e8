//! A failed trace brings back the dropped traces that are linked to it, on whichever nodes they are.

use std::collections::BTreeSet;
use std::ops::Range;

use spandrel_actors::Node;
use spandrel_actors::membership::NodeStart;
use spandrel_model::ids::{NodeId, TenantId, UnixNanos};
use spandrel_model::policy::LINKED;
use spandrel_model::ports::TraceLookup;
use spandrel_model::query::Statement;
use spandrel_model::search::TraceState;
use spandrel_model::series::{SeriesAnswer, SeriesRequest, Steps};
use spandrel_model::settings::PolicyFile;
use spandrel_model::traceql;
use spandrel_runtime::Clock;

use crate::counts::{cluster, crash, settle, statistics, sums};
use crate::support::flows::{Stage, failed, healthy, stage_id};
use crate::support::members::{Cluster, join_at, stop_all};
use crate::support::{ERRORS_ONLY, TestNode, apply, pass, span, trace_id};
use crate::takeover::shop;

/// Seconds in which a trace is decided, and a job goes some hops in either direction.
const LINKED_S: u64 = 8;
const CREDIT_BYTES: u64 = 16 << 20;

/// A policy that keeps errors and decides after a second. `more` continues its list of policies.
pub(crate) fn policy(more: &str) -> String {
    format!("decision: {{idle: 1s}}\n{ERRORS_ONLY}{more}")
}

async fn start(cluster: &Cluster, number: u64, start: NodeStart, policy: &str) -> TestNode {
    let mut options = cluster.options(number, start);
    (options.seed.policy_yaml, options.credit_bytes) = (policy.to_owned(), CREDIT_BYTES);
    let node = Node::start(options, cluster.environment(number)).await;
    cluster.test_node(node.unwrap())
}

/// Three nodes, each of which leads a shard.
pub(crate) async fn three(cluster: &Cluster, more: &str) -> [TestNode; 3] {
    let policy = policy(more);
    let nodes = [
        start(cluster, 1, NodeStart::Found, &policy).await,
        start(cluster, 2, join_at(&[1]), &policy).await,
        start(cluster, 3, join_at(&[1]), &policy).await,
    ];
    settle(&nodes[0], &[1, 2, 3]).await;
    nodes
}

pub(crate) async fn stop(nodes: [TestNode; 3]) {
    stop_all(nodes.map(|node| node.node)).await;
}

async fn send(node: &TestNode, stages: impl IntoIterator<Item = Stage>) {
    node.send_stages(&TenantId::default(), stages).await;
}

/// The traces among these that a policy has kept, and those that are kept as linked. All must be decided.
async fn kept_of(node: &TestNode, tenant: &TenantId, numbers: Range<u32>) -> [Vec<u32>; 2] {
    let (query, mut kept) = (node.node.query(), [Vec::new(), Vec::new()]);
    for number in numbers {
        let Ok(TraceLookup::Found(answer)) = query.trace(tenant, stage_id(number)).await else {
            panic!("trace {number} is not found");
        };
        let decision = answer.decision.as_ref().expect("decided");
        if answer.state == TraceState::Kept {
            let is_linked = decision.policy == LINKED;
            assert!(
                answer.is_complete() && answer.span_count == 1,
                "trace {number}"
            );
            assert_eq!(decision.probability <= 0.0, is_linked, "{decision:?}");
            kept[usize::from(is_linked)].push(number);
        }
    }
    kept
}

async fn linked(node: &TestNode, numbers: Range<u32>) -> Vec<u32> {
    let [_, linked] = kept_of(node, &TenantId::default(), numbers).await;
    linked
}

/// The complete answer to a query for series over the last day.
pub(crate) async fn series(node: &TestNode, text: &str) -> SeriesAnswer {
    let Ok(Statement::Metrics(query)) = traceql::parse(text) else {
        panic!("{text}");
    };
    let now = node.clock.now();
    let request = SeriesRequest {
        tenant: TenantId::default(),
        query,
        steps: Steps::instant(now.minus(86_400 * UnixNanos::PER_SECOND), now),
        exemplars: 0,
        timeout_ms: 10_000,
        options: Default::default(),
    };
    let answer = node.node.query().series(request).await.unwrap();
    assert!(answer.receipt.is_complete(), "{:?}", answer.receipt);
    answer
}

/// Its value; 0 if it has none.
pub(crate) async fn value(node: &TestNode, text: &str) -> f64 {
    let answer = series(node, text).await;
    let samples = answer.series.iter().flat_map(|series| &series.samples);
    samples.map(|(_, value)| value).sum()
}

/// The stored spans of a service.
pub(crate) async fn stored(node: &TestNode, service: &str) -> f64 {
    let spans = format!("{{ resource.service.name = \"{service}\" }}");
    let text = format!("{spans} | count_over_time() with(extrapolate=false)");
    value(node, &text).await
}

fn has_blocks(cluster: &Cluster) -> bool {
    let mut paths = cluster.disks.values().flat_map(|disk| disk.paths());
    paths.any(|path| path.extension().is_some_and(|ending| ending == "block"))
}

/// Traces each of which has a link to the one before.
fn chain(numbers: Range<u32>) -> impl Iterator<Item = Stage> {
    numbers.map(|number| healthy(number, number.checked_sub(1).as_slice()))
}

fn primaries(node: &TestNode, numbers: Range<u32>) -> BTreeSet<NodeId> {
    let state = node.node.cluster();
    let router = state.router().unwrap();
    let seed = router.tenant_seed(&TenantId::default());
    let shards = numbers.map(|number| router.shard(router.hash(seed, stage_id(number))));
    let primaries = shards.map(|shard| state.shard(shard).unwrap().primary);
    primaries.collect()
}

#[tokio::test(start_paused = true)]
async fn a_failed_trace_brings_back_producers_and_later_consumers_within_its_hops() {
    let cluster = cluster();
    let nodes = three(&cluster, "flows: {hops: 2}").await;
    assert!(primaries(&nodes[0], 1..4).len() > 1 && primaries(&nodes[0], 3..6).len() > 1);
    send(&nodes[0], chain(0..3)).await;
    // A sibling, and a consumer that arrives before the failure.
    send(&nodes[1], [healthy(7, &[2]), healthy(8, &[3])]).await;
    pass(LINKED_S).await;
    assert_eq!(linked(&nodes[0], 0..3).await, [0; 0]);

    send(&nodes[1], [failed(3, &[2])]).await;
    pass(LINKED_S).await;
    assert_eq!(linked(&nodes[2], 0..4).await, [1, 2]);

    pass(60).await;
    send(&nodes[2], chain(4..7)).await;
    pass(LINKED_S).await;
    for node in &nodes {
        let kept = kept_of(node, &TenantId::default(), 0..9).await;
        assert_eq!(kept, [vec![3], vec![1, 2, 4, 5, 8]]);
    }
    stop(nodes).await;
}

#[tokio::test(start_paused = true)]
async fn a_producer_comes_back_whole_and_equal_ids_of_another_tenant_do_not() {
    let (cluster, team, shop) = (cluster(), TenantId::default(), shop());
    let nodes = three(&cluster, "flows: {}").await;
    // The last span comes after the trace was dropped.
    for (node, id, pause) in [(0, 1, 0), (1, 2, 5), (2, 3, 5)] {
        nodes[node].send(&team, &[span(9, id, id - 1)]).await;
        pass(pause).await;
    }
    let consumer = Stage {
        targets: vec![stage_id(0), trace_id(9)],
        ..failed(1, &[])
    };
    send(&nodes[0], [healthy(0, &[]), consumer, healthy(2, &[1])]).await;
    nodes[1].send_stages(&shop, chain(0..4)).await;
    pass(LINKED_S).await;

    assert_eq!(linked(&nodes[1], 0..3).await, [0, 2]);
    assert_eq!(kept_of(&nodes[1], &shop, 0..4).await, [[0; 0]; 2]);
    for node in &nodes {
        node.flush().await;
    }
    for node in &nodes {
        let producer = node.find(&team, 9).await.unwrap();
        assert_eq!(producer.decision.unwrap().policy, LINKED);
        assert_eq!(node.spans_alone(&team, 9).await.len(), 3);
        let found = node.search(&team, Default::default()).await;
        let found = found.iter().find(|trace| trace.trace_id == trace_id(9));
        assert_eq!(found.map(|trace| trace.span_count), Some(3));
    }
    stop(nodes).await;
}

#[tokio::test(start_paused = true)]
async fn a_drop_policy_vetoes_a_neighbour_and_ends_the_way_there() {
    let cluster = cluster();
    let veto =
        "  - {name: probes, type: drop, drop_sub_policy: [{type: service, values: [probe]}]}";
    let nodes = three(&cluster, &format!("{veto}\nflows: {{}}")).await;
    let probe = |number, target| Stage {
        service: "probe",
        ..healthy(number, &[target])
    };
    let before = [healthy(0, &[]), probe(1, 0), healthy(2, &[])];
    let after = [probe(4, 3), healthy(5, &[4]), healthy(6, &[3])];
    send(&nodes[0], before.into_iter().chain(after)).await;
    send(&nodes[0], [failed(3, &[1, 2])]).await;
    pass(LINKED_S).await;

    assert_eq!(linked(&nodes[1], 0..7).await, [2, 6]);
    stop(nodes).await;
}

#[tokio::test(start_paused = true)]
async fn only_a_policy_with_flows_keeps_linked_traces() {
    let cluster = cluster();
    let (nodes, with_flows) = (three(&cluster, "").await, policy("flows: {}"));
    let flow = |first| {
        let seed = failed(first + 1, &[first]);
        [healthy(first, &[]), seed, healthy(first + 2, &[first + 1])]
    };
    send(&nodes[0], flow(0)).await;
    pass(LINKED_S).await;
    assert_eq!(linked(&nodes[0], 0..3).await, [0; 0]);

    for (policy, first, expected) in [(with_flows, 3, vec![3, 5]), (policy(""), 6, vec![])] {
        apply::<PolicyFile>(&nodes[0].node, &policy).await.unwrap();
        pass(1).await;
        send(&nodes[0], flow(first)).await;
        pass(LINKED_S).await;
        assert_eq!(linked(&nodes[0], first..first + 3).await, expected);
    }
    for node in &nodes {
        assert_eq!(node.node.credit().held_by_linker, 0);
    }
    stop(nodes).await;
}

#[tokio::test(start_paused = true)]
async fn neighbours_beyond_max_wait_stay_dropped() {
    let cluster = cluster();
    let nodes = three(&cluster, "flows: {max_wait: 30s}").await;
    for stage in [
        healthy(0, &[]),
        healthy(1, &[]),
        failed(2, &[0, 1]),
        healthy(3, &[2]),
        healthy(4, &[2]),
    ] {
        send(&nodes[0], [stage]).await;
        pass(20).await;
    }

    assert_eq!(linked(&nodes[1], 0..5).await, [1, 3]);
    stop(nodes).await;
}

#[tokio::test(start_paused = true)]
async fn a_linked_keep_survives_a_crash_of_all_nodes_before_its_page() {
    let cluster = cluster();
    let nodes = three(&cluster, "flows: {}").await;
    send(&nodes[0], chain(0..2)).await;
    // The checkpoints pass the dropped traces meanwhile.
    pass(120).await;
    send(&nodes[0], [failed(2, &[1])]).await;
    pass(3).await;
    assert_eq!(linked(&nodes[0], 0..3).await, [0, 1]);
    // No job can then repeat the keeps.
    apply::<PolicyFile>(&nodes[0].node, &policy(""))
        .await
        .unwrap();
    assert!(!has_blocks(&cluster));

    let [one, two, three] = nodes;
    tokio::join!(
        crash(&cluster, 1, one),
        crash(&cluster, 2, two),
        crash(&cluster, 3, three)
    );
    let restart = async |number| cluster.test_node(cluster.restart(number).await);
    let nodes: [TestNode; 3] = tokio::join!(restart(1), restart(2), restart(3)).into();
    settle(&nodes[0], &[1, 2, 3]).await;
    pass(LINKED_S).await;

    for node in &nodes {
        node.flush().await;
    }
    for node in &nodes {
        assert_eq!(linked(node, 0..3).await, [0, 1]);
        let found = node.search(&TenantId::default(), Default::default()).await;
        assert_eq!(found.len(), 3);
    }
    stop(nodes).await;
}

/// Sampled producers stand for all, so a linked one that counted would count twice.
#[tokio::test(start_paused = true)]
async fn rates_agree_with_the_exact_counts_although_linked_traces_are_kept() {
    const ORDERS: u32 = 200;
    let (cluster, tenant) = (cluster(), TenantId::default());
    let sample = "  - {name: half, type: probabilistic, sampling_percentage: 50}";
    let nodes = three(&cluster, &format!("{sample}\nflows: {{}}")).await;
    let order = |number| [healthy(number, &[]), failed(ORDERS + number, &[number])];
    send(&nodes[0], (0..ORDERS).flat_map(order)).await;
    pass(5).await;
    let [sampled, linked] = kept_of(&nodes[0], &tenant, 0..ORDERS).await;
    assert_eq!(sampled.len() + linked.len(), ORDERS as usize);

    let exact = f64::from(ORDERS);
    let estimate = 2.0 * f64::from(u32::try_from(sampled.len()).unwrap());
    assert!((estimate - exact).abs() < 0.15 * exact, "{estimate}");
    for is_flushed in [false, true] {
        assert_eq!(has_blocks(&cluster), is_flushed);
        assert!((stored(&nodes[1], "shop").await - exact).abs() < 1e-6);
        for (service, spans) in [("shop", estimate), ("mail", exact)] {
            // The second form needs whole traces.
            for stage in ["", "| count() > 0"] {
                let text = format!("{{ resource.service.name = \"{service}\" }} {stage} | rate()");
                let rate = value(&nodes[2], &text).await;
                assert!((rate * 86_400.0 - spans).abs() < 1e-3, "{text}: {rate}");
            }
        }
        for node in &nodes {
            node.flush().await;
        }
    }
    pass(11).await;
    let (counts, orders) = (statistics(&nodes[0], &tenant).await, u64::from(ORDERS));
    assert_eq!(
        sums(&counts),
        [("mail", orders, orders), ("shop", orders, 0)]
    );
    stop(nodes).await;
}

#[tokio::test(start_paused = true)]
async fn a_storm_of_failed_batches_stays_within_the_bounds_and_the_credit() {
    const RATE: u32 = 2;
    let cluster = cluster();
    let nodes = three(&cluster, &format!("flows: {{traces_per_second: {RATE}}}")).await;
    // Each batch begins with 16 traces of `shop`, which use up its budget, and goes on with 112 of `cart`.
    let producer = |number| Stage {
        service: if number < 112 { "cart" } else { "shop" },
        ..healthy(number, &[])
    };
    let batch = |number: u32| {
        let first = 112 + number % 16 * 16;
        let targets = Vec::from_iter((first..first + 16).chain(0..112));
        failed(1_000 + number, &targets)
    };
    send(&nodes[0], (0..112 + 256).map(producer)).await;
    send(&nodes[0], [batch(0)]).await;
    pass(15).await;
    assert_eq!(linked(&nodes[0], 100..140).await, Vec::from_iter(112..128));

    // The links are more than the rings hold.
    let mut most_held = 0;
    for second in 0..10 {
        send(&nodes[1], (1..=50).map(|at| batch(second * 50 + at))).await;
        pass(1).await;
        let held = nodes.iter().map(|node| node.node.credit().held_by_linker);
        most_held = held.fold(most_held, u64::max);
    }
    let share = CREDIT_BYTES / 32;
    assert!((share..=3 * share).contains(&most_held), "{most_held}");
    // Each node has had its rate for ten seconds, and a burst of one.
    let kept = stored(&nodes[2], "shop").await - 16.0;
    assert!((17.0..=f64::from(3 * RATE * 11)).contains(&kept), "{kept}");

    // A seed waits a minute for its turn, and so does each neighbour.
    pass(125).await;
    let steps = nodes.each_ref().map(|node| node.node.linker_steps());
    pass(5).await;
    assert_eq!(steps, nodes.each_ref().map(|node| node.node.linker_steps()));
    assert!(stored(&nodes[2], "cart").await < 0.5);
    assert!((stored(&nodes[2], "mail").await - 501.0).abs() < 0.5);
    for credit in nodes.each_ref().map(|node| node.node.credit()) {
        assert!(credit.peak <= credit.capacity, "{credit:?}");
    }
    stop(nodes).await;
}
