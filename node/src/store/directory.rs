//! A directory as a store. Every call looks for it anew, because it may be mounted and unmounted while the node runs.

use std::fs::{self, DirEntry, File};
use std::io;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use object_store::ObjectStore;
use object_store::local::LocalFileSystem;
use object_store::memory::InMemory;
use spandrel_runtime::StoreError;
use spandrel_storage::archive::names;

use super::error::of_directory;
use crate::private;

/// The age at which a partial file counts as left by a crash. A running write changes its file far more often.
const ABANDONED_AFTER: Duration = Duration::from_secs(60);

pub(super) struct Directory {
    path: Arc<Path>,
    /// It lies in the data directory, and the first write creates it. Any other may be a missing mount.
    is_own: bool,
    /// Its objects were made private.
    is_private: Arc<AtomicBool>,
}

impl Directory {
    pub(super) fn own(path: &Path) -> Self {
        let (path, is_own) = (path.into(), true);
        Self {
            path,
            is_own,
            is_private: Arc::default(),
        }
    }

    pub(super) fn given(path: &Path) -> Self {
        let (path, is_own) = (path.into(), false);
        Self {
            path,
            is_own,
            is_private: Arc::default(),
        }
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
        let is_private = Arc::clone(&self.is_private);
        let files = self.blocking(move |path| {
            let open = || {
                // Without an owner it may be the empty place of a mount.
                if !is_private.load(Ordering::Relaxed) && path.join(names::OWNER).exists() {
                    make_objects_private(path);
                    is_private.store(true, Ordering::Relaxed);
                }
                LocalFileSystem::new_with_prefix(path).map_err(io::Error::other)
            };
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

    /// Makes the deletion of an object durable.
    pub(super) async fn finish_deletion(&self, deleted: &str) -> Result<(), StoreError> {
        let deleted = self.path.join(deleted);
        self.blocking(move |root| finish_deletion(root, &deleted))
            .await
    }

    /// Deletes the partial files in a folder and below it, whatever their age.
    pub(super) async fn delete_unfinished(&self, folder: &str) -> Result<(), StoreError> {
        let folder = self.path.join(folder);
        self.blocking(move |root| delete_partial_files(root, &folder))
            .await
    }
}

/// Closes the objects and folders of the store, which earlier releases have left open. The directory itself stays as it is,
/// because it may have other files.
fn make_objects_private(root: &Path) {
    let own = [
        names::OWNER,
        names::SETTINGS,
        names::MANIFESTS,
        names::REVISIONS,
    ];
    private::close_entries(root, |name| name.starts_with("t=") || own.contains(&name));
}

/// Removes the folders above a deleted file that have no object left, and syncs the first folder that stays.
fn finish_deletion(root: &Path, deleted: &Path) -> io::Result<()> {
    for folder in deleted.ancestors().skip(1) {
        // An error means that the folder is still in use, or that another node has removed it.
        if folder != root && remove_if_unused(folder).is_ok() {
            continue;
        }
        let synced = unless_missing(File::open(folder).and_then(|folder| folder.sync_all()))?;
        if synced.is_some() || folder == root {
            break;
        }
    }
    Ok(())
}

fn delete_partial_files(root: &Path, folder: &Path) -> io::Result<()> {
    let Some(entries) = unless_missing(fs::read_dir(folder))? else {
        return Ok(());
    };
    for entry in entries.collect::<io::Result<Vec<_>>>()? {
        if is_partial(&entry) {
            unless_missing(fs::remove_file(entry.path()))?;
            finish_deletion(root, &entry.path())?;
        } else if entry.file_type()?.is_dir() {
            delete_partial_files(root, &entry.path())?;
        }
    }
    Ok(())
}

/// Other nodes rename and delete files meanwhile.
fn unless_missing<T>(result: io::Result<T>) -> io::Result<Option<T>> {
    match result {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        result => result.map(Some),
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

fn is_abandoned(entry: &DirEntry) -> bool {
    let age = || entry.metadata().ok()?.modified().ok()?.elapsed().ok();
    is_partial(entry) && age() > Some(ABANDONED_AFTER)
}

/// The library writes an object as `NAME#NUMBER`, and then renames it.
fn is_partial(entry: &DirEntry) -> bool {
    let name = entry.file_name();
    let parts = name.to_str().and_then(|name| name.rsplit_once('#'));
    parts.is_some_and(|(_, number)| number.parse::<u32>().is_ok())
}
