//! Compares values with the types of TraceQL: numbers by value, and never values of different types.

use std::cmp::Ordering;

use crate::batch::{SpanKind, StatusCode};
use crate::otlp::RawValue;
use crate::predicate::{Check, Comparison, Number};
use crate::query::{Pattern, Value};

/// A borrowed value that is neither nil nor a list. A duration is an integer.
#[derive(Debug, Clone, Copy)]
pub(super) enum Scalar<'a> {
    Text(&'a str),
    Int(i64),
    Float(f64),
    Bool(bool),
    Status(StatusCode),
    Kind(SpanKind),
}

impl<'a> Scalar<'a> {
    pub(super) fn of(value: &'a Value) -> Option<Self> {
        Some(match value {
            Value::Text(text) => Self::Text(text),
            Value::Int(int) | Value::Duration(int) => Self::Int(*int),
            Value::Float(float) => Self::Float(*float),
            Value::Bool(holds) => Self::Bool(*holds),
            Value::Status(status) => Self::Status(*status),
            Value::Kind(kind) => Self::Kind(*kind),
            Value::Nil | Value::List(_) => return None,
        })
    }

    pub(super) fn of_raw(value: RawValue<'a>) -> Option<Self> {
        Some(match value {
            RawValue::Text(text) => Self::Text(text),
            RawValue::Int(int) => Self::Int(int),
            RawValue::Double(float) => Self::Float(float),
            RawValue::Bool(holds) => Self::Bool(holds),
            RawValue::List(_) | RawValue::Map(_) | RawValue::Other(_) => return None,
        })
    }

    /// A number that values have in common if they can be compared.
    pub(super) fn family(self) -> u8 {
        match self {
            Self::Text(_) => 0,
            Self::Int(_) | Self::Float(_) => 1,
            Self::Bool(_) => 2,
            Self::Status(_) => 3,
            Self::Kind(_) => 4,
        }
    }

    /// `None` for values of different families, and for NaN.
    fn order(self, other: Self) -> Option<Ordering> {
        Some(match (self, other) {
            (Self::Text(a), Self::Text(b)) => a.cmp(b),
            (Self::Int(a), Self::Int(b)) => a.cmp(&b),
            (Self::Float(a), Self::Float(b)) => a.partial_cmp(&b)?,
            (Self::Int(a), Self::Float(b)) => Number::new(b)?.order_of_int(a),
            (Self::Float(a), Self::Int(b)) => Number::new(a)?.order_of_int(b).reverse(),
            (Self::Bool(a), Self::Bool(b)) => a.cmp(&b),
            (Self::Status(a), Self::Status(b)) => a.cmp(&b),
            (Self::Kind(a), Self::Kind(b)) => a.cmp(&b),
            _ => return None,
        })
    }

    /// Only texts and numbers are less or greater than others.
    #[inline]
    pub(super) fn compares(self, comparison: Comparison, other: Self) -> bool {
        let order = self.order(other);
        match comparison {
            Comparison::Equal => order == Some(Ordering::Equal),
            Comparison::NotEqual => {
                self.family() == other.family() && order != Some(Ordering::Equal)
            }
            _ => {
                matches!(self, Self::Text(_) | Self::Int(_) | Self::Float(_))
                    && order.is_some_and(|order| comparison.admits(order))
            }
        }
    }
}

impl Value {
    /// Whether it compares so with another value. Numbers and durations compare by value; nil and values of different
    /// types pass no comparison, not even `!=`. A list passes if an element does, but `!=` only if no element is equal.
    #[must_use]
    pub fn compares(&self, comparison: Comparison, other: &Self) -> bool {
        match (Scalar::of(self), Scalar::of(other)) {
            (Some(left), Some(right)) => left.compares(comparison, right),
            _ if matches!(self, Self::Nil) || matches!(other, Self::Nil) => false,
            _ if comparison == Comparison::NotEqual => {
                let families = self.families() & other.families();
                families != 0 && !self.compares(Comparison::Equal, other)
            }
            (None, Some(right)) => self.any(&mut |left| left.compares(comparison, right)),
            (Some(left), None) => other.any(&mut |right| left.compares(comparison, right)),
            (None, None) => lists_compare(self, comparison, other),
        }
    }

    /// Whether it passes, or an element of it does.
    pub(super) fn any<'a>(&'a self, passes: &mut dyn FnMut(Scalar<'a>) -> bool) -> bool {
        match self {
            Self::List(elements) => elements.iter().any(|element| element.any(passes)),
            _ => Scalar::of(self).is_some_and(passes),
        }
    }

    /// One bit for each family that it can be compared with. An empty list differs from every value.
    fn families(&self) -> u8 {
        match self {
            Self::List(elements) if elements.is_empty() => u8::MAX,
            Self::List(elements) => elements.iter().fold(0, |bits, one| bits | one.families()),
            _ => Scalar::of(self).map_or(0, |scalar| 1 << scalar.family()),
        }
    }

    /// Whether it is text that matches, or has such an element.
    pub(super) fn matches(&self, pattern: &Pattern) -> bool {
        self.any(&mut |one| matches!(one, Scalar::Text(text) if pattern.matches(text)))
    }

    /// Whether it is text, or has an element that is, or is an empty list.
    pub(super) fn is_like_text(&self) -> bool {
        self.families() & 1 << Scalar::Text("").family() != 0
    }
}

/// Whether some pair of elements compares so. One list is sorted, because trying all pairs takes quadratic time.
fn lists_compare(left: &Value, comparison: Comparison, right: &Value) -> bool {
    let mut sorted = Vec::new();
    right.any(&mut |element| {
        sorted.extend(element.order(element).map(|_| element));
        false
    });
    let order = |a: Scalar<'_>, b: Scalar<'_>| {
        let families = a.family().cmp(&b.family());
        families.then_with(|| a.order(b).unwrap_or(Ordering::Equal))
    };
    sorted.sort_unstable_by(|a, b| order(*a, *b));
    left.any(&mut |element| {
        let least = sorted.partition_point(|one| one.family() < element.family());
        let nearest = sorted.partition_point(|one| order(*one, element).is_lt());
        let end = sorted.partition_point(|one| one.family() <= element.family());
        let mut candidates = [least, nearest, end.saturating_sub(1)].into_iter();
        candidates.any(|at| (sorted.get(at)).is_some_and(|one| element.compares(comparison, *one)))
    })
}

impl Check {
    /// Whether a value passes it.
    #[must_use]
    pub fn admits(&self, value: &Value) -> bool {
        match self {
            Self::Present => !matches!(value, Value::Nil),
            Self::Compare(comparison, constant) => value.compares(*comparison, constant),
            Self::Matches(pattern) => value.matches(pattern),
            Self::Mismatches(pattern) => value.is_like_text() && !value.matches(pattern),
        }
    }
}
