//! A directory as a store. Every call looks for it anew, because it may be mounted and unmounted while the node runs.

use std::fs::{self, DirEntry, File};
use std::io;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use object_store::ObjectStore;
use object_store::local::LocalFileSystem;
use object_store::memory::InMemory;
use spandrel_runtime::StoreError;

use super::error::of_directory;

/// The age at which a partial file counts as left by a crash. A running write changes its file far more often.
const ABANDONED_AFTER: Duration = Duration::from_secs(60);

pub(super) struct Directory {
    path: Arc<Path>,
    /// It lies in the data directory, and the first write creates it. Any other may be a missing mount.
    is_own: bool,
}

impl Directory {
    pub(super) fn own(path: &Path) -> Self {
        let (path, is_own) = (path.into(), true);
        Self { path, is_own }
    }

    pub(super) fn given(path: &Path) -> Self {
        let (path, is_own) = (path.into(), false);
        Self { path, is_own }
    }

    pub(super) fn path(&self) -> &Path {
        &self.path
    }

    /// Runs work on another thread, since a network file system can hang.
    async fn blocking<T: Send + 'static>(
        &self,
        work: impl FnOnce(&Path) -> io::Result<T> + Send + 'static,
    ) -> Result<T, StoreError> {
        let path = Arc::clone(&self.path);
        let done = tokio::task::spawn_blocking(move || work(&path)).await;
        let done = done.unwrap_or_else(|error| Err(io::Error::other(error)));
        done.map_err(|error| StoreError::Failed(of_directory(&self.path, &error)))
    }

    pub(super) async fn objects(&self) -> Result<Arc<dyn ObjectStore>, StoreError> {
        let files = self.blocking(|path| {
            let open = || LocalFileSystem::new_with_prefix(path).map_err(io::Error::other);
            path.try_exists()?.then(open).transpose()
        });
        match files.await? {
            Some(files) => Ok(Arc::new(files.with_fsync(true))),
            // It is empty until the first write. Should it vanish during a write, reading back fails.
            None if self.is_own => Ok(Arc::new(InMemory::new())),
            None => Err(StoreError::Failed(format!(
                "the store's directory {} does not exist: create or mount it",
                self.path.display()
            ))),
        }
    }

    pub(super) async fn prepare_write(&self) -> Result<(), StoreError> {
        if self.is_own {
            self.blocking(|path| create_durably(&std::path::absolute(path)?))
                .await?;
        }
        Ok(())
    }

    /// Removes the folders above a deleted object that have no object left.
    pub(super) async fn remove_empty_folders(&self, deleted: &str) -> Result<(), StoreError> {
        let deleted = Path::new(deleted).to_owned();
        self.blocking(move |root| {
            let folders = deleted.ancestors().skip(1);
            for folder in folders.filter(|folder| !folder.as_os_str().is_empty()) {
                // An error means that the folder is still in use, or that another node has removed it.
                if remove_if_unused(&root.join(folder)).is_err() {
                    break;
                }
            }
            Ok(())
        })
        .await
    }
}

fn create_durably(path: &Path) -> io::Result<()> {
    let Some(parent) = path.parent().filter(|_| !path.is_dir()) else {
        return Ok(());
    };
    create_durably(parent)?;
    fs::create_dir_all(path)?;
    File::open(parent)?.sync_all()
}

/// Removes a folder that has only abandoned files. No list shows these, so nothing else would delete their spans.
fn remove_if_unused(folder: &Path) -> io::Result<()> {
    for entry in fs::read_dir(folder)? {
        let entry = entry?;
        if !is_abandoned(&entry) {
            return Err(io::ErrorKind::DirectoryNotEmpty.into());
        }
        fs::remove_file(entry.path())?;
    }
    fs::remove_dir(folder)
}

/// The library writes an object as `NAME#NUMBER`, and then renames it.
fn is_abandoned(entry: &DirEntry) -> bool {
    let name = entry.file_name();
    let parts = name.to_str().and_then(|name| name.rsplit_once('#'));
    let age = || entry.metadata().ok()?.modified().ok()?.elapsed().ok();
    parts.is_some_and(|(_, number)| number.parse::<u32>().is_ok()) && age() > Some(ABANDONED_AFTER)
}
