//! Probabilities in 2^-32, and the sampling decision for a trace, consistent with OpenTelemetry's probability
//! sampling.

use xxhash_rust::xxh3::{xxh3_64, xxh3_64_with_seed};

use super::facts::TraceFacts;
use super::upstream::randomness;
use crate::verdict::CERTAIN;

/// The product of two probabilities in 2^-32, rounded down.
pub(crate) fn product(a: u64, b: u64) -> u64 {
    let product = (u128::from(a.min(CERTAIN)) * u128::from(b.min(CERTAIN))) >> 32;
    // At most 2^32, because both factors are clamped.
    u64::try_from(product).unwrap_or(CERTAIN)
}

/// Converts a percentage to a probability. A percentage above 0 never becomes 0, because the weight of a trace is the
/// inverse of its probability.
pub(crate) fn from_percentage(percentage: f64) -> u64 {
    if percentage > 0.0 {
        from_fraction(percentage / 100.0)
    } else {
        0
    }
}

/// Converts a fraction to units of 2^-32, from 0 to 1.
#[allow(clippy::cast_possible_truncation, clippy::cast_sign_loss)] // the cast saturates
pub(crate) fn in_units(fraction: f64) -> u64 {
    ((fraction * 4_294_967_296.0).round() as u64).min(CERTAIN)
}

/// Converts a fraction to a probability from 2^-32 to 1.
pub(crate) fn from_fraction(fraction: f64) -> u64 {
    in_units(fraction).max(1)
}

/// Converts a probability in units of 2^-32 to a fraction.
#[must_use]
#[allow(clippy::cast_precision_loss)] // 2^32 at most
pub fn fraction(probability: u64) -> f64 {
    probability.min(CERTAIN) as f64 / CERTAIN as f64
}

/// The source of the randomness that decides about a trace.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Randomness {
    /// The randomness of the trace as OpenTelemetry defines it: all samplers that use it decide consistently.
    Trace,
    /// A hash of the trace id with this seed: independent of other samplers, for several layers of sampling.
    Salted(u64),
}

impl Randomness {
    /// Derives the seed from a configured salt.
    pub(crate) fn salted(salt: &str) -> Self {
        Self::Salted(xxh3_64(salt.as_bytes()))
    }

    /// True when the trace is among the share of the received traces that is kept with this probability: its
    /// randomness reaches the rejection threshold.
    pub(crate) fn keeps(self, facts: &TraceFacts<'_>, probability: u64) -> bool {
        // Uniform in 0 to 2^32 - 1.
        let value = match self {
            Self::Trace => randomness(facts.trace_id, facts.upstream),
            Self::Salted(seed) => xxh3_64_with_seed(&facts.trace_id.0, seed) >> 32,
        };
        value >= CERTAIN.saturating_sub(probability)
    }
}

#[cfg(test)]
mod tests {
    use super::super::upstream::Upstream;
    use super::*;
    use crate::ids::TraceId;
    use crate::policy::test_support::{TestTrace, mixed_id};

    const IDS: u64 = 40_000;

    /// Counts the traces that an earlier sampler passes, and how many of them are kept with a probability. `sampler`
    /// returns the `tracestate` of the spans for an id that it passes.
    fn kept(
        source: Randomness,
        probability: u64,
        sampler: impl Fn(TraceId) -> Option<&'static str>,
    ) -> (usize, usize) {
        let (mut kept, mut received) = (0, 0);
        for number in 0..IDS {
            let trace = TestTrace {
                trace_id: mixed_id(number),
                ..TestTrace::default()
            };
            let Some(state) = sampler(trace.trace_id) else {
                continue;
            };
            let facts = TraceFacts {
                upstream: Upstream::read(state.as_bytes(), trace.trace_id),
                ..trace.facts()
            };
            received += 1;
            kept += usize::from(source.keeps(&facts, probability));
        }
        (kept, received)
    }

    /// After a consistent sampler with 10 percent, a share of 20 percent kept every trace. After Go's ratio sampler
    /// with a thousandth, a share of 50 percent kept none.
    #[test]
    fn a_share_applies_to_the_traces_that_earlier_samplers_passed() {
        let low = |id: TraceId| {
            let [.., a, b, c, d, e, f, g, h] = id.0;
            u64::from_be_bytes([a, b, c, d, e, f, g, h])
        };
        let of_56_bits = move |id: TraceId| low(id) << 8 >> 8;
        type Sampler<'s> = &'s dyn Fn(TraceId) -> Option<&'static str>;
        let samplers: [(&str, Sampler<'_>); 7] = [
            ("none", &|_| Some("")),
            ("all, with a threshold", &|_| Some("ot=th:0")),
            ("consistent, 1 in 4", &move |id| {
                (of_56_bits(id) >= 0xc0 << 48).then_some("ot=th:c")
            }),
            ("the same, with its state lost", &move |id| {
                (of_56_bits(id) >= 0xc0 << 48).then_some("")
            }),
            (
                "Go and Python: the low 63 or 64 bits are small",
                &move |id| (low(id) >> 1 < 1 << 61).then_some(""),
            ),
            (
                "Java: the low 64 bits are near 0 as a signed number",
                &move |id| (low(id).cast_signed().unsigned_abs() < 1 << 61).then_some(""),
            ),
            ("a hash of the id", &|id| {
                xxh3_64(&id.0).is_multiple_of(4).then_some("")
            }),
        ];
        for (name, sampler) in samplers {
            for (percentage, share) in [(50.0, 0.5), (20.0, 0.2), (5.0, 0.05)] {
                let probability = from_percentage(percentage);
                for source in [Randomness::Trace, Randomness::salted("a")] {
                    let (kept, received) = kept(source, probability, sampler);
                    #[allow(clippy::cast_precision_loss)]
                    let found = kept as f64 / received as f64;
                    assert!(received > 9_000, "{name}: {received}");
                    assert!((found - share).abs() < 0.02, "{name}: {found} of {share}");
                }
            }
        }
    }

    #[test]
    fn a_trace_kept_at_a_low_probability_is_kept_at_higher_ones() {
        for number in 0..1_000 {
            let trace = TestTrace {
                trace_id: mixed_id(number),
                ..TestTrace::default()
            };
            let kept = [0.0, 1.0, 10.0, 50.0, 100.0]
                .map(|share| Randomness::Trace.keeps(&trace.facts(), from_percentage(share)));
            assert!(kept.is_sorted() && !kept[0] && kept[4], "{kept:?}");
        }
    }

    #[test]
    fn two_salts_decide_independently() {
        let half = from_percentage(50.0);
        let (a, b) = (Randomness::salted("a"), Randomness::salted("b"));
        let traces = (0..10_000).map(|number| TestTrace {
            trace_id: mixed_id(number),
            ..TestTrace::default()
        });
        let agree = traces.filter(|it| a.keeps(&it.facts(), half) == b.keeps(&it.facts(), half));
        let agree = agree.count();
        assert!((4_800..5_200).contains(&agree), "{agree}");
    }

    #[test]
    fn percentages_are_exact_at_both_ends() {
        assert_eq!(from_percentage(0.0), 0);
        assert_eq!(from_percentage(100.0), CERTAIN);
        assert_eq!(from_percentage(50.0), CERTAIN / 2);
        assert_eq!(from_percentage(1e-12), 1);
        assert_eq!(product(CERTAIN, CERTAIN), CERTAIN);
        assert_eq!(product(CERTAIN / 2, CERTAIN / 4), CERTAIN / 8);
    }
}
