//! The number, errors and durations of some spans.

use super::rows::Cell;

/// The exponent of the first bucket's end, in quarters: bucket `n` ends at 1 ms × 2^((n + FIRST) / 4).
const FIRST: i32 = -40;
/// The last bucket, which begins after 37 hours.
const LAST: u8 = 149;
const NANOS_PER_MILLI: f64 = 1e6;
/// The mantissas of 1, 2^(1/4), 2^(2/4) and 2^(3/4).
const QUARTERS: [u64; 4] = [
    0,
    0x3_06fe_0a31_b715,
    0x6_a09e_667f_3bcc,
    0xa_e89f_995a_d3ad,
];
const MANTISSA_BITS: u32 = 52;
const EXPONENT_BIAS: i32 = 1_023;

/// Calls, errors, the sum of durations, and a histogram of them. The buckets end at 1 ms × 2^(k/4) for k from -40 to
/// 109, and include their end. The first bucket also has all shorter durations, and the last all longer ones.
///
/// Invariants: `counts` are the buckets from `first` on, and add up to `calls`; the first and the last are occupied.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct CallCounts {
    calls: u64,
    errors: u64,
    nanos: u128,
    first: u8,
    counts: Vec<u64>,
}

#[allow(clippy::cast_precision_loss)] // durations and ranks for people
impl CallCounts {
    /// The number of buckets.
    pub const BUCKETS: usize = LAST as usize + 1;

    /// The bucket of a duration in nanoseconds.
    #[must_use]
    pub fn bucket_of(nanos: u64) -> u8 {
        bucket_of(nanos)
    }

    /// The geometric middle of a bucket in milliseconds.
    #[must_use]
    pub fn middle_ms(bucket: u8) -> f64 {
        ((f64::from(bucket) + f64::from(FIRST) - 0.5) / 4.0).exp2()
    }

    /// Counts one span.
    #[inline]
    pub fn record(&mut self, nanos: u64, is_error: bool) {
        let bucket = bucket_of(nanos);
        let place = usize::from(bucket.wrapping_sub(self.first));
        match self.counts.get_mut(place) {
            Some(count) => *count += 1,
            None => self.cover(bucket, 1)[0] += 1,
        }
        self.calls += 1;
        self.errors += u64::from(is_error);
        self.nanos += u128::from(nanos);
    }

    /// Adds the spans of another tally.
    pub fn add(&mut self, other: &Self) {
        self.add_errors(other);
        if other.counts.is_empty() {
            return;
        }
        let own = self.cover(other.first, other.counts.len());
        for (own, other) in own.iter_mut().zip(&other.counts) {
            *own = own.saturating_add(*other);
        }
        self.calls = self.calls.saturating_add(other.calls);
        self.nanos = self.nanos.saturating_add(other.nanos);
    }

    /// Adds only the errors of another tally.
    pub(super) fn add_errors(&mut self, other: &Self) {
        self.errors = self.errors.saturating_add(other.errors);
    }

    /// Removes the spans that both tallies have from both, as far as buckets and errors tell.
    pub(super) fn cancel(&mut self, other: &mut Self) {
        let successes = |it: &Self| it.calls.saturating_sub(it.errors);
        let errors = self.errors.min(other.errors);
        let most = errors + successes(self).min(successes(other));
        let mut calls = 0;
        for (bucket, theirs) in (other.first..).zip(&mut other.counts) {
            let place = bucket.checked_sub(self.first).map(usize::from);
            if let Some(own) = place.and_then(|place| self.counts.get_mut(place)) {
                let common = (*own).min(*theirs).min(most - calls);
                (*own, *theirs, calls) = (*own - common, *theirs - common, calls + common);
            }
        }
        // The sum is known if either tally is used up.
        let nanos = match [&*other, &*self].iter().find(|it| it.calls == calls) {
            Some(used_up) => used_up.nanos,
            None => other.nanos / u128::from(other.calls) * u128::from(calls),
        };
        for tally in [self, other] {
            tally.calls -= calls;
            tally.errors -= errors.min(calls);
            tally.nanos = tally.nanos.saturating_sub(nanos);
            tally.trim();
        }
    }

