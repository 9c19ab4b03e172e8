//! Locators as sorted runs. Each commit adds a run, and an entry of a later run replaces that of an earlier one.
//!
//! The newest runs are merged until each run has at least twice the entries of the next. So ten million locators from
//! commits of a thousand lie in 7 runs on average, and each was written 7 times, 39 bytes at a time.

use std::ops::{ControlFlow, RangeInclusive};

use redb::{ReadTransaction, WriteTransaction};
use spandrel_model::varint::put_varint;
use xxhash_rust::xxh3::xxh3_64;

use super::chunk::{self, Chunks, Cursor, RUNS, Writer};
use super::filters::{Filtered, RunFilters, only_trace, trace_hash};
use super::{ALL_KEYS, Changes, LocatorKey, Rows, Visit};
use crate::block::error::{BlockError, corrupt};
use crate::block::limits::{LEAF_LOCATORS, RUN_FILTER_BITS, SETTLED_RUN_RATIO};
use crate::block::schema::META;
use crate::bloom::Filter;
use crate::guard::GuardedWrites;
use crate::wire::Wire;

/// The key of the row of [`META`] with the [`List`].
const LIST_KEY: &str = "runs";
const VERSION: u8 = 1;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Run {
    number: u64,
    entries: u64,
}

/// The runs of a block.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
struct List {
    /// Oldest first, with ascending numbers.
    runs: Vec<Run>,
    /// So many of the oldest are never merged again, because one of them is damaged.
    frozen: usize,
}

impl List {
    fn store(&self, transaction: &WriteTransaction) -> Result<(), BlockError> {
        let mut row = vec![VERSION];
        put_varint(&mut row, self.frozen as u64);
        put_varint(&mut row, self.runs.len() as u64);
        for run in &self.runs {
            put_varint(&mut row, run.number);
            put_varint(&mut row, run.entries);
        }
        row.extend(xxh3_64(&row).to_le_bytes());
        transaction
            .open_table(META)?
            .put(LIST_KEY, row.as_slice())?;
        Ok(())
    }

    fn decode(row: &[u8]) -> Option<Self> {
        let (covered, checksum) = row.split_last_chunk::<8>()?;
        let mut wire = Wire::new(covered);
        if xxh3_64(covered) != u64::from_le_bytes(*checksum) || wire.byte()? != VERSION {
            return None;
        }
        let frozen = usize::try_from(wire.minimal_varint()?).ok()?;
        let runs = (0..wire.minimal_varint()?).map(|_| {
            Some(Run {
                number: wire.minimal_varint()?,
                entries: wire.minimal_varint()?,
            })
        });
        let runs = runs.collect::<Option<Vec<_>>>()?;
        (frozen <= runs.len()).then_some(Self { runs, frozen })
    }
}

pub(crate) struct Runs {
    chunks: Chunks,
    list: List,
    filters: RunFilters,
    /// The filters at the time of the transaction.
    filtered: Filtered,
}

impl Runs {
    /// `None` if the block has a table.
    pub(super) fn open(
        transaction: &ReadTransaction,
        filters: &RunFilters,
    ) -> Result<Option<Self>, BlockError> {
        let Some(row) = transaction.open_table(META)?.get_owned(LIST_KEY)? else {
            return Ok(None);
        };
        Ok(Some(Self {
            list: List::decode(row.value()).ok_or_else(|| corrupt("list of runs"))?,
            chunks: transaction.open_table(RUNS)?,
            filters: filters.clone(),
            filtered: filters.all(),
        }))
    }

    pub(super) fn count(&self) -> u64 {
        entries(&self.list.runs)
    }

    #[cfg(test)]
    pub(super) fn len(&self) -> usize {
        self.list.runs.len()
    }

    pub(super) fn visit(
        &self,
        keys: &RangeInclusive<LocatorKey>,
        visit: Visit<'_>,
    ) -> Result<(), BlockError> {
        self.visit_entries(&self.list.runs, keys, &mut |key, bytes| match bytes {
            [] => Ok(ControlFlow::Continue(())),
            _ => visit(key, bytes),
        })
    }

    fn may_have(&self, run: &Run, trace: Option<u64>) -> bool {
        let filter = self.filtered.iter().find(|(of, _)| of == run);
        filter
            .zip(trace)
            .is_none_or(|((_, filter), hash)| filter.may_contain(hash))
    }

    /// The number of runs that a lookup of this key reads.
    #[cfg(test)]
    pub(super) fn read_for(&self, key: &LocatorKey) -> usize {
        let (runs, trace) = (self.list.runs.iter(), only_trace(key, key));
        runs.filter(|run| self.may_have(run, trace)).count()
    }

