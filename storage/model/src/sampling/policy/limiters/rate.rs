//! The estimate of a rate, which adaptive limiters share.

use crate::ids::UnixNanos;

/// The last second contributes this fraction (1 / n) to the moving average, which so adapts within about 7 seconds.
const AVERAGE_DIVISOR: u64 = 4;
/// After this many idle seconds the average is 0 for any rate (0.75^150 is below 2^-62).
const MAX_IDLE_SECONDS: u64 = 150;

/// The larger of a moving average over whole seconds and the amount of the current second. The first handles steady
/// traffic, the second a burst.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(super) struct Rate {
    /// Moving average, in thousandths a second.
    average: u64,
    /// The amount of the current second.
    seen: u64,
}

impl Rate {
    /// The estimate in thousandths a second.
    pub(super) fn thousandths(self) -> u64 {
        self.average.max(self.seen.saturating_mul(1_000))
    }

    /// The estimate in units a second.
    #[allow(clippy::cast_precision_loss)] // an estimate
    pub(super) fn per_second(self) -> f64 {
        self.thousandths() as f64 / 1_000.0
    }

    pub(super) fn add(&mut self, amount: u64) {
        self.seen = self.seen.saturating_add(amount);
    }

    /// Ends the current second, and the empty ones that have followed it.
    pub(super) fn close(&mut self, seconds: u64) {
        if seconds > MAX_IDLE_SECONDS {
            *self = Self::default();
        }
        for _ in 0..seconds {
            if *self == Self::default() {
                return;
            }
            let last = std::mem::take(&mut self.seen).saturating_mul(1_000);
            let rest = self.average - self.average.div_ceil(AVERAGE_DIVISOR);
            self.average = rest.saturating_add(last / AVERAGE_DIVISOR);
        }
    }
}

/// Counts the periods of `NANOS` since the epoch that end between two calls.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(super) struct Periods<const NANOS: u64>(Option<u64>);

pub(super) type Seconds = Periods<{ UnixNanos::PER_SECOND }>;
pub(super) type Minutes = Periods<{ 60 * UnixNanos::PER_SECOND }>;

impl<const NANOS: u64> Periods<NANOS> {
    /// The periods that have ended since the last call; 0 if time has gone backwards.
    pub(super) fn advance(&mut self, now: UnixNanos) -> u64 {
        let current = now.0 / NANOS;
        let last = self.0.get_or_insert(current);
        if UnixNanos(*last * NANOS).leaps_from(now) {
            *last = current;
        }
        let passed = current.saturating_sub(*last);
        *last += passed;
        passed
    }
}
