//! The counts of services: every node answers for all, and the receipt names what may be missing.

mod in_flight;

use std::collections::BTreeSet;
use std::ops::RangeInclusive;
use std::time::Duration;

use bytes::Bytes;
use opentelemetry_proto::tonic::trace::v1::Span;
use spandrel_model::cluster::NodeUse;
use spandrel_model::ids::{NodeId, TenantId, UnixNanos};
use spandrel_model::search::{MissingPart, SearchFilter};
use spandrel_model::services::limits::{MAX_STATISTICS_SERIES, MINUTE_BOUNDS};
use spandrel_model::services::{Grouping, Minute, OTHER, StatisticsAnswer, StatisticsRequest};
use spandrel_model::tenancy::Author;
use spandrel_runtime::Clock;
use spandrel_storage::disk::SimulatedDisk;
use spandrel_test_spans::{encoded, of_service};
use tempfile::TempDir;

use crate::limits::apply;
use crate::support::members::{Cluster, address, state_of_node, stop_all, until};
use crate::support::{ERRORS_ONLY, HOUR, Sent, TestClock, TestNode, pass, span, start};
use crate::takeover::shop;

/// Seconds in which a node saves its counts and the others copy them.
const SHARED_S: u64 = 11;
/// Seconds after which a member counts as silent.
const SILENT_S: u64 = 21;
/// The time at which the tests' clock begins, a whole hour.
pub(crate) const BEGIN: UnixNanos = UnixNanos(1_800_000_000 * UnixNanos::PER_SECOND);

/// Traces of a span of `shop` and one of `pay`, which fails in every tenth.
fn traces(numbers: RangeInclusive<u8>) -> Vec<Sent> {
    let pay = |trace| Sent {
        service: "pay",
        error: trace % 10 == 0,
        ..span(trace, 2, 1)
    };
    let traces = numbers.flat_map(|trace| [span(trace, 1, 0), pay(trace)]);
    traces.collect()
}

async fn send(node: &TestNode, numbers: RangeInclusive<u8>) {
    node.send(&TenantId::default(), &traces(numbers)).await;
}

/// A request for everything since the test began.
pub(crate) fn request(node: &TestNode, tenant: &TenantId) -> StatisticsRequest {
    StatisticsRequest {
        tenant: tenant.clone(),
        from: BEGIN,
        to: node.clock.now().plus(1),
        services: Vec::new(),
        kinds: Vec::new(),
        operation: None,
        scoping: Default::default(),
        by: Grouping::default(),
        step_minutes: None,
        limit: MAX_STATISTICS_SERIES,
        timeout_ms: 10_000,
    }
}

async fn ask(node: &TestNode, request: StatisticsRequest) -> StatisticsAnswer {
    node.node.query().statistics(request).await.unwrap()
}

pub(crate) async fn statistics(node: &TestNode, tenant: &TenantId) -> StatisticsAnswer {
    ask(node, request(node, tenant)).await
}

/// Calls and errors by service.
pub(crate) fn sums(answer: &StatisticsAnswer) -> Vec<(&str, u64, u64)> {
    let series = answer.series.iter();
    let sums = series.map(|one| (&*one.service, one.tally.calls(), one.tally.errors()));
    sums.collect()
}

/// The sums of the traces from 1 to `last`.
fn sums_of(last: u64) -> Vec<(&'static str, u64, u64)> {
    vec![("pay", last, last / 10), ("shop", last, 0)]
}

/// Asserts that a node has counted the traces from 1 to `last`, and returns the gaps that it names.
async fn gaps_beside(node: &TestNode, last: u64) -> Vec<MissingPart> {
    let answer = statistics(node, &TenantId::default()).await;
    assert_eq!(sums(&answer), sums_of(last), "{:?}", answer.receipt);
    assert_eq!(
        answer.receipt.is_complete(),
        answer.receipt.missing.is_empty()
    );
    answer.receipt.missing
}

