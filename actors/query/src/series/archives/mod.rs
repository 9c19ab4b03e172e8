//! Counts the archives of moved hours, after the journal and the blocks.
//!
//! The node that has a cell counts it in both tiers, because only that node can tell which spans they share:
//!
//! - The archives are listed after the snapshot of the blocks. A block goes only when archives cover it, so every span is
//!   in at least one of the two. Shards that a block of the snapshot has whole are not read at all (`list`).
//! - A span counts in the first place that has it: the journal and the blocks, then the archives, newest first. Within an
//!   archive, originals come first, and the other fragments in the order of their rows (`part`).
//! - A trace that is needed whole counts once, with the spans of all its places (`scattered`).

mod list;
mod part;
mod scan;
mod scattered;

use std::sync::Arc;

use spandrel_runtime::ColdSettings;
use xxhash_rust::xxh3::Xxh3;

use crate::cold::ColdAccess;

pub(super) use list::ArchiveList;
pub(super) use scan::count_archives;

/// A node's access to the archives for one query.
#[derive(Clone, Copy)]
pub(crate) struct ColdShare<'a> {
    pub(crate) access: &'a Arc<ColdAccess>,
    /// The node may use the bound of a query divided by this. With 0 it reads no archives.
    pub(crate) sharers: u32,
}

/// A hash of the manifests of all moved hours. Nodes with the same hash read the same archives.
pub(crate) fn edition(settings: &ColdSettings) -> u64 {
    let mut hasher = Xxh3::new();
    for (bucket, number) in settings.manifests.range(..settings.moved_before()) {
        hasher.update(&bucket.0.to_le_bytes());
        hasher.update(&number.to_le_bytes());
    }
    hasher.digest()
}
