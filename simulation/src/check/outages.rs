//! `lost_zone` and `clean_stop`: the other nodes can go on without a zone, and without the node that stopped last.
//!
//! Not verified here: that the replicas and holders which the settings name have the spans (P1 does that).

use std::collections::BTreeSet;

use spandrel_model::ids::NodeId;
use spandrel_raft::ClusterState;

use super::{Violation, violation};

/// Checks the settings some time after the nodes of a zone were `lost`: every shard can commit without them, and all
/// older data has another holder.
pub(crate) fn other_zones_serve(
    state: &ClusterState,
    lost: &BTreeSet<NodeId>,
) -> Result<(), Violation> {
    for (shard, record) in state.shard_records() {
        if record.isr.len() < 2 || record.isr.iter().any(|node| lost.contains(node)) {
            let problem = format!("shard {} waits for {lost:?}: {record:?}", shard.0);
            return Err(violation("lost_zone", problem));
        }
    }
    for (key, holders) in state.holders.values().flat_map(|records| records.iter()) {
        if holders.iter().all(|node| lost.contains(node)) {
            let problem = format!("only {holders:?} of the lost zone hold {key:?}");
            return Err(violation("lost_zone", problem));
        }
    }
    Ok(())
}

/// Checks the settings of the `last` running node, after all others have stopped cleanly.
pub(crate) fn last_node_is_spare(state: &ClusterState, last: NodeId) -> Result<(), Violation> {
    let Some((shard, _)) = state
        .shard_records()
        .find(|(_, record)| record.isr == [last])
    else {
        return Ok(());
    };
    let problem = format!("only node {} has shard {} in sync", last.0, shard.0);
    Err(violation("clean_stop", problem))
}
