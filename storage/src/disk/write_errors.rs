//! The numbers of failed writes by store, in a file that outlives the process.
//!
//! Some failures stop the node before anyone can read its metrics. So the totals continue over restarts: a counter that
//! began at 1 again after each such failure would show only the first one.
//!
//! The file gets its size at the start and is overwritten in place, so that works on a full disk. It is never synced,
//! because a broken disk may not answer: the next process reads it from the cache. A file that cannot be read or written
//! never stops a node, which then counts in memory.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use parking_lot::Mutex;
use xxhash_rust::xxh3::xxh3_64;

use super::Disk;

/// The name of the file in the data directory. `docs/internals/formats.md` describes its bytes.
const FILE: &str = "write-errors";
const VERSION: u8 = 1;

/// A part of the data directory. The order is that of the file: never change it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Store {
    /// The journal.
    Journal,
    /// The blocks.
    Blocks,
    /// The search index.
    Index,
    /// The value index.
    Values,
    /// The replicated settings.
    Raft,
    /// All other files, such as the node's identity.
    Other,
}

impl Store {
    /// All stores.
    pub const ALL: [Self; 6] = [
        Self::Journal,
        Self::Blocks,
        Self::Index,
        Self::Values,
        Self::Raft,
        Self::Other,
    ];

    /// Its name, which for all but [`Self::Other`] is that of its folder.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Self::Journal => "journal",
            Self::Blocks => "blocks",
            Self::Index => "index",
            Self::Values => "values",
            Self::Raft => "raft",
            Self::Other => "other",
        }
    }

    pub(super) fn of(data_dir: &Path, path: &Path) -> Self {
        let inside = path.strip_prefix(data_dir).unwrap_or(path);
        let mut stores = Self::ALL.into_iter();
        let found = stores.find(|store| inside.starts_with(store.name()));
        found.unwrap_or(Self::Other)
    }
}

/// Receives the total of a store's failed writes.
pub type ReportErrors = Box<dyn Fn(Store, u64) + Send + Sync>;

type Totals = [u64; Store::ALL.len()];

pub(super) struct WriteErrors {
    disk: Arc<dyn Disk>,
    path: PathBuf,
    totals: Mutex<Totals>,
    report: ReportErrors,
}

impl std::fmt::Debug for WriteErrors {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("WriteErrors")
            .field("path", &self.path)
            .finish_non_exhaustive()
    }
}

impl WriteErrors {
    /// Reads the totals or creates their file, and reports them.
    pub(super) fn open(disk: Arc<dyn Disk>, data_dir: &Path, report: ReportErrors) -> Self {
        let path = data_dir.join(FILE);
        let stored = disk.read(&path).ok().and_then(|bytes| decode(&bytes));
        let totals = stored.unwrap_or_default();
        if stored.is_none() {
            let file = disk.create_dir_all(data_dir);
            let file = file.and_then(|()| disk.create(&path));
            if let Err(error) = file.and_then(|file| file.write(0, &encode(&totals))) {
                tracing::warn!(path = %path.display(), %error, "counts of write errors will not survive a restart");
            }
        }
        for (store, total) in Store::ALL.into_iter().zip(totals) {
            report(store, total);
        }
        Self {
            disk,
            path,
            totals: Mutex::new(totals),
            report,
        }
    }

    /// Counts a failure.
    pub(super) fn count(&self, store: Store) {
        let mut totals = self.totals.lock();
        let total = &mut totals[store as usize];
        *total = total.saturating_add(1);
        (self.report)(store, *total);
        if let Err(error) = self.save(&totals) {
            // The caller logs the failure that matters.
            tracing::debug!(%error, "the count of write errors is in memory only");
        }
    }

    /// The file is not kept open: an open file is locked, and the start after a failed sync may rewrite all files.
    fn save(&self, totals: &Totals) -> io::Result<()> {
        self.disk.open(&self.path)?.write(0, &encode(totals))
    }
}

fn encode(totals: &Totals) -> Vec<u8> {
    let mut bytes = vec![VERSION];
    bytes.extend(totals.iter().flat_map(|total| total.to_le_bytes()));
    bytes.extend(xxh3_64(&bytes).to_le_bytes());
    bytes
}

fn decode(bytes: &[u8]) -> Option<Totals> {
    let (numbers, _) = bytes.get(1..)?.as_chunks::<8>();
    let totals = numbers.first_chunk()?.map(u64::from_le_bytes);
    (encode(&totals) == bytes).then_some(totals)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn the_format_stays_as_it_is() {
        let mut stored = vec![1];
        for total in [7, 0, 0, 0, 1, 0] {
            stored.extend([total, 0, 0, 0, 0, 0, 0, 0]);
        }
        stored.extend(xxh3_64(&stored).to_le_bytes());
        let totals = decode(&stored).unwrap();
        let total = |store: Store| totals[store as usize];
        assert_eq!((total(Store::Journal), total(Store::Raft)), (7, 1));
    }

    proptest! {
        #[test]
        fn only_whole_files_are_read(totals: Totals, length in 0..57_usize) {
            let bytes = encode(&totals);
            prop_assert_eq!(decode(&bytes), Some(totals));
            prop_assert_eq!(decode(&bytes[..length]), None);
        }
    }
}
