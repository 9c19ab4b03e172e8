//! Tests of single stored values.

use super::compare::Scalar;
use super::text::{PartOfText, WholeText, any_text};
use crate::otlp::RawValue;
use crate::predicate::{Check, Comparison, NumberCondition};
use crate::query::{Pattern, Value};

/// What a value must be. An array passes if one of its elements does.
#[derive(Debug, Clone)]
pub(super) enum Wanted {
    /// Anything, even a map or bytes.
    Anything,
    /// Anything that a column has as a value.
    NotNil,
    /// A value with this text.
    Text(WholeText),
    /// A value whose text matches.
    TextLike(Pattern),
    /// A value whose text contains this.
    TextWith(PartOfText),
    /// A number, or text that is one.
    Number(NumberCondition),
    /// A value that compares so with a constant.
    Compare(Comparison, Value),
    /// Text that matches, or that does not.
    Matches(Pattern, bool),
    /// A value of this [`Scalar::family`], or an empty array.
    Family(u8),
}

impl Wanted {
    /// The test of a single value for a check.
    pub(super) fn of(check: &Check) -> Self {
        match check {
            Check::Present => Self::Anything,
            Check::Compare(comparison, value) => Self::Compare(*comparison, value.clone()),
            Check::Matches(pattern) => Self::Matches(pattern.clone(), true),
            Check::Mismatches(pattern) => Self::Matches(pattern.clone(), false),
        }
    }

    /// For an attribute, which may have many values: what one of them must be, and what none may be.
    pub(super) fn among_many(check: &Check) -> (Self, Option<Self>) {
        let (sample, excluded) = match check {
            Check::Compare(Comparison::NotEqual, value) => (
                Scalar::of(value),
                Self::Compare(Comparison::Equal, value.clone()),
            ),
            Check::Mismatches(pattern) => {
                (Some(Scalar::Text("")), Self::Matches(pattern.clone(), true))
            }
            _ => return (Self::of(check), None),
        };
        match sample {
            Some(sample) => (Self::Family(sample.family()), Some(excluded)),
            None => (Self::of(check), None),
        }
    }

    /// The only text that passes, if there is just one.
    pub(super) fn only_text(&self) -> Option<&str> {
        match self {
            Self::Text(whole) => Some(&whole.text),
            Self::Compare(Comparison::Equal, Value::Text(text)) => Some(text),
            _ => None,
        }
    }

    /// False when no value of the same type passes.
    pub(super) fn may_be_like(&self, sample: Scalar<'_>) -> bool {
        let is_text = matches!(sample, Scalar::Text(_));
        match self {
            Self::Anything | Self::NotNil | Self::TextLike(_) => true,
            Self::Text(whole) => whole.may_be_like(sample),
            Self::TextWith(part) => is_text || part.may_be_in_others,
            Self::Number(_) => !matches!(sample, Scalar::Bool(_)),
            Self::Compare(_, value) => value.any(&mut |one| one.family() == sample.family()),
            Self::Matches(..) => is_text,
            Self::Family(family) => sample.family() == *family,
        }
    }

    /// Tests the bytes of a text. They are checked for UTF-8 only if that matters.
    #[inline]
    pub(super) fn is_text(&self, bytes: &[u8]) -> bool {
        match (self.only_text(), self) {
            (Some(text), _) => text.as_bytes() == bytes,
            (_, Self::Anything) => true,
            (_, Self::TextWith(part)) => part.is_in(bytes),
            _ => std::str::from_utf8(bytes).is_ok_and(|text| self.is_scalar(Scalar::Text(text))),
        }
    }

    pub(super) fn is(&self, value: RawValue<'_>) -> bool {
        match (self, value) {
            (Self::Anything, _) | (Self::NotNil, RawValue::List(_)) => true,
            (Self::Family(_), RawValue::List(_)) => {
                let elements = value.elements();
                let mut values = elements.filter(|one| Self::NotNil.is(*one)).peekable();
                values.peek().is_none() || values.any(|one| self.is(one))
            }
            (_, RawValue::List(_)) => {
                value.elements().any(|one| self.is(one))
                    || matches!(self, Self::Text(whole) if whole.is_list(value))
            }
            _ => Scalar::of_raw(value).is_some_and(|scalar| self.is_scalar(scalar)),
        }
    }

    pub(super) fn is_scalar(&self, value: Scalar<'_>) -> bool {
        match self {
            Self::Anything | Self::NotNil => true,
            Self::Text(whole) => whole.is(value),
            Self::TextLike(pattern) => any_text(value, |text| pattern.matches(text)),
            Self::TextWith(part) => {
                self.may_be_like(value) && any_text(value, |text| part.is_in(text.as_bytes()))
            }
            Self::Number(condition) => match value {
                Scalar::Text(text) => condition.admits(RawValue::Text(text)),
                Scalar::Int(int) => condition.admits(RawValue::Int(int)),
                Scalar::Float(double) => condition.admits(RawValue::Double(double)),
                _ => false,
            },
            Self::Compare(comparison, constant) => {
                Scalar::of(constant).is_some_and(|constant| value.compares(*comparison, constant))
            }
            Self::Matches(pattern, wanted) => {
                matches!(value, Scalar::Text(text) if pattern.matches(text) == *wanted)
            }
            Self::Family(family) => value.family() == *family,
        }
    }
}
