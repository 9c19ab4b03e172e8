//! The steps of a member that stops cleanly.

use std::sync::atomic::Ordering;
use std::time::Duration;

use spandrel_cluster::is_restoring_replicas;
use spandrel_raft::state::NodeState;
use spandrel_raft::{ClusterState, Command, choose_voters};
use tokio::time::timeout;

use super::Member;
use crate::limits::{SECOND_REPLICA_MS, STEP_DOWN_MS};

impl Member {
    /// Waits until the shards that an earlier stop has left with one in-sync replica have a second one. They may need
    /// this node's replica or its vote for that.
    pub(crate) async fn await_second_replicas(&self) {
        let mut states = self.settings.watch();
        let restored =
            states.wait_for(|state| !is_restoring_replicas(state) || !self.keeps_majority(state));
        let deadline = Duration::from_millis(SECOND_REPLICA_MS);
        if timeout(deadline, restored).await.is_err() {
            tracing::warn!("stopping although some shards have only one in-sync replica");
        }
    }

    /// Marks this node down and waits until other nodes lead its shards, so that they need not detect its silence.
    /// Returns after [`STEP_DOWN_MS`] in any case. Shards wait for this node if no other in-sync replica runs, or if the
    /// majority ends with it.
    pub(crate) async fn step_down(&self) {
        let me = self.node();
        let state = self.settings.state();
        let Some(record) = state.nodes.get(&me).filter(|_| state.nodes.len() > 1) else {
            return;
        };
        self.stopping.store(true, Ordering::Relaxed);
        if !self.keeps_majority(&state) {
            return;
        }
        let command = Command::SetNodeState {
            node: me,
            expected_incarnation: record.incarnation,
            expected: record.state,
            state: NodeState::Down,
        };
        let mut states = self.settings.watch();
        let handed_over = async {
            if let Err(error) = self.settings.propose(command).await {
                tracing::warn!(%error, "cannot tell the cluster that this node stops");
                return;
            }
            let _ = states.wait_for(|state| !self.awaits_failover(state)).await;
        };
        let deadline = Duration::from_millis(STEP_DOWN_MS);
        if timeout(deadline, handed_over).await.is_err() {
            tracing::warn!("stopping although this node still leads shards");
        }
        self.hand_over_lead().await;
    }

    /// If this node leads Raft, makes a voter the leader that runs and will keep its vote.
    async fn hand_over_lead(&self) {
        let (me, state) = (self.node(), self.settings.state());
        let voters = self.settings.members().voters;
        let staying = choose_voters(&state, &voters, me);
        let mut successors = voters.intersection(&staying).copied();
        let successor = successors.find(|node| *node != me && !state.is_down(*node));
        if let Some(successor) = successor.filter(|_| self.settings.leads()) {
            self.settings.hand_over_lead(successor).await;
        }
    }

    fn awaits_failover(&self, state: &ClusterState) -> bool {
        let me = self.node();
        let led = state.shard_map.iter().filter(|record| record.primary == me);
        let mut replicas = led.flat_map(|record| &record.isr);
        replicas.any(|node| *node != me && !state.is_down(*node)) && self.keeps_majority(state)
    }

    /// Whether the running nodes have the majority, or will once the votes of stopping nodes have moved.
    fn keeps_majority(&self, state: &ClusterState) -> bool {
        let voters = self.settings.members().voters;
        state.has_running_majority(&voters)
            || state.has_running_majority(&choose_voters(state, &voters, self.node()))
    }
}
