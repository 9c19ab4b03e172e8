//! Commands about nodes.

use spandrel_model::ids::{NodeId, ShardId};

use super::{in_range, too_many, unchanged};
use crate::limits::{MAX_ADDRESS_BYTES, MAX_EARLIER_START_IDS, MAX_NODES};
use crate::state::{
    Applied, ClusterState, Conflict, NodeAddresses, NodeRecord, NodeRegistration, NodeStartId,
    NodeState,
};

impl ClusterState {
    pub(super) fn admit_node(
        &mut self,
        disk_id: u64,
        addresses: &NodeAddresses,
        zone: &str,
    ) -> Result<Applied, Conflict> {
        check_location(addresses, zone)?;
        let known = self.nodes.iter().find(|(_, node)| node.disk_id == disk_id);
        if let Some((id, _)) = known {
            return Ok(Applied::Node(*id));
        }
        let id = NodeId(self.next_node);
        let record = NodeRecord {
            addresses: addresses.clone(),
            zone: zone.to_owned(),
            incarnation: 0,
            disk_id,
            boot: 0,
            state: NodeState::Down,
        };
        self.add_node(id, record)?;
        Ok(Applied::Node(id))
    }

    pub(super) fn register_node(
        &mut self,
        new: &NodeRegistration,
        start_id: Option<&NodeStartId>,
    ) -> Result<Applied, Conflict> {
        check_location(&new.addresses, &new.zone)?;
        start_id.map_or(Ok(()), check_start_id)?;
        let known_start_id = self.start_ids.get(&new.node).copied();
        let applied = if self.nodes.contains_key(&new.node) {
            self.register_known(new, known_start_id, start_id)?
        } else {
            self.register_unknown(new)?
        };
        if let Some(start_id) = start_id {
            self.start_ids.insert(new.node, start_id.start_id);
        }
        Ok(applied)
    }

    fn register_known(
        &mut self,
        new: &NodeRegistration,
        known_start_id: Option<u64>,
        start_id: Option<&NodeStartId>,
    ) -> Result<Applied, Conflict> {
        let Some(known) = self.nodes.get_mut(&new.node) else {
            return Err(Conflict::UnknownNode { node: new.node });
        };
        if known.disk_id != new.disk_id || new.boot < known.boot {
            return Err(Conflict::WipedNode {
                node: new.node,
                disk_id: new.disk_id,
                boot: new.boot,
                known_disk_id: known.disk_id,
                known_boot: known.boot,
            });
        }
        check_not_an_image(new.node, known_start_id, start_id)?;
        let same_start_id =
            start_id.is_none_or(|start_id| known_start_id == Some(start_id.start_id));
        let is_repeated = new.boot == known.boot && known.incarnation > 0 && same_start_id;
        if is_repeated && known.state != NodeState::Down {
            // A repeated registration of the same start: the first response was lost.
            return Ok(Applied::Incarnation(known.incarnation));
        }
        // A node that was marked down while it was cut off gets a new incarnation even without a restart: that fences
        // its earlier messages.
        known.boot = new.boot;
        known.incarnation = known.incarnation.saturating_add(1);
        known.addresses = new.addresses.clone();
        known.zone = new.zone.clone();
        // A node that was leaving continues to. Versions without start ids drop that state, and may still run in this
        // cluster: for registrations without a start id (`start_id`) every version must reach the same state.
        let still_leaving = self.leaving.remove(&new.node) && start_id.is_some();
        if known.state == NodeState::Down {
            known.state = if still_leaving {
                NodeState::Draining
            } else {
                NodeState::Up
            };
        }
        Ok(Applied::Incarnation(known.incarnation))
    }

    /// The founder registers itself without having been admitted. Ids below `next_node` were given to other nodes.
    fn register_unknown(&mut self, new: &NodeRegistration) -> Result<Applied, Conflict> {
        if new.node.0 < self.next_node {
            return Err(Conflict::UnknownNode { node: new.node });
        }
        let record = NodeRecord {
            addresses: new.addresses.clone(),
            zone: new.zone.clone(),
            incarnation: 1,
            disk_id: new.disk_id,
            boot: new.boot,
            state: NodeState::Up,
        };
        self.add_node(new.node, record)?;
        Ok(Applied::Incarnation(1))
    }

