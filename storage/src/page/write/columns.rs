//! Collects the columns of a page, and writes them.

use std::hash::BuildHasher;

use foldhash::fast::FixedState;
use hashbrown::HashTable;
use spandrel_model::ids::UnixNanos;
use spandrel_model::varint::{delta, put_varint, zigzag};

use super::builder::{EncodedPage, PlacedFragment};
use crate::page::KnownDigest;
use crate::page::context::StoredContext;
use crate::page::field::{self, FIRST_ATTRIBUTE, Step, VALUE_COLUMNS, ValueKind, value_column};
use crate::page::layout::{Counts, GroupWriter};
use crate::page::limits::LINEAR_PARENT_SEARCH_SPANS;
use crate::page::shapes::ShapesBuilder;
use crate::page::values::{ValuesBuilder, index_mode, write_indexes};

/// The columns of a page that is being built, filled row by row.
#[derive(Default)]
pub(super) struct Columns {
    pub(super) shapes: ShapesBuilder,
    pub(super) fixed: [ValuesBuilder; FIRST_ATTRIBUTE as usize],
    pub(super) attributes: Vec<ValuesBuilder>,
    pub(super) row_shapes: Vec<u32>,
    pub(super) row_contexts: Vec<u32>,
    pub(super) span_ids: Vec<[u8; 8]>,
    /// Start and end of each row.
    pub(super) times: Vec<(u64, u64)>,
    /// Row and parent id of the spans with a parent.
    pub(super) parents: Vec<(u32, [u8; 8])>,
    parent_rows: HashTable<u32>,
    writer: GroupWriter,
    scratch: Vec<u8>,
}

impl Columns {
    /// Removes all rows but keeps the memory.
    pub(super) fn clear(&mut self) {
        self.shapes.clear();
        self.fixed.iter_mut().for_each(ValuesBuilder::clear);
        self.attributes.iter_mut().for_each(ValuesBuilder::clear);
        self.row_shapes.clear();
        self.row_contexts.clear();
        self.span_ids.clear();
        self.times.clear();
        self.parents.clear();
    }

    /// The column that takes the value of a step, if it has one.
    #[inline(always)]
    pub(super) fn of_step(&mut self, step: Step) -> Option<&mut ValuesBuilder> {
        let Some(index) = step.checked_sub(FIRST_ATTRIBUTE).map(usize::from) else {
            return self.fixed.get_mut(usize::from(value_column(step)?));
        };
        if index >= self.attributes.len() {
            self.attributes
                .resize_with(index + 1, ValuesBuilder::default);
        }
        self.attributes.get_mut(index)
    }

    /// The page of the rows, which belong to `fragments` in order. `keys` are those of the attribute columns.
    pub(super) fn write<'k>(
        &mut self,
        fragments: Vec<PlacedFragment>,
        contexts: Vec<StoredContext>,
        keys: impl Iterator<Item = (&'k [u8], ValueKind)>,
    ) -> std::io::Result<EncodedPage> {
        let starts = self.times.iter().map(|&(start, _)| start);
        let counts = Counts {
            spans: u32::try_from(self.times.len()).unwrap_or(u32::MAX),
            fragments: u32::try_from(fragments.len()).unwrap_or(u32::MAX),
            min_start: starts.clone().min().unwrap_or(0),
            max_start: starts.max().unwrap_or(0),
        };
        self.write_fragments(&fragments);
        self.write_rows(&contexts);
        self.write_parents(&fragments);
        self.write_times(&fragments, counts.min_start);
        self.write_values(keys);
        Ok(EncodedPage {
            bytes: self.writer.finish(counts)?.into(),
            fragments,
            contexts,
            min_start: UnixNanos(counts.min_start),
            max_start: UnixNanos(counts.max_start),
            span_count: counts.spans,
            digest: KnownDigest::default(),
        })
    }

    fn write_fragments(&mut self, fragments: &[PlacedFragment]) {
        self.scratch.clear();
        put_fragments(&mut self.scratch, fragments);
        self.writer.fixed(field::FRAGMENTS, &self.scratch);
    }

    fn write_rows(&mut self, contexts: &[StoredContext]) {
        self.scratch.clear();
        self.shapes.write(&mut self.scratch);
        self.writer.fixed(field::SHAPES, &self.scratch);
        self.write_index_column(field::SHAPE, self.shapes.len());
        self.write_index_column(field::CONTEXT, contexts.len());
        self.scratch.clear();
        contexts
            .iter()
            .for_each(|context| self.scratch.extend_from_slice(&context.hash.0));
        self.writer.fixed(field::CONTEXT_HASHES, &self.scratch);
        self.scratch.clear();
        self.span_ids
            .iter()
            .for_each(|id| self.scratch.extend_from_slice(id));
        self.writer.fixed(field::SPAN_ID, &self.scratch);
    }

