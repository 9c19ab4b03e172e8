//! Spans that may continue a kept trace which the journal has forgotten look like a new trace. Before the policy can drop
//! them, the caller looks for an earlier part in blocks and archives.

use smallvec::SmallVec;
use spandrel_model::ids::{TenantId, TraceId, UnixNanos};
use spandrel_model::policy::Decision;
use spandrel_model::verdict::{CONTINUED_POLICY, Trigger, Verdict, VerdictRecord};

use super::entry::{Entry, Phase};
use super::state::{Effects, Recall, ShardState, Step};
use super::view::is_whole;
use crate::limits::REPEATED_VERDICTS_MS;

/// The result of the search for stored spans of a trace.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum EarlierPart {
    None,
    Kept {
        decided_at: UnixNanos,
        /// In units of 2^-32.
        probability: u64,
        /// The earliest start and the latest end of its spans.
        extent: (UnixNanos, UnixNanos),
    },
    /// A node or an archive that may have the trace cannot be read.
    Unknown,
}

/// The answer of other nodes about a drop from before this one joined the shard.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum MissedDrop {
    None,
    /// Another node has dropped the trace, and has these spans in its journal.
    Elsewhere,
    /// A node that may have dropped it has not answered.
    Unheard,
}

/// The progress of that search for an entry.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Check {
    Unasked,
    /// With the decision that waits for the answer.
    Asked(Option<Trigger>),
    Answered,
    /// The policy had kept the spans on their own before it found the earlier ones.
    Found,
    Failed,
}

impl Check {
    pub(crate) fn has_result(self) -> bool {
        matches!(self, Self::Answered | Self::Found)
    }
}

impl ShardState {
    /// Takes the traces to look for. [`Self::checked`] takes the results.
    pub fn take_unchecked(&mut self) -> Vec<(TenantId, TraceId)> {
        std::mem::take(&mut self.unchecked)
    }

    /// Takes the keeps of traces of which another node may have dropped earlier spans.
    pub fn take_doubted(&mut self) -> Vec<Recall> {
        std::mem::take(&mut self.doubted)
    }

    /// Doubts a trace whose page could not wait for its search. Every replica does so, because any may lead the shard next.
    pub(crate) fn doubt_if_unchecked(&mut self, slot: u32) {
        if let Some(entry) = &self.slots[slot as usize]
            && let Phase::Kept(kept) = &entry.phase
            && !entry.partial
            && !entry.check.has_result()
            && may_follow_drop(entry.has_root, entry.start, kept.record.decided_at)
        {
            self.doubted.push(Recall(kept.record.clone()));
        }
    }

    /// Whether an entry passes for a whole trace, although a search may yet find earlier spans of it.
    pub(crate) fn may_continue(&self, entry: &Entry) -> bool {
        let is_answered =
            entry.check == Check::Answered && !matches!(entry.phase, Phase::Deciding(_));
        self.needs_search(entry) && !is_answered && is_whole(entry)
    }

    /// The condition of [`Self::is_checked`], for queries. A trace that has only waited long for its page gets no search, so
    /// they must not wait for one.
    fn needs_search(&self, entry: &Entry) -> bool {
        let repeated_since = entry
            .received_at
            .minus(REPEATED_VERDICTS_MS * UnixNanos::PER_MILLI);
        seems_late(entry, repeated_since.max(self.covered_since))
    }

    /// Whether a node has left open if it has dropped the trace of a live entry, and no new root has arrived since.
    pub(crate) fn is_unheard(&self, entry: &Entry) -> bool {
        entry.missed == MissedDrop::Unheard
            && self.needs_search(entry)
            && entry.dropped_by().is_none()
    }

    /// Asks at once for the searches that a query over a range depends on. Returns false if there are none.
    pub fn check_now(
        &mut self,
        tenant: &TenantId,
        (from, to): (UnixNanos, UnixNanos),
        step: &Step<'_>,
    ) -> bool {
        let mut is_waiting = false;
        for slot in (0..).take(self.slots.len()) {
            let entry = self.slots[slot as usize].as_ref();
            let Some(entry) = entry.filter(|entry| self.tenants[entry.tenant as usize] == *tenant)
            else {
                continue;
            };
            // The silent node may be back. What it has dropped may lie in any range.
            let asks_again = self.is_unheard(entry) && can_ask_again(entry);
            let is_wanted =
                asks_again || (entry.start < to && entry.end >= from && self.may_continue(entry));
            if let Some(entry) = &mut self.slots[slot as usize]
                && asks_again
                && entry.check == Check::Answered
            {
                entry.check = Check::Unasked;
            }
            is_waiting |= is_wanted && !self.is_checked(slot, None, step);
        }
        is_waiting
    }

