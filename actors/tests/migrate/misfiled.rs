//! The pager of 0.3 failed on a trace of 210,000 spans, and stored ten traces of the tenant `wages`, of the service `payroll`, with
//! its next page, which had ten traces of `shop`, of the service `cart`. `golden/misfiled` has the block and the store that it
//! wrote.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use spandrel_model::ids::UnixNanos;
use spandrel_model::query::Statement;
use spandrel_model::search::{NamesKind, NamesRequest};
use spandrel_model::series::{SeriesRequest, Steps};
use spandrel_model::traceql;
use spandrel_runtime::Clock;

use crate::support::cold::{URL, archived_spans};
use crate::support::members::Cluster;
use crate::support::{HOUR, TestNode, pass};
use crate::takeover::{from_cold, shop};

const BLOCK: &str = "bucket-499782.block";

fn golden() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/golden/misfiled")
}

/// A cluster whose store has the golden objects, and their names.
fn with_store() -> (Cluster, BTreeSet<String>) {
    let cluster = Cluster::new();
    let store = cluster.stores.at(URL);
    super::fill_store(&store, &golden().join("store"));
    let names = store.objects.lock().keys().cloned().collect();
    (cluster, names)
}

/// The spans that `shop` counts, and whether the answer is complete. It panics if a list has a name of `wages`.
async fn seen_by_shop(node: &TestNode) -> (f64, bool) {
    let (query, now) = (node.node.query(), node.clock.now());
    for kind in [
        NamesKind::Services,
        NamesKind::TagValues {
            key: "salary".into(),
        },
    ] {
        let request = NamesRequest {
            tenant: shop(),
            kind,
            prefix: String::new(),
            from: UnixNanos(0),
            to: UnixNanos(u64::MAX),
            limit: 10,
        };
        let names = query.names(request).await.unwrap().names;
        assert!(names.iter().all(|name| &*name.name == "cart"), "{names:?}");
    }
    let Ok(Statement::Metrics(spans)) = traceql::parse("{} | count_over_time()") else {
        panic!("no series");
    };
    let request = SeriesRequest {
        tenant: shop(),
        query: spans,
        steps: Steps::instant(now.minus(240 * HOUR), now),
        exemplars: 0,
        timeout_ms: 10_000,
        options: Default::default(),
    };
    let answer = query.series(request).await.unwrap();
    let samples = answer.series.iter().flat_map(|series| &series.samples);
    (
        samples.map(|sample| sample.1).sum(),
        answer.receipt.is_complete(),
    )
}

#[tokio::test(start_paused = true)]
async fn a_block_loses_them_before_the_first_query() {
    let cluster = Cluster::new();
    let mut options = cluster.options(1, spandrel_actors::membership::NodeStart::Found);
    (options.seed.shards, options.seed.retention_seconds) = (64, 30 * 86_400);
    let block = options.data_dir.join("blocks").join(BLOCK);
    let start = || spandrel_actors::Node::start(options.clone(), cluster.environment(1));
    start().await.unwrap().stop().await;
    std::fs::copy(golden().join(BLOCK), &block).unwrap();
    let has_payroll = || {
        std::fs::read(&block)
            .unwrap()
            .windows(7)
            .any(|bytes| bytes == b"payroll")
    };
    assert!(has_payroll());

    let node = cluster.test_node(start().await.unwrap());

    assert_eq!(seen_by_shop(&node).await, (10.0, true));
    assert!(!has_payroll());
    node.node.stop().await;
}

#[tokio::test(start_paused = true)]
async fn an_archive_is_withheld_until_it_is_written_again_without_them() {
    let (cluster, released) = with_store();
    let node = from_cold(&cluster, 1, false).await;
    assert!(matches!(
        seen_by_shop(&node).await,
        (0.0, false) | (10.0, true)
    ));

    pass(30).await;

    assert_eq!(seen_by_shop(&node).await, (10.0, true));
    let store = cluster.stores.at(URL);
    assert_eq!(archived_spans(&node.node, &store, &shop()).len(), 10);
    let is_left =
        |name: &&String| name.starts_with("t=") && store.objects.lock().contains_key(*name);
    assert_eq!(released.iter().find(is_left), None);
    node.node.stop().await;
}

#[tokio::test(start_paused = true)]
async fn a_cluster_that_may_not_write_to_the_store_does_not_read_that_archive() {
    let (cluster, _) = with_store();
    let node = from_cold(&cluster, 1, true).await;
    pass(30).await;
    assert_eq!(seen_by_shop(&node).await, (0.0, false));
    node.node.stop().await;
}
