//! The changes that a node proposes for the shards that it leads, step by step (production: `replication/keeper.rs` and
//! `proposals.rs`).

use std::collections::BTreeMap;

use spandrel_cluster::placement::candidates;
use spandrel_cluster::{ProposedChange, Replica, ReplicaPhase, ShardProgress, proposed_changes};
use spandrel_model::ids::{NodeId, ShardId};
use spandrel_raft::ClusterState;
use spandrel_raft::state::ShardChange;

use super::node::{Hold, PendingChange, Role};
use super::world::{Event, MS, Proposal, World, shard_id};

/// Virtual milliseconds for which a shard's writes are paused before a change is given up.
const HOLD_MS: u64 = 150;

impl World {
    /// Looks for changes that the shards led by this node need.
    pub(crate) fn propose_changes(&mut self, node: usize) {
        self.continue_changes(node);
        let state = self.map_of(node);
        let plan = self.planned(&state);
        let Some(process) = self.nodes[node].process.as_ref() else {
            return;
        };
        if state.nodes.len() < 2 {
            return;
        }
        let mut progress: BTreeMap<ShardId, ShardProgress> = BTreeMap::new();
        for (shard, side) in process.sides.iter().enumerate() {
            let Role::Primary(led) = &side.role else {
                continue;
            };
            let nodes = |wanted: &dyn Fn(&Replica) -> bool| {
                let replicas = led.replicas.iter().filter(|replica| wanted(replica));
                replicas.map(|replica| replica.node).collect()
            };
            let one = ShardProgress {
                shard: shard_id(shard),
                term: led.term,
                complete: nodes(&|replica| replica.complete),
                diverged: nodes(&|replica| replica.diverged),
                caught_up: nodes(&|replica| replica.phase == ReplicaPhase::Live),
                // A resync here repeats all verdicts, which stands for the copy of the history.
                with_history: nodes(&|replica| replica.complete),
            };
            progress.insert(one.shard, one);
        }
        let is_in_doubt = process.changes.values().any(|one| one.in_doubt);
        let me = self.nodes[node].id;
        for change in proposed_changes(&state, me, &progress, &plan) {
            let shard = usize::from(change.shard.0);
            let process = self.nodes[node].process.as_ref();
            let is_pending = process.is_some_and(|process| process.changes.contains_key(&shard));
            let waits = change.pauses_writes && is_in_doubt;
            if !is_pending && !waits {
                self.begin_change(node, shard, change);
            }
        }
    }

    /// The planned placement of the shards.
    pub(crate) fn planned(&self, state: &ClusterState) -> Vec<Vec<NodeId>> {
        let candidates = candidates(state);
        let shards = 0..state.shard_map.len();
        let plan = shards.map(|shard| {
            let mut order = candidates.clone();
            if !order.is_empty() {
                let turn = (shard + self.turn) % order.len();
                order.rotate_left(turn);
            }
            order.truncate(usize::from(state.replication));
            order
        });
        plan.collect()
    }

    fn begin_change(&mut self, node: usize, shard: usize, change: ProposedChange) {
        let until = self.now + HOLD_MS * MS;
        let Some(process) = self.nodes[node].process.as_mut() else {
            return;
        };
        if change.pauses_writes {
            process.sides[shard].held.insert(Hold::Change);
        }
        let pending = PendingChange {
            change,
            proposed: None,
            in_doubt: false,
            until,
        };
        process.changes.insert(shard, pending);
        self.continue_changes(node);
    }

    fn continue_changes(&mut self, node: usize) {
        let shards: Vec<usize> = match self.nodes[node].process.as_ref() {
            Some(process) => process.changes.keys().copied().collect(),
            None => return,
        };
        for shard in shards {
            self.continue_change(node, shard);
        }
    }

    fn continue_change(&mut self, node: usize, shard: usize) {
        let now = self.now;
        let is_cut = self.nodes[node].settings_cut_until > now;
        let newest = self.newest().shard_map[shard].term;
        let Some(process) = self.nodes[node].process.as_mut() else {
            return;
        };
        let Some(pending) = process.changes.get_mut(&shard) else {
            return;
        };
        if pending.in_doubt {
            // A linearizable read shows whether the change was applied. The writer may learn of it later.
            if !is_cut {
                let changed = newest != pending.change.expected.term;
                return self.end_change(node, shard, changed);
            }
            return;
        }
        match pending.proposed {
            Some(_) if now > pending.until => pending.in_doubt = true,
            Some(_) => {}
            None if pending.change.pauses_writes => {
                let led = match &process.sides[shard].role {
                    Role::Primary(led) if led.term == pending.change.expected.term => Some(led),
                    _ => None,
                };
                let joining = pending.change.joining();
                let are_complete =
                    led.is_some_and(|led| joining.iter().all(|node| led.is_complete(*node)));
                if are_complete && led.is_some_and(|led| led.is_all_committed()) {
                    self.propose(node, shard);
                } else if !are_complete || now > pending.until {
                    self.end_change(node, shard, false);
                }
            }
            None => self.propose(node, shard),
        }
    }

    fn propose(&mut self, node: usize, shard: usize) {
        let one = &mut self.nodes[node];
        let (boot, now) = (one.boot, self.now);
        let is_lost = one.lost_proposals_until > now || one.settings_cut_until > now;
        let Some(process) = one.process.as_mut() else {
            return;
        };
        let Some(pending) = process.changes.get_mut(&shard) else {
            return;
        };
        self.next_proposal += 1;
        let number = self.next_proposal;
        pending.proposed = Some(number);
        pending.until = now + HOLD_MS * MS;
        let change = ShardChange {
            shard: pending.change.shard,
            expected: pending.change.expected.clone(),
            record: pending.change.record.clone(),
        };
        let is_cut = one.settings_cut_until > now;
        if is_lost && (is_cut || self.dice.chance(300)) {
            return;
        }
        self.proposals
            .insert(number, Proposal { node, boot, change });
        let (least, most) = if is_lost {
            (MS, 600 * MS)
        } else {
            (400, 6 * MS)
        };
        self.soon(least, most, Event::Proposal(number));
    }

    /// Handles the outcome of a proposal.
    pub(crate) fn proposed(&mut self, node: usize, number: u64, took: bool) {
        let one = &self.nodes[node];
        if one.lost_proposals_until > self.now || one.settings_cut_until > self.now {
            return;
        }
        let Some(process) = one.process.as_ref() else {
            return;
        };
        let mut kept = process.changes.iter();
        let shard = kept.find(|(_, pending)| pending.proposed == Some(number));
        if let Some(shard) = shard.map(|(shard, _)| *shard) {
            self.end_change(node, shard, took);
        }
    }

    /// Ends a change and resumes the shard's writes, unless the term has ended: the writer then has a new term soon.
    fn end_change(&mut self, node: usize, shard: usize, changed: bool) {
        let Some(process) = self.nodes[node].process.as_mut() else {
            return;
        };
        let Some(pending) = process.changes.remove(&shard) else {
            return;
        };
        let term_ends = pending.change.record.term != pending.change.expected.term;
        if pending.change.pauses_writes && !(changed && term_ends) {
            process.sides[shard].held.remove(&Hold::Change);
            self.requeue_deferred(node, shard);
        }
    }
}
