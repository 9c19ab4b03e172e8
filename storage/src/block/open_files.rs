//! The open databases: their number is limited, and the least recently used one is closed first.

use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use parking_lot::{Condvar, Mutex, MutexGuard};
use redb::{
    Database, ReadOnlyDatabase, ReadTransaction, ReadableDatabase, TransactionError,
    WriteTransaction,
};
use spandrel_model::ids::Bucket;

use super::error::{BlockError, panic_as_damage};
use super::limits::{MIN_FILE_CACHE_BYTES, MIN_OPEN_FILES, WRITER_SHARES};
use crate::disk::{Backend, Disk};
use crate::guard::Guarded;

/// Interval for checking whether a database is still being read.
const USED_PAUSE: Duration = Duration::from_millis(1);

/// The purpose of opening a database; writers get a larger cache.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Purpose {
    /// Reading within one call of the store.
    Read,
    /// Reading that continues after the call.
    Scan,
    Write,
}

/// An open database. One that is opened only for reading is not modified by opening and closing it, unlike others.
pub(crate) enum Opened {
    ReadOnly(ReadOnlyDatabase),
    Writable(Guarded),
}

impl Opened {
    pub(crate) fn begin_read(&self) -> Result<ReadTransaction, TransactionError> {
        match self {
            Self::ReadOnly(database) => database.begin_read(),
            Self::Writable(database) => database.begin_read(),
        }
    }

    /// Begins a write transaction; the database must have been opened for writing.
    pub(crate) fn begin_write(&self) -> Result<WriteTransaction, BlockError> {
        match self {
            Self::ReadOnly(_) => Err(io::Error::from(io::ErrorKind::ReadOnlyFilesystem).into()),
            Self::Writable(database) => Ok(database.begin_write()?),
        }
    }

    fn serves(&self, purpose: Purpose) -> bool {
        purpose == Purpose::Read || matches!(self, Self::Writable(_))
    }
}

struct Open {
    database: Arc<Opened>,
    purpose: Purpose,
    used_at: u64,
}

#[derive(Default)]
struct State {
    open: BTreeMap<Bucket, Open>,
    /// Databases of expired buckets that are still being read.
    retired: Vec<Arc<Opened>>,
    /// The reasons why files were too damaged to be opened at the last attempt.
    destroyed: BTreeMap<Bucket, String>,
    clock: u64,
}

/// Opens and closes databases.
///
/// Invariants: a file is never open twice. All handles are cloned from here under the lock, so a database whose only
/// handle is the one stored here is unused.
pub(crate) struct OpenFiles {
    disk: Arc<dyn Disk>,
    max_open: usize,
    cache_bytes: usize,
    state: Mutex<State>,
    /// Never notified: used only to release the lock for [`USED_PAUSE`].
    pause: Condvar,
}

impl std::fmt::Debug for OpenFiles {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("OpenFiles").finish_non_exhaustive()
    }
}

impl OpenFiles {
    pub(crate) fn new(disk: Arc<dyn Disk>, max_open: usize, cache_bytes: usize) -> Self {
        Self {
            disk,
            max_open: max_open.max(MIN_OPEN_FILES),
            cache_bytes,
            state: Mutex::default(),
            pause: Condvar::new(),
        }
    }

    /// The database of a bucket, opened if necessary. One that is open for reading is reopened for another purpose
    /// once the calls that read it have ended.
    pub(crate) fn get(
        &self,
        bucket: Bucket,
        path: &Path,
        purpose: Purpose,
    ) -> Result<Arc<Opened>, BlockError> {
        let mut state = self.state_for(bucket, purpose);
        state.clock += 1;
        let now = state.clock;
        if let Some(open) = state.open.get_mut(&bucket) {
            open.used_at = now;
            return Ok(Arc::clone(&open.database));
        }
        self.close_unused(&mut state);
        let purpose = match purpose {
            Purpose::Write if state.writers() >= WRITER_SHARES => Purpose::Scan,
            _ => purpose,
        };
        let share = self.share(purpose);
        let read_only = match purpose {
            Purpose::Read => open_read_only(Backend(self.disk.open(path)?), share),
            Purpose::Scan | Purpose::Write => None,
        };
        let database = match read_only {
            Some(database) => Opened::ReadOnly(database),
            None => match open_database(Backend(self.disk.open(path)?), share) {
                Err(error) if error.is_damage() => {
                    state.destroyed.insert(bucket, error.to_string());
                    return Err(error);
                }
                opened => Opened::Writable(opened?),
            },
        };
        state.destroyed.remove(&bucket);
        let database = Arc::new(database);
        state.open.insert(
            bucket,
            Open {
                database: Arc::clone(&database),
                purpose,
                used_at: now,
            },
        );
        Ok(database)
    }

    /// The reason why the file of a bucket cannot be opened any more.
    pub(crate) fn damage(&self, bucket: Bucket) -> Option<String> {
        self.state.lock().destroyed.get(&bucket).cloned()
    }

