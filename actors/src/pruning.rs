//! Removes the traces of tenants with a shorter retention, or with too much storage, from blocks that others still need.

use std::collections::HashMap;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::sync::atomic::Ordering;
use std::sync::{Mutex, PoisonError};

use metrics::counter;
use spandrel_model::ids::{Bucket, TenantId};
use spandrel_raft::ClusterState;
use spandrel_runtime::quotas::{TENANT, TIER};
use spandrel_runtime::{Shared, Stage};
use spandrel_storage::block::{BlockError, BlockInfo};

/// The blocks without expired tenants, and those that wait for free space.
#[derive(Default)]
pub(crate) struct Pruned(Mutex<HashMap<Bucket, Version>>);

/// A block has something to remove only if this has changed: its last page, the number of retentions that are over for its
/// hour, the settings, whether deletions still obey earlier ones, and whether the disk has room.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Version {
    last_page: u64,
    expired: usize,
    /// The number of tenants that have used up their storage, and keep later hours only.
    full: usize,
    settings: u64,
    obeys_earlier: bool,
    /// The new file stands beside the old one until it is complete, and the journal needs room meanwhile.
    fits: bool,
}

/// Differs between settings with different retentions.
fn settings_hash(state: &ClusterState) -> u64 {
    let mut hasher = DefaultHasher::new();
    state.retention_seconds.hash(&mut hasher);
    for kind in [TIER, TENANT] {
        for (name, document) in state.tenancy.of_kind(kind) {
            (kind, name, document.version).hash(&mut hasher);
        }
    }
    hasher.finish()
}

impl Pruned {
    /// Writes one block again without its expired tenants. One per call, because it reads and writes the whole file;
    /// blocks without any are only looked at.
    pub(crate) fn prune_one(
        &self,
        shared: &Shared,
        state: &ClusterState,
        free_bytes: u64,
    ) -> Result<(), BlockError> {
        let now = shared.env.now();
        let retentions = shared.quotas.retentions(state, now);
        let values = retentions.values();
        let kept_from = retentions.kept_from(now);
        if values.len() < 2 && kept_from.is_empty() {
            return Ok(());
        }
        let is_over =
            |bucket: Bucket, seconds| bucket < shared.storage.expired_before(now, seconds);
        let settings = settings_hash(state);
        let version = |block: &BlockInfo| Version {
            last_page: block.last_page,
            settings,
            obeys_earlier: retentions.obeys_earlier(),
            fits: block.bytes <= free_bytes / 2,
            expired: values
                .iter()
                .filter(|seconds| is_over(block.bucket, **seconds))
                .count(),
            full: kept_from
                .values()
                .filter(|first| block.bucket < **first)
                .count(),
        };
        // A bucket that is being copied or compared must not change.
        let busy = [&shared.copying.copying, &shared.copying.comparing];
        let busy = busy.map(|bucket| bucket.load(Ordering::Relaxed));
        let blocks = shared.storage.blocks.buckets()?;
        let mut pruned = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        pruned.retain(|bucket, _| blocks.iter().any(|block| block.bucket == *bucket));
        let due = blocks.iter().filter(|block| {
            let is_free = block.sealed && !busy.contains(&u64::from(block.bucket.0));
            let version = version(block);
            is_free && version.expired + version.full > 0
        });
        for block in due {
            if pruned.get(&block.bucket) == Some(&version(block)) {
                continue;
            }
            if !version(block).fits {
                tracing::warn!(
                    bucket = block.bucket.0,
                    needed_bytes = block.bytes.saturating_mul(2),
                    "too little free space to remove expired tenants from a block"
                );
                pruned.insert(block.bucket, version(block));
                continue;
            }
            let is_expired = |tenant: &TenantId| {
                let first = kept_from.get(tenant).copied().unwrap_or_default();
                block.bucket < first || is_over(block.bucket, retentions.of(tenant))
            };
            let remove = || {
                let blocks = &shared.storage.blocks;
                blocks.remove_tenants(block.bucket, &is_expired)
            };
            let spans = shared.measured(Stage::Seal, remove)?;
            pruned.insert(block.bucket, version(block));
            if spans > 0 {
                counter!("spandrel_spans_expired_total").increment(spans);
                tracing::info!(bucket = block.bucket.0, spans, "expired for some tenants");
                break;
            }
        }
        Ok(())
    }
}
