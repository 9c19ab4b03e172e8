//! Takes a node that is gone for good out of the shards that wait, which have no primary to do so. Pure.
//!
//! A shard with another in-sync replica goes on waiting for that one. When its last one is removed, a running node takes
//! it over with whatever it has. The holders of the ended term stay on record, so that answers name the loss.

use std::collections::BTreeSet;

use spandrel_model::ids::{Bucket, NodeId, ShardId};
use spandrel_raft::state::{ShardChange, ShardRecord};
use spandrel_raft::{ClusterState, Command};

use crate::limits::MAX_SHARD_CHANGES;
use crate::placement::candidates;
use crate::{holder_changes, waiting_shards};

/// The next command that takes `gone` out of the waiting shards; `None` when there is nothing more to do.
#[must_use]
pub fn release_shards(state: &ClusterState, gone: NodeId, now: Bucket) -> Option<Command> {
    let waiting = waiting_shards(state);
    // The node may have failed before it recorded the holders of its term.
    let mut changes = holder_changes(state, gone, now);
    changes.retain(|change| {
        let mut buckets = state.holders.values();
        change.holders == [gone]
            && waiting.contains(&change.key.shard)
            && !buckets.any(|records| records.contains_key(&change.key))
    });
    if !changes.is_empty() {
        return Some(Command::SetHolders { changes });
    }
    let changes = waiting.into_iter().filter_map(|shard| {
        let expected = state.shard(shard)?.clone();
        let record = if expected.isr == [gone] {
            take_over(state, shard, &expected)?
        } else {
            without(&expected, gone)?
        };
        (record != expected).then_some(ShardChange {
            shard,
            expected,
            record,
        })
    });
    let changes: Vec<ShardChange> = changes.take(MAX_SHARD_CHANGES).collect();
    (!changes.is_empty()).then_some(Command::SetShards { changes })
}

fn without(old: &ShardRecord, gone: NodeId) -> Option<ShardRecord> {
    let mut record = old.clone();
    record.isr.retain(|node| *node != gone);
    record.joining.retain(|node| *node != gone);
    record.moving_to.take_if(|node| *node == gone);
    if old.primary == gone {
        (record.term, record.primary) = (old.term.next(), *record.isr.first()?);
    }
    Some(record)
}

/// The next of two steps: the state accepts a primary that is not in sync only if the record before names it.
fn take_over(state: &ClusterState, shard: ShardId, old: &ShardRecord) -> Option<ShardRecord> {
    Some(match old.moving_to.filter(|node| !state.is_down(*node)) {
        None => ShardRecord {
            moving_to: Some(successor(state, shard, old)?),
            ..old.clone()
        },
        Some(primary) => ShardRecord {
            term: old.term.next(),
            primary,
            isr: vec![primary],
            joining: Vec::new(),
            moving_to: None,
        },
    })
}

/// The running node that probably has the most of the shard: a joining replica, or the one that held it last.
fn successor(state: &ClusterState, shard: ShardId, old: &ShardRecord) -> Option<NodeId> {
    let nodes = state.nodes.keys().copied();
    let running: BTreeSet<NodeId> = nodes.filter(|node| !state.is_down(*node)).collect();
    let joining = old.joining.iter().find(|node| running.contains(node));
    joining
        .copied()
        .or_else(|| state.newest_holder(shard, &running))
        .or_else(|| candidates(state).into_iter().cycle().nth(shard.0.into()))
        .or_else(|| running.first().copied())
}
