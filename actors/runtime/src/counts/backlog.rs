//! A gap in the counts is a period of arrivals. The spans of an import or of a Collector's backlog count long before they
//! arrive, so the journal is asked for their times.

use spandrel_model::ids::UnixNanos;
use spandrel_model::otlp::RawSpan;
use spandrel_model::services::{CountedAt, Minute};
use spandrel_storage::journal::{FrameId, Journal};

use crate::limits::{BACKLOG_SEARCH_MS, COUNTS_GAP_REACH_MS};

/// A beginning and an end.
pub(super) type Period = (UnixNanos, UnixNanos);

/// The period in which the old spans among those that arrived in a gap count. Reads from the disk.
pub fn backlog_in(journal: &Journal, (from, to): Period) -> Option<Period> {
    let to = to.min(from.plus(BACKLOG_SEARCH_MS * UnixNanos::PER_MILLI));
    let (first, _) = journal.frames_since(from)?;
    let mut minutes: Option<(Minute, Minute)> = None;
    for (id, frame) in journal.walk(first.0.checked_sub(1).map(FrameId)).flatten() {
        if journal
            .outline(id)
            .is_some_and(|frame| frame.committed_at > to)
        {
            break;
        }
        for number in 0..frame.records().len() {
            let Some(received_at) = frame.received_at(number) else {
                continue;
            };
            let reached = received_at.minus(COUNTS_GAP_REACH_MS * UnixNanos::PER_MILLI);
            for span in frame.spans(number).map(|span| RawSpan::read(span.bytes)) {
                let times = (UnixNanos(span.start), UnixNanos(span.end));
                let at = CountedAt::of_span(times, Minute::containing(received_at), false).minute;
                // The first minute stands for spans that are too old to count.
                if at > Minute(0) && at.start() < reached {
                    minutes = Some(
                        minutes.map_or((at, at), |(first, last)| (first.min(at), last.max(at))),
                    );
                }
            }
        }
    }
    minutes.map(|(first, last)| (first.start(), last.plus(1).start()))
}
