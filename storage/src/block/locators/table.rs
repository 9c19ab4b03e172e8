//! Locators as rows of a table.

use std::ops::{ControlFlow, RangeInclusive};

use redb::{
    AccessGuard, ReadOnlyTable, ReadTransaction, ReadableTable, ReadableTableMetadata,
    StorageError, WriteTransaction,
};
use spandrel_model::ids::Lsn;

use super::{ALL_KEYS, Changes, LocatorKey, Rows, TraceKey, Visit};
use crate::block::error::{BlockError, KeyOrder, check_place, corrupt};
use crate::block::limits::LEAF_LOCATORS;
use crate::block::schema::{LOCATOR, locator_key};
use crate::guard::GuardedWrites;

pub(crate) struct Table(ReadOnlyTable<&'static LocatorKey, &'static [u8]>);

impl Table {
    pub(super) fn open(transaction: &ReadTransaction) -> Result<Self, BlockError> {
        Ok(Self(transaction.open_table(LOCATOR)?))
    }

    pub(super) fn count(&self) -> Result<u64, BlockError> {
        Ok(self.0.len()?)
    }

    pub(super) fn visit(
        &self,
        keys: &RangeInclusive<LocatorKey>,
        visit: Visit<'_>,
    ) -> Result<(), BlockError> {
        let is_all = *keys == ALL_KEYS;
        let rows = if is_all {
            self.0.iter()?
        } else {
            self.0.range(keys.start()..=keys.end())?
        };
        let (mut count, mut order) = (0, KeyOrder::of_table("locator"));
        for row in rows {
            let (key, located) = row?;
            let key = *key.value();
            order.check(key, keys.contains(&key))?;
            count += 1;
            if visit(&key, located.value())?.is_break() {
                return Ok(());
            }
        }
        if is_all && count != self.count()? {
            return Err(corrupt("locator"));
        }
        Ok(())
    }

    /// Checks that redb finds the right places for the rows of some traces, so that missing ones are really missing.
    pub(super) fn check_around(&self, traces: &[TraceKey]) -> Result<(), BlockError> {
        // One walk over the table may be shorter than a walk over a leaf on each side of each trace.
        let all = usize::try_from(self.count()?).unwrap_or(usize::MAX);
        let is_walked = all <= traces.len() * 2 * LEAF_LOCATORS;
        if is_walked {
            self.check_key(ALL_KEYS.start(), all)?;
        }
        for &(tenant, shard, trace) in traces {
            let key = locator_key(tenant, shard, trace, Lsn(0));
            self.check_key(&key, if is_walked { 0 } else { LEAF_LOCATORS })?;
        }
        Ok(())
    }

    /// Reads more than `rows` rows on each side of a key.
    fn check_key(&self, key: &LocatorKey, rows: usize) -> Result<(), BlockError> {
        let key_of = |row: Result<(AccessGuard<'_, &LocatorKey>, _), StorageError>| {
            row.map(|(key, _): (_, AccessGuard<'_, &[u8]>)| *key.value())
        };
        let before = self.0.range(..key)?.rev().map(key_of);
        let behind = self.0.range(key..)?.map(key_of);
        check_place("locator", key, (before, behind), (rows, self.count()?))
    }

    pub(super) fn change(
        transaction: &WriteTransaction,
        changes: &Changes,
    ) -> Result<(), BlockError> {
        let mut table = transaction.open_table(LOCATOR)?;
        for (key, located) in changes {
            match located {
                Some(located) => table.put(key, located.encode().as_slice())?,
                None => table.delete(key)?,
            };
        }
        Ok(())
    }

    pub(super) fn fill(transaction: &WriteTransaction, rows: Rows<'_>) -> Result<(), BlockError> {
        let mut table = transaction.open_table(LOCATOR)?;
        rows(&mut |key, located| {
            table.put(key, located)?;
            Ok(ControlFlow::Continue(()))
        })
    }

    pub(super) fn delete(transaction: &WriteTransaction) -> Result<(), BlockError> {
        transaction.delete_table(LOCATOR)?;
        Ok(())
    }
}
