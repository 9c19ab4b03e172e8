//! The state of the cluster as its members see it, for the command line and the web interface.

use std::fmt;

use serde::{Deserialize, Serialize};

use crate::ids::{NodeId, ShardId, UnixNanos};
use crate::settings::Thinning;

/// The state of a node.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum NodeUse {
    /// It serves requests and can get new shards.
    Up,
    /// It still serves requests, hands its shards over and gets no new ones.
    Draining,
    /// It does not respond.
    Down,
    /// Its disk is nearly full: it still serves requests, hands its shards over and gets no new ones.
    Full,
}

impl fmt::Display for NodeUse {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Up => "up",
            Self::Draining => "draining",
            Self::Down => "down",
            Self::Full => "full",
        })
    }
}

/// A node's role in the Raft group.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum NodeRole {
    /// It leads the group.
    Leader,
    /// It votes.
    Voter,
    /// It receives the log and has no vote.
    Learner,
    /// It is not a member of the group yet.
    None,
}

impl fmt::Display for NodeRole {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Leader => "leader",
            Self::Voter => "voter",
            Self::Learner => "learner",
            Self::None => "none",
        })
    }
}

/// One node.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct NodeView {
    /// Its id.
    pub node: NodeId,
    /// Its state.
    pub state: NodeUse,
    /// Its role in the Raft group.
    pub role: NodeRole,
    /// The zone it runs in; may be empty.
    pub zone: String,
    /// The address for other nodes.
    pub link_address: String,
    /// The address for clients that use HTTP.
    pub http_address: String,
    /// The address for clients that send OTLP over gRPC.
    pub grpc_address: String,
    /// The version of its program; `None` when it did not report one.
    pub version: Option<String>,
    /// How many times its data directory was opened.
    pub boot: u64,
    /// Milliseconds since the queried node last heard from it; `None` for the queried node itself and for a node that
    /// was never reached.
    pub silent_ms: Option<u64>,
    /// Shards that it leads.
    pub primary_shards: u32,
    /// Shards of which it has an in-sync replica, including those that it leads.
    pub in_sync_shards: u32,
    /// Shards of which its replica is joining.
    pub filling_shards: u32,
    /// Pieces of older data (of one shard, term and hour) that would have too few copies without this node.
    pub needed_copies: u32,
    /// Its missing or destroyed blocks with traces that no other node has; 0 if it has not answered.
    pub lost_blocks: u64,
    /// Its blocks with damaged pages that are not mended yet, as far as it has found them; 0 if it has not answered.
    pub damaged_blocks: u64,
    /// The older data that it is fetching from other nodes, if it has answered.
    pub copying: Option<Copying>,
}

/// The progress of a node that fetches older data from other nodes.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Copying {
    /// It takes hours from fuller disks. Otherwise it makes copies that are lacking.
    pub is_move: bool,
    /// Bytes that it has stored since the work began.
    pub copied_bytes: u64,
    /// The estimated share that is done, 0 to 99.
    pub percent: u8,
    /// The estimated time until the end, at the pace so far; null in the first seconds.
    pub seconds_left: Option<u64>,
}

/// A shard that has fewer in-sync replicas than it should.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct ShardLack {
    /// The shard.
    pub shard: ShardId,
    /// In-sync replicas on nodes that are not down. With 0, the shard accepts no spans until one of its nodes
    /// returns.
    pub copies: u32,
}

/// A zone whose failure would stop the cluster or hide data.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ZoneRisk {
    /// Its name; empty for the nodes without a zone.
    pub zone: String,
    /// The running voters of the other zones are no majority.
    pub needed_for_majority: bool,
    /// Shards that would take no spans without it, even with a majority.
    pub shards: u32,
    /// Pieces of older data that no running node of another zone holds.
    pub pieces: u32,
}

/// The cluster.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ClusterView {
    /// Its name.
    pub cluster: String,
    /// The node that answered.
    pub asked: NodeId,
    /// The Raft leader, if the node that answered knows it.
    pub leader: Option<NodeId>,
    /// Raft index of the last change of nodes or shards.
    pub epoch: u64,
    /// Shards.
    pub shards: u16,
    /// Wanted replicas of each shard.
    pub replication: u8,
    /// Possible replicas of each shard: `replication`, but no more than there are nodes.
    pub effective_replication: u32,
    /// By id.
    pub nodes: Vec<NodeView>,
    /// Shards with fewer in-sync replicas than `effective_replication`, by number.
    pub lacking: Vec<ShardLack>,
    /// Pieces of older data (of one shard, term and hour) with too few copies, or with copies in too few zones.
    pub lacking_copies: u32,
    /// Pieces of older data whose holders were all removed.
    pub lost_pieces: u32,
    /// The zones that must not fail, by name. Empty if there is only one zone.
    pub critical_zones: Vec<ZoneRisk>,
    /// Set while the retention will not fit a disk.
    pub disk_shortage: Option<DiskShortage>,
}

/// More than half of a disk is used, and the retention will not fit it unless less is kept.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct DiskShortage {
    /// The node, and the share of the traces that fits.
    pub thinning: Thinning,
    /// The policy is the default one, so its sample of healthy traces is thinned to that share.
    pub is_thinned: bool,
}

/// A join token that was just created. It cannot be shown again.
#[derive(Clone, PartialEq, Eq)]
pub struct NewJoinToken {
    /// The token.
    pub token: String,
    /// When it expires.
    pub expires: UnixNanos,
}

impl fmt::Debug for NewJoinToken {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("NewJoinToken")
            .field("expires", &self.expires)
            .finish_non_exhaustive()
    }
}
