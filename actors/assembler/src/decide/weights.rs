//! The probability of a kept trace is that of the policy on all its spans so far.
//!
//! A late error brings back the traces that a sampler has dropped, each for itself. So those that the sampler has kept
//! must no longer stand for them. This takes no second verdict: every replica derives the probability from the same spans,
//! and stores it with the fragment that has them.

use spandrel_model::verdict::{CERTAIN, Verdict, VerdictRecord};

use crate::entry::Phase;
use crate::state::{ShardState, Step};

/// The probability of a promoted trace, by the policy's verdict on it. A promotion must change no estimate of a sampler.
pub(super) fn promoted_probability(verdict: &VerdictRecord) -> u64 {
    match (verdict.verdict, verdict.probability) {
        (Verdict::Keep, sampled) => sampled,
        (Verdict::Drop, 0) => CERTAIN,
        // The traces that the sampler keeps stand for it already.
        (Verdict::Drop, _) => 0,
    }
}

impl ShardState {
    /// Raises the probability of a kept entry to the one that the policy gives it now. It never falls, because a keep is final.
    pub(super) fn reweigh(&mut self, slot: u32, step: &Step<'_>) {
        let entry = self.slots[slot as usize]
            .as_ref()
            .filter(|entry| !entry.rows.is_empty());
        if entry
            .and_then(|entry| entry.verdict())
            .is_none_or(|keep| keep.probability >= CERTAIN)
        {
            return;
        }
        // It does not wait for the history, because the page may be written first.
        let is_whole = self.has_whole_facts(slot);
        let Some((entry, keep)) = self.slots[slot as usize]
            .as_ref()
            .and_then(|entry| Some((entry, entry.verdict()?)))
        else {
            return;
        };
        let (mut facts, set) = (
            self.facts(entry, step),
            step.settings.policy(entry.policy_version).set(),
        );
        if !is_whole {
            // A limit on bytes that has refused the trace must not take a part of it.
            facts.bytes = u64::MAX;
        }
        let (decision, votes) = (set.reconsider(&facts, keep), facts.bits);
        if decision.verdict == Verdict::Keep
            && decision.probability > keep.probability
            && let Some(Phase::Kept(kept)) = self.slots[slot as usize]
                .as_mut()
                .map(|entry| &mut entry.phase)
        {
            let keep = &mut kept.record;
            (keep.policy_version, keep.policy, keep.probability) =
                (set.version(), decision.policy, decision.probability);
            (keep.votes, keep.limiters) = (votes, decision.limiters);
        }
    }
}

#[cfg(test)]
mod tests {
    use spandrel_model::ids::TenantId;

    use super::*;
    use crate::test_shard::{EVERYTHING, TestShard, TestSpan, error_span, span, trace};

    const POLICY: &str = "
policies:
  - {name: errors, type: status_code, status_codes: [ERROR]}
  - {name: slow, type: latency, threshold_ms: 5000}
  - {name: half, type: probabilistic, sampling_percentage: 50}
";

    /// Decides 32 healthy traces. Returns the shard, and the number of those that are kept.
    fn sampled() -> (TestShard, usize) {
        let mut shard = TestShard::new(POLICY);
        for number in 1..=32 {
            shard.send(number, &[span(1, 0)]);
        }
        shard.wait(15);
        shard.commit();
        let kept = shard.state.traces();
        assert!((8..=24).contains(&kept));
        (shard, kept)
    }

    /// Writes the pages, and returns the probabilities of their traces in ascending order.
    fn stored(shard: &mut TestShard) -> Vec<u64> {
        let kept = shard
            .state
            .collect_kept(shard.now, EVERYTHING, &|_| "".into());
        shard
            .state
            .paged(&Vec::from_iter(kept.iter().map(|one| one.paged())));
        let mut probabilities = Vec::from_iter(kept.iter().map(|one| one.record.probability));
        probabilities.sort_unstable();
        probabilities
    }

    #[test]
    fn a_late_span_gives_sampled_traces_the_probability_of_those_that_it_brings_back() {
        let slow = TestSpan {
            start_ms: 7_000,
            ..span(2, 1)
        };
        for (late, raises) in [(error_span(2, 1), true), (slow, true), (span(2, 1), false)] {
            for is_paged in [false, true] {
                let (mut shard, kept) = sampled();
                if is_paged {
                    assert_eq!(stored(&mut shard), vec![CERTAIN / 2; kept]);
                }
                for number in 1..=32 {
                    shard.send(number, std::slice::from_ref(&late));
                }
                shard.confirm();
                shard.commit();
                let expected = if raises {
                    vec![CERTAIN; 32]
                } else {
                    vec![CERTAIN / 2; kept]
                };
                assert_eq!(stored(&mut shard), expected);
            }
        }
    }

    #[test]
    fn a_promotion_changes_no_weight_of_a_sampler_until_the_trace_fails() {
        let (mut shard, kept) = sampled();
        for number in 1..=32 {
            let verdict = shard.journaled.verdicts[&trace(number)].clone();
            shard.step(|state, step, effects| state.promote_dropped(verdict, step, effects));
        }
        shard.commit();
        let expected = [vec![0; 32 - kept], vec![CERTAIN / 2; kept]].concat();
        assert_eq!(stored(&mut shard), expected);
        let mut open = TestShard::new(POLICY);
        for number in 1..=32 {
            open.send(number, &[span(1, 0)]);
            open.step(|state, step, effects| {
                state.promote(&TenantId::default(), trace(number), step, effects)
            });
        }
        open.commit();
        assert_eq!(stored(&mut open), expected);
        for number in 1..=32 {
            shard.send(number, &[error_span(2, 1)]);
        }
        shard.confirm();
        assert_eq!(stored(&mut shard), [CERTAIN; 32]);
    }
}
