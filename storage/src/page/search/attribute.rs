//! Conditions on the attributes of a span or resource, prepared for evaluation.

use memchr::memmem::Finder;
use spandrel_model::otlp::RawValue;
use spandrel_model::predicate::NumberCondition;
use spandrel_model::search::TagCondition;

use super::compare::{Wanted, stored_value};
use super::tag::WantedTag;
use crate::page::field::ValueKind;
use crate::values::{ValueHasher, WantedHashes};

/// An attribute that a span, its context, or one of its events or links must have.
#[derive(Debug, Clone)]
pub(crate) enum WantedAttribute<'a> {
    /// A key with a text.
    Tag(Box<WantedTag<'a>>),
    /// Any key with a text.
    Value(Wanted<'a>, Finder<'a>),
    /// A key with any value.
    Exists(&'a str, Finder<'a>),
    /// A key with a number in a range.
    Number(&'a NumberCondition, Finder<'a>),
}

/// The condition on the value of an attribute whose key matches.
#[derive(Debug, Clone, Copy)]
pub(crate) enum ValueCondition<'t> {
    Is(&'t Wanted<'t>),
    Any,
    Number(&'t NumberCondition),
}

impl<'a> WantedAttribute<'a> {
    pub(crate) fn tag(tag: &'a TagCondition) -> Self {
        Self::Tag(Box::new(WantedTag::new(tag)))
    }

    pub(crate) fn value(text: &'a str) -> Self {
        Self::Value(Wanted::new(text), Finder::new(text))
    }

    pub(crate) fn exists(key: &'a str) -> Self {
        Self::Exists(key, Finder::new(key))
    }

    pub(crate) fn number(condition: &'a NumberCondition) -> Self {
        Self::Number(condition, Finder::new(&condition.key))
    }

    /// The value hashes of which a span with the attribute has at least one; `None` if the value
    /// cannot be looked up.
    pub(crate) fn value_hashes(&self, hasher: &ValueHasher) -> Option<WantedHashes> {
        let any_value = |key: &str| WantedHashes {
            hashes: vec![hasher.wanted_key(key)],
            keys: Some(vec![hasher.wanted_key(key)]),
        };
        match self {
            Self::Tag(tag) => tag.value_hashes(hasher),
            Self::Value(wanted, _) => Some(WantedHashes {
                hashes: vec![hasher.wanted(None, wanted.text())?],
                keys: None,
            }),
            Self::Exists(key, _) => Some(any_value(key)),
            Self::Number(condition, _) => Some(any_value(&condition.key)),
        }
    }

    /// The condition on the value of an attribute with this key; `None` when the key does not match.
    pub(crate) fn value_of(&self, key: &[u8]) -> Option<ValueCondition<'_>> {
        match self {
            Self::Tag(tag) => tag.value_of(key).map(ValueCondition::Is),
            Self::Value(wanted, _) => Some(ValueCondition::Is(wanted)),
            Self::Exists(wanted, _) => (wanted.as_bytes() == key).then_some(ValueCondition::Any),
            Self::Number(condition, _) => {
                (condition.key.as_bytes() == key).then_some(ValueCondition::Number(condition))
            }
        }
    }

    /// Whether an attribute is the wanted one.
    pub(crate) fn admits(&self, key: &str, value: RawValue<'_>) -> bool {
        let condition = self.value_of(key.as_bytes());
        condition.is_some_and(|condition| condition.admits(value))
    }

    /// False when the message certainly lacks the attribute. This is a byte search that takes a tenth of the time of
    /// reading all attributes.
    pub(crate) fn may_be_in(&self, message: &[u8]) -> bool {
        match self {
            Self::Tag(tag) => tag.may_be_in(message),
            Self::Value(wanted, text) => !wanted.is_text() || text.find(message).is_some(),
            Self::Exists(_, key) | Self::Number(_, key) => key.find(message).is_some(),
        }
    }
}

impl ValueCondition<'_> {
    /// True when a value of this kind can meet it.
    pub(crate) fn can_be(self, kind: ValueKind) -> bool {
        match self {
            Self::Is(wanted) => wanted.can_be(kind),
            Self::Any => true,
            Self::Number(_) => kind != ValueKind::Bool,
        }
    }

    pub(crate) fn admits(self, value: RawValue<'_>) -> bool {
        match self {
            Self::Is(wanted) => wanted.is(value),
            Self::Any => true,
            Self::Number(condition) => condition.admits(value),
        }
    }

    /// The same for a value as a column stores it.
    pub(crate) fn admits_stored(self, kind: ValueKind, stored: &[u8]) -> bool {
        match self {
            Self::Is(wanted) => wanted.is_stored(kind, stored),
            Self::Any => true,
            Self::Number(_) => stored_value(kind, stored).is_some_and(|value| self.admits(value)),
        }
    }
}
