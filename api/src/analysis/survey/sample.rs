//! A weighted sample of the traces that a filter finds.

use std::sync::Arc;

use spandrel_model::search::Receipt;
use spandrel_model::survey::{SampledTrace, SurveyAnswer};

/// A trace of a sample, with what its stratum tells of it.
#[derive(Debug, Clone)]
pub(super) struct Sampled {
    pub(super) found: SampledTrace,
    /// The service and the name of its root span.
    pub(super) root: [Arc<str>; 2],
    pub(super) is_selected: bool,
}

/// The sample of a survey. The weights of each side add up to its number of traces.
#[derive(Debug, Clone, Default)]
pub(crate) struct Sample {
    pub(super) traces: Vec<Sampled>,
    /// The nodes have not examined all traces.
    pub(super) is_approximate: bool,
    /// The least duration of the slowest 5 percent of all traces, in nanoseconds.
    pub(super) slow_nanos: u64,
    /// The number of traces of equal weight that would tell as much as the examined ones.
    pub(super) effective_traces: f64,
    pub(super) receipt: Receipt,
}

impl From<SurveyAnswer> for Sample {
    fn from(SurveyAnswer { survey, receipt }: SurveyAnswer) -> Self {
        let (mut traces, mut total, mut squares) = (Vec::new(), 0.0, 0.0);
        for one in survey.sample.into_roots() {
            for (stratum, is_selected) in one.strata.iter().zip([false, true]) {
                let pairs = stratum.traces.iter().zip(stratum.weighted());
                squares += pairs.map(|(own, all)| own.sent * all.sent).sum::<f64>();
                total += stratum.sent;
                traces.extend(stratum.weighted().map(|found| Sampled {
                    found,
                    root: one.root.clone(),
                    is_selected,
                }));
            }
        }
        Self {
            traces,
            is_approximate: survey.is_approximate,
            slow_nanos: survey.durations.slow_nanos(),
            effective_traces: total * total / squares.max(1.0),
            receipt,
        }
    }
}

/// Rounds a weighted count to an integer.
pub(crate) fn rounded(count: f64) -> u64 {
    // Weights are not negative, and the cast saturates.
    #[allow(clippy::cast_possible_truncation, clippy::cast_sign_loss)]
    let whole = count.round() as u64;
    whole
}

#[cfg(test)]
pub(super) mod test_support {
    use spandrel_model::ids::{TraceId, UnixNanos};

    use super::*;

    /// A trace without a failure, which starts at its number and stands for itself.
    pub(in crate::analysis::survey) fn sampled(number: u32) -> Sampled {
        let found = SampledTrace {
            trace_id: TraceId((u128::from(number) + 1).to_be_bytes()),
            start: UnixNanos(number.into()),
            duration: 1,
            span_count: 3,
            error_count: 0,
            stored: 1.0,
            sent: 1.0,
        };
        Sampled {
            found,
            root: ["shop".into(), "GET /".into()],
            is_selected: false,
        }
    }

    pub(in crate::analysis::survey) fn sample(traces: Vec<Sampled>) -> Sample {
        Sample {
            traces,
            ..Sample::default()
        }
    }
}
