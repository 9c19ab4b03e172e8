//! The roles of a process for the shards, by the shard map (production: `writer/roles.rs`).

use std::collections::BTreeSet;

use spandrel_assembler::Effects;
use spandrel_cluster::placement::least_replicas;
use spandrel_cluster::{FollowerShard, PrimaryShard};
use spandrel_model::ids::{Lsn, Term};
use spandrel_raft::ClusterState;
use spandrel_raft::state::{NodeState, ShardRecord};

use super::node::{Node, Role, Waiting};
use super::process::{page, set_mark};
use super::world::World;

impl World {
    /// Applies a new shard map.
    pub(crate) fn apply_map(&mut self, node: usize) {
        let state = self.map_of(node);
        let least = least_replicas(&state);
        for (shard, record) in state.shard_map.iter().enumerate() {
            self.apply_shard_record(node, shard, record, &state, least);
        }
        let Some(process) = self.nodes[node].process.as_mut() else {
            return;
        };
        let mut wanted = BTreeSet::new();
        for side in &process.sides {
            if let Role::Primary(primary) = &side.role {
                wanted.extend(primary.replicas.iter().map(|replica| replica.node));
            }
        }
        process.feeders.retain(|to, _| wanted.contains(to));
        for to in wanted {
            process.feeders.entry(to).or_default();
        }
        for shard in 0..state.shard_map.len() {
            self.advance(node, shard);
            self.requeue_deferred(node, shard);
        }
        self.attach_replicas(node);
    }

    fn apply_shard_record(
        &mut self,
        node: usize,
        shard: usize,
        record: &ShardRecord,
        state: &ClusterState,
        least: usize,
    ) {
        let Node {
            id, disk, process, ..
        } = &mut self.nodes[node];
        let (me, Some(process)) = (*id, process.as_mut()) else {
            return;
        };
        let side = &mut process.sides[shard];
        let alone = state.nodes.len() < 2;
        let led = matches!(&side.role, Role::Primary(led) if led.term == record.term);
        let leads = record.primary == me && (led || alone || record.term > side.found);
        let is_named = record.nodes().any(|node| node == me);
        let discarded_in = &mut disk[shard].discarded_in;
        if record.isr.contains(&me) && record.term > *discarded_in {
            *discarded_in = Term(0);
        }
        let follows = is_named && record.primary != me;
        match &mut side.role {
            Role::Primary(primary) if leads && primary.term == record.term => {
                primary.adopt(me, record, least);
            }
            Role::Follower(follower) if follows => follower.adopt(record.term, record.primary),
            _ if leads => self.lead(node, shard, record, least),
            _ if follows => self.follow(node, shard, record),
            Role::None if is_named || side.emptied => {}
            _ if is_named => self.leave(node, shard, record.term),
            _ => self.stand_by(node, shard, record, state),
        }
    }

    fn follow(&mut self, node: usize, shard: usize, record: &ShardRecord) {
        let Some((side, log)) = self.nodes[node].shard(shard) else {
            return;
        };
        let last = log.last_valid();
        let follower = match std::mem::replace(&mut side.role, Role::None) {
            Role::Primary(mut led) => {
                let mut follower = FollowerShard::new(record.term, record.primary, led.last);
                let given_up = led.take_uncommitted().into_iter();
                follower.take_over_uncommitted(given_up.map(|(lsn, work)| (lsn, work.content)));
                follower
            }
            _ => {
                let mut follower = FollowerShard::new(record.term, record.primary, last);
                if side.emptied {
                    follower.require_resync();
                }
                follower
            }
        };
        side.emptied = false;
        side.role = Role::Follower(follower);
        side.state.stop_deciding();
        side.effects.verdicts.clear();
        self.refuse_deferred(node, shard);
    }

    /// The shard has moved away: this node keeps its replica if the shard is expected back.
    fn stand_by(&mut self, node: usize, shard: usize, record: &ShardRecord, state: &ClusterState) {
        let id = self.nodes[node].id;
        let is_expected = match state.nodes.get(&id).map(|node| node.state) {
            Some(NodeState::Down) => true,
            Some(NodeState::Up) => self.planned(state)[shard].contains(&id),
            _ => false,
        };
        if is_expected && self.nodes[node].disk[shard].discarded_in == Term(0) {
            let process = self.nodes[node].process.as_mut();
            match process.map(|process| &mut process.sides[shard].role) {
                Some(Role::Follower(follower)) => follower.adopt(record.term, record.primary),
                _ => self.follow(node, shard, record),
            }
            let process = self.nodes[node].process.as_ref();
            if process.is_some_and(
                |process| matches!(&process.sides[shard].role, Role::Follower(it) if it.gains_by_standby()),
            ) {
                return;
            }
        }
        self.leave(node, shard, record.term);
    }

    /// The shard has moved away: the assembler discards it.
    fn leave(&mut self, node: usize, shard: usize, term: Term) {
        let Some((side, log)) = self.nodes[node].shard(shard) else {
            return;
        };
        log.discarded_in = term;
        side.role = Role::None;
        side.emptied = true;
        side.state.stop_deciding();
        side.effects = Effects::default();
        side.state.discard(Lsn(u64::MAX), log.last());
        side.state.mark_kept_ready();
        page(side, log);
        set_mark(side, log);
        self.refuse_deferred(node, shard);
    }

    fn lead(&mut self, node: usize, shard: usize, record: &ShardRecord, least: usize) {
        let Node {
            id, disk, process, ..
        } = &mut self.nodes[node];
        let (me, Some(process)) = (*id, process.as_mut()) else {
            return;
        };
        let side = &mut process.sides[shard];
        side.held.clear();
        let mut commits = Vec::new();
        let (local, last) = match std::mem::replace(&mut side.role, Role::None) {
            Role::Primary(mut primary) => {
                primary.next_term(me, record, least);
                side.role = Role::Primary(primary);
                return;
            }
            Role::Follower(follower) => {
                let place = (follower.durable_up_to(), follower.last);
                commits.extend(follower.into_pending());
                place
            }
            Role::None => {
                let last = disk[shard].last_valid();
                (last, last)
            }
        };
        side.generation += 1;
        // The assembler gets them before it starts to decide.
        for (lsn, content) in commits {
            self.apply(node, shard, lsn, &content);
        }
        let Some(process) = self.nodes[node].process.as_mut() else {
            return;
        };
        let side = &mut process.sides[shard];
        let primary = PrimaryShard::new(me, record, (local, last), least);
        side.decides = primary.inherited_is_durable();
        side.role = Role::Primary(Box::new(primary));
        let term = record.term;
        self.log_event(|| format!("node {} leads shard {shard} in term {}", me.0, term.0));
        self.perform(node, shard);
    }

    pub(crate) fn refuse_deferred(&mut self, node: usize, shard: usize) {
        let Some(process) = self.nodes[node].process.as_mut() else {
            return;
        };
        let side = &mut process.sides[shard];
        side.held.clear();
        side.generation += 1;
        side.deferred.clear();
        process.changes.remove(&shard);
        // Verdicts of a term that is over.
        let is_over = |waiting: &Waiting| waiting.shard == shard && waiting.generation.is_some();
        process.waiting.retain(|waiting| !is_over(waiting));
    }
}
