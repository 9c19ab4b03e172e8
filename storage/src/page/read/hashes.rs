//! Hashes the attributes of a page's spans for the value index.

use std::collections::BTreeMap;

use spandrel_model::otlp::{RawSpan, RawValue, linked_traces, links_of, visit_all_attributes};

use super::reader::PageReader;
use crate::page::error::{PageError, corrupt};
use crate::page::field::{self, Step, ValueKind};
use crate::page::search::nested::visit_nested;
use crate::page::values::any_entry;
use crate::values::PageValues;

impl PageReader<'_> {
    /// Adds all attributes of the spans, their events and links, most of them once, and their status messages and the
    /// targets of their links. It reads the columns that no rule leaves out, and those that may have maps.
    /// `spans` is the result of [`Self::spans_by_column`], or empty.
    ///
    /// # Errors
    /// When the bytes are corrupt or cannot be read.
    pub(crate) fn attribute_hashes(
        &mut self,
        spans: &BTreeMap<Step, u64>,
        values: &mut PageValues<'_>,
    ) -> Result<(), PageError> {
        let columns = self.attribute_columns();
        let columns: Vec<_> = columns
            .map(|column| (column.step, column.kind, column.key.to_vec()))
            .collect();
        for (step, kind, name) in columns {
            let times = spans.get(&step).copied().unwrap_or(1);
            values.add(&name, times, |key, hashes| {
                self.visit_entries(step, &mut |stored| {
                    key.stored(kind, stored, &mut |hash| hashes.push(hash));
                })
            })?;
            if let (ValueKind::Other, Ok(name)) = (kind, std::str::from_utf8(&name)) {
                self.visit_entries(step, &mut |stored| {
                    values.add_entries(name, RawValue::read(stored))
                })?;
            }
        }
        if self.head.place(field::STATUS_MESSAGE).is_some() {
            self.visit_entries(field::STATUS_MESSAGE, &mut |message| {
                values.add_status_message(message)
            })?;
        }
        if self.head.place(field::LINK).is_some() {
            self.visit_entries(field::LINK, &mut |link| {
                linked_traces(link).for_each(|trace| values.add_link(trace))
            })?;
        }
        for step in self.nested_columns() {
            self.visit_entries(step, &mut |message| {
                visit_nested(step, message, &mut |key, value| {
                    values.add_attribute(key, value)
                });
            })?;
        }
        if self.head.place(field::RAW).is_some() {
            self.visit_entries(field::RAW, &mut |span| {
                // Attributes before an error are still valid.
                let _ =
                    visit_all_attributes(span, &mut |key, value| values.add_attribute(key, value));
                values.add_status_message(RawSpan::read(span).status_message);
                links_of(span)
                    .flat_map(linked_traces)
                    .for_each(|trace| values.add_link(trace));
            })?;
        }
        Ok(())
    }

    /// The number of spans with a value in each column. It reads the rows.
    ///
    /// # Errors
    /// When the bytes are corrupt or cannot be read.
    pub(crate) fn spans_by_column(&mut self) -> Result<BTreeMap<Step, u64>, PageError> {
        let rows = self.rows()?;
        let (mut by_shape, mut by_column) = (BTreeMap::new(), BTreeMap::new());
        for shape in &rows.row_shapes {
            *by_shape.entry(*shape).or_insert(0_u64) += 1;
        }
        for (shape, spans) in by_shape {
            for step in rows.shapes.steps(shape) {
                *by_column.entry(*step).or_insert(0) += spans;
            }
        }
        Ok(by_column)
    }

    pub(crate) fn visit_entries(
        &mut self,
        step: Step,
        visit: &mut dyn FnMut(&[u8]),
    ) -> Result<(), PageError> {
        let visited = any_entry(&self.column(step)?, |entry| {
            visit(entry);
            false
        });
        visited.map(drop).ok_or_else(|| corrupt("values column"))
    }
}
