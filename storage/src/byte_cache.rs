//! A cache of decoded values, limited by their size in bytes; evicts the least recently used value first.

use std::collections::BTreeSet;
use std::hash::Hash;

use foldhash::fast::FixedState;
use lru::LruCache;

/// Invariants: `keys` and `entries` hold the same keys; `bytes` is the total size of the entries and at most
/// `capacity_bytes`.
#[derive(Debug)]
pub struct ByteCache<K: Hash + Eq, V> {
    capacity_bytes: usize,
    bytes: usize,
    /// The values with their sizes. The hasher has no random seed, so a simulation repeats exactly.
    entries: LruCache<K, (V, usize), FixedState>,
    /// The keys in order, for `get_at_or_before`.
    keys: BTreeSet<K>,
}

impl<K: Hash + Ord + Copy, V: Clone> ByteCache<K, V> {
    /// An empty cache.
    #[must_use]
    pub fn new(capacity_bytes: usize) -> Self {
        Self {
            capacity_bytes,
            bytes: 0,
            entries: LruCache::unbounded_with_hasher(FixedState::default()),
            keys: BTreeSet::new(),
        }
    }

    /// The value of a key, which counts as used.
    pub fn get(&mut self, key: K) -> Option<V> {
        self.entries.get(&key).map(|(value, _)| value.clone())
    }

    /// The entry with the highest key that is at most `key`.
    pub(crate) fn get_at_or_before(&mut self, key: K) -> Option<(K, V)> {
        let found = *self.keys.range(..=key).next_back()?;
        self.get(found).map(|value| (found, value))
    }

    /// Caches a value, unless it is larger than the whole cache or the key is cached already.
    pub fn insert(&mut self, key: K, value: V, bytes: usize) {
        if bytes > self.capacity_bytes || !self.keys.insert(key) {
            return;
        }
        self.bytes += bytes;
        self.entries.put(key, (value, bytes));
        while self.bytes > self.capacity_bytes
            && let Some((oldest, (_, freed))) = self.entries.pop_lru()
        {
            self.keys.remove(&oldest);
            self.bytes -= freed;
        }
    }

    /// Removes the value of a key, if there is one.
    pub fn remove(&mut self, key: K) {
        self.keys.remove(&key);
        self.bytes -= self.entries.pop(&key).map_or(0, |(_, freed)| freed);
    }

    /// Removes all entries whose key `keep` rejects.
    pub fn retain(&mut self, keep: impl Fn(&K) -> bool) {
        for key in self.keys.extract_if(.., |key| !keep(key)) {
            self.bytes -= self.entries.pop(&key).map_or(0, |(_, freed)| freed);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_least_recently_used_entry_is_evicted() {
        let mut cache = ByteCache::new(100);
        for key in 0..5u64 {
            cache.insert(key, key * 10, 25);
            assert!(cache.bytes <= 100);
            assert_eq!(cache.get(0), Some(0), "used, so it stays");
        }
        assert_eq!((cache.get(1), cache.get(4)), (None, Some(40)));
        assert_eq!(cache.get_at_or_before(1), Some((0, 0)));
        cache.insert(9, 90, 101);
        assert_eq!(cache.get(9), None, "larger than the cache");
        cache.retain(|key| *key < 3);
        assert_eq!((cache.get(4), cache.get(2)), (None, Some(20)));
        assert_eq!(cache.bytes, 50);
    }
}
