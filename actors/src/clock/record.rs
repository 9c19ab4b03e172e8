//! The time that a node trusts, and its bytes in the file `clock`. Pure.

use spandrel_model::ids::UnixNanos;
use xxhash_rust::xxh3::xxh3_64;

use crate::limits::CLOCK_DOUBT_NANOS;

const VERSION: u64 = 1;

/// Whether it takes a leap, in either direction, to get from one time to the other.
pub(super) fn are_apart(one: UnixNanos, other: UnixNanos) -> bool {
    one.leaps_from(other) || other.leaps_from(one)
}

/// Invariant: `trusted` and `shown` are equal, or a leap apart.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct TimeRecord {
    pub(super) trusted: UnixNanos,
    /// The last reading of the machine's clock.
    pub(super) shown: UnixNanos,
    /// How long the node has run since the last leap.
    pub(super) doubted_nanos: u64,
}

impl TimeRecord {
    pub(super) fn trusting(time: UnixNanos) -> Self {
        Self {
            trusted: time,
            shown: time,
            doubted_nanos: 0,
        }
    }

    /// A leap back counts too: otherwise the correction of a clock that began in 1970 would pause expiry.
    pub(super) fn has_leapt(self) -> bool {
        self.shown != self.trusted
    }

    pub(super) fn pauses_expiry(self) -> bool {
        self.shown > self.trusted
    }

    /// Takes the next reading of the clock, after the process has run so long.
    pub(super) fn advance(&mut self, shown: UnixNanos, ran_nanos: u64) {
        let is_new_leap = are_apart(shown, self.shown.plus(ran_nanos));
        *self = Self {
            trusted: self.trusted.plus(ran_nanos),
            shown,
            doubted_nanos: if is_new_leap {
                0
            } else {
                self.doubted_nanos.saturating_add(ran_nanos)
            },
        };
        if !are_apart(shown, self.trusted) || self.doubted_nanos >= CLOCK_DOUBT_NANOS {
            *self = Self::trusting(shown);
        }
    }

    /// Trusts a time that others vouch for, and the machine's clock if it is near that time.
    pub(super) fn confirm(&mut self, time: UnixNanos) {
        if self.has_leapt() {
            (self.trusted, self.doubted_nanos) = (time, 0);
            self.advance(self.shown, 0);
        }
    }

    pub(super) fn encode(self) -> Vec<u8> {
        let numbers = [VERSION, self.trusted.0, self.shown.0, self.doubted_nanos];
        let mut bytes = numbers.map(u64::to_le_bytes).concat();
        bytes.extend(xxh3_64(&bytes).to_le_bytes());
        bytes
    }

    pub(super) fn decode(bytes: &[u8]) -> Option<Self> {
        let &[_, trusted, shown, doubted, _] = bytes.as_chunks().0 else {
            return None;
        };
        let record = Self {
            trusted: UnixNanos(u64::from_le_bytes(trusted)),
            shown: UnixNanos(u64::from_le_bytes(shown)),
            doubted_nanos: u64::from_le_bytes(doubted),
        };
        (record.encode() == bytes).then_some(record)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const HOUR: u64 = 3_600 * UnixNanos::PER_SECOND;

    /// The trusted hour after each reading, which is the hour shown and the hours run. The record begins at hour 1,000,
    /// and goes through its file at each step.
    fn trusted<const N: usize>(readings: [(u64, u64); N]) -> [u64; N] {
        let mut record = TimeRecord::trusting(UnixNanos(1_000 * HOUR));
        readings.map(|(shown, ran)| {
            record.advance(UnixNanos(shown * HOUR), ran * HOUR);
            record = TimeRecord::decode(&record.encode()).unwrap();
            record.trusted.0 / HOUR
        })
    }

    #[test]
    fn steps_of_up_to_a_day_are_trusted() {
        assert_eq!(
            trusted([(1_024, 0), (1_010, 0), (1_035, 0)]),
            [1_024, 1_010, 1_010]
        );
    }

    #[test]
    fn a_leap_is_trusted_after_a_day_of_running_without_another() {
        assert_eq!(
            trusted([(2_000, 0), (2_023, 23), (2_030, 0), (2_031, 1)]),
            [1_000, 1_023, 1_023, 2_031]
        );
        assert_eq!(
            trusted([(2_000, 0), (2_023, 23), (9_000, 1), (9_001, 1)]),
            [1_000, 1_023, 1_024, 1_025]
        );
    }

    #[test]
    fn a_corrected_clock_is_trusted_at_once() {
        for wrong in [0, 9_000] {
            assert_eq!(trusted([(wrong, 0), (1_005, 1)]), [1_000, 1_005]);
        }
    }

    #[test]
    fn the_layout_is_as_documented_and_damage_is_noticed() {
        let mut bytes = [1u64, 7, 8, 9].map(u64::to_le_bytes).concat();
        bytes.extend(xxh3_64(&bytes).to_le_bytes());
        let read = TimeRecord::decode(&bytes).unwrap();
        assert_eq!(
            (read.trusted.0, read.shown.0, read.doubted_nanos),
            (7, 8, 9)
        );
        for at in 0..bytes.len() {
            assert_eq!(TimeRecord::decode(&bytes[..at]), None);
            bytes[at] ^= 1;
            assert_eq!(TimeRecord::decode(&bytes), None);
            bytes[at] ^= 1;
        }
    }
}
