//! What a starting node gives up because its journal lacks records that the cluster expects it to have. Pure.
//!
//! Such a node runs from a snapshot of its disk that is too young for the start ids to show. It leaves the in-sync sets
//! and the holders concerned, and then catches up like any node that was away.

use std::collections::{BTreeMap, BTreeSet};

use spandrel_model::ids::{Bucket, Lsn, NodeId, ShardId};
use spandrel_raft::limits::MAX_HOLDER_CHANGES;
use spandrel_raft::state::{HolderChange, ShardChange, ShardRecord};
use spandrel_raft::{ClusterState, Command};

use crate::limits::MAX_SHARD_CHANGES;

/// The records of a shard that another node has after the last one of the starting node.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct LaterRecords {
    pub first: Lsn,
    pub last: Lsn,
    /// The other node knows that at least one of them is committed.
    pub has_committed: bool,
}

/// The shards that a node was writing when its directory was last used.
#[derive(Debug, Clone, Default)]
pub struct LastWrites {
    /// The shards that it had in sync.
    shards: BTreeSet<ShardId>,
    /// The bucket of the oldest trace that may have been open.
    from: Bucket,
}

impl LastWrites {
    /// `stored` is the state in the directory of node `me`.
    pub fn of(stored: &ClusterState, me: NodeId) -> Self {
        let in_sync = stored
            .shard_records()
            .filter(|(_, record)| record.isr.contains(&me));
        let newest = stored.holders.keys().next_back();
        Self {
            shards: in_sync.map(|(shard, _)| shard).collect(),
            from: Bucket(newest.map_or(0, |newest| newest.0.saturating_sub(1))),
        }
    }
}

/// The journal of a starting node, compared with those of the others.
#[derive(Debug)]
pub struct Comparison<'a> {
    pub me: NodeId,
    pub last_writes: &'a LastWrites,
    /// The nodes that have answered, with the shards in which they are ahead.
    pub answers: BTreeMap<NodeId, BTreeMap<ShardId, LaterRecords>>,
}

impl Comparison<'_> {
    /// Whether a shard of this node has other running in-sync replicas, none of which has answered.
    pub fn lacks_answers(&self, state: &ClusterState) -> bool {
        state.shard_records().any(|(shard, record)| {
            let mut others = record.isr.iter().filter(|node| **node != self.me);
            self.is_own(state, shard)
                && !others.clone().any(|node| self.answers.contains_key(node))
                && others.any(|node| !state.is_down(*node))
        })
    }

    /// The next command that gives something up; `None` if the node has all that the state says.
    pub fn next_command(&self, state: &ClusterState) -> Option<Command> {
        let changes: Vec<_> = self
            .holder_changes(state)
            .take(MAX_HOLDER_CHANGES)
            .collect();
        if !changes.is_empty() {
            return Some(Command::SetHolders { changes });
        }
        let changes = state
            .shard_records()
            .filter_map(|(shard, old)| self.shard_change(shard, old));
        let changes: Vec<_> = changes.take(MAX_SHARD_CHANGES).collect();
        (!changes.is_empty()).then_some(Command::SetShards { changes })
    }

    fn is_own(&self, state: &ClusterState, shard: ShardId) -> bool {
        let record = state.shard(shard);
        self.last_writes.shards.contains(&shard)
            || record.is_some_and(|record| record.isr.contains(&self.me))
    }

    /// The first committed record that this node lacks.
    fn first_missing(&self, shard: ShardId) -> Option<Lsn> {
        let later = self.answers.values().filter_map(|ahead| ahead.get(&shard));
        let committed = later.filter(|later| later.has_committed);
        committed.map(|later| later.first).min()
    }

    fn holder_changes(&self, state: &ClusterState) -> impl Iterator<Item = HolderChange> {
        let buckets = state.holders.range(self.last_writes.from..);
        let pieces =
            buckets.flat_map(|(bucket, records)| records.iter().map(move |piece| (*bucket, piece)));
        pieces.filter_map(move |(bucket, (key, expected))| {
            let is_incomplete = key.term >= self.first_missing(key.shard)?.term()
                && expected.contains(&self.me)
                && self.is_own(state, key.shard);
            let mut holders = expected.clone();
            holders.retain(|node| *node != self.me);
            // An incomplete copy is better than none.
            let has_other = holders.iter().any(|node| state.nodes.contains_key(node));
            (is_incomplete && has_other).then(|| HolderChange {
                bucket,
                key: *key,
                expected: expected.clone(),
                holders,
            })
        })
    }

    fn shard_change(&self, shard: ShardId, old: &ShardRecord) -> Option<ShardChange> {
        let last = |node: &NodeId| Some(self.answers.get(node)?.get(&shard)?.last);
        let others = old.isr.iter().copied().filter(|node| *node != self.me);
        let furthest = others.max_by_key(last)?;
        let is_outdated = self.first_missing(shard).is_some();
        let mut record = old.clone();
        if is_outdated {
            record.isr.retain(|node| *node != self.me);
        }
        // A follower learns of a commit after the client does, so any later record may have been acknowledged.
        if old.primary == self.me && (is_outdated || last(&furthest).is_some()) {
            (record.term, record.primary) = (old.term.next(), furthest);
        }
        (record != *old).then(|| ShardChange {
            shard,
            expected: old.clone(),
            record,
        })
    }
}

#[cfg(test)]
mod tests {
    use spandrel_model::ids::Term;

    use super::*;
    use crate::failovers;
    use crate::zones_test::World;

    const SHARD: ShardId = ShardId(0);

    /// The primary of a shard starts again, and the others have a record that it lacks. Returns whether it then leads,
    /// is in sync, and holds the term that it led.
    fn restart(has_failed_over: bool, terms_later: u64, has_committed: bool) -> [bool; 3] {
        let mut world = World::settled(3, &[""; 3]);
        let old = world.state.shard_map[0].clone();
        let (me, last_writes) = (old.primary, &LastWrites::of(&world.state, old.primary));
        if has_failed_over {
            world.stop(me);
            failovers(&world.state).for_each(|command| world.apply(&command));
        }
        let first = Lsn::before_term(Term(old.term.0 + terms_later)).next();
        let later = LaterRecords {
            first,
            last: first,
            has_committed,
        };
        let others = old.isr.iter().filter(|node| **node != me);
        let answers = others
            .map(|node| (*node, [(SHARD, later)].into()))
            .collect();
        let comparison = Comparison {
            me,
            last_writes,
            answers,
        };
        while let Some(command) = comparison.next_command(&world.state) {
            world.apply(&command);
        }
        let mut pieces = world
            .state
            .holders
            .values()
            .flat_map(|records| records.iter());
        let holds = pieces.any(|(key, holders)| {
            (key.shard, key.term) == (SHARD, old.term) && holders.contains(&me)
        });
        let new = &world.state.shard_map[0];
        [new.primary == me, new.isr.contains(&me), holds]
    }

    #[test]
    fn a_node_gives_up_only_what_it_may_lack() {
        assert_eq!(restart(false, 0, true), [false; 3], "a snapshot");
        assert_eq!(restart(true, 0, true), [false; 3], "a late snapshot");
        assert_eq!(restart(false, 0, false), [false, true, true], "in doubt");
        assert_eq!(restart(true, 1, true), [false, false, true], "it was away");
    }
}
