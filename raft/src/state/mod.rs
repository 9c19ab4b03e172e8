//! The replicated state of a cluster: nodes, configuration, shard map, holders of older data. Never spans.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use serde::{Deserialize, Serialize};
use spandrel_model::ids::{Bucket, NodeId, ShardId, TenantId, Term, UnixNanos};
use spandrel_model::routing::ShardRouter;

use crate::limits::{MAX_HOLDERS, MAX_INDEXED_KEYS, MAX_JOIN_TOKENS, MAX_NODES};

mod apply;
#[cfg(test)]
mod apply_test;
mod command;
mod conflict;
#[cfg(test)]
mod holders_test;
mod node;
mod recover;
mod retired;
mod settings;
mod shard;
#[cfg(test)]
mod start_ids_test;
mod stored;
pub mod tenancy;
#[cfg(test)]
mod tenancy_test;
mod token;
mod versions;

pub use command::{Applied, ClusterSeed, Command};
pub use conflict::Conflict;
pub use node::{NodeAddresses, NodeRecord, NodeRegistration, NodeStartId, NodeState};
pub use recover::Losses;
pub use retired::{LimitsChange, SpanLimits, TenantChange, TenantSettings};
pub use settings::{
    AttributeSettings, AttributesChange, PolicyChange, PolicyDocument, ReplicationChange,
    RetentionChange,
};
pub use shard::{HolderChange, HolderKey, ShardChange, ShardRecord};
pub use tenancy::{Change, Tenancy};
pub use token::{JoinToken, TokenHash};

/// The holders of one bucket's data, by shard and term.
pub type BucketHolders = BTreeMap<HolderKey, Vec<NodeId>>;

/// Everything that the nodes of a cluster agree on.
///
/// Invariants (see [`ClusterState::check`]): before `SeedCluster` the cluster id is 0 and nothing else is set; versions,
/// terms, incarnations and `next_node` never go back; the shard map is empty or has `shards` records; every node that
/// a shard record names is in `nodes`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ClusterState {
    /// Random, drawn when the cluster was founded; 0 before that. Also the cluster's name.
    pub cluster_id: u64,
    /// The secret key of the hash that routes traces to shards. Fixed.
    pub routing_key: u64,
    /// Number of shards, a power of two. Fixed.
    pub shards: u16,
    /// Wanted replicas of each shard; there are fewer while there are fewer nodes.
    pub replication: u8,
    /// How long kept traces stay, in seconds.
    pub retention_seconds: u64,
    /// Sampling policies.
    pub policy: PolicyDocument,
    /// Attribute rules and indexed keys in their legacy form.
    pub attributes: AttributeSettings,
    /// Limits of spans and traces.
    pub limits: SpanLimits,
    /// Known tenants with what they may use.
    pub tenants: BTreeMap<TenantId, TenantSettings>,
    /// The nodes that belong to the cluster.
    pub nodes: BTreeMap<NodeId, NodeRecord>,
    /// The next node id to give; ids are never reused.
    pub next_node: u64,
    /// The owners of each shard, by shard number; empty until `StartShards`.
    pub shard_map: Vec<ShardRecord>,
    /// The nodes that hold the data of each (shard, bucket, term). In an `Arc`, since it is by far the largest part and
    /// every reader holds a state.
    pub holders: BTreeMap<Bucket, Arc<BucketHolders>>,
    /// Raft index of the last change of the shard map, of a node or of `replication`: the epoch that shard messages carry.
    pub epoch: u64,
    /// Raft index of the last command that is in this state.
    pub applied_index: u64,
    /// Hashes of the join tokens, with their expiry.
    pub join_tokens: BTreeMap<TokenHash, UnixNanos>,
    /// The last start id of each node that has registered one: the next start must know it.
    pub start_ids: BTreeMap<NodeId, u64>,
    /// Nodes that went down while they were draining: they continue to drain once they are back.
    pub leaving: BTreeSet<NodeId>,
    /// Settings about tenants and access. Not in the bytes of a state that has none: see `versions`.
    #[serde(skip)]
    pub tenancy: Arc<Tenancy>,
}

impl ClusterState {
    /// True for a node that is down or is no member.
    #[must_use]
    pub fn is_down(&self, node: NodeId) -> bool {
        let record = self.nodes.get(&node);
        record.is_none_or(|record| record.state == NodeState::Down)
    }

    /// True for a member that is not leaving. It may be down.
    #[must_use]
    pub fn is_staying(&self, node: NodeId) -> bool {
        let record = self.nodes.get(&node);
        record.is_some_and(|record| record.state != NodeState::Draining)
            && !self.leaving.contains(&node)
    }

