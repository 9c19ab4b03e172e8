//! A disk that remembers failed syncs, so that a later start never relies on data that did not reach the disk.
//!
//! When an fsync fails, Linux marks the pages that it could not write as clean: reads return them, but they are not
//! on the disk, and no later fsync writes them. Stopping the process is right but not sufficient: the next process on
//! the same boot of the machine would read those pages, build on them, and lose everything when the power fails. So
//! the first failed sync of a file records the file's name and stops the process. The next start rewrites every
//! listed file byte for byte and syncs it before anything reads it.
//!
//! Rewriting in place is safe: if the power fails meanwhile, only part of the bytes is on the disk. The failed sync
//! could have left the same state, and every reader of these files can handle it.
//!
//! The list is written into space that was allocated at the start, so it works on a full disk. It need not be
//! durable: a restart of the machine empties the cache, and then reads return what is on the disk. An error of
//! background write-back that no process saw is kept by the kernel (errseq) and reported to the first fsync of the
//! next process, which then records the name. Two cases are not covered: a process that is killed in the microseconds
//! between the failed fsync and the write of the name, and a file system that refuses all writes after its first
//! error. The latter must be remounted, which empties the cache.

use std::collections::BTreeSet;
use std::io::{self, ErrorKind};
use std::path::{Component, Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Weak};

use parking_lot::Mutex;

use super::bad_sectors::BadSectors;
use super::{Disk, DiskFile, MappedFile, Space};
use crate::limits::{REWRITE_CHUNK_BYTES, SUSPICION_FILE_BYTES};

/// The name of the list in the data directory. It contains paths relative to that directory, one per line, then
/// zeros.
const FILE: &str = "failed-sync";
/// A line that represents all files.
const EVERYTHING: &str = "*";
/// The line for the data directory itself.
const DATA_DIR: &str = ".";
/// Space reserved at the end of the list for the line [`EVERYTHING`].
const LAST_LINE_BYTES: usize = EVERYTHING.len() + 1;
/// A file that is created and removed to mark the entries of a directory as changed again.
const PROBE: &str = "failed-sync-probe.tmp";

/// The data directory could not be repaired after an earlier failed sync.
#[derive(Debug, thiserror::Error)]
#[error("{what} {}: {source}", path.display())]
pub struct GuardError {
    /// The operation that failed.
    pub what: &'static str,
    /// The file or directory concerned.
    pub path: PathBuf,
    /// The error of the system.
    pub source: io::Error,
}

fn failed(what: &'static str, path: &Path) -> impl FnOnce(io::Error) -> GuardError {
    move |source| GuardError {
        what,
        path: path.to_owned(),
        source,
    }
}

/// Wraps another disk and watches all of its syncs. Clones share the same disk.
#[derive(Debug, Clone)]
pub struct GuardedDisk {
    shared: Arc<Shared>,
}

struct Shared {
    inner: Arc<dyn Disk>,
    data_dir: PathBuf,
    list: Mutex<List>,
    /// Names of open files, so that a renamed file is recorded under its new name.
    names: Mutex<Vec<Weak<Mutex<PathBuf>>>>,
    reported: AtomicBool,
    on_failed_sync: Box<dyn Fn(&str) + Send + Sync>,
}

/// The open list of failed syncs. Bytes up to `used` are written.
#[derive(Debug)]
struct List {
    file: Box<dyn DiskFile>,
    used: usize,
}

impl std::fmt::Debug for Shared {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("GuardedDisk")
            .field("inner", &self.inner)
            .field("data_dir", &self.data_dir)
            .finish_non_exhaustive()
    }
}

impl GuardedDisk {
    /// Wraps `inner`. Before any other file of the directory is opened, it rewrites the files whose sync failed in an
    /// earlier process. When a sync fails, it calls `on_failed_sync` once with the reason; the callback should stop
    /// the process.
    ///
    /// # Errors
    /// [`GuardError`] when such a file cannot be rewritten and synced. Then nothing in the directory may be used.
    pub fn open(
        inner: Arc<dyn Disk>,
        data_dir: &Path,
        on_failed_sync: Box<dyn Fn(&str) + Send + Sync>,
    ) -> Result<Self, GuardError> {
        inner
            .create_dir_all(data_dir)
            .map_err(failed("make the data directory", data_dir))?;
        let list_path = data_dir.join(FILE);
        let list = match inner.read(&list_path) {
            Ok(list) => Some(list),
            Err(error) if error.kind() == ErrorKind::NotFound => None,
            Err(error) => return Err(failed("read the list of failed syncs", &list_path)(error)),
        };
        let suspects = suspects(list.as_deref().unwrap_or_default());
        match suspects {
            Suspects::Named(names) => {
                for name in names {
                    rewrite_path(inner.as_ref(), &data_dir.join(name))?;
                }
            }
            Suspects::Everything => rewrite_all(inner.as_ref(), data_dir)?,
        }
        let is_blank = |list: &Vec<u8>| {
            list.len() == SUSPICION_FILE_BYTES && list.iter().all(|byte| *byte == 0)
        };
        let file = if list.as_ref().is_some_and(is_blank) {
            inner.open(&list_path)
        } else {
            blank_list(inner.as_ref(), &list_path, list.is_some())
        };
        let file = file.map_err(failed("clear the list of failed syncs", &list_path))?;
        Ok(Self {
            shared: Arc::new(Shared {
                inner,
                data_dir: data_dir.to_owned(),
                list: Mutex::new(List { file, used: 0 }),
                names: Mutex::new(Vec::new()),
                reported: AtomicBool::new(false),
                on_failed_sync,
            }),
        })
    }
}