    /// Removes the empty buckets at both ends.
    fn trim(&mut self) {
        let Some((first, _)) = self.occupied().next() else {
            return self.clear();
        };
        self.counts.drain(..usize::from(first - self.first));
        self.first = first;
        while self.counts.pop_if(|count| *count == 0).is_some() {}
    }

    /// Makes room for `len` buckets from `first` on, and returns them.
    fn cover(&mut self, first: u8, len: usize) -> &mut [u64] {
        if self.counts.is_empty() {
            self.first = first;
        }
        let before = usize::from(self.first.saturating_sub(first));
        self.first = self.first.min(first);
        let start = usize::from(first - self.first);
        let after = (start + len).saturating_sub(self.counts.len() + before);
        if before + after > 0 {
            // Doubling would waste a third of the table.
            self.counts.reserve_exact(before + after);
            self.counts.resize(self.counts.len() + before + after, 0);
            self.counts.rotate_right(before);
        }
        &mut self.counts[start..start + len]
    }

    /// Removes all spans, and keeps the memory.
    pub fn clear(&mut self) {
        (self.calls, self.errors, self.nanos, self.first) = (0, 0, 0, 0);
        self.counts.clear();
    }

    /// Replaces the content by stored parts: the buckets from `first` on. Returns `None` if a count is `None` or the
    /// parts break an invariant; the tally must not be used then.
    pub fn restore(
        &mut self,
        (errors, nanos): (u64, u128),
        first: u8,
        counts: impl ExactSizeIterator<Item = Option<u64>>,
    ) -> Option<()> {
        self.clear();
        if usize::from(first) + counts.len() > Self::BUCKETS {
            return None;
        }
        for count in counts {
            self.calls = self.calls.checked_add(count?)?;
            self.counts.push(count?);
        }
        (self.errors, self.nanos, self.first) = (errors, nanos, first);
        let has_ends = *self.counts.first()? > 0 && *self.counts.last()? > 0;
        (has_ends && errors <= self.calls).then_some(())
    }

    /// The number of the first occupied bucket, and the counts from there to the last occupied one.
    #[must_use]
    pub fn window(&self) -> (u8, &[u64]) {
        (self.first, &self.counts)
    }

    /// The number of spans.
    #[must_use]
    pub fn calls(&self) -> u64 {
        self.calls
    }

    /// The number of spans that failed.
    #[must_use]
    pub fn errors(&self) -> u64 {
        self.errors
    }

    /// The sum of the durations in nanoseconds.
    #[must_use]
    pub fn nanos(&self) -> u128 {
        self.nanos
    }

    /// The mean duration in milliseconds; `None` without spans.
    #[must_use]
    pub fn mean_ms(&self) -> Option<f64> {
        (self.calls > 0).then(|| self.nanos as f64 / self.calls as f64 / NANOS_PER_MILLI)
    }

    /// An estimate of a percentile in milliseconds: the geometric middle of its bucket, at most 10 % off. `None`
    /// without spans.
    #[must_use]
    pub fn percentile_ms(&self, percent: u8) -> Option<f64> {
        let rank = (u128::from(self.calls) * u128::from(percent)).div_ceil(100);
        let mut below = 0;
        let mut buckets = self.occupied();
        let (bucket, _) = buckets.find(|(_, count)| {
            below += u128::from(*count);
            below >= rank
        })?;
        Some(Self::middle_ms(bucket))
    }

