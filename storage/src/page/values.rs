//! A column of byte strings: a dictionary with one index per value when values repeat, otherwise the values
//! themselves.
//!
//! All fields except times and ids are stored in such columns: texts as their bytes, integers as varints. The number
//! of values follows from the shapes of the rows.

use hashbrown::HashTable;
use spandrel_model::varint::put_varint;

use super::limits::{DICTIONARY_TRIAL_VALUES, RETAINED_COLUMN_BYTES};
use super::write::cardinality::value_hash;
use crate::wire::Wire;

/// The encoding of the column. The numbers are stored on disk: never reuse one.
const PLAIN: u8 = 0;
const INDEX_1: u8 = 1;
const INDEX_2: u8 = 2;
const CONSTANT: u8 = 3;
const INDEX_4: u8 = 4;

const NONE: u32 = u32::MAX;

#[derive(Debug, Clone, Copy)]
struct Entry {
    offset: u32,
    len: u32,
    hash: u64,
}

impl Entry {
    fn of(self, bytes: &[u8]) -> &[u8] {
        let start = self.offset as usize;
        bytes
            .get(start..start + self.len as usize)
            .unwrap_or_default()
    }
}

/// Collects the values of a column. It copies each new one while that is in the processor's cache: among the megabytes
/// of a page's spans, each later read would miss it.
#[derive(Debug, Default)]
pub(crate) struct ValuesBuilder {
    /// The bytes of the entries.
    bytes: Vec<u8>,
    table: HashTable<u32>,
    entries: Vec<Entry>,
    indexes: Vec<u32>,
    without_repetition: bool,
}

impl ValuesBuilder {
    /// Removes the values but keeps the memory.
    pub(crate) fn clear(&mut self) {
        self.bytes.clear();
        self.bytes.shrink_to(RETAINED_COLUMN_BYTES);
        self.table.clear();
        self.entries.clear();
        self.indexes.clear();
        self.without_repetition = false;
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.indexes.is_empty()
    }

    /// False once it has stopped looking for repeated values.
    pub(crate) fn has_dictionary(&self) -> bool {
        !self.without_repetition
    }

    /// Removes the values but keeps their entries, so that they can be added in another order.
    pub(crate) fn rewind(&mut self) {
        self.indexes.clear();
    }

    /// Adds a value by the number of its [`entry`](Self::entry).
    #[inline]
    pub(crate) fn push(&mut self, entry: u32) {
        self.indexes.push(entry);
    }

    /// The number of the entry for a value, which is added if necessary.
    pub(crate) fn entry(&mut self, value: &[u8]) -> u32 {
        let (hash, entries) = (value_hash(value), &self.entries);
        let next = u32::try_from(entries.len()).unwrap_or(NONE);
        if self.has_dictionary() {
            let known = |index: &u32| entries.get(*index as usize);
            let is_equal =
                |index: &u32| known(index).is_some_and(|known| known.of(&self.bytes) == value);
            if let Some(index) = self.table.find(hash, is_equal) {
                return *index;
            }
            self.table.insert_unique(hash, next, |index| {
                known(index).map_or(0, |known| known.hash)
            });
        }
        // Fits: the spans of a page have less than 2^32 bytes.
        let [offset, len] =
            [self.bytes.len(), value.len()].map(|bytes| u32::try_from(bytes).unwrap_or(NONE));
        self.bytes.extend_from_slice(value);
        self.entries.push(Entry { offset, len, hash });
        self.stop_dictionary_without_repetition();
        next
    }

    fn stop_dictionary_without_repetition(&mut self) {
        let (distinct, all) = (self.entries.len(), self.indexes.len());
        if all >= DICTIONARY_TRIAL_VALUES && distinct * 8 > all * 7 {
            self.without_repetition = true;
        }
    }

    /// Its values; repeated ones may occur more than once.
    pub(crate) fn values(&self) -> impl Iterator<Item = &[u8]> {
        self.entries.iter().map(|entry| entry.of(&self.bytes))
    }

