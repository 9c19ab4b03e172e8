//! A weighted sample of the traces that a filter finds.

use spandrel_model::batch::StatusCode;
use spandrel_model::search::{FoundTrace, Receipt};

/// A trace of a sample.
#[derive(Debug, Clone)]
pub(super) struct Sampled {
    pub(super) found: FoundTrace,
    /// Number of stored traces that it represents, including itself.
    pub(super) stored: f64,
    /// Number of received traces that it represents. If a policy keeps one trace of twenty, this is twenty times
    /// `stored`. It is 0 for a trace that was kept only for its link to a failed one.
    pub(super) sent: f64,
}

impl Sampled {
    pub(super) fn has_failed(&self) -> bool {
        has_failed(&self.found)
    }
}

/// Whether any span of the trace has failed.
pub(super) fn has_failed(found: &FoundTrace) -> bool {
    found.error_count > 0 || found.status == StatusCode::Error
}

/// The traces that a survey has read.
#[derive(Debug, Clone)]
pub(crate) struct Sample {
    pub(super) traces: Vec<Sampled>,
    /// True if some stored traces were not read, so that the others represent them.
    pub(super) is_cut: bool,
    pub(super) receipt: Receipt,
}

impl Sample {
    /// The traces that represent any received ones.
    pub(super) fn weighted(&self) -> impl Iterator<Item = &Sampled> {
        self.traces.iter().filter(|trace| trace.sent > 0.0)
    }

    /// Whether the counts are estimates, because some traces were not read or not kept, or have no weight.
    pub(super) fn is_estimate(&self) -> bool {
        let is_weighted = |trace: &Sampled| trace.sent > trace.stored || trace.sent <= 0.0;
        self.is_cut || self.traces.iter().any(is_weighted)
    }

    /// The 95th percentile of the durations in nanoseconds. If no duration has 95 percent of the traces below it, the
    /// longest one. Traces without a weight count only if there are no others.
    pub(super) fn slow_nanos(&self) -> u64 {
        let weighted = self
            .weighted()
            .map(|trace| (trace.found.duration, trace.sent));
        let mut durations: Vec<(u64, f64)> = weighted.collect();
        if durations.is_empty() {
            durations.extend(
                self.traces
                    .iter()
                    .map(|trace| (trace.found.duration, trace.stored)),
            );
        }
        durations.sort_unstable_by_key(|(duration, _)| *duration);
        let total: f64 = durations.iter().map(|(_, weight)| weight).sum();
        let mut below = 0.0;
        let mut at = 0;
        // Traces of equal duration are counted together.
        for same in durations.chunk_by(|one, other| one.0 == other.0) {
            at = same.first().map_or(at, |(duration, _)| *duration);
            // The sum of weights has rounding errors.
            if below >= total * (0.95 - 1e-9) {
                break;
            }
            below += same.iter().map(|(_, weight)| weight).sum::<f64>();
        }
        at
    }
}

/// Rounds a weighted count to an integer.
pub(super) fn rounded(count: f64) -> u64 {
    // Weights are not negative, and the cast saturates.
    #[allow(clippy::cast_possible_truncation, clippy::cast_sign_loss)]
    let whole = count.round() as u64;
    whole
}

#[cfg(test)]
pub(super) mod test_support {
    use spandrel_model::ids::{TraceId, UnixNanos};
    use spandrel_model::search::TraceState;

    use super::*;

    /// A kept trace without a failure.
    pub(in crate::analysis::survey) fn found(number: u32, start: u64, duration: u64) -> FoundTrace {
        let mut id = [1; 16];
        id[..4].copy_from_slice(&number.to_be_bytes());
        FoundTrace {
            trace_id: TraceId(id),
            root_service: "shop".to_owned(),
            root_operation: "GET /".to_owned(),
            root_is_guessed: false,
            start: UnixNanos(start),
            earliest: UnixNanos(start),
            duration,
            status: StatusCode::Unset,
            span_count: 3,
            error_count: 0,
            services: vec!["shop".to_owned()],
            state: TraceState::Kept,
            policy: "all".to_owned(),
            probability: 1.0,
            matched_spans: Vec::new(),
            details: None,
        }
    }

    /// A sample from pairs of trace and weight.
    pub(in crate::analysis::survey) fn sample(traces: Vec<(FoundTrace, f64)>) -> Sample {
        let sampled = traces.into_iter().map(|(found, sent)| Sampled {
            found,
            stored: 1.0,
            sent,
        });
        Sample {
            traces: sampled.collect(),
            is_cut: false,
            receipt: Receipt::default(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::test_support::{found, sample};

    #[test]
    fn linked_traces_decide_what_is_slow_only_without_others() {
        let linked = || (1..=100).map(|number| (found(number, 1, number.into()), 0.0));
        let alone = sample(linked().collect());
        assert_eq!((alone.slow_nanos(), alone.is_estimate()), (96, true));
        let mixed = sample(linked().chain([(found(0, 1, 7), 1.0)]).collect());
        assert_eq!(mixed.slow_nanos(), 7);
    }

    #[test]
    fn the_slowest_five_percent_are_by_weight() {
        let slow = |durations: Vec<(u64, f64)>| {
            let traces = durations.into_iter();
            let traces = traces.map(|(duration, weight)| (found(1, 1, duration), weight));
            sample(traces.collect()).slow_nanos()
        };
        assert_eq!(slow(Vec::new()), 0);
        assert_eq!(
            slow((1..=100).map(|duration| (duration, 1.0)).collect()),
            96
        );
        assert_eq!(slow(vec![(10, 1.0), (20, 1.0), (30, 1.0)]), 30);
        assert_eq!(slow(vec![(10, 20.0), (20, 1.0)]), 20);
        // one trace in twenty-one is the slowest
        assert_eq!(slow(vec![(50, 0.5), (10, 20.0), (50, 0.5)]), 50);
        assert_eq!(slow(vec![(7, 1.0); 9]), 7);
    }
}
