//! Tests the merging of responses.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use proptest::prelude::*;
use spandrel_model::batch::StatusCode;
use spandrel_model::ids::{TraceId, UnixNanos};
use spandrel_model::search::{Cursor, FoundTrace, SearchOrder, TraceState};

use super::merge::{Found, Version, merge_page};
use super::page::{FoundPage, Reached};

pub(crate) fn trace(number: u8, start: u64, span_count: u32) -> FoundTrace {
    FoundTrace {
        trace_id: TraceId([number; 16]),
        root_service: String::new(),
        root_operation: String::new(),
        root_is_guessed: false,
        start: UnixNanos(start),
        duration: 0,
        status: StatusCode::Unset,
        span_count,
        error_count: 0,
        services: Vec::new(),
        state: TraceState::Kept,
        policy: String::new(),
        probability: 1.0,
        matched_spans: Vec::new(),
        details: None,
    }
}

fn place(found: &FoundTrace) -> (Reverse<UnixNanos>, TraceId) {
    (Reverse(found.start), found.trace_id)
}

fn cursor(found: &FoundTrace) -> Cursor {
    Cursor {
        rank: found.start.0,
        trace_id: found.trace_id,
    }
}

/// The response of a node with these traces: at most `limit` of them after the cursor.
fn answer(node: &[FoundTrace], after: Option<Cursor>, limit: usize) -> Found {
    let is_after = |found: &&FoundTrace| {
        after.is_none_or(|after| place(found) > (Reverse(UnixNanos(after.rank)), after.trace_id))
    };
    let mut left: Vec<FoundTrace> = node.iter().filter(is_after).cloned().collect();
    left.sort_by_key(place);
    let reached = if left.len() > limit {
        Reached::Until(left.get(limit - 1).map(cursor))
    } else {
        Reached::End
    };
    left.truncate(limit);
    let versions = left.into_iter().map(|found| Version {
        found,
        is_live: false,
    });
    Found {
        versions: versions.collect(),
        reached,
    }
}

proptest! {
    /// Merged pages are the pages of all traces together, each in its newest version, whatever limits the nodes apply.
    #[test]
    fn pages_neither_repeat_nor_skip(
        traces in proptest::collection::vec((0u8..60, 0u64..9), 0..80),
        nodes in proptest::collection::vec(proptest::collection::vec((any::<prop::sample::Index>(), 1u32..5), 0..40), 1..4),
        limit in 1usize..9,
        node_limits in proptest::collection::vec(1usize..9, 4),
    ) {
        // given nodes that hold versions of some traces; the start of a trace is the same on all nodes
        let starts: BTreeMap<u8, u64> = traces.into_iter().collect();
        prop_assume!(!starts.is_empty());
        let ids: Vec<u8> = starts.keys().copied().collect();
        let nodes: Vec<Vec<FoundTrace>> = nodes
            .iter()
            .map(|picks| {
                let picked: BTreeMap<u8, u32> =
                    picks.iter().map(|(id, spans)| (*id.get(&ids), *spans)).collect();
                picked.iter().map(|(id, spans)| trace(*id, starts[id], *spans)).collect()
            })
            .collect();
        let mut expected: BTreeMap<TraceId, FoundTrace> = BTreeMap::new();
        for found in nodes.iter().flatten() {
            let best = expected.entry(found.trace_id).or_insert_with(|| found.clone());
            best.span_count = best.span_count.max(found.span_count);
        }
        let mut expected: Vec<FoundTrace> = expected.into_values().collect();
        expected.sort_by_key(place);
        // when pages are requested until the end
        let (mut pages, mut after) = (Vec::new(), None);
        for _ in 0..200 {
            let answers = nodes.iter().zip(&node_limits);
            let answers = answers.map(|(node, most)| answer(node, after, limit.min(*most)));
            let page = merge_page(answers.collect(), (SearchOrder::Newest, after), limit, &BTreeSet::new());
            prop_assert!(page.traces.len() <= limit);
            pages.extend(page.traces);
            match page.reached {
                Reached::End => break,
                Reached::Until(reached) => after = reached,
            }
        }
        // then they have all traces
        prop_assert_eq!(pages, expected);
    }
}

#[test]
fn no_trace_is_returned_beyond_the_position_that_every_node_has_reached() {
    let early = Found {
        versions: vec![Version {
            found: trace(1, 90, 1),
            is_live: true,
        }],
        reached: Reached::Until(Some(cursor(&trace(1, 90, 1)))),
    };
    let late = answer(&[trace(2, 95, 1), trace(3, 80, 1)], None, 9);
    let page = merge_page(
        vec![early, late],
        (SearchOrder::Newest, None),
        9,
        &BTreeSet::new(),
    );
    let numbers: Vec<u8> = page
        .traces
        .iter()
        .map(|found| found.trace_id.0[0])
        .collect();
    assert_eq!(numbers, [2, 1]);
    assert_eq!(page.reached, Reached::Until(Some(cursor(&trace(1, 90, 1)))));

    let nothing = Found {
        versions: Vec::new(),
        reached: Reached::Until(None),
    };
    let late = answer(&[trace(2, 95, 1)], None, 9);
    assert_eq!(
        merge_page(
            vec![nothing, late],
            (SearchOrder::Newest, None),
            9,
            &BTreeSet::new()
        ),
        FoundPage::new(Vec::new(), Reached::Until(None))
    );
}

#[test]
fn the_live_one_of_equal_versions_is_used() {
    let version = |state, is_live| Found {
        versions: vec![Version {
            found: FoundTrace {
                state,
                ..trace(1, 5, 3)
            },
            is_live,
        }],
        reached: Reached::End,
    };
    let answers = vec![
        version(TraceState::Kept, false),
        version(TraceState::Open, true),
        version(TraceState::Kept, false),
    ];
    let page = merge_page(answers, (SearchOrder::Newest, None), 9, &BTreeSet::new());
    assert_eq!(page.traces.len(), 1);
    assert_eq!(page.traces[0].state, TraceState::Open);
}

#[test]
fn a_trace_that_one_node_has_kept_was_not_dropped() {
    let version = |state, spans| Found {
        versions: vec![Version {
            found: FoundTrace {
                state,
                ..trace(1, 5, spans)
            },
            is_live: state == TraceState::Dropped,
        }],
        reached: Reached::End,
    };
    let answers = vec![
        version(TraceState::Kept, 3),
        version(TraceState::Dropped, 4),
    ];
    let page = merge_page(answers, (SearchOrder::Newest, None), 9, &BTreeSet::new());
    assert_eq!(page.traces.len(), 1);
    assert_eq!(page.traces[0].state, TraceState::Kept);
}