    /// Whether an entry needs no search, or has had it. Otherwise it asks for one, after which the decision `due` is made.
    pub(crate) fn is_checked(&mut self, slot: u32, due: Option<Trigger>, step: &Step<'_>) -> bool {
        let Some(entry) = self.slots[slot as usize]
            .as_mut()
            .filter(|_| self.reopened.is_on)
        else {
            return true;
        };
        if !seems_late(entry, step.decided.known_since(entry.received_at)) {
            return true;
        }
        entry.check = match (entry.check, &entry.phase) {
            (Check::Answered | Check::Found | Check::Failed, _) => return true,
            (_, Phase::Kept(_)) if entry.partial => return true,
            (_, Phase::Deciding(_)) if due.is_some() => return false,
            (_, Phase::Unconfirmed(_)) => return false,
            (Check::Asked(earlier), _) => Check::Asked(earlier.or(due)),
            (Check::Unasked, _) => {
                self.unchecked
                    .push((self.tenants[entry.tenant as usize].clone(), entry.trace_id));
                Check::Asked(due)
            }
        };
        false
    }

    /// Takes the result of a search, and makes the decision that has waited for it.
    pub fn checked(
        &mut self,
        tenant: &TenantId,
        trace_id: TraceId,
        (earlier, missed): (EarlierPart, MissedDrop),
        step: &Step<'_>,
        effects: &mut Effects,
    ) {
        let slot = self.find(tenant, trace_id);
        let Some((slot, entry)) =
            slot.and_then(|slot| Some((slot, self.slots[slot as usize].as_mut()?)))
        else {
            return;
        };
        let Check::Asked(due) = std::mem::replace(&mut entry.check, Check::Unasked) else {
            return;
        };
        let (is_open, waited) = (
            entry.phase == Phase::Open,
            step.waited(entry.policy_version, entry.opened_at, entry.last_at),
        );
        let decides = step.decides && matches!(entry.phase, Phase::Open | Phase::LateDropped(_));
        let can_wait = match entry.phase {
            Phase::Open => !step.decides || due.is_none(),
            Phase::Kept(_) | Phase::Deciding(_) => !waited.is_idle && !waited.is_old,
            _ => false,
        };
        let is_unanswered = earlier == EarlierPart::Unknown
            || (earlier, missed) == (EarlierPart::None, MissedDrop::Unheard);
        entry.missed = missed;
        if let EarlierPart::Kept { extent, .. } = earlier
            && entry.is_untimed()
            && extent.0 <= extent.1
        {
            (entry.start, entry.end) = extent;
        }
        // Before the decision is due, a silent node may answer, or a new root may arrive.
        if is_unanswered && can_wait {
            return;
        }
        entry.check = match (earlier, &mut entry.phase) {
            (EarlierPart::Unknown, _) => Check::Failed,
            // The search finds this very keep if a replica has stored it meanwhile.
            (EarlierPart::Kept { decided_at, .. }, Phase::Kept(kept))
                if decided_at >= kept.record.decided_at =>
            {
                Check::Answered
            }
            (EarlierPart::Kept { extent, .. }, Phase::Kept(kept)) => {
                widen(&mut kept.record, extent);
                entry.partial = true;
                Check::Found
            }
            (EarlierPart::Kept { extent, .. }, Phase::Deciding(keep))
                if keep.record.trigger == Trigger::EarlyKeep =>
            {
                widen(&mut keep.record, extent);
                entry.partial = true;
                Check::Found
            }
            // The next primary, or the next decision, asks again.
            (EarlierPart::Kept { .. }, _) if !decides => {
                entry.partial |= is_open;
                Check::Unasked
            }
            _ => Check::Answered,
        };
        if missed != MissedDrop::None {
            entry.is_doubted = true;
            if let Phase::Kept(kept) = &entry.phase {
                self.doubted.push(Recall(kept.record.clone()));
            }
        }
        match (earlier, due) {
            _ if !decides => {}
            (
                EarlierPart::Kept {
                    decided_at,
                    probability,
                    extent,
                },
                _,
            ) => {
                let decision = Decision {
                    verdict: Verdict::Keep,
                    policy: CONTINUED_POLICY,
                    probability,
                    limiters: SmallVec::new(),
                };
                if let Some(mut record) = self.imposed(slot, decision, Trigger::LateSpan, step) {
                    record.decided_at = decided_at;
                    widen(&mut record, extent);
                    self.submit_late_keep(slot, record, step, effects);
                }
            }
            (_, Some(trigger)) if is_open => self.decide(slot, trigger, step, effects),
            (_, Some(_)) => self.extend_drop(slot, step, effects),
            (_, None) => {}
        }
        self.settle_if_due(slot, waited, step);
    }
}

