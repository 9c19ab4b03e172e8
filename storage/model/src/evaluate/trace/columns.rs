//! Computes the fields whose values depend on other spans of the trace.

use super::forest::{Forest, Place};
use crate::evaluate::{Column, MessageRows, RowsError, SpanRows};
use crate::query::{Field, Value};

/// Gives the spans of a whole trace the columns of those `fields` that [need the trace](Field::needs_trace), unless they
/// have them.
///
/// # Errors
/// When a column cannot be read.
pub fn add_trace_columns(rows: &mut MessageRows<'_>, fields: &[Field]) -> Result<(), RowsError> {
    add_columns(rows, fields, &mut None)
}

pub(super) fn add_columns(
    rows: &mut MessageRows<'_>,
    fields: &[Field],
    forest: &mut Option<Forest>,
) -> Result<(), RowsError> {
    for field in fields.iter().filter(|field| field.needs_trace()) {
        if rows.is_given(field) {
            continue;
        }
        let column = match field {
            Field::TraceDuration => Column::constant(duration(rows)?, rows.len()),
            Field::RootName => Column::constant(of_root(rows, &Field::Name)?, rows.len()),
            Field::RootService => Column::constant(of_root(rows, &Field::service())?, rows.len()),
            _ => of_places(Forest::in_slot(forest, rows)?, field),
        };
        rows.set_column(field.clone(), column);
    }
    Ok(())
}

fn duration(rows: &mut MessageRows<'_>) -> Result<Value, RowsError> {
    let untimed = rows.untimed();
    let (starts, ends) = rows.times()?;
    let timed = (0..starts.len()).filter(|row| !untimed.contains(row));
    let extent = timed
        .clone()
        .map(|row| starts[row])
        .min()
        .zip(timed.map(|row| ends[row]).max());
    let nanos = extent.map_or(0, |(start, end)| end.saturating_sub(start));
    Ok(Value::Duration(i64::try_from(nanos).unwrap_or(i64::MAX)))
}

/// A field of the root span: the earliest without a parent id or, if there is none, the earliest. Of equal ones it is that
/// with the least id and service. Untimed spans come last.
fn of_root(rows: &mut MessageRows<'_>, field: &Field) -> Result<Value, RowsError> {
    let (untimed, parents) = (rows.untimed(), rows.parent_ids()?.to_vec());
    let (ids, services) = (rows.span_ids()?.to_vec(), rows.column(&Field::service())?);
    let (starts, _) = rows.times()?;
    let rank = |&row: &usize| {
        (
            untimed.contains(&row),
            !parents[row].is_zero(),
            starts[row],
            ids[row],
            services.value(row),
        )
    };
    let root = (0..starts.len()).min_by_key(rank);
    let column = rows.column(field)?;
    Ok(root.map_or(Value::Nil, |row| column.value(row).clone()))
}

fn of_places(forest: &Forest, field: &Field) -> Column {
    let int = |number: usize| Value::Int(i64::try_from(number).unwrap_or(i64::MAX));
    let value = |place: &Place| match field {
        Field::NestedSetLeft => int(place.left),
        Field::NestedSetRight => int(place.right),
        Field::NestedSetParent if !place.has_parent_id => Value::Int(-1),
        Field::NestedSetParent => int(place.parent.map_or(0, |parent| forest.0[parent].left)),
        _ => int(place.children),
    };
    Column {
        values: forest.0.iter().map(value).collect(),
        indexes: (0..).take(forest.0.len()).collect(),
    }
}
