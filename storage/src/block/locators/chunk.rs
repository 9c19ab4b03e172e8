//! Reads and writes the chunks of one run of locators.
//!
//! A chunk is stored under the number of its run and its last key, and names the last key of the chunk before it. So it proves
//! by itself that it has all locators of the run between these two, wherever the disk has put it.

use std::ops::{Bound, Range};

use redb::{OwnedAccessGuard, ReadOnlyTable, Table, TableDefinition, WriteTransaction};
use xxhash_rust::xxh3::{xxh3_64, xxh3_64_with_seed};

use super::{ALL_KEYS, LocatorKey};
use crate::block::error::{BlockError, corrupt};
use crate::block::limits::LOCATOR_CHUNK_BYTES;
use crate::guard::GuardedWrites;

const KEY_BYTES: usize = size_of::<LocatorKey>();
const CHECKSUM_BYTES: usize = 8;

/// The number of a run, big-endian, and the last key of a chunk.
type RowKey = [u8; 8 + KEY_BYTES];

pub(super) const RUNS: TableDefinition<'_, &RowKey, &[u8]> = TableDefinition::new("runs");

pub(super) type Chunks = ReadOnlyTable<&'static RowKey, &'static [u8]>;

fn row_key(run: u64, last: &LocatorKey) -> RowKey {
    let mut key = [0; size_of::<RowKey>()];
    key[..8].copy_from_slice(&run.to_be_bytes());
    key[8..].copy_from_slice(last);
    key
}

fn checksum(key: &RowKey, covered: &[u8]) -> [u8; CHECKSUM_BYTES] {
    xxh3_64_with_seed(covered, xxh3_64(key)).to_le_bytes()
}

fn damaged() -> BlockError {
    corrupt("run of locators")
}

/// Walks over the entries of a run. An entry without bytes says that its locator was removed.
pub(super) struct Cursor<'c> {
    chunks: &'c Chunks,
    run: u64,
    chunk: OwnedAccessGuard<&'static [u8]>,
    /// The key under which the chunk is stored.
    last: LocatorKey,
    /// The current entry, with the place of its bytes in the chunk; `None` at the end of the run.
    entry: Option<(LocatorKey, Range<usize>)>,
    /// No chunk is read for the entries after this key.
    until: LocatorKey,
}

impl<'c> Cursor<'c> {
    /// A cursor at the first entry from `first` on. It may end after `until`.
    pub(super) fn new(
        chunks: &'c Chunks,
        run: u64,
        (first, until): (&LocatorKey, &LocatorKey),
    ) -> Result<Self, BlockError> {
        let (chunk, before, last) = read(chunks, run, Bound::Included(first))?;
        if last < *first || (*first <= before && before != *ALL_KEYS.start()) {
            return Err(damaged());
        }
        let mut cursor = Self {
            chunks,
            run,
            chunk,
            last,
            entry: None,
            until: *until,
        };
        cursor.move_to(KEY_BYTES, first)?;
        Ok(cursor)
    }

    pub(super) fn key(&self) -> Option<&LocatorKey> {
        self.entry.as_ref().map(|(key, _)| key)
    }

    pub(super) fn bytes(&self) -> &[u8] {
        let place = self.entry.as_ref().map(|(_, place)| place.clone());
        let bytes = place.and_then(|place| self.chunk.value().get(place));
        bytes.unwrap_or_default()
    }

    pub(super) fn advance(&mut self) -> Result<(), BlockError> {
        match self.entry.take() {
            Some((_, place)) => self.move_to(place.end, ALL_KEYS.start()),
            None => Ok(()),
        }
    }

