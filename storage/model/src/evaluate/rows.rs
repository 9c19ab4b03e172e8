//! The interface between the evaluator and the sources of spans.

use std::error::Error;

use super::column::Column;
use super::fields::{SCOPES, id_text, nanos};
use super::key_sizes::KeySizes;
use super::probe::Probe;
use crate::ids::SpanId;
use crate::query::{Field, Scope, Value};

/// Spans as a table. A source only supplies stored values; their meaning is that of the evaluator.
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
        let text = |id: &SpanId| id_text(&id.0);
        Ok(match field {
            Field::Duration => {
                let (starts, ends) = self.times()?;
                let times = starts.iter().zip(ends);
                let durations = times.map(|(start, end)| nanos(end.saturating_sub(*start)));
                durations.map(Value::Duration).collect()
            }
            Field::SpanId => self.span_ids()?.iter().map(text).collect(),
            Field::ParentId => self.parent_ids()?.iter().map(text).collect(),
            Field::Attribute(Scope::Unscoped, key) => {
                let mut column = Column::constant(Value::Nil, self.len());
                for scope in SCOPES {
                    if !column.has_nil() {
                        break;
                    }
                    column.fill(self.stored_column(&Field::Attribute(scope, key.clone()))?);
                }
                column
            }
            _ => self.stored_column(field)?,
        })
    }

    /// The values of a field that [`Self::column`] does not derive from the other methods.
    fn stored_column(&mut self, field: &Field) -> Result<Column, RowsError>;

    /// The start and the end of each span, in nanoseconds since 1970.
    fn times(&mut self) -> Result<(&[u64], &[u64]), RowsError>;

    /// The earliest and the latest start, if the source knows them without reading the rows.
    fn start_range(&self) -> Option<(u64, u64)> {
        None
    }

    /// The start of each span, which may take less work than [`Self::times`].
    fn starts(&mut self) -> Result<&[u64], RowsError> {
        Ok(self.times()?.0)
    }

    /// The id of each span.
    fn span_ids(&mut self) -> Result<&[SpanId], RowsError>;

    /// The id of each span's parent; zero without one.
    fn parent_ids(&mut self) -> Result<&[SpanId], RowsError>;

    /// The `trace_state` of each span as text; nil where it is empty.
    fn trace_states(&mut self) -> Result<Column, RowsError>;

    /// The attributes that have a value in some row, each with its scope; sorted and distinct.
    fn attribute_fields(&mut self) -> Result<Vec<Field>, RowsError>;

    /// The bytes that all rows take on disk; `None` unless they are a page.
    fn disk_bytes(&self) -> Option<usize> {
        None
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