    /// The occupied buckets in order: the end in milliseconds, and the number of spans.
    pub fn histogram(&self) -> impl Iterator<Item = (f64, u64)> + '_ {
        let end = |bucket: u8| ((f64::from(bucket) + f64::from(FIRST)) / 4.0).exp2();
        self.occupied()
            .map(move |(bucket, count)| (end(bucket), count))
    }

    /// The exact number of spans that took at most 2^`exponent` milliseconds, for exponents up to 27.
    #[must_use]
    pub fn calls_up_to(&self, exponent: u8) -> u64 {
        let last = 4 * i32::from(exponent) - FIRST;
        let shorter = self.occupied().filter(|(at, _)| i32::from(*at) <= last);
        shorter.fold(0, |sum, (_, count)| sum.saturating_add(count))
    }

    fn occupied(&self) -> impl Iterator<Item = (u8, u64)> + '_ {
        let buckets = (self.first..).zip(self.counts.iter().copied());
        buckets.filter(|(_, count)| *count > 0)
    }
}

impl Cell for CallCounts {
    fn heap_bytes(&self) -> usize {
        self.counts.capacity() * size_of::<u64>()
    }
}

/// Reads the bucket from the bits of a double, which is faster than a logarithm and exact at the powers of two.
#[inline]
fn bucket_of(nanos: u64) -> u8 {
    #[allow(clippy::cast_precision_loss)] // exact far beyond the last bucket
    let bits = (nanos as f64 / NANOS_PER_MILLI).to_bits();
    let exponent = i32::try_from(bits >> MANTISSA_BITS).unwrap_or(0) - EXPONENT_BIAS;
    let mantissa = bits & ((1 << MANTISSA_BITS) - 1);
    let quarters = QUARTERS.map(|quarter| i32::from(mantissa > quarter));
    let bucket = 4 * exponent + quarters[0] + quarters[1] + quarters[2] + quarters[3] - FIRST;
    u8::try_from(bucket.clamp(0, LAST.into())).unwrap_or(0)
}

#[cfg(test)]
mod tests {
    use proptest::collection::vec;
    use proptest::prelude::*;

    use super::*;

    fn tally_of(durations: &[u64]) -> CallCounts {
        let mut tally = CallCounts::default();
        for nanos in durations {
            tally.record(*nanos, nanos % 3 == 0);
        }
        tally
    }

    fn duration() -> impl Strategy<Value = u64> {
        (10..46_u32, 0..1_024_u64).prop_map(|(bits, part)| (1 << bits) + (part << (bits - 10)))
    }

    #[test]
    fn a_bucket_includes_its_end() {
        let tally = tally_of(&[0, 2_000_000, 2_000_001, u64::MAX]);
        assert_eq!((tally.calls_up_to(0), tally.calls_up_to(1)), (1, 2));
        let ends: Vec<f64> = tally.histogram().map(|(end, _)| end).collect();
        let expected = [-40.0, 4.0, 5.0, 109.0].map(|k: f64| (k / 4.0).exp2());
        assert_eq!(ends, expected);
    }

    #[test]
    fn an_empty_tally_has_no_durations() {
        let empty = CallCounts::default();
        assert_eq!((empty.mean_ms(), empty.percentile_ms(50)), (None, None));
    }

    proptest! {
        #[test]
        #[allow(clippy::cast_precision_loss)]
        fn percentiles_are_at_most_a_tenth_off(mut all in vec(duration(), 1..200), percent in 1..=100_u8) {
            let estimate = tally_of(&all).percentile_ms(percent).unwrap();
            all.sort_unstable();
            let exact = all[(all.len() * usize::from(percent)).div_ceil(100) - 1] as f64 / 1e6;
            prop_assert!((estimate / exact - 1.0).abs() < 0.1, "{estimate} for {exact}");
        }

        #[test]
        fn a_sum_equals_the_tally_of_all_spans(one in vec(duration(), 0..20), other in vec(duration(), 0..20)) {
            let mut sum = tally_of(&one);
            sum.add(&tally_of(&other));
            prop_assert_eq!(sum, tally_of(&[one, other].concat()));
        }

        #[test]
        fn cancelling_a_part_leaves_the_rest(part in vec(duration(), 0..20), rest in vec(duration(), 0..20)) {
            let (mut all, mut part) = (tally_of(&[&*part, &*rest].concat()), tally_of(&part));
            all.cancel(&mut part);
            prop_assert_eq!((all, part), (tally_of(&rest), CallCounts::default()));
        }
    }
}
