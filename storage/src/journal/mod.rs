//! The journal: every acknowledged span and every verdict, in durable, compressed frames.
//!
//! A [`FrameBuilder`] packs records of many shards into frames, off the thread that commits. [`Journal::commit`] makes
//! frames durable in the open slice, one redb file. A slice is closed by size or age, sealed by [`Journal::maintain`]
//! and deleted whole by [`Journal::trim`]. Records are found by `(shard, lsn)`, verdicts by trace. `docs/internals/formats.md`
//! describes the bytes.
//!
//! A frame's checksum is verified on every read from disk. A frame that fails is reported and skipped alone. A
//! slice whose tree is damaged is rebuilt from the frames in its file (`recovery`), which is set aside as `.corrupt`. Not
//! verified: bytes in redb's own cache and in the cache of decoded frames.

use std::path::{Path, PathBuf};

use crate::disk::Disk;

mod checkpoint;
mod discarded;
mod erasure;
mod error;
mod frame;
mod horizon;
mod inherited;
#[allow(clippy::module_inception)] // the type of the same name is the module's main one
mod journal;
mod options;
mod record;
mod recovery;
mod slice;
mod store;
mod timeline;
mod upkeep;
mod walk;
pub(crate) mod wire;

/// Suffix of a damaged file that was set aside.
const SET_ASIDE: &str = ".corrupt";

pub use erasure::SliceRewrite;
pub use error::{Corruption, InvalidFrame, JournalError};
pub use frame::batch::FrameBatch;
pub use frame::builder::FrameBuilder;
pub use frame::encoded::EncodedFrame;
pub use frame::filters::FoundFrame;
pub use frame::scan::FrameScan;
pub use frame::sent::SentFrame;
pub use frame::{Frame, FrameSpan};
pub use inherited::ExportedFrame;
pub use journal::Journal;
pub use options::JournalOptions;
pub use record::{FrameId, LsnRange, RecordHead, RecordKind, SliceInfo};
pub use timeline::FrameOutline;
pub use walk::Walk;

/// Renames an unusable file so that it is never opened again but remains available for analysis.
fn set_aside(disk: &dyn Disk, path: &Path) -> Result<(), JournalError> {
    let mut name = path.as_os_str().to_owned();
    name.push(SET_ASIDE);
    rename(disk, path, &PathBuf::from(name))
}

/// Renames a file in the journal's directory durably.
fn rename(disk: &dyn Disk, from: &Path, to: &Path) -> Result<(), JournalError> {
    disk.rename(from, to)
        .map_err(JournalError::io("rename a file of the journal"))?;
    let dir = to.parent().unwrap_or(Path::new("."));
    disk.sync_dir(dir)
        .map_err(JournalError::io("sync the journal's directory"))
}
