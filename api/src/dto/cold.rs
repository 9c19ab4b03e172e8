//! JSON bodies about the cold tier.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize, Serializer};
use spandrel_model::cold;

use super::decimal;
use crate::input::time::{Instant, format_second};

/// `POST /v1/admin/cold`. A field that is left out stays as it is, or gets its default.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct ColdOnRequest {
    /// The URL of the store.
    pub url: Option<String>,
    /// The age at which hours move, such as `7d`.
    pub after: Option<String>,
}

/// `POST /v1/admin/cold/adopt`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields, rename_all = "camelCase")]
pub struct ColdAdoptRequest {
    /// The URL of the store; null for the one that the cluster has.
    pub url: Option<String>,
    /// The store may be taken from a cluster with another id.
    pub take_over: bool,
    /// The store may lack its settings, so that its archives expire by the cluster's retentions.
    pub accept_loss: bool,
}

/// `POST /v1/admin/cold/move`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, rename_all = "camelCase")]
pub struct ColdMoveRequest {
    /// Hours move that ended at least this long ago, such as `2d`. With `0s` the current hour moves too.
    pub older_than: String,
}

/// `POST /v1/admin/cold/restore`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct ColdRestoreRequest {
    /// The earliest start of a span, in any form that searches take.
    pub from: String,
    /// The latest start.
    pub to: String,
    /// One tenant; null for all.
    pub tenant: Option<String>,
    /// How long the nodes keep their copies; null for `7d`.
    pub r#for: Option<String>,
}

/// `GET /v1/admin/cold`, and the answer to each change of the cold tier.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct ColdResponse {
    /// Hours are archived and moved. Archives are read and expire also while this is false.
    pub enabled: bool,
    /// The URL of the store; null if the cluster never had one.
    pub url: Option<String>,
    /// The age in seconds at which hours move; 0 without a store.
    pub after_seconds: u64,
    /// The store has just answered the responding node, and is the cluster's own.
    pub reachable: bool,
    /// The id of the cluster that the store names as its owner, in hexadecimal; null unless that is another cluster.
    pub other_owner: Option<String>,
    /// The store has changed without this cluster, which writes and deletes nothing there until it adopts the store.
    #[serde(default)]
    pub behind: bool,
    /// The archives with a missing or damaged object: the most that a node has found.
    #[serde(default)]
    pub lost_archives: u64,
    /// The reason why the store or the work of a node fails, with advice.
    pub error: Option<String>,
    /// The reason why the last command through the responding node has failed, for a minute after its end.
    pub command_error: Option<String>,
    /// A command that was started through the responding node is running.
    pub busy: bool,
    /// Traces that were received before this time are read from archives; null while nothing has moved.
    #[serde(serialize_with = "whole_seconds")]
    pub moved_before: Option<Instant>,
    /// The archives in the store.
    pub archives: u64,
    /// Their spans. A span counts twice if two replicas that differed have both archived it.
    #[serde(with = "decimal")]
    pub spans: u64,
    /// Their size.
    #[serde(with = "decimal")]
    pub bytes: u64,
    /// The responding node's sealed blocks that archives do not cover.
    pub waiting_hours: u64,
    /// How far the move or restore has come; null unless `busy`.
    pub progress: Option<ColdProgress>,
    /// The restores that have not ended.
    pub restores: Vec<ColdRestore>,
    /// The cluster was started with `--read-only`, so it does not archive, move or expire.
    pub read_only: bool,
    /// The faults that the cluster found when it took the store over, a sentence each.
    pub warnings: Vec<String>,
    /// The id of the responding node.
    pub node: String,
    /// The storage of each node that has answered, by id.
    pub nodes: Vec<NodeStorage>,
}

fn whole_seconds<S: Serializer>(at: &Option<Instant>, to: S) -> Result<S::Ok, S::Error> {
    at.map(|at| format_second(at.0)).serialize(to)
}

