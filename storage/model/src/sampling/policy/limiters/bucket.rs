//! A token bucket in fixed-point arithmetic.

use crate::ids::UnixNanos;

/// Tokens refill at a constant rate, up to `capacity`.
///
/// Invariants: `thousandths` is at most `capacity`; `remainder` stays below `NANOS_PER_THOUSANDTH`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Bucket {
    per_second: u64,
    /// In thousandths of a token.
    capacity: u64,
    thousandths: u64,
    /// The fraction of a thousandth that has accumulated, in tokens per second times nanoseconds.
    remainder: u64,
    advanced_to: Option<UnixNanos>,
}

/// At one token per second, a thousandth takes this many nanoseconds.
const NANOS_PER_THOUSANDTH: u64 = 1_000_000;

impl Bucket {
    /// A full bucket with a rate in tokens per second and a capacity in tokens.
    #[must_use]
    pub fn new(per_second: u64, capacity: u64) -> Self {
        let capacity = capacity.saturating_mul(1_000);
        Self {
            per_second,
            capacity,
            thousandths: capacity,
            remainder: 0,
            advanced_to: None,
        }
    }

    /// The tokens in the bucket, in thousandths.
    pub(crate) fn thousandths(&self) -> u64 {
        self.thousandths
    }

    /// The tokens that this many seconds add, in thousandths.
    pub(crate) fn of_seconds(&self, seconds: u64) -> u64 {
        self.per_second.saturating_mul(seconds * 1_000)
    }

    /// The most tokens, in thousandths.
    pub(crate) fn capacity(&self) -> u64 {
        self.capacity
    }

    /// Refills up to `now`; does nothing when `now` is earlier than in the last call. After a leap back, it counts from `now`.
    pub fn advance(&mut self, now: UnixNanos) {
        let elapsed = now.since(self.advanced_to.unwrap_or(now));
        if self
            .advanced_to
            .is_some_and(|before| now <= before && !before.leaps_from(now))
        {
            return;
        }
        self.advanced_to = Some(now);
        let gained = u128::from(elapsed) * u128::from(self.per_second) + u128::from(self.remainder);
        let whole = u64::try_from(gained / u128::from(NANOS_PER_THOUSANDTH)).unwrap_or(u64::MAX);
        // Less than the divisor, so it fits.
        self.remainder = u64::try_from(gained % u128::from(NANOS_PER_THOUSANDTH)).unwrap_or(0);
        self.thousandths = self.thousandths.saturating_add(whole).min(self.capacity);
    }

    /// Takes one token if the bucket has it.
    pub fn try_take_one(&mut self) -> bool {
        let left = self.thousandths.checked_sub(1_000);
        self.thousandths = left.unwrap_or(self.thousandths);
        left.is_some()
    }

    /// Takes thousandths of a token, or all that is left.
    pub(crate) fn take(&mut self, thousandths: u64) {
        self.thousandths = self.thousandths.saturating_sub(thousandths);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn refills_evenly_without_losing_fractions() {
        // given: a bucket with 3 tokens a second, emptied
        let mut bucket = Bucket::new(3, 100);
        bucket.advance(UnixNanos(0));
        bucket.take(100_000);
        // when: a second passes in uneven steps
        for step in 1..=1_000_000u64 / 7 {
            bucket.advance(UnixNanos(step * 7_000));
        }
        bucket.advance(UnixNanos(UnixNanos::PER_SECOND));
        // then
        assert_eq!(bucket.thousandths(), 3_000);
    }

    #[test]
    fn time_that_goes_backwards_is_ignored() {
        let mut bucket = Bucket::new(1_000, 1_000);
        bucket.advance(UnixNanos(UnixNanos::PER_SECOND));
        bucket.take(1_000_000);
        bucket.advance(UnixNanos(0));
        bucket.advance(UnixNanos(UnixNanos::PER_SECOND));
        assert_eq!(bucket.thousandths(), 0);
        bucket.advance(UnixNanos(2 * UnixNanos::PER_SECOND));
        assert_eq!(bucket.thousandths(), 1_000_000);
        bucket.advance(UnixNanos(u64::MAX));
        assert_eq!(bucket.thousandths(), 1_000_000, "never over its capacity");
    }
}
