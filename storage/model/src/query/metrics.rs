//! Queries that compute time series from spans.

use super::{Arithmetic, Field, Spansets, Statistic};
use crate::ids::UnixNanos;
use crate::predicate::{Comparison, Number, Predicate};

/// A query for time series, with its hints.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct MetricsQuery {
    /// What it computes.
    pub metrics: Metrics,
    /// False after `with(extrapolate=false)`: each span counts once, whatever its sampling probability.
    pub extrapolate: bool,
    /// False after `with(exemplars=false)`.
    pub exemplars: bool,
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
