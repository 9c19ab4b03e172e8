//! Plans which node is queried for which data, from the shard map, the holders of older data and the state of the
//! nodes. Pure.

mod cells;
mod missing;
mod part;
#[cfg(test)]
pub(crate) mod plan_test;
mod trusted;

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;

use spandrel_model::ids::{Bucket, NodeId, ShardId, Term, UnixNanos};
use spandrel_model::limits::MAX_TIME_AHEAD_NANOS;
use spandrel_model::search::MissingPart;
use spandrel_model::shard_set::ShardSet;
use spandrel_raft::ClusterState;
use spandrel_raft::state::HolderKey;

pub(crate) use self::cells::Cells;
pub(crate) use self::cells::plan::{CellPlan, lacks};
pub(crate) use self::missing::missing_parts;
pub(crate) use self::part::NodePart;
pub(crate) use self::trusted::{AnsweringHolder, trusted_holders};

/// The data that a query needs.
#[derive(Debug, Clone, Copy)]
pub(crate) struct QueryScope<'a> {
    pub(crate) state: &'a ClusterState,
    /// This node.
    pub(crate) me: NodeId,
    pub(crate) bucket_nanos: u64,
    /// Only this shard; `None`: all.
    pub(crate) shard: Option<ShardId>,
    /// The range of the traces' start times.
    pub(crate) from: UnixNanos,
    /// Exclusive.
    pub(crate) to: UnixNanos,
    /// The tenant's traces in earlier buckets have expired, though other tenants may keep those buckets.
    pub(crate) hidden_before: Bucket,
}

/// The hours of shards, from `first` on, of which a node does not hold every term. One may come several times.
pub(crate) fn lacking_cells(
    state: &ClusterState,
    node: NodeId,
    first: Bucket,
) -> impl Iterator<Item = (ShardId, Bucket)> {
    state
        .holders
        .range(first..)
        .flat_map(move |(bucket, records)| {
            let lacking = records
                .iter()
                .filter(move |(_, holders)| !holders.contains(&node));
            lacking.map(|(key, _)| (key.shard, *bucket))
        })
}

/// The shards of which a replica that is in sync lacks stored data. The others are whole on the node that is asked for them.
pub(crate) fn uneven_shards(state: &ClusterState) -> ShardSet {
    let records = state.holders.values().flat_map(|records| records.iter());
    let uneven = records.filter(|(key, holders)| {
        state
            .shard(key.shard)
            .is_some_and(|shard| shard.isr.iter().any(|node| !holders.contains(node)))
    });
    uneven.map(|(key, _)| key.shard).collect()
}

/// The state of the nodes during a query.
#[derive(Debug, Default)]
pub(crate) struct NodeStatus {
    /// The parts that each node has answered.
    pub(crate) answered: BTreeMap<NodeId, NodePart>,
    /// Nodes without a session. They are queried if no better one is left.
    pub(crate) silent: BTreeSet<NodeId>,
    /// Nodes that have not answered for a while.
    pub(crate) late: BTreeSet<NodeId>,
    /// Nodes that have answered, except for data that they cannot read.
    pub(crate) damaged: BTreeMap<NodeId, MissingPart>,
    /// Nodes that have failed, with the reason.
    pub(crate) failed: BTreeMap<NodeId, String>,
}

/// The part of the data that each node is queried for, and the data that no node can answer.
///
/// Invariant: each piece of data that the query needs is covered by one of its holders in `asks`, or it is in
/// `missing`, because all of its holders have failed.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct ScatterPlan {
    pub(crate) asks: BTreeMap<NodeId, NodePart>,
    /// By the node that should have answered.
    pub(crate) missing: BTreeMap<NodeId, Missing>,
}

/// The data that one node should have answered.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct Missing {
    /// Shards whose live traces are missing.
    pub(crate) live: ShardSet,
    /// Shards whose stored data is missing, by bucket.
    pub(crate) stored: BTreeMap<Bucket, ShardSet>,
}

/// The preference for a node, best first.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Rank {
    /// It has answered already.
    Answered,
    Good,
    /// It cannot read some of its data. Still better than no node.
    Damaged,
    /// It is down or has no session: among the last, but not excluded.
    Silent,
    /// It was queried and does not answer.
    Late,
}

