//! Serves the keeper when it changes the owners of a shard: reports the shard's progress, and pauses its writes.

use spandrel_cluster::{Replica, ReplicaPhase, ShardProgress};
use spandrel_model::ids::{NodeId, ShardId, Term};

use super::WriterState;
use super::pauses::{KeeperWaits, PauseReason};

impl WriterState {
    /// Pauses the writes of a shard, and answers once no record of it is in flight.
    pub(super) fn pause_for_keeper(&mut self, shard: ShardId, term: Term, waits: KeeperWaits) {
        if self
            .shards
            .led(shard)
            .is_none_or(|primary| primary.term != term)
        {
            let _ = waits.1.send(false);
            return;
        }
        self.pauses.begin_for_keeper(shard, waits);
        self.answer_keeper(shard);
    }

    pub(super) fn resume_for_keeper(&mut self, shard: ShardId, term: Term) {
        if self
            .shards
            .led(shard)
            .is_some_and(|primary| primary.term == term)
        {
            self.pauses.end_for_keeper(shard);
            self.requeue_deferred();
        }
    }

    /// Ends one reason for a pause. Records that waited get their numbers when it was the last one.
    pub(super) fn resume(&mut self, shard: ShardId, reason: PauseReason) {
        self.pauses.end(shard, reason);
        self.requeue_deferred();
    }

    /// Puts the records of shards that are no longer paused back to the head of the queue.
    pub(super) fn requeue_deferred(&mut self) {
        for records in self.pauses.take_ready() {
            self.queue.push_front(records);
        }
    }

    /// Answers the keeper when no record of the shard is in flight, or at once when a joining replica is no longer
    /// complete: it may have been lost since the keeper asked, and is not waited for then.
    pub(super) fn answer_keeper(&mut self, shard: ShardId) {
        let Some(joining) = self.pauses.keeper_waits_for(shard) else {
            return;
        };
        let Some(primary) = self.shards.led(shard) else {
            return;
        };
        let are_complete = joining.iter().all(|node| primary.is_complete(*node));
        if primary.is_all_committed() || !are_complete {
            self.pauses.answer_keeper(shard, are_complete);
        }
    }

    /// The progress of the shards that are led here.
    pub(super) fn progress(&self) -> Vec<ShardProgress> {
        let progress = self.shards.all_led().map(|(shard, primary)| {
            let nodes = |wanted: &dyn Fn(&Replica) -> bool| -> Vec<NodeId> {
                let wanted = primary.replicas.iter().filter(|replica| wanted(replica));
                wanted.map(|replica| replica.node).collect()
            };
            ShardProgress {
                shard,
                term: primary.term,
                complete: nodes(&|replica| replica.complete),
                diverged: nodes(&|replica| replica.diverged),
                caught_up: nodes(&|replica| replica.phase == ReplicaPhase::Live),
                with_history: nodes(&|replica| replica.has_history),
            }
        });
        progress.collect()
    }
}
