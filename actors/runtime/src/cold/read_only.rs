//! The store of a rehearsal, which belongs to another cluster. No request that changes it gets through.

use std::io::{self, ErrorKind};
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use async_trait::async_trait;
use bytes::Bytes;
use spandrel_storage::archive::names;
use spandrel_storage::disk::Disk;

use crate::env::Env;
use crate::env::cold_store::{ColdStore, ListedObject, StoreError};

/// Keeps the node's own manifests in a directory, and refuses all other changes. Lists show only the store.
pub(super) struct ReadOnlyStore {
    pub(super) store: Arc<dyn ColdStore>,
    pub(super) env: Env,
    pub(super) dir: PathBuf,
}

impl ReadOnlyStore {
    /// Runs work on the file of a manifest; `None` if there is no such file.
    async fn on_disk<T: Send + 'static>(
        &self,
        name: &str,
        work: impl FnOnce(&dyn Disk, &Path) -> io::Result<T> + Send + 'static,
    ) -> Result<Option<T>, StoreError> {
        if names::bucket_of_manifest(name).is_none() {
            return Err(StoreError::Failed(format!(
                "the cluster was started with --read-only, so it does not change `{name}`"
            )));
        }
        let (disk, path) = (
            Arc::clone(&self.env.disk),
            self.dir.join(names::file_name(name)),
        );
        match self.env.block(move || work(disk.as_ref(), &path)).await {
            Ok(value) => Ok(Some(value)),
            Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
            Err(error) => Err(StoreError::Failed(format!(
                "a manifest in {} cannot be used: {error}",
                self.dir.display()
            ))),
        }
    }
}

#[async_trait]
impl ColdStore for ReadOnlyStore {
    async fn put(&self, name: &str, bytes: Bytes) -> Result<(), StoreError> {
        let dir = self.dir.clone();
        let write = move |disk: &dyn Disk, path: &Path| {
            disk.create_dir_all(&dir)?;
            for parent in dir.ancestors().skip(1).take(2) {
                disk.sync_dir(parent)?;
            }
            disk.write_atomically(path, &bytes)
        };
        let written = self.on_disk(name, write).await?;
        written.ok_or_else(|| StoreError::NotFound(name.to_owned()))
    }

    async fn get(&self, name: &str, most_bytes: u64) -> Result<Bytes, StoreError> {
        if names::bucket_of_manifest(name).is_some()
            && let Some(bytes) = self.on_disk(name, |disk, path| disk.read(path)).await?
        {
            return Ok(bytes.into());
        }
        self.store.get(name, most_bytes).await
    }

    async fn get_range(&self, name: &str, range: Range<u64>) -> Result<Bytes, StoreError> {
        self.store.get_range(name, range).await
    }

    async fn list(&self, folder: &str) -> Result<Vec<ListedObject>, StoreError> {
        self.store.list(folder).await
    }

    async fn folders(&self, folder: &str) -> Result<Vec<String>, StoreError> {
        self.store.folders(folder).await
    }

    async fn delete(&self, name: &str) -> Result<(), StoreError> {
        let removed = self.on_disk(name, |disk, path| disk.remove(path));
        removed.await.map(drop)
    }
}
