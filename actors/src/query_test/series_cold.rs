//! Time series over both tiers: each span counts once, wherever its hour is, or the receipt names the hour.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use opentelemetry_proto::tonic::trace::v1::Span;
use prost::Message;
use spandrel_link::{Caller, IncomingCall, LinkClass, PeerHandler, PeerService};
use spandrel_model::ids::{Bucket, NodeId};
use spandrel_model::policy::KEEP_ALL_POLICY;
use spandrel_model::series::{SeriesAnswer, SeriesRequest, Steps};
use spandrel_model::settings::Restore;
use spandrel_model::tenancy::{Author, Limit};
use spandrel_runtime::wire::query_answer::Answer;
use spandrel_runtime::wire::query_request::Question;
use spandrel_runtime::wire::{self, QueryAnswer, QueryRequest, SeriesQuestion};
use spandrel_runtime::{Clock, MemoryStore};
use spandrel_storage::archive::{Part, shards_to_read};
use spandrel_test_spans::text;

use super::cluster::support::cold::{URL, finished, manifests, move_now, turn_on};
use super::cluster::support::members::{Cluster, move_shards, stop_all};
use super::cluster::support::{HOUR, TestClock, TestNode, pass, start};
use super::cluster::{repeat_blocks, tenant, uncached};
use super::cold::settle;
use super::series::{ALL_SPANS, BEGIN, assert_spans, complete, instant, raw, send_raw, sum};
use crate::Node;
use crate::membership::NodeStart;

const COUNT: &str = "{} | count_over_time()";
const CHILDREN: &str = "{ name = \"span 1\" } > {} | count_over_time()";
/// Keeps a quarter of the traces, among them all that [`varied`] makes.
const SAMPLED: &str = "policies:\n  - {name: some, type: probabilistic, sampling_percentage: 25}\n";
const QUERIES: [&str; 7] = [
    "{} | count_over_time() by (name, resource.service.name)",
    "{} | count_over_time() with(extrapolate=false)",
    "{ span.order = \"2-2\" } | max_over_time(duration)",
    "{} | quantile_over_time(duration, 0.5) by (rootName)",
    "{ name = \"span 1\" } > {} | sum_over_time(duration) by (span.order)",
    "{} | compare({ name = \"span 2\" })",
    "{} | count() > 1 | compare({ span.order = \"2-2\" })",
];

pub(super) async fn one_node(policy: &str) -> (Cluster, TestNode, Arc<MemoryStore>) {
    let cluster = Cluster::new();
    let mut options = cluster.options(1, NodeStart::Found);
    options.seed.policy_yaml = policy.to_owned();
    let node = Node::start(options, cluster.environment(1)).await.unwrap();
    turn_on(&node).await;
    let (node, store) = (cluster.test_node(node), cluster.stores.at(URL));
    (cluster, node, store)
}

pub(super) async fn three_nodes() -> (Cluster, [TestNode; 3]) {
    let cluster = Cluster::new();
    let nodes = cluster.three().await;
    move_shards(&nodes[0], 1, &[1, 2, 3]).await;
    turn_on(&nodes[0]).await;
    let nodes = nodes.map(|node| cluster.test_node(node));
    (cluster, nodes)
}

/// A span that starts some hours after the beginning, and that a sampler keeps.
fn varied(trace: u8, id: u64, hour: u64) -> Span {
    let start = BEGIN.plus(hour * HOUR).0;
    let halved = if trace.is_multiple_of(2) { "th:8;" } else { "" };
    Span {
        start_time_unix_nano: start,
        end_time_unix_nano: start + 1_000_000 * (u64::from(trace) + id),
        trace_state: format!("ot={halved}rv:ffffffffffffff"),
        attributes: vec![text("order", format!("{trace}-{id}"))],
        ..raw(trace, id)
    }
}

async fn send(node: &TestNode, spans: &[(u8, u64)]) {
    send_raw(node, spans.iter().map(|(trace, id)| raw(*trace, *id))).await;
}

async fn store(nodes: &[&TestNode]) {
    pass(12).await;
    for node in nodes {
        node.flush().await;
    }
}

/// Adds fragments to the blocks of a node, as a replay or a copy from another replica does.
async fn add_to_blocks(node: &TestNode, spans: &[(u8, u64)]) {
    let dir = tempfile::tempdir().unwrap();
    let other = start(dir.path(), &TestClock::new(), KEEP_ALL_POLICY).await;
    send(&other, &[(200, 1)]).await;
    store(&[&other]).await;
    other
        .node
        .shared
        .storage
        .remove_blocks(&|_, _| true)
        .unwrap();
    send(&other, spans).await;
    store(&[&other]).await;
    repeat_blocks(&other, node);
    other.node.stop().await;
}

