//! Access to the disk: every file of a node is opened through [`Disk`], so that the simulation can lose, tear and
//! fail writes.

use std::any::Any;
use std::fmt::Debug;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use crate::limits::REWRITE_CHUNK_BYTES;

mod bad_sectors;
mod counted;
mod file;
mod guarded;
mod real;
mod simulated;
mod simulated_file;
mod write_errors;

pub(crate) use bad_sectors::is_unreadable;
pub use counted::CountedDisk;
pub use file::{Backend, DiskFile};
pub use guarded::{GuardError, GuardedDisk};
pub use real::RealDisk;
pub use simulated::{DiskImage, SimulatedDisk};
pub use write_errors::{ReportErrors, Store};

/// Free and total bytes of the file system under a directory.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Space {
    /// Bytes that unprivileged processes can still write.
    pub free: u64,
    /// Total size of the file system in bytes.
    pub total: u64,
}

/// The bytes of a read-only file. `Any`, so that a reader can take over mapped memory without copying it.
pub trait Mapped: AsRef<[u8]> + Any + Send + Sync {}

impl<T: AsRef<[u8]> + Any + Send + Sync> Mapped for T {}

/// A read-only file, memory-mapped where the system supports it.
pub type MappedFile = Arc<dyn Mapped>;

/// File operations. Paths are absolute or relative to the working directory; every call blocks.
///
/// Changes of file names are durable only after [`Disk::sync_dir`] of their directory, as in POSIX.
pub trait Disk: Debug + Send + Sync {
    /// Creates a file for random access, or truncates an existing one.
    ///
    /// # Errors
    /// Any error of the system.
    fn create(&self, path: &Path) -> io::Result<Box<dyn DiskFile>>;

    /// Opens an existing file for random access.
    ///
    /// # Errors
    /// `NotFound` when it does not exist.
    fn open(&self, path: &Path) -> io::Result<Box<dyn DiskFile>>;

    /// Reads a whole small file.
    ///
    /// # Errors
    /// `NotFound` when it does not exist.
    fn read(&self, path: &Path) -> io::Result<Vec<u8>>;

    /// Replaces a file so that a crash leaves either the old or the new content: writes a temporary file, syncs it,
    /// renames it, and syncs the directory.
    ///
    /// # Errors
    /// Any error of the system; the old file then still exists.
    fn write_atomically(&self, path: &Path, bytes: &[u8]) -> io::Result<()> {
        let mut temporary = path.as_os_str().to_owned();
        temporary.push(".tmp");
        let temporary = PathBuf::from(temporary);
        let file = self.create(&temporary)?;
        file.write(0, bytes)?;
        file.sync_data()?;
        drop(file);
        self.rename(&temporary, path)?;
        self.sync_dir(parent(path))
    }

    /// Reads a file to its end to detect bad sectors: here they cause an error, but in a memory-mapped file they end
    /// the process (SIGBUS).
    ///
    /// # Errors
    /// Any error of the system.
    fn check(&self, path: &Path) -> io::Result<()> {
        let file = self.open(path)?;
        let mut left = file.len()?;
        let mut chunk = vec![0; REWRITE_CHUNK_BYTES];
        while left > 0 {
            let bytes = usize::try_from(left).unwrap_or(usize::MAX);
            let (part, _) = chunk.split_at_mut(bytes.min(REWRITE_CHUNK_BYTES));
            left -= part.len() as u64;
            file.read(left, part)?;
        }
        Ok(())
    }

    /// Maps a file that will not change any more.
    ///
    /// # Errors
    /// `NotFound` when it does not exist.
    fn map(&self, path: &Path) -> io::Result<MappedFile>;

    /// Renames a file and replaces the target.
    ///
    /// # Errors
    /// Any error of the system.
    fn rename(&self, from: &Path, to: &Path) -> io::Result<()>;

    /// Removes a file, if it exists.
    ///
    /// # Errors
    /// Any other error of the system.
    fn remove(&self, path: &Path) -> io::Result<()>;

    /// Removes a directory with its content, if it exists.
    ///
    /// # Errors
    /// Any other error of the system.
    fn remove_dir_all(&self, path: &Path) -> io::Result<()>;

    /// Creates a directory and its parents.
    ///
    /// # Errors
    /// Any error of the system.
    fn create_dir_all(&self, path: &Path) -> io::Result<()>;

    /// The files and directories in a directory, sorted by name; empty when it does not exist.
    ///
    /// # Errors
    /// Any error of the system.
    fn list(&self, dir: &Path) -> io::Result<Vec<PathBuf>>;

    /// Makes creations, renames and removals in `dir` durable.
    ///
    /// # Errors
    /// Any error of the system. Never retry: the state of the directory is then unknown.
    fn sync_dir(&self, dir: &Path) -> io::Result<()>;

    /// Bytes that are allocated for a file, which can differ from its length; 0 when it does not exist.
    ///
    /// # Errors
    /// Any error of the system.
    fn allocated(&self, path: &Path) -> io::Result<u64>;

    /// Free and total space of the file system that holds `path`.
    ///
    /// # Errors
    /// Any error of the system.
    fn space(&self, path: &Path) -> io::Result<Space>;

    /// The most files, sockets included, that the process may have open.
    fn max_open_files(&self) -> u64 {
        u64::MAX
    }
}

/// The directory that contains a path.
fn parent(path: &Path) -> &Path {
    match path.parent() {
        Some(dir) if !dir.as_os_str().is_empty() => dir,
        _ => Path::new("."),
    }
}
