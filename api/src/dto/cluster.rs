//! JSON bodies about the members of a cluster.

use serde::{Deserialize, Serialize};
use spandrel_model::cluster::Copying;
use spandrel_model::cluster::{ClusterView, NewJoinToken, NodeView};
use spandrel_model::ids::UnixNanos;

use crate::input::time::Instant;

/// One node of `GET /v1/cluster`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct ClusterNode {
    /// Its id.
    pub node: String,
    /// `up`, `draining`, `full` or `down`. Without a majority, a node that does not answer is `unreachable`.
    pub state: String,
    /// Its role in the Raft group: `leader`, `voter`, `learner` or `none`.
    pub role: String,
    /// The zone of the node; may be empty.
    pub zone: String,
    /// The address at which other nodes reach it.
    pub link_address: String,
    /// The address at which clients reach it by HTTP.
    pub http_address: String,
    /// The address to which clients send OTLP by gRPC.
    pub grpc_address: String,
    /// The version of its program; null when unknown.
    pub version: Option<String>,
    /// How many times its data directory was opened.
    pub boot: u64,
    /// Milliseconds since the responding node last heard from it; null for the responding node itself and for a node
    /// that was never reached.
    pub silent_ms: Option<u64>,
    /// Shards of which it is the primary.
    pub primary_shards: u32,
    /// Shards for which it is in the in-sync set, including those of which it is the primary.
    pub in_sync_shards: u32,
    /// Shards that it is joining as a replica.
    pub filling_shards: u32,
    /// Pieces of older data (one shard, term and hour each) that would have too few copies without this node.
    pub needed_copies: u32,
    /// Its missing or destroyed blocks with traces that no other node has; 0 if it has not answered.
    #[serde(default)]
    pub lost_blocks: u64,
    /// Its blocks with damaged pages that are not mended yet, as far as it has found them; 0 if it has not answered.
    #[serde(default)]
    pub damaged_blocks: u64,
    /// The older data that it is fetching from other nodes; absent if there is none, or it has not answered.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub copying: Option<Copying>,
}

/// `POST /v1/admin/replication`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, rename_all = "camelCase")]
pub struct SetReplicationRequest {
    /// The replicas of each shard, 1 to 7.
    pub replication: u64,
    /// Allow a lower number than the one in force.
    #[serde(default)]
    pub accept_loss: bool,
}

/// A shard with too few in-sync replicas.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct LackingShard {
    /// The shard.
    pub shard: u16,
    /// In-sync replicas on nodes that are not down. With 0 the shard accepts no spans until one of its nodes returns.
    pub copies: u32,
}

/// A zone whose failure would stop the cluster or hide data.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
#[non_exhaustive]
pub struct CriticalZone {
    /// Its name; empty for the nodes without a zone.
    pub zone: String,
    /// The running voters of the other zones are no majority.
    pub needed_for_majority: bool,
    /// Shards that would take no spans without it, even with a majority.
    pub shards: u32,
    /// Pieces of older data that no running node of another zone holds.
    pub pieces: u32,
}

/// `GET /v1/cluster`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct ClusterResponse {
    /// The cluster's name.
    pub cluster: String,
    /// The responding node.
    pub asked: String,
    /// The leader of the Raft group; null when the responding node does not know it.
    pub leader: Option<String>,
    /// A counter of changes to nodes and shards.
    pub epoch: u64,
    /// Number of shards.
    pub shards: u16,
    /// The configured number of copies of each shard.
    pub replication: u8,
    /// The number of copies that is possible with the nodes there are.
    pub effective_replication: u32,
    /// Sorted by id.
    pub nodes: Vec<ClusterNode>,
    /// Shards with too few in-sync replicas.
    pub lacking: Vec<LackingShard>,
    /// Pieces of older data (one shard, term and hour each) with too few copies, or with copies in too few zones.
    pub lacking_copies: u32,
    /// Pieces of older data whose holders were all removed.
    #[serde(default)]
    pub lost_pieces: u32,
    /// The zones that must not fail. Empty if there is only one zone.
    #[serde(default)]
    pub critical_zones: Vec<CriticalZone>,
    /// Absent while the retention fits all disks.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub disk_shortage: Option<DiskShortage>,
    /// Null while a majority of the voters confirms this answer. Otherwise it is only the last that the responding node
    /// knew.
    #[serde(default)]
    pub lost_majority: Option<LostMajority>,
}

