//! Reads what a dry run needs to know of a node's storage before and after the replay.

use spandrel_model::ids::{Bucket, Lsn, ShardId, TenantId, UnixNanos};
use spandrel_runtime::Shared;

use crate::limits::DRY_RUN_SAMPLED_BLOCKS;

/// The instant since which the journal has all spans of a tenant in these shards. The recovery window bounds it even if
/// older slices are left, because their age depends on the traffic of other tenants.
pub(super) fn complete_since(shared: &Shared, tenant: &TenantId, shards: &[ShardId]) -> UnixNanos {
    let storage = &shared.storage;
    let of_node = [
        shared.env.now().minus(storage.recovery_window_nanos),
        storage.journal.complete_since(),
        shared.hidden_before(tenant).start(storage.bucket_nanos),
    ];
    let of_shards = shards.iter().map(|shard| held_since(shared, *shard));
    of_shards.chain(of_node).max().unwrap_or_default()
}

/// The instant since which this node has received all records of a shard, or a later one if that is not known.
fn held_since(shared: &Shared, shard: ShardId) -> UnixNanos {
    let (journal, checkpoints) = (&shared.storage.journal, &shared.storage.checkpoints);
    let after = checkpoints.complete_after(shard);
    if after == Lsn(0) {
        return UnixNanos(0);
    }
    checkpoints.reset_time(shard).unwrap_or_else(|| {
        let first = journal.locate_from(shard, Lsn(after.0.saturating_add(1)));
        let first = first.ok().flatten().and_then(|(_, id)| journal.outline(id));
        let opened = journal.opened_at();
        first.map_or(opened, |frame| frame.committed_at.min(opened))
    })
}

/// The spans and the bytes of a tenant's pages in its newest blocks. A block that cannot be read is left out: it is only
/// a sample.
pub(super) fn stored_sample(shared: &Shared, tenant: &TenantId) -> (u64, u64) {
    let blocks = &shared.storage.blocks;
    let hidden_before = shared.hidden_before(tenant);
    let mut buckets = shared.quotas.stored.hours(tenant);
    let current = Bucket::containing(shared.env.now(), shared.storage.bucket_nanos);
    buckets.insert(current, 0);
    let newest = buckets.into_keys().rev().take(DRY_RUN_SAMPLED_BLOCKS);
    let shown = newest.filter(|bucket| *bucket >= hidden_before);
    let sizes = shown.filter_map(|bucket| blocks.spans_and_bytes(bucket, tenant).ok());
    sizes.fold((0, 0), |sum, size| (sum.0 + size.0, sum.1 + size.1))
}
