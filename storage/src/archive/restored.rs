//! Copies of a store's objects on the disk of a node, for archives that were restored.

use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use bytes::Bytes;
use parking_lot::RwLock;

use super::names::{bucket_and_hash, file_name};
use super::request::Request;
use crate::disk::Disk;

/// The objects in a directory, under the last components of their names. Calls that may use the disk block.
#[derive(Debug)]
pub struct RestoredObjects {
    disk: Arc<dyn Disk>,
    dir: PathBuf,
    /// The size of each file.
    files: RwLock<BTreeMap<String, u64>>,
}

impl RestoredObjects {
    /// Objects in a directory that need not exist. It knows of none before [`Self::open`].
    #[must_use]
    pub fn new(disk: Arc<dyn Disk>, dir: &Path) -> Self {
        Self {
            disk,
            dir: dir.to_owned(),
            files: RwLock::default(),
        }
    }

    /// Lists the objects, and removes files whose creation a crash interrupted.
    ///
    /// # Errors
    /// When the directory cannot be read.
    pub fn open(&self) -> io::Result<()> {
        for path in self.disk.list(&self.dir)? {
            let name = path.file_name().and_then(|name| name.to_str());
            match name.filter(|name| bucket_and_hash(name).is_some() && !name.ends_with(".tmp")) {
                Some(name) => {
                    let bytes = self.disk.open(&path)?.len()?;
                    self.files.write().insert(name.to_owned(), bytes);
                }
                None => self.disk.remove(&path)?,
            }
        }
        Ok(())
    }

    /// Whether there is a copy of an object.
    #[must_use]
    pub fn contains(&self, object: &str) -> bool {
        self.files.read().contains_key(file_name(object))
    }

    /// The size of all copies in bytes.
    #[must_use]
    pub fn bytes(&self) -> u64 {
        self.files.read().values().sum()
    }

    /// Stores the verified content of an object durably.
    ///
    /// # Errors
    /// When it cannot be written.
    pub fn add(&self, object: &str, bytes: &[u8]) -> io::Result<()> {
        let name = file_name(object);
        self.disk.create_dir_all(&self.dir)?;
        self.disk.write_atomically(&self.dir.join(name), bytes)?;
        self.files
            .write()
            .insert(name.to_owned(), bytes.len() as u64);
        Ok(())
    }

    /// The verified pieces of a request. `None` without an intact copy; a damaged one is forgotten, so that it is
    /// restored again.
    #[must_use]
    pub fn read(&self, request: &Request) -> Option<Vec<Bytes>> {
        let name = file_name(&request.object);
        let read = || {
            let mut bytes = vec![0; usize::try_from(request.bytes()).ok()?];
            let file = self.disk.open(&self.dir.join(name)).ok()?;
            file.read(request.range.start, &mut bytes).ok()?;
            request.split(bytes.into())
        };
        let pieces = self.contains(name).then(read)?;
        if pieces.is_none() {
            tracing::warn!(
                name,
                "a restored object cannot be read, so the store is asked"
            );
            self.files.write().remove(name);
        }
        pieces
    }

    /// Removes the copies whose file names `keep` rejects.
    ///
    /// # Errors
    /// When a file cannot be removed; another call continues.
    pub fn retain(&self, keep: &dyn Fn(&str) -> bool) -> io::Result<()> {
        let names: Vec<String> = self.files.read().keys().cloned().collect();
        for name in names.iter().filter(|name| !keep(name)) {
            self.disk.remove(&self.dir.join(name))?;
            self.files.write().remove(name);
        }
        Ok(())
    }
}
