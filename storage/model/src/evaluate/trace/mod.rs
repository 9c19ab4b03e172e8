//! Evaluates a query on all spans of one trace: filters, structure and pipelines.
//!
//! A filter or an expression is evaluated once for the trace. Every other step takes time in proportion to the sizes of
//! its sets, so that `by` with a set for each span is no slower than one large set.

mod columns;
mod details;
mod forest;
mod stages;
mod structure;
#[cfg(test)]
mod trace_test;

use std::sync::Arc;

pub use columns::add_trace_columns;

use self::forest::Forest;
use self::stages::{Set, Stage, Trace};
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
        let mut forest: Option<Forest> = None;
        columns::add_columns(rows, &self.fields, &mut forest)?;
        let all = Set::of((0..).take(rows.len()).collect());
        let sets = self.root.apply(&mut Trace { rows, forest }, vec![all])?;
        Ok(sets.into_iter().filter_map(Set::into_match).collect())
    }
}
