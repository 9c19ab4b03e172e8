//! Administration of the cluster by its operators.

use spandrel_cluster::copies::count_held_only_by;
use spandrel_cluster::{release_shards, waiting_shards};
use spandrel_model::amount::counted;
use spandrel_model::cluster::ClusterView;
use spandrel_model::error::{ErrorClass, PortError};
use spandrel_model::ids::{Bucket, NodeId};
use spandrel_raft::state::NodeState;
use spandrel_raft::{ClusterState, Command, Conflict, ProposeError};
use spandrel_runtime::limits::PRESSURE_RETRY_MS;

use super::view::{LocalView, cluster_view, versions};
use super::{Contact, Member};

fn unavailable(error: ProposeError) -> PortError {
    PortError::unavailable("settings", error.to_string(), PRESSURE_RETRY_MS)
}

fn refused(code: &'static str, message: String) -> PortError {
    PortError::new(ErrorClass::Invalid, code, message)
}

impl Member {
    pub(crate) async fn view(&self) -> ClusterView {
        let (this, known) = (self.node(), self.settings.state());
        let others = known.nodes.keys().copied();
        let others = others.filter(|id| *id != this).collect();
        let versions = versions(self, others);
        let contact = Contact::new(self.settings.clone());
        let (versions, is_confirmed) = tokio::join!(versions, contact.is_fresh());
        let members = self.settings.members();
        // Raft goes on naming a leader that is dead or has lost its majority. A follower that is slow to get the
        // confirmation has lost nothing while it reaches the leader and a majority.
        let leader = self.settings.leader().filter(|leader| {
            let answers = |node: &NodeId| versions.contains_key(node);
            let voters = members.voters.iter().filter(|voter| answers(voter));
            let has_majority = voters.count() > members.voters.len() / 2;
            is_confirmed || (*leader != this && answers(leader) && has_majority)
        });
        let peers = self.link.peers().borrow().clone();
        let silences = peers.iter();
        let silent_for = silences.map(|(id, peer)| (*id, peer.last_heard.elapsed()));
        cluster_view(&LocalView {
            this,
            state: &known,
            members: &members,
            leader,
            silent_for: silent_for.collect(),
            versions,
        })
    }

    /// Why this node is not ready; `None` if it is.
    pub(crate) fn not_ready(&self) -> Option<String> {
        let state = self.settings.state();
        match state.nodes.get(&self.node()).map(|node| node.state) {
            Some(NodeState::Up | NodeState::Draining | NodeState::Full) => None,
            Some(NodeState::Down) => Some("the cluster has marked this node down".to_owned()),
            None => Some("this node has not received the cluster's settings yet".to_owned()),
        }
    }

    /// Marks this node as draining, so that it hands over its shards.
    pub(crate) async fn leave(&self, accepts_loss: bool) -> Result<(), PortError> {
        let this = self.node();
        let state = self.settings.linearizable().await.map_err(unavailable)?;
        let up = |(id, node): (&NodeId, &spandrel_raft::state::NodeRecord)| {
            *id != this && node.state == NodeState::Up
        };
        if !state.nodes.iter().any(up) {
            let message = "no other node is up that could take the shards of this one";
            return Err(refused("last_node", message.to_owned()));
        }
        let Some(record) = state.nodes.get(&this) else {
            return Err(unknown(this));
        };
        if record.state == NodeState::Draining {
            return Ok(());
        }
        let stays = |(id, node): &(&NodeId, &spandrel_raft::state::NodeRecord)| {
            **id != this && matches!(node.state, NodeState::Up | NodeState::Full)
        };
        let staying = state.nodes.iter().filter(stays).count();
        if !accepts_loss && staying < usize::from(state.replication) {
            let message = format!(
                "{} would stay for {}, so all data would have fewer copies, and leaving cannot be undone: first add a node with `spandrel node join`, or confirm it with --i-accept-loss",
                counted(staying, "running node", "running nodes"),
                counted(u32::from(state.replication), "replica", "replicas")
            );
            return Err(refused("loss", message));
        }
        let command = Command::Drain {
            node: this,
            expected_epoch: state.epoch,
        };
        match self.settings.propose(command).await {
            // Another node may have begun to leave, so all is checked again.
            Err(ProposeError::Conflict(Conflict::Changed { .. })) => {
                return Box::pin(self.leave(accepts_loss)).await;
            }
            outcome => outcome.map_err(unavailable)?,
        };
        tracing::info!(node = this.0, "this node leaves: it takes no new shards");
        Ok(())
    }

