//! A fetch states the number of spans that it returns.

use std::collections::BTreeSet;

use futures_util::FutureExt;
use spandrel_model::ids::TenantId;
use spandrel_model::otlp::visit_spans;
use spandrel_model::ports::TraceAnswer;
use spandrel_query::limits::READ_AHEAD_BYTES;

use super::joined::{first, grow, jobs, single_copies};
use super::send;
use crate::support::members::stop_all;
use crate::support::{Sent, TestNode, pass, span};

async fn fetch(node: &TestNode, trace: u8) -> TraceAnswer {
    let answer = node.find(&TenantId::default(), trace).await.unwrap();
    assert_eq!(answer.missing, []);
    answer
}

/// The stated number of spans, and that of the returned ones. Panics if one is returned twice.
async fn counts(mut answer: TraceAnswer) -> (usize, usize) {
    let mut spans = BTreeSet::new();
    while let Some(piece) = answer.reader.next().await.unwrap() {
        visit_spans(&piece, &mut |_, span| assert!(spans.insert(span.to_vec()))).unwrap();
    }
    (answer.span_count as usize, spans.len())
}

#[tokio::test(start_paused = true)]
async fn late_spans_count_before_they_have_a_page() {
    let node = first(&single_copies(), true).await;
    for _ in 0..2 {
        send(&node, &jobs(false)).await;
        assert_eq!(counts(fetch(&node, 1).await).await, (2, 2));
    }
    node.node.stop().await;
}

#[tokio::test(start_paused = true)]
async fn a_trace_that_is_too_large_to_hold_is_counted_and_then_read() {
    let cluster = single_copies();
    let (nodes, moved) = grow(&cluster, first(&cluster, true).await).await;
    let (trace, note) = (moved[0], &*"x".repeat(8_000).leak());
    let part = |before_ms| {
        Vec::from_iter((2..252).map(|id| Sent {
            note,
            before_ms,
            ..span(trace, id, 1)
        }))
    };
    let (tenant, parts) = (TenantId::default(), READ_AHEAD_BYTES / (250 * 8_000) + 3);
    for number in 0..parts {
        nodes[0].send(&tenant, &part(number as u64)).await;
        pass(1).await;
    }
    let spans = 1 + parts * 250;
    for node in &nodes {
        assert_eq!(counts(fetch(node, trace).await).await, (spans, spans));
    }

    // A span that arrives between the two passes belongs to the next fetch.
    let mut answer = fetch(&nodes[0], trace).await;
    let at_once = answer.reader.next().now_or_never();
    assert!(at_once.is_none(), "other tasks get a turn between pieces");
    nodes[0].send(&tenant, &[span(trace, 252, 1)]).await;
    assert_eq!(counts(answer).await, (spans, spans));
    assert_eq!(fetch(&nodes[0], trace).await.span_count as usize, spans + 1);
    stop_all(nodes.map(|one| one.node)).await;
}
