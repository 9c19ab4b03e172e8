//! In the blocks of 0.2, a very late span may have a summary of its own, as if it were another trace.

use spandrel_model::search::{SearchOrder, SearchRequest};
use spandrel_storage::block::PagePlace;
use spandrel_storage::guard::GuardedWrites;

use crate::query_test::cluster::support::{Sent, TestNode, span};
use crate::query_test::cluster::{tenant, uncached};
use crate::query_test::cold::{next_hour, one_node, settle};
use crate::query_test::survey::check_survey;
use crate::query_test::traceql::{pages, search_for};

const TRACES: std::ops::Range<u8> = 1..7;

/// Stores the blocks of another node as they are, without merging any summary.
fn store_blocks(from: &TestNode, to: &TestNode) {
    let (from, to) = (&from.node.shared.storage.blocks, &to.node.shared);
    for block in from.buckets().unwrap() {
        let part = from.export(block.bucket, &|_| true, to.node, PagePlace::default());
        to.storage
            .blocks
            .commit(&part.unwrap().write.unwrap())
            .unwrap();
    }
}

#[tokio::test(start_paused = true)]
async fn very_late_spans_are_in_their_trace_from_the_first_search_after_an_upgrade() {
    let (cluster, node, _) = one_node().await;
    for (id, service) in [(1, "shop"), (2, "pay")] {
        let (_cluster, source, _) = one_node().await;
        for _ in 1..id {
            // The later fragment has the higher number.
            source
                .send(
                    &"other".parse().unwrap(),
                    &Vec::from_iter((1..40).map(|trace| span(trace, 9, 0))),
                )
                .await;
            next_hour(&source).await;
            next_hour(&node).await;
        }
        let spans = TRACES.map(|trace| Sent {
            service,
            ..span(trace, id, id - 1)
        });
        source.send(&tenant(), &Vec::from_iter(spans)).await;
        settle(&[&source]).await;
        store_blocks(&source, &node);
        source.node.stop().await;
    }
    node.node.stop().await;
    for file in std::fs::read_dir(cluster.data_dir(1).join("blocks")).unwrap() {
        let database = redb::Database::open(file.unwrap().path()).unwrap();
        let (change, meta) = (
            database.begin_write().unwrap(),
            redb::TableDefinition::<&str, &[u8]>::new("meta"),
        );
        assert!(
            change
                .open_table(meta)
                .unwrap()
                .delete("continued")
                .unwrap()
                .is_some()
        );
        change.commit().unwrap();
    }

    let node = cluster.test_node(cluster.restart(1).await);
    for order in [SearchOrder::Newest, SearchOrder::Slowest] {
        let both = "{ resource.service.name = `shop` } && { resource.service.name = `pay` }";
        let request = SearchRequest {
            order,
            ..search_for(both, 4)
        };
        let found = pages(&*uncached(&node), request.clone()).await;
        assert_eq!(
            Vec::from_iter(found.iter().map(|one| one.span_count)),
            [2; 6]
        );
        assert_eq!(check_survey(&*uncached(&node), &request).await, 6);
    }
    node.node.stop().await;
}
