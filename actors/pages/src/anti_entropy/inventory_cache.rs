//! Caches the inventories of this node's blocks, and collects requests for missing ones.

use std::collections::{BTreeSet, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use spandrel_model::ids::Bucket;
use spandrel_storage::block::{BlockVersion, Inventory};
use tokio::time::Instant;

use crate::limits::{INVENTORY_MAX_AGE_MS, MAX_CACHED_INVENTORIES};

/// Shared by the comparer, which counts, and the server, which responds to other nodes.
#[derive(Debug, Default)]
pub(crate) struct InventoryCache(Mutex<State>);

#[derive(Debug, Default)]
struct State {
    /// Oldest first.
    cached: VecDeque<CachedInventory>,
    requested: BTreeSet<Bucket>,
}

#[derive(Debug)]
struct CachedInventory {
    bucket: Bucket,
    version: BlockVersion,
    at: Instant,
    /// The error, if the block could not be counted.
    inventory: Result<Arc<Inventory>, String>,
}

impl InventoryCache {
    /// The last inventory of a block, or the error if it could not be counted; `None` if it was not counted. The block
    /// may have more spans since: the peer reads the traces again in slices that differ.
    pub(super) fn inventory(
        &self,
        bucket: Bucket,
        block_id: u64,
    ) -> Option<Result<Arc<Inventory>, String>> {
        let state = self.0.lock();
        let mut cached = state.cached.iter();
        let known =
            cached.find(|cached| (cached.bucket, cached.version.block_id) == (bucket, block_id));
        known.map(|cached| cached.inventory.clone())
    }

    /// The inventory of a block in this version, unless it is older than [`INVENTORY_MAX_AGE_MS`].
    pub(crate) fn current(&self, bucket: Bucket, version: BlockVersion) -> Option<Arc<Inventory>> {
        let state = self.0.lock();
        let mut cached = state.cached.iter();
        let known = cached.find(|cached| {
            let age = cached.at.elapsed();
            (cached.bucket, cached.version) == (bucket, version)
                && age < Duration::from_millis(INVENTORY_MAX_AGE_MS)
        });
        known?.inventory.clone().ok()
    }

    /// Adds an inventory, or the error if there is none, and removes the oldest ones.
    pub(super) fn insert(
        &self,
        bucket: Bucket,
        version: BlockVersion,
        inventory: Result<Arc<Inventory>, String>,
    ) {
        let mut state = self.0.lock();
        state.requested.remove(&bucket);
        state.cached.retain(|cached| cached.bucket != bucket);
        while state.cached.len() >= MAX_CACHED_INVENTORIES {
            state.cached.pop_front();
        }
        state.cached.push_back(CachedInventory {
            bucket,
            version,
            at: Instant::now(),
            inventory,
        });
    }

    /// Requests the inventory of a bucket.
    pub(crate) fn request(&self, bucket: Bucket) {
        self.0.lock().requested.insert(bucket);
    }

    /// Removes and returns the newest requested bucket.
    pub(super) fn next_requested(&self) -> Option<Bucket> {
        self.0.lock().requested.pop_last()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::limits::COMPARE_EVERY_MS;

    /// With up to four buckets, the inventories stayed in the cache, and no page was ever read again for the daily
    /// comparison.
    #[tokio::test(start_paused = true)]
    async fn an_inventory_is_not_reused_the_next_day() {
        let inventories = InventoryCache::default();
        let version = BlockVersion {
            block_id: 1,
            last_page: 1,
            spans: 5,
        };
        inventories.insert(Bucket(2), version, Ok(Arc::default()));
        tokio::time::advance(Duration::from_secs(60)).await;
        assert!(inventories.current(Bucket(2), version).is_some());
        tokio::time::advance(Duration::from_millis(COMPARE_EVERY_MS)).await;
        assert!(inventories.current(Bucket(2), version).is_none());
        // Other nodes may still use it: they read the traces again in slices that differ.
        assert!(inventories.inventory(Bucket(2), 1).is_some());
    }

    #[test]
    fn an_inventory_is_cached_until_newer_ones_replace_it() {
        let inventories = InventoryCache::default();
        let version = |block_id, spans| BlockVersion {
            block_id,
            last_page: 1,
            spans,
        };
        inventories.request(Bucket(1));
        inventories.request(Bucket(2));
        inventories.insert(Bucket(2), version(1, 5), Ok(Arc::default()));
        assert_eq!(inventories.next_requested(), Some(Bucket(1)));
        assert_eq!(inventories.next_requested(), None);
        assert!(inventories.current(Bucket(2), version(1, 5)).is_some());
        assert!(inventories.current(Bucket(2), version(1, 6)).is_none());
        assert!(matches!(inventories.inventory(Bucket(2), 1), Some(Ok(_))));
        assert!(
            inventories.inventory(Bucket(2), 2).is_none(),
            "another file"
        );
        inventories.insert(Bucket(3), version(1, 5), Err("rot".to_owned()));
        assert!(matches!(inventories.inventory(Bucket(3), 1), Some(Err(_))));
        for bucket in (10u32..).take(MAX_CACHED_INVENTORIES) {
            inventories.insert(Bucket(bucket), version(1, 1), Ok(Arc::default()));
        }
        assert!(inventories.inventory(Bucket(2), 1).is_none());
    }
}
