//! Reads the values of a field from a page: only for the wanted rows, and each entry of the dictionary once.

use std::sync::Arc;

use foldhash::fast::FixedState;
use hashbrown::HashMap;
use smallvec::SmallVec;
use spandrel_model::evaluate::{
    AttributeFields, Column, Intrinsic, MessageRows, Nested, RowsError, SpanRows, all_rows,
    attribute_value, leads_to,
};
use spandrel_model::query::{Field, Scope, Value};

use super::compare::{INTRINSICS, sample, stored_intrinsic, stored_value};
use super::nested::nested_of;
use super::presence::{PlacedValues, is_among};
use super::rows::PageRows;
use crate::page::error::PageError;
use crate::page::field::{self, FIRST_ATTRIBUTE, Step, ValueKind};

impl PageRows<'_, '_> {
    pub(super) fn read_column(
        &mut self,
        field: &Field,
        wanted: &[u32],
    ) -> Result<Column, PageError> {
        if field.is_of_context() {
            return self.of_contexts(field, wanted);
        }
        if *field == Field::Size {
            let sizes = self.reader.span_sizes()?.into_iter();
            return Ok(Column::from_iter(sizes.map(Value::of_size)).picked(wanted));
        }
        let intrinsic = INTRINSICS.into_iter().find(|(known, _)| known == field);
        let column = match (field, Nested::of(field), intrinsic) {
            (_, Some(nested), _) => self.of_nested(nested, field, wanted)?,
            (_, _, Some((_, step))) => {
                let value = |stored: &[u8]| stored_intrinsic(step, stored).value();
                self.of_step(step, wanted, value(&[]), value)?
            }
            (Field::Attribute(_, key), ..) => self.of_attribute(key, wanted)?,
            (Field::TraceId, ..) => self.trace_ids()?.picked(wanted),
            _ => Column::constant(Value::Nil, wanted.len()),
        };
        self.with_raw_rows(column, wanted, |messages| messages.column(field))
    }

    fn of_contexts(&mut self, field: &Field, wanted: &[u32]) -> Result<Column, PageError> {
        let count = self.with_contexts(|_, hashes| Ok(hashes.len()))?;
        let (used, indexes) = renumbered(self.reader.row_contexts()?, count, wanted);
        let values = self.with_contexts(|contexts, hashes| {
            contexts.values(
                field,
                &Vec::from_iter(used.iter().map(|at| *hashes.get(*at)?)),
            )
        })?;
        Ok(Column { values, indexes })
    }

    pub(super) fn read_trace_states(&mut self) -> Result<Column, PageError> {
        let all = all_rows(self.len());
        let column = self.of_step(field::TRACE_STATE, &all, Value::Nil, |state| match state {
            [] => Value::Nil,
            state => Intrinsic::Text(state).value(),
        })?;
        self.with_raw_rows(column, &all, |messages| messages.trace_states())
    }

    pub(super) fn read_attribute_fields(&mut self) -> Result<Vec<Field>, PageError> {
        let mut fields = AttributeFields::default();
        self.with_contexts(|contexts, hashes| {
            let mut hashes = hashes.iter().flatten();
            hashes.try_for_each(|hash| contexts.visit(*hash, |one| fields.add_context(one)))
        })?;
        let head = Arc::clone(&self.reader.head);
        for (column, step) in head.attributes.iter().zip(FIRST_ATTRIBUTE..) {
            if column.kind != ValueKind::Other {
                fields.add(Scope::Span, &column.key, sample(column.kind));
                continue;
            }
            self.reader.visit_entries(step, &mut |stored| {
                if let Some(value) = stored_value(column.kind, stored) {
                    fields.add(Scope::Span, &column.key, value);
                }
            })?;
        }
        for step in self.reader.nested_columns() {
            let nested = nested_of(step);
            (self.reader).visit_entries(step, &mut |message| fields.add_nested(nested, message))?;
        }
        if self.has_column(field::RAW) {
            (self.reader).visit_entries(field::RAW, &mut |span| fields.add_span(span))?;
        }
        Ok(fields.finish())
    }

    /// The column of a step that a span has at most once.
    fn of_step(
        &mut self,
        step: Step,
        wanted: &[u32],
        absent: Value,
        value: impl Fn(&[u8]) -> Value,
    ) -> Result<Column, PageError> {
        if !self.has_column(step)
            || (step >= FIRST_ATTRIBUTE && !is_among(self.reader.rows()?, step, wanted))
        {
            return Ok(Column::constant(absent, wanted.len()));
        }
        let placed = PlacedValues::read(self.reader, step)?;
        let (used, indexes) = renumbered(&placed.entries(), placed.values.entries(), wanted);
        let value = |entry| {
            placed
                .values
                .entry(entry)
                .map_or_else(|| absent.clone(), &value)
        };
        Ok(Column {
            values: used.into_iter().map(value).collect(),
            indexes,
        })
    }

    /// A key has one column for each type of its values and each repetition, and may lead into the maps of others.
    fn of_attribute(&mut self, key: &str, wanted: &[u32]) -> Result<Column, PageError> {
        let head = Arc::clone(&self.reader.head);
        let mut columns = Vec::new();
        for (column, step) in head.attributes.iter().zip(FIRST_ATTRIBUTE..) {
            let has_entries = column.kind == ValueKind::Other && leads_to(&column.key, key);
            if has_entries || *column.key == *key.as_bytes() {
                let value = |stored: &[u8]| {
                    let value = stored_value(column.kind, stored);
                    value.map_or(Value::Nil, |one| attribute_value(key, &column.key, one))
                };
                columns.push((step, self.of_step(step, wanted, Value::Nil, value)?));
            }
        }
        if columns.len() > 1 {
            return self.joined(columns, wanted);
        }
        let only = columns.pop().map(|(_, column)| column);
        Ok(only.unwrap_or_else(|| Column::constant(Value::Nil, wanted.len())))
    }

