//! A rate limit on one node: its level rises by the node's share of the limit, and requests lower it.

use std::time::Duration;

use super::shares::{Demand, RateLimit, Share};

/// The share of the savings, or of a second of the limit if that is more, by which nodes change them unreported.
const UNREPORTED_SHARE: f64 = 0.2;

/// A token bucket in units of its limit. A request passes while its level is above zero, and may lower it below: a
/// request larger than the burst is late, not impossible.
///
/// The level stands for all savings of the tenant, because a whole batch may come to any node. What several nodes spend
/// before they hear of each other becomes a debt, which [early reports](Self::is_report_due) keep small.
#[derive(Debug, Clone, Copy, PartialEq)]
pub struct NodeTokenBucket {
    level: f64,
    /// The rise since the last report, less the requests that passed.
    unused: f64,
    /// The excess in the last report until it is answered: the next one repeats it.
    unconfirmed: f64,
    /// The limit at the last rise.
    per_second: f64,
    /// The rate that the leader has given to this node, and until when.
    share: Option<(f64, Duration)>,
    /// Time of the last rise, on the caller's clock.
    at: Duration,
}

impl NodeTokenBucket {
    /// A full token bucket.
    #[must_use]
    pub fn full(limit: RateLimit, now: Duration) -> Self {
        Self {
            level: limit.burst(),
            unused: 0.0,
            unconfirmed: 0.0,
            per_second: limit.per_second,
            share: None,
            at: now,
        }
    }

    /// The time until a request may pass; `None` if it may now.
    pub fn wait(&mut self, limit: RateLimit, now: Duration) -> Option<Duration> {
        self.rise(limit, now);
        if self.level > 0.0 {
            return None;
        }
        // Not by the share itself: a small one grows as soon as the leader hears of these requests.
        let seconds = -self.level / f64::midpoint(self.rate(limit), limit.equal_part());
        Some(Duration::try_from_secs_f64(seconds).unwrap_or(Duration::MAX))
    }

    /// Lowers the level by a request that passes.
    pub fn lower(&mut self, amount: f64) {
        self.level -= amount;
        self.unused -= amount;
    }

    /// Whether the use of this node has changed the savings so much that the other nodes should hear of it at once.
    #[allow(clippy::cast_precision_loss)] // there are few nodes
    pub fn is_report_due(&mut self, limit: RateLimit, now: Duration) -> bool {
        self.rise(limit, now);
        let scale = limit.per_second.max(self.level / limit.nodes.max(1) as f64);
        self.unused.abs() > scale * UNREPORTED_SHARE
    }

    /// The next report to the leader, of a node that is `offered` so much a second.
    pub fn report(&mut self, limit: RateLimit, offered: f64, now: Duration) -> Demand {
        self.rise(limit, now);
        let unused = std::mem::take(&mut self.unused) + self.unconfirmed;
        self.unconfirmed = unused.min(0.0);
        Demand {
            offered,
            unused,
            saved: self.level,
        }
    }

    /// Uses the leader's answer to the last report for a `lease`.
    pub fn adopt(&mut self, limit: RateLimit, share: Share, lease: Duration, now: Duration) {
        self.rise(limit, now);
        self.unconfirmed = 0.0;
        self.share = Some((share.per_second, now + lease));
        let part = if share.saved > 0.0 {
            1.0
        } else {
            // All nodes have paid off their part of a debt at the same time.
            self.rate(limit) / limit.per_second
        };
        self.level = share.saved * part + self.unused;
    }

    fn rise(&mut self, limit: RateLimit, now: Duration) {
        let factor = limit.lowered_from(std::mem::replace(&mut self.per_second, limit.per_second));
        for amount in [&mut self.level, &mut self.unused, &mut self.unconfirmed] {
            *amount *= factor;
        }
        // Another thread may have noted a later time since `now` was read.
        let passed = now.saturating_sub(self.at);
        self.at += passed;
        self.share = self.share.filter(|(_, until)| self.at < *until);
        let risen = self.rate(limit) * passed.as_secs_f64();
        self.unused += risen;
        self.level = (self.level + risen).min(limit.burst());
    }

    /// The rate of this node: its share while it has one, else an equal part.
    #[must_use]
    pub fn rate(&self, limit: RateLimit) -> f64 {
        let share = self.share.map(|(rate, _)| rate.min(limit.per_second));
        share.unwrap_or(limit.equal_part())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const LIMIT: RateLimit = RateLimit {
        per_second: 10.0,
        burst_seconds: 1.0,
        nodes: 1,
    };

    fn at(seconds: u64) -> Duration {
        Duration::from_secs(seconds)
    }

    #[test]
    fn a_request_larger_than_the_burst_is_late() {
        let mut bucket = NodeTokenBucket::full(LIMIT, at(0));
        assert_eq!(bucket.wait(LIMIT, at(0)), None);
        bucket.lower(110.0);
        assert_eq!(bucket.wait(LIMIT, at(0)), Some(at(10)));
        assert_eq!(bucket.wait(LIMIT, at(9)), Some(at(1)));
        assert_eq!(bucket.wait(LIMIT, at(11)), None);
    }

    #[test]
    fn an_excess_is_reported_until_the_leader_answers_and_shrinks_with_the_limit() {
        let high = RateLimit {
            per_second: 1_000.0,
            ..LIMIT
        };
        let mut bucket = NodeTokenBucket::full(high, at(0));
        bucket.lower(3_000.0);
        assert_eq!(bucket.report(high, 1.0, at(0)).unused, -3_000.0);
        assert_eq!(bucket.wait(LIMIT, at(0)), Some(at(2)));
        assert_eq!(bucket.report(LIMIT, 1.0, at(1)).unused, -20.0);
        bucket.adopt(
            LIMIT,
            Share {
                per_second: 10.0,
                saved: -10.0,
            },
            at(3),
            at(1),
        );
        assert_eq!(bucket.report(LIMIT, 1.0, at(1)).unused, 0.0);
    }

    /// A report read the clock before a refusal did, and took the lock after it. That stopped the node.
    #[test]
    fn an_earlier_time_changes_nothing() {
        let mut bucket = NodeTokenBucket::full(LIMIT, at(2));
        bucket.lower(30.0);
        assert_eq!(bucket.report(LIMIT, 1.0, at(1)).unused, -30.0);
        assert_eq!(bucket.wait(LIMIT, at(2)), Some(at(2)));
    }
}
