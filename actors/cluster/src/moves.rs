//! Which hours move from a full disk to an emptier one. Pure.
//!
//! A node gives up its whole block of an hour, because only that frees its disk. The taker first copies that block, and
//! becomes a further holder wherever the giver is one. The giver withdraws afterwards, so no step leaves fewer copies or zones than before.

use std::collections::BTreeSet;

use spandrel_model::ids::{Bucket, NodeId, ShardId};
use spandrel_raft::ClusterState;
use spandrel_raft::limits::{MAX_COPIES, MAX_HOLDER_CHANGES};
use spandrel_raft::state::{HolderChange, HolderKey, NodeState};

use crate::limits::{RELEASE_MARGIN_PER_MILLE, UNEVEN_PER_MILLE};
use crate::withdrawal::held_by;

/// How full a disk is.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct DiskFill {
    /// Bytes in use, by any program.
    pub used: u64,
    /// Bytes that may be in use while the node still takes shards; 0 if unknown.
    pub usable: u64,
}

impl DiskFill {
    #[must_use]
    pub fn per_mille(self) -> u128 {
        u128::from(self.used) * 1_000 / u128::from(self.usable.max(1))
    }

    #[must_use]
    pub fn without(self, bytes: u64) -> Self {
        let used = self.used.saturating_sub(bytes);
        Self { used, ..self }
    }

    /// Whether a node with this disk should give up a block that the taker holds already.
    #[must_use]
    pub fn should_release_to(self, taker: Self) -> bool {
        self.usable > 0
            && taker.usable > 0
            && self.per_mille() >= taker.per_mille() + RELEASE_MARGIN_PER_MILLE
    }

    /// Whether a block of this size should move to the taker. It stays the emptier one, so the block never moves back.
    #[must_use]
    pub fn should_give(self, taker: Self, bytes: u64) -> bool {
        let used = taker.used.saturating_add(bytes);
        let after = Self { used, ..taker };
        self.should_release_to(after)
            && after.used < after.usable
            && self.per_mille() >= taker.per_mille() + UNEVEN_PER_MILLE
            && self.without(bytes).per_mille() >= after.per_mille()
    }

    /// The bytes that this disk lacks to be as full as it and the others are on average.
    #[must_use]
    pub fn room_until_even(self, others: &[Self]) -> u64 {
        let all = || others.iter().chain([&self]);
        let used: u128 = all().map(|disk| u128::from(disk.used)).sum();
        let usable: u128 = all().map(|disk| u128::from(disk.usable)).sum();
        let even = used.saturating_mul(self.usable.into()) / usable.max(1);
        u64::try_from(even).map_or(0, |even| even.saturating_sub(self.used))
    }
}

/// The move of one node's block.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Move {
    pub bucket: Bucket,
    pub giver: NodeId,
    pub taker: NodeId,
}

/// What a move needs next.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum MoveStep {
    /// The taker copies the whole block, and becomes a holder of these records.
    Copy(BTreeSet<HolderKey>),
    /// The giver makes these changes, in one command. It may then remove its block, if the taker has the same spans.
    Release(Vec<HolderChange>),
}

impl Move {
    /// The next step; `None` if the block must stay where it is.
    #[must_use]
    pub fn next_step(self, state: &ClusterState) -> Option<MoveStep> {
        let (taker, records) = (
            state.nodes.get(&self.taker)?,
            state.holders.get(&self.bucket)?,
        );
        let given = Vec::from_iter(held_by(state, self.giver, self.bucket));
        let taken = BTreeSet::from_iter(held_by(state, self.taker, self.bucket).map(|it| it.0));
        let shards = BTreeSet::from_iter(given.iter().map(|(key, _)| key.shard));
        let keeps_whole_holders = |shard: &ShardId| {
            let terms = || records.iter().filter(|(key, _)| key.shard == *shard);
            let is_whole = |node: &NodeId| terms().all(|(_, holders)| holders.contains(node));
            let whole = state.nodes.keys().filter(|node| is_whole(node)).count();
            !(is_whole(&self.giver) && is_whole(&self.taker)) || whole > state.replication.into()
        };
        let is_safe = taker.state == NodeState::Up
            && self.giver != self.taker
            && given.len() <= MAX_HOLDER_CHANGES
            && given.iter().all(|(_, it)| self.keeps_enough(state, it))
            && shards.iter().all(keeps_whole_holders);
        if !is_safe {
            return None;
        }
        // A block without a record is left from a move, if the taker holds anything of its hour.
        if given.iter().all(|(key, _)| taken.contains(key)) {
            let changes = given.into_iter().map(|(key, holders)| HolderChange {
                bucket: self.bucket,
                key,
                expected: holders.to_vec(),
                holders: Vec::from_iter(holders.iter().copied().filter(|it| *it != self.giver)),
            });
            return (!taken.is_empty()).then(|| MoveStep::Release(changes.collect()));
        }
        // With other spans of the same shards, the taker could not show that it has those of the giver.
        let is_new = taken.iter().all(|key| !shards.contains(&key.shard));
        let has_room = given.iter().all(|(_, holders)| holders.len() < MAX_COPIES);
        (is_new && has_room).then(|| MoveStep::Copy(given.iter().map(|(key, _)| *key).collect()))
    }

    /// Whether enough running nodes in enough zones hold a record once the taker has replaced the giver.
    fn keeps_enough(self, state: &ClusterState, holders: &[NodeId]) -> bool {
        let wanted = usize::from(state.replication);
        let zones = |nodes: &BTreeSet<NodeId>| {
            BTreeSet::from_iter(nodes.iter().map(|node| state.zone(*node))).len()
        };
        let mut before = BTreeSet::from_iter(holders.iter().copied());
        before.retain(|node| state.nodes.contains_key(node));
        let mut after = before.clone();
        after.insert(self.taker);
        after
            .retain(|node| *node != self.giver && state.is_staying(*node) && !state.is_down(*node));
        after.len() >= wanted && zones(&after) >= zones(&before).min(wanted)
    }
}

#[cfg(test)]
#[path = "moves_test.rs"]
mod moves_test;
