//! An archived trace that no query can hold in memory gets late and repeated spans.

use spandrel_model::ids::TenantId;
use spandrel_model::search::SearchOrder;

use super::joined::{BOTH, CREDIT_BYTES, start_first};
use super::{found, request, send};
use crate::counts::{statistics, sums};
use crate::flows::value;
use crate::support::cold::{move_now, turn_on};
use crate::support::members::Cluster;
use crate::support::{Sent, TestNode, pass, span, trace_id};

const SPANS: u8 = 250;

/// A node that has archived 5 MB of one trace, and then got ten of these spans again, and two that differ only in a value.
async fn continued(cluster: &Cluster) -> TestNode {
    let node = start_first(cluster, 2 * CREDIT_BYTES).await;
    turn_on(&node.node).await;
    let note = &*"x".repeat(20_000).leak();
    let spans = Vec::from_iter((1..=SPANS).map(|id| Sent {
        note,
        error: id == 1,
        ..span(1, id, u8::from(id > 1))
    }));
    for some in spans.chunks(10) {
        send(&node, some).await;
    }
    pass(15).await;
    move_now(&node.node).await;
    let late = Sent {
        service: "pay",
        ..span(1, SPANS + 1, 1)
    };
    let twin = Sent {
        note: "other",
        ..late.clone()
    };
    send(&node, &[&spans[100..110], &[late, twin]].concat()).await;
    pass(30).await;
    node
}

/// Series copied its archived spans to compare them with the late ones, so all series of the tenant failed.
#[tokio::test(start_paused = true)]
async fn each_of_its_spans_counts_once() {
    let cluster = Cluster::new();
    let node = continued(&cluster).await;
    for place in ["memory", "blocks", "archives"] {
        match place {
            "blocks" => node.flush().await,
            "archives" => drop(move_now(&node.node).await),
            _ => {}
        }
        // The span `n` starts after `n` milliseconds, and takes 5.
        let whole = (1, u32::from(SPANS) + 2, 1, u64::from(SPANS) + 5);
        assert_eq!(
            found(&node, BOTH, SearchOrder::Newest).await,
            [whole],
            "{place}"
        );
        for (spans, expected) in [
            ("{}", SPANS + 2),
            ("{ status = error }", 1),
            ("{ status = error } > { span.http.route != nil }", SPANS + 1),
        ] {
            let count = value(&node, &format!("{spans} | count_over_time()")).await;
            assert_eq!(
                count.to_string(),
                expected.to_string(),
                "{spans} in {place}"
            );
        }
    }
    let counted = statistics(&node, &TenantId::default()).await;
    assert_eq!(sums(&counted), [("shop", SPANS.into(), 1), ("pay", 2, 0)]);
    node.node.stop().await;
}

/// The receipt advised to allow more time.
#[tokio::test(start_paused = true)]
async fn a_search_that_reads_its_large_values_names_it_and_the_lack_of_memory() {
    let cluster = Cluster::new();
    let node = continued(&cluster).await;
    let answer = node
        .node
        .query()
        .search(request(&node, "{ span.shop.note != nil } > {}"))
        .await;
    let missing = answer.unwrap().receipt.missing;
    assert!(!missing.is_empty());
    for part in missing {
        let names = |text: &str| part.reason.contains(text);
        assert!(
            names("--memory") && names(&trace_id(1).to_string()),
            "{part:?}"
        );
    }
    node.node.stop().await;
}
