//! A node that has lost the block of a bucket stops counting as its holder. Queries then ask the other holders, and the
//! data is copied like any other that lacks a copy. Pure.

use std::collections::BTreeSet;

use spandrel_model::ids::{Bucket, NodeId};
use spandrel_raft::limits::MAX_HOLDER_CHANGES;
use spandrel_raft::state::{HolderChange, HolderKey, ShardChange, ShardRecord};
use spandrel_raft::{ClusterState, Command};

use crate::limits::MAX_SHARD_CHANGES;

/// The records of one bucket that promise data which the node has lost.
#[derive(Debug)]
pub struct Withdrawal {
    me: NodeId,
    bucket: Bucket,
    /// A record that names the node again after a copy is not among them.
    keys: BTreeSet<HolderKey>,
}

impl Withdrawal {
    /// Begins with a state that is newer than the loss.
    pub fn new(state: &ClusterState, me: NodeId, bucket: Bucket) -> Self {
        let keys = held_by(state, me, bucket).map(|(key, _)| key).collect();
        Self { me, bucket, keys }
    }

    /// The next change; `None` if no other member holds any of the remaining records.
    pub fn next_command(&mut self, state: &ClusterState) -> Option<Command> {
        let (me, bucket) = (self.me, self.bucket);
        let own = held_by(state, me, bucket).filter(|(key, _)| self.keys.contains(key));
        let mut own = Vec::from_iter(own);
        self.keys = own.iter().map(|(key, _)| *key).collect();
        let is_other = |node: &NodeId| *node != me && state.nodes.contains_key(node);
        own.retain(|(_, holders)| holders.iter().any(is_other));
        if let Some(command) = end_terms(state, own.iter().map(|(key, _)| *key)) {
            return Some(command);
        }
        let changes = own.into_iter().map(|(key, holders)| HolderChange {
            bucket,
            key,
            expected: holders.to_vec(),
            holders: holders.iter().copied().filter(is_other).collect(),
        });
        let changes = Vec::from_iter(changes.take(MAX_HOLDER_CHANGES));
        (!changes.is_empty()).then_some(Command::SetHolders { changes })
    }

    /// Whether the records name other nodes for everything that was lost.
    pub fn is_complete(&self, state: &ClusterState) -> bool {
        self.keys.is_empty() && state.holders.contains_key(&self.bucket)
    }
}

/// The command that ends those of some terms that are running, because only terms that have ended are copied.
pub fn end_terms(state: &ClusterState, keys: impl Iterator<Item = HolderKey>) -> Option<Command> {
    let running = keys.filter_map(|key| {
        let record = state
            .shard(key.shard)
            .filter(|record| record.term == key.term)?;
        Some(ShardChange {
            shard: key.shard,
            expected: record.clone(),
            record: ShardRecord {
                term: record.term.next(),
                ..record.clone()
            },
        })
    });
    let changes = Vec::from_iter(running.take(MAX_SHARD_CHANGES));
    (!changes.is_empty()).then_some(Command::SetShards { changes })
}

/// Whether a node may have had data of a bucket that no other member has.
pub fn is_last_holder(state: &ClusterState, node: NodeId, bucket: Bucket) -> bool {
    let is_other = |other: &NodeId| *other != node && state.nodes.contains_key(other);
    !state.holders.contains_key(&bucket)
        || held_by(state, node, bucket).any(|(_, holders)| !holders.iter().any(is_other))
}

/// The records of a bucket that name a node, each with all its holders.
pub fn held_by(
    state: &ClusterState,
    node: NodeId,
    bucket: Bucket,
) -> impl Iterator<Item = (HolderKey, &[NodeId])> {
    let records = state
        .holders
        .get(&bucket)
        .into_iter()
        .flat_map(|records| records.iter());
    let named = records.filter(move |(_, holders)| holders.contains(&node));
    named.map(|(key, holders)| (*key, holders.as_slice()))
}
