//! Large traces: read through another node, by clients that stall, and beside other traces.

use std::time::Duration;

use bytes::Bytes;
use opentelemetry_proto::tonic::trace::v1::Span;
use spandrel_model::policy::KEEP_ALL_POLICY;
use spandrel_model::ports::TraceLookup;
use spandrel_runtime::Clock;
use spandrel_test_spans::{encoded, text, without_resource};

use super::cluster::support::cold::move_now;
use super::cluster::support::{TestClock, TestNode, environment, options, pass};
use super::cluster::{Fault, TestCluster, fetch, id, read, tenant};
use super::series::{complete, instant, raw, send_raw, sum};
use super::series_cold::one_node;
use super::traceql::search_for;
use crate::Node;
use spandrel_query::limits::{PEER_READER_IDLE_MS, TRACE_PIECE_BYTES};

/// Sends one trace of many small spans.
async fn send_large(cluster: &TestCluster, trace: u8, spans: u32) {
    let now = cluster.nodes[&1].clock.now().0;
    let numbers: Vec<u32> = (1..=spans).collect();
    for part in numbers.chunks(10_000) {
        let span = |number: &u32| Span {
            trace_id: id(trace).0.to_vec(),
            span_id: (u64::from(*number)).to_be_bytes().to_vec(),
            parent_span_id: if *number == 1 {
                vec![]
            } else {
                1u64.to_be_bytes().to_vec()
            },
            name: "step".to_owned(),
            start_time_unix_nano: now,
            end_time_unix_nano: now + u64::from(*number),
            ..Span::default()
        };
        let bytes = Bytes::from(encoded([without_resource(part.iter().map(span))]));
        for node in cluster.owners(trace) {
            let ingest = cluster.nodes[&node].node.ingest();
            let (tenant, length) = (tenant(), bytes.len() as u64);
            let credit = ingest.admit(&tenant, length, Duration::ZERO).await;
            let outcome = ingest
                .export(&tenant, bytes.clone(), credit.unwrap())
                .await
                .unwrap();
            assert_eq!(outcome.accepted, part.len() as u64, "{}", outcome.message);
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_large_trace_is_streamed_in_pieces_and_continues_with_another_holder() {
    let cluster = TestCluster::start(KEEP_ALL_POLICY, [&[1, 2], &[2], &[3], &[3]]).await;
    let trace = cluster.trace_in(0, 1);
    send_large(&cluster, trace, 100_000).await;
    let (spans, longest) = read(fetch(&cluster.query(3), trace).await).await;
    assert_eq!(spans.len(), 100_000);
    assert!(longest < TRACE_PIECE_BYTES + 1_000, "{longest}");
    let most = cluster
        .network
        .calls
        .lock()
        .iter()
        .map(|(_, bytes)| *bytes)
        .max();
    // The link itself refuses messages over 1 MiB.
    assert!(most > Some(TRACE_PIECE_BYTES));
    assert_eq!(
        cluster.server(1).open_readers(),
        0,
        "it was read to its end"
    );

    // The primary dies after its second message: the other replica continues without repeating a span.
    cluster.fault(1, Some(Fault::DeadAfter(2)));
    let (spans, _) = read(fetch(&cluster.query(3), trace).await).await;
    assert_eq!(spans.len(), 100_000);
    // Without another replica the reader yields the received pieces and then an error, never a short trace.
    cluster.fault(1, Some(Fault::DeadAfter(2)));
    cluster.fault(2, Some(Fault::Dead));
    let mut answer = fetch(&cluster.query(3), trace).await;
    let mut pieces = 0;
    let error = loop {
        match answer.reader.next().await {
            Ok(piece) => pieces += usize::from(piece.is_some()),
            Err(error) => break error,
        }
        assert!(pieces < 10, "it ended as if it were whole");
    };
    assert_eq!((pieces, error.code), (2, "holders_unreachable"));
    cluster.fault(1, None);
    cluster.fault(2, None);

    // A reader is closed when its client has gone, or has long been idle.
    drop(answer);
    tokio::time::sleep(Duration::from_millis(PEER_READER_IDLE_MS + 1)).await;
    let abandoned = fetch(&cluster.query(3), trace).await;
    assert!(cluster.server(1).open_readers() > 0);
    drop(abandoned);
    pass(1).await;
    assert_eq!(cluster.server(1).open_readers(), 0);
    let started = fetch(&cluster.query(3), trace).await;
    assert!(cluster.server(1).open_readers() > 0);
    tokio::time::sleep(Duration::from_millis(PEER_READER_IDLE_MS + 1)).await;
    assert_eq!(cluster.server(1).open_readers(), 0);
    // The coordinator then continues with the other replica.
    assert_eq!(read(started).await.0.len(), 100_000);
    cluster.stop().await;
}

const LARGE_SPANS: u64 = 24_000;

/// A node with little memory, which has the large trace 1 and the traces 2 and 3 of two spans each.
async fn small_node(dir: &std::path::Path, credit_bytes: u64) -> TestNode {
    let (clock, mut options) = (TestClock::new(), options(dir, KEEP_ALL_POLICY));
    options.credit_bytes = credit_bytes;
    let node = Node::start(options, environment(&clock)).await.unwrap();
    let node = TestNode { node, clock };
    for first in (1..=LARGE_SPANS).step_by(2_000) {
        let span = |number| Span {
            name: "step".to_owned(),
            ..raw(1, number)
        };
        send_raw(&node, (first..first + 2_000).map(span)).await;
    }
    send_raw(&node, [raw(2, 1), raw(2, 2), raw(3, 1), raw(3, 2)]).await;
    node
}

/// Series that need whole traces failed for lack of memory while one large trace was in their range.
#[tokio::test(start_paused = true)]
async fn a_trace_that_is_too_large_for_structure_is_named_beside_the_other_results() {
    let dir = tempfile::tempdir().unwrap();
    let node = small_node(dir.path(), 24 << 20).await;
    let query = node.node.query();
    for place in ["journal", "blocks"] {
        let series = query
            .series(instant("{} > {} | count_over_time()"))
            .await
            .unwrap();
        let search = query.search(search_for("{} > {}", 20)).await.unwrap();
        assert_eq!((sum(&series), search.traces.len()), (2.0, 2), "{place}");
        for receipt in [series.receipt, search.receipt] {
            let [gap] = &receipt.missing[..] else {
                panic!("{place}: {:?}", receipt.missing);
            };
            assert!(gap.reason.contains(&id(1).to_string()), "{place}: {gap:?}");
        }
        let all = complete(&*query, instant("{} | count_over_time()")).await;
        assert_eq!(sum(&all), 24_004.0, "{place}");
        pass(12).await;
        node.flush().await;
    }
    assert_eq!(node.node.shared.reads.pool.used(), 0);
    node.node.stop().await;
}

/// Twenty clients that stopped reading a large trace took all credit, and the node dropped most traces.
#[tokio::test(start_paused = true)]
async fn stalled_readers_hold_a_bounded_share_and_hinder_nobody_else() {
    let dir = tempfile::tempdir().unwrap();
    let node = small_node(dir.path(), 32 << 20).await;
    pass(12).await;
    node.flush().await;
    let (query, reads) = (node.node.query(), &node.node.shared.reads);
    let (idle_bytes, mut stalled) = (reads.pressing_bytes(), Vec::new());
    for _ in 0..20 {
        match query.trace(&tenant(), id(1)).await {
            Ok(TraceLookup::Found(mut answer)) => {
                answer.count_spans().await.unwrap();
                stalled.push(answer);
            }
            refused => assert_eq!(refused.err().unwrap().code, "too_many_readers"),
        }
    }
    assert_eq!(stalled.len(), 2);
    assert!(reads.is_short() && reads.pressing_bytes() <= idle_bytes);
    assert_eq!(node.node.shared.pressure.level(), 0);
    assert!(matches!(
        query.trace(&tenant(), id(2)).await,
        Ok(TraceLookup::Found(_))
    ));
    assert_eq!(
        query
            .search(search_for("{}", 20))
            .await
            .unwrap()
            .traces
            .len(),
        3
    );

    // A waiting client gets the turn of one that has gone.
    let (tenant, last) = (tenant(), stalled.pop());
    let (waited, ()) = tokio::join!(query.trace(&tenant, id(1)), async {
        pass(1).await;
        drop(last);
    });
    let Ok(TraceLookup::Found(waited)) = waited else {
        panic!("the waiting client got no trace");
    };
    for answer in stalled.into_iter().chain([waited]) {
        assert_eq!(read(answer).await.0.len() as u64, LARGE_SPANS);
    }
    assert_eq!(reads.pool.used(), 0);
    node.node.stop().await;
}

/// A fetch held all spans of an archived trace at once, so a trace beyond the credit could not be read.
#[tokio::test(start_paused = true)]
async fn an_archived_trace_is_held_compressed_while_it_is_read() {
    let (_cluster, node, _) = one_node(KEEP_ALL_POLICY).await;
    for first in (1..=400).step_by(50) {
        let span = |number| Span {
            attributes: vec![text("prompt", "again ".repeat(10_000))],
            ..raw(1, number)
        };
        send_raw(&node, (first..first + 50).map(span)).await;
    }
    pass(12).await;
    node.flush().await;
    move_now(&node.node).await;
    let Ok(TraceLookup::Found(answer)) = node.node.query().trace(&tenant(), id(1)).await else {
        panic!("the trace was not found");
    };
    assert!(answer.is_cold && answer.is_complete());
    assert!(node.node.shared.reads.pool.used() < 400 * 60_000 / 4);
    assert_eq!(read(answer).await.0.len(), 400);
    node.node.stop().await;
}
