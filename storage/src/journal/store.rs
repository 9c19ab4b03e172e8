//! All access to redb: opens files through [`Disk`], and distinguishes damaged files from failures of the system.

use std::io;
use std::path::Path;

use redb::{Builder, Database, Durability, ReadTransaction, ReadableDatabase, WriteTransaction};
use xxhash_rust::xxh3::xxh3_64;

use super::error::JournalError;
use crate::disk::{Backend, Disk, DiskFile};
use crate::guard::{self, Guarded};

/// Version of the small blobs that [`seal_blob`] writes.
const BLOB_VERSION: u8 = 1;
/// Version and checksum before a blob's content.
const BLOB_HEADER_BYTES: usize = 9;

/// Offset of the flags in a redb file, after the magic number (see redb's design document).
const REDB_FLAGS: usize = 9;
/// The flag of a file that is open or was not closed cleanly.
const REDB_RECOVERY_REQUIRED: u8 = 2;

/// The error of a redb operation.
#[derive(Debug, Clone)]
pub(crate) enum StoreError {
    /// The stored data is damaged.
    Damaged(String),
    /// The system failed; the stored data may be intact.
    Failed(String),
}

impl StoreError {
    pub(crate) fn reason(self) -> String {
        match self {
            Self::Damaged(reason) | Self::Failed(reason) => reason,
        }
    }

    pub(crate) fn during(self, what: &'static str) -> JournalError {
        JournalError::Disk {
            what,
            reason: self.reason(),
        }
    }
}

impl<E: Into<redb::Error>> From<E> for StoreError {
    fn from(error: E) -> Self {
        let error: redb::Error = error.into();
        let text = error.to_string();
        match error {
            redb::Error::Io(io) => match io.kind() {
                io::ErrorKind::InvalidData | io::ErrorKind::UnexpectedEof => Self::Damaged(text),
                _ => Self::Failed(text),
            },
            redb::Error::Corrupted(_)
            | redb::Error::TableDoesNotExist(_)
            | redb::Error::TableIsMultimap(_)
            | redb::Error::TableTypeMismatch { .. }
            | redb::Error::UpgradeRequired(_)
            | redb::Error::RepairAborted => Self::Damaged(text),
            _ => Self::Failed(text),
        }
    }
}

/// Runs redb, and reports a panic as damage of the file.
pub(crate) fn panic_as_damage<T>(
    run: impl FnOnce() -> Result<T, StoreError>,
) -> Result<T, StoreError> {
    let impossible = || StoreError::Damaged("the store found impossible pages".into());
    guard::catch_panic(run).unwrap_or_else(|| Err(impossible()))
}

/// Opens a database file, repairing it after a crash, or creates a database in an empty file.
pub(crate) fn open_database(
    backend: io::Result<Box<dyn DiskFile>>,
    cache_bytes: usize,
) -> Result<Guarded, StoreError> {
    let backend = backend.map_err(redb::Error::Io)?;
    panic_as_damage(|| {
        let mut builder = Builder::new();
        builder.set_cache_size(cache_bytes);
        Ok(builder.create_with_backend(Backend(backend))?.into())
    })
}

/// Whether a database file was closed cleanly, which means that its newest commit is complete. Call this before
/// opening the file, which changes the flag.
pub(crate) fn was_closed(file: &dyn DiskFile) -> bool {
    let mut header = [0; REDB_FLAGS + 1];
    let read = file.read(0, &mut header);
    let flags = header.last().copied().unwrap_or(REDB_RECOVERY_REQUIRED);
    read.is_ok() && flags & REDB_RECOVERY_REQUIRED == 0
}

/// Creates a database under a temporary name and renames it after `fill` has been committed. A crash while redb
/// creates a file leaves one that can never be opened (measured), so an incomplete file must not get the final name.
pub(crate) fn create_database(
    disk: &dyn Disk,
    path: &Path,
    cache_bytes: usize,
    fill: impl FnOnce(&WriteTransaction) -> Result<(), StoreError>,
) -> Result<Guarded, StoreError> {
    let temporary = path.with_extension("tmp");
    let database = open_database(disk.create(&temporary), cache_bytes)?;
    write(&database, Commit::QuickRepair, fill)?;
    disk.rename(&temporary, path).map_err(redb::Error::Io)?;
    let dir = path.parent().unwrap_or(Path::new("."));
    disk.sync_dir(dir).map_err(redb::Error::Io)?;
    Ok(database)
}

/// How a transaction is made durable; in each case it is on disk when the commit returns.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Commit {
    /// One fsync.
    OnePhase,
    /// Two fsyncs.
    TwoPhase,
    /// Two fsyncs; the file opens immediately after a crash, whatever its size.
    QuickRepair,
}

/// Runs one durable write transaction.
pub(crate) fn write(
    database: &Database,
    commit: Commit,
    fill: impl FnOnce(&WriteTransaction) -> Result<(), StoreError>,
) -> Result<(), StoreError> {
    panic_as_damage(|| {
        let mut transaction = database.begin_write()?;
        transaction.set_durability(Durability::Immediate)?;
        transaction.set_two_phase_commit(commit == Commit::TwoPhase);
        transaction.set_quick_repair(commit == Commit::QuickRepair);
        fill(&transaction)?;
        Ok(transaction.commit()?)
    })
}

/// Runs one read transaction.
pub(crate) fn read<T>(
    database: &Database,
    run: impl FnOnce(&ReadTransaction) -> Result<T, StoreError>,
) -> Result<T, StoreError> {
    panic_as_damage(|| run(&database.begin_read()?))
}

/// Prefixes a blob with its version and checksum.
pub(crate) fn seal_blob(content: &[u8]) -> Vec<u8> {
    let mut blob = Vec::with_capacity(BLOB_HEADER_BYTES + content.len());
    blob.push(BLOB_VERSION);
    blob.extend_from_slice(&xxh3_64(content).to_le_bytes());
    blob.extend_from_slice(content);
    blob
}

/// Verifies the output of [`seal_blob`] and returns the content.
pub(crate) fn open_blob(blob: &[u8]) -> Result<&[u8], StoreError> {
    let damaged = |reason: &str| StoreError::Damaged(reason.into());
    let (header, content) = blob
        .split_first_chunk::<BLOB_HEADER_BYTES>()
        .ok_or_else(|| damaged("a row is shorter than its header"))?;
    let [version, checksum @ ..] = *header;
    if version != BLOB_VERSION {
        return Err(damaged("a row has an unknown version"));
    }
    if u64::from_le_bytes(checksum) != xxh3_64(content) {
        return Err(damaged("a row's checksum does not match"));
    }
    Ok(content)
}
