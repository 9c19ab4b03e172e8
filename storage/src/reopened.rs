//! Databases whose content a node can get again. One that fails is closed, and a damaged one is begun anew.

use std::io::ErrorKind;
use std::path::Path;

use parking_lot::{RwLock, RwLockReadGuard};

use crate::block::{BlockError, panic_as_damage};
use crate::disk::{Backend, Disk};
use crate::guard::Guarded;

/// Open files with a database, or none.
#[derive(Debug)]
pub(crate) struct Reopened<F>(RwLock<Option<F>>);

impl<F> Reopened<F> {
    pub(crate) fn closed() -> Self {
        Self(RwLock::new(None))
    }

    /// The files, if they are open.
    pub(crate) fn get(&self) -> RwLockReadGuard<'_, Option<F>> {
        self.0.read()
    }

    /// Runs work on the files while nobody else can; `None` if they are closed or in use.
    pub(crate) fn try_alone<T>(
        &self,
        work: impl FnOnce(&mut F) -> Result<T, BlockError>,
    ) -> Option<Result<T, BlockError>> {
        let mut guard = self.0.try_write()?;
        let files = guard.as_mut()?;
        Some(panic_as_damage(|| work(files)))
    }

    /// Opens the files unless they are open. If they are damaged, it calls `discard` and opens them once more.
    pub(crate) fn open(
        &self,
        open: impl Fn() -> Result<F, BlockError>,
        discard: impl FnOnce(&BlockError),
    ) -> Result<(), BlockError> {
        if self.get().is_some() {
            return Ok(());
        }
        let mut files = self.0.write();
        if files.is_none() {
            *files = Some(match panic_as_damage(&open) {
                Err(error) if error.is_damage() => {
                    discard(&error);
                    panic_as_damage(&open)?
                }
                opened => opened?,
            });
        }
        Ok(())
    }

    /// Closes the files, and takes others. They stay closed if that fails.
    pub(crate) fn replace(
        &self,
        new: impl FnOnce() -> Result<F, BlockError>,
    ) -> Result<(), BlockError> {
        let mut files = self.0.write();
        *files = None;
        *files = Some(new()?);
        Ok(())
    }

    /// Runs work on the files; `None` if they are closed. An error closes them, because redb must be opened again.
    /// `on_close` then runs before anyone can open them.
    pub(crate) fn using<T>(
        &self,
        work: impl FnOnce(&F) -> Result<T, BlockError>,
        on_close: impl FnOnce(&BlockError),
    ) -> Option<Result<T, BlockError>> {
        let done = self
            .get()
            .as_ref()
            .map(|files| panic_as_damage(|| work(files)))?;
        if let Err(error) = &done {
            let mut files = self.0.write();
            if let Some(open) = files.take() {
                drop(open);
                on_close(error);
            }
        }
        Some(done)
    }
}

/// Opens or creates a database and its directory. The caller syncs the directory.
pub(crate) fn open_database(
    disk: &dyn Disk,
    dir: &Path,
    name: &str,
    cache_bytes: usize,
) -> Result<Guarded, BlockError> {
    let path = dir.join(name);
    disk.create_dir_all(dir)?;
    let file = match disk.open(&path) {
        Err(error) if error.kind() == ErrorKind::NotFound => disk.create(&path)?,
        opened => opened?,
    };
    let mut builder = redb::Builder::new();
    builder.set_cache_size(cache_bytes);
    Ok(builder.create_with_backend(Backend(file))?.into())
}
