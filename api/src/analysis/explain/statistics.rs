//! Tells a change from chance. The spans of one trace are not independent, so a trace is one point.

use std::collections::BTreeMap;

use super::plan::Stratum;
use super::record::{Observation, Record};

/// The traces that each side of a test needs.
pub(super) const LEAST_TRACES: usize = 3;
/// The traces from which the absence of something counts.
pub(super) const ENOUGH_TRACES: f64 = 30.0;
/// The standard errors between two means that differ for certain. Thousands of them are tested.
pub(super) const CERTAIN: f64 = 4.0;
/// Those from which a difference is not ruled out.
pub(super) const LIKELY: f64 = 3.0;

/// The least standard deviation of the logarithm of a time.
pub(super) const LEAST_SPREAD: f64 = 0.2;

/// A time is extreme if it is so many times the 98th percentile of the usual ones.
const EXTREME_FACTOR: f64 = 4.0;

/// The G-test overrates small numbers, so it counts so many failed traces fewer.
const FORGIVEN_FAILURES: usize = 2;

/// The unit of a measure.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Scale {
    Time,
    Calls,
    Share,
    /// A share of failures. Surveys count those among all stored traces, and not only among those that are read.
    Failures,
}

/// The observations of one key in one trace.
pub(super) struct Point {
    pub(super) value: f64,
    pub(super) spans: f64,
    pub(super) impact: f64,
    pub(super) request_ms: f64,
    pub(super) batch: f64,
    trace: usize,
    weight: f64,
    /// The number of stored traces that it stands for.
    stored: f64,
    stratum: (usize, Stratum),
}

pub(super) struct Points(Vec<Point>);

/// The mean of one side, on the scale of the test.
struct Estimate {
    mean: f64,
    /// The variance of the points.
    spread: f64,
    /// The variance of the mean.
    error: f64,
    size: f64,
}

/// A quotient that is 0 if there is nothing to divide.
pub(super) fn ratio(sum: f64, count: f64) -> f64 {
    // The sum of no floats is -0, which would be printed with its sign.
    (sum + 0.0) / count.max(f64::MIN_POSITIVE)
}

impl Points {
    pub(super) fn of(record: &Record, observations: &[Observation]) -> Self {
        let points = observations
            .chunk_by(|one, other| one.trace == other.trace)
            .map(|all| {
                let (trace, sum) = (
                    &record.traces[all[0].trace],
                    |of: fn(&Observation) -> f64| all.iter().map(of).sum::<f64>(),
                );
                Point {
                    value: ratio(sum(|one| one.sum), sum(|one| one.spans)),
                    spans: sum(|one| one.spans),
                    impact: sum(|one| one.impact),
                    request_ms: all[0].request_ms,
                    batch: all[0].batch.into(),
                    trace: all[0].trace,
                    weight: trace.weight * sum(|one| one.factor) / all.len() as f64,
                    stratum: (trace.planned.stratum, record.strata[trace.planned.stratum]),
                    stored: trace.sent * trace.planned.found.stored / trace.planned.found.sent,
                }
            });
        Self(points.collect())
    }

    pub(super) fn len(&self) -> usize {
        self.0.len()
    }

    pub(super) fn weight(&self) -> f64 {
        self.0.iter().map(|one| one.weight).sum()
    }

    /// The number of each trace, and its share of the weight.
    pub(super) fn shares(&self) -> impl Iterator<Item = (usize, f64)> {
        let weight = self.weight();
        self.0
            .iter()
            .map(move |one| (one.trace, ratio(one.weight, weight)))
    }

    pub(super) fn mean(&self) -> f64 {
        self.mean_of(|one| one.value)
    }

    /// It is 0 without points.
    pub(super) fn mean_of(&self, of: impl Fn(&Point) -> f64) -> f64 {
        let terms = self.0.iter().map(|one| one.weight * of(one));
        ratio(terms.sum(), self.weight())
    }

    /// The standard errors between these and the `usual` ones, in the direction in which their means differ.
    pub(super) fn errors_from(&self, usual: &Self, scale: Scale) -> f64 {
        self.errors_beyond(usual, scale, 0.0)
    }

