//! The query tree. Native parameters and TraceQL compile to it, and one evaluator answers it.
//!
//! A [`Predicate`](crate::predicate::Predicate) tests one span. [`Spansets`] combine predicates within a trace, and
//! [`Metrics`] turn the resulting spans into time series.

mod build;
mod expression;
mod field;
mod filters;
mod metrics;
mod pattern;
mod placeholders;
mod spansets;
mod value;

pub use expression::{Arithmetic, Expression};
pub use field::{Field, Scope};
pub use filters::Filters;
pub use metrics::{Aggregation, Function, Metrics, MetricsQuery, Rank, Selection, Unit};
pub use pattern::{InvalidPattern, Pattern};
pub use spansets::{Aggregate, Join, Relation, Sides, Spansets, Statistic};
pub use value::Value;

/// A whole query.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Statement {
    /// It finds traces.
    Search(Spansets),
    /// It computes time series.
    Metrics(MetricsQuery),
}
