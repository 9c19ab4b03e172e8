//! Divides the bytes of an hour among the nodes that have it, so that their sum has no replicas.
//!
//! The wanted number of replicas does not tell that. Older hours keep their copies when it is lowered and get further ones
//! only by and by, and a node keeps the pages of a shard that it has given up.

use std::collections::{BTreeMap, BTreeSet};

use spandrel_model::ids::{Bucket, NodeId, ShardId};
use spandrel_model::shard_set::ShardSet;
use spandrel_raft::ClusterState;

/// The wanted copies of each trace in the cluster.
#[must_use]
pub fn copies(state: &ClusterState) -> u64 {
    let nodes = u64::try_from(state.nodes.len()).unwrap_or(u64::MAX);
    u64::from(state.replication).clamp(1, nodes.max(1))
}

/// The members that hold a shard of a bucket.
struct Holders {
    of_any_term: BTreeSet<NodeId>,
    of_all_terms: BTreeSet<NodeId>,
}

impl Holders {
    /// The members that have all of the shard. Until there is one, a holder of any term counts as if it had: in doubt, a tenant
    /// seems smaller and keeps more.
    fn counted(&self) -> &BTreeSet<NodeId> {
        if self.of_all_terms.is_empty() {
            &self.of_any_term
        } else {
            &self.of_all_terms
        }
    }
}

fn holders(state: &ClusterState, bucket: Bucket) -> BTreeMap<ShardId, Holders> {
    let (mut holders, records) = (BTreeMap::new(), state.holders.get(&bucket));
    for (key, nodes) in records.into_iter().flat_map(|records| records.iter()) {
        let members = nodes.iter().filter(|node| state.nodes.contains_key(node));
        let members = BTreeSet::from_iter(members.copied());
        if members.is_empty() {
            continue;
        }
        let known = holders.entry(key.shard).or_insert_with(|| Holders {
            of_any_term: BTreeSet::new(),
            of_all_terms: members.clone(),
        });
        known.of_all_terms.retain(|node| members.contains(node));
        known.of_any_term.extend(members);
    }
    holders
}

/// The part of a block that counts for its node, 0 to 1.
#[derive(Debug, Clone, Copy)]
pub struct OwnPart(f64);

#[allow(clippy::cast_precision_loss)] // numbers of shards and nodes, and estimated bytes
impl OwnPart {
    /// The holders of a shard have equal parts of it, and other nodes none. Pages mix shards, so the `shards` of the block
    /// count as equally large.
    pub(super) fn new(
        state: &ClusterState,
        node: NodeId,
        bucket: Bucket,
        shards: &ShardSet,
    ) -> Self {
        let holders = holders(state, bucket);
        let parts = shards
            .iter()
            .map(|shard| match holders.get(&shard).map(Holders::counted) {
                Some(nodes) if nodes.contains(&node) => 1.0 / nodes.len() as f64,
                Some(_) => 0.0,
                None => 1.0 / copies(state) as f64,
            });
        Self(parts.sum::<f64>() / shards.len().max(1) as f64)
    }

    #[must_use]
    #[allow(clippy::cast_possible_truncation, clippy::cast_sign_loss)] // at most `bytes`
    pub fn of(self, bytes: u64) -> u64 {
        (bytes as f64 * self.0).round() as u64
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use spandrel_model::ids::Term;
    use spandrel_raft::state::{HolderKey, NodeAddresses, NodeRecord, NodeState};

    use super::*;

    /// Three nodes with two replicas. In hour 5, shard 0 has a surplus copy, and shard 1 one on a node that was removed.
    fn state() -> ClusterState {
        let node = |disk_id| NodeRecord {
            addresses: NodeAddresses::default(),
            zone: String::new(),
            incarnation: 1,
            disk_id,
            boot: 1,
            state: NodeState::Up,
        };
        let holders = [(0, [1, 2, 3]), (1, [1, 2, 9])].map(|(shard, nodes)| {
            let (shard, term) = (ShardId(shard), Term(1));
            (HolderKey { shard, term }, nodes.map(NodeId).to_vec())
        });
        ClusterState {
            shards: 2,
            replication: 2,
            nodes: (1..=3).map(|id| (NodeId(id), node(id))).collect(),
            holders: [(Bucket(5), Arc::new(holders.into()))].into(),
            ..ClusterState::default()
        }
    }

    #[test]
    fn the_parts_add_up_to_one_copy_whether_or_not_a_node_has_pages_that_it_does_not_hold() {
        let part = |node, shards: u16| {
            let part = OwnPart::new(&state(), NodeId(node), Bucket(5), &ShardSet::all(shards));
            part.of(600 * u64::from(shards))
        };
        for shards_of_third in [1, 2] {
            assert_eq!(part(1, 2) + part(2, 2) + part(3, shards_of_third), 1_200);
        }
    }

    #[test]
    fn a_node_that_holds_only_some_terms_has_no_part_once_another_holds_all() {
        let parts = |later: &[u64]| {
            let mut state = state();
            let (shard, term) = (ShardId(0), Term(2));
            let records = Arc::make_mut(state.holders.get_mut(&Bucket(5)).unwrap());
            records.insert(
                HolderKey {
                    shard,
                    term: Term(1),
                },
                vec![NodeId(1), NodeId(2)],
            );
            records.insert(
                HolderKey { shard, term },
                Vec::from_iter(later.iter().copied().map(NodeId)),
            );
            [1, 2, 3].map(|node| {
                OwnPart::new(&state, NodeId(node), Bucket(5), &ShardSet::all(1)).of(600)
            })
        };
        assert_eq!(parts(&[2, 3]), [0, 600, 0]);
        assert_eq!(parts(&[3]), [200; 3]);
    }

    #[test]
    fn an_hour_without_holders_has_the_wanted_copies() {
        let part = OwnPart::new(&state(), NodeId(1), Bucket(6), &ShardSet::all(2));
        assert_eq!(part.of(1_000), 500);
    }
}
