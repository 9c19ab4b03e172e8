//! The use of one tenant on this node.

use std::collections::HashMap;
use std::time::Duration;

use metrics::{Counter, counter, gauge};
use spandrel_model::batch::SpanBatch;
use spandrel_model::tenancy::{
    Demand, EffectiveLimits, Limit, NodeTokenBucket, RateLimit, RecentRate, Share,
};

use super::losses::LossReason;
use super::{NodeRates, OTHER_TENANTS, OverLimit};
use crate::limits::{
    ACTIVE_SPANS_PER_SECOND, LEAST_NODE_RATE, MAX_ALL_COUNTED_SERVICES, MAX_COUNTED_NAME_BYTES,
    MAX_COUNTED_SERVICES, SHARE_LEASE_MS,
};

pub(super) struct TenantUse {
    pub(super) metrics: TenantMetrics,
    /// Offered spans and bytes, refused ones included.
    pub(super) spans: RecentRate,
    pub(super) bytes: RecentRate,
    pub(super) last_offer: Duration,
    /// Spans and bytes of a usual request; 0 before the first one.
    usual: (f64, f64),
    token_buckets: HashMap<Limit, NodeTokenBucket>,
    services: HashMap<String, RecentRate>,
}

/// The counters of a tenant. Kept, because looking them up costs more than counting.
pub(super) struct TenantMetrics {
    label: String,
    pub(super) accepted: Counter,
    limit: Counter,
    full: Counter,
    failed: Counter,
    rejected: Counter,
    sampled: Counter,
    pub(super) errors_stored: Counter,
    pub(super) errors_refused: Counter,
}

impl TenantMetrics {
    fn new(label: &str) -> Self {
        let counter = |outcome: &'static str| counter!("spandrel_tenant_spans_total", "tenant" => label.to_owned(), "outcome" => outcome);
        let errors = |outcome: &'static str| counter!("spandrel_error_reserve_spans_total", "tenant" => label.to_owned(), "outcome" => outcome);
        Self {
            label: label.to_owned(),
            accepted: counter("accepted"),
            limit: counter("limit"),
            full: counter("full"),
            failed: counter("failed"),
            rejected: counter("rejected"),
            sampled: counter("sampled"),
            errors_stored: errors("stored"),
            errors_refused: errors("refused"),
        }
    }

    pub(super) fn lost(&self, reason: &LossReason) -> Option<&Counter> {
        Some(match reason {
            LossReason::Limit(_) => &self.limit,
            LossReason::Full(_) => &self.full,
            LossReason::Failed(_) => &self.failed,
            LossReason::Rejected(_) => &self.rejected,
            LossReason::Policy(_) => &self.sampled,
            LossReason::FailedTraces(_) => return None,
        })
    }
}

#[allow(clippy::cast_precision_loss)] // estimates
impl TenantUse {
    pub(super) fn new(label: &str) -> Self {
        Self {
            metrics: TenantMetrics::new(label),
            spans: RecentRate::default(),
            bytes: RecentRate::default(),
            last_offer: Duration::ZERO,
            usual: (0.0, 0.0),
            token_buckets: HashMap::new(),
            services: HashMap::new(),
        }
    }

    pub(super) fn offer(&mut self, spans: usize, bytes: u64, now: Duration) {
        let (spans, bytes) = (spans as f64, bytes as f64);
        self.spans.add(spans, now);
        self.bytes.add(bytes, now);
        self.last_offer = now;
        let average = |usual: f64, value: f64| {
            if usual > 0.0 {
                usual * 0.9 + value * 0.1
            } else {
                value
            }
        };
        self.usual = (average(self.usual.0, spans), average(self.usual.1, bytes));
    }

    fn offered(&self, limit: Limit, now: Duration) -> f64 {
        match limit {
            Limit::SpansPerSecond => self.spans.per_second(now),
            _ => self.bytes.per_second(now),
        }
    }

    fn token_bucket(
        &mut self,
        limit: Limit,
        rate: RateLimit,
        now: Duration,
    ) -> &mut NodeTokenBucket {
        let token_bucket = self.token_buckets.entry(limit);
        token_bucket.or_insert_with(|| NodeTokenBucket::full(rate, now))
    }

    /// The next report about a limit; `None` if the tenant has sent nothing to this node for about a minute.
    pub(super) fn demand(
        &mut self,
        limit: Limit,
        rate: RateLimit,
        now: Duration,
    ) -> Option<Demand> {
        let offered = self.offered(limit, now);
        let demand = self
            .token_bucket(limit, rate, now)
            .report(rate, offered, now);
        self.has_sent_lately(now).then_some(demand)
    }

    fn has_sent_lately(&self, now: Duration) -> bool {
        self.bytes.per_second(now) >= 1.0
    }

    pub(super) fn is_report_due(
        &mut self,
        limits: &EffectiveLimits,
        nodes: usize,
        now: Duration,
    ) -> bool {
        self.has_sent_lately(now)
            && self.token_buckets.iter_mut().any(|(limit, token_bucket)| {
                let rate = limits.rate(*limit, nodes);
                rate.is_some_and(|rate| token_bucket.is_report_due(rate, now))
            })
    }

