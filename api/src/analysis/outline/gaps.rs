//! Finds the long times in which no span of a trace runs, as while a message waits in a queue. Drawings fold them, so
//! that the bars stay readable.

use std::cmp::Reverse;

use spandrel_model::meaning::Role;

use super::clocks::Aligned;
use super::spans::Spans;
use super::tree::Tree;
use crate::dto::OutlineGap;
use crate::limits::{MAX_FOLDED_GAPS, MIN_FOLDED_GAP_NANOS};

/// The long gaps between ranges of time, in order, each with its start and end. A gap is long if it lasts at least half
/// as long as the ranges together.
#[must_use]
pub fn long_gaps(mut ranges: Vec<(i64, i64)>) -> Vec<(i64, i64)> {
    let length = |(from, to): &(i64, i64)| to.saturating_sub(*from);
    ranges.sort_unstable();
    let Some(&(start, mut end)) = ranges.first() else {
        return Vec::new();
    };
    let mut gaps = Vec::new();
    for (from, to) in ranges {
        gaps.extend((from > end).then_some((end, from)));
        end = end.max(to);
    }
    let busy = gaps.iter().map(length);
    let busy = busy.fold(length(&(start, end)), i64::saturating_sub);
    gaps.retain(|gap| length(gap) >= MIN_FOLDED_GAP_NANOS.max(busy / 2));
    gaps.sort_by_key(|gap| Reverse(length(gap)));
    gaps.truncate(MAX_FOLDED_GAPS);
    gaps.sort_unstable();
    gaps
}

/// The long gaps of a trace. They are empty by the clients' clocks and by aligned ones, so a drawing may use either.
pub(super) fn gaps(
    tree: &Tree,
    spans: &Spans,
    aligned: &Aligned,
    row_of: &[usize],
) -> Vec<OutlineGap> {
    let facts = |at: usize| tree.span(&spans.table.spans, at);
    let nodes = || (0..tree.nodes.len()).filter(|at| facts(*at).is_some());
    let sent = |at: usize| (tree.nodes[at].start, tree.nodes[at].end);
    let mut ranges: Vec<_> = nodes().map(sent).collect();
    let last = ranges.iter().map(|(_, end)| *end).max().unwrap_or(0);
    let moved = nodes().filter(|at| aligned.shifts[*at] != 0);
    ranges.extend(moved.map(|at| aligned.times(tree, at)));
    let describe = |(from, to): (i64, i64)| {
        let later = nodes().filter(|at| sent(*at).0 >= to);
        let next = later.min_by_key(|at| sent(*at).0)?;
        let consumer = facts(next).filter(|span| span.role.consumes());
        let producer = tree.nodes[next]
            .parent
            .and_then(|parent| Some((facts(parent)?, sent(parent).1)))
            .filter(|(span, _)| span.role == Role::Send);
        let queues = consumer.into_iter().chain(producer.map(|(span, _)| span));
        let queue = queues
            .map(|span| spans.table.queues.text(span.queue))
            .find(|queue| !queue.is_empty());
        let since = producer.map_or(from, |(_, end)| end.min(from));
        Some(OutlineGap {
            from_nanos: from,
            to_nanos: to,
            row: row_of[next],
            is_queue: consumer.is_some() || producer.is_some(),
            queue: queue.unwrap_or_default().to_owned(),
            wait_nanos: to.saturating_sub(since),
        })
    };
    let gaps = long_gaps(ranges).into_iter();
    let within = gaps.filter(|(from, to)| *from >= 0 && *to <= last);
    within.filter_map(describe).collect()
}

/// The duration of the only root span, if the trace lasts over a tenth longer.
pub(super) fn request_nanos(tree: &Tree, root: usize, duration_nanos: i64) -> Option<i64> {
    let own = tree.nodes[root].end.saturating_sub(tree.nodes[root].start);
    (duration_nanos.saturating_sub(own) > own / 10).then_some(own)
}

#[cfg(test)]
mod tests {
    use opentelemetry_proto::tonic::trace::v1::Span;

    use super::super::test_support::{of_kind, outline, span, text};
    use super::*;

    const PRODUCER: u8 = 4;
    const CONSUMER: u8 = 5;
    const MS: i64 = 1_000_000;

    fn queued(kind: u8, queue: &str, span: Span) -> Span {
        Span {
            trace_id: vec![1; 16],
            attributes: vec![text("messaging.destination.name", queue)],
            ..of_kind(kind.into(), span)
        }
    }

    #[test]
    fn a_wait_is_named_by_the_queue_of_its_consumer_or_producer() {
        for (of_consumer, expected) in [("receipts", "receipts"), ("", "celery")] {
            let outline = outline(&[
                ("shop", span(1, 0, "POST /orders", 0, 136)),
                (
                    "shop",
                    queued(PRODUCER, "celery", span(2, 1, "send", 90, 100)),
                ),
                (
                    "jobs",
                    queued(CONSUMER, of_consumer, span(3, 2, "run", 20_100, 20_150)),
                ),
                ("jobs", span(4, 3, "render", 20_100, 20_140)),
            ]);
            let gap = OutlineGap {
                from_nanos: 136 * MS,
                to_nanos: 20_100 * MS,
                row: 2,
                is_queue: true,
                queue: expected.to_owned(),
                wait_nanos: 20_000 * MS,
            };
            assert_eq!(outline.gaps, [gap]);
            assert_eq!(outline.request_nanos, Some(136 * MS));
        }
    }

    #[test]
    fn a_caller_that_waits_leaves_no_gap() {
        let outline = outline(&[
            ("shop", span(1, 0, "GET /", 0, 20_000)),
            ("shop", span(2, 1, "early", 0, 10)),
            ("shop", span(3, 1, "late", 19_990, 20_010)),
        ]);
        assert_eq!((outline.gaps, outline.request_nanos), (Vec::new(), None));
    }

    #[test]
    fn a_gap_below_a_missing_parent_is_no_queue() {
        let outline = outline(&[
            ("shop", span(2, 1, "first", 0, 10)),
            ("shop", span(3, 1, "second", 5_000, 5_010)),
        ]);
        let gaps = outline.gaps.iter();
        let gaps: Vec<_> = gaps.map(|gap| (gap.is_queue, gap.wait_nanos)).collect();
        assert_eq!(
            (gaps, outline.request_nanos),
            (vec![(false, 4_990 * MS)], None)
        );
    }

    #[test]
    fn only_the_longest_gaps_are_folded() {
        let in_ms = |ranges: &[(i64, i64)]| {
            long_gaps(
                ranges
                    .iter()
                    .map(|(from, to)| (from * MS, to * MS))
                    .collect(),
            )
        };
        assert_eq!(in_ms(&[(0, 1), (90, 91)]), []);
        assert_eq!(in_ms(&[(0, 2_000), (3_000, 3_001)]), []);
        assert_eq!(in_ms(&[(3_000, 3_001), (0, 900)]), [(900 * MS, 3_000 * MS)]);
        let retries: Vec<_> = (0..20).map(|n| (200 << n, 200 << n)).collect();
        let gaps = in_ms(&retries);
        assert_eq!((gaps.len(), gaps[0].0), (MAX_FOLDED_GAPS, (200 << 11) * MS));
    }
}
