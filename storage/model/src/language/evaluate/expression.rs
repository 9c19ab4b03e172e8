//! Computes expressions, column by column.

use super::column::Column;
use super::rows::{RowsError, SpanRows};
use crate::predicate::Comparison;
use crate::query::{Arithmetic, Expression, Field, Value};
use crate::stop;

/// Supplies the column of a field.
type Fields<'a> = dyn FnMut(&Field) -> Result<Column, RowsError> + 'a;

impl Expression {
    /// Its value for each row. Conditions always give a boolean, and take anything but `true` as false. Arithmetic gives
    /// nil unless it has numbers and a result.
    ///
    /// # Errors
    /// When a field cannot be read.
    pub fn column(&self, rows: &mut dyn SpanRows) -> Result<Column, RowsError> {
        self.column_from(rows.len(), &mut |field| rows.column(field))
    }

    pub(super) fn column_from(
        &self,
        rows: usize,
        fields: &mut Fields<'_>,
    ) -> Result<Column, RowsError> {
        stop::check();
        let mut of = |operand: &Self| operand.column_from(rows, fields);
        Ok(match self {
            Self::Constant(value) => Column::constant(value.clone(), rows),
            Self::Field(field) => fields(field)?,
            Self::Negate(one) => of(one)?.map(negated),
            Self::Not(one) => of(one)?.map(|value| Value::Bool(!is_true(value))),
            Self::And(left, right) => {
                of(left)?.zip(of(right)?, |a, b| Value::Bool(is_true(a) && is_true(b)))
            }
            Self::Or(left, right) => {
                of(left)?.zip(of(right)?, |a, b| Value::Bool(is_true(a) || is_true(b)))
            }
            Self::Arithmetic(left, operator, right) => {
                of(left)?.zip(of(right)?, |a, b| computed(a, *operator, b))
            }
            Self::Compare(left, comparison, right) => match (left.is_nil(), right.is_nil()) {
                (true, false) => of(right)?.map(|value| presence(value, *comparison)),
                (false, true) => of(left)?.map(|value| presence(value, *comparison)),
                _ => of(left)?.zip(of(right)?, |a, b| Value::Bool(a.compares(*comparison, b))),
            },
            Self::Matches(one, pattern) => {
                of(one)?.map(|value| Value::Bool(value.matches(pattern)))
            }
            Self::Mismatches(one, pattern) => {
                of(one)?.map(|value| Value::Bool(value.is_like_text() && !value.matches(pattern)))
            }
        })
    }

    fn is_nil(&self) -> bool {
        matches!(self, Self::Constant(Value::Nil))
    }
}

pub(super) fn is_true(value: &Value) -> bool {
    matches!(value, Value::Bool(true))
}

/// The comparison of a value with the constant nil.
fn presence(value: &Value, comparison: Comparison) -> Value {
    let is_nil = matches!(value, Value::Nil);
    Value::Bool(match comparison {
        Comparison::Equal => is_nil,
        Comparison::NotEqual => !is_nil,
        _ => false,
    })
}

fn negated(value: &Value) -> Value {
    computed(&Value::Int(0), Arithmetic::Subtract, value)
}

/// Integers and durations give one of them where the result fits; anything else is computed with doubles.
pub(crate) fn computed(left: &Value, operator: Arithmetic, right: &Value) -> Value {
    let exact = match (left, operator, right) {
        (Value::Int(a), _, Value::Int(b)) => of_integers(*a, operator, *b).map(Value::Int),
        // These results are no durations, and a share of a duration must not be rounded to 0.
        (_, Arithmetic::Power, _)
        | (_, Arithmetic::Divide, Value::Duration(_))
        | (Value::Duration(_), Arithmetic::Multiply, Value::Duration(_)) => None,
        // Only integers divide to integers.
        (Value::Duration(a), Arithmetic::Divide, Value::Int(b)) if a.checked_rem(*b) != Some(0) => {
            None
        }
        (Value::Int(a) | Value::Duration(a), _, Value::Int(b) | Value::Duration(b)) => {
            of_integers(*a, operator, *b).map(Value::Duration)
        }
        _ => None,
    };
    let rounded = || of_doubles(left.number()?, operator, right.number()?).map(Value::Float);
    exact.or_else(rounded).unwrap_or_default()
}

fn of_integers(left: i64, operator: Arithmetic, right: i64) -> Option<i64> {
    match operator {
        Arithmetic::Add => left.checked_add(right),
        Arithmetic::Subtract => left.checked_sub(right),
        Arithmetic::Multiply => left.checked_mul(right),
        Arithmetic::Divide => left.checked_div(right),
        Arithmetic::Remainder => left.checked_rem(right),
        Arithmetic::Power => left.checked_pow(u32::try_from(right).ok()?),
    }
}

fn of_doubles(left: f64, operator: Arithmetic, right: f64) -> Option<f64> {
    let result = match operator {
        Arithmetic::Add => left + right,
        Arithmetic::Subtract => left - right,
        Arithmetic::Multiply => left * right,
        Arithmetic::Divide if right == 0.0 => return None,
        Arithmetic::Divide => left / right,
        Arithmetic::Remainder => left % right,
        Arithmetic::Power if left == 0.0 && right < 0.0 => return None,
        Arithmetic::Power => left.powf(right),
    };
    (!result.is_nan()).then_some(result)
}
