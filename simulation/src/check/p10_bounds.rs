//! How often P10 allows a span to be counted, given its attempts, the failures of nodes, and the gaps that a receipt names.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeInclusive;

use spandrel_model::ids::UnixNanos;
use spandrel_model::search::MissingPart;

use crate::history::{Attempt, Failure, History, SpanFacts};
use crate::limits::{LONGEST_PAUSE_MS, UNDISTURBED_MS};

/// Words of the reason for which repeated spans may count twice.
const UNREAD: &str = "repeated spans may count twice";

/// The circumstances of a run. All durations are nanoseconds.
#[derive(Debug, Clone, Copy)]
pub(super) struct Circumstances {
    /// A primary can lose a shard without a crash, and an entry node then offers spans again.
    pub(super) is_cluster: bool,
    /// The time for which the journal remembers a dropped trace.
    pub(super) window: u64,
    /// Faults may have kept a node from reading the earlier spans of a trace.
    pub(super) has_faults: bool,
    /// The time after which a count survives a crash; `None` if disks have failed or were lost.
    pub(super) saved_after: Option<u64>,
    /// The most by which the clock of a node was wrong.
    pub(super) clock_error: u64,
}

/// The things that an answer counts.
#[derive(Debug, Clone, Copy)]
pub(super) enum Counted {
    Spans,
    Calls,
    /// Only the calls with the name of their caller.
    NamedCalls,
}

/// Judges the spans of one answer.
pub(super) struct Bounds<'a> {
    pub(super) run: Circumstances,
    pub(super) history: &'a History,
    pub(super) gaps: &'a [MissingPart],
    /// The numbers of the kept traces.
    pub(super) kept: &'a BTreeSet<usize>,
    /// Nanoseconds after its commit within which a span is counted: an edge waits for the rest of its trace.
    pub(super) delay: u64,
}

