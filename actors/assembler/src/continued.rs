//! Spans that may continue a kept trace which the journal has forgotten look like a new trace. Before the policy can drop
//! them, the caller looks for an earlier part in blocks and archives.

use smallvec::SmallVec;
use spandrel_model::ids::{TenantId, TraceId, UnixNanos};
use spandrel_model::policy::Decision;
use spandrel_model::verdict::{CONTINUED_POLICY, Trigger, Verdict, VerdictRecord};

use super::entry::{Entry, Phase};
use super::state::{Effects, ShardState, Step};
use super::view::is_whole;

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

    /// Whether an entry passes for a whole trace, although a search may yet find earlier spans of it.
    pub(crate) fn may_continue(&self, entry: &Entry) -> bool {
        let is_answered =
            entry.check == Check::Answered && !matches!(entry.phase, Phase::Deciding(_));
        // A trace that has only waited long for its page gets no search, so queries must not wait for one.
        let needs_search = seems_late(entry, entry.known_since.max(self.covered_since));
        needs_search && !is_answered && is_whole(entry)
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
            let is_wanted = entry.start < to && entry.end >= from && self.may_continue(entry);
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
        if !seems_late(entry, step.decided.known_since()) {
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
        earlier: EarlierPart,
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
        if let EarlierPart::Kept { extent, .. } = earlier
            && entry.is_untimed()
            && extent.0 <= extent.1
        {
            (entry.start, entry.end) = extent;
        }
        // Before the decision is due, a silent node may answer, or a new root may arrive.
        if earlier == EarlierPart::Unknown && can_wait {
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

/// Whether an entry seems to continue something, and no search has settled that.
pub(crate) fn lacks_lookup(entry: &Entry) -> bool {
    seems_late(entry, entry.known_since) && !entry.check.has_result()
}

/// Makes a verdict, and so the summary of its fragment, cover the times of the earlier spans.
pub(crate) fn widen(record: &mut VerdictRecord, (start, end): (UnixNanos, UnixNanos)) {
    (record.start, record.end) = (record.start.min(start), record.end.max(end));
}

#[cfg(test)]
mod tests {
    use spandrel_model::verdict::{NO_POLICY, UNCHECKED_POLICY};

    use super::*;
    use crate::Depth;
    use crate::test_shard::{ERRORS_ONLY, SECOND, TestShard, span, trace};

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
            (EarlierPart::None, dropped),
            (kept, (Verdict::Keep, CONTINUED_POLICY, 5)),
            (EarlierPart::Unknown, unchecked),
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
            // Queries must not take a trace for whole whose lookup has failed.
            let partial = shard.state.partial_traces(
                &TenantId::default(),
                spandrel_model::ids::Bucket(0),
                Depth::Live,
            );
            assert_eq!(partial.len(), shard.state.traces(), "{earlier:?}");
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
                EarlierPart::None,
                &follower,
                effects,
            );
        });
        assert_eq!(shard.effects.verdicts, []);
    }
}
