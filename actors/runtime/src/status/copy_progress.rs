//! Progress of comparing and copying older data.

use std::sync::atomic::AtomicU64;

/// Stands for no bucket.
const NONE: u64 = u64::MAX;

/// Written by the copier and the comparer, read by the housekeeper and the status page.
#[derive(Debug)]
pub struct CopyProgress {
    /// Buckets that are not compared with other nodes yet.
    pub uncompared: AtomicU64,
    /// Buckets that were compared and may still differ.
    pub differing: AtomicU64,
    /// Lost blocks with data that no other node has.
    pub lost_for_good: AtomicU64,
    /// The bucket that is being compared; `u64::MAX`: none.
    pub bucket_being_compared: AtomicU64,
    /// The bucket that older data is being copied to; `u64::MAX`: none.
    pub bucket_being_copied: AtomicU64,
}

impl Default for CopyProgress {
    fn default() -> Self {
        Self {
            uncompared: AtomicU64::new(0),
            differing: AtomicU64::new(0),
            lost_for_good: AtomicU64::new(0),
            bucket_being_compared: AtomicU64::new(NONE),
            bucket_being_copied: AtomicU64::new(NONE),
        }
    }
}