    /// The zone of a node. Nodes without one share the zone with the empty name.
    #[must_use]
    pub fn zone(&self, node: NodeId) -> &str {
        self.nodes.get(&node).map_or("", |record| &record.zone)
    }

    /// True if more than half of these voters are not down.
    ///
    /// Otherwise the in-sync sets must not change. Nodes that stop cleanly mark themselves down and still vote for a
    /// moment, which is enough to take them out of the sets, but not to replace them.
    #[must_use]
    pub fn has_running_majority(&self, voters: &BTreeSet<NodeId>) -> bool {
        let running = voters.iter().filter(|voter| !self.is_down(**voter));
        running.count() > voters.len() / 2
    }

    /// The records of the shard map with their shards.
    pub fn shard_records(&self) -> impl Iterator<Item = (ShardId, &ShardRecord)> {
        (0..).map(ShardId).zip(&self.shard_map)
    }

    /// The nodes that take spans: all but those that are down.
    #[must_use]
    pub fn running_nodes(&self) -> usize {
        let nodes = self.nodes.values();
        nodes.filter(|node| node.state != NodeState::Down).count()
    }

    /// True once the cluster was founded.
    #[must_use]
    pub fn is_seeded(&self) -> bool {
        self.cluster_id != 0
    }

    /// Routes traces to shards; `None` before the cluster was founded.
    #[must_use]
    pub fn router(&self) -> Option<ShardRouter> {
        ShardRouter::new(self.routing_key, self.shards)
    }

    /// The owners of a shard; `None` before the shards were started or when there is no such shard.
    #[must_use]
    pub fn shard(&self, shard: ShardId) -> Option<&ShardRecord> {
        self.shard_map.get(usize::from(shard.0))
    }

    /// The hours from `first` on in which other nodes hold data of a shard that `node` lacks.
    pub fn lacking_hours(
        &self,
        node: NodeId,
        shard: ShardId,
        first: Bucket,
    ) -> impl DoubleEndedIterator<Item = Bucket> {
        let key = move |term| HolderKey { shard, term };
        let lacking = self.holders.range(first..).filter(move |(_, records)| {
            let mut terms = records.range(key(Term(0))..=key(Term(u64::MAX)));
            terms.any(|(_, holders)| !holders.contains(&node))
        });
        lacking.map(|(hour, _)| *hour)
    }

    /// Records of holders, over all buckets.
    #[must_use]
    pub fn holder_count(&self) -> usize {
        self.holders.values().map(|bucket| bucket.len()).sum()
    }

    /// Applies the command at a Raft index: what [`ClusterState::apply`] does, and the index and epoch with it.
    ///
    /// # Errors
    /// As [`ClusterState::apply`]; the index then advances all the same.
    pub fn apply_at(&mut self, index: u64, command: &Command) -> Result<Applied, Conflict> {
        let outcome = self.apply(command);
        if outcome.is_ok() && command.changes_placement() {
            self.epoch = index;
        }
        self.applied_index = index;
        if cfg!(debug_assertions) {
            self.check();
        }
        outcome
    }

    /// Asserts the invariants. No command can break them: a failure is a bug.
    pub fn check(&self) {
        if !self.is_seeded() {
            assert!(
                self.nodes.is_empty() && self.shard_map.is_empty(),
                "settings before the cluster was founded"
            );
            return;
        }
        assert!(self.router().is_some(), "shard count {}", self.shards);
        assert!(self.policy.version > 0 && self.attributes.version > 0);
        assert!(self.attributes.indexed_keys.len() <= MAX_INDEXED_KEYS);
        assert!(self.join_tokens.len() <= MAX_JOIN_TOKENS);
        assert!(self.nodes.len() <= MAX_NODES && self.holder_count() <= MAX_HOLDERS);
        assert!(self.nodes.keys().all(|node| node.0 < self.next_node));
        assert!(
            self.start_ids
                .keys()
                .all(|node| self.nodes.contains_key(node))
        );
        for node in &self.leaving {
            let record = self.nodes.get(node);
            assert!(record.is_some_and(|record| record.state == NodeState::Down));
        }
        assert!(
            self.shard_map.is_empty() || self.shard_map.len() == usize::from(self.shards),
            "{} shard records for {} shards",
            self.shard_map.len(),
            self.shards
        );
        for record in &self.shard_map {
            assert!(record.term.0 > 0 && record.isr.contains(&record.primary));
            assert!(record.nodes().all(|node| self.nodes.contains_key(&node)));
        }
    }
}
