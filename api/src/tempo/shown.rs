//! Chooses the attributes that a span of a result shows. As in Tempo, these are the fields that the query selects or
//! computes with, and the values that meet one of its conditions.

use std::collections::BTreeMap;

use spandrel_model::predicate::{Check, Comparison, Predicate, Test};
use spandrel_model::query::{Field, Scope, Spansets, Value};
use spandrel_model::search::FoundSpan;

use super::attributes::attribute;
use crate::wire::proto::tempo::{KeyValue, Span};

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
        self.0.entry(field.clone()).or_default()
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
        for (field, usage) in &self.0 {
            let value = found.fields.iter().find(|(known, _)| known == field);
            let values = usage.values(field, value.map_or(&Value::Nil, |(_, value)| value));
            match field {
                Field::Name if !values.is_empty() => span.name.clone_from(&found.name),
                // A result has these in other places.
                Field::Name | Field::Duration | Field::SpanId | Field::TraceId => {}
                Field::TraceDuration | Field::RootName | Field::RootService => {}
                Field::Attribute(_, key) => add(&mut span.attributes, key, &values),
                intrinsic => add(&mut span.attributes, &intrinsic.to_string(), &values),
            }
        }
        span
    }
}

/// Keys lose their scope, so `.a` and `span.a` can give the same attribute.
fn add(attributes: &mut Vec<KeyValue>, key: &str, values: &[&Value]) {
    let known = attributes.len();
    for value in values {
        let new = attribute(key, value);
        if !attributes.iter().take(known).any(|one| *one == new) {
            attributes.push(new);
        }
    }
}

impl Usage {
    /// The values to show under the key of a field. Grafana shows no arrays, so a list is kept together only where it is
    /// a selected array, and not the values of several events or links.
    fn values<'a>(&self, field: &Field, value: &'a Value) -> Vec<&'a Value> {
        let is_array = matches!(field, Field::Attribute(scope, _) if !matches!(scope, Scope::Event | Scope::Link));
        let mut values = match value {
            Value::Nil => return self.wants_nil.then_some(value).into_iter().collect(),
            Value::List(elements) if !(self.is_selected && is_array) => elements.iter().collect(),
            single => vec![single],
        };
        let passes = |value: &Value| self.checks.iter().any(|check| check.admits(value));
        values.retain(|value| self.is_selected || passes(value));
        values
    }
}