    /// Visits the newest entry of each key in some runs.
    fn visit_entries(
        &self,
        runs: &[Run],
        keys: &RangeInclusive<LocatorKey>,
        visit: Visit<'_>,
    ) -> Result<(), BlockError> {
        let ends = (keys.start(), keys.end());
        let trace = only_trace(ends.0, ends.1);
        let cursors = runs.iter().rev().filter(|run| self.may_have(run, trace));
        let cursors = cursors.map(|run| Cursor::new(&self.chunks, run.number, ends));
        let mut cursors = cursors.collect::<Result<Vec<_>, _>>()?;
        loop {
            // Among equal keys this is the first, so the newest.
            let entries = cursors.iter().filter_map(|one| Some((one.key()?, one)));
            let least = entries.min_by_key(|(key, _)| *key);
            let Some((&key, newest)) = least.filter(|(key, _)| *key <= keys.end()) else {
                return Ok(());
            };
            if visit(&key, newest.bytes())?.is_break() {
                return Ok(());
            }
            for cursor in cursors.iter_mut().filter(|one| one.key() == Some(&key)) {
                cursor.advance()?;
            }
        }
    }

    pub(super) fn add(
        &self,
        transaction: &WriteTransaction,
        changes: &Changes,
    ) -> Result<(), BlockError> {
        let (mut kept, mut merged) = (self.list.runs.len(), changes.len() as u64);
        for run in self.list.runs.iter().skip(self.list.frozen).rev() {
            // A run of one chunk would be written again anyway.
            if run.entries >= (2 * merged).max(LEAF_LOCATORS as u64) {
                break;
            }
            (kept, merged) = (kept - 1, merged + run.entries);
        }
        self.replace(transaction, kept, changes)
    }

    /// Merges all runs, or all but the oldest if the others are much smaller: a few late spans then cost little.
    pub(super) fn settle(&self, transaction: &WriteTransaction) -> Result<(), BlockError> {
        let frozen = self.list.frozen;
        let kept = match self.list.runs.get(frozen..) {
            Some([oldest, later @ ..]) if oldest.entries / SETTLED_RUN_RATIO <= entries(later) => {
                frozen
            }
            _ => frozen + 1,
        };
        if kept + 1 < self.list.runs.len() {
            self.replace(transaction, kept, &Changes::new())?;
        }
        self.filters.replace(&[], None);
        Ok(())
    }

    /// Replaces the runs after the first `kept` by one, which also has the changes.
    fn replace(
        &self,
        transaction: &WriteTransaction,
        kept: usize,
        changes: &Changes,
    ) -> Result<(), BlockError> {
        let mut list = self.list.clone();
        let number = list.runs.last().map_or(0, |run| run.number + 1);
        let merged = list.runs.split_off(kept);
        let rows = |visit: Visit<'_>| self.visit_entries(&merged, &ALL_KEYS, visit);
        let has_filter = kept > 0;
        let most = usize::try_from(entries(&merged)).unwrap_or(0) + changes.len();
        let mut filter = Filter::new(if has_filter { most } else { 0 }, RUN_FILTER_BITS);
        let run = match write(transaction, number, (&rows, changes), &mut filter) {
            Ok(run) => {
                let first = merged.first().map_or(number, |run| run.number);
                chunk::remove(transaction, first..number)?;
                run
            }
            // One bad chunk must neither stop the commits nor take the other locators with it.
            Err(error) if error.is_damage() => {
                tracing::error!(%error, "some locators of a block cannot be read");
                list.runs.extend(&merged);
                list.frozen = list.runs.len();
                write(transaction, number, (&|_| Ok(()), changes), &mut filter)?
            }
            Err(error) => return Err(error),
        };
        self.filters
            .replace(&list.runs, has_filter.then_some((run, filter)));
        list.runs.push(run);
        list.store(transaction)
    }
}

fn entries(runs: &[Run]) -> u64 {
    runs.iter().map(|run| run.entries).sum()
}

/// Writes the first run of a block.
pub(super) fn begin(
    transaction: &WriteTransaction,
    rows: Rows<'_>,
    changes: &Changes,
) -> Result<(), BlockError> {
    let runs = vec![write(
        transaction,
        0,
        (rows, changes),
        &mut Filter::default(),
    )?];
    List { runs, frozen: 0 }.store(transaction)
}

/// Writes a run with rows and the changes to them, and adds its traces to a filter. Nothing of it stays if the rows cannot be read.
fn write(
    transaction: &WriteTransaction,
    number: u64,
    (rows, changes): (Rows<'_>, &Changes),
    filter: &mut Filter,
) -> Result<Run, BlockError> {
    let mut writer = Writer::new(transaction, number)?;
    changes
        .keys()
        .for_each(|key| filter.insert(trace_hash(key)));
    let changes = changes.iter();
    let changes = changes.map(|(key, located)| (key, located.map(|it| it.encode())));
    let mut changes = changes.peekable();
    let read = rows(&mut |key, bytes| {
        let mut is_changed = false;
        while let Some((changed, bytes)) = changes.next_if(|(changed, _)| *changed <= key) {
            writer.push(changed, &bytes.unwrap_or_default())?;
            is_changed = changed == key;
        }
        if !is_changed {
            filter.insert(trace_hash(key));
            writer.push(key, bytes)?;
        }
        Ok(ControlFlow::Continue(()))
    });
    if let Err(error) = read {
        drop(writer);
        chunk::remove(transaction, number..number + 1)?;
        return Err(error);
    }
    for (key, bytes) in changes {
        writer.push(key, &bytes.unwrap_or_default())?;
    }
    let entries = writer.finish()?;
    Ok(Run { number, entries })
}
