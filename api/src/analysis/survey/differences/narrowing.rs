//! Writes the queries that lead from a finding to its traces.

use spandrel_model::query::{Spansets, Statement};
use spandrel_model::traceql::{parse, quoted};

use super::template::Template;

/// The query whose traces are explained.
pub(super) struct Narrowing(pub(super) Spansets);

impl Narrowing {
    /// The query for those of its traces that `further` finds too, on any span. `None` if `further` exceeds a limit of
    /// queries.
    pub(super) fn to(&self, further: &str) -> Option<String> {
        let Ok(Statement::Search(further)) = parse(further) else {
            return None;
        };
        let (own, text) = (self.0.to_string(), further.to_string());
        Some(if self.0.is_everything() || own == text {
            text
        } else {
            self.0.clone().in_traces_with([further]).to_string()
        })
    }
}

/// The conditions for the spans of an operation.
pub(super) fn of_operation(service: &str, name: &Template) -> String {
    format!(
        "resource.service.name = {} && {}",
        quoted(service),
        name.condition("name")
    )
}

/// A regular expression for exactly this text.
pub(super) fn escaped(text: &str) -> String {
    let mut pattern = String::with_capacity(text.len());
    for letter in text.chars() {
        if r"\.+*?()|[]{}^$".contains(letter) {
            pattern.push('\\');
        }
        pattern.push(letter);
    }
    pattern
}
