//! The store of the counts of all nodes: see `spandrel_model::services`.
//!
//! An **origin** is the store of one node, known by a random id. It writes a log of records, each under its next
//! **revision**: sheets, and then its header. A **sheet** has what the origin counted for a tenant in one minute, or
//! in one hour, and replaces the earlier revision of itself. Other nodes copy the log in order.
//!
//! Invariants:
//! - Only its origin writes a record, so copying is idempotent. An erasure changes each copy in the same way.
//! - The sum of an hour, once it exists, changes in one transaction with the sheets of its minutes.
//! - A sheet of a minute is deleted for its age only if the sum of its hour is there.

mod copy;
mod erase;
mod expire;
mod migrate;
mod origin;
mod read;
mod save;
mod schema;
mod sheet;
#[cfg(test)]
mod store_test;

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use parking_lot::Mutex;
use redb::{ReadTransaction, ReadableDatabase};
use spandrel_model::ids::{NodeId, UnixNanos};
use spandrel_model::services::Minute;

use crate::block::{BlockError, durable};
use crate::disk::Disk;
use crate::guard::Guarded;
use crate::limits::COUNTS_CACHE_BYTES;
use crate::reopened::{Reopened, open_database};
use schema::Writer;

pub use copy::{Begun, Copied, Partial, Piece};
pub use expire::Expiry;
pub use origin::{Gap, GapCause, Origin};
pub use save::Save;
pub use sheet::{SheetId, SheetRows, StoredCallCounts};

const DATABASE: &str = "counts.redb";
/// The name of a damaged database. The next one replaces it.
const SET_ASIDE: &str = "counts.damaged";

/// The store cannot be used now.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("the store of the counts fails: {0}")]
pub struct CountsError(String);

/// The facts that a store needs if it has to begin a new origin.
#[derive(Debug, Clone, Copy)]
pub struct NewOrigin {
    /// A random number.
    pub id: u64,
    /// This node.
    pub node: NodeId,
    /// The node may have taken spans before.
    pub has_past: bool,
}

/// The state of a store without its sheets.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Overview {
    /// The id of its own origin.
    pub own: u64,
    /// The headers, by the ids of their origins.
    pub origins: BTreeMap<u64, Origin>,
    /// The last revision that it has of each origin.
    pub revisions: BTreeMap<u64, u64>,
    /// Before this hour, sheets of minutes may have been deleted.
    pub minutes_from: Minute,
    /// Before this hour, all sheets may have been deleted to save space.
    pub hours_from: Minute,
    /// The size of all records.
    pub bytes: u64,
}

/// The store in a directory. Calls that can fail block. After a failure it is closed, and must be opened again.
#[derive(Debug)]
pub struct CountStore {
    disk: Arc<dyn Disk>,
    dir: PathBuf,
    /// The seed of the tables in which rows are merged.
    seed: u64,
    database: Reopened<Guarded>,
    /// Held during a write, so that overviews are published in order.
    writing: Mutex<()>,
    overview: Mutex<Arc<Overview>>,
}

impl CountStore {
    /// A closed store. It touches the disk only from [`Self::open`] on.
    #[must_use]
    pub fn new(disk: Arc<dyn Disk>, dir: &Path, seed: u64) -> Self {
        Self {
            disk,
            dir: dir.to_owned(),
            seed,
            database: Reopened::closed(),
            writing: Mutex::default(),
            overview: Mutex::default(),
        }
    }

    /// Its state after the last write. It does not wait for the disk.
    #[must_use]
    pub fn overview(&self) -> Arc<Overview> {
        Arc::clone(&self.overview.lock())
    }

    /// Opens or creates the store, unless it is open. A damaged one is set aside.
    ///
    /// # Errors
    /// When the disk fails.
    pub fn open(&self, new: NewOrigin, now: UnixNanos) -> Result<(), CountsError> {
        let opened =
            (self.database).open(|| self.open_file(new, now), |damage| self.set_aside(damage));
        opened.map_err(|error| failed(&error))
    }

    fn open_file(&self, new: NewOrigin, now: UnixNanos) -> Result<Guarded, BlockError> {
        self.remove_if_there(erase::DRAFT);
        let database = open_database(&*self.disk, &self.dir, DATABASE, COUNTS_CACHE_BYTES)?;
        self.disk.sync_dir(&self.dir)?;
        self.disk.sync_dir(self.dir.parent().unwrap_or(&self.dir))?;
        let transaction = durable(database.begin_write()?)?;
        let mut writer = Writer::load(&transaction)?;
        if !writer.overview.origins.contains_key(&writer.overview.own) {
            writer.overview.own = new.id;
            writer.put_header(Origin::new(new, now))?;
        }
        let overview = writer.finish()?;
        transaction.commit()?;
        *self.overview.lock() = Arc::new(overview);
        Ok(database)
    }

    fn set_aside(&self, damage: &BlockError) {
        tracing::error!(error = %failed(damage), "the counts are set aside, and copied again from other nodes");
        let (path, aside) = (self.dir.join(DATABASE), self.dir.join(SET_ASIDE));
        if let Err(error) = self.disk.rename(&path, &aside) {
            tracing::error!(%error, "the damaged counts were not set aside");
        }
    }

    fn remove_if_there(&self, file: &str) {
        let path = self.dir.join(file);
        if self.disk.allocated(&path).is_ok_and(|bytes| bytes > 0)
            && let Err(error) = self.disk.remove(&path)
        {
            tracing::warn!(%error, file, "unused counts were not removed");
        }
    }

    /// Runs work on the database. An error closes the store.
    fn using<T>(
        &self,
        work: impl FnOnce(&Guarded) -> Result<T, BlockError>,
    ) -> Result<T, CountsError> {
        let on_close = |error: &BlockError| {
            if error.is_damage() {
                self.set_aside(error);
            }
        };
        let done = self.database.using(work, on_close);
        let done = done.ok_or_else(|| CountsError("it is not open".to_owned()))?;
        done.map_err(|error| failed(&error))
    }

    fn reading<T>(
        &self,
        work: impl FnOnce(&ReadTransaction) -> Result<T, BlockError>,
    ) -> Result<T, CountsError> {
        self.using(|database| work(&database.begin_read()?))
    }

    /// Runs one durable transaction.
    fn write<T>(
        &self,
        work: impl FnOnce(&mut Writer<'_>) -> Result<T, BlockError>,
    ) -> Result<T, CountsError> {
        let _writing = self.writing.lock();
        self.using(|database| {
            let transaction = durable(database.begin_write()?)?;
            let mut writer = Writer::new(&transaction, Overview::clone(&self.overview()))?;
            let value = work(&mut writer)?;
            let overview = writer.finish()?;
            transaction.commit()?;
            *self.overview.lock() = Arc::new(overview);
            Ok(value)
        })
    }

    /// The size of its file in bytes.
    #[must_use]
    pub fn file_bytes(&self) -> u64 {
        self.disk.allocated(&self.dir.join(DATABASE)).unwrap_or(0)
    }
}

/// Converts an error. The store shares the type of the block store, whose texts speak of a block.
fn failed(error: &BlockError) -> CountsError {
    CountsError(error.cause())
}
