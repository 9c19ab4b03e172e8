//! Plans which nodes should hold which shard. Pure: the same nodes give the same plan, in whatever order they are
//! listed.
//!
//! A plan is advice for proposed changes of the shard map. Routing and fencing read only the map that Raft holds: if
//! each node computed the owners itself, two program versions could split a trace. So a plan may change from version to
//! version; the golden test is there because each change moves data.
//!
//! Candidates come from a ring (`ring`). Primaries are placed first, with at most 110 % of a node's share, then the
//! other replicas: a node in another zone is preferred to one with more room, and room to the order of the ring. A zone
//! with a single node therefore holds a replica of every shard when there are two zones and two replicas; otherwise the
//! loss of a zone could lose data. When a node joins, at most 1.6 times its ideal share of replicas moves (tested with
//! 4, 10 and 21 nodes).

mod ring;

#[cfg(test)]
mod placement_test;

use std::cell::OnceCell;
use std::collections::{BTreeMap, BTreeSet};
use std::num::NonZeroU8;

use spandrel_model::ids::{NodeId, ShardId};
use spandrel_raft::ClusterState;
use spandrel_raft::state::NodeState;

use crate::limits::{COPIES_SLACK_PERCENT, PRIMARIES_SLACK_PERCENT};
use ring::Ring;

/// A node that may hold shards.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PlacementNode {
    pub id: NodeId,
    /// Its share of the shards relative to other nodes.
    pub weight: NonZeroU8,
    /// Its zone. Nodes without one (empty) count as one zone.
    pub zone: String,
}

/// The nodes of one shard, without duplicates, the primary first.
pub type Replicas = Vec<NodeId>;

/// A node's limits, and the shards assigned to it so far.
#[derive(Debug, Clone, Copy)]
struct Load {
    weight: u64,
    max_primaries: u64,
    max_replicas: u64,
    primaries: u64,
    copies: u64,
}

impl Load {
    fn is_full(&self) -> bool {
        self.copies >= self.max_replicas
    }

    /// Replicas relative to the weight, comparable between nodes.
    fn replicas_per_weight(&self) -> u64 {
        // No overflow: weights are below 256, replicas below 2^16.
        self.copies * (1 << 16) / self.weight
    }
}

/// Replicas that a commit needs: two if two are wanted and the cluster has two nodes.
#[must_use]
pub fn least_replicas(state: &ClusterState) -> usize {
    usize::from(state.replication).min(state.nodes.len()).min(2)
}

/// Whether enough other nodes are up for a commit without `nodes`.
#[must_use]
pub fn has_enough_without(state: &ClusterState, nodes: &[NodeId]) -> bool {
    let others = up(state).filter(|node| !nodes.contains(node));
    others.count() >= least_replicas(state)
}

fn up(state: &ClusterState) -> impl Iterator<Item = NodeId> {
    let nodes = state.nodes.iter();
    let up = nodes.filter(|(_, node)| node.state == NodeState::Up);
    up.map(|(id, _)| *id)
}

/// The nodes that get shards: those that are up and, if these are too few for a commit, those with nearly full disks.
#[must_use]
pub fn candidates(state: &ClusterState) -> Vec<NodeId> {
    let has_enough = has_enough_without(state, &[]);
    let takes = |node: &NodeState| match node {
        NodeState::Up => true,
        NodeState::Full => !has_enough,
        NodeState::Draining | NodeState::Down => false,
    };
    let nodes = state.nodes.iter();
    let nodes = nodes.filter(|(_, node)| takes(&node.state));
    nodes.map(|(id, _)| *id).collect()
}

/// Predicts whether a shard will get back a replica on a node that its record no longer names, because the node was
/// away for a moment. The plans are computed on first use.
#[derive(Debug)]
pub struct ReplicaForecast<'a> {
    state: &'a ClusterState,
    node: NodeId,
    plans: OnceCell<[Vec<Replicas>; 2]>,
}

impl<'a> ReplicaForecast<'a> {
    pub fn new(state: &'a ClusterState, node: NodeId) -> Self {
        Self {
            state,
            node,
            plans: OnceCell::new(),
        }
    }

    /// Whether the shard will get its replica on this node back. A node that is down keeps its state. If the node is
    /// up, it is expected when a plan names it, with or without the nodes that are down.
    pub fn is_expected(&self, shard: ShardId) -> bool {
        match self.state.nodes.get(&self.node).map(|node| node.state) {
            Some(NodeState::Down) => true,
            Some(NodeState::Up) => {
                let plans = self.plans.get_or_init(|| {
                    let down = self.state.nodes.iter();
                    let down = down.filter(|(_, node)| node.state == NodeState::Down);
                    let candidates = candidates(self.state).into_iter();
                    let all = candidates.chain(down.map(|(id, _)| *id));
                    [planned(self.state), plan_on(self.state, all)]
                });
                plans.iter().any(|plan| {
                    let replicas = plan.get(usize::from(shard.0));
                    replicas.is_some_and(|replicas| replicas.contains(&self.node))
                })
            }
            _ => false,
        }
    }
}

/// The plan for the current nodes.
#[must_use]
pub fn planned(state: &ClusterState) -> Vec<Replicas> {
    plan_on(state, candidates(state))
}

