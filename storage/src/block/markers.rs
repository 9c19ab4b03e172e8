//! Empty files that say which blocks a node should have, so that a deleted block is not taken for an hour without
//! traces. They lie beside the directory of blocks, which may be deleted as a whole, and need no room on a full disk.
//!
//! Invariant: a block gets its marker before its first page, and loses it before its file is removed.

use std::collections::BTreeSet;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use spandrel_model::ids::Bucket;

use crate::disk::Disk;

/// The meaning of a marker.
#[derive(Debug, Clone, Copy)]
pub(super) enum Marker {
    /// The bucket has a block.
    Held,
    /// Its block was begun after an earlier one was lost, or is an older copy.
    Partial,
}

impl Marker {
    fn suffix(self) -> &'static str {
        match self {
            Self::Held => ".held",
            Self::Partial => ".partial",
        }
    }
}

#[derive(Debug)]
pub(super) struct Markers {
    disk: Arc<dyn Disk>,
    dir: PathBuf,
}

impl Markers {
    pub(super) fn beside(disk: Arc<dyn Disk>, blocks: &Path) -> Self {
        let dir = blocks.with_extension("markers");
        Self { disk, dir }
    }

    pub(super) fn path(&self, bucket: Bucket, marker: Marker) -> PathBuf {
        self.dir.join(format!("{}{}", bucket.0, marker.suffix()))
    }

    /// The buckets with this marker.
    pub(super) fn list(&self, marker: Marker) -> io::Result<BTreeSet<Bucket>> {
        let bucket = |path: &PathBuf| {
            let number = path.file_name()?.to_str()?.strip_suffix(marker.suffix())?;
            number.parse().ok().map(Bucket)
        };
        Ok(self
            .disk
            .list(&self.dir)?
            .iter()
            .filter_map(bucket)
            .collect())
    }

    pub(super) fn set(&self, bucket: Bucket, marker: Marker) -> io::Result<()> {
        self.disk.create_dir_all(&self.dir)?;
        self.disk.create(&self.path(bucket, marker))?;
        self.disk.sync_dir(&self.dir)
    }

    pub(super) fn clear(&self, bucket: Bucket, marker: Marker) -> io::Result<()> {
        if !self.list(marker)?.contains(&bucket) {
            return Ok(());
        }
        self.disk.remove(&self.path(bucket, marker))?;
        self.disk.sync_dir(&self.dir)
    }
}
