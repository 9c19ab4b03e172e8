//! The parts of spans that a query reads, so that a page need not rebuild the others.

use crate::meaning::UNTIMED_KEY;
use crate::otlp::parts::{RawPair, reduced};
use crate::otlp::{CUT_KEY, SIZE_LIMITS, number};
use crate::predicate::{Predicate, Test};
use crate::query::{Field, Scope, Spansets};

/// The attributes, events and links that a query reads. A span without the others gives the same result.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Projection {
    keys: Vec<String>,
    has_all_keys: bool,
    /// The query reads events.
    pub has_events: bool,
    /// The query reads links.
    pub has_links: bool,
}

impl Projection {
    /// The projection for a query.
    #[must_use]
    pub fn of(query: &Spansets) -> Self {
        let mut projection = Self::default();
        query.visit_fields(&mut |field| projection.add_field(field));
        projection.add_filters(query);
        projection
    }

    /// Whether the query may read the span attribute with this key. Either key may continue the other: a map has longer
    /// keys inside, and a `tag` can mean a longer one. Every query must be able to tell placeholders and untimed spans.
    #[must_use]
    pub fn has_attribute(&self, key: &[u8]) -> bool {
        let is_related =
            |wanted: &String| wanted.bytes().zip(key).all(|(one, other)| one == *other);
        let is_mark = key == CUT_KEY.as_bytes() || key == UNTIMED_KEY.as_bytes();
        self.has_all_keys || is_mark || self.keys.iter().any(is_related)
    }

    /// Whether the query reads whole spans.
    #[must_use]
    pub fn has_everything(&self) -> bool {
        self.has_all_keys
    }

    /// Whether the query asks for placeholders by their attribute.
    #[must_use]
    pub fn names_placeholders(&self) -> bool {
        self.keys.iter().any(|key| key == CUT_KEY)
    }

    /// The same for the spans that were sent without a time.
    #[must_use]
    pub fn names_untimed(&self) -> bool {
        self.keys.iter().any(|key| key == UNTIMED_KEY)
    }

    /// A `Span` message without the parts that the query does not read; `None` if it reads all. Spans that differ only in
    /// those parts still differ.
    #[must_use]
    pub fn reduce(&self, span: &[u8]) -> Option<Vec<u8>> {
        let is_read = |field, content: &[u8]| match field {
            number::SPAN_ATTRIBUTES => {
                RawPair::read(content).is_none_or(|pair| self.has_attribute(pair.key))
            }
            number::SPAN_EVENTS => self.has_events,
            number::SPAN_LINKS => self.has_links,
            _ => true,
        };
        (!self.has_all_keys).then(|| reduced(span, is_read))
    }

    fn add_field(&mut self, field: &Field) {
        match field {
            Field::Attribute(Scope::Unscoped, key) => self.add_anywhere(Some(key)),
            Field::Attribute(Scope::Span, key) => self.keys.push(key.clone()),
            Field::Attribute(Scope::Event, _) | Field::EventName | Field::EventTimeSinceStart => {
                self.has_events = true;
            }
            Field::Attribute(Scope::Link, _) | Field::LinkTraceId | Field::LinkSpanId => {
                self.has_links = true;
            }
            Field::Size => self.add_anywhere(None),
            _ => {}
        }
    }

    /// Adds a key in all scopes; without one, all keys.
    fn add_anywhere(&mut self, key: Option<&String>) {
        self.keys.extend(key.cloned());
        self.has_all_keys |= key.is_none();
        (self.has_events, self.has_links) = (true, true);
    }

    fn add_filters(&mut self, query: &Spansets) {
        match query {
            Spansets::Filter(predicate) => self.add_tests(predicate),
            Spansets::Join(left, _, right) => {
                self.add_filters(left);
                self.add_filters(right);
            }
            Spansets::Pipeline(stages) => stages.iter().for_each(|one| self.add_filters(one)),
            Spansets::Aggregate(..)
            | Spansets::By(_)
            | Spansets::Coalesce
            | Spansets::Select(_) => {}
        }
    }

    /// Adds what the tests without a field read.
    fn add_tests(&mut self, predicate: &Predicate) {
        let test = match predicate {
            Predicate::All(parts) | Predicate::Any(parts) => {
                return parts.iter().for_each(|part| self.add_tests(part));
            }
            // This asks for none, and their key is always read.
            Predicate::Not(_) if *predicate == Predicate::no_placeholder() => {
                if let Some(at) = self.keys.iter().position(|key| key == CUT_KEY) {
                    self.keys.remove(at);
                }
                return;
            }
            Predicate::Not(part) => return self.add_tests(part),
            Predicate::Test(test) => test,
        };
        match test {
            Test::Tag(tag) => self.add_anywhere(Some(&tag.key)),
            Test::Exists(key) => self.add_anywhere(Some(key)),
            Test::Number(condition) => self.add_anywhere(Some(&condition.key)),
            Test::Pattern(key, _) => self.add_anywhere(key.as_ref()),
            Test::Value(text) if SIZE_LIMITS.iter().any(|limit| limit.name() == text) => {
                self.keys.push(CUT_KEY.to_owned());
                self.add_anywhere(None);
            }
            Test::Value(_) | Test::Contains(_) => self.add_anywhere(None),
            Test::Service(_)
            | Test::Operation(_)
            | Test::Status(_)
            | Test::Kind(_)
            | Test::Duration { .. }
            | Test::IsRoot
            | Test::Field(..)
            | Test::Computed(_) => {}
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::query::Statement;
    use crate::traceql::parse;

    #[test]
    fn a_projection_has_what_the_query_names() {
        for (text, expected) in [
            ("{ status = error } >> { resource.user = 1 }", ""),
            ("{ span.user.id = 1 } | select(event.a)", "user events"),
            (
                "{} | by(span.code) | { link:spanID != nil }",
                "code code:x links",
            ),
            (r#"{} > { any.code = "x:1" }"#, "code code:x events links"),
            ("{} | max(span:size) > 1", "user code code:x events links"),
            (r#"{ !contains("x") }"#, "user code code:x events links"),
        ] {
            let Ok(Statement::Search(query)) = parse(text) else {
                unreachable!("{text}");
            };
            let projection = Projection::of(&query);
            let keys = ["user", "code", "code:x"].into_iter();
            let mut parts =
                Vec::from_iter(keys.filter(|key| projection.has_attribute(key.as_bytes())));
            parts.extend(projection.has_events.then_some("events"));
            parts.extend(projection.has_links.then_some("links"));
            assert_eq!(parts.join(" "), expected, "{text}");
        }
    }
}