    fn write_index_column(&mut self, step: Step, distinct: usize) {
        let indexes = match step {
            field::SHAPE => &self.row_shapes,
            _ => &self.row_contexts,
        };
        let mode = index_mode(distinct);
        self.scratch.clear();
        self.scratch.push(mode);
        write_indexes(mode, indexes, &mut self.scratch);
        self.writer.fixed(step, &self.scratch);
    }

    /// Writes parents: 0 and 8 bytes for a parent id outside of the fragment, otherwise the zigzag distance to the
    /// parent's row plus one.
    fn write_parents(&mut self, fragments: &[PlacedFragment]) {
        let mut explicit = Vec::new();
        self.scratch.clear();
        let mut parents = self.parents.iter().peekable();
        for fragment in fragments {
            let first = fragment.first_row;
            let end = first + fragment.rows;
            let ids = self.span_ids.get(first as usize..end as usize);
            let ids = ids.unwrap_or_default();
            let linear = ids.len() <= LINEAR_PARENT_SEARCH_SPANS;
            if !linear {
                index_ids(&mut self.parent_rows, ids);
            }
            while let Some((row, parent)) = parents.next_if(|(row, _)| *row < end) {
                let found = if linear {
                    ids.iter().position(|id| id == parent)
                } else {
                    find_id(&self.parent_rows, ids, parent)
                };
                match found {
                    Some(found) => {
                        // Fits: a page has far fewer than 2^31 rows.
                        let distance = i64::try_from(found).unwrap_or(0) - i64::from(row - first);
                        put_varint(&mut self.scratch, zigzag(distance) + 1);
                    }
                    None => {
                        self.scratch.push(0);
                        explicit.extend_from_slice(parent);
                    }
                }
            }
        }
        self.writer.fixed(field::PARENT, &self.scratch);
        self.writer.fixed(field::PARENT_IDS, &explicit);
    }

    /// Writes starts as differences from the row before, and durations unchanged.
    fn write_times(&mut self, fragments: &[PlacedFragment], min_start: u64) {
        self.scratch.clear();
        for fragment in fragments {
            let first = fragment.first_row as usize;
            let times = self.times.get(first..first + fragment.rows as usize);
            let mut before = min_start;
            for &(start, _) in times.unwrap_or_default() {
                put_varint(&mut self.scratch, delta(before, start));
                before = start;
            }
        }
        self.writer.fixed(field::START, &self.scratch);
        self.scratch.clear();
        for &(start, end) in &self.times {
            put_varint(&mut self.scratch, delta(start, end));
        }
        self.writer.fixed(field::END, &self.scratch);
    }

    fn write_values<'k>(&mut self, keys: impl Iterator<Item = (&'k [u8], ValueKind)>) {
        for step in VALUE_COLUMNS {
            let Some(column) = self.fixed.get(usize::from(step)) else {
                continue;
            };
            if !column.is_empty() {
                self.scratch.clear();
                column.write(&mut self.scratch);
                self.writer.fixed(step, &self.scratch);
            }
        }
        let empty = ValuesBuilder::default();
        for (index, (key, kind)) in keys.enumerate() {
            // A column has no values when all of its rows are stored as raw bytes.
            let column = self.attributes.get(index).unwrap_or(&empty);
            self.scratch.clear();
            column.write(&mut self.scratch);
            self.writer.attribute(key, kind, &self.scratch);
        }
    }
}

fn id_hash(id: &[u8; 8]) -> u64 {
    FixedState::default().hash_one(id)
}

fn index_ids(table: &mut HashTable<u32>, ids: &[[u8; 8]]) {
    table.clear();
    for (id, row) in ids.iter().zip(0u32..) {
        // Many equal ids in the table would make lookups linear.
        if find_id(table, ids, id).is_some() {
            continue;
        }
        table.insert_unique(id_hash(id), row, |&row| {
            ids.get(row as usize).map_or(0, id_hash)
        });
    }
}

fn find_id(table: &HashTable<u32>, ids: &[[u8; 8]], id: &[u8; 8]) -> Option<usize> {
    let found = table.find(id_hash(id), |&row| ids.get(row as usize) == Some(id));
    found.map(|&row| row as usize)
}

/// Writes the column of the fragments.
pub(in crate::page) fn put_fragments(column: &mut Vec<u8>, fragments: &[PlacedFragment]) {
    let (mut shard, mut lsn, mut received_at) = (0u16, 0u64, 0u64);
    for fragment in fragments {
        let head = &fragment.head;
        put_varint(column, u64::from(head.shard.0.wrapping_sub(shard)));
        column.extend_from_slice(&head.trace_id.0);
        put_varint(column, delta(lsn, head.fragment.0));
        put_varint(column, delta(received_at, head.received_at.0));
        put_varint(column, u64::from(fragment.rows));
        (shard, lsn, received_at) = (head.shard.0, head.fragment.0, head.received_at.0);
    }
}
