//! Opens a page and reads only the required parts.

use std::collections::BTreeSet;
use std::sync::Arc;

use bytes::Bytes;
use spandrel_model::ids::{Lsn, ShardId, SpanId, TraceId, UnixNanos};

use super::times::Times;
use crate::page::context::ContextHash;
use crate::page::error::{PageError, corrupt};
use crate::page::field::{self, FIRST_ATTRIBUTE, Step, ValueKind};
use crate::page::layout::{Head, PREFIX_BYTES};
use crate::page::limits::MAX_HEAD_RAW_BYTES;
use crate::page::shapes::Shapes;
use crate::page::values::{Values, read_indexes};
use crate::page::write::builder::{FragmentHead, PlacedFragment};
use crate::wire::Wire;

/// The source of a page's bytes.
pub trait PageBytes {
    /// Reads `len` bytes from `offset`; blocks.
    ///
    /// # Errors
    /// [`PageError::Corrupt`] when the page is shorter, [`PageError::Source`] when it cannot be read.
    fn read(&self, offset: usize, len: usize) -> Result<Bytes, PageError>;

    /// A decompressed part of the page from a cache, if the source has one.
    fn cached(&self, part: PagePart) -> Option<Unpacked> {
        let _ = part;
        None
    }

    /// Stores a decompressed part in the cache, if the source has one.
    fn keep(&self, part: PagePart, unpacked: &Unpacked) {
        let _ = (part, unpacked);
    }
}

/// A part of a page that is decompressed as a whole.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum PagePart {
    /// The directory.
    Head,
    /// A group of columns.
    Group(u32),
}

/// A part of a page, verified and decompressed.
#[derive(Debug, Clone)]
pub struct Unpacked(Part);

#[derive(Debug, Clone)]
enum Part {
    Head(Arc<Head>),
    Group(Bytes),
}

impl Unpacked {
    /// Approximate memory use in bytes.
    #[must_use]
    pub fn memory_bytes(&self) -> usize {
        match &self.0 {
            Part::Head(head) => head.memory_bytes(),
            Part::Group(raw) => raw.len(),
        }
    }
}

impl PageBytes for Bytes {
    fn read(&self, offset: usize, len: usize) -> Result<Bytes, PageError> {
        match offset.checked_add(len) {
            Some(end) if end <= self.len() => Ok(self.slice(offset..end)),
            _ => Err(corrupt("length")),
        }
    }
}

/// A column of attributes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct AttributeColumnView<'a> {
    /// The key; need not be UTF-8.
    pub key: &'a [u8],
    /// The type of its values.
    pub kind: ValueKind,
    pub(crate) step: Step,
}

/// Reads a page. Column groups are read, verified and decompressed when first needed, and kept.
pub struct PageReader<'a> {
    source: &'a dyn PageBytes,
    pub(crate) head: Arc<Head>,
    groups: Vec<Option<Bytes>>,
    fetched_bytes: usize,
    /// For each step, whether rebuilt spans lack it; empty if they lack none.
    pub(super) left_out: Vec<bool>,
    rows: Option<Rows>,
    /// The context of each row, until `rows` has them.
    row_contexts: Option<Vec<u32>>,
    fragments: Option<Vec<PlacedFragment>>,
    pub(super) times: Option<Times>,
}

/// Shape and context of each row.
#[derive(Debug)]
pub(crate) struct Rows {
    pub(crate) shapes: Shapes,
    pub(crate) row_shapes: Vec<u32>,
    pub(crate) row_contexts: Vec<u32>,
    pub(crate) contexts: Vec<ContextHash>,
}

impl std::fmt::Debug for PageReader<'_> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("PageReader")
            .field("counts", &self.head.counts)
            .finish_non_exhaustive()
    }
}

impl<'a> PageReader<'a> {
    /// Reads the directory.
    ///
    /// # Errors
    /// When its bytes are corrupt or cannot be read.
    pub fn open(source: &'a dyn PageBytes) -> Result<Self, PageError> {
        let (head, fetched_bytes) = match source.cached(PagePart::Head) {
            Some(Unpacked(Part::Head(head))) => (head, 0),
            _ => Self::read_head(source)?,
        };
        Ok(Self {
            source,
            groups: vec![None; head.groups.len()],
            head,
            fetched_bytes,
            left_out: Vec::new(),
            rows: None,
            row_contexts: None,
            fragments: None,
            times: None,
        })
    }

    fn read_head(source: &dyn PageBytes) -> Result<(Arc<Head>, usize), PageError> {
        let prefix = source.read(0, PREFIX_BYTES)?;
        let len = Head::stored_len(&prefix)?;
        if len > PREFIX_BYTES + MAX_HEAD_RAW_BYTES {
            return Err(corrupt("length of the head"));
        }
        let head = Arc::new(Head::read(&source.read(0, len)?)?);
        source.keep(PagePart::Head, &Unpacked(Part::Head(Arc::clone(&head))));
        Ok((head, len))
    }

