//! A disk that counts the writes and syncs that fail.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use super::write_errors::{ReportErrors, Store, WriteErrors};
use super::{Disk, DiskFile, MappedFile, Space};

/// Wraps another disk, and counts each failed change of a file or directory for its [`Store`]. The count is in a file
/// before the caller sees the error, so it is complete even if the caller then stops the process.
#[derive(Debug)]
pub struct CountedDisk {
    inner: Arc<dyn Disk>,
    data_dir: PathBuf,
    errors: Arc<WriteErrors>,
}

impl CountedDisk {
    /// Wraps `inner`. It calls `report` with the total of each store now, and again whenever a total rises. The totals
    /// include those of earlier processes in the directory.
    #[must_use]
    pub fn open(inner: Arc<dyn Disk>, data_dir: &Path, report: ReportErrors) -> Self {
        Self {
            errors: Arc::new(WriteErrors::open(Arc::clone(&inner), data_dir, report)),
            data_dir: data_dir.to_owned(),
            inner,
        }
    }

    fn counted<T>(&self, path: &Path, result: io::Result<T>) -> io::Result<T> {
        result.inspect_err(|_| self.errors.count(Store::of(&self.data_dir, path)))
    }

    fn handle(&self, path: &Path, file: Box<dyn DiskFile>) -> Box<dyn DiskFile> {
        Box::new(CountedFile {
            file,
            store: Store::of(&self.data_dir, path),
            errors: Arc::clone(&self.errors),
        })
    }
}

/// [`Disk::write_atomically`] uses the methods below, so its errors are counted too.
impl Disk for CountedDisk {
    fn create(&self, path: &Path) -> io::Result<Box<dyn DiskFile>> {
        let file = self.counted(path, self.inner.create(path))?;
        Ok(self.handle(path, file))
    }

    fn open(&self, path: &Path) -> io::Result<Box<dyn DiskFile>> {
        Ok(self.handle(path, self.inner.open(path)?))
    }

    fn read(&self, path: &Path) -> io::Result<Vec<u8>> {
        self.inner.read(path)
    }

    fn check(&self, path: &Path) -> io::Result<()> {
        self.inner.check(path)
    }

    fn map(&self, path: &Path) -> io::Result<MappedFile> {
        self.inner.map(path)
    }

    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        self.counted(to, self.inner.rename(from, to))
    }

    fn remove(&self, path: &Path) -> io::Result<()> {
        self.counted(path, self.inner.remove(path))
    }

    fn remove_dir_all(&self, path: &Path) -> io::Result<()> {
        self.counted(path, self.inner.remove_dir_all(path))
    }

    fn create_dir_all(&self, path: &Path) -> io::Result<()> {
        self.counted(path, self.inner.create_dir_all(path))
    }

    fn list(&self, dir: &Path) -> io::Result<Vec<PathBuf>> {
        self.inner.list(dir)
    }

    fn sync_dir(&self, dir: &Path) -> io::Result<()> {
        self.counted(dir, self.inner.sync_dir(dir))
    }

    fn allocated(&self, path: &Path) -> io::Result<u64> {
        self.inner.allocated(path)
    }

    fn space(&self, path: &Path) -> io::Result<Space> {
        self.inner.space(path)
    }

    fn max_open_files(&self) -> u64 {
        self.inner.max_open_files()
    }
}

#[derive(Debug)]
struct CountedFile {
    file: Box<dyn DiskFile>,
    store: Store,
    errors: Arc<WriteErrors>,
}

impl CountedFile {
    fn counted(&self, result: io::Result<()>) -> io::Result<()> {
        result.inspect_err(|_| self.errors.count(self.store))
    }
}

impl DiskFile for CountedFile {
    fn len(&self) -> io::Result<u64> {
        self.file.len()
    }

    fn read(&self, offset: u64, out: &mut [u8]) -> io::Result<()> {
        self.file.read(offset, out)
    }

    fn set_len(&self, len: u64) -> io::Result<()> {
        self.counted(self.file.set_len(len))
    }

    fn sync_data(&self) -> io::Result<()> {
        self.counted(self.file.sync_data())
    }

    fn write(&self, offset: u64, data: &[u8]) -> io::Result<()> {
        self.counted(self.file.write(offset, data))
    }

    fn close(&self) -> io::Result<()> {
        self.file.close()
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use parking_lot::Mutex;

    use super::*;
    use crate::disk::{GuardedDisk, SimulatedDisk};

    type Totals = Arc<Mutex<BTreeMap<&'static str, u64>>>;

    fn path(name: &str) -> PathBuf {
        Path::new("/data").join(name)
    }

    /// Starts a process on the disk, and returns the totals that it reports.
    fn start(disk: &SimulatedDisk) -> (CountedDisk, Totals) {
        let totals = Totals::default();
        let reported = Arc::clone(&totals);
        let report = Box::new(move |store: Store, total| {
            reported.lock().insert(store.name(), total);
        });
        let counted = CountedDisk::open(Arc::new(disk.clone()), Path::new("/data"), report);
        for dir in ["journal", "blocks"] {
            counted.create_dir_all(&path(dir)).unwrap();
        }
        (counted, totals)
    }

    fn above_zero(totals: &Totals) -> Vec<(&'static str, u64)> {
        let totals = totals.lock().clone();
        assert_eq!(totals.len(), Store::ALL.len(), "each store starts at 0");
        totals.into_iter().filter(|(_, total)| *total > 0).collect()
    }

    #[test]
    fn a_sync_that_stops_the_process_is_counted_once_after_each_restart() {
        let disk = SimulatedDisk::new(1);
        for failures in 1..=2 {
            let (counted, _) = start(&disk);
            // The process ends in the callback, so a later one finds only what was on the disk by then.
            let (same, next) = (disk.clone(), Arc::new(Mutex::new(Vec::new())));
            let found = Arc::clone(&next);
            let stop = Box::new(move |_: &str| *found.lock() = above_zero(&start(&same).1));
            let guarded = GuardedDisk::open(Arc::new(counted), Path::new("/data"), stop).unwrap();
            let file = guarded.create(&path("journal/slice")).unwrap();
            disk.fail_sync(1);
            assert!(file.sync_data().is_err());

            assert_eq!(*next.lock(), [("journal", failures)]);
            assert_eq!(above_zero(&start(&disk).1), [("journal", failures)]);
        }
    }

    #[test]
    fn a_full_disk_keeps_its_counts() {
        let disk = SimulatedDisk::new(1);
        let (counted, totals) = start(&disk);
        let files = ["blocks/1.block", "identity.json"];
        let files = files.map(|name| counted.create(&path(name)).unwrap());
        disk.set_capacity(disk.used_bytes());
        for file in files {
            assert!(file.write(0, &[1; 30_000]).is_err());
        }
        assert!(counted.open(&path("journal/absent")).is_err());
        let expected = [("blocks", 1), ("other", 1)];
        assert_eq!(above_zero(&totals), expected);
        assert_eq!(above_zero(&start(&disk).1), expected);
    }

    #[test]
    fn a_damaged_file_counts_from_zero() {
        let disk = SimulatedDisk::new(1);
        let (counted, _) = start(&disk);
        disk.fail_sync(1);
        assert!(counted.sync_dir(&path("blocks")).is_err());
        assert!(disk.flip(&path("write-errors"), 3, 1));
        assert_eq!(above_zero(&start(&disk).1), []);
    }
}
