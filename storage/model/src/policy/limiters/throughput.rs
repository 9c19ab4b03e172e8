//! The adaptive share of healthy traces: keeps all of them below a rate, and above it a share that meets the rate. Tenants
//! divide the rate, so that the burst of one does not take it from the others.

use std::collections::BTreeMap;

use super::rate::{Rate, Seconds};
use crate::ids::{TenantId, UnixNanos};
use crate::verdict::CERTAIN;

/// Estimates the rate of each tenant's traces and derives the probability of keeping the next one. The probability
/// depends only on earlier traces, never on the trace itself, so weighting with its inverse is unbiased.
///
/// A tenant below an even part of the limit keeps all traces, and the others divide the rest evenly.
///
/// In the first second of a hundredfold burst after silence, about `limit * (1 + ln 100)` traces are kept, 5.6 times the
/// limit; after that the rate settles.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Throughput {
    /// In thousandths of a trace per second.
    limit: u64,
    tenants: BTreeMap<TenantId, Tenant>,
    /// While the tenants together exceed the limit: the part of it that each may use at least. Otherwise 0.
    even_part: u64,
    /// The parts of the limit that the tenants use, all together.
    used: u64,
    /// Traces of all tenants in the current second.
    seen: u64,
    /// The number of traces in the current second at which the limit is divided again.
    divide_at: u64,
    seconds: Seconds,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
struct Tenant {
    rate: Rate,
    /// The part of the limit that it used when the limit was divided last.
    used: u64,
}

impl Throughput {
    /// A limiter that has not seen traffic, with its limit in traces per second.
    pub(crate) fn new(per_second: u64) -> Self {
        Self {
            limit: per_second.saturating_mul(1_000),
            tenants: BTreeMap::new(),
            even_part: 0,
            used: 0,
            seen: 0,
            divide_at: per_second,
            seconds: Seconds::default(),
        }
    }

    /// The probability of keeping the next trace of a tenant, in 2^-32.
    pub(crate) fn probability(&self, tenant: &TenantId) -> u64 {
        let known = self.tenants.get(tenant).copied().unwrap_or_default();
        let by_others = self.used.saturating_sub(known.used);
        let part = self.limit.saturating_sub(by_others).max(self.even_part);
        let rate = known.rate.thousandths();
        if rate <= part {
            return CERTAIN;
        }
        let probability = u128::from(part) * u128::from(CERTAIN) / u128::from(rate);
        u64::try_from(probability).unwrap_or(CERTAIN)
    }

    /// The rate of a tenant's traces.
    pub(super) fn rate(&self, tenant: &TenantId) -> Rate {
        self.tenants.get(tenant).copied().unwrap_or_default().rate
    }

    /// Adds all seconds before `now` to the averages, and returns their number.
    pub(crate) fn advance(&mut self, now: UnixNanos) -> u64 {
        let passed = self.seconds.advance(now);
        if passed > 0 {
            self.tenants.retain(|_, tenant| {
                tenant.rate.close(passed);
                tenant.rate.thousandths() > 0
            });
            self.seen = 0;
            self.divide_at = self.limit / 1_000;
            self.divide();
        }
        passed
    }

    /// Counts one more trace of a tenant.
    pub(crate) fn count(&mut self, tenant: &TenantId) {
        let tenant = super::entry_of(&mut self.tenants, tenant, Tenant::default);
        tenant.rate.add(1);
        self.seen = self.seen.saturating_add(1);
        // Many tenants may begin in the same second.
        if self.seen >= self.divide_at {
            self.divide_at = self.seen.saturating_mul(2);
            self.divide();
        }
    }

    /// Divides the limit among the tenants by their rates.
    fn divide(&mut self) {
        let tenants = self.tenants.values();
        let mut rates: Vec<u64> = tenants.map(|tenant| tenant.rate.thousandths()).collect();
        rates.sort_unstable();
        let (mut rest, mut tenants) = (self.limit, rates.len() as u64);
        self.even_part = 0;
        for rate in rates {
            let part = rest / tenants.max(1);
            if rate > part {
                // Less than a thousandth each: no tenant gets nothing.
                self.even_part = part.max(1);
                break;
            }
            rest -= rate;
            tenants -= 1;
        }
        let most = match self.even_part {
            0 => u64::MAX,
            part => part,
        };
        self.used = 0;
        for tenant in self.tenants.values_mut() {
            tenant.used = tenant.rate.thousandths().min(most);
            self.used = self.used.saturating_add(tenant.used);
        }
    }
}
