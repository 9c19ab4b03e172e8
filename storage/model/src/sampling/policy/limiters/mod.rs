//! The rate limits of a node: token buckets, adaptive rates and the budgets of tenants. The caller provides the time.
//!
//! The other files hold one kind of limiter each, or a part that several share.

mod allocation;
pub(crate) mod bucket;
mod budget;
#[cfg(test)]
mod budget_test;
pub(crate) mod contexts;
mod dynamic;
#[cfg(test)]
mod dynamic_test;
#[cfg(test)]
mod limiters_test;
mod rarity;
mod rate;
pub(crate) mod shared_bucket;
pub(crate) mod throughput;

use std::collections::BTreeMap;

use super::decide::facts::TraceFacts;
use super::decide::keys::Sources;
use super::decide::probability::in_units;
use super::set::PolicySet;
use crate::ids::{TenantId, UnixNanos};
use crate::verdict::{BUDGET_READING, CERTAIN};
use budget::Budgets;
use dynamic::Dynamic;
use shared_bucket::SharedBucket;
use throughput::Throughput;

/// One limit of a policy set. An equal limit keeps its level when the policy changes.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct LimiterSpec {
    /// The names of the policies that enclose it, as a path.
    pub(crate) name: String,
    pub(crate) kind: LimiterKind,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum LimiterKind {
    /// Tokens per second and the most tokens that accumulate.
    Bucket { per_second: u64, capacity: u64 },
    /// Traces per second.
    Throughput { per_second: u64 },
    /// Traces per second, and the keys by which rare ones are preferred.
    Dynamic { per_second: u64, sources: Sources },
}

/// The levels of a policy set's rate limits.
///
/// A node has one instance, shared by its shards: a limit in the policy file applies per node, so a cluster of five
/// nodes keeps up to five times as much. The levels are deterministic: the same calls in the same order give the same
/// levels, and time that goes backwards is ignored. They are not persisted: after a restart, buckets are full.
///
/// Invariants: there is one state per limiter of the set with this fingerprint, in its order; `tightening` is at most
/// 2^32.
#[derive(Debug, Clone)]
pub struct Limiters {
    fingerprint: u64,
    tightening: u64,
    states: Vec<(LimiterSpec, State)>,
    /// The other limiters of the set before. Open traces are decided by their own set, so two sets alternate for a while.
    retired: Vec<(LimiterSpec, State)>,
    budgets: Budgets,
}

#[derive(Debug, Clone)]
enum State {
    Bucket(SharedBucket),
    Throughput(Throughput),
    Dynamic(Dynamic),
}

impl State {
    fn new(kind: LimiterKind) -> Self {
        match kind {
            LimiterKind::Bucket {
                per_second,
                capacity,
            } => Self::Bucket(SharedBucket::new(per_second, capacity)),
            LimiterKind::Throughput { per_second } => Self::Throughput(Throughput::new(per_second)),
            LimiterKind::Dynamic {
                per_second,
                sources,
            } => Self::Dynamic(Dynamic::new(per_second, sources)),
        }
    }
}

impl Limiters {
    /// Limiters with full buckets and no traffic so far.
    #[must_use]
    pub fn new(set: &PolicySet) -> Self {
        let fresh = |spec: &LimiterSpec| (spec.clone(), State::new(spec.kind));
        Self {
            fingerprint: set.fingerprint(),
            tightening: CERTAIN,
            states: set.limiters().iter().map(fresh).collect(),
            retired: Vec::new(),
            budgets: Budgets::new(),
        }
    }

    /// Switches to another policy set: limits that occur in both keep their levels, new ones start fresh.
    pub fn adopt(&mut self, set: &PolicySet) {
        if self.fingerprint == set.fingerprint() {
            return;
        }
        let (mut last, mut retired) = (
            std::mem::take(&mut self.states),
            std::mem::take(&mut self.retired),
        );
        self.fingerprint = set.fingerprint();
        for spec in set.limiters() {
            let known = [&mut last, &mut retired].into_iter().find_map(|states| {
                let index = states.iter().position(|(known, _)| known == spec)?;
                Some(states.swap_remove(index))
            });
            self.states
                .push(known.unwrap_or_else(|| (spec.clone(), State::new(spec.kind))));
        }
        self.retired = last;
    }

