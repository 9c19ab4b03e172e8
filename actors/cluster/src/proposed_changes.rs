//! The changes of the shard map that a primary proposes. Pure: the keeper submits them one at a time.

use std::collections::{BTreeMap, BTreeSet};

use spandrel_model::ids::{NodeId, ShardId, Term};
use spandrel_raft::ClusterState;
use spandrel_raft::limits::MAX_REPLICATION;
use spandrel_raft::state::{NodeState, ShardRecord};

use crate::copies::recent::can_replace;
use crate::limits::{MAX_HANDOVERS, MAX_RESYNCS};
use crate::placement::{Replicas, least_replicas};

/// The replicas of a shard that this node leads.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ShardProgress {
    pub shard: ShardId,
    pub term: Term,
    /// Joining replicas that have all records.
    pub complete: Vec<NodeId>,
    /// Followers that hold discarded records and need a resync.
    pub diverged: Vec<NodeId>,
    /// Followers that get new records directly.
    pub caught_up: Vec<NodeId>,
    /// Complete replicas that also have the shard's history.
    pub with_history: Vec<NodeId>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ProposedChange {
    pub shard: ShardId,
    /// The current record.
    pub expected: ShardRecord,
    /// The proposed record.
    pub record: ShardRecord,
    /// Writes must be paused and all records committed before the change.
    pub pauses_writes: bool,
}

impl ProposedChange {
    /// The joining replicas that this change admits to the in-sync set.
    pub fn joining(&self) -> Vec<NodeId> {
        let before = &self.expected.joining;
        let joining = self.record.isr.iter().copied();
        joining.filter(|node| before.contains(node)).collect()
    }
}

/// The changes that node `me` proposes, at most one per shard. `progress` has the shards that this process has led
/// since the start of their term; `plan` is the placement plan, by shard.
pub fn proposed_changes(
    state: &ClusterState,
    me: NodeId,
    progress: &BTreeMap<ShardId, ShardProgress>,
    plan: &[Replicas],
) -> Vec<ProposedChange> {
    let shards = (0u16..).map(ShardId).zip(&state.shard_map);
    let mine = shards.filter(|(_, record)| record.primary == me);
    // The copy of a history takes minutes, and must not keep another shard from its second replica.
    let resyncs = mine.clone().map(|(shard, record)| {
        let complete = progress.get(&shard).map_or(0, |known| known.complete.len());
        record.joining.len().saturating_sub(complete)
    });
    let resyncs = resyncs.sum();
    let mut budget = Budget {
        resyncs: MAX_RESYNCS.saturating_sub(resyncs),
        handovers: MAX_HANDOVERS,
    };
    let proposed_changes = mine.filter_map(|(shard, record)| {
        let wanted = wanted_replicas(state, record, plan.get(usize::from(shard.0))?);
        let known = progress
            .get(&shard)
            .filter(|known| known.term == record.term);
        let led = LedShard {
            state,
            me,
            record,
            wanted: &wanted,
        };
        match known {
            None => led.start_new_term(shard),
            Some(known) => led.most_urgent_change(known, &mut budget),
        }
    });
    proposed_changes.collect()
}

/// The planned replicas of a shard, except that a node with a nearly full disk gets no new replica while an existing
/// one can stay where it is.
fn wanted_replicas(state: &ClusterState, record: &ShardRecord, plan: &[NodeId]) -> Replicas {
    let is = |node: &NodeId, wanted| {
        let known = state.nodes.get(node);
        known.is_some_and(|known| known.state == wanted)
    };
    let has = |node: &NodeId| record.isr.contains(node) || record.joining.contains(node);
    let fits = |node: &&NodeId| is(node, NodeState::Up) || has(node);
    let mut suited: Replicas = plan.iter().filter(fits).copied().collect();
    let copies = record.isr.iter().chain(&record.joining);
    let up = copies.clone().filter(|node| is(node, NodeState::Up));
    let full = copies.filter(|node| is(node, NodeState::Full));
    for node in up.chain(full).chain(plan) {
        if suited.len() < plan.len() && !suited.contains(node) {
            suited.push(*node);
        }
    }
    suited
}

