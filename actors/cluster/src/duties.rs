//! The next actions of the Raft leader, given what it sees. Pure.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use spandrel_model::ids::NodeId;
use spandrel_raft::state::{NodeRecord, NodeState, ShardRecord};
use spandrel_raft::{ClusterState, Command, Members, choose_voters};

use super::failover::failovers;
use crate::limits::{DOWN_AFTER_MS, LEADER_GRACE_MS, MAX_ROUND_COMMANDS};

/// The inputs of the leader's decisions.
#[derive(Debug, Clone, Copy)]
pub struct View<'a> {
    pub this: NodeId,
    /// How long this node has been leader. It did not watch the other nodes before, so longer silence means nothing.
    pub leading_for: Duration,
    pub state: &'a ClusterState,
    /// The members of the Raft group.
    pub members: &'a Members,
    /// How long each peer has been silent. Peers that the links do not know yet are missing.
    pub silent_for: &'a BTreeMap<NodeId, Duration>,
}

/// An action of the leader. The duties of one round do not depend on each other.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Duty {
    Propose(Command),
    /// Add a node to the Raft group as a learner.
    AddLearner(NodeId),
    /// Make exactly these nodes voters.
    SetVoters(BTreeSet<NodeId>),
    /// Remove nodes from the Raft group.
    RemoveLearners(BTreeSet<NodeId>),
}

/// The next duties: at most [`MAX_ROUND_COMMANDS`] commands and one change of the Raft group. Duties that depend on
/// them follow in the next round.
#[must_use]
pub fn duties(view: &View<'_>) -> Vec<Duty> {
    let grace = Duration::from_millis(LEADER_GRACE_MS);
    if view.leading_for < grace || !view.state.is_seeded() {
        return Vec::new();
    }
    let mut commands: Vec<Command> = silent_nodes(view).collect();
    if commands.is_empty() && view.state.has_running_majority(&view.members.voters) {
        // Failovers wait until all silent nodes are marked down: a shard must not fail over to a node that is silent
        // too.
        commands.extend(failovers(view.state));
    }
    let commands = commands.into_iter().take(MAX_ROUND_COMMANDS);
    commands
        .map(Duty::Propose)
        .chain(membership_change(view))
        .collect()
}

/// The voter that should take over because the leader has left. The leader first hands over its shards, whose
/// writes would otherwise be paused during the election.
#[must_use]
pub fn next_leader(state: &ClusterState, members: &Members, leader: NodeId) -> Option<NodeId> {
    let mut replicas = state.shard_map.iter().flat_map(ShardRecord::nodes);
    let has_left = !state.is_staying(leader)
        && !members.voters.contains(&leader)
        && replicas.all(|node| node != leader);
    let mut voters = members.voters.iter().copied();
    voters.find(|voter| has_left && !state.is_down(*voter))
}

/// Commands that mark nodes down that have been silent for too long.
fn silent_nodes<'a>(view: &View<'a>) -> impl Iterator<Item = Command> + use<'a> {
    let (this, silent_for) = (view.this, view.silent_for);
    let limit = Duration::from_millis(DOWN_AFTER_MS);
    let is_silent = move |id: &NodeId, node: &NodeRecord| {
        let silent = silent_for.get(id).is_some_and(|silent| *silent >= limit);
        *id != this && node.state != NodeState::Down && silent
    };
    let nodes = view.state.nodes.iter();
    nodes
        .filter(move |(id, node)| is_silent(id, node))
        .map(|(id, node)| Command::SetNodeState {
            node: *id,
            expected_incarnation: node.incarnation,
            expected: node.state,
            state: NodeState::Down,
        })
}

/// The next change of the Raft group. openraft makes one at a time.
fn membership_change(view: &View<'_>) -> Option<Duty> {
    let (nodes, members) = (&view.state.nodes, view.members);
    let is_member = |id: &NodeId| members.voters.contains(id) || members.learners.contains(id);
    if let Some(new) = nodes.keys().find(|id| !is_member(id)) {
        return Some(Duty::AddLearner(*new));
    }
    let voters = choose_voters(view.state, &members.voters, view.this);
    // Nodes that leave keep their votes while the majority depends on them.
    let ends_majority = view.state.has_running_majority(&members.voters)
        && !view.state.has_running_majority(&voters);
    if !voters.is_empty() && voters != members.voters && !ends_majority {
        return Some(Duty::SetVoters(voters));
    }
    let removed = members.learners.iter().copied();
    let removed: BTreeSet<NodeId> = removed.filter(|id| !nodes.contains_key(id)).collect();
    // Learners that are no longer in the state were removed from the cluster: a node is added to the state before it
    // becomes a learner.
    (!removed.is_empty()).then_some(Duty::RemoveLearners(removed))
}