/// Creates or clears the list and allocates its whole size.
fn blank_list(inner: &dyn Disk, path: &Path, exists: bool) -> io::Result<Box<dyn DiskFile>> {
    let file = if exists {
        inner.open(path)?
    } else {
        inner.create(path)?
    };
    file.set_len(SUSPICION_FILE_BYTES as u64)?;
    file.write(0, &[0; SUSPICION_FILE_BYTES])?;
    file.sync_data()?;
    if !exists {
        inner.sync_dir(super::parent(path))?;
    }
    Ok(file)
}

/// The files whose sync failed.
#[derive(Debug, PartialEq, Eq)]
enum Suspects {
    /// Paths relative to the data directory.
    Named(BTreeSet<PathBuf>),
    Everything,
}

fn suspects(list: &[u8]) -> Suspects {
    let written = list.split(|byte| *byte == 0).next().unwrap_or_default();
    let Ok(text) = std::str::from_utf8(written) else {
        return Suspects::Everything;
    };
    let lines: BTreeSet<PathBuf> = text.lines().map(PathBuf::from).collect();
    // A last line without an end is incomplete: the process died while it wrote the name.
    let whole = text.is_empty() || text.ends_with('\n');
    let stays_inside = |path: &PathBuf| {
        let mut parts = path.components();
        parts.all(|part| matches!(part, Component::Normal(_) | Component::CurDir))
    };
    if whole && !lines.contains(Path::new(EVERYTHING)) && lines.iter().all(stays_inside) {
        return Suspects::Named(lines);
    }
    Suspects::Everything
}

/// Rewrites and syncs a file, or marks the entries of a directory as changed and syncs them. Ignores a path that no
/// longer exists.
fn rewrite_path(inner: &dyn Disk, path: &Path) -> Result<(), GuardError> {
    tracing::warn!(path = %path.display(), "rewriting, because an earlier sync failed");
    let written = match inner.open(path) {
        Ok(file) => rewrite(file.as_ref()),
        Err(error) if error.kind() == ErrorKind::IsADirectory => mark_dir_changed(inner, path),
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(()),
        Err(error) => Err(error),
    };
    written.map_err(failed("recover from a failed sync of", path))
}

fn rewrite(file: &dyn DiskFile) -> io::Result<()> {
    let len = file.len()?;
    // Set the length too: the failed sync may have lost a change of it.
    file.set_len(len)?;
    let mut chunk = vec![0; REWRITE_CHUNK_BYTES];
    let mut at = 0;
    while at < len {
        let left = usize::try_from(len - at).unwrap_or(usize::MAX);
        let (part, _) = chunk.split_at_mut(left.min(REWRITE_CHUNK_BYTES));
        file.read(at, part)?;
        file.write(at, part)?;
        at += part.len() as u64;
    }
    file.sync_data()
}

fn mark_dir_changed(inner: &dyn Disk, dir: &Path) -> io::Result<()> {
    let probe = dir.join(PROBE);
    drop(inner.create(&probe)?);
    inner.sync_dir(dir)?;
    inner.remove(&probe)?;
    inner.sync_dir(dir)
}

fn rewrite_all(inner: &dyn Disk, data_dir: &Path) -> Result<(), GuardError> {
    let mut left = vec![data_dir.to_owned()];
    while let Some(path) = left.pop() {
        rewrite_path(inner, &path)?;
        let is_dir =
            matches!(inner.open(&path), Err(error) if error.kind() == ErrorKind::IsADirectory);
        if is_dir {
            let inside = inner.list(&path);
            left.append(&mut inside.map_err(failed("list", &path))?);
        }
    }
    Ok(())
}

impl List {
    /// Records a name. When the list is full or the name does not fit a line, records that all files are affected.
    fn add(&mut self, name: Option<&str>) -> io::Result<()> {
        let line = name.map_or_else(|| format!("{EVERYTHING}\n"), |name| format!("{name}\n"));
        let room = SUSPICION_FILE_BYTES.saturating_sub(self.used);
        let line = match line.len() {
            len if len + LAST_LINE_BYTES <= room => line,
            _ if room >= LAST_LINE_BYTES => format!("{EVERYTHING}\n"),
            _ => return Ok(()), // the list already names all files
        };
        self.file.write(self.used as u64, line.as_bytes())?;
        self.used += line.len();
        Ok(())
    }
}