    /// Number of spans.
    #[must_use]
    pub fn span_count(&self) -> u32 {
        self.head.counts.spans
    }

    /// Earliest and latest start of its spans.
    #[must_use]
    pub fn starts(&self) -> (UnixNanos, UnixNanos) {
        let counts = &self.head.counts;
        (UnixNanos(counts.min_start), UnixNanos(counts.max_start))
    }

    /// Number of stored bytes read so far.
    #[must_use]
    pub fn fetched_bytes(&self) -> usize {
        self.fetched_bytes
    }

    /// The attribute columns; reads only the directory.
    pub fn attribute_columns(&self) -> impl Iterator<Item = AttributeColumnView<'_>> {
        let columns = self.head.attributes.iter();
        columns
            .zip(FIRST_ATTRIBUTE..)
            .map(|(column, step)| AttributeColumnView {
                key: &column.key,
                kind: column.kind,
                step,
            })
    }

    /// The fragments, in order.
    ///
    /// # Errors
    /// When their bytes are corrupt or cannot be read.
    pub fn fragments(&mut self) -> Result<Vec<PlacedFragment>, PageError> {
        self.listed_fragments().map(<[_]>::to_vec)
    }

    /// [`Self::fragments`] without a copy.
    ///
    /// # Errors
    /// When their bytes are corrupt or cannot be read.
    pub fn listed_fragments(&mut self) -> Result<&[PlacedFragment], PageError> {
        if self.fragments.is_none() {
            let (column, counts) = (self.column(field::FRAGMENTS)?, self.head.counts);
            self.fragments = parse_fragments(&column, counts.fragments, counts.spans);
        }
        self.fragments
            .as_deref()
            .ok_or_else(|| corrupt("fragments"))
    }

    /// The resources and scopes of its spans.
    ///
    /// # Errors
    /// When their bytes are corrupt or cannot be read.
    pub fn contexts(&mut self) -> Result<&[ContextHash], PageError> {
        Ok(&self.rows()?.contexts)
    }

    /// Like [`Self::contexts`], but does not read the rows.
    pub(crate) fn context_hashes(&mut self) -> Result<Vec<ContextHash>, PageError> {
        let hashes = self.column(field::CONTEXT_HASHES)?;
        let (hashes, rest) = hashes.as_chunks::<16>();
        if rest.is_empty() {
            Ok(hashes.iter().map(|&hash| ContextHash(hash)).collect())
        } else {
            Err(corrupt("context hashes"))
        }
    }

    /// The resources and scopes of a fragment's spans, without duplicates.
    ///
    /// # Errors
    /// When their bytes are corrupt or cannot be read.
    pub fn contexts_of(
        &mut self,
        fragment: &PlacedFragment,
    ) -> Result<BTreeSet<ContextHash>, PageError> {
        let first = fragment.first_row as usize;
        let page = self.rows()?;
        let numbers = first
            .checked_add(fragment.rows as usize)
            .and_then(|end| page.row_contexts.get(first..end))
            .ok_or_else(|| corrupt("rows of a fragment"))?;
        let hashes = numbers
            .iter()
            .map(|&number| page.contexts.get(number as usize).copied());
        hashes
            .collect::<Option<_>>()
            .ok_or_else(|| corrupt("context of a span"))
    }

    /// The ids of the spans in `rows`; zero for a span without one.
    ///
    /// # Errors
    /// When their bytes are corrupt or cannot be read.
    pub fn span_ids(&mut self, rows: &[u32]) -> Result<Vec<SpanId>, PageError> {
        let column = self.column(field::SPAN_ID)?;
        let (ids, _) = column.as_chunks::<8>();
        rows.iter()
            .map(|&row| ids.get(row as usize).map(|&id| SpanId(id)))
            .collect::<Option<_>>()
            .ok_or_else(|| corrupt("span ids"))
    }

    /// The ids of the spans of a fragment.
    ///
    /// # Errors
    /// When their bytes are corrupt or cannot be read.
    pub fn ids_of(&mut self, fragment: &PlacedFragment) -> Result<Vec<SpanId>, PageError> {
        let rows = fragment.first_row..fragment.first_row.saturating_add(fragment.rows);
        let rows: Vec<u32> = rows.take(self.span_count() as usize + 1).collect();
        self.span_ids(&rows)
    }

    /// Verifies the checksums of all columns, without decompressing them.
    pub(crate) fn verify(&self) -> Result<(), PageError> {
        let mut groups = self.head.groups.iter();
        groups
            .try_for_each(|group| group.verify(&self.source.read(group.offset, group.stored_len)?))
    }

    /// The decompressed column of a step.
    pub(crate) fn column(&mut self, step: Step) -> Result<Bytes, PageError> {
        let place = self
            .head
            .place(step)
            .ok_or_else(|| corrupt("missing column"))?;
        let group = match self.groups.get(place.group) {
            Some(Some(group)) => group.clone(),
            _ => self.open_group(place.group)?,
        };
        match place.offset.checked_add(place.len) {
            Some(end) if end <= group.len() => Ok(group.slice(place.offset..end)),
            _ => Err(corrupt("place of a column")),
        }
    }

    fn open_group(&mut self, number: usize) -> Result<Bytes, PageError> {
        let group = *self
            .head
            .groups
            .get(number)
            .ok_or_else(|| corrupt("number of a group"))?;
        let part = PagePart::Group(u32::try_from(number).unwrap_or(u32::MAX));
        let raw = match self.source.cached(part) {
            Some(Unpacked(Part::Group(raw))) => raw,
            _ => {
                let stored = self.source.read(group.offset, group.stored_len)?;
                self.fetched_bytes += stored.len();
                let raw = group.open(&stored)?;
                self.source.keep(part, &Unpacked(Part::Group(raw.clone())));
                raw
            }
        };
        if let Some(slot) = self.groups.get_mut(number) {
            *slot = Some(raw.clone());
        }
        Ok(raw)
    }

    /// The values in the column of a step; `count` is the number of rows that have one.
    pub(crate) fn values(&mut self, step: Step, count: usize) -> Result<Values, PageError> {
        let column = self.column(step)?;
        Values::read(&column, count).ok_or_else(|| corrupt("values column"))
    }

    /// Shapes and contexts of the rows.
    pub(crate) fn rows(&mut self) -> Result<&Rows, PageError> {
        if self.rows.is_none() {
            self.rows = Some(self.read_rows()?);
        }
        self.rows.as_ref().ok_or_else(|| corrupt("rows"))
    }

    /// The number of each row's context, which needs no shapes.
    pub(crate) fn row_contexts(&mut self) -> Result<&[u32], PageError> {
        if self.rows.is_none() && self.row_contexts.is_none() {
            let distinct = self.context_hashes()?.len();
            self.row_contexts = Some(self.index_column(field::CONTEXT, distinct)?);
        }
        let of_rows = self.rows.as_ref().map(|rows| rows.row_contexts.as_slice());
        of_rows
            .or(self.row_contexts.as_deref())
            .ok_or_else(|| corrupt("rows"))
    }

    /// Whether anything has asked for [`Self::rows`].
    #[cfg(test)]
    pub(crate) fn has_read_rows(&self) -> bool {
        self.rows.is_some() || self.row_contexts.is_some()
    }

    fn read_rows(&mut self) -> Result<Rows, PageError> {
        let shapes = Shapes::read(&self.column(field::SHAPES)?).ok_or_else(|| corrupt("shapes"))?;
        let contexts = self.context_hashes()?;
        self.row_contexts()?;
        Ok(Rows {
            row_shapes: self.index_column(field::SHAPE, shapes.len())?,
            row_contexts: self.row_contexts.take().unwrap_or_default(),
            shapes,
            contexts,
        })
    }

    fn index_column(&mut self, step: Step, distinct: usize) -> Result<Vec<u32>, PageError> {
        let count = self.head.counts.spans as usize;
        let column = self.column(step)?;
        let indexes = column
            .split_first()
            .and_then(|(&mode, indexes)| read_indexes(mode, indexes, count, distinct));
        indexes.ok_or_else(|| corrupt("indexes of rows"))
    }
}

fn parse_fragments(column: &[u8], count: u32, spans: u32) -> Option<Vec<PlacedFragment>> {
    let mut wire = Wire::new(column);
    let mut fragments = Vec::with_capacity((count as usize).min(column.len()));
    let (mut shard, mut lsn, mut received_at, mut row) = (0u16, 0u64, 0u64, 0u32);
    for _ in 0..count {
        let step = u16::try_from(wire.minimal_varint()?).ok()?;
        shard = shard.wrapping_add(step);
        let trace_id = TraceId(wire.array()?);
        lsn = wire.undelta(lsn)?;
        received_at = wire.undelta(received_at)?;
        let rows = u32::try_from(wire.minimal_varint()?).ok()?;
        fragments.push(PlacedFragment {
            head: FragmentHead {
                shard: ShardId(shard),
                trace_id,
                fragment: Lsn(lsn),
                received_at: UnixNanos(received_at),
            },
            first_row: row,
            rows,
        });
        row = row.checked_add(rows)?;
    }
    (wire.is_empty() && row == spans).then_some(fragments)
}
