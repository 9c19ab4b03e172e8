//! The adaptive share of healthy traces: keeps all of them below a rate, and above it a share that meets the rate. Tenants
//! divide the rate, so that the burst of one does not take it from the others.

#![allow(clippy::cast_precision_loss)] // traces and seconds in estimates

use std::collections::BTreeMap;

use super::rate::{Rate, Seconds};
use crate::ids::{TenantId, UnixNanos};
use crate::limits::BATCH_SECONDS;
use crate::policy::decide::probability::{fraction, from_fraction};
use crate::verdict::CERTAIN;

const BATCH: f64 = BATCH_SECONDS as f64;
/// A tenant is forgotten when its long rate is below this many traces a second: two minutes after a single trace.
const FORGOTTEN_BELOW: f64 = 0.001;

/// Derives the probability of keeping the next trace of a tenant. The probability depends only on earlier traces, never on
/// the trace itself, so weighting with its inverse is unbiased.
///
/// The limiter saves what traces leave unused, up to [`BATCH_SECONDS`] of the limit, and keeps everything until these
/// savings are spent. So traffic below the limit loses nothing, whether it comes evenly or in batches. From then on it
/// thins, until the savings are full again: a tenant below an even part of the limit keeps all traces, and the others
/// divide the rest evenly.
///
/// Invariant: while `is_thinning` is false, `savings` is above 0.
#[derive(Debug, Clone, PartialEq)]
pub(crate) struct Throughput {
    /// Traces a second.
    limit: f64,
    /// The traces that the limit has allowed, less the probabilities of all traces. Negative for a debt.
    savings: f64,
    is_thinning: bool,
    tenants: BTreeMap<TenantId, Tenant>,
    /// While the tenants together exceed the limit: the part of it that each may use at least. Otherwise 0.
    even_part: f64,
    /// The parts of the limit that the tenants use, all together.
    used: f64,
    /// Traces of all tenants in the current second.
    seen: f64,
    /// The number of traces in the current second at which the limit is divided again.
    divide_at: f64,
    seconds: Seconds,
}

#[derive(Debug, Clone, Copy, PartialEq, Default)]
struct Tenant {
    /// Follows a change within seconds, and so takes each batch for a burst.
    rate: Rate,
    /// The moving average over [`BATCH_SECONDS`], up to the limit. It reserves the tenant's part between two batches.
    long_rate: f64,
    /// Its traces, less an outflow of `max(part, backlog / BATCH_SECONDS)` a second. Probabilities of `part / outflow` add
    /// up to `part` a second however the traces are batched, and change little within a batch.
    backlog: f64,
    /// The part of the limit that it used when the limit was divided last.
    used: f64,
}

impl Tenant {
    fn demand(&self) -> f64 {
        self.rate.per_second().max(self.long_rate)
    }

    /// Ends the current second, and the empty ones that have followed it.
    fn close(&mut self, seconds: u64, part: f64) {
        self.rate.close(seconds);
        for _ in 0..seconds.min(8 * BATCH_SECONDS) {
            self.long_rate -= self.long_rate / BATCH;
            self.backlog = (self.backlog - part.max(self.backlog / BATCH)).max(0.0);
        }
    }
}

impl Throughput {
    /// A limiter that has not seen traffic, with its limit in traces per second.
    pub(crate) fn new(per_second: u64) -> Self {
        let limit = per_second as f64;
        Self {
            limit,
            savings: limit * BATCH,
            is_thinning: false,
            tenants: BTreeMap::new(),
            even_part: 0.0,
            used: 0.0,
            seen: 0.0,
            divide_at: limit,
            seconds: Seconds::default(),
        }
    }

    /// The probability of keeping the next trace of a tenant, in 2^-32.
    pub(crate) fn probability(&self, tenant: &TenantId) -> u64 {
        let Some(tenant) = self.tenants.get(tenant).filter(|_| self.is_thinning) else {
            return CERTAIN;
        };
        let part = (self.limit - self.used + tenant.used).max(self.even_part);
        let (quick, slow) = (tenant.rate.per_second(), tenant.backlog / BATCH);
        // The backlog notices a flood late, so above the tenant's part it counts only while savings pay for that.
        let rate = if slow <= part || self.savings > 0.0 {
            quick.min(slow)
        } else {
            quick
        };
        if rate <= part {
            return CERTAIN;
        }
        from_fraction(part / rate)
    }

    /// The rate of a tenant's traces.
    pub(super) fn rate(&self, tenant: &TenantId) -> Rate {
        self.tenants.get(tenant).copied().unwrap_or_default().rate
    }

    /// Adds all seconds before `now` to the averages and the savings, and returns their number.
    pub(crate) fn advance(&mut self, now: UnixNanos) -> u64 {
        let passed = self.seconds.advance(now);
        if passed == 0 {
            return 0;
        }
        let most = self.limit * BATCH;
        self.savings = (self.savings + self.limit * passed as f64).min(most);
        let is_full = self.savings >= most;
        self.is_thinning &= !is_full;
        self.tenants.retain(|_, tenant| {
            let part = (self.limit - self.used + tenant.used).max(self.even_part);
            tenant.close(passed, part);
            if is_full {
                tenant.backlog = 0.0;
            }
            tenant.demand() >= FORGOTTEN_BELOW
        });
        self.seen = 0.0;
        self.divide_at = self.limit;
        self.divide();
        passed
    }

    /// Counts one more trace of a tenant.
    pub(crate) fn count(&mut self, tenant: &TenantId) {
        self.savings = (self.savings - fraction(self.probability(tenant))).max(-self.limit * BATCH);
        self.is_thinning |= self.savings <= 0.0;
        let tenant = super::entry_of(&mut self.tenants, tenant, Tenant::default);
        tenant.rate.add(1);
        tenant.long_rate = (tenant.long_rate + 1.0 / BATCH).min(self.limit);
        tenant.backlog += 1.0;
        self.seen += 1.0;
        // Many tenants may begin in the same second.
        if self.seen >= self.divide_at {
            self.divide_at = self.seen * 2.0;
            self.divide();
        }
    }

    /// Divides the limit among the tenants by their demands.
    fn divide(&mut self) {
        let mut demands: Vec<f64> = self.tenants.values().map(Tenant::demand).collect();
        demands.sort_unstable_by(f64::total_cmp);
        let (mut rest, mut most) = (self.limit, f64::INFINITY);
        self.even_part = 0.0;
        for (served, demand) in demands.iter().enumerate() {
            let part = rest / (demands.len() - served) as f64;
            if *demand > part {
                (self.even_part, most) = (part, part);
                break;
            }
            rest -= demand;
        }
        self.used = 0.0;
        for tenant in self.tenants.values_mut() {
            tenant.used = tenant.demand().min(most);
            self.used += tenant.used;
        }
    }
}