    /// Removes a node from the cluster.
    pub(crate) async fn remove(
        &self,
        node: NodeId,
        accepts_loss: bool,
        now: Bucket,
    ) -> Result<(), PortError> {
        // Linearizable: two nodes with the only copies of the same data must not be removed by requests to different
        // nodes.
        let state = self.settings.linearizable().await.map_err(unavailable)?;
        let Some(record) = state.nodes.get(&node) else {
            return Err(unknown(node));
        };
        let id = node.0;
        if node == self.node() {
            let message =
                format!("node {id} is the one that was asked: ask another node to remove it");
            return Err(refused("own_node", message));
        }
        if matches!(record.state, NodeState::Up | NodeState::Full) {
            let message = format!(
                "node {id} is up: let it hand over by `spandrel node leave` there, or stop it for good"
            );
            return Err(refused("node_is_up", message));
        }
        if !accepts_loss && let Some(data) = only_copies(&state, node) {
            let message = format!(
                "no other running node has {data} that node {id} holds: start it again and let it leave, or remove it with --i-accept-loss"
            );
            return Err(refused("only_copy", message));
        }
        // All steps follow from the state that was checked. If the controller has changed a shard since, all is checked again.
        let mut planned = ClusterState::clone(&state);
        while let Some(command) = release_shards(&planned, node, now) {
            tracing::warn!(node = id, %command, "shards stop waiting for a node that is removed");
            planned
                .apply(&command)
                .map_err(|conflict| unavailable(conflict.into()))?;
            match self.settings.propose(command).await {
                Err(ProposeError::Conflict(Conflict::ShardChanged { .. })) => {
                    return Box::pin(self.remove(node, accepts_loss, now)).await;
                }
                outcome => outcome.map_err(unavailable)?,
            };
        }
        let command = Command::RemoveNode {
            node,
            expected_incarnation: record.incarnation,
        };
        match self.settings.propose(command).await {
            Ok(_) => Ok(()),
            Err(ProposeError::Conflict(conflict @ Conflict::NodeInUse { .. })) => {
                let message = format!(
                    "{conflict}: wait until other nodes hold its shards; `spandrel node status` shows how far they are"
                );
                Err(refused("node_in_use", message))
            }
            Err(ProposeError::Conflict(Conflict::UnknownNode { .. })) => Err(unknown(node)),
            Err(error) => Err(unavailable(error)),
        }
    }
}

/// Describes the data that may be lost with a node; `None` if running nodes have all of it.
fn only_copies(state: &ClusterState, node: NodeId) -> Option<String> {
    let waiting = waiting_shards(state)
        .into_iter()
        .filter_map(|shard| state.shard(shard));
    let shards = waiting.filter(|record| record.isr.contains(&node)).count();
    let pieces = count_held_only_by(state, node);
    let older = format!("{} of older data", counted(pieces, "piece", "pieces"));
    if shards == 0 {
        return (pieces > 0).then_some(older);
    }
    let shards = counted(shards, "shard", "shards");
    Some(format!("the newest spans of {shards} and {older}"))
}

fn unknown(node: NodeId) -> PortError {
    let message = format!("node {} is not in the cluster", node.0);
    PortError::new(ErrorClass::NotFound, "unknown_node", message)
}
