//! The time for which traces wait for their first verdict.

use spandrel_model::ids::UnixNanos;
use spandrel_model::verdict::VerdictRecord;

use super::entry::Phase;
use super::state::ShardState;

impl ShardState {
    /// The time at which the first span of a verdict's trace was received; to be called before the verdict is applied.
    /// `None` for a verdict that says nothing about the speed of decisions: a promotion, or one about late spans.
    #[must_use]
    pub fn waiting_since(&self, record: &VerdictRecord) -> Option<UnixNanos> {
        if record.trigger.follows_drop() {
            return None;
        }
        Some(self.entry(&record.tenant, record.trace_id)?.received_at)
    }

    /// The earliest time at which a span was received whose trace has no durable verdict.
    #[must_use]
    pub fn oldest_undecided(&self) -> Option<UnixNanos> {
        let undecided = self.entries().filter(|entry| match &entry.phase {
            Phase::Open | Phase::Unconfirmed(_) => true,
            Phase::Deciding(deciding) => deciding.earlier.is_none(),
            Phase::Kept(_) | Phase::LateDropped(_) => false,
        });
        undecided.map(|entry| entry.received_at).min()
    }
}

#[cfg(test)]
mod tests {
    use spandrel_model::verdict::Trigger;

    use spandrel_model::ids::TenantId;

    use crate::test_shard::{ERRORS_ONLY, SECOND, TestShard, error_span, span, trace};

    use super::*;

    fn pending(shard: &TestShard) -> Vec<(Trigger, Option<UnixNanos>)> {
        let verdicts = shard.effects.verdicts.iter();
        let since = |record| shard.state.waiting_since(record);
        verdicts.map(|one| (one.trigger, since(one))).collect()
    }

    #[test]
    fn a_trace_waits_from_its_first_span_until_its_verdict_is_durable() {
        let mut shard = TestShard::new(ERRORS_ONLY);
        let (received, batch) = (shard.now, shard.batch(1, &[span(2, 1)]));
        // A replica that has joined gets the span later.
        shard.now = received.plus(5 * SECOND);
        let lsn = shard.next_lsn;
        shard.next_lsn = lsn.next();
        shard.step(|state, step, effects| state.apply_repeated(lsn, &batch, &[0], step, effects));
        shard.send(1, &[span(1, 0)]);
        shard.wait(10);
        assert_eq!(pending(&shard), [(Trigger::Idle, Some(received))]);
        assert_eq!(shard.state.oldest_undecided(), Some(received));
        shard.commit();
        assert_eq!(shard.state.oldest_undecided(), None);
    }

    #[test]
    fn late_and_promoted_traces_have_no_delay() {
        let mut shard = TestShard::new(ERRORS_ONLY);
        shard.send(1, &[span(1, 0)]);
        shard.wait(10);
        shard.commit();
        shard.send(1, &[error_span(2, 1)]);
        shard.confirm();
        assert_eq!(shard.state.oldest_undecided(), None);
        shard.send(2, &[span(1, 0)]);
        let tenant = TenantId::default();
        shard.step(|state, step, effects| state.promote(&tenant, trace(2), step, effects));
        let expected = [(Trigger::LateSpan, None), (Trigger::Promoted, None)];
        assert_eq!(pending(&shard), expected);
    }
}