/// How far a move or a restore has come. The nodes work one after another.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct ColdProgress {
    /// The nodes that have finished.
    pub nodes_done: u32,
    /// All nodes.
    pub nodes: u32,
    /// The bytes that the working node has handled.
    #[serde(with = "decimal")]
    pub bytes_done: u64,
    /// All its bytes.
    #[serde(with = "decimal")]
    pub bytes: u64,
}

/// Archives of which every node keeps a copy.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ColdRestore {
    /// The earliest start of a span.
    pub from: Instant,
    /// The latest start.
    pub to: Instant,
    /// Their tenant; null for all.
    pub tenant: Option<String>,
    /// The time at which the nodes remove the copies.
    pub until: Instant,
}

/// The use of a node's disk.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct NodeStorage {
    /// The node's id.
    pub node: String,
    /// Bytes of its blocks and their indexes.
    pub hot_bytes: u64,
    /// Bytes of its catalogue of the archives, and of its restored archives.
    pub cold_local_bytes: u64,
    /// Free bytes of its disk above the reserve.
    pub free_bytes: u64,
    /// An estimate of the bytes that a day adds to the hot tier; null until the node has a whole hour.
    pub growth_bytes_per_day: Option<u64>,
    /// An estimate of the seconds until the disk is full; null if old hours go before that, or without a growth.
    pub lasts_seconds: Option<u64>,
    /// Its sealed blocks that archives do not cover.
    pub waiting_hours: u64,
    /// The reason why its last work for the cold tier has failed.
    pub error: Option<String>,
}

/// The work of a query in the cold tier.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct ColdReads {
    /// The archives that the query has looked into, once for each of its searches.
    pub archives: u64,
    /// Its requests to the store. Restored and cached archives need none.
    pub requests: u64,
    /// The bytes of these requests.
    #[schemars(with = "String")]
    #[serde(with = "decimal")]
    pub bytes: u64,
}

impl From<cold::NodeStorage> for NodeStorage {
    fn from(storage: cold::NodeStorage) -> Self {
        Self {
            node: storage.node.0.to_string(),
            hot_bytes: storage.hot_bytes,
            cold_local_bytes: storage.cold_bytes,
            free_bytes: storage.free_bytes,
            growth_bytes_per_day: storage.growth_bytes_per_day,
            lasts_seconds: storage.lasts_seconds,
            waiting_hours: storage.waiting_hours,
            error: storage.error,
        }
    }
}

impl From<cold::ColdStatus> for ColdResponse {
    fn from(status: cold::ColdStatus) -> Self {
        let (node, waiting_hours) = (status.own.node.0.to_string(), status.own.waiting_hours);
        let lost_archives = status.lost_archives();
        let mut nodes = status.others;
        nodes.push(status.own);
        nodes.sort_by_key(|storage| storage.node);
        let restores = status.restores.into_iter().map(|restore| ColdRestore {
            from: Instant(restore.from),
            to: Instant(restore.to),
            tenant: restore.tenant.map(Into::into),
            until: Instant(restore.until),
        });
        Self {
            enabled: status.is_enabled,
            url: status.url,
            after_seconds: status.after_seconds,
            reachable: status.is_reachable,
            other_owner: status.other_owner.map(|id| format!("{id:016x}")),
            behind: status.is_behind,
            lost_archives,
            error: status.error,
            command_error: status.command_error,
            busy: status.progress.is_some(),
            moved_before: status.moved_before.map(Instant),
            archives: status.archived.archives,
            spans: status.archived.spans,
            bytes: status.archived.bytes,
            waiting_hours,
            progress: status.progress.map(|progress| ColdProgress {
                nodes_done: progress.nodes_done,
                nodes: progress.nodes,
                bytes_done: progress.bytes_done,
                bytes: progress.bytes,
            }),
            restores: restores.collect(),
            read_only: status.is_read_only,
            warnings: status.warnings,
            node,
            nodes: nodes.into_iter().map(Into::into).collect(),
        }
    }
}
