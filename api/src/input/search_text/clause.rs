//! The meaning of one typed condition. Its key is a native parameter, a field of TraceQL, or that of an attribute.

use std::ops::Range;

use spandrel_model::predicate::{Predicate, Test};
use spandrel_model::query::{Field, Scope, Spansets, Statement, Value};
use spandrel_model::traceql;

use crate::input::conditions::{Condition, PARAMETERS, Parameter};
use crate::input::tag::{Operator, attribute, compiled, unquoted, wildcards};

/// A key, an operator and a value.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Clause<'t> {
    pub(super) key: &'t str,
    pub(super) operator: Operator,
    /// With its quotes.
    pub(super) value: &'t str,
    /// Its bytes in the text.
    pub(super) place: Range<usize>,
}

impl Clause<'_> {
    /// Whether its key is unlikely to be a word of a message.
    pub(super) fn has_clear_key(&self) -> bool {
        self.key.contains('.') || self.parameter().is_some() || self.key == "duration"
    }

    /// The condition, or a message that says why there is none.
    pub(super) fn condition(&self) -> Result<Condition, String> {
        let value = unquoted(self.value);
        let of_attribute = |key| attribute(key, self.operator, &value);
        // Frameworks record the code of a response as `status`.
        if self.key == "span.kind" || (self.key == "status" && is_number(&value)) {
            return of_attribute(self.key).map(Condition::Span);
        }
        if let Some(key) = self.key.strip_prefix("any.").filter(|key| !key.is_empty()) {
            return of_attribute(key).map(Condition::Span);
        }
        let field = match self.key {
            "service" => Some(Field::service()),
            "operation" => Some(Field::Name),
            key => traceql::parse_field(key).ok(),
        };
        let (operator, pattern) = self.pattern(&value);
        let predicate = match (self.parameter(), field, pattern) {
            (Some(parameter), field, pattern)
                if self.operator == Operator::EQUAL
                    && (pattern.is_none() || (field.is_none() && self.key != "value")) =>
            {
                let is_word = ["status", "kind"].contains(&self.key);
                let value = if is_word { value.to_lowercase() } else { value };
                return parameter.condition(&value).map_err(|error| error.message);
            }
            (_, _, Some(pattern)) if self.key == "value" && operator == Operator::Matches => {
                Test::Pattern(None, compiled(&pattern)?).into()
            }
            // Keys such as `event.name` begin as these scopes do.
            (_, Some(field @ Field::Attribute(scope, _)), _)
                if matches!(scope, Scope::Event | Scope::Link | Scope::Instrumentation)
                    && self.operator == Operator::EQUAL =>
            {
                Predicate::Any(vec![
                    of_attribute(self.key)?,
                    self.of_field(&field, &value)?,
                ])
            }
            (_, Some(field), _) => self.of_field(&field, &value)?,
            (_, None, _) => of_attribute(self.key)?,
        };
        Ok(Condition::Span(predicate))
    }

    /// The native parameter that its key names. `tag` is also a common key of attributes.
    fn parameter(&self) -> Option<&'static Parameter> {
        let mut parameters = PARAMETERS.iter();
        parameters.find(|parameter| parameter.name == self.key && self.key != "tag")
    }

    /// Its operator and its regular expression, with wildcards translated.
    fn pattern(&self, value: &str) -> (Operator, Option<String>) {
        match (self.operator, wildcards(value)) {
            (Operator::EQUAL, pattern @ Some(_)) => (Operator::Matches, pattern),
            (Operator::NOT_EQUAL, pattern @ Some(_)) => (Operator::Mismatches, pattern),
            (operator @ Operator::Compare(_), _) => (operator, None),
            (operator, _) => (operator, Some(value.to_owned())),
        }
    }

    /// The condition as TraceQL reads it, with the quotes that people leave out.
    fn of_field(&self, field: &Field, value: &str) -> Result<Predicate, String> {
        let is_bare = value == self.value;
        let (operator, pattern) = self.pattern(value);
        let text = |text: &str| Value::from(text).to_string();
        let constant = match field {
            _ if pattern.is_some() => text(&pattern.unwrap_or_default()),
            Field::Duration | Field::TraceDuration | Field::EventTimeSinceStart
                if is_number(value) =>
            {
                return Err(format!("a duration needs a unit, as in `{field} > 500ms`"));
            }
            Field::Status | Field::Kind => value.to_lowercase(),
            Field::Duration
            | Field::TraceDuration
            | Field::EventTimeSinceStart
            | Field::Size
            | Field::ChildCount
            | Field::NestedSetLeft
            | Field::NestedSetRight
            | Field::NestedSetParent => value.to_owned(),
            Field::Attribute(..)
                if is_bare
                    && (operator.is_order()
                        || is_number(value)
                        || ["true", "false", "nil"].contains(&value)) =>
            {
                value.to_owned()
            }
            _ => text(value),
        };
        match traceql::parse(&format!("{{ {field} {} {constant} }}", operator.sign())) {
            Ok(Statement::Search(Spansets::Filter(predicate))) => Ok(predicate),
            Ok(_) => Err(format!("`{field}` must be compared with one value")),
            Err(error) => Err(error.message),
        }
    }
}

/// Whether the text is a number as it would be printed, so that `007` and `1.20` stay texts.
fn is_number(text: &str) -> bool {
    let is_float = |number: f64| number.is_finite() && format!("{number:?}") == text;
    text.parse().is_ok_and(|int: i64| int.to_string() == text) || text.parse().is_ok_and(is_float)
}
