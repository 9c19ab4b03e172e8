//! The summaries of 0.2 list no standard keys of events. Queries find those values all the same.

use std::collections::BTreeSet;

use opentelemetry_proto::tonic::trace::v1::{Span, span::Event};
use spandrel_model::ids::TraceId;
use spandrel_model::search::{NamesKind, SearchOrder, SearchRequest};
use spandrel_test_spans::{of_service, text};

use crate::query_test::cluster::support::TestNode;
use crate::query_test::cluster::support::cold::move_now;
use crate::query_test::cluster::{copy_blocks_with, id, tenant, uncached};
use crate::query_test::cold::{next_hour, one_node, send, settle};
use crate::query_test::lists::listed;
use crate::query_test::series::raw;
use crate::query_test::survey::check_survey;
use crate::query_test::traceql::{pages, search_for};

const KEY: &str = "http.route";
const TRACES: u8 = 12;

/// The route of a trace's first span, and that of its event.
fn routes(trace: u8, is_nested: bool) -> (&'static str, Option<&'static str>) {
    match trace % 4 {
        0 => ("/pay", None),
        1 if is_nested => ("/cart", Some("/pay")),
        2 if is_nested => ("/cart", Some("/retry")),
        _ => ("/cart", None),
    }
}

/// A node whose blocks have the summaries that 0.2 would have written. Some traces have a late span in a second hour.
async fn upgraded(is_nested: bool) -> (impl Sized, TestNode) {
    let ((_of_source, source, _), (cluster, node, _)) = (one_node().await, one_node().await);
    let first = (1..=TRACES).map(|trace| {
        let (own, of_event) = routes(trace, is_nested);
        let event = of_event.map(|route| Event {
            attributes: vec![text(KEY, route)],
            ..Event::default()
        });
        Span {
            attributes: vec![text(KEY, own)],
            events: Vec::from_iter(event),
            ..raw(trace, 1)
        }
    });
    let late = (1..=TRACES / 2).map(|trace| raw(trace, 2));
    for spans in [of_service("shop", first), of_service("shop", late)] {
        send(&source, &tenant(), vec![spans]).await;
        settle(&[&source]).await;
        next_hour(&source).await;
        next_hour(&node).await;
    }
    copy_blocks_with(&source, &node, |summary| {
        let own = routes(summary.trace_id.0[1], is_nested).0;
        summary.attributes.retain(|text| *text.value == *own);
        summary.omits_nested = true;
    });
    source.node.stop().await;
    (cluster, node)
}

async fn check(node: &TestNode, is_nested: bool, place: &str) {
    let port = uncached(node);
    let mut sent = BTreeSet::new();
    for route in ["/pay", "/retry", "/cart"] {
        let has_route = |trace: &u8| {
            let (own, of_event) = routes(*trace, is_nested);
            own == route || of_event == Some(route)
        };
        let expected: BTreeSet<TraceId> = (1..=TRACES).filter(has_route).map(id).collect();
        sent.extend(expected.first().map(|_| route.to_owned()));
        for order in [SearchOrder::Newest, SearchOrder::Slowest] {
            let request = SearchRequest {
                order,
                ..search_for(&format!("{{ any.{KEY} = {route:?} }}"), 2)
            };
            let found = pages(&*port, request.clone()).await;
            let found = BTreeSet::from_iter(found.iter().map(|one| one.trace_id));
            assert_eq!(found, expected, "{route} {place}, {order:?}");
            assert_eq!(check_survey(&*port, &request).await, expected.len());
        }
    }
    let values = NamesKind::TagValues { key: KEY.into() };
    assert_eq!(listed(&*port, values).await, sent, "{place}");
}

#[tokio::test(start_paused = true)]
async fn values_of_events_are_found_counted_and_listed_in_both_tiers() {
    for is_nested in [true, false] {
        let (_cluster, node) = upgraded(is_nested).await;
        check(&node, is_nested, "before the index").await;
        node.flush().await;
        check(&node, is_nested, "in the index").await;

        // Only hours with such a value lose the terms of the key.
        let storage = &node.node.shared.storage;
        let has_key = storage.blocks.buckets().unwrap().into_iter().map(|block| {
            let keys = [KEY.to_owned()];
            storage
                .index
                .has_keys(block.bucket, block.block_id.into(), &keys)
        });
        assert_eq!(Vec::from_iter(has_key), [!is_nested; 2]);

        move_now(&node.node).await;
        assert_eq!(storage.blocks.buckets().unwrap().len(), 0);
        check(&node, is_nested, "in archives").await;
        node.node.stop().await;
    }
}