impl Bounds<'_> {
    /// A gap without a cause. Otherwise a receipt that names all time would excuse everything.
    pub(super) fn needless_gap(&self) -> Option<&MissingPart> {
        self.gaps.iter().find(|gap| {
            let mut attempts = self.history.attempts().iter();
            let is_cause = |one: &Attempt| {
                // A paused primary numbers an offer when it wakes, although the next one has long taken the spans.
                let numbered_by = stored_by(one).plus(LONGEST_PAUSE_MS * UnixNanos::PER_MILLI);
                self.is_disturbed(one) && self.touches(gap, one.sent_at, numbered_by)
            };
            if gap.reason.contains(UNREAD) {
                return !self.run.has_faults;
            }
            self.failures_in(gap).next().is_none() && !attempts.any(is_cause)
        })
    }

    /// The least and the most counts of each span, which are in the order of their first attempts.
    pub(super) fn of(
        &self,
        spans: &[(&SpanFacts, Vec<Attempt>)],
        counted: Counted,
    ) -> Vec<RangeInclusive<u64>> {
        let (mut forgotten_at, mut arrivals) = (BTreeMap::new(), BTreeMap::new());
        for (span, attempts) in spans {
            let is_kept = self.kept.contains(&span.trace);
            let window = if is_kept { u64::MAX } else { self.run.window };
            forgotten_at
                .entry(span.trace)
                .or_insert(attempts[0].sent_at.plus(window));
            arrivals
                .entry((span.trace, &span.span_id))
                .or_insert(attempts);
        }
        let bounds = spans.iter().map(|(span, attempts)| {
            let forgotten_at = forgotten_at[&span.trace];
            let parent = span
                .caller
                .as_ref()
                .and_then(|(id, _)| arrivals.get(&(span.trace, id)));
            let meets_parent = parent.is_some_and(|parent| {
                self.finds(parent, attempts, forgotten_at)
                    || self.is_found_by(parent, attempts, forgotten_at)
            });
            let (least, most) = (self.least(attempts), self.most(attempts, forgotten_at));
            match (counted, span.is_nested) {
                (Counted::Spans, _) | (Counted::Calls, false) => least..=most,
                (Counted::Calls, true) => 0..=most - u64::from(meets_parent && least == 1),
                (Counted::NamedCalls, false) => least * u64::from(meets_parent)..=most,
                (Counted::NamedCalls, true) => 0..=0,
            }
        });
        bounds.collect()
    }

    /// Whether a span has certainly met its parent: that was stored before it or with it, and is neither forgotten nor unread.
    fn finds(&self, parent: &[Attempt], child: &[Attempt], forgotten_at: UnixNanos) -> bool {
        let is_first = |one: &Attempt| {
            one.acked_at.is_some() && (stored_by(one) < child[0].sent_at || *one == child[0])
        };
        let mut acked = child.iter().skip_while(|one| one.acked_at.is_none());
        parent.iter().any(is_first)
            && acked.next().is_some_and(|one| {
                stored_by(one) < forgotten_at
                    && !self.is_doubted(child[0].sent_at, stored_by(one).plus(self.delay))
            })
    }

    /// Whether a parent has certainly corrected the edge of its child, if it came later: both count, and neither was forgotten
    /// or unread.
    fn is_found_by(&self, parent: &[Attempt], child: &[Attempt], forgotten_at: UnixNanos) -> bool {
        let stored = |attempts: &[Attempt]| attempts.iter().map(stored_by).min();
        let first = parent[0].sent_at.min(child[0].sent_at);
        self.least(parent) == 1
            && stored(parent).max(stored(child)).is_some_and(|last| {
                last < forgotten_at && !self.is_doubted(first, last.plus(self.delay))
            })
    }

    /// Whether the receipt says that the earlier spans of some traces were not read in this period.
    fn is_doubted(&self, from: UnixNanos, to: UnixNanos) -> bool {
        let mut gaps = self.gaps.iter().filter(|gap| gap.reason.contains(UNREAD));
        gaps.any(|gap| self.touches(gap, from, to))
    }

    /// Once, and again for each repetition that the receipt doubts, or that was sent after its drop had left the journal.
    fn most(&self, attempts: &[Attempt], forgotten_at: UnixNanos) -> u64 {
        let repetitions = attempts.iter().enumerate().map(|(number, one)| {
            let may_count =
                one.sent_at >= forgotten_at || self.is_doubted(one.sent_at, stored_by(one));
            // An entry node offers the spans of an attempt again if their primary has lost the shard.
            u64::from(may_count) * (u64::from(number > 0) + u64::from(self.is_disturbed(one)))
        });
        1 + repetitions.sum::<u64>()
    }

    /// Once if it was acknowledged, unless its first arrival may lie in a gap whose cause can have affected it.
    fn least(&self, attempts: &[Attempt]) -> u64 {
        let Some(acked_at) = attempts.iter().filter_map(|one| one.acked_at).min() else {
            return 0;
        };
        let (sent_at, counted_by) = (attempts[0].sent_at, acked_at.plus(self.delay));
        let saved_by = self.run.saved_after.map(|after| counted_by.plus(after));
        let mut earlier = attempts.iter().filter(|one| one.sent_at <= acked_at);
        let is_disturbed = earlier.any(|one| self.is_disturbed(one));
        let takes_it = |failure: &Failure| {
            failure.at >= sent_at && saved_by.is_none_or(|saved_by| failure.at <= saved_by)
        };
        let is_excused = self.gaps.iter().any(|gap| {
            !gap.reason.contains(UNREAD)
                && self.touches(gap, sent_at, counted_by)
                && (is_disturbed || self.failures_in(gap).any(takes_it))
        });
        u64::from(!is_excused)
    }

    /// Whether a primary may have lost its shard during the attempt.
    fn is_disturbed(&self, attempt: &Attempt) -> bool {
        let took = stored_by(attempt).since(attempt.sent_at);
        self.run.is_cluster && took > UNDISTURBED_MS * UnixNanos::PER_MILLI
    }

    fn failures_in<'a>(&'a self, gap: &'a MissingPart) -> impl Iterator<Item = &'a Failure> {
        self.history.failures.iter().filter(|failure| {
            failure.node.is_none_or(|node| node == gap.node)
                && self.touches(gap, failure.at, failure.at)
        })
    }

    fn touches(&self, gap: &MissingPart, from: UnixNanos, to: UnixNanos) -> bool {
        let error = self.run.clock_error;
        gap.from.minus(error) <= to && from <= gap.to.plus(error)
    }
}

