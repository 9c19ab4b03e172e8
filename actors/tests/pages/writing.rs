//! Traces that are larger than a fragment or a job, and jobs that fail.

use std::collections::BTreeSet;

use spandrel_actors::Node;
use spandrel_actors::membership::NodeStart;
use spandrel_model::ids::{Bucket, SpanId, TenantId};
use spandrel_model::search::SearchFilter;
use spandrel_runtime::{Clock, Env, PageSizes};
use spandrel_storage::archive::{Head, names};
use spandrel_storage::block::SpanAmount;

use crate::flows::value;
use crate::support::cold::{URL, manifests, move_now, turn_on};
use crate::support::members::{Cluster, join_at};
use crate::support::{HOUR, Sent, TestNode, pass, span};

const SPANS: u8 = 200;
/// The spans of a request, and so of a record.
const BATCH: usize = 5;
const LARGE: SpanAmount = SpanAmount {
    spans: 100_000,
    bytes: 100 << 20,
};

async fn start(
    cluster: &Cluster,
    (number, start): (u64, NodeStart),
    page_sizes: PageSizes,
) -> TestNode {
    let env = Env {
        page_sizes,
        ..cluster.environment(number)
    };
    cluster.test_node(
        Node::start(cluster.options(number, start), env)
            .await
            .unwrap(),
    )
}

/// Checks that the traces 1 and 2 have all their spans once, of which one has failed.
async fn check_whole(node: &TestNode, when: &str) {
    let (tenant, ids) = (
        TenantId::default(),
        BTreeSet::from_iter((1..=SPANS).map(|id| SpanId([id; 8]))),
    );
    for trace in [1, 2] {
        assert_eq!(node.spans(&tenant, trace).await, ids, "{when}");
    }
    let found = node.search(&tenant, SearchFilter::default()).await;
    let counts = Vec::from_iter(
        found
            .iter()
            .map(|trace| (trace.span_count, trace.error_count)),
    );
    assert_eq!(counts, [(u32::from(SPANS), 1); 2], "{when}");
    for (spans, expected) in [("{}", SPANS), ("{ status = error } > {}", SPANS - 1)] {
        let count = value(node, &format!("{spans} | count_over_time()")).await;
        assert_eq!(count, 2.0 * f64::from(expected), "{spans} {when}");
    }
}

/// The pager took a trace as a whole. One of 200,001 spans failed every job for good, and one of 255 MB took three times its size
/// in memory.
#[tokio::test(start_paused = true)]
async fn large_traces_are_cut_by_spans_and_by_bytes_and_stay_whole_in_copies_and_archives() {
    for fragment in [
        SpanAmount { spans: 20, ..LARGE },
        SpanAmount {
            bytes: 20_000,
            ..LARGE
        },
    ] {
        let (cluster, tenant) = (Cluster::new(), TenantId::default());
        let sizes = PageSizes {
            fragment,
            page: SpanAmount { spans: 1, ..LARGE },
            job_bytes: 4_000,
        };
        let first = start(&cluster, (1, NodeStart::Found), sizes).await;
        let note = &*"x".repeat(1_000).leak();
        let spans = |trace| {
            Vec::from_iter((1..=SPANS).map(|id| Sent {
                note,
                error: id == 1,
                ..span(trace, id, u8::from(id > 1))
            }))
        };
        for trace in [1, 2] {
            let spans = spans(trace);
            for batch in spans.chunks(BATCH) {
                first.send(&tenant, batch).await;
            }
        }
        pass(1).await;
        first.flush().await;
        pass(1).await;
        assert_eq!(first.node.admin().status().await.unpaged_traces, 0);
        check_whole(&first, "in blocks").await;

        first.node.stop().await;
        let first = start(&cluster, (1, NodeStart::Found), sizes).await;
        let second = start(&cluster, (2, join_at(&[1])), sizes).await;
        pass(120).await;
        assert_eq!(
            second.spans_alone(&tenant, 1).await.len(),
            usize::from(SPANS)
        );
        check_whole(&second, "after a copy").await;

        turn_on(&first.node).await;
        move_now(&first.node).await;
        check_whole(&second, "in archives").await;
        let store = cluster.stores.at(URL);
        for manifest in manifests(&first.node, &store).values() {
            for entry in manifest.archives() {
                let head = Head::decode(&store.objects.lock()[&names::head(&entry.id)]).unwrap();
                assert!(
                    head.parts
                        .iter()
                        .all(|part| part.spans as usize <= 20 + BATCH)
                );
            }
        }
        first.node.stop().await;
        second.node.stop().await;
    }
}

/// One job that failed was repeated for ever, and no other trace reached a block. The status said `ready`.
#[tokio::test(start_paused = true)]
async fn traces_that_cannot_be_written_hold_up_no_others_and_show_in_the_status() {
    let (cluster, tenant) = (Cluster::new(), TenantId::default());
    let node = cluster.test_node(cluster.found().await);
    let blocks = cluster.data_dir(1).join("blocks");
    let block = |hours: u64| {
        let hour = Bucket::containing(cluster.clock.now().plus(hours * HOUR), HOUR);
        blocks.join(format!("bucket-{}.block", hour.0))
    };
    let (blocked, next) = (block(0), block(1));
    std::fs::create_dir(&blocked).unwrap();
    node.send(&tenant, &[span(1, 1, 0), span(2, 1, 0)]).await;
    pass(30).await;
    cluster.clock.jump(HOUR);
    node.send(&tenant, &[span(3, 1, 0)]).await;
    pass(30).await;

    assert!(node.node.admin().flush().await.is_err());
    pass(5).await;
    let status = node.node.admin().status().await;
    assert!(next.is_file());
    assert_eq!(status.unpaged_traces, 2);
    assert!(
        status
            .paging_fails_because
            .unwrap()
            .starts_with("2 kept traces")
    );

    std::fs::remove_dir(&blocked).unwrap();
    pass(5).await;
    let status = node.node.admin().status().await;
    assert_eq!(
        (status.unpaged_traces, status.paging_fails_because),
        (0, None)
    );
    assert_eq!(node.search(&tenant, SearchFilter::default()).await.len(), 3);
    node.node.stop().await;
}
