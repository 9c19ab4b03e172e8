//! A histogram of durations, which tells where the slowest traces begin.

/// Bits of a duration after its highest one that choose its bucket. So a bucket is at most 1.6 % wide.
const BITS: u32 = 6;

/// Traces of nearly equal duration.
#[derive(Debug, Clone, Copy, PartialEq)]
pub struct DurationBucket {
    /// The shortest one, in nanoseconds.
    pub least: u64,
    /// Their number in the store.
    pub stored: f64,
    /// The number of received traces that they stand for.
    pub sent: f64,
}

/// The buckets up to that of the longest duration: at most 3,776.
#[derive(Debug, Clone, PartialEq, Default)]
pub struct Durations(Vec<DurationBucket>);

impl Durations {
    /// Adds traces.
    #[inline]
    pub fn add(&mut self, traces: DurationBucket) {
        let shift = traces.least.max(1).ilog2().saturating_sub(BITS);
        let number = (u64::from(shift) << BITS) + (traces.least >> shift);
        let number = usize::try_from(number).unwrap_or_default();
        if number >= self.0.len() {
            self.0.resize(
                number + 1,
                DurationBucket {
                    least: u64::MAX,
                    stored: 0.0,
                    sent: 0.0,
                },
            );
        }
        if let Some(bucket) = self.0.get_mut(number) {
            bucket.least = bucket.least.min(traces.least);
            bucket.stored += traces.stored;
            bucket.sent += traces.sent;
        }
    }

    /// The buckets with traces, the shortest first.
    pub fn buckets(&self) -> impl Iterator<Item = DurationBucket> {
        self.0.iter().copied().filter(|bucket| bucket.stored > 0.0)
    }

    /// The least duration of the slowest 5 percent: that of the first bucket with 95 percent of the traces below it, or
    /// else of the last one. Traces without a weight count only if there are no others.
    #[must_use]
    pub fn slow_nanos(&self) -> u64 {
        let has_weights = self.buckets().any(|bucket| bucket.sent > 0.0);
        let weight = |bucket: &DurationBucket| {
            if has_weights {
                bucket.sent
            } else {
                bucket.stored
            }
        };
        let total: f64 = self.buckets().map(|bucket| weight(&bucket)).sum();
        let (mut below, mut least) = (0.0, 0);
        for bucket in self.buckets().filter(|bucket| weight(bucket) > 0.0) {
            least = bucket.least;
            // The sum of weights has rounding errors.
            if below >= total * (0.95 - 1e-9) {
                break;
            }
            below += weight(&bucket);
        }
        least
    }
}
