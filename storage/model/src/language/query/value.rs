//! The values of fields and constants.

use std::cmp::Ordering;
use std::hash::{Hash, Hasher};

use crate::batch::{SpanKind, StatusCode};

/// A value of a query. Its equality and order are those of a group key: values of different types differ. Conditions
/// compare numbers by value instead.
#[derive(Debug, Clone, Default)]
pub enum Value {
    /// No value: the span lacks the attribute.
    #[default]
    Nil,
    /// Text. Ids are lowercase hexadecimal text.
    Text(String),
    /// An integer.
    Int(i64),
    /// A double.
    Float(f64),
    /// A boolean.
    Bool(bool),
    /// A duration in nanoseconds.
    Duration(i64),
    /// The status of a span.
    Status(StatusCode),
    /// The kind of a span.
    Kind(SpanKind),
    /// The elements of an array, or the values that several events or links have for one field.
    List(Vec<Value>),
}

impl Value {
    /// A number of bytes.
    #[must_use]
    pub fn of_size(bytes: usize) -> Self {
        Self::Int(i64::try_from(bytes).unwrap_or(i64::MAX))
    }

    /// The value as a number; a duration is in nanoseconds. Integers above 2^53 are rounded.
    #[must_use]
    #[allow(clippy::cast_precision_loss)] // see above
    pub fn number(&self) -> Option<f64> {
        match self {
            Self::Int(number) | Self::Duration(number) => Some(*number as f64),
            Self::Float(number) => Some(*number),
            _ => None,
        }
    }

    /// The position of its type in the order of values.
    fn rank(&self) -> u8 {
        match self {
            Self::Nil => 0,
            Self::Text(_) => 1,
            Self::Int(_) => 2,
            Self::Float(_) => 3,
            Self::Bool(_) => 4,
            Self::Duration(_) => 5,
            Self::Status(_) => 6,
            Self::Kind(_) => 7,
            Self::List(_) => 8,
        }
    }
}

impl From<&str> for Value {
    fn from(text: &str) -> Self {
        Self::Text(text.to_owned())
    }
}

impl Ord for Value {
    fn cmp(&self, other: &Self) -> Ordering {
        match (self, other) {
            (Self::Text(a), Self::Text(b)) => a.cmp(b),
            (Self::Int(a), Self::Int(b)) | (Self::Duration(a), Self::Duration(b)) => a.cmp(b),
            (Self::Float(a), Self::Float(b)) => a.total_cmp(b),
            (Self::Bool(a), Self::Bool(b)) => a.cmp(b),
            (Self::Status(a), Self::Status(b)) => a.cmp(b),
            (Self::Kind(a), Self::Kind(b)) => a.cmp(b),
            (Self::List(a), Self::List(b)) => a.cmp(b),
            _ => self.rank().cmp(&other.rank()),
        }
    }
}

impl PartialOrd for Value {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl PartialEq for Value {
    fn eq(&self, other: &Self) -> bool {
        self.cmp(other).is_eq()
    }
}

impl Eq for Value {}

impl Hash for Value {
    fn hash<H: Hasher>(&self, state: &mut H) {
        self.rank().hash(state);
        match self {
            Self::Nil => {}
            Self::Text(text) => text.hash(state),
            Self::Int(number) | Self::Duration(number) => number.hash(state),
            Self::Float(number) => number.to_bits().hash(state),
            Self::Bool(holds) => holds.hash(state),
            Self::Status(status) => status.hash(state),
            Self::Kind(kind) => kind.hash(state),
            Self::List(elements) => elements.hash(state),
        }
    }
}