/// Lets the first two hours be archived, and then count as moved while their blocks stay: the store is absent.
async fn interrupt_move(cluster: &Cluster, node: &TestNode) {
    cluster.clock.jump(3 * HOUR);
    pass(30).await;
    let (cold, objects) = (node.node.cold(), cluster.stores.at(URL));
    assert_eq!(manifests(&node.node, &objects).len(), 2);
    cold.start_move(&Author::default(), 0).await.unwrap();
    objects.is_absent.store(true, Ordering::Relaxed);
    assert!(finished(&node.node).await.error.is_some());
}

/// Removes a node's block of the first hour, and brings the store back.
fn remove_first_block(cluster: &Cluster, node: &TestNode) {
    let is_first = |bucket, _| bucket == Bucket::containing(BEGIN, HOUR);
    node.node.shared.storage.remove_blocks(&is_first).unwrap();
    cluster
        .stores
        .at(URL)
        .is_absent
        .store(false, Ordering::Relaxed);
}

fn blocks(node: &TestNode) -> usize {
    node.node.shared.storage.blocks.buckets().unwrap().len()
}

async fn ask(node: &TestNode, text: &str) -> SeriesAnswer {
    complete(&*uncached(node), instant(text)).await
}

/// The answers to [`QUERIES`] without their receipts.
async fn answers(node: &TestNode) -> Vec<String> {
    let mut answers = Vec::new();
    for text in QUERIES {
        let request = SeriesRequest {
            steps: Steps::range(BEGIN, BEGIN.plus(3 * HOUR), Some(HOUR)).unwrap(),
            exemplars: 100,
            ..instant(text)
        };
        let answer = complete(&*uncached(node), request).await;
        assert!(sum(&answer) > 0.0, "{text}");
        let values = (answer.series, answer.is_estimate, answer.notes);
        answers.push(format!("{text}: {values:?}"));
    }
    answers
}

async fn restore_all(node: &TestNode, to_hour: u64) {
    let restore = Restore {
        from: BEGIN,
        to: BEGIN.plus(to_hour * HOUR + 1),
        tenant: None,
        until: BEGIN,
    };
    let cold = node.node.cold();
    let author = Author::default();
    cold.start_restore(&author, restore, 86_400).await.unwrap();
    assert_eq!(finished(&node.node).await.error, None);
}

/// Two hours of traces. The first one has a late span and a repeated one in the second hour.
async fn two_hours(cluster: &Cluster, nodes: &[&TestNode]) {
    let spans = |traces: std::ops::Range<u8>, hour| {
        traces.flat_map(move |trace| [varied(trace, 1, hour), varied(trace, 2, hour)])
    };
    send_raw(nodes[0], spans(1..9, 0)).await;
    store(nodes).await;
    cluster.clock.jump(HOUR);
    pass(10).await;
    send_raw(
        nodes[0],
        spans(9..17, 1).chain([varied(1, 2, 0), varied(1, 3, 1)]),
    )
    .await;
    store(nodes).await;
}

#[tokio::test(start_paused = true)]
async fn series_are_the_same_from_blocks_archives_and_restored_copies() {
    let (cluster, node, objects) = one_node(SAMPLED).await;
    two_hours(&cluster, &[&node]).await;
    let hot = answers(&node).await;
    let counted = ask(&node, COUNT).await;
    assert_eq!((sum(&counted), counted.receipt.cold), (196.0, None));

    interrupt_move(&cluster, &node).await;
    assert_eq!(blocks(&node), 2);
    assert_eq!(
        answers(&node).await,
        hot,
        "in both tiers, without the store"
    );
    remove_first_block(&cluster, &node);
    assert_eq!(answers(&node).await, hot, "one hour in each tier");
    let reads = ask(&node, COUNT).await.receipt.cold.unwrap();
    assert_eq!(reads.archives, 1, "a block needs no archive");

    move_now(&node.node).await;
    assert_eq!(blocks(&node), 0);
    assert_eq!(answers(&node).await, hot, "moved");
    let rare = ask(&node, "{ span.order = \"none\" } | rate()").await;
    assert_eq!(
        rare.receipt.inspected_spans, 0,
        "the value run rules all out"
    );

    objects.is_absent.store(true, Ordering::Relaxed);
    let absent = uncached(&node).series(instant(COUNT)).await.unwrap();
    let [missing] = &absent.receipt.missing[..] else {
        panic!("{absent:?}");
    };
    assert!(missing.reason.contains("cannot be reached"), "{missing:?}");
    assert_eq!((missing.from, missing.to), (BEGIN, BEGIN.plus(HOUR + 1)));
    assert_eq!((sum(&absent), absent.receipt.is_complete()), (0.0, false));
    let later = SeriesRequest {
        steps: Steps::instant(BEGIN.plus(2 * HOUR), BEGIN.plus(3 * HOUR)),
        ..instant(COUNT)
    };
    complete(&*uncached(&node), later).await;

    objects.is_absent.store(false, Ordering::Relaxed);
    restore_all(&node, 2).await;
    objects.is_absent.store(true, Ordering::Relaxed);
    assert_eq!(answers(&node).await, hot, "restored");
    assert_eq!(node.node.shared.scans.pool.used(), 0);
    node.node.stop().await;
}

