//! Finds the minutes in which trouble began and ended, from the counts of all spans.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use spandrel_model::ports::Query;
use spandrel_model::services::{Minute, StepValues};

use super::super::changes::{LEAST_FACTOR, LEAST_RISE};
use super::super::{AFTER, BEFORE, ExplainRequest, Period};
use crate::analysis::budget::Budget;
use crate::analysis::services::statistics;
use crate::analysis::slots::offloaded;
use crate::input::query::RangeInput;
use crate::input::services::StatisticsInput;

/// The steps of both periods, and the busiest operations. Every run of steps is tried on each.
const MOST_STEPS: u64 = 120;
const MOST_OPERATIONS: u64 = 500;
/// The steps that must precede the trouble.
const USUAL_STEPS: usize = 3;
/// The standard errors by which a run of steps must stand out.
const LEAST_ERRORS: f64 = 5.0;
/// These milliseconds are added to each duration, so that tiny spans do not count as doubled.
const TINY_MS: f64 = 10.0;
/// The least noise of the logarithm of a percentile, which comes from its buckets.
const BUCKET_NOISE: f64 = 0.1;

/// The times that the counts suggest.
#[derive(Default)]
pub(super) struct Onset<T> {
    /// A baseline, a period, and whether the counts stand out in that period. They are tried in this order.
    pub(super) candidates: Vec<([T; 2], bool)>,
    /// The run of steps that stands out most, and the greatest one apart from it.
    pub(super) unusual: Vec<T>,
}

/// Returns `None` if no steps stand out, or the counts cannot be read.
pub(super) async fn periods(
    query: &dyn Query,
    request: &ExplainRequest,
    budget: Budget,
) -> Option<Onset<Period>> {
    let (start, period) = (request.periods[BEFORE].start, request.settled(AFTER));
    let minutes = period.end.since(start).div_ceil(MOST_STEPS * Minute::NANOS);
    let input = StatisticsInput {
        range: RangeInput::new(None, (Some(start), Some(period.end))),
        services: Vec::from_iter(request.service.clone()),
        environment: request.scope.environment.clone(),
        namespace: request.scope.namespace.clone(),
        by: vec!["operation".to_owned()],
        step: Some(minutes * Minute::NANOS),
        limit: Some(MOST_OPERATIONS),
        timeout_ms: Some(budget.left_ms()),
        ..StatisticsInput::default()
    };
    let counts = statistics(query, request.tenant.clone(), input)
        .await
        .ok()?;
    let (from, step) = (
        counts.receipt.from,
        u64::from(counts.step_minutes?) * Minute::NANOS,
    );
    let asked = usize::try_from(period.start.since(from) / step).ok()?;
    let operations = Vec::from_iter(counts.series.into_iter().map(|one| one.steps));
    let steps = offloaded(move || Ok(trouble(&operations, asked)))
        .await
        .ok()??;
    let time = |at: usize| from.plus(at as u64 * step).min(request.periods[AFTER].end);
    let times = |own: Range<usize>| time(own.start)..time(own.end);
    let candidates = steps
        .candidates
        .into_iter()
        .map(|(both, is_onset)| (both.map(times), is_onset));
    Some(Onset {
        candidates: candidates.collect(),
        unusual: steps.unusual.into_iter().map(times).collect(),
    })
}

/// The usual steps, and the run that stands out most in all operations together. It ends after the step `asked` begins.
/// If it is over, the time since then comes first, because it must not hide lesser trouble that goes on.
fn trouble(operations: &[Vec<StepValues>], asked: usize) -> Option<Onset<Range<usize>>> {
    let length = operations.iter().map(Vec::len).min()?;
    let traffic = Vec::from_iter(
        (0..length).map(|at| operations.iter().map(|steps| steps[at].calls).sum::<u64>()),
    );
    let first = traffic.iter().position(|calls| *calls > 0)?;
    let last = traffic.iter().rposition(|calls| *calls > 0)?;
    let (mut scores, mut peaks) = (BTreeMap::<_, f64>::new(), BTreeSet::new());
    for curve in operations.iter().flat_map(|steps| curves(steps, &traffic)) {
        let mut peak = (0.0, None);
        for start in first + USUAL_STEPS..=last {
            for end in start.max(asked) + 1..=last + 1 {
                if let Some(errors) = curve.errors(start..end) {
                    *scores.entry((start, end)).or_default() += errors * errors;
                    if errors > peak.0 {
                        peak = (errors, Some((start, end)));
                    }
                }
            }
        }
        peaks.extend(peak.1);
    }
    let mut runs = Vec::from_iter(scores);
    runs.sort_by(|one, other| other.1.total_cmp(&one.1));
    let ((start, end), _) = *runs.first()?;
    let mut apart = runs
        .iter()
        .map(|((from, to), _)| *from..*to)
        .filter(|it| it.start > end || it.end < start);
    // Other runs may be mere parts of a long change.
    let other = apart.clone().find(|it| peaks.contains(&(it.start, it.end)));
    let unusual = Vec::from_iter(std::iter::once(start..end).chain(other));
    // The trouble may have begun late in the step before, and a few last steps may look healthy by chance.
    let (usual, goes_on) = (first..start - 1, |end| end + USUAL_STEPS > last);
    let candidates = if goes_on(end) {
        vec![([usual, start..length], true)]
    } else {
        let later = apart.find(|it| goes_on(it.end)).map(|it| it.start);
        vec![
            (
                [usual.clone(), later.unwrap_or(end + 1)..length],
                later.is_some(),
            ),
            ([usual, start..end], true),
        ]
    };
    Some(Onset {
        candidates,
        unusual,
    })
}