/// Spans seem to continue something if they lack a root, or start before the verdicts that this replica knows.
fn seems_late(entry: &Entry, known_since: UnixNanos) -> bool {
    !entry.has_root || entry.start < known_since
}

/// Whether queries repeat the search for an entry. They fetch the traces of the others.
pub(crate) fn can_ask_again(entry: &Entry) -> bool {
    is_whole(entry) && !matches!(entry.check, Check::Found | Check::Failed)
}

/// Whether an entry seems to continue something, and no search has settled that.
pub(crate) fn lacks_lookup(entry: &Entry) -> bool {
    seems_late(entry, entry.known_since)
        && !(entry.check.has_result() && entry.missed == MissedDrop::None)
}

/// Whether a trace may continue one whose drop was not repeated for a joining replica.
#[must_use]
pub fn may_follow_drop(has_root: bool, start: UnixNanos, decided_at: UnixNanos) -> bool {
    !has_root || decided_at.since(start) > REPEATED_VERDICTS_MS * UnixNanos::PER_MILLI
}

/// The same for a drop. Only a trace with a root is decided for being idle.
#[must_use]
pub fn may_continue_drop(drop: &VerdictRecord) -> bool {
    may_follow_drop(drop.trigger == Trigger::Idle, drop.start, drop.decided_at)
}

/// Makes a verdict, and so the summary of its fragment, cover the times of the earlier spans.
pub(crate) fn widen(record: &mut VerdictRecord, (start, end): (UnixNanos, UnixNanos)) {
    (record.start, record.end) = (record.start.min(start), record.end.max(end));
}

#[cfg(test)]
mod tests {
    use spandrel_model::verdict::{NO_POLICY, UNCHECKED_POLICY};

    use super::*;
    use crate::test_shard::{ERRORS_ONLY, SECOND, TestShard, error_span, span, trace};
    use crate::{Depth, PagedTrace};

    /// A shard with one healthy span, which starts a second after the shard's clock, and whose decision is due.
    fn waiting(parent: u64, known_after_seconds: u64) -> TestShard {
        let mut shard = TestShard::new(ERRORS_ONLY);
        shard.state.reopen_traces();
        shard.journaled.known_since = shard.now.plus(known_after_seconds * SECOND);
        shard.send(1, &[span(2, parent)]);
        shard.wait(600);
        shard
    }

    #[test]
    fn only_spans_without_a_root_or_with_an_old_start_are_looked_up() {
        for (parent, known_after, is_asked) in [(0, 1, false), (0, 2, true), (1, 1, true)] {
            let mut shard = waiting(parent, known_after);
            assert_eq!(shard.state.take_unchecked().len(), usize::from(is_asked));
            assert_eq!(shard.effects.verdicts.is_empty(), is_asked);
        }
    }