impl QueryScope<'_> {
    /// The query needs this bucket and all later ones.
    pub(crate) fn first_bucket(&self) -> Bucket {
        first_bucket(self.from, self.bucket_nanos).max(self.hidden_before)
    }
}

impl NodeStatus {
    pub(crate) fn is_damaged(&self, node: NodeId, shard: ShardId) -> bool {
        let damage = self.damaged.get(&node);
        damage.is_some_and(|part| part.shards.is_empty() || part.shards.contains(&shard))
    }

    /// The preference for a node as the holder of a shard; `None` if it must not be queried again.
    pub(crate) fn rank(
        &self,
        scope: &QueryScope<'_>,
        node: NodeId,
        shard: ShardId,
    ) -> Option<Rank> {
        if self.failed.contains_key(&node) {
            return None;
        }
        let is_silent = scope.state.is_down(node) || self.silent.contains(&node);
        Some(match () {
            () if self.late.contains(&node) => Rank::Late,
            () if self.is_damaged(node, shard) => Rank::Damaged,
            () if is_silent && node != scope.me => Rank::Silent,
            () => Rank::Good,
        })
    }
}

/// Older data that no node covers yet: the shards, each with the nodes that could.
type Open = BTreeSet<(ShardId, Vec<NodeId>)>;

impl ScatterPlan {
    pub(crate) fn new(scope: &QueryScope<'_>, status: &NodeStatus) -> Self {
        let planner = Planner { scope, status };
        let mut plan = Self::default();
        planner.live(&mut plan);
        let open = planner.stored(&mut plan);
        planner.cover(open, &mut plan);
        plan
    }

    fn covers(&self, node: NodeId, shard: ShardId) -> bool {
        let part = self.asks.get(&node);
        part.is_some_and(|part| part.stored.contains(shard))
    }

    fn ask_stored(&mut self, node: NodeId, shard: ShardId) {
        self.asks.entry(node).or_default().stored.insert(shard);
    }
}

/// The first bucket that may hold traces of the range. All later ones may hold some too, since spans may arrive late.
/// They arrive at most [`MAX_TIME_AHEAD_NANOS`] early by the clock of the primary, which determines the bucket.
pub(crate) fn first_bucket(from: UnixNanos, bucket_nanos: u64) -> Bucket {
    Bucket::containing(from.minus(MAX_TIME_AHEAD_NANOS), bucket_nanos)
}

struct Planner<'a> {
    scope: &'a QueryScope<'a>,
    status: &'a NodeStatus,
}

