//! The locators of a block, which lead from a trace to the pages of its fragments.
//!
//! A block begins with a table of them, which every release reads. Trace ids are random, so each new row of a large table
//! rewrites a leaf of 4 KiB. A block that outgrows the table therefore changes to sorted [runs](runs), which are written
//! once and merged.

mod chunk;
mod filters;
mod runs;
#[cfg(test)]
mod runs_test;
mod table;

use std::collections::BTreeMap;
use std::ops::{ControlFlow, RangeInclusive};

use redb::{ReadTransaction, WriteTransaction};
use spandrel_model::ids::{Lsn, ShardId, TraceId};
use spandrel_model::shard_set::ShardSet;

pub(super) use self::filters::RunFilters;
use self::runs::Runs;
use self::table::Table;
use super::error::{BlockError, corrupt};
use super::limits::FRUITLESS_SHARD_LOOKUPS;
use super::schema::{Located, locator_key, split_locator_key};

/// See [`locator_key`].
pub(crate) type LocatorKey = [u8; 28];
/// A trace, with the number of its tenant in the block.
pub(crate) type TraceKey = (u16, ShardId, TraceId);
/// New locators, and `None` for those that are removed.
pub(crate) type Changes = BTreeMap<LocatorKey, Option<Located>>;
/// Receives keys in ascending order, each with the bytes of its [`Located`].
type Visit<'v> = &'v mut dyn FnMut(&LocatorKey, &[u8]) -> Result<ControlFlow<()>, BlockError>;

const ALL_KEYS: RangeInclusive<LocatorKey> = [0; 28]..=[u8::MAX; 28];

/// The locators as a read transaction sees them.
pub(crate) enum Locators {
    Table(Table),
    Runs(Runs),
}

impl Locators {
    pub(super) fn open(
        transaction: &ReadTransaction,
        filters: &RunFilters,
    ) -> Result<Self, BlockError> {
        Ok(match Runs::open(transaction, filters)? {
            Some(runs) => Self::Runs(runs),
            None => Self::Table(Table::open(transaction)?),
        })
    }

    /// At least their number: runs also count the locators that later ones have replaced.
    pub(crate) fn count(&self) -> Result<u64, BlockError> {
        match self {
            Self::Table(table) => table.count(),
            Self::Runs(runs) => Ok(runs.count()),
        }
    }

    /// Visits the locators in a range of keys, until `visit` breaks.
    pub(crate) fn visit(
        &self,
        keys: &RangeInclusive<LocatorKey>,
        visit: Visit<'_>,
    ) -> Result<(), BlockError> {
        match self {
            Self::Table(table) => table.visit(keys, visit),
            Self::Runs(runs) => runs.visit(keys, visit),
        }
    }

    /// Visits all fragments, each with the bytes of its [`Located`]. It is an error if one is missing.
    pub(crate) fn visit_all(
        &self,
        mut visit: impl FnMut(TraceKey, Lsn, &[u8]) -> Result<ControlFlow<()>, BlockError>,
    ) -> Result<(), BlockError> {
        self.visit(&ALL_KEYS, &mut |key, located| {
            let (tenant, shard, trace, fragment) = split(key)?;
            visit((tenant, shard, trace), fragment, located)
        })
    }

    /// The shards that have a locator. It takes one lookup for each shard of a tenant, however many traces these have.
    pub(crate) fn shards(&self) -> Result<ShardSet, BlockError> {
        let (mut shards, mut from, mut fruitless) = (ShardSet::default(), *ALL_KEYS.start(), 0);
        while fruitless < FRUITLESS_SHARD_LOOKUPS {
            let mut first = None;
            self.visit(&(from..=*ALL_KEYS.end()), &mut |key, _| {
                first = Some(split(key)?);
                Ok(ControlFlow::Break(()))
            })?;
            let Some((tenant, shard, ..)) = first else {
                break;
            };
            fruitless = if shards.contains(shard) {
                fruitless + 1
            } else {
                0
            };
            shards.insert(shard);
            let next = shard.0.checked_add(1).ok_or_else(|| corrupt("locator"))?;
            from = locator_key(tenant, ShardId(next), TraceId([0; 16]), Lsn(0));
        }
        Ok(shards)
    }

