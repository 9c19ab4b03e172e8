//! Time series over three nodes: sums are right, or the receipt says what is missing.

use std::sync::Arc;
use std::time::Duration;

use opentelemetry_proto::tonic::trace::v1::Span;
use spandrel_model::error::ErrorClass;
use spandrel_model::ids::{Bucket, NodeId, ShardId, Term, UnixNanos};
use spandrel_model::policy::KEEP_ALL_POLICY;
use spandrel_model::ports::Query;
use spandrel_model::search::MissingPart;
use spandrel_model::series::{SeriesRequest, Steps};
use spandrel_raft::state::HolderKey;

use super::cluster::support::{HOUR, pass};
use super::cluster::{ALONE, Fault, TWICE, TestCluster, send_traces};
use super::series::{BEGIN, assert_spans, complete, instant, raw, send_raw, sum};

const COUNT: &str = "{} | count_over_time()";

/// The count of an incomplete answer, and its only missing part.
async fn incomplete(query: &dyn Query) -> (f64, MissingPart) {
    let answer = query.series(instant(COUNT)).await.unwrap();
    assert!(!answer.receipt.is_complete());
    let [missing] = &answer.receipt.missing[..] else {
        panic!("{:?}", answer.receipt);
    };
    (sum(&answer), missing.clone())
}

#[tokio::test(start_paused = true)]
async fn replicas_count_once_whichever_node_is_asked_or_fails() {
    let cluster = TestCluster::start(KEEP_ALL_POLICY, TWICE).await;
    send_traces(&cluster).await;
    for node in 1..=3 {
        assert_spans(&cluster.query(node), 60, "healthy").await;
    }
    let query = cluster.query(1);
    for (fault, when) in [(Fault::Dead, "dead")] {
        cluster.fault(3, Some(fault));
        assert_spans(&query, 60, when).await;
    }
    cluster.fault(3, Some(Fault::Slow(Duration::from_secs(3))));
    cluster.network.calls.lock().clear();
    assert_eq!(sum(&complete(&query, instant(COUNT)).await), 60.0);
    let calls = cluster.network.calls.lock().clone();
    let asked = calls.iter().filter(|(_, bytes)| *bytes == 0);
    assert_eq!(asked.count(), 2, "a late node is not replaced");
    cluster.stop().await;
}

#[tokio::test(start_paused = true)]
async fn the_shards_of_a_node_without_replicas_are_named() {
    let cluster = TestCluster::start(KEEP_ALL_POLICY, ALONE).await;
    send_traces(&cluster).await;
    let of_others = (1..=60).filter(|trace| cluster.primary(*trace) != 3);
    let of_others: f64 = of_others.map(|_| 1.0).sum();
    let reasons = [(Fault::Dead, "test"), (Fault::Mute, "in time")];
    for (fault, reason) in reasons {
        cluster.fault(3, Some(fault));
        let (count, missing) = incomplete(&cluster.query(1)).await;
        assert_eq!((count, missing.node), (of_others, NodeId(3)));
        assert_eq!(missing.shards, [ShardId(2), ShardId(3)]);
        assert!(missing.reason.contains(reason), "{}", missing.reason);
    }
    cluster.stop().await;
}

#[tokio::test(start_paused = true)]
async fn a_shard_that_has_moved_is_counted_by_the_holders_of_its_hours() {
    let cluster = TestCluster::start(KEEP_ALL_POLICY, ALONE).await;
    let (query, trace) = (cluster.query(3), cluster.trace_in(0, 1));
    let store = async |node, spans: &[u64]| {
        send_raw(
            &cluster.nodes[&node],
            spans.iter().map(|id| raw(trace, *id)),
        )
        .await;
        pass(12).await;
        cluster.flush().await;
    };
    store(2, &[1, 2]).await;
    cluster.holds(ShardId(0), &[2]);
    cluster.nodes[&1].clock.jump(HOUR);
    store(1, &[3]).await;
    assert_spans(&query, 3, "in two hours on two nodes").await;

    store(2, &[4]).await;
    assert_spans(
        &query,
        4,
        "with a span in an hour that the other node counts",
    )
    .await;

    cluster.change(|state| {
        let records = state
            .holders
            .entry(Bucket::containing(BEGIN, HOUR))
            .or_default();
        let (shard, term) = (ShardId(0), Term(2));
        Arc::make_mut(records).insert(HolderKey { shard, term }, vec![NodeId(1)]);
    });
    let (count, missing) = incomplete(&query).await;
    assert_eq!((count, &missing.shards[..]), (1.0, &[ShardId(0)][..]));
    assert!(missing.node == NodeId(1) && missing.reason.contains("counted its own"));

    cluster.stop().await;
}

#[tokio::test(start_paused = true)]
async fn large_sums_come_in_pieces_and_too_many_series_are_refused() {
    let cluster = TestCluster::start(KEEP_ALL_POLICY, TWICE).await;
    let trace = cluster.trace_in(1, 1);
    let long_name = |id: u64| Span {
        name: format!("{id:0>900}"),
        ..raw(trace, id)
    };
    for node in [2, 3] {
        send_raw(&cluster.nodes[&node], (1..=1_500).map(long_name)).await;
    }
    let (query, by_name) = (
        cluster.query(1),
        instant("{} | count_over_time() by (name)"),
    );
    for fault in [None, Some(Fault::DeadAfter(1))] {
        cluster.fault(2, fault);
        let answer = complete(&query, by_name.clone()).await;
        assert_eq!((answer.series.len(), sum(&answer)), (1_500, 1_500.0));
    }
    assert_eq!(
        cluster.server(2).open_readers(),
        1,
        "its rest was not pulled"
    );
    cluster.fault(2, None);
    let second = UnixNanos::PER_SECOND;
    let many = SeriesRequest {
        steps: Steps::range(BEGIN.minus(1_000 * second), BEGIN, Some(second)).unwrap(),
        ..by_name
    };
    let refused = query.series(many).await.unwrap_err();
    assert_eq!(
        (refused.class, refused.code),
        (ErrorClass::Invalid, "invalid")
    );
    assert!(refused.message.contains("use a longer step"), "{refused}");
    cluster.stop().await;
}
