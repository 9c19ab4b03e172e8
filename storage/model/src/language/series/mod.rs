//! Requests and responses of queries for time series.

mod cost;

use std::ops::{Range, RangeInclusive};
use std::time::Duration;

use crate::amount::format_period;
use crate::error::PortError;
use crate::ids::{SpanId, TenantId, TraceId, UnixNanos};
use crate::limits::{DEFAULT_STEPS, EXPORT_DELAY_NANOS, MAX_STEPS};
use crate::query::{MetricsQuery, Value};
use crate::search::Receipt;

pub use cost::{Cost, CostAnswer, CostBy, CostRequest, Costs};

/// One query for time series.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SeriesRequest {
    /// The tenant that owns the spans.
    pub tenant: TenantId,
    /// What is computed.
    pub query: MetricsQuery,
    /// The times of the samples.
    pub steps: Steps,
    /// Most exemplars of the whole answer.
    pub exemplars: usize,
    /// Milliseconds after which the query returns what it has counted, with `complete: false`.
    pub timeout_ms: u64,
    /// How the spans are read.
    pub options: ScanOptions,
}

/// The ways in which a scan may save work. By default it reads every span.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct ScanOptions {
    /// It reads a sample of the pages if all would take more milliseconds than these, or would pass the bound for archives.
    pub sample_beyond_ms: Option<u64>,
    /// It takes the steps that have not changed from an earlier answer.
    pub uses_cache: bool,
    /// Set by a coordinator for a pass of `topk` or `bottomk`: only the series whose hashes are at least this count.
    pub ranked_from: Option<u32>,
}

/// Evenly spaced sample times. A sample at the time t counts the spans that start after t - `step`, and not after t.
///
/// Invariant, which [`is_valid`](Self::is_valid) checks: `step` is at least 1, `count` is 1 to [`MAX_STEPS`], and the
/// time of the last sample fits 64 bits.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Steps {
    /// The time of the first sample.
    pub first: UnixNanos,
    /// Nanoseconds between two samples.
    pub step: u64,
    /// Number of samples.
    pub count: usize,
}

impl Steps {
    /// The multiples of `step`, from `from` rounded down to `to` rounded up. The default step is a 240th of the range
    /// in whole seconds, and at least one second.
    ///
    /// # Errors
    /// When the range ends before it begins, the step is 0, or there would be more than [`MAX_STEPS`] samples.
    pub fn range(from: UnixNanos, to: UnixNanos, step: Option<u64>) -> Result<Self, PortError> {
        const SECOND: u64 = UnixNanos::PER_SECOND;
        if to < from {
            return Err(PortError::invalid("to", "the range ends before it begins"));
        }
        let step = step.unwrap_or((to.since(from) / DEFAULT_STEPS / SECOND).max(1) * SECOND);
        if step == 0 {
            return Err(PortError::invalid("step", "the step must be more than 0"));
        }
        let count = (to.0.div_ceil(step) - from.0 / step).saturating_add(1);
        let steps = Self {
            first: UnixNanos(from.0 / step * step),
            step,
            count: usize::try_from(count).unwrap_or(usize::MAX),
        };
        if steps.count > MAX_STEPS {
            // Rounding adds a sample at each end.
            let enough = to.since(from).div_ceil(MAX_STEPS as u64 - 2);
            let enough = format_period(Duration::from_secs(enough.div_ceil(SECOND)));
            let message = format!(
                "the range has {count} steps, the limit is {MAX_STEPS}: use a step of at least {enough}, or a shorter range"
            );
            let error = PortError::invalid("step", message);
            return Err(error.with_limit(format!("{MAX_STEPS} steps")));
        }
        if !steps.is_valid() {
            let message = "the last step ends too far in the future: use a shorter step or range";
            return Err(PortError::invalid("step", message));
        }
        Ok(steps)
    }

    /// One sample at `to`, for the spans that start after `from`.
    #[must_use]
    pub fn instant(from: UnixNanos, to: UnixNanos) -> Self {
        Self {
            first: to,
            step: to.since(from).max(1),
            count: 1,
        }
    }

    /// Whether the invariant holds. Steps from another node are checked with it.
    #[must_use]
    pub fn is_valid(&self) -> bool {
        let length = self.step.checked_mul(self.count.saturating_sub(1) as u64);
        self.step > 0
            && (1..=MAX_STEPS).contains(&self.count)
            && length.is_some_and(|length| self.first.0.checked_add(length).is_some())
    }

    /// The time of the sample with this index.
    #[must_use]
    pub fn time(&self, index: usize) -> UnixNanos {
        self.first.plus(self.step.saturating_mul(index as u64))
    }

    /// The earliest and the latest start of a span that counts, both inclusive.
    #[must_use]
    pub fn covered(&self) -> (UnixNanos, UnixNanos) {
        let from = self.first.minus(self.step.saturating_sub(1));
        (from, self.time(self.count.saturating_sub(1)))
    }

    /// The start of the first step that has not ended, or whose last spans may be on their way.
    #[must_use]
    pub fn running_from(&self, now: UnixNanos) -> Option<UnixNanos> {
        let mut ends = (0..self.count).map(|index| self.time(index));
        let arrived = match self.count {
            // A single value cannot seem to drop. A range without an end includes the present nanosecond.
            1 => now.plus(1),
            _ => now.minus(EXPORT_DELAY_NANOS),
        };
        Some(ends.find(|end| *end > arrived)?.minus(self.step))
    }

