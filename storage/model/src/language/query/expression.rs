//! Expressions that compute one value for each span.

use super::{Field, Pattern, Value};
use crate::predicate::Comparison;

/// An operator on two numbers.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Arithmetic {
    /// `+`
    Add,
    /// `-`
    Subtract,
    /// `*`
    Multiply,
    /// `/`
    Divide,
    /// `%`
    Remainder,
    /// `^`
    Power,
}

/// An expression on one span.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Expression {
    /// A constant.
    Constant(Value),
    /// The value of a field.
    Field(Field),
    /// `-a`
    Negate(Box<Expression>),
    /// `!a`
    Not(Box<Expression>),
    /// `a && b`
    And(Box<Expression>, Box<Expression>),
    /// `a || b`
    Or(Box<Expression>, Box<Expression>),
    /// `a + b` and the like.
    Arithmetic(Box<Expression>, Arithmetic, Box<Expression>),
    /// `a = b` and the like. With the constant `nil` it tests presence.
    Compare(Box<Expression>, Comparison, Box<Expression>),
    /// `a =~ "pattern"`
    Matches(Box<Expression>, Pattern),
    /// `a !~ "pattern"`
    Mismatches(Box<Expression>, Pattern),
}

impl Expression {
    /// Calls `visit` with each field that it reads.
    pub fn visit_fields(&self, visit: &mut dyn FnMut(&Field)) {
        match self {
            Self::Constant(_) => {}
            Self::Field(field) => visit(field),
            Self::Negate(one)
            | Self::Not(one)
            | Self::Matches(one, _)
            | Self::Mismatches(one, _) => one.visit_fields(visit),
            Self::And(left, right)
            | Self::Or(left, right)
            | Self::Arithmetic(left, _, right)
            | Self::Compare(left, _, right) => {
                left.visit_fields(visit);
                right.visit_fields(visit);
            }
        }
    }
}