#[tokio::test(start_paused = true)]
async fn the_current_hour_goes_on_beside_its_archives() {
    let (cluster, node, objects) = one_node(KEEP_ALL_POLICY).await;
    let check = async |spans, children: u32, when| {
        assert_spans(&*uncached(&node), spans, when).await;
        let counted = sum(&ask(&node, CHILDREN).await);
        assert_eq!(counted, f64::from(children), "{when}");
    };
    send(&node, &[(1, 1), (1, 2), (2, 1), (2, 2), (3, 2)]).await;
    store(&[&node]).await;
    move_now(&node.node).await;
    check(5, 2, "moved").await;
    send(&node, &[(1, 2), (1, 3), (3, 1), (4, 1)]).await;
    check(8, 4, "with new, late and repeated spans in the journal").await;
    store(&[&node]).await;
    check(8, 4, "and in a new block").await;
    add_to_blocks(&node, &[(1, 1), (2, 1), (2, 2)]).await;
    check(8, 4, "after a replay").await;
    move_now(&node.node).await;
    let (_, manifest) = manifests(&node.node, &objects).pop_first().unwrap();
    assert_eq!((manifest.of(&tenant()).len(), blocks(&node)), (2, 0));
    check(8, 4, "in two archives of one hour").await;

    // The journal forgets the traces, so that they are decided and stored again.
    cluster.clock.jump(5 * HOUR);
    pass(60).await;
    send(&node, &[(1, 3), (1, 4), (2, 1)]).await;
    check(9, 5, "open again").await;
    store(&[&node]).await;
    check(9, 5, "in a later hour").await;
    move_now(&node.node).await;
    check(9, 5, "which has moved too").await;
    cluster.clock.leap(8 * 24 * HOUR, &node.node).await;
    pass(60).await;
    check(0, 0, "expired").await;
    node.node.stop().await;
}

#[tokio::test(start_paused = true)]
async fn fragments_of_one_archive_that_share_spans_count_once() {
    let (cluster, node, _) = one_node(KEEP_ALL_POLICY).await;
    send(&node, &[(1, 1), (1, 2), (2, 1)]).await;
    store(&[&node]).await;
    add_to_blocks(&node, &[(1, 2), (1, 3), (2, 1)]).await;
    move_now(&node.node).await;
    assert_spans(&*uncached(&node), 4, "on two pages").await;

    cluster.clock.jump(HOUR);
    send(&node, &[(3, 1), (3, 2)]).await;
    store(&[&node]).await;
    send(&node, &[(3, 2), (3, 3)]).await;
    store(&[&node]).await;
    cluster.clock.jump(2 * HOUR);
    pass(30).await;
    move_now(&node.node).await;
    assert_spans(&*uncached(&node), 7, "on a page that a seal has merged").await;
    node.node.stop().await;
}

