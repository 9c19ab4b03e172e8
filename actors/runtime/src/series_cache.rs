//! The sums that this node has last counted for each series. Nothing here is ever invalidated: a query compares the version of
//! each step with that of the data that it would read.

use std::sync::Arc;

use parking_lot::Mutex;
use spandrel_model::series::Steps;
use spandrel_storage::byte_cache::ByteCache;
use xxhash_rust::xxh3::xxh3_64;

use crate::budget::memory::{Cache, MemoryBudget};
use crate::limits::SERIES_CACHE_BYTES;

pub struct CachedSums {
    /// The tenant, the query, and all else on which every step depends.
    pub key: String,
    pub steps: Steps,
    /// For each step a hash of the data behind it; `None` if that may change without showing.
    pub versions: Vec<Option<u64>>,
    /// For each step, whether a span in it had a weight.
    pub weighted: Vec<bool>,
    /// The encoded accumulator of each aggregation.
    pub sums: Vec<Box<[u8]>>,
}

pub struct SeriesCache(Mutex<ByteCache<u64, Arc<CachedSums>>>);

impl SeriesCache {
    pub(crate) fn new(memory: MemoryBudget) -> Self {
        let bytes = memory.grown(Cache::Series, SERIES_CACHE_BYTES);
        Self(Mutex::new(ByteCache::new(bytes)))
    }

    pub fn get(&self, key: &str) -> Option<Arc<CachedSums>> {
        let found = self.0.lock().get(xxh3_64(key.as_bytes()));
        found.filter(|cached| cached.key == key)
    }

    /// Replaces the sums with the same key.
    pub fn keep(&self, cached: CachedSums) {
        // The entry in the cache takes about as much as the value itself.
        let bytes = 2 * size_of::<CachedSums>()
            + cached.key.capacity()
            + size_of_val(&*cached.versions)
            + cached.weighted.len()
            + cached.sums.iter().map(|one| one.len()).sum::<usize>();
        let (hash, mut cache) = (xxh3_64(cached.key.as_bytes()), self.0.lock());
        cache.remove(hash);
        cache.insert(hash, Arc::new(cached), bytes);
    }
}
