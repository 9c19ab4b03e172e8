//! The changes of the replicated state. Each is compare-and-set on what it changes.

use std::fmt;

use serde::{Deserialize, Serialize};
use spandrel_model::ids::{Bucket, NodeId, TenantId, UnixNanos};

use super::node::{NodeAddresses, NodeRegistration, NodeStartId, NodeState};
use super::retired::{LimitsChange, TenantChange};
use super::settings::{AttributesChange, PolicyChange, ReplicationChange, RetentionChange};
use super::shard::{HolderChange, ShardChange, ShardRecord};
use super::tenancy::{Action, Change};
use super::token::JoinToken;

/// Initial settings of a new cluster.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ClusterSeed {
    /// Random, not 0.
    pub cluster_id: u64,
    /// Random and secret: the key of the hash that routes traces to shards.
    pub routing_key: u64,
    /// Number of shards: a power of two, 1 to 4096.
    pub shards: u16,
    /// Replicas of each shard, 1 to 7.
    pub replication: u8,
    /// How long kept traces stay, in seconds.
    pub retention_seconds: u64,
    /// The first policy document; the caller has checked it.
    pub policy_yaml: String,
}

/// A change of the replicated state. Persisted: variants are only ever appended, never reordered.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Command {
    /// Founds the cluster; refused once it is founded.
    SeedCluster(ClusterSeed),
    /// Changes the policy without a record of the change.
    ApplyPolicy(PolicyChange),
    /// Changes the retention without a record of the change.
    SetRetention(RetentionChange),
    /// Only old logs contain it.
    SetReplication(ReplicationChange),
    /// Changes the settings of attributes without a record of the change.
    SetAttributes(AttributesChange),
    /// Only old logs contain it.
    SetLimits(LimitsChange),
    /// Makes a tenant known without a record of the change.
    CreateTenant(TenantId),
    /// Only old logs contain it.
    SetTenant(TenantChange),
    /// Gives a node id to a new data directory, down until it registers; a known directory gets its own id again.
    AdmitNode {
        /// The random id of the data directory.
        disk_id: u64,
        /// The node's addresses.
        addresses: NodeAddresses,
        /// Its zone; may be empty.
        zone: String,
    },
    /// A node of a version without start ids has started. Compared: its disk id, that its boot counter has not gone
    /// back, and that the cluster knows no start id of it.
    RegisterNode(NodeRegistration),
    /// Changes what a node may be used for.
    SetNodeState {
        /// The node.
        node: NodeId,
        /// Its incarnation, as the proposer has seen it.
        expected_incarnation: u64,
        /// Its state, as the proposer has seen it.
        expected: NodeState,
        /// Its state from now on.
        state: NodeState,
    },
    /// Takes a node out of the cluster; refused while a shard record names it.
    RemoveNode {
        /// The node.
        node: NodeId,
        /// Its incarnation, as the proposer has seen it.
        expected_incarnation: u64,
    },
    /// Gives every shard its first owners; refused once the shards have owners.
    StartShards {
        /// One record per shard, term 1.
        records: Vec<ShardRecord>,
    },
    /// Changes owners of shards: all of them or none.
    SetShards {
        /// The changes, at most one per shard.
        changes: Vec<ShardChange>,
    },
    /// Changes the holders of older data: all of them or none.
    SetHolders {
        /// The changes.
        changes: Vec<HolderChange>,
    },
    /// Forgets the holders of expired buckets.
    ForgetBuckets {
        /// Buckets before this one.
        before: Bucket,
    },
    /// Adds a join token, and removes those that have expired by `now`. Only stored logs have it: join tokens are documents.
    AddJoinToken {
        /// The token's hash and its end.
        token: JoinToken,
        /// The proposer's clock.
        now: UnixNanos,
    },
    /// A node has started. Compared: its disk id, that its boot counter has not gone back, and that its directory knows
    /// the last start id that the cluster has for it.
    RegisterStart {
        /// Its addresses, zone and directory.
        registration: NodeRegistration,
        /// Its start id, and the earlier ones of its directory.
        start_id: NodeStartId,
    },
    /// A running node takes a new start id, so that older images of its directory can be told from it. Compared: that
    /// its directory knows the last start id that the cluster has for it.
    RenewStartId {
        /// The node.
        node: NodeId,
        /// Its new start id.
        start_id: NodeStartId,
    },
    /// An operator changes a setting.
    Change(Box<Change>),
    /// A node begins to leave. The proposer has checked that enough nodes stay, so the states of all nodes are compared.
    Drain {
        /// The node.
        node: NodeId,
        /// The epoch, as the proposer has seen it.
        expected_epoch: u64,
    },
}

impl Command {
    /// True for commands that change shard owners, node states or the number of replicas, and with them the epoch.
    #[must_use]
    pub fn changes_placement(&self) -> bool {
        if let Self::Change(change) = self {
            return matches!(
                change.action,
                Action::SetReplication(_) | Action::AdmitNode { .. }
            );
        }
        matches!(
            self,
            Self::SeedCluster(_)
                | Self::AdmitNode { .. }
                | Self::RegisterNode(_)
                | Self::RegisterStart { .. }
                | Self::SetNodeState { .. }
                | Self::Drain { .. }
                | Self::RemoveNode { .. }
                | Self::StartShards { .. }
                | Self::SetShards { .. }
        )
    }

    /// The encoded size, which may not exceed [`MAX_COMMAND_BYTES`](crate::limits::MAX_COMMAND_BYTES).
    #[must_use]
    pub fn encoded_bytes(&self) -> usize {
        crate::codec::seal(crate::codec::Kind::Entry, self).map_or(usize::MAX, |bytes| bytes.len())
    }

    /// The command's name, for logs and errors.
    #[must_use]
    pub fn name(&self) -> &'static str {
        match self {
            Self::SeedCluster(_) => "seed cluster",
            Self::ApplyPolicy(_) => "apply policy",
            Self::SetRetention(_) => "set retention",
            Self::SetReplication(_) => "set replication",
            Self::SetAttributes(_) => "set attributes",
            Self::SetLimits(_) => "set limits",
            Self::CreateTenant(_) => "create tenant",
            Self::SetTenant(_) => "set tenant",
            Self::AdmitNode { .. } => "admit node",
            Self::RegisterNode(_) | Self::RegisterStart { .. } => "register node",
            Self::SetNodeState { .. } => "set node state",
            Self::RemoveNode { .. } => "remove node",
            Self::StartShards { .. } => "start shards",
            Self::SetShards { .. } => "set shards",
            Self::SetHolders { .. } => "set holders",
            Self::ForgetBuckets { .. } => "forget buckets",
            Self::AddJoinToken { .. } => "add join token",
            Self::RenewStartId { .. } => "renew start id",
            Self::Change(_) => "change",
            Self::Drain { .. } => "drain node",
        }
    }
}

impl fmt::Display for Command {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}

/// Result of a command.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Applied {
    /// Done, without a value.
    Done,
    /// The state was already as requested.
    Unchanged,
    /// The version that is in force now.
    Version(u32),
    /// The id of the node that was admitted.
    Node(NodeId),
    /// The incarnation of the node that registered.
    Incarnation(u64),
}
