//! Minutes, and the range of them that a query reads.

use super::limits::{CURRENT_MINUTES, MAX_COUNTED_DAYS, MINUTE_HOURS};
use crate::ids::UnixNanos;

/// A minute since the Unix epoch. An hour is known by its first minute.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Default)]
pub struct Minute(pub u32);

impl Minute {
    /// Its length in nanoseconds.
    pub const NANOS: u64 = 60 * UnixNanos::PER_SECOND;
    /// The minutes of an hour.
    pub const PER_HOUR: u32 = 60;

    /// The minute that contains an instant.
    #[inline]
    #[must_use]
    pub fn containing(at: UnixNanos) -> Self {
        // Fits: 2^64 nanoseconds are fewer than 2^29 minutes.
        Self(u32::try_from(at.0 / Self::NANOS).unwrap_or(0))
    }

    /// The first minute that does not begin before an instant.
    #[must_use]
    pub fn not_before(at: UnixNanos) -> Self {
        Self::containing(at).plus(u32::from(!at.0.is_multiple_of(Self::NANOS)))
    }

    /// Its first instant.
    #[must_use]
    pub fn start(self) -> UnixNanos {
        UnixNanos(u64::from(self.0).saturating_mul(Self::NANOS))
    }

    /// The hour that contains it.
    #[must_use]
    pub fn hour(self) -> Self {
        Self(self.0 - self.0 % Self::PER_HOUR)
    }

    /// The first hour that does not begin before it.
    #[must_use]
    pub fn next_whole_hour(self) -> Self {
        self.plus(Self::PER_HOUR - 1).hour()
    }

    /// A later minute.
    #[must_use]
    pub fn plus(self, minutes: u32) -> Self {
        Self(self.0.saturating_add(minutes))
    }

    /// An earlier minute, at least the first.
    #[must_use]
    pub fn minus(self, minutes: u32) -> Self {
        Self(self.0.saturating_sub(minutes))
    }
}

/// The time at which a span counts.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct CountedAt {
    /// The minute of its sheet.
    pub minute: Minute,
    /// It is traffic of the present, and so moves the counters for Prometheus.
    pub is_current: bool,
}

impl CountedAt {
    /// A span counts in the minute of its start, but at most a minute before its end, so that a long job shows when it
    /// ends. It counts no later than its receipt. One that is too old gets the first minute, which no retention reaches.
    #[inline]
    #[must_use]
    pub fn of_span(
        (start, end): (UnixNanos, UnixNanos),
        received: Minute,
        is_imported: bool,
    ) -> Self {
        let own = Minute::containing(start.max(end.minus(Minute::NANOS))).min(received);
        let age = received.0 - own.0;
        let minute = match age / Minute::PER_HOUR {
            hours if hours <= MINUTE_HOURS => own,
            // Only hours can be read there.
            hours if hours <= 24 * MAX_COUNTED_DAYS => own.hour(),
            _ => Minute(0),
        };
        Self {
            minute,
            is_current: !is_imported && age <= CURRENT_MINUTES,
        }
    }
}

impl From<Minute> for CountedAt {
    fn from(minute: Minute) -> Self {
        Self {
            minute,
            is_current: true,
        }
    }
}

/// The minutes that a query reads.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct CountRange {
    /// The first one.
    pub from: Minute,
    /// The first one after the range.
    pub to: Minute,
    /// Minutes of a step. The first step begins at `from`.
    pub step: Option<u32>,
}

impl CountRange {
    /// Widens a requested range to whole minutes. Before the hour `minutes_from`, only hours can be read, so ends and
    /// steps there become whole hours. Steps of whole hours begin at whole hours, whose sums are ready.
    #[must_use]
    pub fn widened(
        (from, to): (UnixNanos, UnixNanos),
        step: Option<u32>,
        minutes_from: Minute,
    ) -> Self {
        let (from, to) = (Minute::containing(from), Minute::not_before(to));
        let is_old = from < minutes_from;
        let step = step.map(|step| {
            if is_old {
                Minute(step.max(1)).next_whole_hour().0
            } else {
                step.max(1)
            }
        });
        let by_hours = step.is_some_and(|step| step.is_multiple_of(Minute::PER_HOUR));
        Self {
            from: if is_old || by_hours {
                from.hour()
            } else {
                from
            },
            to: if to < minutes_from || by_hours {
                to.next_whole_hour()
            } else {
                to
            },
            step,
        }
    }

    /// The number of steps; 0 without a step.
    #[must_use]
    pub fn steps(&self) -> u32 {
        let minutes = self.to.minus(self.from.0).0;
        self.step.map_or(0, |step| minutes.div_ceil(step))
    }

    /// The step that contains a minute of the range.
    #[must_use]
    pub fn step_of(&self, minute: Minute) -> u32 {
        let minutes = minute.minus(self.from.0).0;
        self.step.map_or(0, |step| minutes / step)
    }

    /// Whether the sum of an hour can stand for its minutes: the hour lies within the range, and within one step.
    #[must_use]
    pub fn takes_sum_of(&self, hour: Minute) -> bool {
        let last = hour.plus(Minute::PER_HOUR - 1);
        self.from <= hour && last < self.to && self.step_of(hour) == self.step_of(last)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn widened(seconds: (u64, u64), step: Option<u32>) -> (u32, u32, Option<u32>) {
        let at = |seconds: u64| UnixNanos(seconds * UnixNanos::PER_SECOND);
        let range = CountRange::widened((at(seconds.0), at(seconds.1)), step, Minute(120));
        (range.from.0, range.to.0, range.step)
    }

    #[test]
    fn ranges_are_widened_to_what_is_stored() {
        assert_eq!(widened((7_290, 7_501), Some(2)), (121, 126, Some(2)));
        assert_eq!(widened((7_260, 7_500), None), (121, 125, None));
        assert_eq!(widened((7_290, 7_501), Some(60)), (120, 180, Some(60)));
        assert_eq!(widened((4_000, 7_501), None), (60, 126, None));
        assert_eq!(widened((4_000, 4_100), None), (60, 120, None));
        assert_eq!(widened((4_000, 7_501), Some(90)), (60, 180, Some(120)));
    }

    #[test]
    fn a_span_counts_at_its_own_time_and_only_a_recent_one_is_current() {
        const NOW: u32 = 1_200_000;
        let of = |start: u32, minutes: u32, is_imported| {
            let times = [start, start + minutes].map(|at| Minute(at).start().plus(5));
            let at = CountedAt::of_span(times.into(), Minute(NOW), is_imported);
            (at.minute.0, at.is_current)
        };
        assert_eq!(of(NOW - 1, 0, false), (NOW - 1, true));
        assert_eq!(of(NOW - 1, 0, true), (NOW - 1, false));
        assert_eq!(of(NOW + 9, 0, false), (NOW, true));
        assert_eq!(of(NOW - 20, 20, false), (NOW - 1, true));
        assert_eq!(of(NOW - 181, 0, false), (NOW - 181, false));
        assert_eq!(of(NOW - 6_001, 0, false), (NOW - 6_060, false));
        assert_eq!(of(7, 0, false), (0, false));
    }
}
