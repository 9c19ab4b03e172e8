//! Runs redb on files that may be damaged: redb panics on some damaged pages, which must cost the file and not the
//! process.

use std::cell::Cell;
use std::ops::Deref;
use std::panic::{AssertUnwindSafe, catch_unwind};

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

impl Drop for Guarded {
    fn drop(&mut self) {
        catch_panic(|| drop(self.0.take()));
    }
}
