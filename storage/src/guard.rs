//! Runs redb on files that may be damaged: on some damaged pages redb panics or recurses without end, which must cost
//! the file and not the process.

use std::borrow::Borrow;
use std::cell::Cell;
use std::ops::{Deref, DerefMut};
use std::panic::{AssertUnwindSafe, catch_unwind};

use redb::{AccessGuard, AccessGuardMutInPlace, Key, MutInPlaceValue, ReadableTable, Table, Value};

thread_local! {
    static DEPTH: Cell<u32> = const { Cell::new(0) };
}

/// The result of `run`; `None` when it panics.
pub(crate) fn catch_panic<T>(run: impl FnOnce() -> T) -> Option<T> {
    DEPTH.set(DEPTH.get() + 1);
    let result = catch_unwind(AssertUnwindSafe(run));
    DEPTH.set(DEPTH.get() - 1);
    result.map_err(spandrel_model::stop::pass_on).ok()
}

/// True while a panic of this thread would be caught and treated as a damaged file. For panic hooks, which run
/// anyway.
#[must_use]
pub fn panic_is_caught() -> bool {
    DEPTH.get() > 0
}

/// A database that may be damaged. Closing it commits, so redb may panic then too; the next opening repairs the file or
/// reports the damage.
#[derive(Debug)]
pub(crate) struct Guarded(Option<redb::Database>);

impl From<redb::Database> for Guarded {
    fn from(database: redb::Database) -> Self {
        Self(Some(database))
    }
}

impl Deref for Guarded {
    type Target = redb::Database;

    fn deref(&self) -> &redb::Database {
        let database = self.0.as_ref();
        database.unwrap_or_else(|| unreachable!("it is open until it is dropped"))
    }
}

impl DerefMut for Guarded {
    fn deref_mut(&mut self) -> &mut redb::Database {
        let database = self.0.as_mut();
        database.unwrap_or_else(|| unreachable!("it is open until it is dropped"))
    }
}

impl Drop for Guarded {
    fn drop(&mut self) {
        catch_panic(|| drop(self.0.take()));
    }
}

/// Writes to a table whose branches may form a cycle, as they do when the disk writes a branch over a page below it.
///
/// redb bounds the depth of a read, but its writes follow a cycle until the stack overflows and the process aborts. So
/// each method first reads its key, which takes the same path and reports a cycle as `Corrupted`. `clippy.toml` forbids
/// redb's own methods.
#[allow(clippy::missing_errors_doc)]
pub trait GuardedWrites<K: Key + 'static, V: Value + 'static> {
    /// As [`Table::insert`].
    fn put<'k, 'v>(
        &mut self,
        key: impl Borrow<K::SelfType<'k>>,
        value: impl Borrow<V::SelfType<'v>>,
    ) -> redb::Result<Option<AccessGuard<'_, V>>>;

    /// As [`Table::insert_reserve`].
    fn reserve<'k>(
        &mut self,
        key: impl Borrow<K::SelfType<'k>>,
        length: usize,
    ) -> redb::Result<AccessGuardMutInPlace<'_, V>>
    where
        V: MutInPlaceValue;

    /// As [`Table::remove`].
    fn delete<'k>(
        &mut self,
        key: impl Borrow<K::SelfType<'k>>,
    ) -> redb::Result<Option<AccessGuard<'_, V>>>;
}

#[allow(clippy::disallowed_methods)] // each call follows a read of its key
impl<K: Key + 'static, V: Value + 'static> GuardedWrites<K, V> for Table<'_, K, V> {
    fn put<'k, 'v>(
        &mut self,
        key: impl Borrow<K::SelfType<'k>>,
        value: impl Borrow<V::SelfType<'v>>,
    ) -> redb::Result<Option<AccessGuard<'_, V>>> {
        self.get(key.borrow())?;
        self.insert(key, value)
    }

    fn reserve<'k>(
        &mut self,
        key: impl Borrow<K::SelfType<'k>>,
        length: usize,
    ) -> redb::Result<AccessGuardMutInPlace<'_, V>>
    where
        V: MutInPlaceValue,
    {
        self.get(key.borrow())?;
        self.insert_reserve(key, length)
    }

    fn delete<'k>(
        &mut self,
        key: impl Borrow<K::SelfType<'k>>,
    ) -> redb::Result<Option<AccessGuard<'_, V>>> {
        self.get(key.borrow())?;
        self.remove(key)
    }
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use redb::{StorageError, TableDefinition};

    use super::*;
    use crate::disk::{Backend, Disk, SimulatedDisk};

    const TABLE: TableDefinition<'_, &str, &[u8]> = TableDefinition::new("rows");
    const PAGE_BYTES: usize = 4_096;
    /// The first byte of a branch page.
    const BRANCH: u8 = 2;

    type Write = fn(&mut Table<'_, &str, &[u8]>, &str) -> redb::Result;
    const PUT: Write = |table, key| table.put(key, [1].as_slice()).map(drop);
    const RESERVE: Write = |table, key| table.reserve(key, 1).map(drop);
    const DELETE: Write = |table, key| table.delete(key).map(drop);

    /// Writes 24 rows with keys so long that their tree has three levels.
    fn write_rows(backend: Backend, write: Write) -> Result<u32, redb::Error> {
        let database = Guarded::from(redb::Builder::new().create_with_backend(backend)?);
        let transaction = database.begin_write()?;
        let mut table = transaction.open_table(TABLE)?;
        for row in 0..24 {
            write(&mut table, &format!("{row:01200}"))?;
        }
        let height = redb::ReadableTableMetadata::stats(&table)?.tree_height();
        drop(table);
        transaction.commit()?;
        Ok(height)
    }

    /// A node aborted at every start, because the disk had written a branch over a page below that branch.
    #[test]
    fn a_write_into_a_cycle_of_branches_is_an_error() {
        let (disk, path) = (SimulatedDisk::new(1), Path::new("rows.redb"));
        let height = write_rows(Backend(disk.create(path).unwrap()), PUT).unwrap();
        assert_eq!(height, 3);
        let image = disk.read(path).unwrap();
        let starts = || (0..image.len()).step_by(PAGE_BYTES);
        let too_deep = StorageError::Corrupted("Btree exceeded maximum depth".to_owned());
        let too_deep = redb::Error::from(too_deep).to_string();
        for write in [PUT, RESERVE, DELETE] {
            let mut cycles = 0;
            for from in starts().filter(|from| image[*from] == BRANCH) {
                for to in starts().filter(|to| image[*to] != 0) {
                    let mut wrong = image.clone();
                    wrong.copy_within(from..from + PAGE_BYTES, to);
                    disk.write_atomically(path, &wrong).unwrap();
                    let backend = Backend(disk.open(path).unwrap());
                    if let Some(Err(error)) = catch_panic(|| write_rows(backend, write)) {
                        cycles += usize::from(error.to_string() == too_deep);
                    }
                }
            }
            assert!(cycles > 0);
        }
    }
}
