//! The cluster's status for users: the replicated state, the Raft group and the links in one table.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use futures_util::future::join_all;
use spandrel_cluster::copies::{count_lost, count_needed_from, lacking, lacking_cells};
use spandrel_cluster::critical_zones;
use spandrel_model::cluster::{ClusterView, NodeRole, NodeUse, NodeView, ShardLack};
use spandrel_model::ids::{NodeId, ShardId};
use spandrel_raft::state::{NodeRecord, NodeState};
use spandrel_raft::{ClusterState, Members};

use super::Member;
use super::message::{Answer, Request};
use crate::limits::DESCRIBE_MS;

/// The state that one node knows.
pub(super) struct LocalView<'a> {
    pub(super) this: NodeId,
    pub(super) state: &'a ClusterState,
    pub(super) members: &'a Members,
    /// `None` without a majority: `state` may then be outdated.
    pub(super) leader: Option<NodeId>,
    pub(super) silent_for: BTreeMap<NodeId, Duration>,
    /// The versions of the nodes that have just answered.
    pub(super) versions: BTreeMap<NodeId, String>,
}

/// Builds the table.
pub(super) fn cluster_view(local: &LocalView<'_>) -> ClusterView {
    let state = local.state;
    let nodes = state.nodes.iter();
    let nodes: Vec<NodeView> = nodes
        .map(|(id, node)| node_view(local, *id, node))
        .collect();
    // Only a majority marks a node down. Without one, a replica counts if its node answers.
    let is_live = |node: NodeId| {
        !state.is_down(node) && (local.leader.is_some() || local.versions.contains_key(&node))
    };
    ClusterView {
        cluster: format!("{:016x}", state.cluster_id),
        asked: local.this,
        leader: local.leader,
        epoch: state.epoch,
        shards: state.shards,
        replication: state.replication,
        effective_replication: effective_replication(state),
        nodes,
        lacking: lacking_shards(state, is_live).collect(),
        lacking_copies: count(0..lacking(state, &BTreeSet::new()) + lacking_cells(state)),
        lost_pieces: count(0..count_lost(state)),
        critical_zones: critical_zones(state, &local.members.voters),
        disk_shortage: None,
    }
}

fn effective_replication(state: &ClusterState) -> u32 {
    let nodes = u32::try_from(state.nodes.len()).unwrap_or(u32::MAX);
    u32::from(state.replication).min(nodes)
}

/// The shards that have fewer replicas on live nodes than they should.
pub(crate) fn under_replicated_shards(state: &ClusterState) -> impl Iterator<Item = ShardLack> {
    lacking_shards(state, |node| !state.is_down(node))
}

fn lacking_shards(
    state: &ClusterState,
    is_live: impl Fn(NodeId) -> bool,
) -> impl Iterator<Item = ShardLack> {
    let copies = (0..).map(ShardId).zip(&state.shard_map);
    let copies = copies.map(move |(shard, record)| ShardLack {
        shard,
        copies: count(record.isr.iter().filter(|node| is_live(**node))),
    });
    copies.filter(|lack| lack.copies < effective_replication(state))
}

fn node_view(local: &LocalView<'_>, id: NodeId, node: &NodeRecord) -> NodeView {
    let shards = &local.state.shard_map;
    let silent_for = local.silent_for.get(&id);
    let milliseconds = |silent: &Duration| u64::try_from(silent.as_millis()).unwrap_or(u64::MAX);
    NodeView {
        node: id,
        state: match node.state {
            NodeState::Up => NodeUse::Up,
            NodeState::Draining => NodeUse::Draining,
            NodeState::Down => NodeUse::Down,
            NodeState::Full => NodeUse::Full,
        },
        role: role(local, id),
        zone: node.zone.clone(),
        link_address: node.addresses.link.clone(),
        http_address: node.addresses.http.clone(),
        grpc_address: node.addresses.grpc.clone(),
        version: local.versions.get(&id).cloned(),
        boot: node.boot,
        silent_ms: silent_for.map(milliseconds),
        primary_shards: count(shards.iter().filter(|record| record.primary == id)),
        in_sync_shards: count(shards.iter().filter(|record| record.isr.contains(&id))),
        filling_shards: count(shards.iter().filter(|record| record.joining.contains(&id))),
        needed_copies: count(0..count_needed_from(local.state, id)),
        lost_blocks: 0,
        damaged_blocks: 0,
        copying: None,
    }
}

