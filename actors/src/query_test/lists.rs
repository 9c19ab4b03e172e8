//! A list has every name, or says that it has not.

use std::collections::BTreeSet;

use opentelemetry_proto::tonic::trace::v1::{Span, span::Event};
use spandrel_model::ids::UnixNanos;
use spandrel_model::ports::Query;
use spandrel_model::search::{LIST_IS_CUT, NamesAnswer, NamesKind, NamesRequest};
use spandrel_test_spans::{of_service, text};

use super::cluster::support::cold::{move_now, turn_on};
use super::cluster::support::members::Cluster;
use super::cluster::{tenant, uncached};
use super::cold::{send, settle};
use super::series::raw;

pub(super) async fn list(port: &dyn Query, kind: NamesKind, limit: usize) -> NamesAnswer {
    let request = NamesRequest {
        tenant: tenant(),
        kind,
        from: UnixNanos(0),
        to: UnixNanos(u64::MAX),
        limit,
        prefix: String::new(),
    };
    port.names(request).await.unwrap()
}

/// The names of a list that must be complete.
pub(super) async fn listed(port: &dyn Query, kind: NamesKind) -> BTreeSet<String> {
    let answer = list(port, kind, 5_000).await;
    assert_eq!(answer.receipt.missing, []);
    answer.names.into_iter().map(|one| one.name).collect()
}

fn numbered(count: u64) -> BTreeSet<String> {
    (1..=count).map(|number| number.to_string()).collect()
}

fn values(key: &str) -> NamesKind {
    NamesKind::TagValues { key: key.into() }
}

#[tokio::test(start_paused = true)]
async fn names_that_no_summary_or_vocabulary_has_room_for_are_listed() {
    let cluster = Cluster::new();
    let node = cluster.test_node(cluster.found().await);
    turn_on(&node.node).await;
    let spans = (1..=2_100).map(|number| Span {
        name: number.to_string(),
        attributes: vec![text("http.route", number.to_string())],
        ..raw(1, number)
    });
    send(
        &node,
        &tenant(),
        vec![
            of_service("batch", spans),
            of_service("last", [raw(1, 9_000)]),
        ],
    )
    .await;
    for place in ["memory", "block", "archive"] {
        match place {
            "block" => settle(&[&node]).await,
            "archive" => drop(move_now(&node.node).await),
            _ => {}
        }
        let port = &*uncached(&node);
        assert_eq!(
            Vec::from_iter(listed(port, NamesKind::Services).await),
            ["batch", "last"],
            "{place}"
        );
        for kind in [
            NamesKind::Operations {
                service: "batch".into(),
            },
            values("http.route"),
        ] {
            assert!(
                listed(port, kind.clone()).await == numbered(2_100),
                "{place}: {kind:?}"
            );
            assert!(list(port, kind.clone(), 2_100).await.receipt.is_complete());
            let cut = list(port, kind, 2_099).await;
            assert_eq!(
                (cut.names.len(), &*cut.receipt.missing[0].reason),
                (2_099, LIST_IS_CUT)
            );
        }
    }
    node.node.stop().await;
}

#[tokio::test(start_paused = true)]
async fn the_attributes_of_events_are_listed_from_all_pages_with_their_scope() {
    let cluster = Cluster::new();
    let node = cluster.test_node(cluster.found().await);
    for trace in 1..=20 {
        let event = Event {
            attributes: vec![text("attempt", trace.to_string())],
            ..Event::default()
        };
        send(
            &node,
            &tenant(),
            vec![of_service(
                "shop",
                [Span {
                    events: vec![event],
                    ..raw(trace, 1)
                }],
            )],
        )
        .await;
        node.flush().await;
    }
    let port = &*node.node.query();
    assert_eq!(listed(port, values("attempt")).await, numbered(20));
    let first = list(port, NamesKind::Tags, 9).await.names.remove(0);
    assert_eq!((&*first.name, first.scope), ("attempt", Some("event")));
    node.node.stop().await;
}

#[tokio::test(start_paused = true)]
async fn a_list_says_that_it_has_not_read_the_whole_journal() {
    let cluster = Cluster::new();
    let node = cluster.test_node(cluster.found().await);
    super::drops::keep_only_errors(&node).await;
    for trace in 1..=24 {
        let attributes = vec![text("body", "x".repeat(2_000))];
        let spans = (1..=500).map(|number| Span {
            attributes: attributes.clone(),
            ..raw(trace, number)
        });
        send(&node, &tenant(), vec![of_service("shop", spans)]).await;
    }
    let missing = list(&*node.node.query(), NamesKind::Tags, 9)
        .await
        .receipt
        .missing;
    assert!(
        missing[0].reason.contains("16 MiB of the journal"),
        "{missing:?}"
    );
    node.node.stop().await;
}
