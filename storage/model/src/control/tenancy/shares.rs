//! Divides the rate limit of a tenant among the nodes that its clients use.
//!
//! Each node reports its [`Demand`] once a second, and gets a [`Share`] from the leader. Shares follow the clients within
//! some seconds. The [`ClusterTokenBucket`] bridges this time: it holds the savings of the whole cluster, so a node can
//! spend what another one has left unused.

/// A limit on spans or bytes a second.
#[derive(Debug, Clone, Copy, PartialEq)]
pub struct RateLimit {
    /// The rate in the whole cluster; above zero.
    pub per_second: f64,
    /// Seconds of the rate that a tenant can save.
    pub burst_seconds: f64,
    /// Nodes that run.
    pub nodes: usize,
}

#[allow(clippy::cast_precision_loss)] // there are few nodes
impl RateLimit {
    /// The rate of a node without a share.
    #[must_use]
    pub fn equal_part(self) -> f64 {
        self.per_second / self.nodes.max(1) as f64
    }

    pub(super) fn burst(self) -> f64 {
        self.per_second * self.burst_seconds
    }

    /// The rate of a node with this offer, among all that have reported. Each silent node keeps its equal part. A node without
    /// offers needs none: new clients there spend savings.
    #[must_use]
    pub fn share(self, offer: f64, offers: &[f64]) -> f64 {
        let of_reporting = self.per_second.min(self.equal_part() * offers.len() as f64);
        of_reporting * (offer / offers.iter().sum::<f64>().max(f64::MIN_POSITIVE))
    }

    /// The factor for amounts that were counted under the rate `before`: a debt from a high limit would take a low one minutes.
    pub(super) fn lowered_from(self, before: f64) -> f64 {
        (self.per_second / before).min(1.0)
    }
}

/// The report of a node about one limit.
#[derive(Debug, Clone, Copy, PartialEq)]
pub struct Demand {
    /// The amount that clients offer a second, refused requests included.
    pub offered: f64,
    /// The rest of the node's share since its last report; negative if it has taken more.
    pub unused: f64,
    /// The node's estimate of the savings, for a leader that does not know them.
    pub saved: f64,
}

/// The leader's answer to a [`Demand`].
#[derive(Debug, Clone, Copy, PartialEq)]
pub struct Share {
    /// The rate of the node.
    pub per_second: f64,
    /// The savings of the tenant in the whole cluster.
    pub saved: f64,
}

/// The unused amount of a limit in the whole cluster, up to its burst; negative for a debt.
#[derive(Debug, Clone, Copy, Default, PartialEq)]
pub struct ClusterTokenBucket {
    amount: Option<f64>,
    /// The limit at the last report.
    per_second: f64,
}

/// Below this share of the burst, a node that a batch comes to must know the savings.
const LOW_SHARE: f64 = 0.9;

impl ClusterTokenBucket {
    /// Books the report of a node. `unassigned` is the amount by which all shares together have fallen short of the limit
    /// since the last report of any node; negative if they have exceeded it.
    pub fn book(&mut self, limit: RateLimit, demand: Demand, unassigned: f64) {
        let factor = limit.lowered_from(std::mem::replace(&mut self.per_second, limit.per_second));
        let saved = match self.amount {
            None => demand.saved,
            Some(saved) => saved * factor + demand.unused + unassigned,
        };
        self.amount = Some(saved.min(limit.burst()));
    }

    /// The amount.
    #[must_use]
    pub fn amount(self) -> f64 {
        self.amount.unwrap_or_default()
    }

    /// Whether nodes without clients of the tenant need a share too: without one, they begin with a full token bucket.
    #[must_use]
    pub fn is_low(self, limit: RateLimit) -> bool {
        self.amount() < limit.burst() * LOW_SHARE
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn rate(per_second: f64, nodes: usize) -> RateLimit {
        RateLimit {
            per_second,
            burst_seconds: 10.0,
            nodes,
        }
    }

    proptest! {
        #[test]
        fn shares_sum_up_to_the_limit_and_refuse_nobody_below_it(
            limit in 1.0..1e9_f64,
            offers in prop::collection::vec(0.0..1e9_f64, 1..9),
        ) {
            let whole = rate(limit, offers.len());
            let shares: Vec<f64> = offers.iter().map(|one| whole.share(*one, &offers)).collect();
            let sum: f64 = shares.iter().sum();
            prop_assert!((sum - limit).abs() <= limit * 1e-9, "{sum} of {limit}");
            let fits = offers.iter().sum::<f64>() <= limit;
            for (share, offer) in shares.iter().zip(&offers) {
                prop_assert!(!fits || share >= offer);
            }
        }
    }

    #[test]
    fn a_debt_shrinks_with_the_limit() {
        let (mut savings, demand) = (
            ClusterTokenBucket::default(),
            Demand {
                offered: 0.0,
                unused: 0.0,
                saved: -500.0,
            },
        );
        let amounts = [1_000.0, 10.0, 1_000.0].map(|limit| {
            savings.book(rate(limit, 3), demand, 0.0);
            savings.amount()
        });
        assert_eq!(amounts, [-500.0, -5.0, -5.0]);
    }
}
