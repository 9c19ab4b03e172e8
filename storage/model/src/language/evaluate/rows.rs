//! The interface between the evaluator and the sources of spans.

use std::error::Error;

use super::column::Column;
use super::fields::{SCOPES, id_text, nanos};
use super::key_sizes::KeySizes;
use super::probe::Probe;
use crate::ids::SpanId;
use crate::otlp::RawContext;
use crate::query::{Field, Scope, Value};

/// Spans as a table. A source only supplies stored values; their meaning is that of the evaluator.
///
/// The methods that take `wanted` rows give one result for each of these, so that a source need not decode the others. The
/// rows ascend, and may repeat.
///
/// # Errors
/// Every method fails when the stored data is corrupt or cannot be read.
#[allow(clippy::missing_errors_doc)] // see above
pub trait SpanRows {
    /// The number of rows.
    fn len(&self) -> usize;

    /// True when there is no row.
    fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// The values of a field. It is an error to ask for one that needs the trace, unless the source has it.
    fn column(&mut self, field: &Field) -> Result<Column, RowsError> {
        self.column_of(field, &all_rows(self.len()))
    }

    /// [`Self::column`] for some rows.
    fn column_of(&mut self, field: &Field, wanted: &[u32]) -> Result<Column, RowsError> {
        let text = |id: &SpanId| id_text(&id.0);
        Ok(match field {
            Field::Duration => {
                let durations = self.durations_of(wanted)?.into_iter();
                durations.map(nanos).map(Value::Duration).collect()
            }
            Field::SpanId => pick(self.span_ids()?, wanted).iter().map(text).collect(),
            Field::ParentId => pick(self.parent_ids()?, wanted).iter().map(text).collect(),
            Field::Attribute(Scope::Unscoped, key) => {
                let mut column = Column::constant(Value::Nil, wanted.len());
                for scope in SCOPES {
                    if !column.has_nil() {
                        break;
                    }
                    column.fill(
                        self.stored_column_of(&Field::Attribute(scope, key.clone()), wanted)?,
                    );
                }
                column
            }
            _ => self.stored_column_of(field, wanted)?,
        })
    }

    /// The values of a field that [`Self::column`] does not derive from the other methods.
    fn stored_column(&mut self, field: &Field) -> Result<Column, RowsError>;

    /// [`Self::stored_column`] for some rows.
    fn stored_column_of(&mut self, field: &Field, wanted: &[u32]) -> Result<Column, RowsError> {
        Ok(self.stored_column(field)?.picked(wanted))
    }

    /// The start and the end of each span, in nanoseconds since 1970.
    fn times(&mut self) -> Result<(&[u64], &[u64]), RowsError>;

    /// The earliest and the latest start, if the source knows them without reading the rows.
    fn start_range(&self) -> Option<(u64, u64)> {
        None
    }

    /// The starts of some spans.
    fn starts_of(&mut self, wanted: &[u32]) -> Result<Vec<u64>, RowsError> {
        Ok(pick(self.times()?.0, wanted))
    }

    /// The durations of some spans in nanoseconds; 0 for one that ends before it starts.
    fn durations_of(&mut self, wanted: &[u32]) -> Result<Vec<u64>, RowsError> {
        let (starts, ends) = self.times()?;
        let duration = |row: &u32| at(ends, *row).saturating_sub(at(starts, *row));
        Ok(wanted.iter().map(duration).collect())
    }

    /// The id of each span.
    fn span_ids(&mut self) -> Result<&[SpanId], RowsError>;

    /// The id of each span's parent; zero without one.
    fn parent_ids(&mut self) -> Result<&[SpanId], RowsError>;

    /// For each span, whether the id of its parent is zero.
    fn roots(&mut self) -> Result<Vec<bool>, RowsError> {
        Ok(self.parent_ids()?.iter().map(|id| id.is_zero()).collect())
    }

    /// The `trace_state` of each span as text; nil where it is empty.
    fn trace_states(&mut self) -> Result<Column, RowsError>;

    /// The attributes that have a value in some row, each with its scope; sorted and distinct.
    fn attribute_fields(&mut self) -> Result<Vec<Field>, RowsError>;

    /// The bytes that all rows take on disk; `None` unless they are a page.
    fn disk_bytes(&self) -> Option<usize> {
        None
    }

    /// For some rows, the number of their resource and scope; none if the source lacks these.
    fn contexts_of(&mut self, wanted: &[u32]) -> Result<Vec<u32>, RowsError> {
        let _ = wanted;
        Ok(Vec::new())
    }

    /// Shows the resource and scope with such a number.
    fn visit_context(
        &mut self,
        number: u32,
        visit: &mut dyn FnMut(&RawContext<'_>),
    ) -> Result<(), RowsError> {
        let _ = (number, visit);
        Ok(())
    }

    /// Adds the attributes of all spans, events and links.
    fn add_key_sizes(&mut self, sizes: &mut KeySizes) -> Result<(), RowsError> {
        let _ = sizes;
        Err(RowsError::new("the spans lack some of their attributes"))
    }

    /// False when no row can pass a probe, as far as `evidence` tells without reading any row.
    fn may_pass(&mut self, probe: &Probe, evidence: Evidence) -> Result<bool, RowsError> {
        let _ = (probe, evidence);
        Ok(true)
    }

    /// For each row, whether it passes a probe. The answer matters only for the rows that are set in `wanted`.
    fn passing(&mut self, probe: &Probe, wanted: &[bool]) -> Result<Vec<bool>, RowsError>;
}

/// What a source may read to rule out all of its rows at once.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Evidence {
    /// Its contexts and the keys of its attributes.
    Keys,
    /// Its distinct values too.
    Values,
}

/// Why a source cannot supply a column.
#[derive(Debug, thiserror::Error)]
#[error(transparent)]
pub struct RowsError(Box<dyn Error + Send + Sync>);

impl RowsError {
    /// Wraps the error of a source.
    pub fn new(error: impl Into<Box<dyn Error + Send + Sync>>) -> Self {
        Self(error.into())
    }

    /// The error of a source that has only some spans of a trace, for a field that needs all.
    #[must_use]
    pub fn lacks(field: &Field) -> Self {
        Self::new(format!(
            "the field {field:?} cannot be read from single spans"
        ))
    }

    /// The error of the source.
    #[must_use]
    pub fn into_inner(self) -> Box<dyn Error + Send + Sync> {
        self.0
    }
}

/// The numbers of so many rows.
#[must_use]
pub fn all_rows(count: usize) -> Vec<u32> {
    (0..u32::try_from(count).unwrap_or(u32::MAX)).collect()
}

/// The numbers of the rows that are set, ascending.
#[must_use]
pub fn set_rows(rows: &[bool]) -> Vec<u32> {
    let count = rows.iter().map(|is| u32::from(*is)).sum::<u32>() as usize;
    if count == 0 || count == rows.len() {
        return all_rows(count);
    }
    // No branch on a row, because set and other ones alternate unpredictably.
    let (mut numbers, mut next) = (vec![0; count], 0);
    for (is_set, row) in rows.iter().zip(0..) {
        let Some(number) = numbers.get_mut(next) else {
            break;
        };
        *number = row;
        next += usize::from(*is_set);
    }
    numbers
}

/// The entry of a row in a list with one for each row.
#[inline]
pub(super) fn at<T: Copy + Default>(list: &[T], index: u32) -> T {
    list.get(index as usize).copied().unwrap_or_default()
}

/// The entries of some rows in such a list.
pub(super) fn pick<T: Copy + Default>(list: &[T], rows: &[u32]) -> Vec<T> {
    rows.iter().map(|row| at(list, *row)).collect()
}