    /// Locks the state after closing a database of the bucket that was opened for another purpose.
    fn state_for(&self, bucket: Bucket, purpose: Purpose) -> MutexGuard<'_, State> {
        let mut state = self.state.lock();
        loop {
            let open = state.open.get(&bucket);
            let Some(open) = open.filter(|open| !open.database.serves(purpose)) else {
                return state;
            };
            if Arc::strong_count(&open.database) == 1 {
                state.open.remove(&bucket);
                return state;
            }
            self.pause.wait_for(&mut state, USED_PAUSE);
        }
    }

    /// Each writer gets a quarter of the cache; the other files share the rest equally.
    fn share(&self, purpose: Purpose) -> usize {
        let bytes = match purpose {
            Purpose::Write => self.cache_bytes / (2 * WRITER_SHARES),
            Purpose::Read | Purpose::Scan => self.cache_bytes / 2 / self.max_open,
        };
        bytes.max(MIN_FILE_CACHE_BYTES)
    }

    fn close_unused(&self, state: &mut State) {
        state
            .retired
            .retain(|database| Arc::strong_count(database) > 1);
        while state.open.len() >= self.max_open {
            let unused = state.open.iter();
            let oldest = unused
                .filter(|(_, open)| Arc::strong_count(&open.database) == 1)
                .min_by_key(|(_, open)| open.used_at)
                .map(|(&bucket, _)| bucket);
            match oldest {
                Some(bucket) => state.open.remove(&bucket),
                // All of them are in use, so the limit is exceeded temporarily.
                None => return,
            };
        }
    }

    /// Closes the database of a bucket unless it is in use.
    pub(crate) fn close(&self, bucket: Bucket) {
        let mut state = self.state.lock();
        let unused = state
            .open
            .get(&bucket)
            .is_some_and(|open| Arc::strong_count(&open.database) == 1);
        if unused {
            state.open.remove(&bucket);
        }
    }

    /// Removes a bucket whose file is being deleted.
    pub(crate) fn retire(&self, bucket: Bucket) {
        self.state.lock().retire(bucket);
    }

    /// Renames a file over that of a bucket. Nobody opens either meanwhile, so the new one is never open twice.
    pub(crate) fn replace(&self, bucket: Bucket, new: &Path, old: &Path) -> io::Result<()> {
        let mut state = self.state.lock();
        self.disk.rename(new, old)?;
        state.retire(bucket);
        Ok(())
    }

    /// Removes a bucket whose file is damaged, but leaves the database open: redb may have panicked on the damage,
    /// and would panic again when closing the file.
    pub(crate) fn abandon(&self, bucket: Bucket) {
        if let Some(open) = self.state.lock().open.remove(&bucket) {
            std::mem::forget(open.database);
        }
    }

    /// Creates the file of a bucket. A crash while redb creates a file leaves one that can never be opened, so it
    /// gets a temporary name first. `fill` writes the first rows.
    pub(crate) fn create(
        &self,
        path: &Path,
        fill: impl FnOnce(&Database) -> Result<(), BlockError>,
    ) -> Result<(), BlockError> {
        let temporary = temporary_name(path);
        let backend = Backend(self.disk.create(&temporary)?);
        let filled = open_database(backend, MIN_FILE_CACHE_BYTES).and_then(|database| {
            fill(&database)
            // Closing the database also syncs it.
        });
        if let Err(error) = filled {
            // Its room is needed, above all on a full disk. A start removes what stays.
            let _ = self.disk.remove(&temporary);
            return Err(error);
        }
        self.disk.rename(&temporary, path)?;
        if let Some(dir) = path.parent() {
            self.disk.sync_dir(dir)?;
        }
        Ok(())
    }
}

/// `None` when the file must be repaired or is damaged: opening it for writing repairs it or reports the damage.
fn open_read_only(backend: Backend, cache_bytes: usize) -> Option<ReadOnlyDatabase> {
    let opened = panic_as_damage(|| {
        let mut builder = redb::Builder::new();
        builder.set_cache_size(cache_bytes);
        Ok(builder.open_read_only_with_backend(backend)?)
    });
    opened.ok()
}

fn open_database(backend: Backend, cache_bytes: usize) -> Result<Guarded, BlockError> {
    panic_as_damage(|| {
        let mut builder = redb::Builder::new();
        builder.set_cache_size(cache_bytes);
        Ok(builder.create_with_backend(backend)?.into())
    })
}

impl State {
    fn retire(&mut self, bucket: Bucket) {
        self.destroyed.remove(&bucket);
        self.retired
            .extend(self.open.remove(&bucket).map(|open| open.database));
        self.retired
            .retain(|database| Arc::strong_count(database) > 1);
    }

    fn writers(&self) -> usize {
        let open = self.open.values();
        open.filter(|open| open.purpose == Purpose::Write).count()
    }
}

/// The suffix of files that are being created.
pub(crate) const TEMPORARY_SUFFIX: &str = ".tmp";

fn temporary_name(path: &Path) -> PathBuf {
    let mut name = path.as_os_str().to_owned();
    name.push(TEMPORARY_SUFFIX);
    PathBuf::from(name)
}
