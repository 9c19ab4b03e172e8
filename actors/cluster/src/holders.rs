//! Names the holders of the data of each (shard, bucket, term): the in-sync set of the term without the nodes that left
//! it meanwhile. The command that shrinks the set also removes them from the newest record of holders. Pure.
//!
//! Every (bucket, term) has holders from its first moment, even if nothing is written. A holder must have everything
//! that was kept in the term, also after it has left the shard. So a node that leaves a shard or starts it again
//! discards everything but kept traces, and writes these to a block first.

use std::collections::BTreeSet;

use spandrel_model::ids::{Bucket, NodeId, ShardId, Term};
use spandrel_raft::ClusterState;
use spandrel_raft::limits::MAX_HOLDER_CHANGES;
use spandrel_raft::state::{HolderChange, HolderKey};

use crate::copies::recent;

/// The holders that node `me` has yet to record for the shards that it leads. They are for the bucket `now` and the one
/// before it, because a trace that is open when a term begins may have started there.
///
/// A set of holders never grows within a term: a node joins the in-sync set in a new term, and holds what is written
/// from then on.
pub fn holder_changes(state: &ClusterState, me: NodeId, now: Bucket) -> Vec<HolderChange> {
    let before = Bucket(now.0.saturating_sub(1));
    let shards = (0u16..).map(ShardId).zip(&state.shard_map);
    let mine = shards.filter(|(_, record)| record.primary == me);
    let changes = mine.flat_map(|(shard, record)| {
        [before, now].into_iter().filter_map(move |bucket| {
            let key = HolderKey {
                shard,
                term: record.term,
            };
            let known = state.holders.get(&bucket).and_then(|held| held.get(&key));
            known.is_none().then(|| HolderChange {
                bucket,
                key,
                expected: Vec::new(),
                holders: record.isr.clone(),
            })
        })
    });
    changes.take(MAX_HOLDER_CHANGES).collect()
}

/// The changes that make node `me` a holder of the recent terms in which it was away. It has resumed and applied all their
/// records, so it copies nothing. `unbroken_since` gives the term since which it has lost nothing of a shard.
pub fn resumed_holders(
    state: &ClusterState,
    me: NodeId,
    unbroken_since: impl Fn(ShardId) -> Option<Term>,
) -> Vec<HolderChange> {
    let in_sync = state
        .shard_records()
        .filter(|(_, record)| record.isr.contains(&me));
    let unbroken = in_sync.filter_map(|(shard, _)| Some((shard, unbroken_since(shard)?)));
    let pieces = unbroken.flat_map(|(shard, since)| {
        recent::lacking(state, shard, me).filter(move |(_, key, _)| key.term >= since)
    });
    let changes = pieces.map(|(bucket, key, holders)| HolderChange {
        bucket,
        key,
        expected: holders.to_vec(),
        holders: Vec::from_iter(BTreeSet::from_iter(holders.iter().copied().chain([me]))),
    });
    changes.take(MAX_HOLDER_CHANGES).collect()
}

#[cfg(test)]
mod tests {
    use spandrel_model::ids::Term;
    use spandrel_raft::state::ShardRecord;

    use super::*;

    fn state(isr: &[u64], term: u64) -> ClusterState {
        ClusterState {
            shard_map: vec![ShardRecord {
                term: Term(term),
                primary: NodeId(1),
                isr: isr.iter().copied().map(NodeId).collect(),
                joining: Vec::new(),
                moving_to: None,
            }],
            ..ClusterState::default()
        }
    }

    fn apply(state: &mut ClusterState, changes: Vec<HolderChange>) {
        for change in changes {
            let held = state.holders.entry(change.bucket).or_default();
            std::sync::Arc::make_mut(held).insert(change.key, change.holders);
        }
    }

    fn held(state: &ClusterState, bucket: u32, term: u64) -> Vec<u64> {
        let key = HolderKey {
            shard: ShardId(0),
            term: Term(term),
        };
        let nodes = state
            .holders
            .get(&Bucket(bucket))
            .and_then(|held| held.get(&key));
        nodes.into_iter().flatten().map(|node| node.0).collect()
    }

    #[test]
    fn a_term_is_held_by_the_nodes_that_stayed_in_sync() {
        let mut one = state(&[1, 2, 3], 4);
        let changes = holder_changes(&one, NodeId(1), Bucket(9));
        apply(&mut one, changes);
        assert_eq!(
            (held(&one, 8, 4), held(&one, 9, 4)),
            (vec![1, 2, 3], vec![1, 2, 3])
        );
        assert_eq!(holder_changes(&one, NodeId(1), Bucket(9)), [], "said once");
        assert_eq!(
            holder_changes(&one, NodeId(2), Bucket(9)),
            [],
            "by the primary"
        );

        // when a node leaves, it is no holder of the next bucket
        one.shard_map[0].isr = vec![NodeId(1), NodeId(2)];
        assert_eq!(holder_changes(&one, NodeId(1), Bucket(9)), []);
        let changes = holder_changes(&one, NodeId(1), Bucket(10));
        apply(&mut one, changes);
        assert_eq!(held(&one, 10, 4), [1, 2]);
    }
}
