//! What every span that meets a predicate has, so that indexes and filters can rule out the others.

use super::fields::SERVICE_KEY;
use super::prepare::{longer_keys, with_padded_id};
use super::text::double_of;
use crate::added_keys::is_standard;
use crate::ids::TraceId;
use crate::limits::UNKNOWN_SERVICE;
use crate::predicate::{Check, Comparison, Predicate, Test};
use crate::query::{Field, Scope, Value};
use crate::search::TagCondition;

/// Something that a span has in any scope. Keys are dotted, as `RawValue::visit_leaves` gives them.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub enum Need {
    /// A value, or an element of an array, with this `RawValue::text`. A text in brackets may also be a whole array.
    Text {
        /// Its key; `None` for any attribute, or the status message.
        key: Option<String>,
        /// The text.
        text: String,
    },
    /// An attribute with this key.
    Key(String),
    /// A link to this trace.
    Link(TraceId),
}

impl Predicate {
    /// Lists of alternatives: a matching span has at least one need of each list. No list is empty.
    #[must_use]
    pub fn needs(&self) -> Vec<Vec<Need>> {
        let alternatives = match self {
            Self::All(parts) => return parts.iter().flat_map(Self::needs).collect(),
            Self::Any(parts) => {
                // Each part gives the list that is likely to rule out most.
                let has_keys = |list: &[Need]| list.iter().any(|one| matches!(one, Need::Key(_)));
                let best = |part: &Self| {
                    let lists = part.needs().into_iter();
                    lists.min_by_key(|list| (has_keys(list), list.len()))
                };
                let lists: Option<Vec<_>> = parts.iter().map(best).collect();
                lists.unwrap_or_default().concat()
            }
            Self::Not(_) => Vec::new(),
            Self::Test(test) => test.needs(),
        };
        Vec::from_iter((!alternatives.is_empty()).then_some(alternatives))
    }
}

impl Test {
    /// The alternatives of one list; empty if nothing is known.
    fn needs(&self) -> Vec<Need> {
        match self {
            Self::Tag(tag) => {
                let longer = longer_keys(tag).flat_map(|(key, text)| shown_as(Some(&key), text));
                let own = shown_as(Some(&tag.key), &tag.value);
                own.into_iter().chain(longer).collect()
            }
            Self::Value(text) => shown_as(None, text),
            Self::Exists(key) => vec![Need::Key(key.clone())],
            Self::Number(condition) => vec![Need::Key(condition.key.clone())],
            Self::Pattern(key, pattern) => match pattern.literals() {
                Some(texts) => {
                    (texts.iter().flat_map(|text| shown_as(key.as_deref(), text))).collect()
                }
                None => key.iter().cloned().map(Need::Key).collect(),
            },
            Self::Field(Field::Attribute(scope, key), check) => {
                let text = |text| Need::Text {
                    key: Some(key.clone()),
                    text,
                };
                match passing_texts(check) {
                    _ if passes_placeholder(*scope, key, check) => Vec::new(),
                    Some(texts) => texts.into_iter().map(text).collect(),
                    None => vec![Need::Key(key.clone())],
                }
            }
            Self::Field(field @ Field::LinkTraceId, check) => match with_padded_id(field, check) {
                Check::Compare(Comparison::Equal, Value::Text(id)) => {
                    let id = const_hex::decode_to_array(id).map(TraceId);
                    id.into_iter().map(Need::Link).collect()
                }
                _ => Vec::new(),
            },
            _ => Vec::new(),
        }
    }

    /// A native condition that every span which passes the test meets too, though others may as well.
    #[must_use]
    pub fn implied_tag(&self) -> Option<TagCondition> {
        match self {
            Self::Tag(tag) => Some(tag.clone()),
            Self::Field(Field::Attribute(scope, key), check @ Check::Compare(..)) => {
                let is_searched =
                    matches!(scope, Scope::Span | Scope::Resource) || !is_standard(key);
                let [value] = passing_texts(check)?.try_into().ok()?;
                let key = key.clone();
                (is_searched && !passes_placeholder(*scope, &key, check))
                    .then_some(TagCondition { key, value })
            }
            _ => None,
        }
    }
}

/// Whether a resource without a service passes the check of an attribute.
fn passes_placeholder(scope: Scope, key: &str, check: &Check) -> bool {
    matches!(scope, Scope::Resource | Scope::Unscoped)
        && key == SERVICE_KEY
        && check.admits(&UNKNOWN_SERVICE.into())
}

/// The values that answers show with a text.
fn shown_as(key: Option<&str>, text: &str) -> Vec<Need> {
    let other = double_of(text).map(|double| double.to_string());
    let texts = [Some(text.to_owned()), other.filter(|other| other != text)];
    let need = |text| Need::Text {
        key: key.map(str::to_owned),
        text,
    };
    texts.into_iter().flatten().map(need).collect()
}

/// The texts of all values that pass a check, if they are few.
fn passing_texts(check: &Check) -> Option<Vec<String>> {
    match check {
        Check::Matches(pattern) => pattern.literals(),
        Check::Compare(Comparison::Equal, Value::Text(text)) => Some(vec![text.clone()]),
        Check::Compare(Comparison::Equal, Value::Bool(holds)) => Some(vec![holds.to_string()]),
        Check::Compare(Comparison::Equal, number) => texts_of_number(number),
        _ => None,
    }
}

/// The texts of the integer and the doubles that equal a number. They differ for 0 and above 2^53.
fn texts_of_number(number: &Value) -> Option<Vec<String>> {
    let double = number.number()?;
    let int = match number {
        Value::Int(int) | Value::Duration(int) => *int,
        #[allow(clippy::cast_possible_truncation)] // the result is used only if it is equal
        _ => double as i64,
    };
    let candidates = [
        (Value::Int(int), int.to_string()),
        (Value::Float(double), double.to_string()),
        (Value::Float(-double), (-double).to_string()),
    ];
    let equal = candidates.into_iter();
    let equal = equal.filter(|(value, _)| value.compares(Comparison::Equal, number));
    let mut texts: Vec<String> = equal.map(|(_, text)| text).collect();
    texts.sort_unstable();
    texts.dedup();
    (!texts.is_empty()).then_some(texts)
}