    /// Moves to the first entry from an offset of the chunk on whose key is at least `least`.
    fn move_to(&mut self, mut at: usize, least: &LocatorKey) -> Result<(), BlockError> {
        loop {
            let chunk = self.chunk.value();
            while let Some(rest) = chunk.get(at..).filter(|rest| rest.len() > CHECKSUM_BYTES) {
                let (key, rest) = rest.split_first_chunk().ok_or_else(damaged)?;
                let start = at + KEY_BYTES + 1;
                at = start + usize::from(*rest.first().ok_or_else(damaged)?);
                if key >= least {
                    self.entry = Some((*key, start..at));
                    return Ok(());
                }
            }
            if self.last >= self.until {
                return Ok(());
            }
            let (chunk, before, last) = read(self.chunks, self.run, Bound::Excluded(&self.last))?;
            if before != self.last || last <= before {
                return Err(damaged());
            }
            (self.chunk, self.last, at) = (chunk, last, KEY_BYTES);
        }
    }
}

/// The first chunk from a key on, verified, with the last key before it and its own.
fn read(
    chunks: &Chunks,
    run: u64,
    from: Bound<&LocatorKey>,
) -> Result<(OwnedAccessGuard<&'static [u8]>, LocatorKey, LocatorKey), BlockError> {
    let from = from.map(|key| row_key(run, key));
    let row = chunks
        .range_owned((from.as_ref(), Bound::Unbounded))?
        .next();
    let (key, chunk) = row.ok_or_else(damaged)??;
    let last = *key.value().last_chunk().ok_or_else(damaged)?;
    let (covered, stored) = chunk.value().split_last_chunk().ok_or_else(damaged)?;
    if *stored != checksum(&row_key(run, &last), covered) {
        return Err(damaged());
    }
    let before = *covered.first_chunk().ok_or_else(damaged)?;
    Ok((chunk, before, last))
}

/// Writes the entries of a new run, which must ascend.
pub(super) struct Writer<'t> {
    table: Table<'t, &'static RowKey, &'static [u8]>,
    run: u64,
    chunk: Vec<u8>,
    last: LocatorKey,
    entries: u64,
}

impl<'t> Writer<'t> {
    pub(super) fn new(transaction: &'t WriteTransaction, run: u64) -> Result<Self, BlockError> {
        Ok(Self {
            table: transaction.open_table(RUNS)?,
            run,
            chunk: ALL_KEYS.start().to_vec(),
            last: *ALL_KEYS.start(),
            entries: 0,
        })
    }

    pub(super) fn push(&mut self, key: &LocatorKey, bytes: &[u8]) -> Result<(), BlockError> {
        let len = u8::try_from(bytes.len()).map_err(|_| corrupt("locator"))?;
        if self.chunk.len() + KEY_BYTES + 1 + bytes.len() + CHECKSUM_BYTES > LOCATOR_CHUNK_BYTES {
            self.store(self.last)?;
        }
        self.chunk.extend_from_slice(key);
        self.chunk.push(len);
        self.chunk.extend_from_slice(bytes);
        self.last = *key;
        self.entries += 1;
        Ok(())
    }

    /// Returns the number of entries. The last chunk stands for all further keys.
    pub(super) fn finish(mut self) -> Result<u64, BlockError> {
        self.store(*ALL_KEYS.end())?;
        Ok(self.entries)
    }

    fn store(&mut self, last: LocatorKey) -> Result<(), BlockError> {
        let key = row_key(self.run, &last);
        self.chunk.extend(checksum(&key, &self.chunk));
        self.table.put(&key, self.chunk.as_slice())?;
        self.chunk.clear();
        self.chunk.extend_from_slice(&last);
        Ok(())
    }
}

/// Removes the chunks of the runs with these numbers.
pub(super) fn remove(transaction: &WriteTransaction, runs: Range<u64>) -> Result<(), BlockError> {
    let keys = row_key(runs.start, ALL_KEYS.start())..row_key(runs.end, ALL_KEYS.start());
    let mut table = transaction.open_table(RUNS)?;
    // A misplaced page may yield rows of other runs.
    Ok(table.retain_in(&keys.start..&keys.end, |key, _| !keys.contains(key))?)
}