impl Planner<'_> {
    /// The part that a node has answered, unless it cannot read all data of the shard.
    fn answered(&self, node: NodeId, shard: ShardId) -> Option<&NodePart> {
        let answered = self.status.answered.get(&node);
        answered.filter(|_| !self.status.is_damaged(node, shard))
    }

    /// Chooses a node for the live traces of each shard and for the data of its current term: the primary, or else
    /// another in-sync replica.
    fn live(&self, plan: &mut ScatterPlan) {
        for (number, record) in (0u16..).zip(&self.scope.state.shard_map) {
            let shard = ShardId(number);
            if self.scope.shard.is_some_and(|wanted| wanted != shard) {
                continue;
            }
            let has_answered = |node: &NodeId| {
                self.answered(*node, shard)
                    .is_some_and(|part| part.live.contains(shard))
            };
            let order = |node: &NodeId| {
                let rank = if has_answered(node) {
                    Rank::Answered
                } else {
                    self.status.rank(self.scope, *node, shard)?
                };
                let distance = (*node != record.primary, *node != self.scope.me);
                Some((rank, distance, *node))
            };
            match record.isr.iter().filter_map(order).min() {
                Some((_, _, node)) => plan.asks.entry(node).or_default().add_live(shard),
                None => {
                    let missing = plan.missing.entry(record.primary).or_default();
                    missing.live.insert(shard);
                }
            }
        }
    }

    /// Notes the older data that no node can answer. Returns the data that no node in the plan covers yet.
    fn stored(&self, plan: &mut ScatterPlan) -> Open {
        let asked = self.preferred_nodes(plan);
        let mut open = Open::new();
        for (bucket, records) in self.scope.state.holders.range(self.scope.first_bucket()..) {
            for (key, holders) in records.range(self.keys()) {
                // The usual case on a healthy cluster, so it needs no further lookup.
                let asked = asked.get(usize::from(key.shard.0)).copied().flatten();
                if asked.is_some_and(|node| holders.contains(&node)) {
                    continue;
                }
                match self.best_holders(key.shard, holders) {
                    None => {
                        let blamed = holders.first().copied().unwrap_or_default();
                        let missing = plan.missing.entry(blamed).or_default();
                        missing.stored.entry(*bucket).or_default().insert(key.shard);
                    }
                    Some((Rank::Answered, nodes)) => {
                        let node = nodes.first().copied().unwrap_or_default();
                        plan.ask_stored(node, key.shard);
                    }
                    Some((_, nodes)) if nodes.iter().any(|node| plan.covers(*node, key.shard)) => {}
                    Some((_, nodes)) => {
                        open.insert((key.shard, nodes));
                    }
                }
            }
        }
        open
    }

    /// The range of a bucket's keys that the query needs.
    fn keys(&self) -> (Bound<HolderKey>, Bound<HolderKey>) {
        let key = |shard, term| HolderKey { shard, term };
        self.scope
            .shard
            .map_or((Bound::Unbounded, Bound::Unbounded), |shard| {
                (
                    Bound::Included(key(shard, Term(0))),
                    Bound::Included(key(shard, Term(u64::MAX))),
                )
            })
    }

    /// The node that is queried for the live traces of each shard, unless another node would be preferred for older
    /// data.
    fn preferred_nodes(&self, plan: &ScatterPlan) -> Vec<Option<NodeId>> {
        let mut asked = vec![None; self.scope.state.shard_map.len()];
        for (node, part) in &plan.asks {
            let has_answered = |shard| {
                self.answered(*node, shard)
                    .is_some_and(|part| part.live.contains(shard))
            };
            let is_good = |shard| self.status.rank(self.scope, *node, shard) == Some(Rank::Good);
            for shard in part.live.iter() {
                if let Some(place) = asked.get_mut(usize::from(shard.0)) {
                    *place = (is_good(shard) || has_answered(shard)).then_some(*node);
                }
            }
        }
        asked
    }

    /// The holders with the best preference.
    fn best_holders(&self, shard: ShardId, holders: &[NodeId]) -> Option<(Rank, Vec<NodeId>)> {
        let rank = |node: NodeId| {
            if self
                .answered(node, shard)
                .is_some_and(|part| part.stored.contains(shard))
            {
                return Some(Rank::Answered);
            }
            self.status.rank(self.scope, node, shard)
        };
        let best = holders.iter().filter_map(|node| rank(*node)).min()?;
        let nodes = holders.iter().copied();
        Some((
            best,
            nodes.filter(|node| rank(*node) == Some(best)).collect(),
        ))
    }

    /// Covers the older data with few nodes: with this one, then with those that are queried anyway, then with the most
    /// useful ones.
    fn cover(&self, mut open: Open, plan: &mut ScatterPlan) {
        let me = self.scope.me;
        open.retain(|(shard, nodes)| {
            let is_mine = nodes.contains(&me);
            if is_mine {
                plan.ask_stored(me, *shard);
            }
            !is_mine
        });
        open.retain(|(shard, nodes)| {
            let covered = nodes.iter().any(|node| plan.covers(*node, *shard));
            let asked = nodes.iter().find(|node| plan.asks.contains_key(node));
            if let (false, Some(node)) = (covered, asked.copied()) {
                plan.ask_stored(node, *shard);
            }
            !covered && asked.is_none()
        });
        while let Some(node) = most_useful(&open) {
            open.retain(|(shard, nodes)| {
                let covers = nodes.contains(&node);
                if covers {
                    plan.ask_stored(node, *shard);
                }
                !covers
            });
        }
    }
}

/// The node that covers most of the open data; among equals the one with the lowest id.
fn most_useful(open: &Open) -> Option<NodeId> {
    let mut counts: BTreeMap<NodeId, usize> = BTreeMap::new();
    for node in open.iter().flat_map(|(_, nodes)| nodes) {
        *counts.entry(*node).or_default() += 1;
    }
    let best = counts
        .into_iter()
        .max_by_key(|(node, count)| (*count, std::cmp::Reverse(*node)));
    best.map(|(node, _)| node)
}
