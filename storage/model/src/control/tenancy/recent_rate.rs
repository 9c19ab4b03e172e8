//! The recent rate of something: older amounts count less.

use std::time::Duration;

/// Seconds after which an amount counts a third. SDKs send every five seconds.
const MEMORY_SECONDS: f64 = 5.0;

/// A sum that fades.
#[derive(Debug, Clone, Copy, Default, PartialEq)]
pub struct RecentRate {
    sum: f64,
    /// Time of the last change, on the caller's clock.
    at: Duration,
}

impl RecentRate {
    fn faded(&self, now: Duration) -> f64 {
        let passed = now.saturating_sub(self.at).as_secs_f64();
        self.sum * (-passed / MEMORY_SECONDS).exp()
    }

    /// Adds an amount.
    pub fn add(&mut self, amount: f64, now: Duration) {
        self.sum = self.faded(now) + amount;
        self.at = now;
    }

    /// The rate of the last seconds.
    #[must_use]
    pub fn per_second(&self, now: Duration) -> f64 {
        self.faded(now) / MEMORY_SECONDS
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_rate_of_regular_amounts_is_found_and_fades() {
        let mut recent = RecentRate::default();
        for tenth in 0..600 {
            recent.add(10.0, Duration::from_millis(tenth * 100));
        }
        let rate = |seconds| recent.per_second(Duration::from_secs(seconds));
        assert!((95.0..105.0).contains(&rate(60)), "{}", rate(60));
        assert!(rate(75) < 10.0);
    }
}
