//! The limiter of the policy type `dynamic`: it keeps as many traces as `throughput`, and prefers rare ones.

use std::collections::BTreeMap;

use super::allocation::Allocation;
use super::rarity::KeyCounts;
use super::throughput::Throughput;
use crate::ids::{TenantId, UnixNanos};
use crate::policy::decide::facts::TraceFacts;
use crate::policy::decide::keys::Sources;
use crate::policy::decide::probability::{fraction, from_fraction};
use crate::verdict::CERTAIN;

#[derive(Debug, Clone)]
pub(super) struct Dynamic {
    /// Divides the limit among the tenants.
    throughput: Throughput,
    counts: KeyCounts,
    tenants: BTreeMap<TenantId, Allocation>,
}

impl Dynamic {
    pub(super) fn new(per_second: u64, sources: Sources) -> Self {
        Self {
            throughput: Throughput::new(per_second),
            counts: KeyCounts::new(sources),
            tenants: BTreeMap::new(),
        }
    }

    pub(super) fn advance(&mut self, now: UnixNanos) {
        let seconds = self.throughput.advance(now);
        if seconds > 0 {
            self.counts.advance(now);
            self.tenants.retain(|_, allocation| {
                allocation.close(seconds);
                !allocation.is_idle()
            });
        }
    }

    /// The probability of keeping a trace, in 2^-32.
    pub(super) fn probability(&mut self, facts: &TraceFacts<'_>) -> u64 {
        let even = self.throughput.probability(facts.tenant);
        let allocation = self.tenants.get_mut(facts.tenant);
        let Some(allocation) = allocation.filter(|_| even < CERTAIN) else {
            return even;
        };
        let even = fraction(even);
        let target = even * self.throughput.rate(facts.tenant).per_second();
        from_fraction(allocation.probability(self.counts.rarity(facts), even, target))
    }

    /// Counts a trace, kept or not.
    pub(super) fn count(&mut self, facts: &TraceFacts<'_>) {
        self.throughput.count(facts.tenant);
        let rarity = self.counts.count(facts);
        super::entry_of(&mut self.tenants, facts.tenant, Allocation::default).add(rarity, 1);
    }
}
