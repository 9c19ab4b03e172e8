//! Gives each cell to exactly one node. Pure.
//!
//! Invariant: the node that gets a cell also gets the earlier cells of the shard, as far back as it holds them without a gap. So
//! one node counts all hours of a trace, unless the node of its last hour lacks an earlier one and names it as divided.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use spandrel_model::ids::{Bucket, NodeId, ShardId, Term};
use spandrel_model::search::MissingPart;
use spandrel_raft::state::HolderKey;

use super::Cells;
use crate::plan::missing::missing_parts;
use crate::plan::{Missing, NodeStatus, QueryScope, Rank};

/// A whole replica holds the running hour and the one before it.
const RECENT_HOURS: usize = 2;
/// The reason of the missing parts of [`lacks`], which name the node.
const LACK_REASON: &str = "these shards moved between nodes during these hours, and no node that answered has copied all \
    their spans yet: this node counted its own, and those that only others have are left out";

/// Invariant: each wanted cell is in one of `asks` or in `missing`, and in no other.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct CellPlan {
    pub(crate) asks: BTreeMap<NodeId, Cells>,
    /// The cells whose holders have all failed, by the node that should have answered.
    pub(crate) missing: BTreeMap<NodeId, Missing>,
}

/// A cell with recorded holders.
struct Cell<'a> {
    bucket: Bucket,
    terms: Vec<(Term, &'a [NodeId])>,
}

impl Cell<'_> {
    /// The terms that a node does not hold.
    fn lacking(&self, node: NodeId) -> impl Iterator<Item = Term> {
        let terms = self.terms.iter();
        terms.filter_map(move |(term, holders)| (!holders.contains(&node)).then_some(*term))
    }

    fn is_held_by(&self, node: NodeId) -> bool {
        self.lacking(node).next().is_none()
    }

    fn holders(&self) -> impl Iterator<Item = NodeId> {
        self.terms.iter().flat_map(|(_, holders)| *holders).copied()
    }
}

/// The cells of a shard that the query needs and that have recorded holders.
fn recorded<'a>(scope: &QueryScope<'a>, cells: &Cells, shard: ShardId) -> Vec<Cell<'a>> {
    let key = |term| HolderKey { shard, term };
    let buckets = scope.state.holders.range(scope.first_bucket()..);
    let buckets = buckets.filter(|(bucket, _)| cells.contains(**bucket, shard));
    let recorded = buckets.map(|(bucket, records)| {
        let terms = records.range(key(Term(0))..=key(Term(u64::MAX)));
        Cell {
            bucket: *bucket,
            terms: terms.map(|(key, nodes)| (key.term, &nodes[..])).collect(),
        }
    });
    recorded.filter(|cell| !cell.terms.is_empty()).collect()
}

impl CellPlan {
    /// Spreads the work over the primaries.
    pub(crate) fn new(scope: &QueryScope<'_>, status: &NodeStatus, wanted: &Cells) -> Self {
        Self::with(scope, status, wanted, false)
    }

    /// Asks few nodes. That is better for archives, whose pages have many shards, so that each node reads all of them.
    pub(crate) fn compact(scope: &QueryScope<'_>, status: &NodeStatus, wanted: &Cells) -> Self {
        Self::with(scope, status, wanted, true)
    }

    fn with(scope: &QueryScope<'_>, status: &NodeStatus, wanted: &Cells, is_compact: bool) -> Self {
        let mut plan = Self::default();
        for shard in wanted.part().stored.iter() {
            let cells = recorded(scope, wanted, shard);
            let rank = |node| status.rank(scope, node, shard);
            let live = wanted.live.contains(shard);
            let live =
                live.then(|| plan.add_live(scope, wanted, (shard, is_compact), (&cells, &rank)));
            let live = live.flatten();
            let mut asked: BTreeSet<NodeId> = live.into_iter().collect();
            let mut later = live;
            for cell in cells.iter().rev() {
                let order = |node| {
                    let holding = (cell.lacking(node).count(), Some(node) != later);
                    let distance = (Some(node) != live, !asked.contains(&node), node != scope.me);
                    Some((holding, rank(node)?, distance, node))
                };
                let best = cell.holders().filter_map(order).min();
                let best = best.map(|(.., node)| node);
                asked.extend(best);
                later = best;
                plan.add_stored(cell, shard, best, live);
            }
        }
        plan
    }

    /// Chooses a whole replica, and among these the primary, which has applied all acknowledged records. A compact plan chooses
    /// the replica with the most cells, and among these a node that is asked already.
    fn add_live(
        &mut self,
        scope: &QueryScope<'_>,
        wanted: &Cells,
        (shard, is_compact): (ShardId, bool),
        (cells, rank): (&[Cell<'_>], &dyn Fn(NodeId) -> Option<Rank>),
    ) -> Option<NodeId> {
        let record = scope.state.shard(shard)?;
        let compared = if is_compact {
            cells.len()
        } else {
            RECENT_HOURS
        };
        let order = |&node: &NodeId| {
            let newest = cells.iter().rev().take(compared);
            let held = newest.filter(|cell| cell.is_held_by(node)).count();
            let is_preferred = if is_compact {
                self.asks.contains_key(&node)
            } else {
                node == record.primary
            };
            let distance = (!is_preferred, node != scope.me);
            Some((rank(node)?, Reverse(held), distance, node))
        };
        let Some((.., node)) = record.isr.iter().filter_map(order).min() else {
            let missing = self.missing.entry(record.primary).or_default();
            missing.live.insert(shard);
            return None;
        };
        let ask = self.asks.entry(node).or_default();
        ask.live.insert(shard);
        for (bucket, shards) in &wanted.listed {
            if shards.contains(shard) {
                ask.list(*bucket, shard);
            }
        }
        Some(node)
    }

    /// Gives a cell to `best`. The node with the live traces has it already, and loses it to any other.
    fn add_stored(
        &mut self,
        cell: &Cell<'_>,
        shard: ShardId,
        best: Option<NodeId>,
        live: Option<NodeId>,
    ) {
        if best != live {
            for node in best.into_iter().chain(live) {
                self.asks.entry(node).or_default().list(cell.bucket, shard);
            }
        }
        if best.is_none() {
            let blamed = cell.holders().next().unwrap_or_default();
            let missing = self.missing.entry(blamed).or_default();
            missing.stored.entry(cell.bucket).or_default().insert(shard);
        }
    }
}

/// The cells that a node counts without holding all their terms.
pub(crate) fn lacks(scope: &QueryScope<'_>, node: NodeId, cells: &Cells) -> Vec<MissingPart> {
    let mut lacking = Cells::default();
    for shard in cells.part().stored.iter() {
        for cell in recorded(scope, cells, shard)
            .iter()
            .filter(|cell| !cell.is_held_by(node))
        {
            lacking.list(cell.bucket, shard);
        }
    }
    missing_parts(
        &[(node, Missing::from(&lacking))].into(),
        scope,
        &[(node, LACK_REASON.to_owned())].into(),
    )
}

impl From<&Cells> for Missing {
    fn from(cells: &Cells) -> Self {
        // The range of live traces is that of the whole query, so it includes the listed cells of their shards.
        Self {
            live: cells.live.clone(),
            stored: cells.listed.clone(),
        }
    }
}