async fn assert_complete(nodes: impl IntoIterator<Item = &TestNode>, last: u64) {
    for node in nodes {
        assert_eq!(gaps_beside(node, last).await, []);
    }
}

fn nodes_of(gaps: &[MissingPart]) -> Vec<u64> {
    let nodes: BTreeSet<u64> = gaps.iter().map(|gap| gap.node.0).collect();
    nodes.into_iter().collect()
}

/// The spans that a node itself has counted since its start.
async fn own_spans(node: &TestNode, tenant: &TenantId) -> u64 {
    let totals = node.node.query().service_totals(tenant).await.unwrap();
    totals.spans.iter().map(|one| one.tally.calls()).sum()
}

/// Waits until each of these nodes leads a shard, and all shards have their replicas.
pub(crate) async fn settle(node: &TestNode, nodes: &[u64]) {
    for _ in 0..60 {
        let view = node.node.admin().cluster().await;
        let leaders = view.nodes.iter().filter(|one| one.primary_shards > 0);
        let leaders = leaders.filter(|one| nodes.contains(&one.node.0));
        if leaders.count() == nodes.len() && view.lacking.is_empty() {
            return;
        }
        pass(1).await;
    }
    panic!("not settled: {:#?}", node.node.admin().cluster().await);
}

pub(crate) async fn three(cluster: &Cluster) -> [TestNode; 3] {
    let nodes = cluster.three().await.map(|node| cluster.test_node(node));
    settle(&nodes[0], &[1, 2, 3]).await;
    nodes
}

/// A cluster whose disks are in memory.
pub(crate) fn cluster() -> Cluster {
    let disks = (1..=4).map(|node| (node, SimulatedDisk::new(node)));
    Cluster {
        disks: disks.collect(),
        ..Cluster::new()
    }
}

/// Ends a node so that neither its disk nor the other nodes learn of it.
pub(crate) async fn crash(cluster: &Cluster, number: u64, node: TestNode) {
    cluster.network.cut_off(&address(number));
    let image = cluster.disks[&number].image();
    node.node.stop().await;
    cluster.disks[&number].restore(&image);
    cluster.network.heal(&address(number));
}

async fn alone() -> (TempDir, TestNode) {
    let dir = tempfile::tempdir().unwrap();
    let node = start(dir.path(), &TestClock::new(), ERRORS_ONLY).await;
    (dir, node)
}

#[tokio::test(start_paused = true)]
async fn dropped_spans_count_and_tenants_are_apart() {
    let (_dir, node) = alone().await;
    let (team, shop) = (TenantId::default(), shop());
    node.send(&team, &traces(1..=50)).await;
    node.send(&shop, &traces(1..=20)).await;
    pass(15).await;
    node.flush().await;

    assert_eq!(node.search(&team, SearchFilter::default()).await.len(), 5);
    for (tenant, last) in [(&team, 50), (&shop, 20)] {
        assert_eq!(sums(&statistics(&node, tenant).await), sums_of(last));
        assert_eq!(own_spans(&node, tenant).await, 2 * last);
    }
    node.node.stop().await;
}

#[tokio::test(start_paused = true)]
async fn every_node_has_each_span_once_and_a_new_one_gets_the_history() {
    let (cluster, tenant) = (cluster(), TenantId::default());
    let nodes = three(&cluster).await;
    // The clock stands still meanwhile, so the repetitions have the same bytes.
    tokio::join!(
        send(&nodes[0], 1..=40),
        send(&nodes[1], 21..=60),
        send(&nodes[2], 1..=60)
    );
    pass(SHARED_S).await;

    assert_complete(&nodes, 60).await;
    let mut own = Vec::new();
    for node in &nodes {
        own.push(own_spans(node, &tenant).await);
    }
    assert!(
        own.iter().sum::<u64>() == 120 && !own.contains(&0),
        "{own:?}"
    );

    let fourth = cluster.test_node(cluster.join(4).await);
    pass(SHARED_S).await;
    assert_complete(nodes.iter().chain([&fourth]), 60).await;
    stop_all(nodes.into_iter().chain([fourth]).map(|node| node.node)).await;
}

