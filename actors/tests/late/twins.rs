//! Different spans have the same id.

use spandrel_model::ids::TenantId;
use spandrel_model::search::SearchOrder;
use spandrel_model::settings::VERSION_0_2;

use super::joined::{first, grow, single_copies};
use super::{found, request, send};
use crate::support::cold::{move_now, turn_on};
use crate::support::members::{address, stop_all};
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

#[tokio::test(start_paused = true)]
async fn a_search_names_an_older_node_that_may_count_a_placeholder_beside_its_span() {
    let cluster = single_copies();
    let (nodes, _) = grow(&cluster, first(&cluster, true).await).await;
    cluster.network.set_version(&address(3), VERSION_0_2);
    let is_named = async |text| {
        let answer = nodes[0].node.query().search(request(&nodes[0], text)).await;
        let missing = answer.unwrap().receipt.missing;
        missing.iter().any(|part| part.reason.contains("rejected"))
    };
    pass(15).await;
    assert!(!is_named("{} | count() = 1").await);
    let file = format!("tenants: {{{}: {{trace_spans: 100}}}}", TenantId::default());
    crate::limits::apply(nodes[0].node.tenants().as_ref(), &file).await;
    assert!(is_named("{} | count() = 1").await);
    assert!(!is_named("{}").await);
    stop_all(nodes.map(|one| one.node)).await;
}