/// The query waits for its turn, so that the block goes between any two of its steps.
#[tokio::test(start_paused = true)]
async fn a_block_that_moves_during_the_query_counts_once() {
    let (_cluster, node, _) = one_node(KEEP_ALL_POLICY).await;
    let (scans, other) = (&node.node.shared.scans, "other".parse().unwrap());
    let place = scans.place(&other).await;
    let _busy = scans.turn(&place).await;
    let (query, mut sent) = (uncached(&node), 0);
    for spans in ALL_SPANS {
        for steps_before in 0..6 {
            sent += 1;
            send(&node, &[(1, 1), (1, 1 + sent)]).await;
            store(&[&node]).await;
            let request = instant(&format!("{spans} | count_over_time()"));
            let mut turn = scans.turn(&place).await;
            let moving = async {
                for _ in 0..steps_before {
                    tokio::time::sleep(Duration::from_millis(1)).await;
                    // The next turn is requested before this one ends, so the query gets exactly one.
                    (turn, ()) =
                        tokio::join!(biased; scans.turn(&place), async move { drop(turn) });
                }
                move_now(&node.node).await;
                drop(turn);
            };
            let (answer, ()) = tokio::join!(biased; complete(&*query, request), moving);
            let expected = f64::from(u32::try_from(sent).unwrap() + 1);
            assert_eq!(
                (sum(&answer), blocks(&node)),
                (expected, 0),
                "{spans} after {steps_before} steps"
            );
        }
    }
    node.node.stop().await;
}

#[tokio::test(start_paused = true)]
async fn three_nodes_give_the_same_series_before_during_and_after_a_move() {
    let (cluster, nodes) = three_nodes().await;
    let [one, two, three] = &nodes;
    two_hours(&cluster, &[one, two, three]).await;
    let (hot, count) = (answers(one).await, sum(&ask(one, COUNT).await));
    assert_eq!(count, 49.0);

    interrupt_move(&cluster, one).await;
    assert_eq!(nodes.each_ref().map(blocks), [2, 2, 2]);
    assert_eq!(
        answers(three).await,
        hot,
        "in both tiers, without the store"
    );
    remove_first_block(&cluster, one);
    assert_eq!(answers(three).await, hot, "removed on the primary");

    let cold = one.node.cold();
    cold.start_move(&Author::default(), 0).await.unwrap();
    while cold.status().await.progress.is_some() {
        assert_spans(&*uncached(three), 49, "during the move").await;
        tokio::time::sleep(Duration::from_millis(150)).await;
    }
    assert_eq!(nodes.each_ref().map(blocks), [0, 0, 0]);
    let second = Bucket::containing(BEGIN.plus(HOUR), HOUR);
    assert_eq!(one.node.cluster().holders.range(..=second).count(), 0);
    assert_eq!(answers(three).await, hot, "without records of holders");
    stop_all(nodes.map(|node| node.node)).await;
}

/// Once the range had a hot hour, each primary read all archived pages for the spans of its own shards.
#[tokio::test(start_paused = true)]
async fn three_nodes_read_each_archived_page_once_beside_hot_hours() {
    let (cluster, nodes) = three_nodes().await;
    let [one, two, three] = &nodes;
    send(one, &Vec::from_iter((1..=20).map(|trace| (trace, 1)))).await;
    store(&[one, two, three]).await;
    move_now(&one.node).await;
    cluster.clock.jump(HOUR);
    pass(30).await;
    send(one, &[(21, 1)]).await;
    store(&[one, two, three]).await;
    let primaries = BTreeSet::from_iter(one.node.cluster().shard_map.iter().map(|it| it.primary));
    assert_eq!(primaries.len(), 3);

    let (_, manifest) = manifests(&one.node, &cluster.stores.at(URL))
        .pop_first()
        .unwrap();
    let [archive] = manifest.of(&tenant()) else {
        panic!("{manifest:?}");
    };
    let head = one.node.shared.cold.catalogue.head(&archive.id).unwrap();
    let bytes: u64 = head.unwrap().parts.iter().map(Part::page_bytes).sum();
    for node in &nodes {
        let answer = ask(node, COUNT).await;
        assert_eq!(
            (sum(&answer), answer.receipt.cold.unwrap().bytes),
            (21.0, bytes)
        );
    }

    send(one, &[(1, 1), (1, 2), (2, 2)]).await;
    // One node counts all shards, and must wait for the commits of those that it follows.
    for when in ["late and repeated spans in the journal", "and in a block"] {
        for node in &nodes {
            assert_spans(&*uncached(node), 23, when).await;
            assert_eq!(sum(&ask(node, CHILDREN).await), 2.0, "{when}");
        }
        store(&[one, two, three]).await;
    }
    stop_all(nodes.map(|node| node.node)).await;
}