    #[test]
    fn spans_are_dropped_only_if_nothing_of_their_trace_is_stored() {
        let kept = EarlierPart::Kept {
            decided_at: UnixNanos(7),
            probability: 5,
            extent: (UnixNanos(3), UnixNanos(4)),
        };
        let (dropped, unchecked) = (
            (Verdict::Drop, NO_POLICY, 0),
            (Verdict::Keep, UNCHECKED_POLICY, 0),
        );
        for (earlier, expected) in [
            ((EarlierPart::None, MissedDrop::None), dropped),
            ((EarlierPart::None, MissedDrop::Unheard), dropped),
            (
                (kept, MissedDrop::None),
                (Verdict::Keep, CONTINUED_POLICY, 5),
            ),
            ((EarlierPart::Unknown, MissedDrop::None), unchecked),
            ((EarlierPart::Unknown, MissedDrop::Unheard), unchecked),
        ] {
            let mut shard = waiting(1, 0);
            shard.step(|state, step, effects| {
                state.checked(&TenantId::default(), trace(1), earlier, step, effects)
            });
            let record = shard.commit().pop().unwrap();
            assert_eq!(
                (record.verdict, record.policy, record.probability),
                expected
            );
            assert_eq!(
                shard.state.traces(),
                usize::from(record.verdict == Verdict::Keep)
            );
            let is_marked = earlier == (EarlierPart::None, MissedDrop::Unheard);
            assert_eq!(record.recall_mark().is_some(), is_marked);
            let is_doubted = earlier == (EarlierPart::Unknown, MissedDrop::Unheard);
            assert_eq!(shard.state.take_doubted().len(), usize::from(is_doubted));
            // Queries must not take a trace for whole whose lookup has failed.
            let partial = shard
                .state
                .partial_traces(&TenantId::default(), Depth::Live);
            assert_eq!(partial.traces.len(), shard.state.traces(), "{earlier:?}");
        }
    }

    #[test]
    fn a_page_that_has_not_waited_for_the_search_leaves_a_doubt() {
        for (parent, is_answered, doubts) in [(1, false, 1), (1, true, 0), (0, false, 0)] {
            let mut shard = TestShard::new(ERRORS_ONLY);
            shard.state.reopen_traces();
            shard.send(1, &[error_span(2, parent)]);
            shard.commit();
            shard.wait(600);
            if is_answered {
                let nothing = (EarlierPart::None, MissedDrop::None);
                shard.step(|state, step, effects| {
                    state.checked(&TenantId::default(), trace(1), nothing, step, effects)
                });
            }
            shard.state.paged(&[PagedTrace {
                tenant: TenantId::default(),
                trace_id: trace(1),
                fragment: shard.next_lsn,
            }]);
            assert_eq!(
                (shard.state.traces(), shard.state.take_doubted().len()),
                (0, doubts)
            );
        }
    }

    #[test]
    fn a_keep_is_doubted_if_the_drop_that_it_replaces_may_have_continued_another() {
        for (parent, doubts) in [(0, 0), (1, 1)] {
            let mut shard = TestShard::new(ERRORS_ONLY);
            shard.send(1, &[span(2, parent)]);
            shard.wait(if parent == 0 { 20 } else { 600 });
            let drop = shard.commit().remove(0);
            shard.state.reopen_traces();
            shard.step(|state, step, effects| state.promote_dropped(drop, step, effects));
            assert_eq!(shard.commit()[0].verdict, Verdict::Keep);
            assert_eq!(shard.state.take_doubted().len(), doubts);
        }
    }

    #[test]
    fn a_query_asks_again_about_a_kept_trace_until_the_silent_node_answers() {
        let (mut shard, tenant) = (TestShard::new(ERRORS_ONLY), TenantId::default());
        shard.state.reopen_traces();
        shard.send(1, &[error_span(2, 1)]);
        shard.commit();
        shard.wait(15);
        for missed in [MissedDrop::Unheard, MissedDrop::Unheard, MissedDrop::None] {
            assert_eq!(shard.state.take_unchecked().len(), 1);
            shard.step(|state, step, effects| {
                state.checked(
                    &tenant,
                    trace(1),
                    (EarlierPart::None, missed),
                    step,
                    effects,
                );
                let warns = state
                    .partial_traces(&tenant, Depth::Live)
                    .unheard_at
                    .is_some();
                let asks = state.check_now(&tenant, (UnixNanos(0), UnixNanos(1)), step);
                assert_eq!([warns, asks], [missed == MissedDrop::Unheard; 2]);
            });
        }
    }

    #[test]
    fn a_former_primary_submits_nothing() {
        let mut shard = waiting(1, 0);
        shard.step(|state, step, effects| {
            let follower = Step {
                decides: false,
                ..*step
            };
            state.checked(
                &TenantId::default(),
                trace(1),
                (EarlierPart::None, MissedDrop::None),
                &follower,
                effects,
            );
        });
        assert_eq!(shard.effects.verdicts, []);
    }
}
