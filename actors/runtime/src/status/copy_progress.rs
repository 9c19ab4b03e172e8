//! Progress of comparing and copying older data.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Display;
use std::sync::atomic::AtomicU64;

use parking_lot::Mutex;
use spandrel_model::cluster::Copying;
use spandrel_model::ids::Bucket;

/// Written by the copier and the comparer, read by the housekeeper and the status page.
#[derive(Debug, Default)]
pub struct CopyProgress {
    /// Buckets that are not compared with other nodes yet.
    pub uncompared: AtomicU64,
    /// Buckets that were compared and may still differ.
    pub differing: AtomicU64,
    /// Lost blocks with data that no other node has.
    pub lost_for_good: AtomicU64,
    /// The blocks in which a count or a copy has met damage that is not mended yet, with their ids.
    pub damaged: Mutex<BTreeMap<Bucket, u64>>,
    pub bucket_being_compared: Mutex<Option<Bucket>>,
    /// The buckets that older data is being copied to.
    pub buckets_being_copied: Mutex<BTreeSet<Bucket>>,
    /// The repair or the move that these copies are a part of.
    pub copying: Mutex<Option<Copying>>,
    /// The copy of the history of shards that this node joins.
    pub inheriting: Mutex<Option<Copying>>,
}

impl CopyProgress {
    /// Whether a bucket is being copied or compared. Its block must not be written again meanwhile.
    pub fn is_busy(&self, bucket: Bucket) -> bool {
        *self.bucket_being_compared.lock() == Some(bucket) || self.is_being_copied(bucket)
    }

    pub fn is_being_copied(&self, bucket: Bucket) -> bool {
        self.buckets_being_copied.lock().contains(&bucket)
    }

    /// Publishes that a block has damaged pages, and logs the problem the first time.
    pub fn note_damage(&self, bucket: Bucket, block_id: u64, problem: &dyn Display) {
        if self.damaged.lock().insert(bucket, block_id).is_none() {
            tracing::error!(bucket = bucket.0, %problem, "a block has damaged pages");
        }
    }
}
