//! The values of one field or expression, by row.

use super::rows::pick;
use crate::query::Value;

static NIL: Value = Value::Nil;

/// Row `r` has `values[indexes[r]]`: nil if the span lacks the field, a list if several of its events or links have
/// it. Values may repeat, and some may belong to no row.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Column {
    /// The dictionary.
    pub values: Vec<Value>,
    /// The index of each row's value.
    pub indexes: Vec<u32>,
}

impl Column {
    /// A column with the same value in each row.
    #[must_use]
    pub fn constant(value: Value, rows: usize) -> Self {
        Self {
            values: vec![value],
            indexes: vec![0; rows],
        }
    }

    /// The value of a row; nil if there is no such row.
    #[must_use]
    pub fn value(&self, row: usize) -> &Value {
        let index = self.indexes.get(row);
        index.map_or(&NIL, |index| self.entry(*index))
    }

    /// The entry of the dictionary with an index; nil if there is none.
    #[must_use]
    pub fn entry(&self, index: u32) -> &Value {
        self.values.get(index as usize).unwrap_or(&NIL)
    }

    /// The column of some of its rows.
    #[must_use]
    pub fn picked(mut self, rows: &[u32]) -> Self {
        self.indexes = pick(&self.indexes, rows);
        self
    }

    /// Adds a value to the dictionary and returns its index.
    pub fn add_entry(&mut self, value: Value) -> u32 {
        // Fits: sources have far fewer than 2^32 values.
        let index = u32::try_from(self.values.len()).unwrap_or(u32::MAX);
        self.values.push(value);
        index
    }

    /// For each row, whether its value passes. Each entry of the dictionary is tested once.
    pub(super) fn passing(&self, passes: impl Fn(&Value) -> bool) -> Vec<bool> {
        let entries: Vec<bool> = self.values.iter().map(passes).collect();
        let of_row = |index: &u32| entries.get(*index as usize) == Some(&true);
        self.indexes.iter().map(of_row).collect()
    }

    /// Whether a row has no value.
    pub(super) fn has_nil(&self) -> bool {
        let is_nil = |index: &u32| matches!(self.entry(*index), Value::Nil);
        self.indexes.iter().any(is_nil)
    }

    /// Gives the rows without a value that of another column.
    pub(super) fn fill(&mut self, other: Self) {
        let is_nil = |value: &Value| matches!(value, Value::Nil);
        if other.values.iter().all(is_nil) {
            return;
        }
        if self.values.iter().all(is_nil) {
            *self = other;
            return;
        }
        let offset = u32::try_from(self.values.len()).unwrap_or(u32::MAX);
        for (index, other) in self.indexes.iter_mut().zip(other.indexes) {
            if self.values.get(*index as usize).is_none_or(is_nil) {
                *index = offset.saturating_add(other);
            }
        }
        self.values.extend(other.values);
    }

    /// Applies a function to each entry of the dictionary.
    pub(super) fn map(mut self, function: impl Fn(&Value) -> Value) -> Self {
        for value in &mut self.values {
            *value = function(value);
        }
        self
    }

    /// Applies a function to the values of two columns: once for each entry if one is constant or both come from the
    /// same field, otherwise once for each row.
    pub(super) fn zip(mut self, other: Self, function: impl Fn(&Value, &Value) -> Value) -> Self {
        if let [right] = other.values.as_slice() {
            return self.map(|left| function(left, right));
        }
        if let [left] = self.values.as_slice() {
            return other.map(|right| function(left, right));
        }
        if self.indexes == other.indexes {
            for (left, right) in self.values.iter_mut().zip(&other.values) {
                *left = function(left, right);
            }
            return self;
        }
        let rows = self.indexes.iter().zip(&other.indexes);
        rows.map(|(left, right)| function(self.entry(*left), other.entry(*right)))
            .collect()
    }
}

impl FromIterator<Value> for Column {
    /// A column with these values as its rows. Equal neighbours share an entry.
    fn from_iter<I: IntoIterator<Item = Value>>(values: I) -> Self {
        let mut column = Self::default();
        for value in values {
            let index = match column.indexes.last() {
                Some(&last) if *column.entry(last) == value => last,
                _ => column.add_entry(value),
            };
            column.indexes.push(index);
        }
        column
    }
}
