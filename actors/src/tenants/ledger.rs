//! The leader's account of the rate limits: the offers of each node, and the savings of each tenant. It is not replicated;
//! a new leader learns it from the next reports.

use std::collections::{BTreeMap, HashMap};
use std::time::Duration;

use spandrel_model::ids::NodeId;
use spandrel_model::tenancy::{ClusterTokenBucket, Demand, RateLimit, Share, TenantLimits};
use spandrel_runtime::limits::{MAX_SHARED_LIMITS, SHARE_LEASE_MS};
use spandrel_runtime::quotas::RateKey;
use tokio::time::Instant;

#[derive(Default)]
pub(super) struct Ledger {
    reports: BTreeMap<NodeId, LastReport>,
    savings: BTreeMap<RateKey, Savings>,
}

struct Savings {
    token_bucket: ClusterTokenBucket,
    booked_at: Instant,
}

struct LastReport {
    at: Instant,
    offers: HashMap<RateKey, f64>,
    /// The fraction of each limit that the node got in answer.
    fractions: HashMap<RateKey, f64>,
}

impl Ledger {
    /// Books the report of one of the `nodes` that run, and returns its shares.
    pub(super) fn answer(
        &mut self,
        node: NodeId,
        demands: Vec<(RateKey, Demand)>,
        limits: &TenantLimits,
        nodes: usize,
        now: Instant,
    ) -> Vec<(RateKey, Share)> {
        self.forget_silent(now);
        let rate = |(tenant, limit): &RateKey| limits.of(tenant).rate(*limit, nodes);
        for (key, demand) in &demands {
            if let Some(rate) = rate(key) {
                self.book(key, rate, *demand, now);
            }
        }
        let offers = demands
            .iter()
            .map(|(key, demand)| (key.clone(), demand.offered));
        let report = LastReport {
            at: now,
            offers: offers.collect(),
            fractions: HashMap::new(),
        };
        self.reports.insert(node, report);
        let asked = demands.iter().map(|(key, _)| key);
        let low = self.savings.iter().filter(|(key, savings)| {
            let is_asked = self.reports[&node].offers.contains_key(key);
            !is_asked && rate(key).is_some_and(|rate| savings.token_bucket.is_low(rate))
        });
        let place = self.reports.range(..node).count();
        let shares = asked.chain(low.map(|(key, _)| key)).filter_map(|key| {
            let offers = self.offers(key);
            let share = Share {
                per_second: rate(key)?.share(*offers.get(place)?, &offers),
                saved: self.savings.get(key)?.token_bucket.amount(),
            };
            Some((key.clone(), share))
        });
        let shares: Vec<(RateKey, Share)> = shares.take(MAX_SHARED_LIMITS).collect();
        let fractions = shares.iter().filter_map(|(key, share)| {
            Some((key.clone(), share.per_second / rate(key)?.per_second))
        });
        if let Some(report) = self.reports.get_mut(&node) {
            report.fractions = fractions.collect();
        }
        shares
    }

    /// Books a demand. Nodes get their shares at different times, so while offers change, the shares do not add up to the
    /// limit: after a batch to three nodes they lack about 5 %. The savings make up for that.
    #[allow(clippy::cast_precision_loss)] // there are few nodes
    fn book(&mut self, key: &RateKey, rate: RateLimit, demand: Demand, now: Instant) {
        let reports = self.reports.values();
        let assigned: f64 = reports.filter_map(|report| report.fractions.get(key)).sum();
        let reporting = (self.reports.len() as f64 / rate.nodes.max(1) as f64).min(1.0);
        let savings = self.savings.entry(key.clone()).or_insert(Savings {
            token_bucket: ClusterTokenBucket::default(),
            booked_at: now,
        });
        let passed = now.duration_since(std::mem::replace(&mut savings.booked_at, now));
        let unassigned = (reporting - assigned) * rate.per_second * passed.as_secs_f64();
        savings.token_bucket.book(rate, demand, unassigned);
    }

    /// Forgets nodes whose shares have ended, and limits that no other node reports.
    fn forget_silent(&mut self, now: Instant) {
        let lease = Duration::from_millis(SHARE_LEASE_MS);
        let Self { reports, savings } = self;
        reports.retain(|_, report| now.duration_since(report.at) < lease);
        savings.retain(|key, _| reports.values().any(|one| one.offers.contains_key(key)));
    }

    /// The offers of the nodes that have reported, in their order.
    fn offers(&self, key: &RateKey) -> Vec<f64> {
        let offers = self.reports.values().map(|report| report.offers.get(key));
        offers.map(|offer| offer.copied().unwrap_or(0.0)).collect()
    }
}

#[cfg(test)]
mod tests {
    use spandrel_model::ids::TenantId;
    use spandrel_model::tenancy::{Limit, OwnLimits};

    use super::*;

    #[test]
    fn shares_follow_the_clients_and_silent_nodes_keep_theirs() {
        let mut own = OwnLimits::default();
        own.set("spans_per_second", "300").unwrap();
        let shop: TenantId = "shop".parse().unwrap();
        let limits = TenantLimits::new(&BTreeMap::new(), [(shop.clone(), own)], 3_600);
        let (mut ledger, start) = (Ledger::default(), Instant::now());
        let mut ask = |node, offered, unused, at_ms| {
            let demand = Demand {
                offered,
                unused,
                saved: 2_000.0,
            };
            let demands = vec![((shop.clone(), Limit::SpansPerSecond), demand)];
            let now = start + Duration::from_millis(at_ms);
            ledger.answer(NodeId(node), demands, &limits, 3, now)[0].1
        };
        // The others may use their equal parts until they have reported.
        assert_eq!(ask(1, 250.0, 0.0, 0).per_second, 100.0);
        assert_eq!(ask(2, 0.0, 100.0, 0).saved, 2_100.0);
        assert_eq!(ask(3, 0.0, -400.0, 0).saved, 1_700.0);
        assert!(ask(1, 250.0, 0.0, 0).per_second >= 250.0);
        assert_eq!(ask(2, 250.0, 0.0, 0).per_second, 150.0);
        // Two nodes are silent for longer than a share is valid.
        assert_eq!(ask(1, 250.0, 0.0, SHARE_LEASE_MS).per_second, 100.0);
    }
}
