//! Encodes rows of span messages as columns.

use std::convert::Infallible;

use spandrel_model::ids::TenantId;
use spandrel_model::otlp::{RawSpan, RawValue, visit_span_scopes};
use spandrel_model::query::Scope;

use super::builder::{EncodedPage, PlacedFragment};
use super::cardinality::Cardinality;
use super::columns::Columns;
use super::dissect::{Fields, dissect};
use super::keys::Keys;
use super::recent::{FieldValue, Recent};
use crate::page::Digest;
use crate::page::context::StoredContext;
use crate::page::field::{self, FIRST_ATTRIBUTE, Step, ValueKind};
use crate::page::limits::MAX_SHAPE_FIELDS;
use crate::page::search::nested::visit_nested;
use crate::page::values::ValuesBuilder;

/// A span of the page: the position of its message in the arena, and the number of its context.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Row {
    pub(crate) offset: u32,
    pub(crate) len: u32,
    pub(crate) context: u32,
}

/// Splits the spans of a page into its columns; its memory is reused for the next page.
#[derive(Default)]
pub(crate) struct Encoder {
    keys: Keys,
    recent: Recent,
    /// The fields of the current row.
    row: Vec<FieldValue>,
    shape: Vec<Step>,
    columns: Columns,
}

impl std::fmt::Debug for Encoder {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Encoder").finish_non_exhaustive()
    }
}

impl Encoder {
    /// Encodes `rows`, which belong to `fragments` in order.
    pub(crate) fn encode(
        &mut self,
        arena: &[u8],
        rows: &[Row],
        fragments: Vec<PlacedFragment>,
        contexts: Vec<StoredContext>,
    ) -> std::io::Result<EncodedPage> {
        self.keys.clear();
        self.recent.clear();
        self.columns.clear();
        for fragment in &fragments {
            let first = fragment.first_row as usize;
            let of_fragment = rows.get(first..first + fragment.rows as usize);
            for (row, number) in of_fragment
                .unwrap_or_default()
                .iter()
                .zip(fragment.first_row..)
            {
                self.push(arena, *row, number, &fragment.head.trace_id.0);
            }
        }
        self.columns
            .write(fragments, contexts, self.keys.columns(arena))
    }

    /// The digest of the spans that were encoded last, without their contexts. It also counts the values of their attributes.
    pub(crate) fn digest(
        &self,
        arena: &[u8],
        tenant: &TenantId,
        cardinality: &mut Cardinality,
    ) -> Digest {
        let mut digest = Digest::of_times(self.columns.times.iter().copied());
        for ((key, kind), column) in self.keys.columns(arena).zip(&self.columns.attributes) {
            cardinality.add(tenant, key, column.hashes());
            let Ok(()) = digest.add_column::<Infallible>((key, kind), |add| {
                column.values().for_each(add);
                Ok(())
            });
        }
        let messages = |step: Step| {
            self.columns
                .fixed
                .get(usize::from(step))
                .into_iter()
                .flat_map(ValuesBuilder::values)
        };
        let mut add = |scope, key: &str, value: RawValue<'_>| {
            cardinality.add_attribute(tenant, key, value);
            digest.add(scope, key, value);
        };
        for (step, scope) in [(field::EVENT, Scope::Event), (field::LINK, Scope::Link)] {
            for message in messages(step) {
                visit_nested(step, message, &mut |key, value| add(scope, key, value));
            }
        }
        messages(field::RAW).for_each(|span| visit_span_scopes(span, &mut add));
        digest
    }

    fn push(&mut self, arena: &[u8], row: Row, number: u32, trace_id: &[u8; 16]) {
        let start = row.offset as usize;
        let span = arena
            .get(start..start + row.len as usize)
            .unwrap_or_default();
        self.row.clear();
        self.shape.clear();
        let mut fields = RowFields {
            arena,
            trace_id,
            number,
            keys: &mut self.keys,
            row: &mut self.row,
            span_id: [0; 8],
            parent: None,
            start: 0,
            end: 0,
        };
        let columnar = dissect(span, &mut fields).is_some();
        if columnar && fields.row.len() <= MAX_SHAPE_FIELDS {
            self.columns.span_ids.push(fields.span_id);
            self.columns.times.push((fields.start, fields.end));
            if let Some(parent) = fields.parent {
                self.columns.parents.push((number, parent));
            }
            self.push_values(arena);
        } else {
            self.push_raw(span);
        }
        let shape = self.columns.shapes.number(&self.shape);
        self.columns.row_shapes.push(shape);
        self.columns.row_contexts.push(row.context);
    }

    fn push_values(&mut self, arena: &[u8]) {
        for value in &self.row {
            self.shape.push(value.step);
            if let Some(column) = self.columns.of_step(value.step) {
                let has_dictionary = column.has_dictionary();
                let mut look_up = || Some(column.entry(value.of(arena)));
                // Values that do not repeat would only displace others.
                let entry = if has_dictionary {
                    self.recent.number(arena, *value, look_up)
                } else {
                    look_up()
                };
                column.push(entry.unwrap_or_default());
            }
        }
    }

    fn push_raw(&mut self, span: &[u8]) {
        let raw = RawSpan::read(span);
        self.columns
            .span_ids
            .push(raw.span_id.try_into().unwrap_or_default());
        self.columns.times.push((raw.start, raw.end));
        self.shape.push(field::RAW);
        if let Some(column) = self.columns.of_step(field::RAW) {
            let entry = column.entry(span);
            column.push(entry);
        }
    }
}

/// Collects the fields of one row; refuses those that the columns cannot hold.
struct RowFields<'e, 'a> {
    arena: &'a [u8],
    trace_id: &'a [u8; 16],
    number: u32,
    keys: &'e mut Keys,
    row: &'e mut Vec<FieldValue>,
    span_id: [u8; 8],
    parent: Option<[u8; 8]>,
    start: u64,
    end: u64,
}

impl RowFields<'_, '_> {
    /// The position of `value`, which is a slice of the arena.
    #[inline]
    fn locate(&self, step: Step, value: &[u8]) -> Option<FieldValue> {
        let (start, arena) = (value.as_ptr().addr(), self.arena.as_ptr().addr());
        Some(FieldValue {
            step,
            offset: u32::try_from(start.wrapping_sub(arena)).ok()?,
            len: u32::try_from(value.len()).ok()?,
        })
    }

    #[inline]
    fn push(&mut self, step: Step, value: &[u8]) -> Option<()> {
        self.row.push(self.locate(step, value)?);
        Some(())
    }
}

impl<'a> Fields<'a> for RowFields<'_, 'a> {
    #[inline]
    fn value(&mut self, step: Step, value: &'a [u8]) -> Option<()> {
        match step {
            field::TRACE_ID if value != self.trace_id => return None,
            field::SPAN_ID => self.span_id = value.try_into().ok()?,
            field::PARENT => self.parent = Some(value.try_into().ok()?),
            field::START => self.start = u64::from_le_bytes(value.try_into().ok()?),
            field::END => self.end = u64::from_le_bytes(value.try_into().ok()?),
            _ => {}
        }
        self.push(step, value)
    }

    #[inline(always)]
    fn attribute(&mut self, key: &'a [u8], kind: ValueKind, value: &'a [u8]) -> Option<()> {
        let key = self.locate(FIRST_ATTRIBUTE, key)?;
        let step = self.keys.step(self.arena, key, kind, self.number)?;
        self.push(step, value)
    }
}