/// The duration, the failures and the silence of an operation.
fn curves(steps: &[StepValues], traffic: &[u64]) -> [Curve; 3] {
    let busy = steps.iter().filter(|one| one.calls > 0);
    let calls = busy.clone().map(|one| one.calls as f64).sum::<f64>() / busy.count() as f64;
    // The root of a small share has this noise, whatever the share is.
    let chance = 0.5 / calls.sqrt();
    let durations = steps
        .iter()
        .map(|one| one.p95_ms.map(|ms| (ms + TINY_MS).ln()));
    let failures = steps
        .iter()
        .map(|one| (one.calls > 0).then(|| (one.errors as f64 / one.calls as f64).sqrt()));
    // Only a step with ordinary traffic can miss an operation.
    let ordinary = traffic.iter().sum::<u64>() / (2 * traffic.len() as u64);
    let silence = steps
        .iter()
        .zip(traffic)
        .map(|(one, all)| (*all > ordinary).then_some(f64::from(one.calls == 0)));
    [
        Curve::new(durations.collect(), BUCKET_NOISE, LEAST_FACTOR.ln()),
        Curve::new(failures.collect(), chance, LEAST_RISE.sqrt() / 2.0),
        Curve::new(silence.collect(), chance.max(BUCKET_NOISE), 0.9),
    ]
}

/// A measure by step, which is worse when it is higher.
struct Curve {
    /// The sum and the number of the values before each step, and of all.
    sums: Vec<(f64, f64)>,
    noise: f64,
    least_rise: f64,
}

impl Curve {
    fn new(values: Vec<Option<f64>>, least_noise: f64, least_rise: f64) -> Self {
        let (mut sums, mut known, mut sum) = (vec![(0.0, 0.0)], Vec::new(), 0.0);
        for value in values {
            known.extend(value);
            sum += value.unwrap_or_default();
            sums.push((sum, known.len() as f64));
        }
        // A lasting change is only one of the differences between neighbours.
        let differences: f64 = known.windows(2).map(|pair| (pair[1] - pair[0]).abs()).sum();
        Self {
            sums,
            noise: least_noise.max(differences / known.len() as f64),
            least_rise,
        }
    }

    /// The standard errors by which these steps are worse than the others, if that is clear and large.
    fn errors(&self, steps: Range<usize>) -> Option<f64> {
        let (before, until, all) = (
            self.sums[steps.start],
            self.sums[steps.end],
            self.sums.last()?,
        );
        let (sum, inside) = (until.0 - before.0, until.1 - before.1);
        let outside = all.1 - inside;
        let rise = sum / inside - (all.0 - sum) / outside;
        let errors = rise / (self.noise * (inside.recip() + outside.recip()).sqrt());
        let since_before = sum / inside - before.0 / before.1;
        (since_before >= self.least_rise && errors >= LEAST_ERRORS).then_some(errors)
    }
}

#[cfg(test)]
mod tests {
    use spandrel_model::splitmix::mix;

    use super::*;

    /// The steps that are found if one of two operations has these calls, errors and milliseconds for a while.
    fn found(during: Range<u64>, changed: (u64, u64, f64)) -> Option<Range<usize>> {
        let operations = [0..0, during].map(|during| {
            Vec::from_iter((0..30).map(|at| {
                let (calls, errors, ms) = if during.contains(&at) {
                    changed
                } else {
                    (100, mix(at) % 2, 80.0)
                };
                StepValues {
                    calls,
                    errors,
                    p95_ms: (calls > 0).then_some(ms + (mix(at) % 30) as f64),
                }
            }))
        });
        trouble(&operations, 15)?
            .candidates
            .pop()
            .map(|([_, period], _)| period)
    }

    #[test]
    fn the_steps_of_slowness_failures_and_silence_are_found() {
        for changed in [(100, 0, 300.0), (100, 20, 80.0), (0, 0, 0.0)] {
            assert_eq!(found(28..30, changed), Some(28..30), "{changed:?}");
            assert_eq!(found(17..21, changed), Some(17..21), "{changed:?}");
            assert_eq!(found(8..30, changed), Some(8..30), "{changed:?}");
        }
    }

    #[test]
    fn noise_more_traffic_and_an_improvement_are_no_trouble() {
        assert_eq!(found(0..0, (0, 0, 0.0)), None);
        assert_eq!(found(20..30, (300, 1, 80.0)), None);
        assert_eq!(found(0..10, (100, 0, 300.0)), None);
    }
}
