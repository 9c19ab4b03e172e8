//! A copy comes while spans of its trace wait for their page.

use spandrel_model::ids::{Bucket, Lsn, NodeId, UnixNanos};
use spandrel_model::search::SearchFilter;
use spandrel_pages::{Compared, SpansFrom, commit_pages};
use spandrel_storage::block::PagePlace;

use super::cluster::support::{ERRORS_ONLY, Sent, pass, span};
use super::cluster::{ALONE, TestCluster, copy_blocks_with, id, tenant};

/// It brings a span after the pager has looked for it in the blocks.
#[tokio::test(start_paused = true)]
async fn its_summary_counts_the_span_once() {
    let cluster = TestCluster::start(ERRORS_ONLY, ALONE).await;
    let trace = cluster.trace_in(0, 1);
    // An earlier record gives the second node's fragment another number.
    cluster
        .send_to(2, &[span(cluster.trace_in(0, trace + 1), 1, 0)])
        .await;
    let failed = [Sent {
        error: true,
        ..span(trace, 1, 0)
    }];
    tokio::join!(cluster.send_to(1, &failed), cluster.send_to(2, &failed));
    pass(12).await;
    cluster.flush().await;

    let compared = Compared {
        starts: UnixNanos(0)..=UnixNanos(u64::MAX),
        // As many as there are after the copy: this one has left meanwhile.
        fragments: [(Bucket(0), Lsn(1))].into(),
    };
    cluster.copy_blocks(1, 3);
    let (blocks, node) = (&cluster.storage(2).blocks, &cluster.nodes[&3]);
    let bucket = blocks.buckets().unwrap()[0].bucket;
    let part = blocks.export(bucket, &|_| true, NodeId(3), PagePlace::default());
    let from = SpansFrom::Journal {
        compared: [(id(trace), compared)].into(),
        continuing: [].into(),
    };
    commit_pages(&node.node.shared, part.unwrap().write.unwrap(), &from).unwrap();

    let stored = cluster.storage(3).blocks.fragments_since(
        bucket,
        &tenant(),
        cluster.shard(trace),
        id(trace),
    );
    assert_eq!(stored.unwrap().len(), 2);
    let found = node.search(&tenant(), SearchFilter::default()).await;
    let counts = found.iter().map(|it| (it.span_count, it.error_count));
    assert_eq!(Vec::from_iter(counts), [(1, 1)]);
    cluster.stop().await;
}

/// The span that was stored again for the copy's summary made up for the one that only this summary knew.
#[tokio::test(start_paused = true)]
async fn a_span_counts_once_if_a_copied_summary_has_counted_it_before_its_page() {
    let cluster = TestCluster::start(ERRORS_ONLY, ALONE).await;
    let trace = cluster.trace_in(1, 1);
    let failed = [Sent {
        error: true,
        ..span(trace, 1, 0)
    }];
    tokio::join!(cluster.send_to(1, &failed), cluster.send_to(2, &failed));
    pass(12).await;
    cluster.flush().await;
    let node = &cluster.nodes[&2];
    copy_blocks_with(&cluster.nodes[&1], node, |summary| summary.span_count += 1);

    cluster.send_to(2, &[span(trace, 2, 1)]).await;
    pass(12).await;
    cluster.flush().await;

    let found = node.search(&tenant(), SearchFilter::default()).await;
    assert_eq!(Vec::from_iter(found.iter().map(|it| it.span_count)), [2]);
    cluster.stop().await;
}
