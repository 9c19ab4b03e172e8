//! A gap in the counts is a period of arrivals. The spans of an import or of a Collector's backlog count long before they
//! arrive, so the journal is asked for their times.

use std::collections::BTreeMap;

use parking_lot::Mutex;
use spandrel_model::ids::{NodeId, UnixNanos};
use spandrel_model::otlp::RawSpan;
use spandrel_model::services::{CountedAt, Minute};
use spandrel_storage::journal::{FrameId, Journal};

use crate::limits::{BACKLOG_SEARCH_MS, COUNTS_GAP_REACH_MS};

/// A beginning and an end.
type Period = (UnixNanos, UnixNanos);

/// The backlogs that silent nodes got around their last save. Only their replicas can find these, and tell the others.
#[derive(Default)]
pub struct SilentBacklogs(Mutex<BTreeMap<NodeId, SilentBacklog>>);

#[derive(Default)]
struct SilentBacklog {
    saved_at: UnixNanos,
    period: Option<Period>,
    /// This node has read its own journal.
    is_searched: bool,
}

impl SilentBacklogs {
    /// Adds what a journal has shown, that of this node if `is_own`.
    pub fn add(&self, (node, saved_at): (NodeId, UnixNanos), period: Option<Period>, is_own: bool) {
        let mut all = self.0.lock();
        let known = all.entry(node).or_default();
        if known.saved_at < saved_at {
            *known = SilentBacklog {
                saved_at,
                ..SilentBacklog::default()
            };
        }
        if known.saved_at == saved_at {
            let both = known.period.into_iter().chain(period);
            known.period = both.reduce(|one, other| (one.0.min(other.0), one.1.max(other.1)));
            known.is_searched |= is_own;
        }
    }

    /// Whether this node has read its journal for that save, or knows of a later one.
    pub fn is_searched(&self, node: NodeId, saved_at: UnixNanos) -> bool {
        let all = self.0.lock();
        all.get(&node)
            .is_some_and(|known| (known.saved_at, known.is_searched) > (saved_at, false))
    }

    /// The backlog around that save or a later one.
    pub fn of(&self, node: NodeId, saved_at: UnixNanos) -> Option<Period> {
        let all = self.0.lock();
        all.get(&node)
            .filter(|known| known.saved_at >= saved_at)?
            .period
    }

    /// Each node that had one, with the time of its save.
    pub fn all(&self) -> Vec<(NodeId, UnixNanos, Period)> {
        let all = self.0.lock();
        let found = all
            .iter()
            .filter_map(|(node, known)| Some((*node, known.saved_at, known.period?)));
        found.collect()
    }
}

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
