//! Divides the rate limit of a tenant among the nodes that its clients use.
//!
//! Each node reports its [`Demand`] once a second, and gets a [`Share`] from the leader. Shares follow the clients within
//! some seconds. The [`Savings`] bridge this time: they are one token bucket for the whole cluster, so a node can spend
//! what another one has left unused.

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
    pub(super) fn equal_part(self) -> f64 {
        self.per_second / self.nodes.max(1) as f64
    }

    pub(super) fn burst(self) -> f64 {
        self.per_second * self.burst_seconds
    }

    /// The rates of the nodes that have reported these offers. Each silent node keeps its equal part.
    #[must_use]
    pub fn divide(self, offers: &[f64]) -> Vec<f64> {
        let of_reporting = self.equal_part() * offers.len() as f64;
        divide(of_reporting.min(self.per_second), offers)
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
pub struct Savings(Option<f64>);

/// A tenant that offers this multiple of its limit saves only by accident, while shares follow its clients.
const FLOOD: f64 = 2.0;
/// Seconds of its limit that such a tenant can save: spent at once, they are 3 % of ten seconds.
const FLOOD_SAVINGS_SECONDS: f64 = 0.3;

impl Savings {
    /// Books the report of a node. `offered` is the sum over all nodes.
    pub fn book(&mut self, limit: RateLimit, demand: Demand, offered: f64) {
        let little = limit.per_second * FLOOD_SAVINGS_SECONDS;
        let is_flood = offered > FLOOD * limit.per_second;
        let saved = match self.0 {
            None => demand.saved,
            Some(saved) if is_flood && saved <= little => (saved + demand.unused).min(little),
            Some(saved) => saved + demand.unused,
        };
        self.0 = Some(saved.min(limit.burst()));
    }

    /// The amount.
    #[must_use]
    pub fn amount(self) -> f64 {
        self.0.unwrap_or_default()
    }

    /// Whether nodes without clients of the tenant need a share too: without one, they begin with a full level.
    #[must_use]
    pub fn are_low(self, limit: RateLimit) -> bool {
        self.amount() < limit.burst() / 2.0
    }
}

/// The part of a limit that all nodes together get evenly, however little they were offered: the first request of a
/// client at another node finds some of the limit there.
const EVEN_PART: f64 = 0.05;

/// Divides `limit` among nodes by what each was offered a second. The shares sum up to the limit. While all offers
/// together fit into it, each node gets at least what it was offered.
#[allow(clippy::cast_precision_loss)] // there are few nodes
fn divide(limit: f64, offers: &[f64]) -> Vec<f64> {
    if offers.is_empty() {
        return Vec::new();
    }
    let nodes = offers.len() as f64;
    let offered: f64 = offers.iter().sum();
    if offered <= limit {
        // Half of the rest waits for new clients of any node, half for more from those that are there.
        let rest = (limit - offered) / 2.0;
        let left = |offer: f64| match offered > 0.0 {
            true => rest / nodes + rest * (offer / offered),
            false => 2.0 * rest / nodes,
        };
        return offers.iter().map(|offer| offer + left(*offer)).collect();
    }
    let even = limit * EVEN_PART / nodes;
    let rest = limit * (1.0 - EVEN_PART);
    let by_offer = offers.iter().map(|offer| even + rest * offer / offered);
    by_offer.collect()
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn shares_sum_up_to_the_limit_and_refuse_nobody_below_it(
            limit in 1.0..1e9_f64,
            offers in prop::collection::vec(0.0..1e9_f64, 1..9),
        ) {
            let shares = divide(limit, &offers);
            let sum: f64 = shares.iter().sum();
            prop_assert!((sum - limit).abs() <= limit * 1e-9, "{sum} of {limit}");
            let fits = offers.iter().sum::<f64>() <= limit;
            for (share, offer) in shares.iter().zip(&offers) {
                prop_assert!(*share > 0.0);
                prop_assert!(!fits || share >= offer);
            }
        }
    }

    #[test]
    fn a_limit_follows_the_clients() {
        assert_eq!(divide(100.0, &[90.0, 0.0]), [97.5, 2.5]);
        assert_eq!(divide(100.0, &[900.0, 100.0]), [88.0, 12.0]);
        assert!(divide(100.0, &[]).is_empty());
    }
}
