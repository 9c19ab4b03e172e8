//! The spans of a page as rows.

use std::ops::Range;

use spandrel_model::evaluate::{
    Column, Condition, Evidence, KeySizes, MessageRows, Probe, RowsError, SpanRows, TraceColumns,
    TraceRows, all_rows, set_rows,
};
use spandrel_model::ids::SpanId;
use spandrel_model::otlp::RawContext;
use spandrel_model::query::Field;

use super::contexts::Contexts;
use super::presence::presence;
use crate::page::context::ContextHash;
use crate::page::error::{PageError, corrupt};
use crate::page::field;
use crate::page::read::reader::PageReader;
use crate::page::values::Values;

/// A page as [`SpanRows`]. It reads only the columns that are asked for.
#[derive(Debug)]
pub struct PageRows<'r, 'a> {
    pub(super) reader: &'r mut PageReader<'a>,
    pub(super) contexts: &'r mut Contexts,
    /// The contexts of the page, once read; `None` for those that the wanted rows do not have.
    hashes: Option<Vec<Option<ContextHash>>>,
    span_ids: Option<Vec<SpanId>>,
    parent_ids: Option<Vec<SpanId>>,
    tells_start_range: bool,
    given: TraceColumns,
}

/// The spans that are stored as raw bytes. Of the columns they have only contexts, times and span ids.
pub(super) struct RawRows {
    pub(super) rows: Vec<usize>,
    spans: Values,
}

impl RawRows {
    /// The message of each of the rows.
    pub(super) fn spans(&self) -> impl Iterator<Item = &[u8]> {
        (0..self.rows.len()).map(|number| self.spans.value(number).unwrap_or_default())
    }

    /// The spans without their contexts.
    pub(super) fn messages(&self) -> MessageRows<'_> {
        let mut messages = MessageRows::default();
        self.spans()
            .for_each(|span| messages.push(&RawContext::default(), span));
        messages
    }
}

impl<'r, 'a> PageRows<'r, 'a> {
    /// The rows of a page whose contexts `contexts` can read.
    pub fn new(reader: &'r mut PageReader<'a>, contexts: &'r mut Contexts) -> Self {
        Self {
            reader,
            contexts,
            hashes: None,
            span_ids: None,
            parent_ids: None,
            tells_start_range: true,
            given: TraceColumns::default(),
        }
    }

    /// The same rows for a second pass over the page. They tell no [range of starts](SpanRows::start_range), by which a series
    /// would take its exemplars from the first pass alone.
    #[must_use]
    pub fn for_second_pass(mut self) -> Self {
        self.tells_start_range = false;
        self
    }

    /// The reader, for the fragments and for whole spans.
    pub fn reader(&mut self) -> &mut PageReader<'a> {
        self.reader
    }

    /// The rows whose spans meet a condition, ascending.
    ///
    /// # Errors
    /// When required columns or contexts are corrupt or cannot be read, or when the condition needs the trace.
    pub fn matching(&mut self, condition: &Condition) -> Result<Vec<u32>, PageError> {
        Ok(set_rows(&condition.rows(self)?))
    }

    /// Like [`Self::matching`], for some rows only; evaluates only their contexts.
    ///
    /// # Errors
    /// As [`Self::matching`].
    pub fn matching_within(
        &mut self,
        condition: &Condition,
        within: &[Range<u32>],
    ) -> Result<Vec<u32>, PageError> {
        let mut wanted = vec![false; self.len()];
        let page = self.reader.rows()?;
        let mut hashes = vec![None; page.contexts.len()];
        for range in within {
            let range = range.start as usize..range.end as usize;
            let rows = wanted.get_mut(range.clone());
            rows.ok_or_else(|| corrupt("rows"))?.fill(true);
            for &number in page.row_contexts.get(range).unwrap_or_default() {
                if let Some(hash) = hashes.get_mut(number as usize) {
                    *hash = page.contexts.get(number as usize).copied();
                }
            }
        }
        self.hashes = Some(hashes);
        let rows = condition.rows_among(self, wanted);
        self.hashes = None;
        Ok(set_rows(&rows?))
    }

    /// Calls `function` with the cache and the contexts of the page; reads no rows.
    pub(super) fn with_contexts<T>(
        &mut self,
        function: impl FnOnce(&mut Contexts, &[Option<ContextHash>]) -> Result<T, PageError>,
    ) -> Result<T, PageError> {
        if self.hashes.is_none() {
            let hashes = self.reader.context_hashes()?;
            self.hashes = Some(hashes.into_iter().map(Some).collect());
        }
        function(self.contexts, self.hashes.as_deref().unwrap_or_default())
    }

    pub(super) fn has_column(&self, step: field::Step) -> bool {
        self.reader.head.place(step).is_some()
    }

    /// `None` if no span is stored as raw bytes.
    pub(super) fn raw_rows(&mut self) -> Result<Option<RawRows>, PageError> {
        if !self.has_column(field::RAW) {
            return Ok(None);
        }
        let page = self.reader.rows()?;
        let rows = set_rows(&presence(page, field::RAW));
        let rows = Vec::from_iter(rows.into_iter().map(|row| row as usize));
        let spans = self.reader.values(field::RAW, rows.len())?;
        Ok(Some(RawRows { rows, spans }))
    }

    fn read_parent_ids(&mut self) -> Result<Vec<SpanId>, PageError> {
        let mut ids = self.reader.parent_ids()?;
        if let Some(raw) = self.raw_rows()? {
            for (row, parent) in raw.rows.iter().zip(raw.messages().parent_ids()?) {
                if let Some(id) = ids.get_mut(*row) {
                    *id = *parent;
                }
            }
        }
        Ok(ids)
    }
}

