//! The shards that a query covers on one node.

use spandrel_assembler::Depth;
use spandrel_model::ids::ShardId;
use spandrel_model::shard_set::ShardSet;

/// The shards that a query covers on one node.
///
/// Invariant: `live` is part of `stored`.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct NodePart {
    /// Shards whose live traces are included. This requires an in-sync replica: others have stale ones.
    pub(crate) live: ShardSet,
    /// Shards whose data in blocks and journal is included, and their kept traces that are not in a block yet.
    pub(crate) stored: ShardSet,
}

impl NodePart {
    /// All shards.
    pub(crate) fn all(shards: u16) -> Self {
        Self {
            live: ShardSet::all(shards),
            stored: ShardSet::all(shards),
        }
    }

    pub(crate) fn add_live(&mut self, shard: ShardId) {
        self.live.insert(shard);
        self.stored.insert(shard);
    }

    pub(crate) fn add(&mut self, other: &Self) {
        self.live.extend(&other.live);
        self.stored.extend(&other.stored);
    }

    /// The part that remains after `other` was answered. If the live traces of a shard remain, so does its stored data.
    /// Otherwise a trace could be missed on its way from memory to a block.
    pub(crate) fn without(&self, other: &Self) -> Self {
        let live = self.live.without(&other.live);
        let mut stored = self.stored.without(&other.stored);
        stored.extend(&live);
        Self { live, stored }
    }

    /// Which of the traces in a shard's memory are included.
    pub(crate) fn depth(&self, shard: ShardId) -> Depth {
        if self.live.contains(shard) {
            Depth::Live
        } else {
            Depth::Stored
        }
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.stored.is_empty()
    }
}
