//! The state with which survivors continue after the majority of the voters is lost.

use std::collections::BTreeSet;
use std::sync::Arc;

use spandrel_model::ids::{NodeId, ShardId, Term};

use super::{ClusterState, Conflict, NodeState, ShardRecord};

/// Data that is lost when a cluster is recovered without some of its nodes.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Losses {
    /// Shards without an in-sync survivor: their undecided traces, and those that are not in a block yet, are lost.
    pub shards: Vec<ShardId>,
    /// Pieces of older data (bucket, shard, term) that only lost nodes held.
    pub pieces: usize,
}

impl ClusterState {
    /// The state of a new cluster with the remaining nodes, none of which has registered yet. Each shard begins a new
    /// term, which fences all earlier messages. Its primary is the old one if that remains, else an in-sync replica,
    /// else the next best node: a joining replica, or one that held the shard last.
    ///
    /// # Errors
    /// A [`Conflict`] naming a lost node that is not in the cluster, or saying that no node would remain.
    pub fn without(
        &self,
        cluster_id: u64,
        lost: &BTreeSet<NodeId>,
    ) -> Result<(Self, Losses), Conflict> {
        if let Some(unknown) = lost.iter().find(|node| !self.nodes.contains_key(node)) {
            return Err(Conflict::UnknownNode { node: *unknown });
        }
        let mut state = self.clone();
        state.cluster_id = cluster_id;
        state.nodes.retain(|node, _| !lost.contains(node));
        if state.nodes.is_empty() {
            return Err(Conflict::invalid("lost nodes", "no node would be left"));
        }
        state.start_ids.retain(|node, _| !lost.contains(node));
        state.leaving.retain(|node| !lost.contains(node));
        for (node, record) in &mut state.nodes {
            if record.state == NodeState::Draining {
                state.leaving.insert(*node);
            }
            record.state = NodeState::Down;
        }
        let mut losses = Losses::default();
        let left: BTreeSet<NodeId> = state.nodes.keys().copied().collect();
        let mut survivors = left.iter().copied().cycle();
        for (shard, record) in (0..).map(ShardId).zip(&mut state.shard_map) {
            let mut successor = || {
                self.newest_holder(shard, &left)
                    .or_else(|| survivors.next())
            };
            if !restrict(record, lost, &mut successor) {
                losses.shards.push(shard);
            }
        }
        for bucket in state.holders.values_mut() {
            for holders in Arc::make_mut(bucket).values_mut() {
                // Data without a holder stays on record, so that queries continue to report it as missing.
                if holders.iter().all(|node| lost.contains(node)) {
                    losses.pieces += 1;
                } else {
                    holders.retain(|node| !lost.contains(node));
                }
            }
        }
        Ok((state, losses))
    }

    /// The one of these nodes that holds the newest data of a shard: its journal has the most of it.
    #[must_use]
    pub fn newest_holder(&self, shard: ShardId, left: &BTreeSet<NodeId>) -> Option<NodeId> {
        let left = |holders: &[NodeId]| holders.iter().find(|node| left.contains(node)).copied();
        let records = self.holders.iter().flat_map(|(bucket, records)| {
            let of_shard = records.iter().filter(|(key, _)| key.shard == shard);
            of_shard.map(|(key, holders)| ((key.term, *bucket), holders))
        });
        let of_left = records.filter_map(|(age, holders)| Some((age, left(holders)?)));
        of_left.max_by_key(|(age, _)| *age).map(|(_, node)| node)
    }
}

/// Begins the next term of a shard on the remaining nodes. False when none of them has every acknowledged record.
fn restrict(
    record: &mut ShardRecord,
    lost: &BTreeSet<NodeId>,
    successor: &mut dyn FnMut() -> Option<NodeId>,
) -> bool {
    let is_left = |node: &NodeId| !lost.contains(node);
    record.term = Term(record.term.0.saturating_add(1));
    record.isr.retain(is_left);
    // Joining replicas and move targets start over: they may depend on a replica that is gone.
    let joining = std::mem::take(&mut record.joining)
        .into_iter()
        .find(is_left);
    let target = record.moving_to.take().filter(is_left);
    if let Some(first) = record.isr.first() {
        if !record.isr.contains(&record.primary) {
            record.primary = *first;
        }
        return true;
    }
    // A joining replica has at least the newest records. There always is a successor, since some node remains.
    if let Some(primary) = joining.or(target).or_else(successor) {
        record.primary = primary;
        record.isr = vec![primary];
    }
    false
}
