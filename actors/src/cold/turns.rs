//! The order in which the holders of a shard archive an hour. Pure.
//!
//! The order is the same for all shards of an hour, so one node archives whole pages where it can. The first holder begins
//! at once. Each further one waits half an hour longer, and normally finds everything covered by then. If not, the
//! mover goes on waiting while another node makes progress with these shards.

use std::time::Duration;

use spandrel_model::ids::{Bucket, NodeId, ShardId, Term};
use spandrel_model::shard_set::ShardSet;
use spandrel_raft::ClusterState;
use spandrel_raft::state::{HolderKey, NodeState};
use xxhash_rust::xxh3::xxh3_64_with_seed;

/// How many nodes come before `me` for a shard. Nodes that are down do not count. Nodes with all terms of the shard come
/// first, because the others have only a part of its spans.
fn place(state: &ClusterState, me: NodeId, bucket: Bucket, shard: ShardId) -> u32 {
    let key = |term| HolderKey {
        shard,
        term: Term(term),
    };
    let records = state.holders.get(&bucket).into_iter();
    let records = records.flat_map(|records| records.range(key(0)..=key(u64::MAX)));
    let rank = |node: NodeId| {
        let lacking = records
            .clone()
            .filter(|(_, holders)| !holders.contains(&node));
        let hash = xxh3_64_with_seed(&node.0.to_le_bytes(), bucket.0.into());
        (lacking.count(), hash, node)
    };
    let (mine, terms) = (rank(me), records.clone().count());
    let up = state
        .nodes
        .iter()
        .filter(|(_, node)| node.state != NodeState::Down);
    let ranks = up.map(|(node, _)| rank(*node));
    let before = ranks.filter(|rank| *rank < mine && (rank.0 < terms || terms == 0));
    // Without records, which were deleted when the hour moved, all nodes take part. None waits longer than a holder.
    u32::from(state.replication).min(u32::try_from(before.count()).unwrap_or(u32::MAX))
}

/// The shards that `me` may archive after they have waited so long. `hour` is the length of a bucket.
pub(super) fn due_shards(
    state: &ClusterState,
    (me, bucket): (NodeId, Bucket),
    waiting: &ShardSet,
    (waited, hour): (Duration, Duration),
) -> ShardSet {
    let is_due = |shard: &ShardId| hour / 2 * place(state, me, bucket, *shard) <= waited;
    waiting.iter().filter(is_due).collect()
}
