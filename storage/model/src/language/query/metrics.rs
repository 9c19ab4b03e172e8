//! Queries that compute time series from spans.

use super::{Arithmetic, Field, Spansets, Statistic};
use crate::ids::UnixNanos;
use crate::predicate::{Comparison, Number, Predicate, Test};

/// A query for time series, with its hints.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct MetricsQuery {
    /// What it computes.
    pub metrics: Metrics,
    /// False after `with(extrapolate=false)`: each span counts once, whatever its sampling probability.
    pub extrapolate: bool,
    /// False after `with(exemplars=false)`.
    pub exemplars: bool,
    /// False after `with(sample=false)`: no sample stands for the stored spans.
    pub sample: bool,
}

/// An expression whose result is a list of series.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Metrics {
    /// `{ … } | rate() by (…)` and the like.
    Aggregation(Box<Aggregation>),
    /// A number, as an operand beside series.
    Constant(Number),
    /// `(a) / (b)` and the like: series with the same labels, step by step.
    Arithmetic(Box<Metrics>, Arithmetic, Box<Metrics>),
    /// `a | topk(5)` and `a | bottomk(5)`.
    Rank(Box<Metrics>, Rank, usize),
    /// `a > 5`: the samples that compare so. A duration is in seconds.
    Filter(Box<Metrics>, Comparison, Number),
}

/// Which samples of a step are kept.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Rank {
    /// The greatest.
    Top,
    /// The least.
    Bottom,
}

/// Spans, reduced to series.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Aggregation {
    /// The spans that count.
    pub spans: Spansets,
    /// What is computed for each step.
    pub function: Function,
    /// Each combination of values of these fields has its own series.
    pub by: Vec<Field>,
}

/// What is computed from the spans of a step.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Function {
    /// `rate()`
    Rate,
    /// `count_over_time()`
    Count,
    /// `max_over_time(x)` and the like.
    OverTime(Statistic, Field),
    /// `histogram_over_time(x)`
    Histogram(Field),
    /// `quantile_over_time(x, 0.5, 0.9)`
    Quantiles(Field, Vec<Number>),
    /// `compare({ … }, top, from, to)`
    Compare(Selection),
    /// `cost()`: the [cost](crate::series::Costs) of kept spans by the one field of `by`, or without one by attribute key. It
    /// gives no series, so only nodes may write it.
    Cost,
}

/// The spans that `compare` sets against the others.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Selection {
    /// Their condition.
    pub predicate: Predicate,
    /// Most values of each attribute in the result.
    pub top: usize,
    /// If set, they also start in this range.
    pub range: Option<(UnixNanos, UnixNanos)>,
}

/// What the values of series measure.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Unit {
    /// A count, a ratio, or the unknown unit of an attribute.
    None,
    /// Seconds.
    Seconds,
    /// Spans a second.
    PerSecond,
}

impl Unit {
    /// The word that the API uses.
    #[must_use]
    pub fn as_str(self) -> &'static str {
        match self {
            Self::None => "",
            Self::Seconds => "seconds",
            Self::PerSecond => "perSecond",
        }
    }
}

impl MetricsQuery {
    /// Its aggregations, from left to right.
    #[must_use]
    pub fn aggregations(&self) -> Vec<&Aggregation> {
        let mut found = Vec::new();
        let mut open = vec![&self.metrics];
        while let Some(metrics) = open.pop() {
            match metrics {
                Metrics::Aggregation(aggregation) => found.push(&**aggregation),
                Metrics::Constant(_) => {}
                Metrics::Arithmetic(left, _, right) => open.extend([&**right, &**left]),
                Metrics::Rank(inner, ..) | Metrics::Filter(inner, ..) => open.push(inner),
            }
        }
        found
    }

    /// Whether a sample of the stored spans may stand for all. No sample tells a minimum or a maximum.
    #[must_use]
    pub fn may_sample(&self) -> bool {
        let is_extreme = |one: &Aggregation| {
            matches!(
                one.function,
                Function::OverTime(Statistic::Min | Statistic::Max, _)
            )
        };
        self.sample && !self.aggregations().into_iter().any(is_extreme)
    }

    /// The `topk` or `bottomk` that directly follows its only aggregation, if that has one series for each value. Such a query
    /// need not hold all series at once.
    #[must_use]
    pub fn ranking(&self) -> Option<(Rank, usize)> {
        let mut metrics = &self.metrics;
        while let Metrics::Rank(inner, ..) | Metrics::Filter(inner, ..) = metrics {
            if let (Metrics::Rank(_, rank, count), Metrics::Aggregation(one)) = (metrics, &**inner)
            {
                let has_one_series = match &one.function {
                    Function::Rate | Function::Count | Function::OverTime(..) => true,
                    Function::Quantiles(_, shares) => shares.len() == 1,
                    Function::Histogram(_) | Function::Compare(_) | Function::Cost => false,
                };
                return has_one_series.then_some((*rank, *count));
            }
            metrics = inner;
        }
        None
    }

    /// The tests by which it selects spans.
    #[must_use]
    pub fn tests(&self) -> Vec<&Test> {
        let mut tests = Vec::new();
        for aggregation in self.aggregations() {
            tests.extend(aggregation.spans.tests());
            if let Function::Compare(selection) = &aggregation.function {
                tests.extend(selection.predicate.tests());
            }
        }
        tests
    }

    /// The unit of its values, or of the label `__bucket` for a histogram. A factor leaves none, because it usually
    /// converts to another: `* 1000`, `* 60`.
    #[must_use]
    pub fn unit(&self) -> Unit {
        self.metrics.unit().unwrap_or(Unit::None)
    }
}

impl Metrics {
    /// `None` for a constant, which takes the unit of what it is added to.
    fn unit(&self) -> Option<Unit> {
        match self {
            Self::Aggregation(aggregation) => Some(match &aggregation.function {
                Function::Rate => Unit::PerSecond,
                other if other.measured().is_some_and(Field::is_duration) => Unit::Seconds,
                _ => Unit::None,
            }),
            Self::Constant(_) => None,
            Self::Rank(inner, ..) | Self::Filter(inner, ..) => inner.unit(),
            Self::Arithmetic(left, operator, right) => {
                let (left, right) = (left.unit(), right.unit());
                let unit = left.or(right)?;
                let is_sum = matches!(operator, Arithmetic::Add | Arithmetic::Subtract);
                let stays = is_sum && right.is_none_or(|right| right == unit);
                Some(if stays { unit } else { Unit::None })
            }
        }
    }
}

impl Aggregation {
    /// The fields that it groups by, measures or selects by; those of `spans` are not among them.
    #[must_use]
    pub fn fields(&self) -> Vec<Field> {
        let mut fields = self.by.clone();
        fields.extend(self.function.measured().cloned());
        if let Function::Compare(selection) = &self.function {
            let predicate = &selection.predicate;
            predicate.visit_fields(&mut |field| fields.push(field.clone()));
        }
        fields
    }
}

impl Function {
    /// The field whose numbers it reads.
    #[must_use]
    pub fn measured(&self) -> Option<&Field> {
        match self {
            Self::OverTime(_, field) | Self::Histogram(field) | Self::Quantiles(field, _) => {
                Some(field)
            }
            Self::Rate | Self::Count | Self::Compare(_) | Self::Cost => None,
        }
    }
}
