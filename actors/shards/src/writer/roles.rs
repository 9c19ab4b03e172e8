//! The node's role for each shard, as the shard map says, and the changes that follow from a new map.

use std::sync::Arc;

use ractor::{ActorProcessingErr, ActorRef};
use spandrel_cluster::placement::{ReplicaForecast, least_replicas};
use spandrel_cluster::{FollowerShard, PrimaryShard};
use spandrel_model::ids::{Lsn, ShardId, Term};
use spandrel_raft::ClusterState;
use spandrel_raft::state::ShardRecord;
use spandrel_runtime::{AssemblerMessage, ShardRole};

use super::local_shard::Role;
use super::work::Record;
use super::{WriterMessage, WriterState};

impl WriterState {
    /// Adopts a new map of the cluster.
    pub(super) async fn adopt(
        &mut self,
        myself: &ActorRef<WriterMessage>,
        map: Arc<ClusterState>,
    ) -> Result<(), ActorProcessingErr> {
        self.send_followed_commits();
        self.map = Arc::clone(&map);
        let least = least_replicas(&map);
        let back = ReplicaForecast::new(&map, self.shared.node);
        let mut changed = Vec::new();
        for (shard, record) in (0u16..).map(ShardId).zip(&map.shard_map) {
            self.adopt_shard(shard, record, least, &back);
            changed.push(shard);
        }
        self.announce_known();
        self.adopt_feeders(myself).await?;
        self.start_ticking(myself);
        // With fewer replicas to wait for, records may be committed now, and deferred ones numbered.
        self.advance(changed);
        self.requeue_deferred();
        self.attach_replicas(myself);
        Ok(())
    }

    fn adopt_shard(
        &mut self,
        id: ShardId,
        record: &ShardRecord,
        least: usize,
        back: &ReplicaForecast<'_>,
    ) {
        let me = self.shared.node;
        let Some(shard) = self.shards.get_mut(id) else {
            return;
        };
        // A term that an earlier process of this node led may have numbered records that this process does not know: a
        // replica that has left may hold them and come back. Alone in its cluster, the node goes on in the term.
        let is_alone = self.map.nodes.len() < 2;
        let is_led = matches!(&shard.role, Role::Primary(led) if led.term == record.term);
        let leads = record.primary == me && (is_led || is_alone || record.term > shard.found);
        let is_named = record.nodes().any(|node| node == me);
        let follows = is_named && record.primary != me;
        if record.isr.contains(&me) {
            self.shared.storage.checkpoints.in_sync(id, record.term);
        }
        match &mut shard.role {
            Role::Primary(primary) if leads && primary.term == record.term => {
                primary.adopt(me, record, least);
            }
            Role::Follower(follower) if follows => follower.adopt(record.term, record.primary),
            _ if leads => self.lead(id, record, least),
            _ if follows => self.follow(id, record),
            // It left the shard before, or would lead it in a term of an earlier process.
            Role::None if is_named || shard.is_discarded => {}
            _ if is_named => self.leave(id, record.term),
            // Also when the node starts, for what its journal holds of the shard.
            _ => self.stand_by(id, record, back),
        }
    }

    /// The map does not name this node. If it was only away for a moment and the shard will return to it, it keeps the
    /// shard's state, so that it can resume. Otherwise it discards it.
    fn stand_by(&mut self, id: ShardId, record: &ShardRecord, back: &ReplicaForecast<'_>) {
        if back.is_expected(id) && self.shared.storage.checkpoints.is_complete(id) {
            match self.shards.followed_mut(id) {
                Some(follower) => follower.adopt(record.term, record.primary),
                None => self.follow(id, record),
            }
            let follower = self.shards.followed_mut(id);
            if follower.is_some_and(|follower| follower.gains_by_standby()) {
                return;
            }
        }
        self.leave(id, record.term);
    }

