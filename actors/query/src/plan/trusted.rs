//! Tells whose version of a trace a search may trust, if several nodes answer for its shard. Pure.
//!
//! A former replica has the early spans of a trace, and knows nothing of later spans. The node that holds the longest run
//! of hours from the trace's start has all spans, or else the holder of the last spans lacks an earlier hour and names the trace
//! as divided.

use spandrel_model::ids::{Bucket, NodeId, ShardId};
use spandrel_raft::ClusterState;

/// A node that has answered for a shard.
#[derive(Debug, Clone, Copy)]
pub(crate) struct AnsweringHolder {
    pub(crate) node: NodeId,
    /// It has answered for the live traces too.
    pub(crate) is_live: bool,
    /// It cannot read some of its data.
    pub(crate) is_damaged: bool,
}

/// The nodes that are trusted with the traces which start in an hour; none if their run ends at an hour whose terms lie on
/// different nodes.
pub(crate) fn trusted_holders(
    state: &ClusterState,
    shard: ShardId,
    start: Bucket,
    answering: Vec<AnsweringHolder>,
) -> Vec<NodeId> {
    if let [only] = answering[..] {
        return vec![only.node];
    }
    let first_lacking = |node, from| state.lacking_hours(node, shard, from).next();
    let rank = |holder: &AnsweringHolder| {
        let end = first_lacking(holder.node, start);
        (end.is_none(), end, !holder.is_damaged, holder.is_live)
    };
    let Some(best @ (_, end, ..)) = answering.iter().map(rank).max() else {
        return Vec::new();
    };
    let is_split = |hour| {
        let mut nodes = answering.iter().map(|holder| holder.node);
        nodes.all(|node| first_lacking(node, hour) == Some(hour))
    };
    if end.is_some_and(is_split) {
        return Vec::new();
    }
    let trusted = answering.iter().filter(|holder| rank(holder) == best);
    trusted.map(|holder| holder.node).collect()
}

#[cfg(test)]
mod tests {
    use spandrel_raft::state::NodeState::Up;

    use super::*;
    use crate::plan::plan_test::cluster;

    /// The trusted nodes for each of the hours 0 to 2. Node 2 answers for the live traces, and node 1 for older hours.
    fn trusted(holders: &[(u32, u16, u64, &[u64])]) -> [Vec<u64>; 3] {
        let state = cluster(&[(1, Up), (2, Up)], &[&[2]], holders);
        let answering = [1, 2].map(|node| AnsweringHolder {
            node: NodeId(node),
            is_live: node == 2,
            is_damaged: false,
        });
        [0, 1, 2].map(|hour| {
            let nodes = trusted_holders(&state, ShardId(0), Bucket(hour), answering.to_vec());
            nodes.into_iter().map(|node| node.0).collect()
        })
    }

    #[test]
    fn a_former_replica_is_trusted_only_with_the_hours_that_its_successor_lacks() {
        let moved: [(u32, u16, u64, &[u64]); 4] = [
            (0, 0, 1, &[1]),
            (1, 0, 1, &[1, 2]),
            (2, 0, 1, &[1, 2]),
            (2, 0, 2, &[2]),
        ];
        assert_eq!(trusted(&moved), [vec![1], vec![2], vec![2]]);
    }

    #[test]
    fn nobody_is_trusted_with_an_hour_whose_terms_lie_on_different_nodes() {
        let split: [(u32, u16, u64, &[u64]); 4] = [
            (0, 0, 1, &[1, 2]),
            (1, 0, 1, &[1]),
            (1, 0, 2, &[2]),
            (2, 0, 2, &[2]),
        ];
        assert_eq!(trusted(&split), [vec![], vec![], vec![2]]);
    }
}
