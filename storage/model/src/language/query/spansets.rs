//! Queries on the spans of one trace.

use super::{Expression, Field, Value};
use crate::predicate::{Comparison, Predicate, Test};

/// A step that turns sets of spans into other sets. A search begins with one set of all spans of a trace, and the trace
/// matches if a set is left.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Spansets {
    /// `{ … }`: the spans that meet a condition.
    Filter(Predicate),
    /// `a && b`, `a >> b` and the like.
    Join(Box<Spansets>, Join, Box<Spansets>),
    /// `a | b | …`: each stage takes the sets of the one before.
    Pipeline(Vec<Spansets>),
    /// `count() > 2` and the like: the sets whose aggregate compares so with a number or a duration.
    Aggregate(Aggregate, Comparison, Value),
    /// `by(x)`: one set for each value.
    By(Expression),
    /// `coalesce()`: all sets joined again.
    Coalesce,
    /// `select(x, y)`: adds fields to the spans of a result.
    Select(Vec<Field>),
}

/// An operator between two queries.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Join {
    /// `&&`: the spans of both, if both have some.
    And,
    /// `||`: the spans of both.
    Or,
    /// A structural operator.
    Structure(Relation, Sides),
}

/// What a right-hand span is of a left-hand one.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Relation {
    /// `>`
    Child,
    /// `>>`
    Descendant,
    /// `<`
    Parent,
    /// `<<`
    Ancestor,
    /// `~`
    Sibling,
}

/// The spans that a structural operator returns.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Sides {
    /// The right-hand spans that are in the relation.
    Right,
    /// `!`: the right-hand spans that are not.
    Unrelated,
    /// `&`: the spans of both sides that are in the relation.
    Both,
}

/// A number that describes a set of spans.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Aggregate {
    /// `count()`
    Count,
    /// `max(duration)` and the like.
    Of(Statistic, Expression),
}

/// A way to reduce numbers to one.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Statistic {
    /// `min`
    Min,
    /// `max`
    Max,
    /// `avg`
    Avg,
    /// `sum`
    Sum,
}

impl Default for Spansets {
    /// `{}`
    fn default() -> Self {
        Self::Filter(Predicate::default())
    }
}

impl From<Predicate> for Spansets {
    fn from(predicate: Predicate) -> Self {
        Self::Filter(predicate)
    }
}

impl Spansets {
    /// The tests of all its filters.
    #[must_use]
    pub fn tests(&self) -> Vec<&Test> {
        match self {
            Self::Filter(predicate) => predicate.tests(),
            Self::Join(left, _, right) => [left.tests(), right.tests()].concat(),
            Self::Pipeline(stages) => stages.iter().flat_map(Self::tests).collect(),
            Self::Aggregate(..) | Self::By(_) | Self::Coalesce | Self::Select(_) => Vec::new(),
        }
    }

    /// Calls `visit` with each field that it reads or selects.
    pub fn visit_fields(&self, visit: &mut dyn FnMut(&Field)) {
        match self {
            Self::Filter(predicate) => predicate.visit_fields(visit),
            Self::Join(left, _, right) => {
                left.visit_fields(visit);
                right.visit_fields(visit);
            }
            Self::Pipeline(stages) => stages.iter().for_each(|one| one.visit_fields(visit)),
            Self::Aggregate(Aggregate::Of(_, expression), ..) | Self::By(expression) => {
                expression.visit_fields(visit);
            }
            Self::Aggregate(Aggregate::Count, ..) | Self::Coalesce => {}
            Self::Select(fields) => fields.iter().for_each(visit),
        }
    }
}
