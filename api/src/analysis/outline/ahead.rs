//! Places spans whose times lie far ahead where searches count them.
//!
//! A span keeps the times that were sent. For decisions and searches, one that is more than a day ahead counts as the time
//! of receipt. That time is not stored with the span, but the extent of the trace includes it.

use super::spans::Spans;
use crate::dto::TraceExtent;
use crate::limits::MAX_BEYOND_EXTENT_NANOS;

impl Spans {
    /// Moves the times that lie far behind the trace's extent into it, so that the outline begins and ends where a search
    /// says that the trace does.
    pub(super) fn place_ahead(&mut self, extent: TraceExtent) {
        let (first, last) = (extent.start.0.0, extent.end.0.0);
        let is_ahead = |time: u64| time > last.saturating_add(MAX_BEYOND_EXTENT_NANOS);
        // If no other span begins the extent, the receipt of a span with such a start does.
        let is_begun = self.table.spans.iter().any(|span| span.start <= first);
        let received = if is_begun { last } else { first };
        for span in &mut self.table.spans {
            span.own.is_ahead = is_ahead(span.end);
            if is_ahead(span.start) {
                span.start = received;
                if std::mem::take(&mut span.own.is_backwards) {
                    span.end = received;
                }
            }
            if is_ahead(span.end) {
                span.end = last.max(span.start);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use opentelemetry_proto::tonic::trace::v1::Span;
    use spandrel_model::ids::UnixNanos;
    use spandrel_test_spans::{encoded, without_resource};

    use super::super::Outline;
    use super::*;
    use crate::input::time::Instant;

    const NOW: u64 = 1_800_000_000;
    const AHEAD: u64 = 4_294_967_295;

    /// The start, the duration and the number of moved spans of an outline. All times are in seconds.
    fn drawn(times: &[(u64, u64)], (start, end): (u64, u64)) -> (u64, u64, usize) {
        let nanos = |seconds| seconds * UnixNanos::PER_SECOND;
        let spans = (1..).zip(times).map(|(id, (start, end))| Span {
            span_id: vec![id; 8],
            start_time_unix_nano: nanos(*start),
            end_time_unix_nano: nanos(*end),
            ..Span::default()
        });
        let request = encoded([without_resource(spans)]);
        let mut spans = Spans::default();
        spans.add(&request).unwrap();
        let [start, end] = [start, end].map(|time| Instant(UnixNanos(nanos(time))));
        let outline = Outline::of(spans.placed_within(Some(TraceExtent { start, end })));
        let [start, duration] = [outline.start.0, outline.duration_nanos.unsigned_abs()]
            .map(|nanos| nanos / UnixNanos::PER_SECOND);
        (start, duration, outline.spans_ahead)
    }

    /// A span that ended in 2106 was drawn with a length of 693,539 hours, while a search said seconds.
    #[test]
    fn an_outline_has_the_extent_that_a_search_shows() {
        let extent = (NOW, NOW + 5);
        for (times, moved) in [
            (vec![(NOW, NOW + 1), (NOW + 1, AHEAD)], 1),
            (vec![(NOW, NOW + 1), (AHEAD, AHEAD + 1)], 1),
            (vec![(NOW + 4, NOW + 5), (AHEAD, NOW - 9)], 1),
            (vec![(AHEAD, AHEAD + 1), (AHEAD + 2, AHEAD + 3)], 2),
            (vec![(NOW, NOW + 5)], 0),
        ] {
            assert_eq!(drawn(&times, extent), (NOW, 5, moved), "{times:?}");
        }
    }

    #[test]
    fn long_traces_and_spans_that_the_extent_does_not_know_stay() {
        let week = 7 * 86_400;
        assert_eq!(
            drawn(&[(NOW, NOW + week)], (NOW, NOW + week)),
            (NOW, week, 0)
        );
        assert_eq!(
            drawn(&[(NOW, NOW + 7_200)], (NOW, NOW + 5)),
            (NOW, 7_200, 0)
        );
    }
}