fn role(local: &LocalView<'_>, id: NodeId) -> NodeRole {
    let members = local.members;
    if local.leader == Some(id) {
        NodeRole::Leader
    } else if members.voters.contains(&id) {
        NodeRole::Voter
    } else if members.learners.contains(&id) {
        NodeRole::Learner
    } else {
        NodeRole::None
    }
}

fn count<T>(some: impl Iterator<Item = T>) -> u32 {
    u32::try_from(some.count()).unwrap_or(u32::MAX)
}

/// The program versions of this node and of all others that respond in time.
pub(super) async fn versions(
    member: &Member,
    others: BTreeSet<NodeId>,
) -> BTreeMap<NodeId, String> {
    let ask = async |node: NodeId| match member.ask(node, &Request::Describe, DESCRIBE_MS).await? {
        Answer::Described(description) => Some((node, description.program_version)),
        _ => None,
    };
    let answers = join_all(others.into_iter().map(ask)).await;
    let own = (member.node(), member.describe().program_version);
    answers.into_iter().flatten().chain([own]).collect()
}

#[cfg(test)]
mod tests {
    use spandrel_model::ids::Term;
    use spandrel_raft::state::{NodeAddresses, NodeRegistration, ShardRecord};
    use spandrel_raft::{ClusterSeed, Command};

    use super::*;

    fn ids(ids: &[u64]) -> Vec<NodeId> {
        ids.iter().copied().map(NodeId).collect()
    }

    #[test]
    fn the_table_counts_replicas_and_names_shards_that_lack_some() {
        let mut state = ClusterState::default();
        let seed = ClusterSeed {
            cluster_id: 0xab,
            routing_key: 7,
            shards: 2,
            replication: 3,
            retention_seconds: 604_800,
            policy_yaml: "policies: []".to_owned(),
        };
        state.apply(&Command::SeedCluster(seed)).unwrap();
        for node in 1..=2 {
            let registration = NodeRegistration {
                node: NodeId(node),
                addresses: NodeAddresses::default(),
                zone: "a".to_owned(),
                disk_id: node,
                boot: 4,
            };
            state.apply(&Command::RegisterNode(registration)).unwrap();
        }
        let record = |primary, isr: &[u64], joining: &[u64]| ShardRecord {
            term: Term(1),
            primary: NodeId(primary),
            isr: ids(isr),
            joining: ids(joining),
            moving_to: None,
        };
        let records = vec![record(1, &[1, 2], &[]), record(2, &[2], &[1])];
        state.apply(&Command::StartShards { records }).unwrap();
        let members = Members {
            voters: ids(&[1]).into_iter().collect(),
            learners: ids(&[2]).into_iter().collect(),
        };
        let mut local = LocalView {
            this: NodeId(1),
            state: &state,
            members: &members,
            leader: Some(NodeId(1)),
            silent_for: [(NodeId(2), Duration::from_millis(90))].into(),
            versions: [(NodeId(1), "1.0".to_owned())].into(),
        };

        let view = cluster_view(&local);
        assert_eq!((view.replication, view.effective_replication), (3, 2));
        let shown = |node: usize| {
            let node = &view.nodes[node];
            (
                node.role,
                node.silent_ms,
                [
                    node.primary_shards,
                    node.in_sync_shards,
                    node.filling_shards,
                ],
            )
        };
        assert_eq!(shown(0), (NodeRole::Leader, None, [1, 1, 1]));
        assert_eq!(shown(1), (NodeRole::Learner, Some(90), [1, 2, 0]));
        let (shard, copies) = (ShardId(1), 1);
        assert_eq!(view.lacking, [ShardLack { shard, copies }]);

        // and a replica on a node that is down does not count
        let mut down = state.clone();
        down.nodes.get_mut(&NodeId(2)).unwrap().state = NodeState::Down;
        local.state = &down;
        let copies: Vec<u32> = cluster_view(&local)
            .lacking
            .iter()
            .map(|lack| lack.copies)
            .collect();
        assert_eq!(copies, [1, 0]);
    }
}