    pub(super) fn renew_start_id(
        &mut self,
        node: NodeId,
        start_id: &NodeStartId,
    ) -> Result<Applied, Conflict> {
        check_start_id(start_id)?;
        if !self.nodes.contains_key(&node) {
            return Err(Conflict::UnknownNode { node });
        }
        check_not_an_image(node, self.start_ids.get(&node).copied(), Some(start_id))?;
        self.start_ids.insert(node, start_id.start_id);
        Ok(Applied::Done)
    }

    fn add_node(&mut self, id: NodeId, record: NodeRecord) -> Result<(), Conflict> {
        if self.nodes.len() >= MAX_NODES {
            return Err(too_many("nodes", MAX_NODES));
        }
        let Some(next) = id.0.checked_add(1) else {
            return Err(Conflict::invalid("node", "the last id cannot be used"));
        };
        self.next_node = next;
        self.nodes.insert(id, record);
        Ok(())
    }

    pub(super) fn set_node_state(
        &mut self,
        node: NodeId,
        expected_incarnation: u64,
        expected: NodeState,
        state: NodeState,
    ) -> Result<Applied, Conflict> {
        let Some(known) = self.nodes.get_mut(&node) else {
            return Err(Conflict::UnknownNode { node });
        };
        unchanged("registration", expected_incarnation, known.incarnation)?;
        if known.state != expected {
            return Err(Conflict::NodeStateChanged {
                node,
                expected,
                actual: known.state,
            });
        }
        known.state = state;
        match (expected, state) {
            (NodeState::Draining, NodeState::Down) => self.leaving.insert(node),
            (NodeState::Down, NodeState::Down) => false,
            _ => self.leaving.remove(&node),
        };
        Ok(Applied::Done)
    }

    pub(super) fn drain(&mut self, node: NodeId, expected_epoch: u64) -> Result<Applied, Conflict> {
        unchanged("placement", expected_epoch, self.epoch)?;
        let known = self
            .nodes
            .get(&node)
            .ok_or(Conflict::UnknownNode { node })?;
        self.set_node_state(node, known.incarnation, known.state, NodeState::Draining)
    }

    pub(super) fn remove_node(
        &mut self,
        node: NodeId,
        expected_incarnation: u64,
    ) -> Result<Applied, Conflict> {
        let Some(known) = self.nodes.get(&node) else {
            return Err(Conflict::UnknownNode { node });
        };
        unchanged("registration", expected_incarnation, known.incarnation)?;
        let owned = (0..).zip(&self.shard_map);
        for (shard, record) in owned {
            if record.nodes().any(|named| named == node) {
                return Err(Conflict::NodeInUse {
                    node,
                    shard: ShardId(shard),
                });
            }
        }
        self.nodes.remove(&node);
        self.start_ids.remove(&node);
        self.leaving.remove(&node);
        Ok(Applied::Done)
    }
}

fn check_location(addresses: &NodeAddresses, zone: &str) -> Result<(), Conflict> {
    let fields = [
        ("link address", addresses.link.as_str()),
        ("http address", addresses.http.as_str()),
        ("grpc address", addresses.grpc.as_str()),
        ("zone", zone),
    ];
    for (field, text) in fields {
        in_range(
            field,
            " bytes",
            (0, MAX_ADDRESS_BYTES as u64),
            text.len() as u64,
        )?;
    }
    Ok(())
}

fn check_start_id(start_id: &NodeStartId) -> Result<(), Conflict> {
    let count = start_id.earlier.len() as u64;
    in_range(
        "earlier start ids",
        "",
        (0, MAX_EARLIER_START_IDS as u64),
        count,
    )
}

/// Refuses a directory that lacks the node's last registered start id: it is an older image.
fn check_not_an_image(
    node: NodeId,
    known_start_id: Option<u64>,
    start_id: Option<&NodeStartId>,
) -> Result<(), Conflict> {
    let continues =
        |known_start_id| start_id.is_some_and(|start_id| start_id.continues(known_start_id));
    match known_start_id.filter(|known_start_id| !continues(*known_start_id)) {
        Some(known_start_id) => Err(Conflict::ImageOfNode {
            node,
            known_start_id,
        }),
        None => Ok(()),
    }
}
