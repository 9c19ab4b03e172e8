//! Selects the shard of a trace.

use xxhash_rust::xxh3::xxh3_64_with_seed;

use crate::ids::{ShardId, TenantId, TraceId};

/// Maps traces to shards by a keyed hash, so that nobody can choose trace ids that all hit one shard.
///
/// Invariants: the key and the shard count are fixed when the cluster is created; the count is a power of two.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ShardRouter {
    key: u64,
    mask: u16,
}

impl ShardRouter {
    /// A router for `shards` shards with the cluster's secret `key`; `None` unless the count is a power of two from 1
    /// to 4096.
    #[must_use]
    pub fn new(key: u64, shards: u16) -> Option<Self> {
        let legal = shards.is_power_of_two() && shards <= 4096;
        legal.then(|| Self {
            key,
            mask: shards - 1,
        })
    }

    /// The number of shards.
    #[must_use]
    pub fn shards(self) -> u16 {
        self.mask + 1
    }

    /// The seed that separates the hashes of one tenant's traces from those of others. Compute it once per batch.
    #[must_use]
    pub fn tenant_seed(self, tenant: &TenantId) -> u64 {
        xxh3_64_with_seed(tenant.as_str().as_bytes(), self.key)
    }

    /// The keyed hash of a trace; `tenant_seed` comes from [`Self::tenant_seed`] for its tenant.
    #[must_use]
    pub fn hash(self, tenant_seed: u64, trace_id: TraceId) -> u64 {
        xxh3_64_with_seed(&trace_id.0, tenant_seed)
    }

    /// The shard of a trace, from [`Self::hash`].
    #[must_use]
    pub fn shard(self, hash: u64) -> ShardId {
        // Truncation is harmless: the mask keeps at most 16 bits.
        #[allow(clippy::cast_possible_truncation)]
        ShardId(hash as u16 & self.mask)
    }
}