    /// Uses the leader's answer.
    pub(super) fn adopt(&mut self, limit: Limit, rate: RateLimit, share: Share, now: Duration) {
        self.last_offer = now;
        let lease = Duration::from_millis(SHARE_LEASE_MS);
        self.token_bucket(limit, rate, now)
            .adopt(rate, share, lease, now);
    }

    pub(super) fn node_rates(
        &mut self,
        limits: &EffectiveLimits,
        nodes: usize,
        now: Duration,
    ) -> NodeRates {
        let [spans_per_second, bytes_per_second] = Limit::RATES.map(|limit| {
            limits.rate(limit, nodes).map_or(f64::INFINITY, |rate| {
                let share = self.token_bucket(limit, rate, now).rate(rate);
                share.max(rate.equal_part() * LEAST_NODE_RATE)
            })
        });
        NodeRates {
            spans_per_second,
            bytes_per_second,
        }
    }

    /// Whether a request was read, by which the size of unread ones can be estimated.
    pub(super) fn knows_size(&self) -> bool {
        self.usual.0 > 0.0
    }

    /// Counts an offer whose size is not known.
    pub(super) fn refuse_unread(&mut self, now: Duration) {
        self.spans.add(self.usual.0, now);
        self.bytes.add(self.usual.1, now);
        self.last_offer = now;
    }

    /// The spans of a usual request by service, as far as services are counted.
    #[allow(clippy::cast_possible_truncation, clippy::cast_sign_loss)]
    pub(super) fn usual_spans(&self, now: Duration) -> Vec<(String, u64)> {
        let rates = self.services.iter();
        let rates = rates.map(|(name, recent)| (name, recent.per_second(now)));
        let all: f64 = rates.clone().map(|(_, rate)| rate).sum();
        if all <= 0.0 {
            return vec![(String::new(), self.usual.0.max(1.0).round() as u64)];
        }
        let parts = rates.map(|(name, rate)| {
            let spans = self.usual.0 * rate / all;
            (name.clone(), spans.round() as u64)
        });
        parts.collect()
    }

    /// Refuses a request if a token bucket is empty.
    pub(super) fn check(
        &mut self,
        limits: &EffectiveLimits,
        nodes: usize,
        now: Duration,
    ) -> Result<(), OverLimit> {
        for limit in Limit::RATES {
            let Some(rate) = limits.rate(limit, nodes) else {
                continue;
            };
            if let Some(wait) = self.token_bucket(limit, rate, now).wait(rate, now) {
                return Err(OverLimit {
                    limit,
                    wait,
                    largest: self.largest_service(now),
                });
            }
        }
        Ok(())
    }

    /// Takes an accepted request from the token buckets.
    pub(super) fn lower(&mut self, spans: usize, bytes: u64) {
        for (limit, amount) in Limit::RATES.into_iter().zip([spans as f64, bytes as f64]) {
            if let Some(token_bucket) = self.token_buckets.get_mut(&limit) {
                token_bucket.lower(amount);
            }
        }
    }

    /// `all` is the number of services that are counted for all tenants.
    pub(super) fn count_services(&mut self, batch: &SpanBatch, all: &mut usize, now: Duration) {
        for (name, count) in batch.count_by_service(|_| true) {
            let name = &name[..name.floor_char_boundary(MAX_COUNTED_NAME_BYTES)];
            let count = count as f64;
            if let Some(recent) = self.services.get_mut(name) {
                recent.add(count, now);
            } else if self.services.len() < MAX_COUNTED_SERVICES && *all < MAX_ALL_COUNTED_SERVICES
            {
                *all += 1;
                let mut recent = RecentRate::default();
                recent.add(count, now);
                self.services.insert(name.to_owned(), recent);
            }
        }
    }

    /// Forgets the services that have sent nothing for about a minute. Returns the number of the others.
    pub(super) fn forget_idle_services(&mut self, now: Duration) -> usize {
        self.services
            .retain(|_, recent| recent.per_second(now) >= ACTIVE_SPANS_PER_SECOND);
        self.services.shrink_to_fit();
        self.services.len()
    }

    #[allow(clippy::cast_possible_truncation, clippy::cast_sign_loss)] // a percentage
    fn largest_service(&self, now: Duration) -> Option<(String, u32)> {
        let rates = self.services.iter();
        let rates = rates.map(|(name, recent)| (recent.per_second(now), name));
        let all: f64 = rates.clone().map(|(rate, _)| rate).sum();
        let (rate, name) = rates.max_by(|one, other| one.0.total_cmp(&other.0))?;
        Some((
            name.clone(),
            (rate * 100.0 / all.max(f64::MIN_POSITIVE)) as u32,
        ))
    }

    /// Reports which part of the limits is used; 0 once a limit is lifted.
    pub(super) fn report(&mut self, limits: &EffectiveLimits, now: Duration) {
        for limit in Limit::RATES {
            let used = match limits.value(limit) {
                Some(whole) => self.offered(limit, now) / whole as f64,
                None if self.token_buckets.remove(&limit).is_some() => 0.0,
                None => continue,
            };
            // Parts of different limits have no sum.
            if self.metrics.label != OTHER_TENANTS {
                gauge!("spandrel_tenant_limit_used_ratio", "tenant" => self.metrics.label.clone(), "limit" => limit.name())
                    .set(used);
            }
        }
    }
}