    /// The indexes of the samples that count spans with such starts.
    #[must_use]
    pub fn indexes_of(&self, starts: &RangeInclusive<UnixNanos>) -> Range<usize> {
        let (from, to) = self.covered();
        let (first, last) = (from.max(*starts.start()), to.min(*starts.end()));
        let ends = self.index_of(first).zip(self.index_of(last));
        ends.map_or(0..0, |(first, last)| first.min(last)..last + 1)
    }

    /// The index of the sample that counts a span with this start.
    #[must_use]
    pub fn index_of(&self, start: UnixNanos) -> Option<usize> {
        let (from, to) = self.covered();
        let index = start.since(self.first).div_ceil(self.step.max(1));
        let index = usize::try_from(index).ok()?;
        (from..=to).contains(&start).then_some(index)
    }
}

/// One time series.
#[derive(Debug, Clone, PartialEq, Default)]
pub struct Series {
    /// Names and values, such as `resource.service.name` and `p`.
    pub labels: Vec<(String, Value)>,
    /// Times and values, ascending. A step without a value has no sample.
    pub samples: Vec<(UnixNanos, f64)>,
    /// Spans behind some of the samples, by time.
    pub exemplars: Vec<Exemplar>,
}

/// A span that counts for a series.
#[derive(Debug, Clone, Copy, PartialEq)]
pub struct Exemplar {
    /// Its trace.
    pub trace_id: TraceId,
    /// The span.
    pub span_id: SpanId,
    /// Its start.
    pub time: UnixNanos,
    /// The measured value, or else its duration in seconds.
    pub value: f64,
}

/// The answer to a [`SeriesRequest`].
#[derive(Debug, Clone, PartialEq, Default)]
pub struct SeriesAnswer {
    /// Sorted by labels.
    pub series: Vec<Series>,
    /// Some values are extrapolated from a sample of the spans.
    pub is_estimate: bool,
    /// The share of the spans that was read, if a sample of pages stands for the others.
    pub read_share: Option<f64>,
    /// Sentences without a full stop about what the values stand for.
    pub notes: Vec<String>,
    /// The coverage of the answer.
    pub receipt: Receipt,
}

/// The sentence about an answer that has read this share of its spans.
#[must_use]
pub fn sample_note(share: f64) -> String {
    let (percent, digits) = (100.0 * share, if share < 0.01 { 3 } else { 1 });
    format!(
        "the range has too many spans, so the values are estimated from an even sample of {percent:.digits$} % of them, which can lack rare ones"
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECOND: u64 = UnixNanos::PER_SECOND;

    fn range(from: u64, to: u64, step: Option<u64>) -> Result<(u64, u64, usize), PortError> {
        let steps = Steps::range(UnixNanos(from), UnixNanos(to), step)?;
        Ok((steps.first.0, steps.step, steps.count))
    }

    /// With exports every 5 s, a chart in steps of a second fell to 0 before the present.
    #[test]
    fn a_step_runs_until_its_spans_can_have_arrived() {
        let at = |seconds| UnixNanos(seconds * SECOND);
        let steps = Steps::range(at(0), at(60), Some(SECOND)).unwrap();
        assert_eq!(steps.running_from(at(60)), Some(at(50)));
        assert_eq!(steps.running_from(at(70)), None);
        assert_eq!(Steps::instant(at(1), at(60)).running_from(at(60)), None);
    }

    #[test]
    fn a_range_is_widened_to_multiples_of_the_step() {
        assert_eq!(range(107, 131, Some(10)), Ok((100, 10, 5)));
        assert_eq!(range(100, 130, Some(10)), Ok((100, 10, 4)));
        assert_eq!(range(100, 100, Some(10)), Ok((100, 10, 1)));
        assert_eq!(range(0, 3_700 * SECOND, None), Ok((0, 15 * SECOND, 248)));
        assert_eq!(range(0, 9 * SECOND, None), Ok((0, SECOND, 10)));
    }

    #[test]
    fn a_sample_counts_the_step_before_its_time() {
        let steps = Steps::range(UnixNanos(107), UnixNanos(120), Some(10)).unwrap();
        assert_eq!(steps.covered(), (UnixNanos(91), UnixNanos(120)));
        let indexes = [90, 91, 100, 101, 120, 121].map(|start| steps.index_of(UnixNanos(start)));
        assert_eq!(indexes, [None, Some(0), Some(0), Some(1), Some(2), None]);
        let instant = Steps::instant(UnixNanos(7), UnixNanos(20));
        assert_eq!(instant.covered(), (UnixNanos(8), UnixNanos(20)));
    }

    #[test]
    fn impossible_ranges_are_refused() {
        for (from, to, step) in [
            (2, 1, 1),
            (1, 2, 0),
            (0, u64::MAX, 1),
            (u64::MAX - 1, u64::MAX, 1 << 63),
        ] {
            assert!(range(from, to, Some(step)).is_err(), "{from} {to} {step}");
        }
        let (from, to) = (1, 86_400 * SECOND);
        let error = range(from, to, Some(SECOND)).unwrap_err();
        assert!(error.message.contains("a step of at least 8s"), "{error}");
        assert!(range(from, to, Some(8 * SECOND)).is_ok());
    }
}
