//! Spans that may continue a kept trace which the journal has forgotten. They look like a new trace, so the policy may
//! drop them. The caller holds such a drop back, looks for an earlier part in blocks and archives, and reports the result.

use spandrel_model::ids::UnixNanos;
use spandrel_model::verdict::{
    CONTINUED_POLICY, Trigger, UNCHECKED_POLICY, Verdict, VerdictRecord,
};

use super::state::{Effects, ShardState, Step};

/// The result of the search for stored spans of a trace.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum EarlierPart {
    None,
    Kept {
        decided_at: UnixNanos,
        /// In units of 2^-32.
        probability: u64,
        start: UnixNanos,
    },
    /// A node or an archive that may have the trace cannot be read.
    Unknown,
}

impl ShardState {
    /// Whether this is a drop of spans that seem to continue something: they lack a root, or start before the verdicts that
    /// this replica knows. `known_since` gives that time for the moment at which the first span was received.
    pub fn may_continue(
        &self,
        record: &VerdictRecord,
        known_since: impl Fn(UnixNanos) -> UnixNanos,
    ) -> bool {
        record.verdict == Verdict::Drop
            && (self.entry(&record.tenant, record.trace_id)).is_some_and(|entry| {
                !entry.has_root || record.start < known_since(entry.received_at)
            })
    }

    /// Submits a drop that was held back, or a keep in its place. Nothing happens unless the entry still waits for it.
    pub fn settle_drop(
        &mut self,
        mut record: VerdictRecord,
        earlier: EarlierPart,
        step: &Step<'_>,
        effects: &mut Effects,
    ) {
        let Some(slot) = self.waiting_for(&record) else {
            return;
        };
        match earlier {
            EarlierPart::Kept {
                decided_at,
                probability,
                start,
            } => {
                (record.policy, record.probability) = (CONTINUED_POLICY, probability);
                (record.trigger, record.decided_at) = (Trigger::LateSpan, decided_at);
                record.start = record.start.min(start);
            }
            // The trigger `LateSpan` means that the journal has an earlier drop, which has passed this check.
            EarlierPart::Unknown if record.trigger != Trigger::LateSpan => {
                (record.policy, record.probability) = (UNCHECKED_POLICY, 0);
            }
            EarlierPart::Unknown | EarlierPart::None => return effects.verdicts.push(record),
        }
        record.verdict = Verdict::Keep;
        self.submit_late_keep(slot, record, step, effects);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::test_shard::{ERRORS_ONLY, TestShard, span};

    /// A shard with one healthy span, and its drop.
    fn dropping(parent: u64) -> (TestShard, VerdictRecord) {
        let mut shard = TestShard::new(ERRORS_ONLY);
        shard.send(1, &[span(2, parent)]);
        shard.wait(600);
        let drop = shard.effects.verdicts.pop().unwrap();
        (shard, drop)
    }

    #[test]
    fn only_spans_without_a_root_or_with_an_old_start_are_looked_up() {
        for (parent, known_after, expected) in [(0, 0, false), (0, 1, true), (1, 0, true)] {
            let (shard, drop) = dropping(parent);
            let known_since = |_| drop.start.plus(known_after);
            assert_eq!(shard.state.may_continue(&drop, known_since), expected);
        }
    }

    #[test]
    fn spans_are_dropped_only_if_nothing_of_their_trace_is_stored() {
        let kept = EarlierPart::Kept {
            decided_at: UnixNanos(7),
            probability: 5,
            start: UnixNanos(3),
        };
        for (earlier, expected) in [
            (EarlierPart::None, None),
            (kept, Some((CONTINUED_POLICY, 5))),
            (EarlierPart::Unknown, Some((UNCHECKED_POLICY, 0))),
        ] {
            let (mut shard, drop) = dropping(1);
            shard.step(|state, step, effects| state.settle_drop(drop, earlier, step, effects));
            let keep = shard
                .commit()
                .pop()
                .filter(|one| one.verdict == Verdict::Keep);
            assert_eq!(keep.map(|one| (one.policy, one.probability)), expected);
            assert_eq!(shard.state.traces(), usize::from(expected.is_some()));
        }
    }

    #[test]
    fn a_former_primary_submits_nothing() {
        let (mut shard, drop) = dropping(1);
        shard.state.stop_deciding();
        shard
            .step(|state, step, effects| state.settle_drop(drop, EarlierPart::None, step, effects));
        assert_eq!(shard.effects.verdicts, []);
    }
}