#[tokio::test(start_paused = true)]
async fn clean_restarts_and_their_handovers_lose_nothing() {
    let cluster = cluster();
    let mut nodes = Vec::from(three(&cluster).await);
    for number in 1..=3 {
        // The node stops before it would save by itself, and replays these traces when it starts.
        send(&nodes[0], 20 * number - 19..=20 * number).await;
        nodes.remove(0).node.stop().await;
        nodes.push(cluster.test_node(cluster.restart(number.into()).await));
        settle(&nodes[0], &[1, 2, 3]).await;
    }
    pass(SHARED_S).await;
    assert_complete(&nodes, 60).await;

    // A node that has stopped cleanly is silent, but counts nothing.
    nodes.remove(0).node.stop().await;
    send(&nodes[0], 61..=80).await;
    pass(SILENT_S).await;
    assert_complete(&nodes, 80).await;
    stop_all(nodes.into_iter().map(|node| node.node)).await;
}

/// A crash lost the count of a span that had started 20 minutes before, and that minute was called complete.
#[tokio::test(start_paused = true)]
async fn the_receipt_tells_of_unsaved_counts_and_of_long_spans_in_a_crash() {
    let (cluster, tenant) = (cluster(), TenantId::default());
    let [first, second, third] = three(&cluster).await;
    let early = request(&first, &tenant);
    cluster.clock.jump(HOUR / 3);
    let sent_at = cluster.clock.now();
    assert!(statistics(&first, &tenant).await.receipt.index_watermark < sent_at);
    send(&first, 1..=60).await;
    pass(SHARED_S).await;
    assert!(statistics(&first, &tenant).await.receipt.index_watermark >= sent_at);

    crash(&cluster, 3, third).await;
    pass(SILENT_S).await;
    assert_eq!(nodes_of(&ask(&first, early).await.receipt.missing), [3]);
    stop_all([first.node, second.node]).await;
}

/// For 15 s after a crash, statistics lacked the node's last spans and called themselves complete.
#[tokio::test(start_paused = true)]
async fn a_crash_is_named_at_once_and_beyond_a_quick_restart() {
    let (cluster, tenant) = (cluster(), TenantId::default());
    let [first, second, third] = three(&cluster).await;
    pass(SHARED_S).await;
    send(&first, 1..=60).await;
    crash(&cluster, 3, third).await;
    let is_named = async || {
        for _ in 0..4 {
            pass(1).await;
            let missing = statistics(&first, &tenant).await.receipt.missing;
            assert_eq!(nodes_of(&missing), [3]);
        }
    };
    is_named().await;
    let third = cluster.test_node(cluster.restart(3).await);
    is_named().await;
    stop_all([first.node, second.node, third.node]).await;
}

#[tokio::test(start_paused = true)]
async fn a_crash_is_named_from_the_last_save_to_the_next_start() {
    let (cluster, tenant) = (cluster(), TenantId::default());
    let [first, second, third] = three(&cluster).await;
    send(&first, 1..=30).await;
    pass(SHARED_S).await;
    let crashed_at = cluster.clock.now();
    crash(&cluster, 3, third).await;
    let third = cluster.test_node(cluster.restart(3).await);
    let started_at = cluster.clock.now();
    pass(SHARED_S).await;

    let gaps = gaps_beside(&first, 30).await;
    assert_eq!((nodes_of(&gaps), gaps.len()), (vec![3], 1));
    assert!(gaps[0].from <= crashed_at && crashed_at <= gaps[0].to);
    assert!(gaps[0].to <= started_at.plus(UnixNanos::PER_SECOND));
    assert_eq!(gaps_beside(&second, 30).await, gaps);
    assert_eq!(gaps_beside(&third, 30).await, gaps);

    cluster.clock.jump(HOUR / 6);
    pass(SHARED_S).await;
    let later = StatisticsRequest {
        from: started_at.plus(2 * Minute::NANOS),
        ..request(&first, &tenant)
    };
    assert!(ask(&first, later).await.receipt.is_complete());
    stop_all([first.node, second.node, third.node]).await;
}

