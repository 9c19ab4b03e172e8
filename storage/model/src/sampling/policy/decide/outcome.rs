//! Combines the votes of the policies and the tenant's budget to a decision.

use smallvec::SmallVec;

use super::expression::{Levels, Vote};
use super::facts::{Decision, TraceFacts};
use crate::ids::UnixNanos;
use crate::policy::limiters::Limiters;
use crate::policy::set::{PolicySet, Role};
use crate::verdict::{BUDGET_READING, CERTAIN, LimiterReading, NO_POLICY, Verdict, VerdictRecord};

/// A decision with its cost.
struct Outcome {
    decision: Decision,
    /// Limiters with thousandths of a token.
    takes: SmallVec<[(u8, u64); 2]>,
    /// A policy keeps the trace, whatever the budget has said.
    is_wanted: bool,
}

impl Outcome {
    fn new(verdict: Verdict, policy: u16, probability: u64, levels: Levels<'_>) -> Self {
        Self {
            decision: Decision {
                verdict,
                policy,
                probability,
                limiters: levels.readings,
            },
            takes: levels.takes,
            is_wanted: false,
        }
    }
}

/// The level that a verdict has recorded. Without a reading, a limiter is exhausted and the budget has the factor 1.
fn recorded(readings: &[LimiterReading], limiter: u8) -> u64 {
    match readings.iter().find(|reading| reading.limiter == limiter) {
        Some(reading) => reading.level,
        None if limiter == BUDGET_READING => CERTAIN,
        None => 0,
    }
}

impl PolicySet {
    /// Decides about a trace: reads the levels of the limiters at `now` and takes the cost of the decision from them.
    pub fn decide(
        &self,
        facts: &TraceFacts<'_>,
        limiters: &mut Limiters,
        now: UnixNanos,
    ) -> Decision {
        limiters.advance(self, now);
        let outcome = self.evaluate(facts, &mut |limiter| limiters.level(limiter, facts));
        for reading in &outcome.decision.limiters {
            limiters.count(reading.limiter, facts);
        }
        for (limiter, thousandths) in &outcome.takes {
            limiters.take(*limiter, *thousandths, facts);
        }
        if outcome.is_wanted {
            limiters.count_for_budget(facts, outcome.decision.verdict == Verdict::Keep);
        }
        outcome.decision
    }

    /// Repeats a decision with the limiter levels that its verdict recorded: equal facts and readings give an equal
    /// decision. A limiter without a reading counts as exhausted.
    #[must_use]
    pub fn recompute(&self, facts: &TraceFacts<'_>, readings: &[LimiterReading]) -> Decision {
        let level = &mut |limiter| recorded(readings, limiter);
        self.evaluate(facts, level).decision
    }

    /// Decides a trace again, with the facts that its late spans have changed. The readings of the earlier verdict still
    /// hold, so that the trace gets no second chance. Only the budget gives way: to a greater probability, or to
    /// another policy for a trace with an error.
    #[must_use]
    pub fn reconsider(&self, facts: &TraceFacts<'_>, earlier: &VerdictRecord) -> Decision {
        let is_same_set = earlier.policy_version == self.version();
        let mut readings = earlier.limiters.clone();
        readings.retain(|reading| is_same_set || reading.limiter == BUDGET_READING);
        if is_same_set && recorded(&readings, BUDGET_READING) < CERTAIN {
            let mut others = readings.clone();
            others.retain(|reading| reading.limiter != BUDGET_READING);
            let unlimited = self.recompute(facts, &others);
            let before = self.recompute(&earlier.facts(), &others);
            let has_failed = facts.error && unlimited.policy != before.policy;
            if has_failed || unlimited.probability > before.probability {
                return unlimited;
            }
        }
        self.recompute(facts, &readings)
    }

    /// The policy that would have kept the trace if its rate limit had allowed it; `None` when there is none.
    #[must_use]
    pub fn limited_by(&self, facts: &TraceFacts<'_>, readings: &[LimiterReading]) -> Option<&str> {
        let mut limited = self.with_role(Role::KeepWithinLimit);
        let found = limited.find(|(_, policy)| {
            let keeps = |source: &mut dyn FnMut(u8) -> u64| {
                let vote = policy.expression.vote(facts, &mut Levels::new(source));
                vote.keep
            };
            keeps(&mut |_| u64::MAX) && !keeps(&mut |limiter| recorded(readings, limiter))
        });
        found.map(|(ordinal, _)| self.policy_name(ordinal))
    }

    fn evaluate(&self, facts: &TraceFacts<'_>, source: &mut dyn FnMut(u8) -> u64) -> Outcome {
        let mut levels = Levels::new(source);
        for (ordinal, policy) in self.with_role(Role::Drop) {
            if policy.expression.vote(facts, &mut levels).keep {
                return Outcome::new(Verdict::Drop, ordinal, 0, levels);
            }
        }
        let mut best: Option<(u16, Vote)> = None;
        let mut best_takes = SmallVec::new();
        let mut refused = 0;
        let keeps = self.with_role(Role::Keep);
        for (ordinal, policy) in keeps.chain(self.with_role(Role::KeepWithinLimit)) {
            let vote = policy.expression.vote(facts, &mut levels);
            let takes = std::mem::take(&mut levels.takes);
            if !vote.keep {
                refused = vote.probability().max(refused);
            } else if best.is_none_or(|(_, known)| vote.probability() > known.probability()) {
                best = Some((ordinal, vote));
                best_takes = takes;
            }
            if best.is_some_and(|(_, known)| known.probability() == CERTAIN) {
                break;
            }
        }
        levels.takes = best_takes;
        let Some((ordinal, vote)) = best else {
            return Outcome::new(Verdict::Drop, NO_POLICY, refused, levels);
        };
        let vote = vote.within_budget(facts, &mut levels);
        let (verdict, policy) = if vote.keep {
            (Verdict::Keep, ordinal)
        } else {
            (Verdict::Drop, NO_POLICY)
        };
        Outcome {
            is_wanted: true,
            ..Outcome::new(verdict, policy, vote.probability(), levels)
        }
    }
}
