//! The running nodes of this user: a link to the data directory of each, in the home directory. Without a home that can
//! be written, commands need `--data-dir` for a directory that is not a usual one.

use std::fs::{DirBuilder, File};
use std::os::unix::fs::{DirBuilderExt, MetadataExt, symlink};
use std::path::{Path, PathBuf};

use super::LocalNode;

const BELOW_HOME: &str = ".local/state/spandrel/nodes";
/// Most links that are read: more nodes than fit into the memory of a machine.
const MAX_LINKS: usize = 1_024;

/// The links. Each leads to a data directory.
pub(super) fn links() -> Vec<PathBuf> {
    let entries = std::env::home_dir().and_then(|home| home.join(BELOW_HOME).read_dir().ok());
    let entries = entries.into_iter().flatten().take(MAX_LINKS).flatten();
    entries.map(|entry| entry.path()).collect()
}

/// Removes the links of nodes that were killed.
pub(super) fn forget_stopped() {
    for link in links() {
        if link.is_symlink() && LocalNode::running_on(&link).is_none() {
            // Another node may have been faster.
            let _ = std::fs::remove_file(link);
        }
    }
}

/// Adds the link of this process, and returns it. `own` is a file that the process has created.
pub(super) fn note(data_dir: &Path, own: &File) -> Option<PathBuf> {
    let home = std::env::home_dir()?.canonicalize().ok()?;
    let data_dir = data_dir.canonicalize().ok()?;
    // `sudo` may keep the home of another user. That of a service is its data directory.
    let is_own = home.metadata().ok()?.uid() == own.metadata().ok()?.uid();
    if !is_own || home.starts_with(&data_dir) {
        return None;
    }
    let links = home.join(BELOW_HOME);
    DirBuilder::new()
        .recursive(true)
        .mode(0o700)
        .create(&links)
        .ok()?;
    let link = links.join(std::process::id().to_string());
    symlink(data_dir, &link).ok()?;
    Some(link)
}