/// More than half of a disk is used, and the retention will not fit it unless less is kept.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
#[non_exhaustive]
pub struct DiskShortage {
    /// The node whose disk fits worst.
    pub node: String,
    /// The policy is the default one, and its sample of healthy traces is thinned. Otherwise the disk will fill.
    pub is_thinned: bool,
    /// The share of that sample that is kept, or else the share of the kept spans that would fit; in millionths.
    pub per_million: u32,
}

/// The responding node has no leader that a majority of the voters follows.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
#[non_exhaustive]
pub struct LostMajority {
    /// When it last heard from a majority; null if it still does, as during an election, or never did.
    pub since: Option<Instant>,
}

impl ClusterResponse {
    /// Fills in `lost_majority` and the nodes that are `unreachable`.
    pub(crate) fn mark_lost_majority(&mut self, now: UnixNanos) {
        if self.leader.is_some() {
            return;
        }
        // The responding node has just asked each node for its version.
        for node in &mut self.nodes {
            if node.version.is_none() && node.state != "down" {
                "unreachable".clone_into(&mut node.state);
            }
        }
        let before_now = |ms: u64| {
            now.0
                .saturating_sub(ms.saturating_mul(UnixNanos::PER_MILLI))
        };
        let since = self.majority_silent_ms().map(before_now);
        self.lost_majority = Some(LostMajority {
            since: since.map(|nanos| Instant(UnixNanos(nanos))),
        });
    }

    /// Milliseconds since the responding node heard from the last voter that it needs for a majority.
    fn majority_silent_ms(&self) -> Option<u64> {
        let nodes = self.nodes.iter();
        let voters = nodes.filter(|node| matches!(node.role.as_str(), "leader" | "voter"));
        let majority = voters.clone().count() / 2 + 1;
        let (answering, silent): (Vec<_>, Vec<_>) = voters.partition(|node| node.version.is_some());
        let mut silences: Vec<u64> = silent.iter().filter_map(|node| node.silent_ms).collect();
        silences.sort_unstable();
        let last_needed = majority.checked_sub(answering.len() + 1)?;
        silences.get(last_needed).copied()
    }
}

/// `POST /v1/admin/nodes/remove`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct RemoveNodeRequest {
    /// The node's id.
    pub node: String,
    /// Removes the node even if it has the only copy of some data.
    #[serde(default)]
    pub accept_loss: bool,
}

/// `POST /v1/admin/tokens/join`. Never logged.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct JoinTokenResponse {
    /// The token. It is not stored and cannot be shown again.
    pub token: String,
    /// When the token expires.
    pub expires: Instant,
}

impl From<NodeView> for ClusterNode {
    fn from(view: NodeView) -> Self {
        Self {
            node: view.node.0.to_string(),
            state: view.state.to_string(),
            role: view.role.to_string(),
            zone: view.zone,
            link_address: view.link_address,
            http_address: view.http_address,
            grpc_address: view.grpc_address,
            version: view.version,
            boot: view.boot,
            silent_ms: view.silent_ms,
            primary_shards: view.primary_shards,
            in_sync_shards: view.in_sync_shards,
            filling_shards: view.filling_shards,
            needed_copies: view.needed_copies,
            lost_blocks: view.lost_blocks,
            damaged_blocks: view.damaged_blocks,
            copying: view.copying,
        }
    }
}

