//! Tells from the shapes which rows have a value in a column.

use crate::page::field::{self, Step};
use crate::page::read::reader::Rows;
use crate::page::values::{Satisfying, Values};

/// The rows that have a value for a step that occurs at most once per shape.
pub(crate) struct Presence {
    shapes: Vec<bool>,
    pub(crate) values: usize,
}

impl Presence {
    pub(crate) fn of(rows: &Rows, step: Step) -> Self {
        let mut shapes = rows.shapes.containing(step);
        if step == field::STATUS_MESSAGE {
            let with_code = rows.shapes.containing(field::STATUS_MESSAGE_CODE);
            shapes
                .iter_mut()
                .zip(with_code)
                .for_each(|(has, more)| *has |= more);
        }
        let values = if shapes.contains(&false) {
            let has = |shape: &&u32| shapes.get(**shape as usize) == Some(&true);
            rows.row_shapes.iter().filter(has).count()
        } else {
            rows.row_shapes.len()
        };
        Self { shapes, values }
    }

    fn in_shape(&self, shape: u32) -> bool {
        self.shapes.get(shape as usize).copied().unwrap_or(false)
    }

    /// For each row, whether it has a value.
    pub(crate) fn by_row(&self, rows: &Rows) -> impl Iterator<Item = bool> {
        rows.row_shapes.iter().map(|&shape| self.in_shape(shape))
    }

    /// The numbers of the rows that have a value.
    pub(crate) fn numbers(&self, rows: &Rows) -> Vec<usize> {
        let rows = self.by_row(rows).enumerate();
        rows.filter_map(|(row, has)| has.then_some(row)).collect()
    }

    /// Sets the rows whose value is among the satisfying ones.
    pub(super) fn mark(&self, rows: &Rows, satisfying: &Satisfying<'_>, matching: &mut [bool]) {
        if self.values == matching.len() {
            return satisfying.mark(matching.iter_mut());
        }
        let rows = matching.iter_mut().zip(self.by_row(rows));
        satisfying.mark(rows.filter_map(|(matching, has)| has.then_some(matching)));
    }

    /// For each row the index of its entry, or `absent`.
    pub(super) fn indexes(&self, rows: &Rows, values: Values, absent: u32) -> Vec<u32> {
        let indexes = values.into_indexes(self.values);
        if self.values == rows.row_shapes.len() {
            return indexes;
        }
        let mut next = 0;
        let of_row = |has: bool| {
            // No branch, because rows with and without a value alternate unpredictably.
            let index = indexes.get(next).copied().unwrap_or(absent);
            next += usize::from(has);
            std::hint::select_unpredictable(has, index, absent)
        };
        self.by_row(rows).map(of_row).collect()
    }
}
