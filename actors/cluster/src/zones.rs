//! Finds the zones that must not fail. Pure.

use std::collections::BTreeSet;

use spandrel_model::cluster::ZoneRisk;
use spandrel_model::ids::NodeId;
use spandrel_raft::ClusterState;

use crate::placement::least_replicas;

/// The zones whose failure would end the majority, stop shards or hide older data, given the nodes that are down
/// already. A cluster in a single zone has none to report.
#[must_use]
pub fn critical_zones(state: &ClusterState, voters: &BTreeSet<NodeId>) -> Vec<ZoneRisk> {
    let zones: BTreeSet<&str> = state.nodes.keys().map(|node| state.zone(*node)).collect();
    if zones.len() < 2 {
        return Vec::new();
    }
    zones
        .into_iter()
        .filter_map(|zone| risk(state, voters, zone))
        .collect()
}

fn risk(state: &ClusterState, voters: &BTreeSet<NodeId>, zone: &str) -> Option<ZoneRisk> {
    let running = state.nodes.keys().filter(|node| !state.is_down(**node));
    let (inside, outside): (BTreeSet<NodeId>, BTreeSet<NodeId>) =
        running.partition(|node| state.zone(**node) == zone);
    let is_only_inside = |nodes: &[NodeId]| {
        nodes.iter().any(|node| inside.contains(node))
            && !nodes.iter().any(|node| outside.contains(node))
    };
    let leaves_too_few = outside.len() < least_replicas(state);
    let shards = state.shard_map.iter();
    let shards = shards.filter(|record| leaves_too_few || is_only_inside(&record.isr));
    let pieces = state.holders.values().flat_map(|records| records.values());
    let pieces = pieces.filter(|holders| is_only_inside(holders));
    let risk = ZoneRisk {
        zone: zone.to_owned(),
        needed_for_majority: voters.intersection(&outside).count() <= voters.len() / 2,
        shards: u32::try_from(shards.count()).unwrap_or(u32::MAX),
        pieces: u32::try_from(pieces.count()).unwrap_or(u32::MAX),
    };
    let is_needed = risk.needed_for_majority || risk.shards > 0 || risk.pieces > 0;
    (is_needed && !inside.is_empty()).then_some(risk)
}