impl SpanRows for PageRows<'_, '_> {
    fn len(&self) -> usize {
        self.reader.span_count() as usize
    }

    fn stored_column(&mut self, field: &Field) -> Result<Column, RowsError> {
        self.stored_column_of(field, &all_rows(self.len()))
    }

    fn stored_column_of(&mut self, field: &Field, wanted: &[u32]) -> Result<Column, RowsError> {
        if field.needs_trace() {
            return Ok(self.given.get(field, self.len())?.picked(wanted));
        }
        Ok(self.read_column(field, wanted)?)
    }

    fn times(&mut self) -> Result<(&[u64], &[u64]), RowsError> {
        let times = self.reader.times()?;
        Ok((&times.starts, &times.ends))
    }

    fn start_range(&self) -> Option<(u64, u64)> {
        let (earliest, latest) = self.reader.starts();
        self.tells_start_range.then_some((earliest.0, latest.0))
    }

    fn starts_of(&mut self, wanted: &[u32]) -> Result<Vec<u64>, RowsError> {
        Ok(self.reader.starts_of(wanted)?)
    }

    fn durations_of(&mut self, wanted: &[u32]) -> Result<Vec<u64>, RowsError> {
        Ok(self.reader.durations_of(wanted)?)
    }

    fn span_ids(&mut self) -> Result<&[SpanId], RowsError> {
        if self.span_ids.is_none() {
            let column = self.reader.column(field::SPAN_ID)?;
            let ids = column.as_chunks::<8>().0.get(..self.len());
            let ids = ids.ok_or_else(|| corrupt("span ids"))?;
            self.span_ids = Some(ids.iter().map(|id| SpanId(*id)).collect());
        }
        Ok(self.span_ids.as_deref().unwrap_or_default())
    }

    fn parent_ids(&mut self) -> Result<&[SpanId], RowsError> {
        if self.parent_ids.is_none() {
            self.parent_ids = Some(self.read_parent_ids()?);
        }
        Ok(self.parent_ids.as_deref().unwrap_or_default())
    }

    fn roots(&mut self) -> Result<Vec<bool>, RowsError> {
        // No stored span has the id zero, so a parent of zeros is among those outside their fragments.
        let outside = self.reader.column(field::PARENT_IDS)?;
        if self.has_column(field::RAW) || outside.as_chunks().0.contains(&[0; 8]) {
            return Ok(self.parent_ids()?.iter().map(|id| id.is_zero()).collect());
        }
        let with_parent = presence(self.reader.rows()?, field::PARENT);
        Ok(with_parent.into_iter().map(|has| !has).collect())
    }

    fn trace_states(&mut self) -> Result<Column, RowsError> {
        Ok(self.read_trace_states()?)
    }

    fn attribute_fields(&mut self) -> Result<Vec<Field>, RowsError> {
        Ok(self.read_attribute_fields()?)
    }

    fn disk_bytes(&self) -> Option<usize> {
        Some(self.reader.head.disk_bytes())
    }

    fn contexts_of(&mut self, wanted: &[u32]) -> Result<Vec<u32>, RowsError> {
        let numbers = self.reader.row_contexts()?;
        let number = |row: &u32| numbers.get(*row as usize).copied();
        let numbers: Option<_> = wanted.iter().map(number).collect();
        Ok(numbers.ok_or_else(|| corrupt("rows"))?)
    }

    fn visit_context(
        &mut self,
        number: u32,
        visit: &mut dyn FnMut(&RawContext<'_>),
    ) -> Result<(), RowsError> {
        Ok(self.with_contexts(|contexts, hashes| {
            let hash = hashes.get(number as usize).copied().flatten();
            contexts.visit(hash.ok_or_else(|| corrupt("contexts"))?, visit)
        })?)
    }

    fn add_key_sizes(&mut self, sizes: &mut KeySizes) -> Result<(), RowsError> {
        Ok(self.reader.add_key_sizes(sizes)?)
    }

    fn may_pass(&mut self, probe: &Probe, evidence: Evidence) -> Result<bool, RowsError> {
        Ok(self.may_have(probe, evidence)?)
    }

    fn passing(&mut self, probe: &Probe, wanted: &[bool]) -> Result<Vec<bool>, RowsError> {
        Ok(self.rows_passing(probe, wanted)?)
    }
}

/// The caller must leave out the traces with a placeholder or an untimed span.
impl TraceRows for PageRows<'_, '_> {
    fn trace_columns(&mut self) -> &mut TraceColumns {
        &mut self.given
    }
}
