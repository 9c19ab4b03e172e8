//! Runs in memory and in files.

use std::io::{self, BufWriter, ErrorKind, Write};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use parking_lot::Mutex;
use spandrel_model::ids::Bucket;

use super::lookup::Lookup;
use super::run::{Description, OpenRun, RunError};
use crate::byte_cache::ByteCache;
use crate::disk::{Disk, DiskFile, is_unreadable};

/// Extension of a run's file.
pub(super) const RUN: &str = "run";

/// Bytes that are written to a file at a time.
const WRITE_BYTES: usize = 1 << 20;

/// A run that can be looked up.
#[derive(Debug)]
pub(super) struct Run {
    pub(super) description: Description,
    bytes: RunBytes,
}

#[derive(Debug)]
enum RunBytes {
    Memory(Vec<u8>),
    File(RunFile),
}

/// The file of a run.
#[derive(Debug)]
struct RunFile {
    files: Arc<RunFiles>,
    number: u64,
    path: PathBuf,
    bytes: u64,
    /// False until a new run belongs to the index, and when another one has replaced it. The file is then removed when
    /// its last reader has ended.
    is_kept: AtomicBool,
}

impl Drop for RunFile {
    fn drop(&mut self) {
        if self.is_kept.load(Ordering::Relaxed) {
            return;
        }
        self.files
            .open
            .lock()
            .retain(|number| *number != self.number);
        if let Err(error) = self.files.disk.remove(&self.path) {
            // The next start removes it.
            tracing::warn!(path = %self.path.display(), %error, "old file of the value index not removed");
        }
    }
}

/// The files of all runs. The recently used ones stay open, because opening a file takes as long as a lookup.
#[derive(Debug)]
pub(super) struct RunFiles {
    pub(super) disk: Arc<dyn Disk>,
    dir: PathBuf,
    /// By the number of the run; each has the size 1.
    open: Mutex<ByteCache<u64, Arc<dyn DiskFile>>>,
}

impl RunFiles {
    pub(super) fn new(disk: Arc<dyn Disk>, dir: PathBuf, max_open: usize) -> Self {
        Self {
            disk,
            dir,
            open: Mutex::new(ByteCache::new(max_open)),
        }
    }

    fn file(&self, number: u64, path: &Path) -> io::Result<Arc<dyn DiskFile>> {
        if let Some(file) = self.open.lock().get(number) {
            return Ok(file);
        }
        let file: Arc<dyn DiskFile> = Arc::from(self.disk.open(path)?);
        self.open.lock().insert(number, Arc::clone(&file), 1);
        Ok(file)
    }

    /// Opens the run in a file that was found at the start.
    pub(super) fn read(self: &Arc<Self>, path: PathBuf) -> Result<Run, RunError> {
        let file: Arc<dyn DiskFile> = Arc::from(self.disk.open(&path)?);
        let bytes = file.len()?;
        let description = Description::read(&OpenRun::File(file))?;
        Ok(self.run(description, path, bytes, true))
    }

    /// Writes a run to a new file, so that a crash leaves either the whole file or none.
    pub(super) fn write(
        self: &Arc<Self>,
        (bucket, number): (Bucket, u64),
        write: impl FnOnce(BufWriter<Appender>) -> Result<(BufWriter<Appender>, Description), RunError>,
    ) -> Result<Run, RunError> {
        let path = self
            .dir
            .join(format!("{:010}-{number:016}.{RUN}", bucket.0));
        let temporary = path.with_extension("tmp");
        let written = self.write_new(&temporary, write).and_then(|written| {
            self.disk.rename(&temporary, &path)?;
            self.disk.sync_dir(&self.dir)?;
            Ok(written)
        });
        let (description, bytes) = written.inspect_err(|_| drop(self.disk.remove(&temporary)))?;
        Ok(self.run(description, path, bytes, false))
    }

    /// Returns the description and the size of the file.
    fn write_new(
        &self,
        path: &Path,
        write: impl FnOnce(BufWriter<Appender>) -> Result<(BufWriter<Appender>, Description), RunError>,
    ) -> Result<(Description, u64), RunError> {
        let file = self.disk.create(path)?;
        let out = BufWriter::with_capacity(WRITE_BYTES, Appender { file, at: 0 });
        let (mut out, description) = write(out)?;
        out.flush()?;
        out.get_ref().file.sync_data()?;
        Ok((description, out.get_ref().at))
    }

    fn run(
        self: &Arc<Self>,
        description: Description,
        path: PathBuf,
        bytes: u64,
        is_kept: bool,
    ) -> Run {
        Run {
            bytes: RunBytes::File(RunFile {
                files: Arc::clone(self),
                number: description.number,
                path,
                bytes,
                is_kept: AtomicBool::new(is_kept),
            }),
            description,
        }
    }
}

impl Run {
    pub(super) fn in_memory(bytes: Vec<u8>, description: Description) -> Self {
        Self {
            description,
            bytes: RunBytes::Memory(bytes),
        }
    }

    pub(super) fn open(&self) -> io::Result<OpenRun<'_>> {
        Ok(match &self.bytes {
            RunBytes::Memory(bytes) => OpenRun::Memory(bytes),
            RunBytes::File(file) => OpenRun::File(file.files.file(file.number, &file.path)?),
        })
    }

    pub(super) fn is_in_file(&self) -> bool {
        self.file_bytes() > 0
    }

    /// Its size in bytes.
    pub(super) fn bytes(&self) -> u64 {
        match &self.bytes {
            RunBytes::Memory(bytes) => bytes.len() as u64,
            RunBytes::File(file) => file.bytes,
        }
    }

    /// The size of its file in bytes; 0 when it is in memory.
    pub(super) fn file_bytes(&self) -> u64 {
        match &self.bytes {
            RunBytes::Memory(_) => 0,
            RunBytes::File(file) => file.bytes,
        }
    }

    /// Keeps its file, or removes it as soon as nobody reads it.
    pub(super) fn keep(&self, keep: bool) {
        if let RunBytes::File(file) = &self.bytes {
            file.is_kept.store(keep, Ordering::Relaxed);
        }
    }

    /// The pages that have each of the attributes or may have left it out, and those that could not be read.
    pub(super) fn find(&self, lookup: &Lookup) -> Result<Vec<u64>, RunError> {
        self.open()?.pages(&self.description, lookup)
    }
}

/// Writes a file from its beginning to its end.
#[derive(Debug)]
pub(super) struct Appender {
    file: Box<dyn DiskFile>,
    at: u64,
}

impl Write for Appender {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.file.write(self.at, bytes)?;
        self.at += bytes.len() as u64;
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

impl RunError {
    /// True when the bytes are damaged or missing, so that a retry cannot succeed.
    pub(super) fn is_damage(&self) -> bool {
        match self {
            Self::Damaged(_) => true,
            Self::Io(error) => {
                let missing =
                    matches!(error.kind(), ErrorKind::NotFound | ErrorKind::UnexpectedEof);
                missing || is_unreadable(error)
            }
        }
    }
}