    /// The same if the difference of the means has a `further` variance.
    pub(super) fn errors_beyond(&self, usual: &Self, scale: Scale, further: f64) -> f64 {
        if self.len().min(usual.len()) < LEAST_TRACES {
            return 0.0;
        }
        let (before, after) = (usual.estimate(scale), self.estimate(scale));
        // A few equal values must not make any difference certain.
        let least: f64 = match scale {
            Scale::Time => LEAST_SPREAD,
            Scale::Calls => 0.15,
            Scale::Share | Scale::Failures => 0.1,
        };
        let spread = before.spread.max(least.powi(2));
        let error = before.error.max(spread / before.size) + after.error.max(spread / after.size);
        let of_means = (after.mean - before.mean) * (self.mean() - usual.mean()).signum()
            / (error + further).sqrt();
        let sizes = [before.size, after.size];
        let of_shares = match scale {
            _ if (usual.len() as f64) < ENOUGH_TRACES => 0.0,
            // A few very slow requests hardly move a mean of logarithms.
            Scale::Time => {
                let least = EXTREME_FACTOR * (usual.quantile(0.98) + 1.0);
                self.errors_of_shares(usual, sizes, least, 0)
            }
            // The variance of a small side with many failures says little about chance.
            Scale::Failures => self.errors_of_shares(usual, sizes, 0.0, FORGIVEN_FAILURES),
            Scale::Calls | Scale::Share => 0.0,
        };
        of_means.max(of_shares)
    }

    /// The value below which this share of the points lies.
    pub(super) fn quantile(&self, share: f64) -> f64 {
        let (mut points, mut left) = (Vec::from_iter(&self.0), share * self.weight());
        points.sort_by(|one, other| one.value.total_cmp(&other.value));
        let reaches = |one: &&Point| {
            left -= one.weight;
            left <= 0.0
        };
        points
            .into_iter()
            .find(reaches)
            .map_or(0.0, |one| one.value)
    }

    /// The root of the G-test for the shares of the points above `least`. So many of these points are `forgiven`.
    fn errors_of_shares(&self, usual: &Self, sizes: [f64; 2], least: f64, forgiven: usize) -> f64 {
        let [was, now] = [usual, self].map(|side| side.mean_of(|one| f64::from(one.value > least)));
        // A trace with a great weight is still only one.
        let count = self.0.iter().filter(|one| one.value > least).count();
        let now = now.min(count.saturating_sub(forgiven) as f64 / sizes[1]);
        let pooled = (was * sizes[0] + now * sizes[1]) / (sizes[0] + sizes[1]);
        let term = |seen: f64, expected: f64| {
            if seen > 0.0 {
                seen * (seen / expected).ln()
            } else {
                0.0
            }
        };
        let [before, after] =
            [was, now].map(|share| term(share, pooled) + term(1.0 - share, 1.0 - pooled));
        if now > was {
            (2.0 * (sizes[0] * before + sizes[1] * after)).sqrt()
        } else {
            0.0
        }
    }

    /// It has two parts: the chance in the members of the strata, and that in the choice among them. The second is small
    /// where members are alike, so a few reads tell much about a stratum of failures.
    fn variance_of_sum(&self, term: impl Fn(&Point) -> f64) -> f64 {
        let mut strata = BTreeMap::new();
        for one in &self.0 {
            let (_, sum, squares) =
                strata
                    .entry(one.stratum.0)
                    .or_insert((one.stratum.1, 0.0, 0.0));
            *sum += term(one);
            *squares += term(one).powi(2);
        }
        let variances =
            strata
                .into_values()
                .map(|(Stratum { members, read, .. }, sum, squares)| {
                    let within = if read < LEAST_TRACES as f64 {
                        squares
                    } else {
                        (read * squares - sum * sum) / (read - 1.0)
                    };
                    (read * squares + (members - read) * within) / members
                });
        variances.sum()
    }

    fn estimate(&self, scale: Scale) -> Estimate {
        // With logarithms, one long pause does not decide.
        let scaled = |one: &Point| {
            if matches!(scale, Scale::Time | Scale::Calls) {
                one.value.ln_1p()
            } else {
                one.value
            }
        };
        let (mean, weight) = (self.mean_of(scaled), self.weight());
        let seen = |one: &Point| {
            if scale == Scale::Failures {
                one.stored.max(1.0)
            } else {
                1.0
            }
        };
        Estimate {
            mean,
            spread: self.mean_of(|one| (scaled(one) - mean).powi(2)),
            error: self.variance_of_sum(|one| (scaled(one) - mean) * one.weight / weight),
            size: weight / self.mean_of(|one| one.weight / seen(one)),
        }
    }
}