    fn lead(&mut self, id: ShardId, record: &ShardRecord, least: usize) {
        let (me, shared) = (self.shared.node, Arc::clone(&self.shared));
        let Some(shard) = self.shards.get_mut(id) else {
            return;
        };
        let (local, last) = match std::mem::replace(&mut shard.role, Role::None) {
            Role::Primary(mut primary) => {
                // Usually no record is in flight, because writes were paused. A proposal that seemed lost may arrive late.
                primary.next_term(me, record, least);
                shard.role = Role::Primary(primary);
                self.pauses.end_all(id);
                self.pauses.new_term(id);
                return;
            }
            Role::Follower(follower) => {
                let local = follower.durable_up_to();
                // A joining replica that takes over after a loss may have received nothing since its resync began.
                let is_empty = follower.last == shared.storage.checkpoints.complete_after(id);
                let last = if is_empty { local } else { follower.last };
                let pending = follower.into_pending().into_iter();
                let commits = pending.map(|(lsn, record)| record.into_commit(lsn));
                shard.send_commits(commits.collect());
                (local, last)
            }
            Role::None => {
                let last = shared.storage.journal.last_valid(id);
                (last, last)
            }
        };
        shard.generation = shard.generation.next();
        let primary = PrimaryShard::new(me, record, (local, last), least);
        tracing::debug!(
            node = me.0,
            shard = id.0,
            term = record.term.0,
            last = last.0,
            "leads a shard"
        );
        // Until the last inherited verdict is known, its trace could be decided again.
        let role = if primary.inherited_is_durable() {
            ShardRole::Primary
        } else {
            ShardRole::Follower
        };
        shard.role = Role::Primary(Box::new(primary));
        shard.send_role(role);
        self.pauses.end_all(id);
        self.pauses.new_term(id);
    }

    fn follow(&mut self, id: ShardId, record: &ShardRecord) {
        let (term, primary) = (record.term, record.primary);
        let Some(shard) = self.shards.get_mut(id) else {
            return;
        };
        let follower = match std::mem::replace(&mut shard.role, Role::None) {
            Role::Primary(mut led) => {
                let mut follower = FollowerShard::new(term, primary, led.last);
                // The new primary says which of these records are committed. Their clients learn that the outcome is
                // unknown.
                let given_up = led.take_uncommitted().into_iter();
                follower
                    .take_over_uncommitted(given_up.map(|(lsn, work)| (lsn, work.into_record().0)));
                follower
            }
            _ => {
                let last = self.shared.storage.journal.last_valid(id);
                let mut follower = FollowerShard::new(term, primary, last);
                if shard.is_discarded {
                    follower.require_resync();
                }
                follower
            }
        };
        shard.is_discarded = false;
        tracing::debug!(
            node = self.shared.node.0,
            shard = id.0,
            term = term.0,
            last = follower.last.0,
            "follows a shard"
        );
        shard.role = Role::Follower(follower);
        self.stop_leading(id, ShardRole::Follower);
    }

    /// The shard is on other nodes: its state in memory is discarded.
    fn leave(&mut self, id: ShardId, term: Term) {
        tracing::debug!(node = self.shared.node.0, shard = id.0, "leaves a shard");
        self.shared.storage.checkpoints.discard(id, term);
        if let Some(shard) = self.shards.get_mut(id) {
            let last = match std::mem::replace(&mut shard.role, Role::None) {
                Role::Primary(mut primary) => {
                    drop(primary.take_uncommitted());
                    primary.last
                }
                Role::Follower(follower) => follower.last,
                Role::None => Lsn(0),
            };
            shard.is_discarded = true;
            let _ = shard.assembler().cast(AssemblerMessage::Left(last));
        }
        self.stop_leading(id, ShardRole::None);
    }

    /// Refuses the spans that wait for numbers of a shard that is not led here, drops its verdicts, and tells its
    /// assembler the new role.
    fn stop_leading(&mut self, id: ShardId, role: ShardRole) {
        self.queue.drop_verdicts(id);
        for waiting in self.pauses.forget(id) {
            if let Record::Spans(part) = waiting {
                part.ticket.refuse(id);
            }
        }
        if let Some(shard) = self.shards.get_mut(id) {
            shard.generation = shard.generation.next();
            shard.send_role(role);
        }
    }
}
