//! Locks the data directory, because two processes would overwrite each other's files, and closes it to other users.

use std::fs::{File, OpenOptions, TryLockError};
use std::io::{Read, Seek, SeekFrom, Write};
use std::os::unix::fs::MetadataExt;
use std::path::Path;

use anyhow::{Context, bail};

use crate::private;

/// The lock file. It contains the id of the process, for error messages.
const FILE: &str = "lock";
/// Bytes to read from the lock file; ids are shorter.
const MAX_ID_BYTES: u64 = 20;
/// The bit in the mode of a directory like `/tmp`.
const STICKY: u32 = 0o1000;
/// The entries that have spans, names or secrets.
const SENSITIVE: [&str; 11] = [
    "journal",
    "blocks",
    "index",
    "values",
    "counts",
    "cold",
    "erasing",
    "healing",
    "raft",
    "settings.copy",
    "identity.json",
];

/// An exclusive lock on a data directory. The operating system releases it when the process ends in any way, so that
/// nothing remains to clean up after a `kill -9`.
#[derive(Debug)]
pub struct LockedDirectory {
    _locked: File,
}

impl LockedDirectory {
    /// Locks a directory, which is created if it does not exist.
    ///
    /// # Errors
    /// Another process has locked the directory, or it cannot be created or written.
    pub fn lock(path: &Path) -> anyhow::Result<Self> {
        let shown = path.display();
        std::fs::create_dir_all(path)
            .with_context(|| format!("the data directory {shown} cannot be made"))?;
        let opened = OpenOptions::new()
            .read(true)
            .write(true)
            .create(true)
            .truncate(false)
            .open(path.join(FILE));
        let mut file =
            opened.with_context(|| format!("the data directory {shown} cannot be written"))?;
        match file.try_lock() {
            Ok(()) => {}
            Err(TryLockError::WouldBlock) => {
                let mut id = String::new();
                // The id is only for the message, which can omit it.
                let _ = file.take(MAX_ID_BYTES).read_to_string(&mut id);
                let id = id.trim();
                bail!(
                    "the data directory {shown} is in use by another process (id {}): stop that one, or give this node \
                     a directory of its own with --data-dir",
                    if id.is_empty() { "unknown" } else { id }
                );
            }
            Err(TryLockError::Error(error)) => {
                return Err(error)
                    .with_context(|| format!("the data directory {shown} cannot be locked"));
            }
        }
        note_process(&mut file)
            .with_context(|| format!("the data directory {shown} cannot be written"))?;
        make_private(path);
        Ok(Self { _locked: file })
    }
}

/// Closes what an earlier release has left open. A directory that all users share stays as it is, and so does one of
/// another owner, such as a volume of Kubernetes that admits the node by its group.
fn make_private(path: &Path) {
    let is_shared = path.metadata().is_ok_and(|dir| dir.mode() & STICKY != 0);
    if is_shared || private::close(path).is_err() {
        private::close_entries(path, |name| SENSITIVE.contains(&name));
    }
}

fn note_process(file: &mut File) -> std::io::Result<()> {
    file.set_len(0)?;
    file.seek(SeekFrom::Start(0))?;
    writeln!(file, "{}", std::process::id())
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A second `node start` with other ports and the same directory must fail before it opens any file.
    #[test]
    fn a_directory_is_locked_until_its_holder_ends() {
        let parent = tempfile::tempdir().unwrap();
        let path = parent.path().join("new/data");
        let first = LockedDirectory::lock(&path).unwrap();

        let refused = LockedDirectory::lock(&path).unwrap_err().to_string();
        let named = format!("in use by another process (id {})", std::process::id());
        assert!(refused.contains(&named), "{refused}");
        assert!(refused.contains("--data-dir"), "{refused}");

        drop(first);
        LockedDirectory::lock(&path).unwrap();
    }

    #[test]
    fn the_open_directory_of_an_earlier_release_is_closed() {
        use std::os::unix::fs::PermissionsExt;

        for (mode, expected) in [
            (0o755, [0o700, 0o755, 0o755]),
            (0o1777, [0o777, 0o700, 0o755]),
        ] {
            let dir = tempfile::tempdir().unwrap();
            let paths = ["", "journal", "foreign"].map(|name| dir.path().join(name));
            for (path, mode) in paths.iter().zip([mode, 0o755, 0o755]) {
                std::fs::create_dir_all(path).unwrap();
                std::fs::set_permissions(path, PermissionsExt::from_mode(mode)).unwrap();
            }
            LockedDirectory::lock(dir.path()).unwrap();
            assert_eq!(
                paths.map(|path| path.metadata().unwrap().mode() & 0o777),
                expected
            );
        }
    }

    #[test]
    fn unusable_places_are_named() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let refused = LockedDirectory::lock(file.path()).unwrap_err();
        let shown = file.path().display().to_string();
        assert!(refused.to_string().contains(&shown), "{refused:#}");
    }
}
