//! The file system of the machine.

use std::fs::{self, File, OpenOptions};
use std::io;
use std::os::unix::fs::{FileExt, MetadataExt};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use tantivy::directory::error::OpenReadError;
use tantivy::directory::{Directory, MmapDirectory};

use super::{Disk, DiskFile, MappedFile, Space, parent};

/// Unit of `st_blocks` in bytes, fixed by POSIX.
const STAT_BLOCK_BYTES: u64 = 512;

/// A file system takes up to a second to free a gigabyte, and does so in the call that gives up the last name or handle of a
/// file. Callers hold locks that ingest and queries need, so files from this size on are closed by a thread of their own.
const LARGE_FILE_BYTES: u64 = 64 << 20;

/// The machine's own file system.
#[derive(Debug, Clone, Copy, Default)]
pub struct RealDisk;

/// An open file that is closed without waiting; see [`LARGE_FILE_BYTES`]. It has a file until it is dropped.
#[derive(Debug)]
struct RealFile(Option<File>);

impl RealFile {
    fn file(&self) -> io::Result<&File> {
        self.0.as_ref().ok_or(io::ErrorKind::NotFound.into())
    }
}

impl DiskFile for RealFile {
    fn len(&self) -> io::Result<u64> {
        Ok(self.file()?.metadata()?.len())
    }

    fn read(&self, offset: u64, out: &mut [u8]) -> io::Result<()> {
        self.file()?.read_exact_at(out, offset)
    }

    fn set_len(&self, len: u64) -> io::Result<()> {
        self.file()?.set_len(len)
    }

    fn sync_data(&self) -> io::Result<()> {
        self.file()?.sync_data()
    }

    fn write(&self, offset: u64, data: &[u8]) -> io::Result<()> {
        self.file()?.write_all_at(data, offset)
    }
}

impl Drop for RealFile {
    fn drop(&mut self) {
        if self.len().is_ok_and(|bytes| bytes >= LARGE_FILE_BYTES) {
            let file = self.0.take();
            // Without a thread the file is closed here.
            let _ = std::thread::Builder::new().spawn(move || drop(file));
        }
    }
}

fn default_if_missing<T: Default>(result: io::Result<T>) -> io::Result<T> {
    match result {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(T::default()),
        other => other,
    }
}

impl Disk for RealDisk {
    fn create(&self, path: &Path) -> io::Result<Box<dyn DiskFile>> {
        let file = OpenOptions::new()
            .read(true)
            .write(true)
            .create(true)
            .truncate(true)
            .open(path)?;
        Ok(Box::new(RealFile(Some(file))))
    }

    fn open(&self, path: &Path) -> io::Result<Box<dyn DiskFile>> {
        let file = OpenOptions::new().read(true).write(true).open(path)?;
        Ok(Box::new(RealFile(Some(file))))
    }

    fn read(&self, path: &Path) -> io::Result<Vec<u8>> {
        fs::read(path)
    }

    fn map(&self, path: &Path) -> io::Result<MappedFile> {
        // tantivy's directory maps files through a safe interface, so this crate needs no unsafe code.
        let name = path.file_name().ok_or(io::ErrorKind::InvalidInput)?;
        let directory = MmapDirectory::open(parent(path)).map_err(io::Error::other)?;
        let file = directory
            .open_read(Path::new(name))
            .map_err(|error| match error {
                OpenReadError::FileDoesNotExist(_) => io::ErrorKind::NotFound.into(),
                other => io::Error::other(other),
            })?;
        Ok(Arc::new(file.read_bytes()?))
    }

    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        fs::rename(from, to)
    }

    fn remove(&self, path: &Path) -> io::Result<()> {
        // The handle outlives the name, so it is the one that frees the room.
        let is_large = fs::metadata(path).is_ok_and(|data| data.len() >= LARGE_FILE_BYTES);
        let _handle = is_large.then(|| File::open(path).map(|file| RealFile(Some(file))));
        default_if_missing(fs::remove_file(path))
    }

    fn remove_dir_all(&self, path: &Path) -> io::Result<()> {
        default_if_missing(fs::remove_dir_all(path))
    }

    fn create_dir_all(&self, path: &Path) -> io::Result<()> {
        fs::create_dir_all(path)
    }

    fn list(&self, dir: &Path) -> io::Result<Vec<PathBuf>> {
        let entries = match fs::read_dir(dir) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(Vec::new()),
            other => other?,
        };
        let mut paths = entries
            .map(|entry| Ok(entry?.path()))
            .collect::<io::Result<Vec<_>>>()?;
        paths.sort();
        Ok(paths)
    }

    fn sync_dir(&self, dir: &Path) -> io::Result<()> {
        File::open(dir)?.sync_all()
    }

    fn allocated(&self, path: &Path) -> io::Result<u64> {
        default_if_missing(fs::metadata(path).map(|data| data.blocks() * STAT_BLOCK_BYTES))
    }

    fn max_open_files(&self) -> u64 {
        rlimit::Resource::NOFILE.get_soft().unwrap_or(u64::MAX)
    }

    fn space(&self, path: &Path) -> io::Result<Space> {
        let stat = rustix::fs::statvfs(path)?;
        Ok(Space {
            free: stat.f_bavail * stat.f_frsize,
            total: stat.f_blocks * stat.f_frsize,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_large_file_can_be_opened_again_and_removed_while_it_is_closed() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("large");
        RealDisk
            .create(&path)
            .unwrap()
            .write(LARGE_FILE_BYTES, b"end")
            .unwrap();
        let reader = RealDisk.open(&path).unwrap();
        RealDisk.remove(&path).unwrap();
        assert_eq!(RealDisk.list(dir.path()).unwrap(), [] as [PathBuf; 0]);

        let mut end = [0; 3];
        reader.read(LARGE_FILE_BYTES, &mut end).unwrap();
        assert_eq!(&end, b"end");
    }
}