#[tokio::test(start_paused = true)]
async fn archives_of_differing_replicas_count_each_span_once() {
    let (cluster, nodes) = three_nodes().await;
    let [one, two, three] = &nodes;
    send(one, &[(1, 1), (1, 2), (2, 1)]).await;
    store(&[one, two, three]).await;
    add_to_blocks(two, &[(1, 2), (1, 3)]).await;
    add_to_blocks(three, &[(1, 3), (1, 4)]).await;
    move_now(&one.node).await;
    let (_, manifest) = manifests(&one.node, &cluster.stores.at(URL))
        .pop_first()
        .unwrap();
    let shard = one
        .node
        .shared
        .storage
        .shard(&tenant(), super::cluster::id(1));
    let shards = shards_to_read(manifest.of(&tenant()));
    assert_eq!(shards.iter().filter(|it| it.contains(shard)).count(), 3);
    assert_spans(&*uncached(two), 5, "in three archives").await;
    assert_eq!(sum(&ask(two, CHILDREN).await), 3.0);
    stop_all(nodes.map(|node| node.node)).await;
}

/// Asks as a coordinator that leaves the node so many requests.
async fn count_within(node: &TestNode, requests: u64) -> wire::SeriesAnswer {
    let steps = instant(COUNT).steps;
    let limits = node.node.shared.quotas.last_limits();
    let all = limits.of(&tenant()).value(Limit::ColdRequests).unwrap();
    let question = SeriesQuestion {
        query: COUNT.to_owned(),
        first: steps.first.0,
        step: steps.step,
        count: 1,
        live: vec![0, 1, 2, 3],
        ticket: vec![1; 16].into(),
        cold_sharers: u32::try_from(all / requests).unwrap(),
        ..SeriesQuestion::default()
    };
    let request = QueryRequest {
        tenant: tenant().to_string(),
        timeout_ms: 10_000,
        question: Some(Question::Series(question)),
        ..QueryRequest::default()
    };
    let (reply, answer) = tokio::sync::oneshot::channel();
    node.node.shared.cold.pieces.clear();
    node.node.query_server().deliver(IncomingCall {
        from: Caller::Node(NodeId(1)),
        service: PeerService::Query,
        class: LinkClass::Bulk,
        request: request.encode_to_vec().into(),
        reply,
    });
    match QueryAnswer::decode(answer.await.unwrap().unwrap())
        .unwrap()
        .answer
    {
        Some(Answer::Series(answer)) => answer,
        other => panic!("{other:?}"),
    }
}

#[tokio::test(start_paused = true)]
async fn the_bound_leaves_out_the_oldest_hours_unless_they_are_restored() {
    let (cluster, node, _) = one_node(KEEP_ALL_POLICY).await;
    for (trace, hour) in (1..).zip(0..5) {
        assert_eq!(
            Bucket::containing(cluster.clock.now(), HOUR).start(HOUR),
            BEGIN.plus(hour * HOUR)
        );
        send_raw(&node, [varied(trace, 1, hour)]).await;
        store(&[&node]).await;
        cluster.clock.jump(HOUR);
    }
    move_now(&node.node).await;
    for (restored, spans, from_hour) in [(None, 2, 0), (Some(0), 3, 1)] {
        if let Some(to_hour) = restored {
            restore_all(&node, to_hour).await;
        }
        let answer = count_within(&node, 2).await;
        let (receipt, reads) = (answer.receipt.unwrap(), answer.cold.unwrap());
        assert_eq!((receipt.inspected_spans, reads.requests), (spans, 2));
        let [missing] = &receipt.missing[..] else {
            panic!("{receipt:?}");
        };
        let hours = (BEGIN.0 + from_hour * HOUR, BEGIN.0 + 2 * HOUR + 1);
        assert_eq!((missing.from, missing.to), hours);
        assert!(missing.reason.contains("spandrel cold restore"));
    }
    restore_all(&node, 2).await;
    let receipt = count_within(&node, 2).await.receipt.unwrap();
    assert_eq!((receipt.inspected_spans, receipt.missing), (5, vec![]));
    node.node.stop().await;
}

#[tokio::test(start_paused = true)]
async fn a_move_waits_for_a_copy_that_only_looks_at_the_current_hour() {
    let (_cluster, node, _) = one_node(KEEP_ALL_POLICY).await;
    send_raw(&node, [raw(1, 1)]).await;
    settle(&[&node]).await;
    let (blocks, copies) = (
        &node.node.shared.storage.blocks,
        &node.node.shared.copy_progress,
    );
    let hour = blocks.buckets().unwrap()[0].bucket;
    // The copier clears the mark at its next tick.
    copies.buckets_being_copied.lock().insert(hour);
    move_now(&node.node).await;
    assert!(!blocks.has_file(hour));
    assert_spans(&*uncached(&node), 1, "in the archive").await;
    node.node.stop().await;
}
