//! Lists the attribute keys of a page, and the values of a key.

use spandrel_model::otlp::{RawValue, visit_span_scopes};
use spandrel_model::query::Scope;

use super::reader::PageReader;
use crate::page::error::PageError;
use crate::page::field::{self, Step, ValueKind};
use crate::page::search::compare::stored_value;
use crate::page::search::nested::visit_nested;
use crate::page::search::presence::Presence;

/// A function that is called with the scope, key and value of attributes.
type Visit<'v> = &'v mut dyn FnMut(Scope, &str, RawValue<'_>);

impl PageReader<'_> {
    /// Calls `visit` with the attribute keys of the spans, in any order and possibly repeated; keys that are not UTF-8
    /// are omitted. Those of events, links and the entries of maps only if asked for, since their whole columns must be read.
    ///
    /// # Errors
    /// When the bytes are corrupt or cannot be read.
    pub fn attribute_keys(
        &mut self,
        with_nested: bool,
        visit: &mut dyn FnMut(Scope, &str),
    ) -> Result<(), PageError> {
        let columns = self.attribute_columns();
        for key in columns.filter_map(|column| std::str::from_utf8(column.key).ok()) {
            visit(Scope::Span, key);
        }
        let mut add = |scope, key: &str, value: RawValue<'_>| {
            value.visit_leaves(key, &mut |key, _| visit(scope, key));
        };
        self.visit_columns(&|_, kind| with_nested && kind == ValueKind::Other, &mut add)?;
        self.visit_messages(Scope::Unscoped, with_nested, &mut add)
    }

    /// Calls `visit` with the texts of a key's values in a scope until it returns false. Texts are distinct only where a
    /// column has a dictionary. Returns true when `visit` never returned false. Reads events, links and maps only if asked for.
    ///
    /// # Errors
    /// When the bytes are corrupt or cannot be read.
    pub fn attribute_texts(
        &mut self,
        (wanted_scope, wanted): (Scope, &str),
        with_nested: bool,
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
            let may_be_map = |kind| with_nested && kind == ValueKind::Other;
            let is_wanted =
                |key: &str, kind| key == wanted || (may_be_map(kind) && wanted.starts_with(key));
            self.visit_columns(&is_wanted, &mut add)?;
        }
        self.visit_messages(wanted_scope, with_nested, &mut add)?;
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
            let count = Presence::of(self.rows()?, step).values;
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
        with_nested: bool,
        visit: Visit<'_>,
    ) -> Result<(), PageError> {
        for (step, scope) in [(field::EVENT, Scope::Event), (field::LINK, Scope::Link)] {
            if with_nested && wanted.includes(scope) && self.head.place(step).is_some() {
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
