//! Different spans have the same id.

use spandrel_model::search::SearchOrder;

use super::joined::{first, single_copies};
use super::{found, send};
use crate::support::cold::{move_now, turn_on};
use crate::support::{Sent, pass, span};

#[tokio::test(start_paused = true)]
async fn both_versions_of_a_span_count_and_are_parents_whichever_is_archived_first() {
    let cluster = single_copies();
    let node = first(&cluster, true).await;
    let version = |trace, note| Sent {
        note,
        ..span(trace, 2, 1)
    };
    turn_on(&node.node).await;
    send(&node, &[span(1, 3, 2), span(2, 3, 2)]).await;
    for notes in [["a", "b"], ["b", "a"]] {
        send(&node, &[version(1, notes[0]), version(2, notes[1])]).await;
        pass(15).await;
        move_now(&node.node).await;
    }
    for text in [
        "{ span.shop.note = `a` }",
        "{ span.shop.note = `a` && span:childCount = 1 }",
        "{ span.shop.note = `a` } > {}",
        "{ span.shop.note = `a` } >> {}",
        "{} < { span.shop.note = `a` }",
        "{} << { span.shop.note = `a` }",
    ] {
        let found = found(&node, text, SearchOrder::Newest).await;
        let spans = Vec::from_iter(found.iter().map(|trace| trace.1));
        assert_eq!(spans, [4, 4], "{text}");
    }
    node.node.stop().await;
}