    /// The hashes of its values; repeated values may occur more than once.
    pub(crate) fn hashes(&self) -> impl Iterator<Item = u64> + Clone {
        self.entries.iter().map(|entry| entry.hash)
    }

    /// Appends the column, as docs/internals/formats.md describes it under Page.
    pub(crate) fn write(&self, out: &mut Vec<u8>) {
        let (distinct, all) = (self.entries.len(), self.indexes.len());
        if distinct == 1 {
            out.push(CONSTANT);
            self.write_entries(std::iter::once(0), 1, out);
        } else if self.without_repetition || distinct * 2 > all {
            out.push(PLAIN);
            self.write_entries(self.indexes.iter().copied(), all, out);
        } else {
            let mode = index_mode(distinct);
            out.push(mode);
            let order = 0..u32::try_from(distinct).unwrap_or(NONE);
            self.write_entries(order, distinct, out);
            write_indexes(mode, &self.indexes, out);
        }
    }

    fn write_entries(
        &self,
        order: impl Iterator<Item = u32> + Clone,
        count: usize,
        out: &mut Vec<u8>,
    ) {
        put_varint(out, count as u64);
        let entries = order.filter_map(|index| self.entries.get(index as usize));
        for entry in entries.clone() {
            put_varint(out, u64::from(entry.len));
        }
        for entry in entries {
            out.extend_from_slice(entry.of(&self.bytes));
        }
    }
}

/// The smallest number of bytes that holds indexes below `distinct`.
pub(crate) fn index_mode(distinct: usize) -> u8 {
    match distinct {
        0..=0x100 => INDEX_1,
        0x101..=0x1_0000 => INDEX_2,
        _ => INDEX_4,
    }
}

/// Appends indexes in byte planes (first all low bytes, then all next bytes), which compress better separately.
pub(crate) fn write_indexes(mode: u8, indexes: &[u32], out: &mut Vec<u8>) {
    for plane in 0..usize::from(mode) {
        out.extend(
            indexes
                .iter()
                .map(|index| index.to_le_bytes().get(plane).copied().unwrap_or(0)),
        );
    }
}

/// Decodes `count` indexes; each must be below `distinct`.
pub(crate) fn read_indexes(
    mode: u8,
    bytes: &[u8],
    count: usize,
    distinct: usize,
) -> Option<Vec<u32>> {
    if !matches!(mode, INDEX_1 | INDEX_2 | INDEX_4) {
        return None;
    }
    let width = usize::from(mode);
    if bytes.len() != count.checked_mul(width)? {
        return None;
    }
    if count == 0 {
        return Some(Vec::new());
    }
    let mut planes = bytes.chunks_exact(count);
    let mut indexes: Vec<u32> = planes.next()?.iter().map(|&byte| u32::from(byte)).collect();
    for (plane, bytes) in planes.enumerate() {
        let shift = 8 * (plane + 1);
        for (index, &byte) in indexes.iter_mut().zip(bytes) {
            *index |= u32::from(byte) << shift;
        }
    }
    // Sixteen bytes are compared at once, but only four larger numbers.
    let highest = match mode {
        INDEX_1 => bytes.iter().copied().fold(0, u8::max).into(),
        _ => indexes.iter().copied().fold(0, u32::max),
    };
    ((highest as usize) < distinct).then_some(indexes)
}

/// A decoded column.
#[derive(Debug)]
pub(crate) struct Values {
    bytes: bytes::Bytes,
    /// Offset of each entry in `bytes`, and the end of the last one.
    bounds: Vec<u32>,
    indexes: Indexes,
}

#[derive(Debug)]
enum Indexes {
    /// Value `n` is entry `n`.
    Plain,
    /// Every value is entry 0.
    Constant,
    /// Value `n` is entry `indexes[n]`.
    Dictionary(Vec<u32>),
}

