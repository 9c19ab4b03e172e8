//! The recent hours of a shard: the running hour and the one before it. Nearly all late spans belong to them.
//!
//! A replica is **whole** if it holds them. Every in-sync replica copies them, however many holders they have. A primary hands
//! over only to a whole replica, so a trace with late spans is on one node with all its spans.

use spandrel_model::ids::{Bucket, NodeId, ShardId, Term};
use spandrel_raft::limits::MAX_COPIES;
use spandrel_raft::state::{ClusterState, HolderKey};

use super::{Piece, is_lost};

/// The pieces of a shard's recent hours that a node lacks and could copy, newest bucket first.
pub(crate) fn lacking(
    state: &ClusterState,
    shard: ShardId,
    node: NodeId,
) -> impl Iterator<Item = Piece<'_>> {
    let key = move |term| HolderKey { shard, term };
    let current = key(state.shard(shard).map_or(Term(0), |record| record.term));
    // A clock that once leapt has left later buckets behind, but not for the current term.
    let mut newest_first = state.holders.iter().rev();
    let running = newest_first.find(|(_, records)| records.contains_key(&current));
    let running = running.or(state.holders.last_key_value());
    let first = running.map_or(0, |(bucket, _)| bucket.0.saturating_sub(1));
    let buckets = state.holders.range(Bucket(first)..).rev();
    let pieces = buckets.flat_map(move |(bucket, records)| {
        let terms = records.range(key(Term(0))..=current);
        terms.map(|(key, holders)| (*bucket, *key, holders.as_slice()))
    });
    pieces.filter(move |(.., holders)| {
        !holders.contains(&node) && holders.len() < MAX_COPIES && !is_lost(state, holders)
    })
}

/// Whether a node holds the recent hours of a shard.
pub(crate) fn is_whole(state: &ClusterState, shard: ShardId, node: NodeId) -> bool {
    lacking(state, shard, node).next().is_none()
}

/// Whether `node` holds all that `other` holds of the recent hours of a shard.
pub(crate) fn can_replace(
    state: &ClusterState,
    shard: ShardId,
    node: NodeId,
    other: NodeId,
) -> bool {
    !lacking(state, shard, node).any(|(.., holders)| holders.contains(&other))
}
