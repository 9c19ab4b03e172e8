//! The decisions of earlier samplers, read from the `tracestate` of a trace (OpenTelemetry's probability sampling).
//! The ids of traces that passed a sampler are no longer uniformly distributed, so a share of the ids is not the same
//! share of the received traces.

use crate::ids::TraceId;
use crate::tracestate::derived_randomness;
use crate::tracestate::{ALL, OtelState, randomness_of};
use crate::verdict::{CERTAIN, LimiterReading};

/// The limiter number under which a verdict records the decision of earlier samplers; no real limiter has it.
const READING: u8 = u8::MAX;

/// The decision of earlier samplers about a trace.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Upstream {
    /// The position of the trace among those that earlier samplers passed, in 2^-32: its randomness for further
    /// sampling.
    randomness: u32,
    /// The probability with which earlier samplers passed it, in 2^-32, less one.
    passed: u32,
}

impl Upstream {
    /// Reads the `tracestate` of a span; `None` when it has no threshold or randomness that fits the trace.
    #[must_use]
    pub fn read(trace_state: &[u8], trace_id: TraceId) -> Option<Self> {
        let state = OtelState::parse(std::str::from_utf8(trace_state).ok()?);
        if (state.threshold, state.randomness) == (None, None) {
            return None;
        }
        let threshold = state.threshold.unwrap_or(0);
        let randomness = state.randomness.unwrap_or_else(|| randomness_of(trace_id));
        // A trace below the threshold would not have arrived, so the threshold belongs to something else.
        let above = randomness.checked_sub(threshold)?;
        let passed = ALL - threshold;
        let fraction = |part: u64| {
            let scaled = (u128::from(part) << 32) / u128::from(passed);
            u32::try_from(scaled).unwrap_or(u32::MAX)
        };
        Some(Self {
            randomness: fraction(above),
            passed: u32::try_from((passed >> 24).saturating_sub(1)).unwrap_or(u32::MAX),
        })
    }

    /// Whether a sampler without a salt keeps a trace of such spans, with this probability in 2^-32.
    ///
    /// A span with a lower rate than others of its trace may be kept although this is false. It must count as 0: the spans
    /// for which it is true already stand for all of their rate.
    #[must_use]
    pub fn is_sampled_with(self, probability: u64) -> bool {
        u64::from(self.randomness) >= CERTAIN.saturating_sub(probability)
    }

    /// Selects the `tracestate` that represents a trace from those of two spans: the one with the greater
    /// probability.
    #[must_use]
    pub fn of_trace(one: Option<Self>, other: Option<Self>) -> Option<Self> {
        one.into_iter()
            .chain(other)
            .max_by_key(|it| (it.passed, it.randomness))
    }

    /// Encodes it as a reading for the verdict.
    pub(crate) fn reading(self) -> LimiterReading {
        LimiterReading {
            limiter: READING,
            level: u64::from(self.passed) << 32 | u64::from(self.randomness),
        }
    }

    /// Decodes it from the readings of a verdict.
    #[must_use]
    pub fn recorded(readings: &[LimiterReading]) -> Option<Self> {
        let reading = readings.iter().find(|reading| reading.limiter == READING)?;
        let half = |bits: u64| u32::try_from(bits & u64::from(u32::MAX)).unwrap_or(u32::MAX);
        Some(Self {
            randomness: half(reading.level),
            passed: half(reading.level >> 32),
        })
    }
}

/// The randomness of a trace among all received ones, uniform in 0 to 2^32 - 1. When earlier samplers reported none,
/// it is a hash of the trace id: many samplers decide by the id itself, each by other bits of it.
pub(crate) fn randomness(trace_id: TraceId, upstream: Option<Upstream>) -> u64 {
    match upstream {
        Some(upstream) => u64::from(upstream.randomness),
        None => derived_randomness(trace_id) >> 24,
    }
}

const _: () = assert!(ALL >> 24 == CERTAIN);

#[cfg(test)]
mod tests {
    use super::*;

    fn id(low: &str) -> TraceId {
        format!("ffffffffffffffffff{low}").parse().unwrap()
    }

    #[test]
    fn randomness_is_relative_to_the_traces_that_passed() {
        let read = |state: &str, low| Upstream::read(state.as_bytes(), id(low));
        let half = read("ot=th:8", "c0000000000000").unwrap();
        assert_eq!((half.randomness, half.passed), (1 << 31, u32::MAX >> 1));
        let first = read("ot=th:8", "80000000000000").unwrap();
        assert_eq!(first.randomness, 0);
        // An explicit `rv` takes precedence over the trace id.
        let explicit = read("a=1,ot=th:8;rv:c0000000000000", "00000000000000");
        assert_eq!(explicit, Some(half));
        let all = read("ot=th:0", "40000000000000").unwrap();
        assert_eq!((all.randomness, all.passed), (1 << 30, u32::MAX));
        for unusable in ["", "a=th:8", "ot=p:1", "ot=th:8", "ot=th:x"] {
            assert_eq!(read(unusable, "7fffffffffffff"), None, "{unusable}");
        }
        assert_eq!(Upstream::recorded(&[half.reading()]), Some(half));
        assert_eq!(Upstream::of_trace(Some(half), Some(all)), Some(all));
        assert_eq!(Upstream::of_trace(Some(half), None), Some(half));
    }
}
