//! Evaluates a query on all spans of some traces: filters, structure and pipelines.
//!
//! A filter or an expression is evaluated once for all rows. Every other step takes time in proportion to the sizes of
//! its sets, so that `by` with a set for each span is no slower than one large set.

mod columns;
mod details;
mod forest;
mod stages;
mod structure;
#[cfg(test)]
mod trace_test;

use std::ops::Range;
use std::sync::Arc;

pub use columns::{TraceColumns, TraceRows};

use self::columns::Traces;
use self::stages::{Set, Stage};
use super::{MessageRows, Projection, RowsError, SpanRows};
use crate::query::{Field, Spansets, Value};

/// A query, prepared once for many traces.
#[derive(Debug)]
pub struct TraceQuery {
    root: Stage,
    /// The fields that it names, each once, in their order.
    fields: Vec<Field>,
    projection: Projection,
}

/// Bytes that a stage may hold for each span, if a set has many spans and if it has only one.
const STAGE_BYTES: (usize, usize) = (8, 200);

/// A set of spans that a query has left.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Spanset {
    /// Their rows, ascending. Only a comparison of `count()` can leave a set without any.
    pub rows: Vec<u32>,
    /// The values of `by` and of aggregates, each under its text in the query. They are shared, because a value
    /// may be long and a trace may have a set for each span.
    pub attributes: Vec<Arc<(Arc<str>, Value)>>,
}

impl TraceQuery {
    /// Prepares a query.
    #[must_use]
    pub fn new(query: &Spansets) -> Self {
        let mut fields: Vec<Field> = Vec::new();
        query.visit_fields(&mut |field| {
            if !fields.contains(field) {
                fields.push(field.clone());
            }
        });
        Self {
            root: Stage::new(query),
            fields,
            projection: Projection::of(query),
        }
    }

    /// The fields that it names.
    #[must_use]
    pub fn fields(&self) -> &[Field] {
        &self.fields
    }

    /// The parts of spans that it reads.
    #[must_use]
    pub fn projection(&self) -> &Projection {
        &self.projection
    }

    /// Bytes that its sets may take for each span of a trace.
    #[must_use]
    pub fn bytes_per_span(&self) -> usize {
        let (stages, has_groups) = self.root.size();
        stages
            * if has_groups {
                STAGE_BYTES.1
            } else {
                STAGE_BYTES.0
            }
    }

    /// The sets that the query leaves of a trace; none if the trace does not match. `rows` has each span once.
    ///
    /// # Errors
    /// When a column cannot be read.
    pub fn evaluate(&self, rows: &mut MessageRows<'_>) -> Result<Vec<Spanset>, RowsError> {
        let all = 0..u32::try_from(rows.len()).unwrap_or(u32::MAX);
        self.evaluate_all(rows, std::slice::from_ref(&all), &[])
    }

    /// The sets that it leaves of several traces, which have these ascending ranges of rows. Afterwards the rows answer
    /// for `further` fields of these traces too.
    ///
    /// # Errors
    /// When a column cannot be read.
    pub fn evaluate_all(
        &self,
        rows: &mut dyn TraceRows,
        ranges: &[Range<u32>],
        further: &[Field],
    ) -> Result<Vec<Spanset>, RowsError> {
        let mut traces = Traces::new(rows, ranges);
        for field in self.fields.iter().chain(further) {
            traces.add_column(field)?;
        }
        let sets = ranges.iter().cloned().enumerate();
        let sets = sets.map(|(number, rows)| Set::of(number, rows.collect()));
        let sets = self.root.apply(&mut traces, sets.collect())?;
        Ok(sets.into_iter().filter_map(Set::into_match).collect())
    }
}
