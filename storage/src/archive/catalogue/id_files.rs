//! The files with the trace ids of a catalogue. A file has the positions of its groups, and then the groups.

use std::collections::BTreeSet;
use std::io::{self, ErrorKind};
use std::path::PathBuf;
use std::sync::Arc;

use parking_lot::{Mutex, RwLock, RwLockReadGuard};

use super::schema::IdFile;
use crate::archive::limits::MAX_OPEN_ID_FILES;
use crate::block::BlockError;
use crate::byte_cache::ByteCache;
use crate::disk::{Disk, DiskFile, is_unreadable};

/// Bytes of a group's position.
pub(super) const POSITION_BYTES: u64 = 8;

type OpenFiles = ByteCache<(u32, u64), Arc<dyn DiskFile>>;

/// The directory with the files. The database names those that count.
#[derive(Debug)]
pub(super) struct IdFiles {
    disk: Arc<dyn Disk>,
    dir: PathBuf,
    /// By week and number; each has the size 1.
    open: Mutex<OpenFiles>,
    /// Held for writing while files are removed.
    removing: RwLock<()>,
}

pub(super) fn damaged_file() -> BlockError {
    BlockError::Corrupt {
        part: "a file of trace ids",
    }
}

fn read_error(error: io::Error) -> BlockError {
    if error.kind() == ErrorKind::NotFound || is_unreadable(&error) {
        return damaged_file();
    }
    error.into()
}

impl IdFiles {
    /// Opens the directory, which must have these files. It removes the others, which a crash has left.
    pub(super) fn open(
        disk: Arc<dyn Disk>,
        dir: PathBuf,
        named: &[IdFile],
    ) -> Result<Self, BlockError> {
        disk.create_dir_all(&dir)?;
        let files = Self {
            disk,
            dir,
            open: Mutex::new(ByteCache::new(MAX_OPEN_ID_FILES)),
            removing: RwLock::default(),
        };
        let mut missing = BTreeSet::from_iter(named.iter().map(|file| files.path(file)));
        for path in files.disk.list(&files.dir)? {
            if !missing.remove(&path) {
                files.disk.remove(&path)?;
            }
        }
        missing.is_empty().then_some(files).ok_or_else(damaged_file)
    }

    fn path(&self, file: &IdFile) -> PathBuf {
        self.dir.join(format!("{}-{}", file.week, file.number))
    }

    /// Keeps the files that a transaction names, if it begins after this call.
    pub(super) fn hold(&self) -> RwLockReadGuard<'_, ()> {
        self.removing.read()
    }

    /// The bytes of a group. A wrong position is noticed by the checksum of the group.
    pub(super) fn group(&self, file: &IdFile, group: u64) -> Result<Vec<u8>, BlockError> {
        let open = self.opened(file).map_err(read_error)?;
        let mut positions = [[0; 8]; 2];
        open.read(group * POSITION_BYTES, positions.as_flattened_mut())
            .map_err(read_error)?;
        let [start, end] = positions.map(u64::from_le_bytes);
        let length = u32::try_from(end.wrapping_sub(start)).map_err(|_| damaged_file())?;
        if start > end || end > open.len()? {
            return Err(damaged_file());
        }
        let mut bytes = vec![0; length as usize];
        open.read(start, &mut bytes).map_err(read_error)?;
        Ok(bytes)
    }

    fn opened(&self, file: &IdFile) -> io::Result<Arc<dyn DiskFile>> {
        let key = (file.week, file.number);
        if let Some(open) = self.open.lock().get(key) {
            return Ok(open);
        }
        let open: Arc<dyn DiskFile> = Arc::from(self.disk.open(&self.path(file))?);
        self.open.lock().insert(key, Arc::clone(&open), 1);
        Ok(open)
    }

    pub(super) fn create(&self, file: &IdFile) -> io::Result<Box<dyn DiskFile>> {
        self.disk.create(&self.path(file))
    }

    /// Makes the names of new files durable.
    pub(super) fn sync(&self) -> io::Result<()> {
        self.disk.sync_dir(&self.dir)
    }

    /// Removes a file that the database does not name.
    pub(super) fn remove(&self, file: &IdFile) {
        let (_removing, path) = (self.removing.write(), self.path(file));
        self.open.lock().remove((file.week, file.number));
        if let Err(error) = self.disk.remove(&path) {
            // The next start removes it.
            tracing::warn!(path = %path.display(), %error, "an old file of the catalogue was not removed");
        }
    }

    /// The size of all files in bytes.
    pub(super) fn bytes(&self) -> u64 {
        let paths = self.disk.list(&self.dir).unwrap_or_default();
        let sizes = paths.iter().flat_map(|path| self.disk.allocated(path));
        sizes.sum()
    }
}