/// The time by which the spans of an attempt have arrived, if they ever do.
fn stored_by(attempt: &Attempt) -> UnixNanos {
    attempt.acked_at.unwrap_or(UnixNanos(u64::MAX))
}

#[cfg(test)]
mod tests {
    use spandrel_model::ids::{NodeId, TenantId};

    use super::*;

    const SECOND: u64 = UnixNanos::PER_SECOND;

    /// The bounds of a span with attempts at these seconds, and whether a gap is needless. Node 1 crashes at second 20.
    fn judge(
        attempts: &[(u64, bool)],
        gap: Option<(u64, u64, u64)>,
    ) -> (RangeInclusive<u64>, bool) {
        let (tenant, mut history) = (TenantId::default(), History::default());
        let facts = SpanFacts {
            tenant: tenant.clone(),
            trace: 0,
            service: "pay",
            operation: String::new(),
            note_bytes: None,
            span_id: Vec::new(),
            caller: None,
            call: None,
            is_nested: false,
            is_error: false,
            start: UnixNanos(0),
            nanos: 1,
        };
        history.plan(7, facts);
        for (second, is_acked) in attempts {
            let at = UnixNanos(second * SECOND);
            let attempt = history.send([7].into_iter(), at);
            if *is_acked {
                history.acknowledge(attempt, at.plus(1));
            }
        }
        history.failures.push(Failure {
            node: Some(NodeId(1)),
            at: UnixNanos(20 * SECOND),
        });
        let gap = gap.map(|(node, from, to)| MissingPart {
            node: NodeId(node),
            shards: Vec::new(),
            from: UnixNanos(from * SECOND),
            to: UnixNanos(to * SECOND),
            reason: String::new(),
        });
        let bounds = Bounds {
            run: Circumstances {
                is_cluster: false,
                window: 100 * SECOND,
                has_faults: false,
                saved_after: Some(6 * SECOND),
                clock_error: 0,
            },
            history: &history,
            gaps: gap.as_slice(),
            kept: &BTreeSet::new(),
            delay: 0,
        };
        let of_span = bounds.of(&history.sent(&tenant), Counted::Spans).remove(0);
        (of_span, bounds.needless_gap().is_some())
    }

    #[test]
    fn only_a_repetition_of_a_forgotten_drop_may_count_again() {
        assert_eq!(judge(&[(1, true)], None).0, 1..=1);
        assert_eq!(judge(&[(1, true), (99, true)], None).0, 1..=1);
        assert_eq!(judge(&[(1, true), (101, true)], None).0, 1..=2);
        assert_eq!(judge(&[(1, false)], None).0, 0..=1);
    }

    #[test]
    fn only_a_named_crash_soon_after_a_span_may_lose_it() {
        assert_eq!(judge(&[(18, true)], Some((1, 15, 25))), (0..=1, false));
        assert_eq!(judge(&[(18, true)], None), (1..=1, false));
        assert_eq!(judge(&[(18, true)], Some((1, 19, 25))), (1..=1, false));
        assert_eq!(judge(&[(22, true)], Some((1, 15, 25))), (1..=1, false));
        assert_eq!(judge(&[(10, true)], Some((1, 0, 25))), (1..=1, false));
        assert_eq!(judge(&[(18, true)], Some((2, 15, 25))), (1..=1, true));
    }
}
