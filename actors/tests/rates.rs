//! A rate limit in a cluster of three nodes, while clients move between them.

use std::time::Duration;

use futures_util::future::join_all;
use rand::{RngExt, SeedableRng};
use rand_chacha::ChaCha8Rng;
use spandrel_model::error::ErrorClass;
use spandrel_model::ids::TenantId;

use crate::limits::apply;
use crate::support::members::{Cluster, address, stop_all};
use crate::support::{Sent, TestNode, pass, span};

/// The limit in requests a second, of one span each.
const LIMIT: u64 = 40;
/// Seconds for which the clients stay where they are.
const STAY_SECONDS: u64 = 12;

/// Three nodes with the limit, and with these further limits.
async fn start(cluster: &Cluster, more: &str) -> [TestNode; 3] {
    let nodes = cluster.three().await.map(|node| cluster.test_node(node));
    let file = format!("tenants: {{default: {{spans_per_second: {LIMIT}, {more}}}}}");
    apply(nodes[0].node.tenants().as_ref(), &file).await;
    pass(5).await;
    nodes
}

/// Offers `rate` requests a second, distributed by the weights of each stay. Returns how many passed in each second.
async fn offer(nodes: &[TestNode], rate: u64, stays: &[[u32; 3]]) -> Vec<u64> {
    let (tenant, mut random) = (TenantId::default(), ChaCha8Rng::seed_from_u64(rate));
    let start = tokio::time::Instant::now();
    let seconds = stays
        .iter()
        .flat_map(|stay| (0..STAY_SECONDS).map(move |_| stay));
    let seconds = seconds.zip(0..).map(|(weights, second)| {
        join_all((0..rate).map(|number| {
            let drawn = random.random_range(0..weights.iter().sum::<u32>());
            let place = (0..3).find(|place| drawn < weights[..=*place].iter().sum::<u32>());
            let (node, tenant) = (&nodes[place.unwrap()], &tenant);
            let sent: Sent = span(random.random(), random.random_range(1..=255), 0);
            let at = start + Duration::from_millis(second * 1_000 + number * 1_000 / rate);
            async move {
                tokio::time::sleep_until(at).await;
                let refusal = Box::pin(node.try_send(tenant, &[sent])).await.err();
                refusal.inspect(|error| assert_eq!(error.class, ErrorClass::OverLimit, "{error}"))
            }
        }))
    });
    let seconds = join_all(seconds).await;
    let passed = seconds
        .iter()
        .map(|refusals| refusals.iter().filter(|one| one.is_none()));
    passed.map(|passed| passed.count() as u64).collect()
}

const MOVES: [[u32; 3]; 6] = [
    [0, 1, 0],
    [0, 1, 0],
    [0, 0, 1],
    [1, 0, 0],
    [1, 1, 1],
    [1, 8, 1],
];

/// Checks every ten seconds in a row after the burst was spent, and the sum.
fn assert_near_the_limit(passed: &[u64]) {
    let (first, passed) = passed.split_at(10);
    assert!(first.iter().sum::<u64>() <= 21 * LIMIT, "{first:?}");
    let most: u64 = passed
        .windows(10)
        .map(|ten| ten.iter().sum())
        .max()
        .unwrap();
    let percent = passed.iter().sum::<u64>() * 100 / (passed.len() as u64 * LIMIT);
    eprintln!(
        "at most {} % in ten seconds, {percent} % in all",
        most * 10 / LIMIT
    );
    assert!(most <= 11 * LIMIT && percent >= 80, "{passed:?}");
}

/// Each node had a bucket of its own: clients that moved found an empty one, although the tenant was below its limit.
#[tokio::test(start_paused = true)]
async fn nobody_below_the_limit_is_refused() {
    let cluster = Cluster::new();
    let nodes = start(&cluster, "burst: 10s").await;
    let rate = LIMIT * 95 / 100;
    let passed = offer(&nodes, rate, &MOVES).await;
    assert!(passed.iter().all(|passed| *passed == rate), "{passed:?}");
    stop_all(nodes.map(|node| node.node)).await;
}

#[tokio::test(start_paused = true)]
async fn at_most_a_tenth_more_than_the_limit_passes() {
    for times in [3, 20] {
        let cluster = Cluster::new();
        let nodes = start(&cluster, "burst: 10s").await;
        assert_near_the_limit(&offer(&nodes, times * LIMIT, &MOVES).await);
        let view = nodes[0].node.tenants().tenant(&TenantId::default()).await;
        let shown = view.unwrap().limits[0].now.unwrap() / (times * LIMIT) as f64;
        assert!((0.9..1.1).contains(&shown), "{shown}");
        stop_all(nodes.map(|node| node.node)).await;
    }
}

#[tokio::test(start_paused = true)]
async fn the_limit_holds_while_the_leader_is_cut_off() {
    for rate in [LIMIT * 90 / 100, LIMIT * 20] {
        let cluster = Cluster::new();
        let nodes = start(&cluster, "burst: 10s").await;
        assert!(nodes[0].node.settings().leads());
        let partition = async {
            pass(15).await;
            cluster.network.cut_off(&address(1));
            pass(15).await;
            cluster.network.heal(&address(1));
        };
        let (passed, ()) = tokio::join!(offer(&nodes, rate, &[[0, 9, 1]; 4]), partition);
        if rate < LIMIT {
            assert!(passed.iter().all(|passed| *passed == rate), "{passed:?}")
        } else {
            assert_near_the_limit(&passed)
        }
        stop_all(nodes.map(|node| node.node)).await;
    }
}

/// Sends a batch of `rate` spans a second every 30 s, in requests of a second's worth. `node_of` chooses by the number of
/// the batch and of the request. Returns the spans that passed of each batch.
async fn offer_batches(
    nodes: &[TestNode],
    rate: u8,
    node_of: fn(usize, usize) -> usize,
) -> Vec<u64> {
    let (tenant, mut passed) = (TenantId::default(), Vec::new());
    for batch in 0..8_u8 {
        let next = tokio::time::Instant::now() + Duration::from_secs(30);
        let mut accepted = 0;
        for request in 0..30 {
            let spans = (1..=rate).map(|id| span(batch * 30 + request + 1, id, 0));
            let node = &nodes[node_of(batch.into(), request.into()) % 3];
            match node.try_send(&tenant, &Vec::from_iter(spans)).await {
                Ok(outcome) => accepted += outcome.accepted,
                Err(error) => assert_eq!(error.class, ErrorClass::OverLimit, "{error}"),
            }
        }
        passed.push(accepted);
        tokio::time::sleep_until(next).await;
    }
    passed
}

/// A node could spend only its part of a burst of ten seconds, so it refused most of a batch below the limit.
#[tokio::test(start_paused = true)]
async fn batches_get_the_limit_wherever_they_go() {
    let by_batch: fn(usize, usize) -> usize = |batch, _| batch;
    for node_of in [by_batch, |_, request| request] {
        let cluster = Cluster::new();
        let nodes = start(&cluster, "").await;
        assert_eq!(offer_batches(&nodes, 39, node_of).await, [39 * 30; 8]);
        // Nodes may spend the same savings at once. The next batch then pays the debt.
        let passed = offer_batches(&nodes, 60, node_of).await;
        let percent = passed.iter().sum::<u64>() * 100 / (8 * 30 * LIMIT);
        assert!((95..=110).contains(&percent), "{passed:?}");
        stop_all(nodes.map(|node| node.node)).await;
    }
}
