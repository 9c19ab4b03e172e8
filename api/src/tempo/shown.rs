//! Chooses the attributes that a span of a result shows. As in Tempo, these are the fields that the query selects or
//! computes with, and the values that meet one of its conditions.

use std::collections::{BTreeMap, BTreeSet};

use spandrel_model::predicate::{Check, Comparison, Predicate, Test};
use spandrel_model::query::{Field, Scope, Spansets, Value};
use spandrel_model::search::FoundSpan;

use super::attributes::attribute;
use crate::wire::proto::tempo::Span;

/// How a query uses a field.
#[derive(Debug, Default)]
struct Usage {
    /// Any value is shown.
    is_selected: bool,
    /// It asks for spans without the field.
    wants_nil: bool,
    checks: Vec<Check>,
}

/// The fields of a query.
#[derive(Debug, Default)]
pub(super) struct Shown(BTreeMap<Field, Usage>);

impl Shown {
    pub(super) fn new(query: &Spansets) -> Self {
        let mut shown = Self::default();
        shown.add_spansets(query);
        shown
    }

    fn usage(&mut self, field: &Field) -> &mut Usage {
        // A place in the tree is of interest on both sides of a structural operator.
        let is_place = matches!(
            field,
            Field::NestedSetLeft | Field::NestedSetRight | Field::NestedSetParent
        );
        self.0.entry(field.clone()).or_insert_with(|| Usage {
            is_selected: is_place,
            ..Usage::default()
        })
    }

    fn add_spansets(&mut self, query: &Spansets) {
        match query {
            Spansets::Filter(predicate) => self.add_predicate(predicate),
            Spansets::Join(left, _, right) => {
                self.add_spansets(left);
                self.add_spansets(right);
            }
            Spansets::Pipeline(stages) => stages.iter().for_each(|one| self.add_spansets(one)),
            other => other.visit_fields(&mut |field| self.usage(field).is_selected = true),
        }
    }

    fn add_predicate(&mut self, predicate: &Predicate) {
        let (test, comparison) = match predicate {
            Predicate::All(parts) | Predicate::Any(parts) => {
                return parts.iter().for_each(|part| self.add_predicate(part));
            }
            Predicate::Test(test) => (Some(test), Comparison::Equal),
            Predicate::Not(part) => match &**part {
                Predicate::Test(test) => (Some(test), Comparison::NotEqual),
                _ => (None, Comparison::NotEqual),
            },
        };
        let compare = |value| Check::Compare(comparison, value);
        let (field, check) = match (test, comparison) {
            (Some(Test::Service(name)), _) => (Field::service(), compare(name.as_str().into())),
            (Some(Test::Operation(name)), _) => (Field::Name, compare(name.as_str().into())),
            (Some(Test::Status(status)), _) => (Field::Status, compare(Value::Status(*status))),
            (Some(Test::Kind(kind)), _) => (Field::Kind, compare(Value::Kind(*kind))),
            (Some(Test::Field(field, check)), Comparison::Equal) => (field.clone(), check.clone()),
            (Some(Test::Field(field, Check::Present)), _) => {
                return self.usage(field).wants_nil = true;
            }
            _ => return predicate.visit_fields(&mut |field| self.usage(field).is_selected = true),
        };
        self.usage(&field).checks.push(check);
    }

    pub(super) fn span(&self, found: &FoundSpan) -> Span {
        let mut span = Span {
            span_id: found.span_id.to_string(),
            start_time_unix_nano: found.start.0,
            duration_nanos: found.duration,
            ..Span::default()
        };
        // Keys lose their scope, so `.a` and `span.a` can give the same attribute. So can two events.
        let mut known = BTreeSet::new();
        for (field, usage) in &self.0 {
            let value = found.fields.iter().find(|(known, _)| known == field);
            let values = usage.values(field, value.map_or(&Value::Nil, |(_, value)| value));
            let key = match field {
                Field::Name if !values.is_empty() => {
                    span.name.clone_from(&found.name);
                    continue;
                }
                // A result has these in other places.
                Field::Name | Field::Duration | Field::SpanId | Field::TraceId => continue,
                Field::TraceDuration | Field::RootName | Field::RootService => continue,
                Field::Attribute(_, key) => key.clone(),
                intrinsic => intrinsic.to_string(),
            };
            let new = values
                .into_iter()
                .filter(|value| known.insert((key.clone(), *value)));
            span.attributes
                .extend(new.map(|value| attribute(&key, value)));
        }
        span
    }
}

impl Usage {
    /// The values to show under the key of a field. A list is kept together only where it is
    /// a selected array, and not the values of several events or links.
    fn values<'a>(&self, field: &Field, value: &'a Value) -> Vec<&'a Value> {
        let is_array = matches!(field, Field::Attribute(scope, _) if !matches!(scope, Scope::Event | Scope::Link));
        let mut values = match value {
            Value::Nil if self.wants_nil && !self.is_selected => return vec![value],
            Value::Nil => return Vec::new(),
            Value::List(elements) if !(self.is_selected && is_array) => elements.iter().collect(),
            single => vec![single],
        };
        let passes = |value: &Value| self.checks.iter().any(|check| check.admits(value));
        values.retain(|value| self.is_selected || passes(value));
        values
    }
}
