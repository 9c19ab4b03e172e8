//! What can be said of a predicate with less than whole traces: from a class, or from single spans.

use super::column::Column;
use super::expression::is_true;
use super::fields::is_service;
use super::rows::RowsError;
use crate::batch::SpanClass;
use crate::predicate::{Answer, Predicate, Test};
use crate::query::{Expression, Field, Value};

impl Predicate {
    /// Whether the spans of a class meet it.
    #[must_use]
    pub fn of_class(&self, class: &SpanClass) -> Answer {
        self.answer(&|test| match test {
            Test::Service(service) => (*class.service == **service).into(),
            Test::Operation(operation) => (*class.operation == **operation).into(),
            Test::Status(status) => (class.status == *status).into(),
            Test::Kind(kind) => (class.kind == *kind).into(),
            Test::Field(field, check) => {
                let value = class_value(class, field);
                value.map_or(Answer::Perhaps, |value| check.admits(&value).into())
            }
            Test::Computed(expression) => computed(expression, class),
            // Other letter cases are left to the spans: preparing that search takes too long for each class.
            Test::Contains(text) if class.operation.contains(text.as_str()) => Answer::Yes,
            _ => Answer::Perhaps,
        })
    }

    /// Whether it reads a field that depends on other spans of the trace.
    #[must_use]
    pub fn needs_trace(&self) -> bool {
        let mut needs_trace = false;
        self.visit_fields(&mut |field| needs_trace |= field.needs_trace());
        needs_trace
    }

    /// A predicate that does not [need the trace](Self::needs_trace), and that every matching span meets too.
    #[must_use]
    pub fn relaxed(&self) -> Self {
        self.assuming(true)
    }

    /// The predicate with a constant in place of each test that needs the trace.
    fn assuming(&self, holds: bool) -> Self {
        let constant = |holds| {
            if holds {
                Self::All(Vec::new())
            } else {
                Self::Any(Vec::new())
            }
        };
        let simplified = |parts: &[Self], neutral: bool, join: fn(Vec<Self>) -> Self| {
            let mut parts: Vec<Self> = parts.iter().map(|part| part.assuming(holds)).collect();
            parts.retain(|part| *part != constant(neutral));
            if parts.contains(&constant(!neutral)) {
                constant(!neutral)
            } else {
                join(parts)
            }
        };
        match self {
            _ if !self.needs_trace() => self.clone(),
            Self::All(parts) => simplified(parts, true, Self::All),
            Self::Any(parts) => simplified(parts, false, Self::Any),
            Self::Not(part) => match part.assuming(!holds) {
                part if part == constant(!holds) => constant(holds),
                part => Self::Not(Box::new(part)),
            },
            Self::Test(_) => constant(holds),
        }
    }
}

/// The value of a field that all spans of a class share.
fn class_value(class: &SpanClass, field: &Field) -> Option<Value> {
    Some(match field {
        Field::Name => Value::from(&*class.operation),
        Field::Status => Value::Status(class.status),
        Field::Kind => Value::Kind(class.kind),
        _ if is_service(field) => Value::from(&*class.service),
        _ => return None,
    })
}

fn computed(expression: &Expression, class: &SpanClass) -> Answer {
    let mut is_known = true;
    expression.visit_fields(&mut |field| is_known &= class_value(class, field).is_some());
    let mut of_field = |field: &Field| -> Result<Column, RowsError> {
        let value = class_value(class, field).unwrap_or_default();
        Ok(Column::constant(value, 1))
    };
    match is_known.then(|| expression.column_from(1, &mut of_field)) {
        Some(Ok(column)) => is_true(column.value(0)).into(),
        _ => Answer::Perhaps,
    }
}
