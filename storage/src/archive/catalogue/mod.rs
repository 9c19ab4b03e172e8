//! The catalogue: a node's copy of the manifests, heads and trace ids in the store, so that a query finds its parts
//! without a request. It also keeps the counts of the node's blocks, which a restart would otherwise repeat.
//!
//! Everything in it is derived. A damaged catalogue is deleted, knows no hour then, and is downloaded again.

mod checks;
mod continued;
mod directory;
mod id_files;
mod merge;
mod migrate;
mod read;
mod schema;
mod write;

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::sync::{Arc, Weak};

use parking_lot::Mutex;
use redb::{ReadTransaction, ReadableDatabase, ReadableTable, WriteTransaction};
use spandrel_model::cold::ArchiveTotals;
use spandrel_model::ids::Bucket;

use super::error::ArchiveError;
use super::head::Head;
use super::limits::CATALOGUE_CACHE_BYTES;
use crate::block::{BlockError, durable};
use crate::byte_cache::ByteCache;
use crate::disk::Disk;
use crate::guard::Guarded;
use crate::reopened::{Reopened, open_database};
pub use checks::Filing;
use directory::DirectoryWork;
use id_files::IdFiles;
use merge::Merge;

/// Both names end with the number of the format.
const DATABASE: &str = "catalogue-2.redb";
const DIRECTORY: &str = "ids-2";

/// An hour whose manifest the catalogue has.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct CatalogueHour {
    /// The number in the name of the manifest.
    pub manifest: u64,
    /// The sums over its archives.
    pub totals: ArchiveTotals,
}

/// The catalogue in a directory. Calls that can fail block. Reads run beside the writes.
///
/// Invariant: `hours` has the rows of the table of hours, and is empty while the catalogue is closed.
#[derive(Debug)]
pub struct Catalogue {
    disk: Arc<dyn Disk>,
    dir: PathBuf,
    files: Reopened<Files>,
    hours: Mutex<Arc<BTreeMap<Bucket, CatalogueHour>>>,
    /// Decoded heads, by their hashes.
    heads: Mutex<ByteCache<u128, Arc<Head>>>,
    /// The large heads that are in use, so that a lookup of many traces decodes each once.
    large_heads: Mutex<BTreeMap<u128, Weak<Head>>>,
    directory_work: Mutex<DirectoryWork>,
}

#[derive(Debug)]
struct Files {
    database: Guarded,
    /// Leads from trace ids to parts: see the module `directory`.
    ids: IdFiles,
    merge: Mutex<Option<Merge>>,
}

impl Catalogue {
    /// A closed catalogue. It touches the disk only from [`Self::open`] on.
    #[must_use]
    pub fn new(disk: Arc<dyn Disk>, dir: &Path, head_cache_bytes: usize) -> Self {
        Self {
            disk,
            dir: dir.to_owned(),
            files: Reopened::closed(),
            hours: Mutex::default(),
            heads: Mutex::new(ByteCache::new(head_cache_bytes)),
            large_heads: Mutex::default(),
            directory_work: Mutex::default(),
        }
    }

    /// Whether it can be used. It closes itself after an error that the database does not recover from.
    #[must_use]
    pub fn is_open(&self) -> bool {
        self.files.get().is_some()
    }

    /// Opens or creates the catalogue, unless it is open.
    ///
    /// # Errors
    /// When the disk fails.
    pub fn open(&self) -> Result<(), ArchiveError> {
        let opened = (self.files).open(|| self.open_files(), |damage| self.delete(damage));
        opened.map_err(|error| failed(&error))
    }

    fn open_files(&self) -> Result<Files, BlockError> {
        migrate::rename_files(&*self.disk, &self.dir)?;
        let database = open_database(&*self.disk, &self.dir, DATABASE, CATALOGUE_CACHE_BYTES)?;
        let transaction = durable(database.begin_write()?)?;
        schema::create_tables(&transaction)?;
        migrate::convert_tables(&transaction)?;
        let mut hours = BTreeMap::new();
        for row in transaction.open_table(schema::HOURS)?.iter()? {
            let (bucket, row) = row?;
            hours.insert(Bucket(bucket.value()), schema::decode_hour(row.value())?.0);
        }
        write::remove_strays(&transaction, hours.keys().copied())?;
        let (mut weeks, mut named) = (BTreeSet::new(), Vec::new());
        let table = transaction.open_table(schema::WEEKS)?;
        for row in table.iter()? {
            let week = row?.0.value();
            named.extend(schema::Week::read(&table, week)?.files);
            weeks.insert(week);
        }
        drop(table);
        let ids = IdFiles::open(Arc::clone(&self.disk), self.dir.join(DIRECTORY), &named)?;
        self.disk.sync_dir(&self.dir)?;
        transaction.commit()?;
        *self.hours.lock() = Arc::new(hours);
        *self.directory_work.lock() = DirectoryWork {
            growing: weeks.last().copied(),
            weeks,
            may_compact: true,
        };
        Ok(Files {
            database,
            ids,
            merge: Mutex::default(),
        })
    }

    fn delete(&self, damage: &BlockError) {
        tracing::error!(error = %failed(damage), "the catalogue is deleted, and downloaded again");
        if let Err(error) = self.disk.remove(&self.dir.join(DATABASE)) {
            tracing::error!(%error, "the damaged catalogue was not deleted");
        }
    }

    /// The hours that it has. The pointer changes with them.
    #[must_use]
    pub fn hours(&self) -> Arc<BTreeMap<Bucket, CatalogueHour>> {
        Arc::clone(&self.hours.lock())
    }

    /// The size of its files in bytes.
    #[must_use]
    pub fn bytes(&self) -> u64 {
        self.files.get().as_ref().map_or(0, |files| {
            let database = self.disk.allocated(&self.dir.join(DATABASE));
            database.unwrap_or(0) + files.ids.bytes()
        })
    }

    /// Runs work on the files. An error closes the catalogue.
    fn using<T>(
        &self,
        work: impl FnOnce(&Files) -> Result<T, BlockError>,
    ) -> Result<T, ArchiveError> {
        let on_close = |error: &BlockError| {
            *self.hours.lock() = Arc::default();
            if error.is_damage() {
                self.delete(error);
            }
        };
        let done = self.files.using(work, on_close);
        let done = done.ok_or_else(|| ArchiveError::Catalogue("it is not open".to_owned()))?;
        done.map_err(|error| failed(&error))
    }

    fn reading<T>(
        &self,
        work: impl FnOnce(&Files, &ReadTransaction) -> Result<T, BlockError>,
    ) -> Result<T, ArchiveError> {
        self.using(|files| work(files, &files.database.begin_read()?))
    }
}

impl Files {
    /// Runs one durable transaction.
    fn write<T>(
        &self,
        work: impl FnOnce(&WriteTransaction) -> Result<T, BlockError>,
    ) -> Result<T, BlockError> {
        let transaction = durable(self.database.begin_write()?)?;
        let value = work(&transaction)?;
        transaction.commit()?;
        Ok(value)
    }
}

/// Converts an error. The catalogue shares the type of the block store, whose texts speak of a block.
fn failed(error: &BlockError) -> ArchiveError {
    ArchiveError::Catalogue(error.cause())
}
