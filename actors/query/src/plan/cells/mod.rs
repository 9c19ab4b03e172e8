//! Sets of cells. A cell is the data of one shard in one bucket: in the block, and in entries on their way there.

pub(crate) mod plan;
#[cfg(test)]
mod plan_test;

use std::collections::BTreeMap;

use spandrel_model::ids::{Bucket, ShardId};
use spandrel_model::shard_set::ShardSet;

use super::part::NodePart;

/// The cells that a node counts.
///
/// Invariant: no set in `listed` is empty.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Cells {
    /// Shards whose open traces count, and all their cells but the listed ones. This requires an in-sync replica.
    pub(crate) live: ShardSet,
    /// The exceptions: cells of live shards that do not count, and cells of other shards that do.
    pub(crate) listed: BTreeMap<Bucket, ShardSet>,
}

impl Cells {
    /// All cells of all shards.
    pub(crate) fn all(shards: u16) -> Self {
        Self {
            live: ShardSet::all(shards),
            listed: BTreeMap::new(),
        }
    }

    pub(crate) fn contains(&self, bucket: Bucket, shard: ShardId) -> bool {
        let listed = self.listed.get(&bucket);
        self.live.contains(shard) != listed.is_some_and(|listed| listed.contains(shard))
    }

    /// Makes a cell an exception.
    pub(crate) fn list(&mut self, bucket: Bucket, shard: ShardId) {
        self.listed.entry(bucket).or_default().insert(shard);
    }

    /// The shards of its cells.
    pub(crate) fn part(&self) -> NodePart {
        let mut stored = self.live.clone();
        self.listed
            .values()
            .for_each(|shards| stored.extend(shards));
        NodePart {
            live: self.live.clone(),
            stored,
        }
    }
}