    /// The locator of one fragment.
    pub(crate) fn get(&self, key: LocatorKey) -> Result<Option<Located>, BlockError> {
        let mut found = None;
        self.visit(&(key..=key), &mut |_, located| {
            found = Some(decode(located)?);
            Ok(ControlFlow::Break(()))
        })?;
        Ok(found)
    }

    /// The fragments of a trace, in order. A misplaced page of the table may hide some: see [`Self::of_traces`].
    pub(crate) fn of_trace(
        &self,
        (tenant, shard, trace): TraceKey,
    ) -> Result<Vec<(Lsn, Located)>, BlockError> {
        let key = |fragment| locator_key(tenant, shard, trace, Lsn(fragment));
        let mut found = Vec::new();
        self.visit(&(key(0)..=key(u64::MAX)), &mut |key, located| {
            found.push((split(key)?.3, decode(located)?));
            Ok(ControlFlow::Continue(()))
        })?;
        Ok(found)
    }

    /// The fragments of each trace. It is an error if damage may hide one.
    pub(crate) fn of_traces(
        &self,
        traces: &[TraceKey],
    ) -> Result<Vec<Vec<(Lsn, Located)>>, BlockError> {
        if let Self::Table(table) = self {
            table.check_around(traces)?;
        }
        traces.iter().map(|trace| self.of_trace(*trace)).collect()
    }

    /// Stores changes in a transaction that has not changed these locators yet. A table with at least `runs_from` rows
    /// becomes a run.
    pub(crate) fn change(
        &self,
        transaction: &WriteTransaction,
        changes: &Changes,
        runs_from: u64,
    ) -> Result<(), BlockError> {
        match self {
            _ if changes.is_empty() => Ok(()),
            Self::Runs(runs) => runs.add(transaction, changes),
            Self::Table(table) if table.count()? < runs_from => Table::change(transaction, changes),
            Self::Table(table) => {
                let rows = |visit: Visit<'_>| table.visit(&ALL_KEYS, visit);
                match runs::begin(transaction, &rows, changes) {
                    Ok(()) => Table::delete(transaction),
                    Err(error) if error.is_damage() => Table::change(transaction, changes),
                    Err(error) => Err(error),
                }
            }
        }
    }

    /// Prepares them for a time of many reads and few writes.
    pub(crate) fn settle(&self, transaction: &WriteTransaction) -> Result<(), BlockError> {
        match self {
            Self::Table(_) => Ok(()),
            Self::Runs(runs) => runs.settle(transaction),
        }
    }

    /// Writes those of some tenants to a new block, in the same form.
    pub(crate) fn copy(
        &self,
        transaction: &WriteTransaction,
        stays: &dyn Fn(u16) -> bool,
    ) -> Result<(), BlockError> {
        let rows = |visit: Visit<'_>| {
            self.visit(&ALL_KEYS, &mut |key, located| {
                if stays(split(key)?.0) {
                    visit(key, located)
                } else {
                    Ok(ControlFlow::Continue(()))
                }
            })
        };
        match self {
            Self::Table(_) => Table::fill(transaction, &rows),
            Self::Runs(_) => {
                runs::begin(transaction, &rows, &Changes::new())?;
                Table::delete(transaction)
            }
        }
    }
}

/// Passes rows to its argument.
type Rows<'r> = &'r dyn Fn(Visit<'_>) -> Result<(), BlockError>;

pub(crate) fn decode(located: &[u8]) -> Result<Located, BlockError> {
    Located::decode(located).ok_or_else(|| corrupt("locator"))
}

pub(crate) fn split(key: &LocatorKey) -> Result<(u16, ShardId, TraceId, Lsn), BlockError> {
    split_locator_key(key).ok_or_else(|| corrupt("locator"))
}