#[tokio::test(start_paused = true)]
async fn counts_outlive_their_nodes_and_only_a_crash_leaves_a_gap() {
    let cluster = cluster();
    let [first, second, third] = three(&cluster).await;
    let fourth = cluster.test_node(cluster.join(4).await);
    settle(&first, &[4]).await;
    let remove = async |node| {
        let is_down = |view: &_| state_of_node(view, node) != Some(NodeUse::Up);
        until(&first.node, is_down).await;
        let admin = first.node.admin();
        admin.remove_node(NodeId(node), true).await.unwrap();
        pass(SILENT_S).await;
    };
    send(&first, 1..=60).await;

    fourth.node.admin().leave_node(true).await.unwrap();
    until(&first.node, |view| {
        let mut nodes = view.nodes.iter();
        nodes.any(|one| one.node == NodeId(4) && one.in_sync_shards + one.filling_shards == 0)
    })
    .await;
    fourth.flush().await;
    assert!(own_spans(&fourth, &TenantId::default()).await > 0);
    fourth.node.stop().await;
    remove(4).await;
    assert_complete([&first, &second, &third], 60).await;

    let crashed_at = cluster.clock.now();
    crash(&cluster, 3, third).await;
    remove(3).await;
    let removed_at = cluster.clock.now();
    cluster.clock.jump(HOUR / 6);
    pass(SHARED_S).await;
    for node in [&first, &second] {
        let gaps = gaps_beside(node, 60).await;
        assert_eq!(nodes_of(&gaps), [3]);
        let is_right = |gap: &MissingPart| gap.from <= crashed_at && gap.to <= removed_at;
        assert!(gaps.iter().all(is_right), "{gaps:?}");
    }

    // No gap comes back when the counts of the former members expire.
    for _ in 0..9 {
        cluster.clock.jump(24 * HOUR);
        pass(90).await;
    }
    let answer = statistics(&first, &TenantId::default()).await;
    assert_eq!((sums(&answer), &answer.receipt.missing), (vec![], &vec![]));
    stop_all([first.node, second.node]).await;
}

#[tokio::test(start_paused = true)]
async fn a_clean_stop_says_nothing_about_the_next_start() {
    let cluster = cluster();
    let [first, second, third] = three(&cluster).await;
    send(&first, 1..=30).await;
    third.node.stop().await;
    pass(SILENT_S).await;
    assert_complete([&first, &second], 30).await;

    let third = cluster.test_node(cluster.restart(3).await);
    crash(&cluster, 3, third).await;
    pass(SILENT_S).await;
    assert_eq!(nodes_of(&gaps_beside(&first, 30).await), [3]);
    let admin = first.node.admin();
    admin.remove_node(NodeId(3), true).await.unwrap();
    pass(SILENT_S).await;
    assert_eq!(nodes_of(&gaps_beside(&second, 30).await), [3]);
    stop_all([first.node, second.node]).await;
}

#[tokio::test(start_paused = true)]
async fn a_silent_member_is_named_until_it_answers() {
    let cluster = cluster();
    let nodes = three(&cluster).await;
    send(&nodes[0], 1..=30).await;
    let sent_at = cluster.clock.now();
    cluster.network.cut_off(&address(3));
    pass(SILENT_S).await;

    for (asked, silent) in [(0, vec![3]), (2, vec![1, 2])] {
        let answer = statistics(&nodes[asked], &TenantId::default()).await;
        let gaps = &answer.receipt.missing;
        assert_eq!(nodes_of(gaps), silent);
        assert!(gaps.iter().all(|gap| gap.from <= sent_at), "{gaps:?}");
        assert!(!answer.receipt.is_complete() && answer.receipt.inspected_spans < 60);
    }
    cluster.network.heal(&address(3));
    pass(SHARED_S).await;
    assert_complete(&nodes, 30).await;
    stop_all(nodes.map(|node| node.node)).await;
}

