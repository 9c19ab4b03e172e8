//! The limits of time series on blocks and on the memory for whole traces.

use prost::Message;
use spandrel_model::ids::{Bucket, Lsn, UnixNanos};
use spandrel_model::otlp::RawContext;

use spandrel_storage::block::BlockWrite;
use spandrel_storage::page::{FragmentHead, PageBuilder, PageSpan};

use super::cluster::support::members::Cluster;
use super::cluster::support::{HOUR, TestNode, pass, trace_id};
use super::cluster::tenant;
use super::series::{BEGIN, complete, instant, raw, send_raw, sum};

/// Stores a span in the block of the hour in which it starts.
fn commit_span(node: &TestNode, start: UnixNanos) {
    let mut span = raw(1, start.0);
    span.start_time_unix_nano = start.0;
    let (storage, span) = (&node.node.shared.storage, span.encode_to_vec());
    let head = FragmentHead {
        shard: storage.shard(&tenant(), trace_id(1)),
        trace_id: trace_id(1),
        fragment: Lsn::default(),
        received_at: start,
    };
    let (mut builder, context) = (PageBuilder::new(), RawContext::default());
    builder
        .push(
            head,
            &[PageSpan {
                context,
                span: &span,
            }],
        )
        .unwrap();
    let write = BlockWrite {
        bucket: Bucket::containing(start, HOUR),
        tenant: tenant(),
        pages: Vec::from_iter(builder.finish().unwrap()),
        summaries: Vec::new(),
    };
    storage.blocks.commit(&write).unwrap();
}

#[tokio::test(start_paused = true)]
async fn more_blocks_count_than_a_node_keeps_open() {
    let cluster = Cluster::new();
    let node = cluster.test_node(cluster.found().await);
    for hour in 0..300 {
        commit_span(&node, BEGIN.plus(hour * HOUR));
    }
    let query = node.node.query();
    let count = instant("{} | count_over_time() by (resource.service.name)");
    assert_eq!(sum(&complete(&*query, count).await), 300.0);

    node.node.stop().await;
}

#[tokio::test(start_paused = true)]
async fn each_stage_of_a_pipeline_takes_credit() {
    let cluster = Cluster::new();
    let node = cluster.test_node(cluster.found().await);
    send_raw(&node, (1..=500).map(|id| raw(1, id))).await;
    pass(12).await;
    node.flush().await;
    let (query, pool) = (node.node.query(), &node.node.shared.scans.pool);
    let pipeline = |stages| {
        instant(&format!(
            "{{}}{} | count_over_time()",
            " | by(kind)".repeat(stages)
        ))
    };
    assert_eq!(sum(&complete(&*query, pipeline(1)).await), 500.0);

    let rest = pool.try_take(pool.capacity() - pool.peak()).unwrap();
    assert_eq!(sum(&complete(&*query, pipeline(1)).await), 500.0);
    assert_eq!(query.series(pipeline(10)).await.unwrap_err().code, "memory");
    drop(rest);
    assert_eq!(sum(&complete(&*query, pipeline(10)).await), 500.0);
    assert_eq!(pool.used(), 0);
    node.node.stop().await;
}
