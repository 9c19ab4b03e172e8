//! Computes the fields whose values depend on other spans of the trace.

use std::collections::BTreeSet;
use std::ops::Range;

use super::forest::{Forest, Place};
use crate::evaluate::rows::at;
use crate::evaluate::{Column, RowsError, SpanRows};
use crate::query::{Field, Value};

/// Rows among which are all spans of some traces, each once.
pub trait TraceRows: SpanRows {
    /// The columns with which it answers for the fields that [need the trace](Field::needs_trace).
    fn trace_columns(&mut self) -> &mut TraceColumns;

    /// The rows of these traces that are placeholders beside their spans.
    fn replaced_placeholders(&self) -> BTreeSet<usize> {
        BTreeSet::new()
    }

    /// Their rows that were sent without a time.
    fn untimed(&self) -> BTreeSet<usize> {
        BTreeSet::new()
    }
}

/// The columns that the evaluator has computed for a source.
#[derive(Debug, Default)]
pub struct TraceColumns(Vec<(Field, Column)>);

impl TraceColumns {
    /// Supplies the values of a field, after the last row was added.
    pub fn set(&mut self, field: Field, column: Column) {
        self.0.retain(|(known, _)| *known != field);
        self.0.push((field, column));
    }

    /// The column of a field for so many rows.
    ///
    /// # Errors
    /// When there is none.
    pub fn get(&self, field: &Field, rows: usize) -> Result<Column, RowsError> {
        let given = self.find(field).filter(|it| it.indexes.len() == rows);
        given.cloned().ok_or_else(|| RowsError::lacks(field))
    }

    fn find(&self, field: &Field) -> Option<&Column> {
        Some(&self.0.iter().find(|(known, _)| known == field)?.1)
    }
}

/// The traces that are being evaluated.
pub(super) struct Traces<'a> {
    pub(super) rows: &'a mut dyn TraceRows,
    /// The rows of each, ascending.
    ranges: &'a [Range<u32>],
    forest: Option<Forest>,
}

impl<'a> Traces<'a> {
    pub(super) fn new(rows: &'a mut dyn TraceRows, ranges: &'a [Range<u32>]) -> Self {
        Self {
            rows,
            ranges,
            forest: None,
        }
    }

    /// Their trees, which are built on first use.
    pub(super) fn forest(&mut self) -> Result<&Forest, RowsError> {
        Ok(match &mut self.forest {
            Some(forest) => forest,
            slot => slot.insert(Forest::new(self.rows, self.ranges)?),
        })
    }

    /// Gives the rows the column of a field that needs the trace, unless they have it.
    pub(super) fn add_column(&mut self, field: &Field) -> Result<(), RowsError> {
        if !field.needs_trace() || self.rows.trace_columns().find(field).is_some() {
            return Ok(());
        }
        let column = match field {
            Field::TraceDuration => self.durations()?,
            Field::RootName => self.of_roots(&Field::Name)?,
            Field::RootService => self.of_roots(&Field::service())?,
            _ => of_places(self.rows.len(), self.forest()?, field),
        };
        self.rows.trace_columns().set(field.clone(), column);
        Ok(())
    }

    fn durations(&mut self) -> Result<Column, RowsError> {
        let untimed = self.rows.untimed();
        let (starts, ends) = self.rows.times()?;
        Ok(by_trace(starts.len(), self.ranges, |rows| {
            let timed = rows.filter(|row| !untimed.contains(&(*row as usize)));
            let first = timed.clone().map(|row| at(starts, row)).min();
            let extent = first.zip(timed.map(|row| at(ends, row)).max());
            let nanos = extent.map_or(0, |(start, end)| end.saturating_sub(start));
            Value::Duration(i64::try_from(nanos).unwrap_or(i64::MAX))
        }))
    }

    /// A field of each root span: the earliest without a parent id or, if there is none, the earliest. Of equal ones it is
    /// that with the least id and service. Untimed spans come last.
    fn of_roots(&mut self, field: &Field) -> Result<Column, RowsError> {
        let rows = &mut *self.rows;
        let (untimed, roots, column) = (rows.untimed(), rows.roots()?, rows.column(field)?);
        let (ids, services) = (rows.span_ids()?.to_vec(), rows.column(&Field::service())?);
        let (starts, _) = rows.times()?;
        let rank = |&row: &u32| {
            (
                untimed.contains(&(row as usize)),
                !at(&roots, row),
                at(starts, row),
                at(&ids, row),
                services.value(row as usize),
            )
        };
        Ok(by_trace(starts.len(), self.ranges, |rows| {
            let root = rows.min_by_key(rank);
            root.map_or(Value::Nil, |row| column.value(row as usize).clone())
        }))
    }
}

/// A column of so many rows with one value for each trace.
fn by_trace(rows: usize, traces: &[Range<u32>], value: impl Fn(Range<u32>) -> Value) -> Column {
    let mut column = Column {
        values: Vec::new(),
        indexes: vec![0; rows],
    };
    for trace in traces {
        let index = column.add_entry(value(trace.clone()));
        column.indexes[trace.start as usize..trace.end as usize].fill(index);
    }
    column
}

fn of_places(rows: usize, forest: &Forest, field: &Field) -> Column {
    let int = |number: usize| Value::Int(i64::try_from(number).unwrap_or(i64::MAX));
    let value = |place: Place| match field {
        Field::NestedSetLeft => int(place.left),
        Field::NestedSetRight => int(place.right),
        Field::NestedSetParent if !place.has_parent_id => Value::Int(-1),
        Field::NestedSetParent => int(place.parent.map_or(0, |row| forest.place_at(row).left)),
        _ => int(place.children),
    };
    (0..rows).map(|row| value(forest.place_at(row))).collect()
}