#[tokio::test(start_paused = true)]
async fn a_damaged_store_is_set_aside_and_refilled() {
    let cluster = Cluster::new();
    let [first, second, third] = three(&cluster).await;
    send(&first, 1..=30).await;
    pass(SHARED_S).await;
    third.node.stop().await;
    let (folder, rubbish) = (cluster.data_dir(3).join("counts"), [0xff; 8_192]);
    std::fs::write(folder.join("counts.redb"), rubbish).unwrap();

    let third = cluster.test_node(cluster.restart(3).await);
    settle(&first, &[1, 2, 3]).await;
    send(&first, 31..=60).await;
    pass(SHARED_S).await;
    for node in [&first, &second, &third] {
        let gaps = gaps_beside(node, 60).await;
        assert!(gaps.iter().all(|gap| gap.node == NodeId(3)), "{gaps:?}");
    }
    assert!(own_spans(&third, &TenantId::default()).await > 0);
    let mut files = std::fs::read_dir(folder).unwrap();
    assert!(files.any(|file| std::fs::read(file.unwrap().path()).unwrap() == rubbish));
    stop_all([first.node, second.node, third.node]).await;
}

#[tokio::test(start_paused = true)]
async fn a_retention_hides_counts_and_a_deletion_removes_them() {
    let (_dir, node) = alone().await;
    let (team, shop) = (TenantId::default(), shop());
    let (tenants, author) = (node.node.tenants(), Author::default());
    apply(tenants.as_ref(), "tenants: {shop: {}}").await;
    node.send(&shop, &traces(1..=20)).await;
    node.send(&team, &traces(1..=30)).await;
    pass(SHARED_S).await;
    node.clock.jump(6 * HOUR);
    pass(SHARED_S).await;

    apply(tenants.as_ref(), "tenants: {shop: {retention: 4h}}").await;
    assert_eq!(sums(&statistics(&node, &shop).await), []);
    assert_complete([&node], 30).await;
    apply(tenants.as_ref(), "tenants: {shop: {}}").await;
    assert_eq!(sums(&statistics(&node, &shop).await), sums_of(20));

    node.send(&shop, &traces(21..=30)).await;
    node.flush().await;
    assert!(own_spans(&node, &shop).await >= 20);
    // These are not saved yet.
    node.send(&shop, &traces(31..=40)).await;
    tenants.delete(&author, &shop, true).await.unwrap();
    pass(30).await;
    let totals = node.node.query().service_totals(&shop).await;
    assert!(totals.is_err() || totals.unwrap().spans.is_empty());

    let free_at = tenants.deletion(&shop).await.unwrap().free_at;
    node.clock.jump(free_at.since(node.clock.now()));
    let admin = node.node.admin();
    admin.create_tenant(&author, shop.clone()).await.unwrap();
    assert_eq!(sums(&statistics(&node, &shop).await), []);
    assert_eq!(own_spans(&node, &shop).await, 0);
    assert_complete([&node], 30).await;
    node.node.stop().await;
}

