//! Lists the attribute keys of a page, and the values of a key.

use foldhash::fast::FixedState;
use hashbrown::HashSet;
use spandrel_model::batch::SpanKind;
use spandrel_model::evaluate::{RowsError, SpanRows};
use spandrel_model::limits::UNKNOWN_SERVICE;
use spandrel_model::otlp::{RawValue, visit_span_scopes};
use spandrel_model::query::{Field, Scope, Value};

use super::reader::PageReader;
use crate::page::error::PageError;
use crate::page::field;
use crate::page::field::{Step, ValueKind};
use crate::page::search::compare::stored_value;
use crate::page::search::nested::visit_nested;
use crate::page::search::presence::presence;

/// A function that is called with the scope, key and value of attributes.
type Visit<'v> = &'v mut dyn FnMut(Scope, &str, RawValue<'_>);

impl PageReader<'_> {
    /// Calls `visit` with the attribute keys of the spans, in any order and possibly repeated; keys that are not UTF-8
    /// are omitted.
    ///
    /// # Errors
    /// When the bytes are corrupt or cannot be read.
    pub fn attribute_keys(&mut self, visit: &mut dyn FnMut(Scope, &str)) -> Result<(), PageError> {
        let columns = self.attribute_columns();
        for key in columns.filter_map(|column| std::str::from_utf8(column.key).ok()) {
            visit(Scope::Span, key);
        }
        let mut add = |scope, key: &str, value: RawValue<'_>| {
            value.visit_leaves(key, &mut |key, _| visit(scope, key));
        };
        self.visit_columns(&|_, kind| kind == ValueKind::Other, &mut add)?;
        self.visit_messages(Scope::Unscoped, &mut add)
    }

    /// Calls `visit` with the texts of a key's values in a scope until it returns false. Texts are distinct only where a
    /// column has a dictionary. Returns true when `visit` never returned false.
    ///
    /// # Errors
    /// When the bytes are corrupt or cannot be read.
    pub fn attribute_texts(
        &mut self,
        (wanted_scope, wanted): (Scope, &str),
        visit: &mut dyn FnMut(ValueKind, &str) -> bool,
    ) -> Result<bool, PageError> {
        let mut more = true;
        let mut add = |scope, key: &str, value: RawValue<'_>| {
            if more && wanted_scope.includes(scope) {
                visit_texts(wanted, key, value, &mut |kind, text| {
                    more = more && visit(kind, text);
                });
            }
        };
        if wanted_scope.includes(Scope::Span) {
            let is_wanted = |key: &str, kind| {
                key == wanted || (kind == ValueKind::Other && wanted.starts_with(key))
            };
            self.visit_columns(&is_wanted, &mut add)?;
        }
        self.visit_messages(wanted_scope, &mut add)?;
        Ok(more)
    }

    /// Visits the entries of the attribute columns that `is_wanted` selects by key and kind.
    fn visit_columns(
        &mut self,
        is_wanted: &dyn Fn(&str, ValueKind) -> bool,
        visit: Visit<'_>,
    ) -> Result<(), PageError> {
        let columns = self.attribute_columns().filter_map(|column| {
            let key = std::str::from_utf8(column.key).ok()?;
            is_wanted(key, column.kind).then(|| (key.to_owned(), column.step, column.kind))
        });
        let columns: Vec<(String, Step, ValueKind)> = columns.collect();
        for (key, step, kind) in columns {
            let count = presence(self.rows()?, step)
                .iter()
                .filter(|has| **has)
                .count();
            let values = self.values(step, count)?;
            let entries = (0..values.entries()).filter_map(|index| values.entry(index));
            for value in entries.filter_map(|stored| stored_value(kind, stored)) {
                visit(Scope::Span, &key, value);
            }
        }
        Ok(())
    }

    /// Visits the attributes that have no column: those of spans stored as raw bytes, and of events and links if `wanted`
    /// includes them.
    pub(crate) fn visit_messages(
        &mut self,
        wanted: Scope,
        visit: Visit<'_>,
    ) -> Result<(), PageError> {
        for (step, scope) in [(field::EVENT, Scope::Event), (field::LINK, Scope::Link)] {
            if wanted.includes(scope) && self.head.place(step).is_some() {
                self.visit_entries(step, &mut |message| {
                    visit_nested(step, message, &mut |key, value| visit(scope, key, value));
                })?;
            }
        }
        if self.head.place(field::RAW).is_some() {
            self.visit_entries(field::RAW, &mut |span| visit_span_scopes(span, visit))?;
        }
        Ok(())
    }
}

/// Calls `visit` with the type and text of each value that an attribute has under the key `wanted`.
pub fn visit_texts(
    wanted: &str,
    key: &str,
    value: RawValue<'_>,
    visit: &mut dyn FnMut(ValueKind, &str),
) {
    if !wanted.starts_with(key) {
        return;
    }
    value.visit_leaves(key, &mut |key, value| {
        if key == wanted {
            value.visit_single(&mut |single| {
                if let Some(text) = single.text() {
                    visit(ValueKind::of(&single), &text);
                }
                true
            });
        }
    });
}

/// Calls `visit` once with each service, name and kind that some rows have together.
///
/// # Errors
/// When the rows cannot be read.
pub fn visit_operations(
    rows: &mut dyn SpanRows,
    visit: &mut dyn FnMut(&str, &str, SpanKind),
) -> Result<(), RowsError> {
    let (services, names, kinds) = (
        rows.column(&Field::service())?,
        rows.column(&Field::Name)?,
        rows.column(&Field::Kind)?,
    );
    let all = services
        .indexes
        .iter()
        .zip(&names.indexes)
        .zip(&kinds.indexes);
    for ((&service, &name), &kind) in HashSet::<_, FixedState>::from_iter(all) {
        let service = match services.entry(service) {
            Value::Text(service) if !service.is_empty() => service,
            _ => UNKNOWN_SERVICE,
        };
        if let (Value::Text(name), Value::Kind(kind)) = (names.entry(name), kinds.entry(kind)) {
            visit(service, name, *kind);
        }
    }
    Ok(())
}