impl Values {
    /// Decodes a column of `count` values; `None` when the bytes are malformed.
    pub(crate) fn read(column: &bytes::Bytes, count: usize) -> Option<Self> {
        let mut wire = Wire::new(column);
        let mode = wire.byte()?;
        let entries = usize::try_from(wire.minimal_varint()?).ok()?;
        if entries > column.len() {
            return None;
        }
        let mut bounds = Vec::with_capacity(entries + 1);
        let mut end = 0u32;
        bounds.push(end);
        for _ in 0..entries {
            let len = u32::try_from(wire.minimal_varint()?).ok()?;
            end = end.checked_add(len)?;
            bounds.push(end);
        }
        let start = wire.position();
        wire.take(end as usize)?;
        let bytes = column.slice(start..wire.position());
        let indexes = match mode {
            PLAIN if entries == count => Indexes::Plain,
            CONSTANT if entries == 1 => Indexes::Constant,
            PLAIN | CONSTANT => return None,
            _ => Indexes::Dictionary(read_indexes(mode, wire.rest(), count, entries)?),
        };
        Some(Self {
            bytes,
            bounds,
            indexes,
        })
    }

    /// The number of entries: dictionary entries, or plain values.
    pub(crate) fn entries(&self) -> usize {
        self.bounds.len() - 1
    }

    /// An entry by its index.
    pub(crate) fn entry(&self, index: usize) -> Option<&[u8]> {
        let start = *self.bounds.get(index)?;
        let end = *self.bounds.get(index + 1)?;
        self.bytes.get(start as usize..end as usize)
    }

    /// The `n`-th value.
    pub(crate) fn value(&self, n: usize) -> Option<&[u8]> {
        self.entry(self.index(n)?)
    }

    /// The index of the entry of the `n`-th value.
    #[inline]
    pub(crate) fn index(&self, n: usize) -> Option<usize> {
        Some(match &self.indexes {
            Indexes::Plain => n,
            Indexes::Constant => 0,
            Indexes::Dictionary(indexes) => *indexes.get(n)? as usize,
        })
    }

    /// The index of the entry of each of its `count` values.
    pub(crate) fn indexes(&self, count: usize) -> Vec<u32> {
        match &self.indexes {
            Indexes::Plain => (0..).take(count).collect(),
            Indexes::Constant => vec![0; count],
            Indexes::Dictionary(indexes) => indexes.clone(),
        }
    }

    /// Whether it tells the number of its values. A column with one entry does not.
    pub(crate) fn is_counted(&self) -> bool {
        !matches!(self.indexes, Indexes::Constant)
    }

    /// For each of its `count` values, whether it satisfies a condition, which is evaluated once for each entry. `None`
    /// when none does.
    pub(crate) fn satisfying(
        &self,
        count: usize,
        condition: &dyn Fn(&[u8]) -> bool,
    ) -> Option<Vec<bool>> {
        let entries: Vec<bool> = (0..self.entries())
            .map(|index| self.entry(index).is_some_and(condition))
            .collect();
        entries.contains(&true).then(|| match &self.indexes {
            Indexes::Plain => entries,
            Indexes::Constant => vec![true; count],
            Indexes::Dictionary(indexes) => {
                let holds = |index: &u32| entries.get(*index as usize).copied().unwrap_or(false);
                indexes.iter().map(holds).collect()
            }
        })
    }
}

/// Whether any entry of a column satisfies the condition; needs neither the indexes nor the number of values. `None`
/// when the bytes are malformed.
pub(crate) fn any_entry(column: &[u8], mut condition: impl FnMut(&[u8]) -> bool) -> Option<bool> {
    let mut wire = Wire::new(column);
    wire.byte()?;
    let entries = usize::try_from(wire.minimal_varint()?).ok()?;
    if entries > column.len() {
        return None;
    }
    let mut lengths = wire;
    for _ in 0..entries {
        wire.minimal_varint()?;
    }
    for _ in 0..entries {
        let len = usize::try_from(lengths.minimal_varint()?).ok()?;
        if condition(wire.take(len)?) {
            return Some(true);
        }
    }
    Some(false)
}