    /// Scales the limits for healthy traces (those without an error) while memory or disks are short, from 1
    /// (unchanged) to 0 (nothing). Traces with an error always get the whole limit. NaN counts as 1.
    pub fn set_tightening(&mut self, factor: f64) {
        self.tightening = if factor.is_nan() {
            CERTAIN
        } else {
            in_units(factor)
        };
    }

    /// Gives the node its part of each tenant's budget: it leads `led` of `all` shards. Until then it has the whole.
    pub fn set_led_shards(&mut self, led: u16, all: u16) {
        // A node may begin to lead a shard before it is told so here.
        self.budgets.part = f64::from(led.max(1)) / f64::from(all.max(1));
    }

    /// True while the tenant's budget thins traces like this one. Such a trace must not be offered to the budget before
    /// its end: a second chance would make its recorded probability wrong.
    pub fn budget_thins(&mut self, facts: &TraceFacts<'_>, now: UnixNanos) -> bool {
        self.budgets.advance(now);
        self.budgets.thins(facts)
    }

    /// Takes `bytes` of spans from the tenant's budget that are kept in any case, as late spans and promotions are, and what is
    /// due for the trace's resources and scopes.
    pub fn charge_budget(&mut self, facts: &TraceFacts<'_>, bytes: u64, now: UnixNanos) {
        self.budgets.advance(now);
        self.budgets.charge(facts, bytes);
    }

    /// Counts a trace that a policy keeps, and pays for it if the budget has kept it too.
    pub(crate) fn count_for_budget(&mut self, facts: &TraceFacts<'_>, is_kept: bool) {
        self.budgets.count(facts, is_kept);
    }

    /// Advances the time, and switches to the given policy set if it changed.
    pub(crate) fn advance(&mut self, set: &PolicySet, now: UnixNanos) {
        self.adopt(set);
        self.budgets.advance(now);
        for (_, state) in &mut self.states {
            match state {
                State::Bucket(bucket) => bucket.advance(now),
                State::Throughput(throughput) => {
                    throughput.advance(now);
                }
                State::Dynamic(dynamic) => dynamic.advance(now),
            }
        }
    }

    /// The level that applies to this trace, which its verdict records.
    pub(crate) fn level(&mut self, limiter: u8, facts: &TraceFacts<'_>) -> u64 {
        if limiter == BUDGET_READING {
            return self.budgets.factor(facts);
        }
        let full = match self.states.get_mut(usize::from(limiter)) {
            Some((_, State::Bucket(bucket))) => bucket.thousandths(facts.tenant),
            Some((_, State::Throughput(throughput))) => throughput.probability(facts.tenant),
            Some((_, State::Dynamic(dynamic))) => dynamic.probability(facts),
            None => 0,
        };
        scale(full, self.factor(facts), CERTAIN)
    }

    /// Counts a trace that was decided with this limiter, kept or not.
    pub(crate) fn count(&mut self, limiter: u8, facts: &TraceFacts<'_>) {
        match self.states.get_mut(usize::from(limiter)) {
            Some((_, State::Bucket(bucket))) => bucket.count(facts.tenant),
            Some((_, State::Throughput(throughput))) => throughput.count(facts.tenant),
            Some((_, State::Dynamic(dynamic))) => dynamic.count(facts),
            None => {}
        }
    }

    /// Takes the cost of a kept trace, in thousandths of a token. Under pressure healthy traces pay more, so that
    /// their long-term rate matches the tightened limit.
    pub(crate) fn take(&mut self, limiter: u8, thousandths: u64, facts: &TraceFacts<'_>) {
        let factor = self.factor(facts);
        if let Some((_, State::Bucket(bucket))) = self.states.get_mut(usize::from(limiter)) {
            bucket.take(facts.tenant, scale(thousandths, CERTAIN, factor.max(1)));
        }
    }

    fn factor(&self, facts: &TraceFacts<'_>) -> u64 {
        if facts.error {
            CERTAIN
        } else {
            self.tightening
        }
    }
}

/// The state of a tenant, which `new` makes if there is none.
fn entry_of<'m, S>(
    states: &'m mut BTreeMap<TenantId, S>,
    tenant: &TenantId,
    new: impl FnOnce() -> S,
) -> &'m mut S {
    states.entry(tenant.clone()).or_insert_with(new)
}

/// `value * numerator / denominator`, saturating; the denominator is not 0.
fn scale(value: u64, numerator: u64, denominator: u64) -> u64 {
    let scaled = u128::from(value) * u128::from(numerator) / u128::from(denominator.max(1));
    u64::try_from(scaled).unwrap_or(u64::MAX)
}
