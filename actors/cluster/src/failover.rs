//! Chooses the in-sync replica that becomes the primary of a shard whose primary is down. Pure.

use spandrel_model::ids::{NodeId, ShardId, Term};
use spandrel_raft::state::{NodeState, ShardChange, ShardRecord};
use spandrel_raft::{ClusterState, Command};

use crate::copies::recent::is_whole;
use crate::limits::MAX_SHARD_CHANGES;
use crate::placement::{has_enough_without, least_replicas, planned};

/// Commands that give shards whose primary is down to another in-sync replica. If none is up, the shard waits: see
/// [`waiting_shards`].
pub fn failovers(state: &ClusterState) -> impl Iterator<Item = Command> + use<> {
    let orphans: Vec<(ShardId, &ShardRecord)> = state
        .shard_records()
        .filter(|(_, record)| state.is_down(record.primary))
        .filter(|(_, record)| record.isr.iter().any(|node| !state.is_down(*node)))
        .collect();
    // Only computed when needed: a plan takes a millisecond.
    let preferred = if orphans.is_empty() {
        Vec::new()
    } else {
        planned(state)
    };
    let change = |(shard, old): (ShardId, &ShardRecord)| {
        let order = preferred.get(usize::from(shard.0));
        let order = order.map_or(&[][..], Vec::as_slice);
        Some(ShardChange {
            shard,
            expected: old.clone(),
            record: successor(state, (shard, old), order)?,
        })
    };
    let changes: Vec<ShardChange> = orphans.into_iter().filter_map(change).collect();
    let batches: Vec<Command> = changes
        .chunks(MAX_SHARD_CHANGES)
        .map(|batch| Command::SetShards {
            changes: batch.to_vec(),
        })
        .collect();
    batches.into_iter()
}

/// Shards whose in-sync replicas are all down. They wait, since no other node has everything that was acknowledged.
#[must_use]
pub fn waiting_shards(state: &ClusterState) -> Vec<ShardId> {
    let waits = |record: &ShardRecord| record.isr.iter().all(|node| state.is_down(*node));
    let waiting = state.shard_records().filter(|(_, record)| waits(record));
    waiting.map(|(shard, _)| shard).collect()
}

/// Whether a shard runs on a single in-sync replica, and there are enough nodes to give it a second one.
#[must_use]
pub fn is_restoring_replicas(state: &ClusterState) -> bool {
    let least = least_replicas(state);
    let has_too_few = |record: &ShardRecord| {
        let running = record.isr.iter().filter(|node| !state.is_down(**node));
        (1..least).contains(&running.count())
    };
    has_enough_without(state, &[]) && state.shard_map.iter().any(has_too_few)
}

/// The shard's record after the failover. The new primary is an in-sync replica, preferably a whole one, then on a node
/// that is neither draining nor full, then by the order of the plan. `None` if there is none, or no term number is left.
fn successor(
    state: &ClusterState,
    (shard, old): (ShardId, &ShardRecord),
    order: &[NodeId],
) -> Option<ShardRecord> {
    let alive = |node: &NodeId| !state.is_down(*node);
    let rank = |node: &NodeId| {
        let record = state.nodes.get(node);
        let leaving = record.is_none_or(|record| record.state != NodeState::Up);
        let position = order.iter().position(|planned| planned == node);
        (
            !is_whole(state, shard, *node),
            leaving,
            position.unwrap_or(usize::MAX),
            *node,
        )
    };
    let isr: Vec<NodeId> = old.isr.iter().copied().filter(alive).collect();
    let primary = isr.iter().copied().min_by_key(rank)?;
    let joining = old.joining.iter().copied().filter(alive);
    Some(ShardRecord {
        term: Term(old.term.0.checked_add(1)?),
        primary,
        joining: joining.collect(),
        moving_to: old
            .moving_to
            .filter(|target| alive(target) && *target != primary),
        isr,
    })
}