impl Shared {
    /// Returns the result of a sync. Records a failure first, and reports it once.
    fn watch(&self, path: &Path, synced: io::Result<()>) -> io::Result<()> {
        let Err(error) = synced else {
            return Ok(());
        };
        let name = path
            .strip_prefix(&self.data_dir)
            .ok()
            .and_then(Path::to_str);
        let name = name.map(|name| if name.is_empty() { DATA_DIR } else { name });
        let name = name.filter(|name| !name.contains(['\n', '\0']));
        if let Err(unwritten) = self.list.lock().add(name) {
            tracing::error!(path = %path.display(), error = %unwritten,
                "cannot record a failed sync: restart the machine before the next start");
        }
        if !self.reported.swap(true, Ordering::Relaxed) {
            (self.on_failed_sync)(&format!("a sync of {} failed: {error}", path.display()));
        }
        Err(error)
    }

    fn handle(self: &Arc<Self>, path: &Path, file: Box<dyn DiskFile>) -> Box<dyn DiskFile> {
        let name = Arc::new(Mutex::new(path.to_owned()));
        let mut names = self.names.lock();
        names.retain(|name| name.strong_count() > 0);
        names.push(Arc::downgrade(&name));
        drop(names);
        Box::new(Handle {
            shared: Arc::clone(self),
            name,
            file,
            bad_sectors: BadSectors::default(),
        })
    }

    fn renamed(&self, from: &Path, to: &Path) {
        for name in self.names.lock().iter().filter_map(Weak::upgrade) {
            let mut name = name.lock();
            if *name == from {
                to.clone_into(&mut name);
            }
        }
    }
}

#[derive(Debug)]
struct Handle {
    shared: Arc<Shared>,
    name: Arc<Mutex<PathBuf>>,
    file: Box<dyn DiskFile>,
    bad_sectors: BadSectors,
}

impl DiskFile for Handle {
    fn len(&self) -> io::Result<u64> {
        self.file.len()
    }

    fn read(&self, offset: u64, out: &mut [u8]) -> io::Result<()> {
        self.bad_sectors.read(self.file.as_ref(), offset, out)
    }

    fn set_len(&self, len: u64) -> io::Result<()> {
        self.file.set_len(len)
    }

    fn sync_data(&self) -> io::Result<()> {
        let synced = self.file.sync_data();
        if synced.is_ok() {
            return synced;
        }
        let name = self.name.lock().clone();
        self.shared.watch(&name, synced)
    }

    fn write(&self, offset: u64, data: &[u8]) -> io::Result<()> {
        self.file.write(offset, data)
    }

    fn close(&self) -> io::Result<()> {
        self.file.close()
    }
}

/// [`Disk::write_atomically`] uses the methods below, so its syncs are watched too.
impl Disk for GuardedDisk {
    fn create(&self, path: &Path) -> io::Result<Box<dyn DiskFile>> {
        let file = self.shared.inner.create(path)?;
        Ok(self.shared.handle(path, file))
    }

    fn open(&self, path: &Path) -> io::Result<Box<dyn DiskFile>> {
        let file = self.shared.inner.open(path)?;
        Ok(self.shared.handle(path, file))
    }

    fn read(&self, path: &Path) -> io::Result<Vec<u8>> {
        self.shared.inner.read(path)
    }

    fn check(&self, path: &Path) -> io::Result<()> {
        self.shared.inner.check(path)
    }

    fn map(&self, path: &Path) -> io::Result<MappedFile> {
        self.shared.inner.map(path)
    }

    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        self.shared.inner.rename(from, to)?;
        self.shared.renamed(from, to);
        Ok(())
    }

    fn remove(&self, path: &Path) -> io::Result<()> {
        self.shared.inner.remove(path)
    }

    fn remove_dir_all(&self, path: &Path) -> io::Result<()> {
        self.shared.inner.remove_dir_all(path)
    }

    fn create_dir_all(&self, path: &Path) -> io::Result<()> {
        self.shared.inner.create_dir_all(path)
    }

    fn list(&self, dir: &Path) -> io::Result<Vec<PathBuf>> {
        self.shared.inner.list(dir)
    }

    fn sync_dir(&self, dir: &Path) -> io::Result<()> {
        self.shared.watch(dir, self.shared.inner.sync_dir(dir))
    }

    fn allocated(&self, path: &Path) -> io::Result<u64> {
        self.shared.inner.allocated(path)
    }

    fn space(&self, path: &Path) -> io::Result<Space> {
        self.shared.inner.space(path)
    }

    fn max_open_files(&self) -> u64 {
        self.shared.inner.max_open_files()
    }
}

#[cfg(test)]
#[path = "guarded_test.rs"]
mod tests;