/// The plan for each shard while some nodes are `away` for a moment. Shards with enough replicas wait for them.
pub fn planned_while_away(state: &ClusterState, away: &BTreeSet<NodeId>) -> Vec<Replicas> {
    let plan = planned(state);
    if away.is_empty() {
        return plan;
    }
    let patient = plan_on(
        state,
        candidates(state).into_iter().chain(away.iter().copied()),
    );
    let is_up = |node: &&NodeId| {
        let node = state.nodes.get(node);
        node.is_some_and(|node| node.state == NodeState::Up)
    };
    let shards = state.shard_map.iter().zip(plan).zip(patient);
    shards
        .map(|((record, plan), patient)| {
            let has_enough = record.isr.iter().filter(is_up).count() >= least_replicas(state);
            if has_enough { patient } else { plan }
        })
        .collect()
}

fn plan_on(state: &ClusterState, nodes: impl IntoIterator<Item = NodeId>) -> Vec<Replicas> {
    let nodes = nodes.into_iter();
    let nodes: Vec<PlacementNode> = nodes
        .map(|id| PlacementNode {
            id,
            weight: NonZeroU8::MIN,
            zone: state.zone(id).to_owned(),
        })
        .collect();
    plan(&nodes, state.shards, state.replication, state.routing_key)
}

/// Places `shards` shards with `replication` replicas each, or as many as there are nodes. `seed` is the cluster's
/// routing key.
///
/// No node is the primary of more than 110 % of its share (rounded up). The replicas of a shard are in different zones
/// if there are enough zones, even if that loads the nodes of a small zone. Otherwise no node gets more than 105 % of
/// its share of replicas, unless every other node has the shard already. Without nodes the plan is empty.
#[must_use]
pub fn plan(nodes: &[PlacementNode], shards: u16, replication: u8, seed: u64) -> Vec<Replicas> {
    // Sorted, without duplicates.
    let nodes: BTreeMap<NodeId, &PlacementNode> =
        nodes.iter().map(|node| (node.id, node)).collect();
    if nodes.is_empty() {
        return Vec::new();
    }
    let copies = usize::from(replication.max(1)).min(nodes.len());
    let mut loads = loads(&nodes, shards, copies);
    let ring = Ring::new(&nodes, seed);
    let shards = (0..shards).map(ShardId);
    // Primaries first: the other replicas then balance the load that remains uneven.
    let mut plan: Vec<(ShardId, Replicas)> = shards
        .map(|shard| (shard, vec![choose_primary(&ring, shard, &mut loads)]))
        .collect();
    for _ in 1..copies {
        for (shard, replicas) in &mut plan {
            let candidates = ring.candidates(*shard);
            replicas.extend(choose_replica(candidates, replicas, &nodes, &mut loads));
        }
    }
    plan.into_iter().map(|(_, replicas)| replicas).collect()
}

fn loads(
    nodes: &BTreeMap<NodeId, &PlacementNode>,
    shards: u16,
    copies: usize,
) -> BTreeMap<NodeId, Load> {
    let weight = |node: &PlacementNode| u64::from(node.weight.get());
    let total: u64 = nodes.values().map(|node| weight(node)).sum();
    let share = |weight: u64, of: u64, slack_percent: u64| {
        (of * weight * (100 + slack_percent)).div_ceil(100 * total)
    };
    let (shards, copies) = (u64::from(shards), copies as u64);
    let load = |weight| Load {
        weight,
        max_primaries: share(weight, shards, PRIMARIES_SLACK_PERCENT),
        max_replicas: share(weight, shards * copies, COPIES_SLACK_PERCENT),
        primaries: 0,
        copies: 0,
    };
    let loads = nodes.iter().map(|(id, node)| (*id, load(weight(node))));
    loads.collect()
}

/// The first candidate with room. There always is one: the limits add up to more than all shards.
fn choose_primary(ring: &Ring, shard: ShardId, loads: &mut BTreeMap<NodeId, Load>) -> NodeId {
    let has_room = |id: &NodeId| {
        let load = loads.get(id);
        load.is_some_and(|load| load.primaries < load.max_primaries)
    };
    let chosen = ring.candidates(shard).find(has_room);
    let chosen = chosen.or_else(|| ring.candidates(shard).next());
    let chosen = chosen.unwrap_or_default();
    if let Some(load) = loads.get_mut(&chosen) {
        load.primaries += 1;
        load.copies += 1;
    }
    chosen
}

/// One more node for a shard: preferably in another zone, then one with room, then by the order of the candidates.
fn choose_replica(
    candidates: impl Iterator<Item = NodeId>,
    replicas: &[NodeId],
    nodes: &BTreeMap<NodeId, &PlacementNode>,
    loads: &mut BTreeMap<NodeId, Load>,
) -> Option<NodeId> {
    let zone = |id: &NodeId| nodes.get(id).map(|node| node.zone.as_str());
    let taken: BTreeSet<&str> = replicas.iter().filter_map(zone).collect();
    let mut best = None;
    for (order, id) in candidates.enumerate() {
        let (Some(zone), Some(load)) = (zone(&id), loads.get(&id)) else {
            continue;
        };
        if replicas.contains(&id) {
            continue;
        }
        // Among full nodes the least loaded wins. Among nodes with room the ring decides, so that a join moves little
        // data.
        let crowding = if load.is_full() {
            load.replicas_per_weight()
        } else {
            0
        };
        let rank = (taken.contains(zone), load.is_full(), crowding, order, id);
        best = Some(best.map_or(rank, |other| rank.min(other)));
        if !rank.0 && !rank.1 {
            // No later candidate can be better.
            break;
        }
    }
    let (.., chosen) = best?;
    if let Some(load) = loads.get_mut(&chosen) {
        load.copies += 1;
    }
    Some(chosen)
}