    /// One column from several. A span with a value in more than one has them in the order of its attributes.
    fn joined(
        &mut self,
        columns: Vec<(Step, Column)>,
        wanted: &[u32],
    ) -> Result<Column, PageError> {
        let mut joined = Column::constant(Value::Nil, 0);
        let mut parts = Vec::new();
        for (step, column) in columns {
            let offset = u32::try_from(joined.values.len()).unwrap_or(u32::MAX);
            joined.values.extend(column.values);
            parts.push((step, offset, column.indexes));
        }
        let page = self.reader.rows()?;
        let parts_of = |shape| {
            let steps = page.shapes.steps(shape).iter();
            let found = steps.filter_map(|step| parts.iter().find(|(known, ..)| known == step));
            found.collect::<Vec<_>>()
        };
        let by_shape: Vec<_> = (0u32..).take(page.shapes.len()).map(parts_of).collect();
        let mut lists: HashMap<SmallVec<[u32; 4]>, u32, FixedState> = HashMap::default();
        let shapes = wanted
            .iter()
            .filter_map(|row| page.row_shapes.get(*row as usize));
        for (row, &shape) in shapes.enumerate() {
            let parts = by_shape.get(shape as usize).map_or(&[][..], Vec::as_slice);
            let mut indexes = parts
                .iter()
                .filter_map(|(_, offset, indexes)| Some(offset.saturating_add(*indexes.get(row)?)));
            let index = match parts.len() {
                0 | 1 => indexes.next().unwrap_or(0),
                _ => *lists.entry(indexes.collect()).or_insert_with_key(|list| {
                    let value = Value::joined(list.iter().map(|at| joined.entry(*at).clone()));
                    joined.add_entry(value)
                }),
            };
            joined.indexes.push(index);
        }
        Ok(joined)
    }

    /// Events and links hardly ever repeat, so each is read for its row.
    fn of_nested(
        &mut self,
        nested: Nested,
        field: &Field,
        wanted: &[u32],
    ) -> Result<Column, PageError> {
        let mut steps = self.reader.nested_columns();
        let Some(step) = steps.find(|step| nested_of(*step) == nested) else {
            return Ok(Column::constant(Value::Nil, wanted.len()));
        };
        if !is_among(self.reader.rows()?, step, wanted) {
            return Ok(Column::constant(Value::Nil, wanted.len()));
        }
        let (messages, counts) = self.reader.nested_messages(step)?;
        let starts = match field {
            Field::EventTimeSinceStart => self.reader.starts_of(wanted)?,
            _ => vec![0; wanted.len()],
        };
        let (mut passed, mut first) = (0, 0);
        let of_row = |(row, start): (&u32, u64)| {
            let skipped = counts.get(passed..*row as usize).unwrap_or_default();
            (passed, first) = (*row as usize, first + skipped.iter().sum::<usize>());
            let numbers = first..first + counts.get(passed).copied().unwrap_or(0);
            let of_span = numbers.filter_map(|number| messages.value(number));
            Value::joined(of_span.map(|message| nested.value(field, message, start)))
        };
        Ok(wanted.iter().zip(starts).map(of_row).collect())
    }

    fn trace_ids(&mut self) -> Result<Column, PageError> {
        let mut column = Column::default();
        for fragment in self.reader.fragments()? {
            let index = column.add_entry(Intrinsic::TraceId(&fragment.head.trace_id.0).value());
            (column.indexes).extend(std::iter::repeat_n(index, fragment.rows as usize));
        }
        Ok(column)
    }

    /// Gives the spans that are stored as raw bytes the values that their messages have.
    fn with_raw_rows(
        &mut self,
        mut column: Column,
        wanted: &[u32],
        read: impl FnOnce(&mut MessageRows<'_>) -> Result<Column, RowsError>,
    ) -> Result<Column, PageError> {
        if let Some(raw) = self.raw_rows()? {
            let of_raw = read(&mut raw.messages())?;
            let offset = u32::try_from(column.values.len()).unwrap_or(u32::MAX);
            column.values.extend(of_raw.values);
            for (slot, row) in column.indexes.iter_mut().zip(wanted) {
                if let Ok(at) = raw.rows.binary_search(&(*row as usize))
                    && let Some(index) = of_raw.indexes.get(at)
                {
                    *slot = offset.saturating_add(*index);
                }
            }
        }
        Ok(column)
    }
}

/// The entries that the wanted rows have of a dictionary with `count`, and the position of each row's among these. All rows
/// without an entry share `count` as theirs.
pub(crate) fn renumbered(entries: &[u32], count: usize, wanted: &[u32]) -> (Vec<usize>, Vec<u32>) {
    const UNUSED: u32 = u32::MAX;
    let (mut used, mut positions) = (Vec::new(), vec![UNUSED; count + 1]);
    let mut indexes = vec![0; wanted.len()];
    for (index, row) in indexes.iter_mut().zip(wanted) {
        let entry = entries
            .get(*row as usize)
            .map_or(count, |it| count.min(*it as usize));
        if let Some(position) = positions.get_mut(entry) {
            if *position == UNUSED {
                *position = u32::try_from(used.len()).unwrap_or(UNUSED);
                used.push(entry);
            }
            *index = *position;
        }
    }
    (used, indexes)
}
