//! Keeps other users of the machine out of the files that the program writes: they have spans and secrets.

use std::fs::{self, Permissions};
use std::io;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;

/// The permissions of the group and of all others.
const NOT_THE_OWNER: u8 = 0o077;

/// Makes every file and directory private that this process creates from now on, also in a library.
#[allow(unsafe_code)] // `umask` takes a number, touches no memory, and cannot fail
pub(crate) fn create_private_files() {
    unsafe { libc::umask(NOT_THE_OWNER.into()) };
}

/// Makes an existing file or directory private. Only its owner can do that.
pub(crate) fn close(path: &Path) -> io::Result<()> {
    let mode = fs::metadata(path)?.permissions().mode();
    let private = mode & !u32::from(NOT_THE_OWNER);
    if private == mode {
        return Ok(());
    }
    fs::set_permissions(path, Permissions::from_mode(private))
}

/// Closes some entries of a directory that must stay open itself. Links are not followed.
pub(crate) fn close_entries(dir: &Path, is_wanted: impl Fn(&str) -> bool) {
    for entry in fs::read_dir(dir).into_iter().flatten().flatten() {
        let (name, path) = (entry.file_name(), entry.path());
        if path.is_symlink() || !name.to_str().is_some_and(&is_wanted) {
            continue;
        }
        if let Err(error) = close(&path) {
            tracing::warn!(path = %path.display(), %error, "other users may be able to read spans");
        }
    }
}
