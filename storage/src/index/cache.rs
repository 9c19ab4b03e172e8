//! The open segments, and the blobs whose checksum was verified.

use std::collections::BTreeSet;
use std::num::NonZeroUsize;
use std::sync::Arc;

use foldhash::fast::FixedState;
use lru::LruCache;

use super::segment::OpenSegment;

/// Open segments by number; the least recently used one is closed first.
pub(super) struct OpenSegments {
    open: LruCache<u64, Arc<OpenSegment>, FixedState>,
    /// Blobs whose checksum was verified since the process started, so that reopening one need not read all of it.
    verified: BTreeSet<u64>,
}

impl OpenSegments {
    pub(super) fn new(capacity: usize) -> Self {
        let capacity = NonZeroUsize::new(capacity).unwrap_or(NonZeroUsize::MIN);
        Self {
            open: LruCache::with_hasher(capacity, FixedState::default()),
            verified: BTreeSet::new(),
        }
    }

    pub(super) fn get(&mut self, number: u64) -> Option<Arc<OpenSegment>> {
        self.open.get(&number).cloned()
    }

    pub(super) fn is_verified(&self, number: u64) -> bool {
        self.verified.contains(&number)
    }

    /// Adds a segment whose checksum was verified.
    pub(super) fn insert(&mut self, number: u64, segment: Arc<OpenSegment>) {
        self.open.put(number, segment);
        self.verified.insert(number);
    }

    /// Removes a segment that was deleted.
    pub(super) fn remove(&mut self, number: u64) {
        self.open.pop(&number);
        self.verified.remove(&number);
    }
}