impl From<ClusterView> for ClusterResponse {
    fn from(view: ClusterView) -> Self {
        let lacking = view.lacking.into_iter();
        let lacking = lacking.map(|lack| LackingShard {
            shard: lack.shard.0,
            copies: lack.copies,
        });
        let zones = view.critical_zones.into_iter().map(|risk| CriticalZone {
            zone: risk.zone,
            needed_for_majority: risk.needed_for_majority,
            shards: risk.shards,
            pieces: risk.pieces,
        });
        Self {
            cluster: view.cluster,
            asked: view.asked.0.to_string(),
            leader: view.leader.map(|leader| leader.0.to_string()),
            epoch: view.epoch,
            shards: view.shards,
            replication: view.replication,
            effective_replication: view.effective_replication,
            nodes: view.nodes.into_iter().map(Into::into).collect(),
            lacking: lacking.collect(),
            lacking_copies: view.lacking_copies,
            lost_pieces: view.lost_pieces,
            critical_zones: zones.collect(),
            disk_shortage: view.disk_shortage.map(|shortage| DiskShortage {
                node: shortage.thinning.node.0.to_string(),
                is_thinned: shortage.is_thinned,
                per_million: shortage.thinning.per_million,
            }),
            lost_majority: None,
        }
    }
}

impl From<NewJoinToken> for JoinTokenResponse {
    fn from(token: NewJoinToken) -> Self {
        Self {
            token: token.token,
            expires: Instant(token.expires),
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    const NOW_MS: u64 = 1_000_000;

    /// The answer of node 1. Each voter has a silence, or `None` if it answers.
    fn marked(leader: Option<usize>, silences: &[Option<u64>]) -> ClusterResponse {
        let nodes = (1..).zip(silences).map(|(node, silent_ms)| {
            json!({
                "node": node.to_string(), "state": "up", "zone": "", "boot": 1,
                "role": if leader == Some(node) { "leader" } else { "voter" },
                "linkAddress": "", "httpAddress": "", "grpcAddress": "",
                "version": silent_ms.is_none().then_some("1.0.0"), "silentMs": silent_ms,
                "primaryShards": 0, "inSyncShards": 0, "fillingShards": 0, "neededCopies": 0,
            })
        });
        let answer = json!({
            "cluster": "ab", "asked": "1", "leader": leader.map(|node| node.to_string()), "epoch": 1,
            "shards": 64, "replication": 3, "effectiveReplication": 3,
            "nodes": nodes.collect::<Vec<_>>(), "lacking": [], "lackingCopies": 0,
        });
        let mut answer: ClusterResponse = serde_json::from_value(answer).unwrap();
        answer.mark_lost_majority(UnixNanos(NOW_MS * UnixNanos::PER_MILLI));
        answer
    }

    fn lost_for_ms(answer: &ClusterResponse) -> Option<u64> {
        let Instant(since) = answer.lost_majority.unwrap().since?;
        Some(NOW_MS - since.0 / UnixNanos::PER_MILLI)
    }

    /// Only a majority marks a node down, so dead nodes stayed `up` once it was lost.
    #[test]
    fn without_a_majority_silent_nodes_are_unreachable() {
        let answer = marked(None, &[None, Some(9_000), None, Some(4_000), Some(7_000)]);
        let states: Vec<&str> = answer.nodes.iter().map(|node| &*node.state).collect();
        let silent = "unreachable";
        assert_eq!(states, ["up", silent, "up", silent, silent]);
        assert_eq!(lost_for_ms(&answer), Some(4_000));
    }

    #[test]
    fn an_election_has_no_time_and_a_majority_no_mark() {
        assert_eq!(lost_for_ms(&marked(None, &[None, Some(900), None])), None);
        let led = marked(Some(1), &[None, Some(600), None]);
        assert_eq!((led.lost_majority, &*led.nodes[1].state), (None, "up"));
    }
}