/// How many more resyncs and handovers may start.
struct Budget {
    resyncs: usize,
    handovers: usize,
}

struct LedShard<'a> {
    state: &'a ClusterState,
    me: NodeId,
    record: &'a ShardRecord,
    /// The wanted replicas, the primary first.
    wanted: &'a [NodeId],
}

impl LedShard<'_> {
    fn is(&self, node: NodeId, states: &[NodeState]) -> bool {
        let known = self.state.nodes.get(&node);
        known.is_some_and(|node| states.contains(&node.state))
    }

    /// Whether a replica has the recent hours of another one. A node with a nearly full disk copies nothing, and must be
    /// relieved at once.
    fn can_replace(&self, shard: ShardId, node: NodeId, other: NodeId) -> bool {
        let is_full = |node| self.is(node, &[NodeState::Full]);
        is_full(node) || is_full(other) || can_replace(self.state, shard, node, other)
    }

    fn propose(&self, shard: ShardId, record: ShardRecord, pauses_writes: bool) -> ProposedChange {
        ProposedChange {
            shard,
            expected: self.record.clone(),
            record,
            pauses_writes,
        }
    }

    /// Starts a new term for a shard that this node led before the process started. The old process may have given
    /// record numbers to followers, even ones that have left since, and this one does not know them. A single node has
    /// no followers.
    fn start_new_term(&self, shard: ShardId) -> Option<ProposedChange> {
        let alone = self.state.nodes.len() < 2;
        (!alone).then(|| {
            let record = ShardRecord {
                term: self.record.term.next(),
                ..self.record.clone()
            };
            self.propose(shard, record, false)
        })
    }

    fn most_urgent_change(
        &self,
        known: &ShardProgress,
        budget: &mut Budget,
    ) -> Option<ProposedChange> {
        let shard = known.shard;
        self.shrink(shard, known)
            .or_else(|| self.resync_diverged(shard, known))
            .or_else(|| self.make_room(shard, known))
            .or_else(|| self.admit(shard, known))
            .or_else(|| self.add(shard, budget))
            .or_else(|| self.hand_over(shard, known, budget))
            .or_else(|| self.remove_surplus(shard, known))
    }

    /// Removes nodes that are down. Also removes nodes with nearly full disks that the plan does not need, once enough
    /// replicas are on healthy nodes, and then also joining replicas that would copy the history for nothing.
    fn shrink(&self, shard: ShardId, known: &ShardProgress) -> Option<ProposedChange> {
        let up = self.record.isr.iter();
        let up = up.filter(|node| self.is(**node, &[NodeState::Up])).count();
        let has_enough = up >= least_replicas(self.state);
        let stays = |node: &NodeId| {
            *node == self.me
                || self.is(*node, &[NodeState::Up, NodeState::Draining])
                || self.is(*node, &[NodeState::Full]) && (!has_enough || self.wanted.contains(node))
        };
        let mut record = self.record.clone();
        // An interrupted `node remove` of this node may have named a successor.
        record.moving_to = None;
        record.isr.retain(stays);
        let copies_history =
            |node| known.complete.contains(&node) && !known.with_history.contains(&node);
        let is_needed =
            |node: &NodeId| !has_enough || self.wanted.contains(node) || !copies_history(*node);
        record.joining.retain(|node| stays(node) && is_needed(node));
        (record != *self.record).then(|| self.propose(shard, record, false))
    }

    /// Moves in-sync replicas with discarded records to the joining ones, so that they get a resync.
    fn resync_diverged(&self, shard: ShardId, known: &ShardProgress) -> Option<ProposedChange> {
        let diverged = |node: &NodeId| known.diverged.contains(node);
        let mut record = self.record.clone();
        let (out, stay): (Vec<NodeId>, Vec<NodeId>) =
            record.isr.iter().partition(|node| diverged(node));
        if out.is_empty() {
            return None;
        }
        record.isr = stay;
        record.joining.extend(out);
        record.joining.sort_unstable();
        record.joining.dedup();
        Some(self.propose(shard, record, false))
    }

    /// Removes a surplus replica early if the in-sync set cannot take the complete ones. Surplus replicas add up when
    /// many nodes join in a row, because each of them changes the plan.
    fn make_room(&self, shard: ShardId, known: &ShardProgress) -> Option<ProposedChange> {
        if self.record.isr.len() + known.complete.len() <= usize::from(MAX_REPLICATION) {
            return None;
        }
        let mut replicas = self.record.joining.iter().chain(&self.record.isr);
        let surplus = replicas.find(|node| !self.wanted.contains(node) && **node != self.me)?;
        let mut record = self.record.clone();
        record.isr.retain(|node| node != surplus);
        record.joining.retain(|node| node != surplus);
        Some(self.propose(shard, record, false))
    }

    /// Admits replicas that have the history to the in-sync set. This takes a new term, so that the members of a term hold
    /// everything that was written in it.
    fn admit(&self, shard: ShardId, known: &ShardProgress) -> Option<ProposedChange> {
        let full =
            |node: &NodeId| known.with_history.contains(node) && known.caught_up.contains(node);
        let mut record = self.record.clone();
        let (full, rest): (Vec<NodeId>, Vec<NodeId>) =
            record.joining.iter().partition(|node| full(node));
        if full.is_empty() {
            return None;
        }
        record.joining = rest;
        record.isr.extend(full);
        record.isr.sort_unstable();
        record.term = record.term.next();
        Some(self.propose(shard, record, true))
    }

    /// Adds a replica that is wanted and missing.
    fn add(&self, shard: ShardId, budget: &mut Budget) -> Option<ProposedChange> {
        let has_replica =
            |node: &NodeId| self.record.isr.contains(node) || self.record.joining.contains(node);
        let mut missing = self.wanted.iter().copied();
        let takes = |node: NodeId| self.is(node, &[NodeState::Up, NodeState::Full]);
        let new = missing.find(|node| !has_replica(node) && takes(*node))?;
        budget.resyncs = budget.resyncs.checked_sub(1)?;
        let mut record = self.record.clone();
        record.joining.push(new);
        record.joining.sort_unstable();
        Some(self.propose(shard, record, false))
    }

    /// Hands the shard over to the planned primary, if that is in sync, has caught up and is whole.
    fn hand_over(
        &self,
        shard: ShardId,
        known: &ShardProgress,
        budget: &mut Budget,
    ) -> Option<ProposedChange> {
        let to = *self.wanted.first()?;
        let ready = to != self.me
            && self.can_replace(shard, to, self.me)
            && self.record.isr.contains(&to)
            && self.record.joining.is_empty()
            && known.caught_up.contains(&to)
            && self.is(to, &[NodeState::Up, NodeState::Full]);
        if !ready {
            return None;
        }
        budget.handovers = budget.handovers.checked_sub(1)?;
        let record = ShardRecord {
            term: self.record.term.next(),
            primary: to,
            ..self.record.clone()
        };
        Some(self.propose(shard, record, true))
    }

    /// Removes one surplus replica, once all wanted ones are in sync and whole.
    fn remove_surplus(&self, shard: ShardId, known: &ShardProgress) -> Option<ProposedChange> {
        let wanted: BTreeSet<NodeId> = self.wanted.iter().copied().collect();
        let in_sync = |node: &NodeId| {
            self.record.isr.contains(node) && (*node == self.me || known.caught_up.contains(node))
        };
        if !wanted.iter().all(in_sync) {
            return None;
        }
        let extra = |node: &&NodeId| {
            let mut successors = wanted.iter();
            !wanted.contains(node)
                && **node != self.me
                && successors.all(|successor| self.can_replace(shard, *successor, **node))
        };
        let extra = *self.record.isr.iter().find(extra)?;
        let mut record = self.record.clone();
        record.isr.retain(|node| *node != extra);
        Some(self.propose(shard, record, false))
    }
}

#[cfg(test)]
#[path = "proposed_changes_test.rs"]
mod tests;
