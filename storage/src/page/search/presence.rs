//! Tells from the shapes which rows have a value in a column.

use spandrel_model::evaluate::set_rows;

use crate::page::error::PageError;
use crate::page::field::{self, Step};
use crate::page::read::reader::{PageReader, Rows};
use crate::page::values::Values;

/// Stands for the entry of a row without a value.
const ABSENT: u32 = u32::MAX;

/// Tells whether a shape has a value for a step.
fn of_shape(rows: &Rows, step: Step) -> impl Fn(&u32) -> bool {
    let mut shapes = rows.shapes.containing(step);
    if step == field::STATUS_MESSAGE {
        let with_code = rows.shapes.containing(field::STATUS_MESSAGE_CODE);
        shapes
            .iter_mut()
            .zip(with_code)
            .for_each(|(has, more)| *has |= more);
    }
    move |shape| shapes.get(*shape as usize).copied().unwrap_or(false)
}

/// For each row, whether it has a value.
pub(crate) fn presence(rows: &Rows, step: Step) -> Vec<bool> {
    rows.row_shapes.iter().map(of_shape(rows, step)).collect()
}

/// Whether one of some rows has a value.
pub(super) fn is_among(rows: &Rows, step: Step, wanted: &[u32]) -> bool {
    let has = of_shape(rows, step);
    wanted
        .iter()
        .any(|row| rows.row_shapes.get(*row as usize).is_some_and(&has))
}

/// The values of a step that a span has at most once, with their rows.
pub(super) struct PlacedValues {
    pub(super) values: Values,
    /// The row of each value; `None` if every row has one.
    rows: Option<Vec<u32>>,
    page_rows: usize,
}

impl PlacedValues {
    pub(super) fn read(reader: &mut PageReader<'_>, step: Step) -> Result<Self, PageError> {
        let page_rows = reader.span_count() as usize;
        // Usually every span has these, and then the shapes are not needed.
        if matches!(step, field::NAME | field::KIND)
            && let Some(values) =
                Values::read(&reader.column(step)?, page_rows).filter(Values::is_counted)
        {
            return Ok(Self {
                values,
                rows: None,
                page_rows,
            });
        }
        let rows = set_rows(&presence(reader.rows()?, step));
        Ok(Self {
            values: reader.values(step, rows.len())?,
            rows: Some(rows),
            page_rows,
        })
    }

    /// Sets the rows whose values satisfy a condition.
    pub(super) fn mark(&self, condition: &dyn Fn(&[u8]) -> bool, matching: &mut [bool]) {
        let count = self.rows.as_ref().map_or(self.page_rows, Vec::len);
        let passing = self.values.satisfying(count, condition).unwrap_or_default();
        let Some(rows) = &self.rows else {
            return matching
                .iter_mut()
                .zip(passing)
                .for_each(|(row, passes)| *row |= passes);
        };
        for (row, passes) in rows.iter().zip(passing) {
            if let Some(row) = matching.get_mut(*row as usize) {
                *row |= passes;
            }
        }
    }

    /// For each row the index of its entry, or [`ABSENT`].
    pub(super) fn entries(&self) -> Vec<u32> {
        let Some(rows) = &self.rows else {
            return self.values.indexes(self.page_rows);
        };
        let mut entries = vec![ABSENT; self.page_rows];
        for (row, index) in rows.iter().zip(self.values.indexes(rows.len())) {
            if let Some(entry) = entries.get_mut(*row as usize) {
                *entry = index;
            }
        }
        entries
    }
}
