//! Removes the traces of tenants with a shorter retention, or with too much storage, from blocks that others still need.

use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet};
use std::hash::{DefaultHasher, Hash, Hasher};

use metrics::counter;
use parking_lot::Mutex;
use spandrel_model::ids::{Bucket, TenantId, UnixNanos};
use spandrel_model::settings::Kind;
use spandrel_raft::ClusterState;
use spandrel_runtime::quotas::Retentions;
use spandrel_runtime::{Shared, Stage};
use spandrel_storage::block::{BlockError, BlockInfo};

/// Remembers which blocks need no further look.
#[derive(Default)]
pub(crate) struct Pruned(Mutex<Progress>);

/// The version of each block at the time when it was handled.
#[derive(Default)]
struct Progress {
    /// Blocks without expired tenants.
    pruned: HashMap<Bucket, Version>,
    /// Blocks that wait for free space, of which the log has warned.
    warned: HashMap<Bucket, Version>,
}

/// A block has something to remove only if this has changed: its id, its last page, the number of retentions that are over for its
/// hour, the settings, and whether deletions still obey earlier ones.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Version {
    block_id: u64,
    last_page: u64,
    expired: usize,
    /// The number of tenants that have used up their storage, and keep later hours only.
    full: usize,
    settings: u64,
    obeys_earlier: bool,
}

/// The next step for a block.
#[derive(Debug, PartialEq, Eq)]
enum Step {
    Skip,
    Warn,
    Prune,
}

impl Progress {
    /// `missing_bytes` is the free space that a rewrite of the block lacks.
    fn step(&mut self, bucket: Bucket, version: Version, missing_bytes: u64) -> Step {
        if version.expired + version.full == 0 || self.pruned.get(&bucket) == Some(&version) {
            return Step::Skip;
        }
        if missing_bytes == 0 {
            return Step::Prune;
        }
        if self.warned.insert(bucket, version) == Some(version) {
            Step::Skip
        } else {
            Step::Warn
        }
    }

    /// Forgets the blocks that were deleted.
    fn retain(&mut self, blocks: &[BlockInfo]) {
        let buckets: HashSet<Bucket> = blocks.iter().map(|block| block.bucket).collect();
        self.pruned.retain(|bucket, _| buckets.contains(bucket));
        self.warned.retain(|bucket, _| buckets.contains(bucket));
    }
}

/// Tells which tenants of a block have expired at one moment.
struct Expiry<'a> {
    shared: &'a Shared,
    now: UnixNanos,
    retentions: &'a Retentions,
    /// The distinct retentions in seconds.
    periods: BTreeSet<u64>,
    /// The first hour that is kept, for each tenant that has used up its storage.
    kept_from: BTreeMap<&'a TenantId, Bucket>,
    settings: u64,
}

impl Expiry<'_> {
    fn is_over(&self, bucket: Bucket, seconds: u64) -> bool {
        bucket < self.shared.storage.expired_before(self.now, seconds)
    }

    fn version(&self, block: &BlockInfo) -> Version {
        let is_over = |seconds: &&u64| self.is_over(block.bucket, **seconds);
        let firsts = self.kept_from.values();
        Version {
            block_id: block.block_id,
            last_page: block.last_page,
            expired: self.periods.iter().filter(is_over).count(),
            full: firsts.filter(|first| block.bucket < **first).count(),
            settings: self.settings,
            obeys_earlier: self.retentions.obeys_earlier(),
        }
    }

    /// Writes a block again without its expired tenants, if it has any. Returns the number of removed spans.
    fn prune(&self, bucket: Bucket) -> Result<u64, BlockError> {
        let (blocks, bucket_nanos) = (
            &self.shared.storage.blocks,
            self.shared.storage.bucket_nanos,
        );
        let is_expired =
            |tenant: &TenantId| bucket < self.retentions.first_kept(tenant, self.now, bucket_nanos);
        let remove = || blocks.remove_tenants(bucket, &is_expired);
        self.shared.measured(Stage::Seal, remove)
    }
}

/// Differs between settings with different retentions.
fn settings_hash(state: &ClusterState) -> u64 {
    let mut hasher = DefaultHasher::new();
    state.retention_seconds.hash(&mut hasher);
    for kind in [Kind::TIER, Kind::TENANT, Kind::DELETED].map(|kind| kind.stored_as) {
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
        let now = shared.env.expiry_time();
        let retentions = shared.quotas.retentions(state, now);
        let (periods, kept_from) = (retentions.values(), retentions.kept_from(now));
        if periods.len() < 2 && kept_from.is_empty() {
            return Ok(());
        }
        let expiry = Expiry {
            shared,
            now,
            retentions: &retentions,
            periods,
            kept_from,
            settings: settings_hash(state),
        };
        self.prune_first(&expiry, free_bytes)
    }

    fn prune_first(&self, expiry: &Expiry<'_>, free_bytes: u64) -> Result<(), BlockError> {
        let shared = expiry.shared;
        let is_idle =
            |block: &&BlockInfo| block.sealed && !shared.copy_progress.is_busy(block.bucket);
        let blocks = shared.storage.blocks.buckets()?;
        let mut progress = self.0.lock();
        progress.retain(&blocks);
        for block in blocks.iter().filter(is_idle) {
            let (bucket, version) = (block.bucket, expiry.version(block));
            // The new file stands beside the old one until it is complete, and the journal needs room meanwhile.
            let needed_bytes = block.bytes.saturating_mul(2);
            match progress.step(bucket, version, needed_bytes.saturating_sub(free_bytes)) {
                Step::Skip => {}
                Step::Warn => tracing::warn!(
                    bucket = bucket.0,
                    needed_bytes,
                    "too little free space to remove expired tenants from a block"
                ),
                Step::Prune => {
                    let spans = expiry.prune(bucket)?;
                    progress.pruned.insert(bucket, version);
                    if spans > 0 {
                        counter!("spandrel_spans_expired_total").increment(spans);
                        tracing::info!(bucket = bucket.0, spans, "expired for some tenants");
                        break;
                    }
                }
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const BUCKET: Bucket = Bucket(7);
    const VERSION: Version = Version {
        block_id: 1,
        last_page: 3,
        expired: 1,
        full: 0,
        settings: 9,
        obeys_earlier: false,
    };

    /// On a short disk, blocks with nothing left to remove were warned of, and read again once there was room.
    #[test]
    fn free_space_does_not_matter_to_a_pruned_block() {
        let mut progress = Progress::default();
        progress.pruned.insert(BUCKET, VERSION);
        assert_eq!(progress.step(BUCKET, VERSION, 1), Step::Skip);
        assert_eq!(progress.step(BUCKET, VERSION, 0), Step::Skip);
        let later = Version {
            expired: 2,
            ..VERSION
        };
        assert_eq!(progress.step(BUCKET, later, 0), Step::Prune);
    }

    #[test]
    fn a_block_that_does_not_fit_warns_once_and_is_pruned_when_it_fits() {
        let mut progress = Progress::default();
        let steps = [5, 4, 0].map(|missing_bytes| progress.step(BUCKET, VERSION, missing_bytes));
        assert_eq!(steps, [Step::Warn, Step::Skip, Step::Prune]);
    }
}