#[tokio::test(start_paused = true)]
async fn hourly_sums_agree_with_the_minutes_and_outlive_them() {
    let (cluster, tenant) = (cluster(), TenantId::default());
    let nodes = three(&cluster).await;
    let skip = async |minutes: u64| {
        cluster
            .clock
            .leap(minutes * Minute::NANOS, &nodes[0].node)
            .await;
        pass(2 * SHARED_S).await;
    };
    for (numbers, minutes) in [(1..=10, 30), (11..=30, 40)] {
        send(&nodes[0], numbers).await;
        skip(minutes).await;
    }
    // These count in an hour whose sum is written already.
    let late = traces(31..=40).into_iter().map(|sent| Sent {
        before_ms: 20 * 60_000,
        ..sent
    });
    nodes[1].send(&tenant, &late.collect::<Vec<_>>()).await;
    send(&nodes[0], 41..=50).await;
    skip(60).await;

    let steps = async |node: &TestNode, minutes: u32| {
        let request = StatisticsRequest {
            to: BEGIN.plus(2 * HOUR),
            step_minutes: Some(minutes),
            ..request(node, &tenant)
        };
        let answer = ask(node, request).await;
        assert!(answer.receipt.is_complete(), "{:?}", answer.receipt);
        let calls = answer.series[0].steps.iter().map(|step| step.calls);
        let tallies = answer.series.iter().map(|series| series.tally.clone());
        (
            answer.step_minutes,
            Vec::from_iter(calls),
            Vec::from_iter(tallies),
        )
    };
    let (step, calls, tallies) = steps(&nodes[0], 30).await;
    assert_eq!((step, calls), (Some(30), vec![10, 30, 10, 0]));
    for (minutes, advice) in [(240, None), (241, Some("2m")), (1_440, Some("6m"))] {
        let request = StatisticsRequest {
            from: BEGIN,
            to: BEGIN.plus(minutes * HOUR / 60),
            step_minutes: Some(1),
            ..request(&nodes[0], &tenant)
        };
        let refusal = nodes[0].node.query().statistics(request).await.err();
        let least = refusal.as_ref().and_then(|error| {
            let (_, rest) = error.message.split_once("at least ")?;
            rest.split(',').next()
        });
        assert_eq!((refusal.is_some(), least), (advice.is_some(), advice));
    }
    let hours = (Some(60), vec![40, 10], tallies);
    for node in &nodes {
        assert_eq!(steps(node, 60).await, hours);
    }

    skip(26 * 60).await;
    let fourth = cluster.test_node(cluster.join(4).await);
    pass(SHARED_S).await;
    for node in nodes.iter().chain([&fourth]) {
        assert_eq!(steps(node, 30).await, hours);
    }
    stop_all(nodes.into_iter().chain([fourth]).map(|node| node.node)).await;
}

#[tokio::test(start_paused = true)]
async fn a_flood_of_span_names_costs_detail_but_neither_totals_nor_memory() {
    const ROUNDS: u64 = 10;
    const SPANS: u64 = 2_000;
    let (_dir, node) = alone().await;
    let tenant = TenantId::default();
    let mut held = Vec::new();
    for round in 0..ROUNDS {
        let spans = (round * SPANS..(round + 1) * SPANS).map(|number| Span {
            trace_id: [(number / 100).to_be_bytes(), [1; 8]].concat(),
            span_id: (number + 1).to_be_bytes().to_vec(),
            name: format!("GET /orders/{number:0200}"),
            start_time_unix_nano: node.clock.now().0,
            end_time_unix_nano: node.clock.now().0 + 1_000,
            ..Span::default()
        });
        let bytes = Bytes::from(encoded([of_service("flood", spans)]));
        let (ingest, length) = (node.node.ingest(), bytes.len() as u64);
        let sent = ingest.send(&tenant, (length, || bytes), Duration::ZERO);
        assert_eq!(sent.await.unwrap().accepted, SPANS);
        pass(4).await;
        held.push(node.node.credit().held_by_counts);
    }
    send(&node, 1..=10).await;
    node.flush().await;

    // The names alone are 4 MB.
    assert!(held.iter().all(|held| *held < 3 << 20), "{held:?}");
    let answer = statistics(&node, &tenant).await;
    assert_eq!(sums(&answer)[0], ("flood", ROUNDS * SPANS, 0));
    assert_eq!(own_spans(&node, &tenant).await, ROUNDS * SPANS + 20);
    let mut by_operation = request(&node, &tenant);
    by_operation.by.operation = true;
    let series = ask(&node, by_operation).await.series;
    assert_eq!(series[0].operation.as_deref(), Some(OTHER));
    assert!(series.len() <= MINUTE_BOUNDS.operations as usize + 3);
    let mut of_others = series.iter().filter(|one| one.service != "flood");
    assert!(of_others.all(|one| one.operation.as_deref() == Some("GET /")));
    node.node.stop().await;
}
