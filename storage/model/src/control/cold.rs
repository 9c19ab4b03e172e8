//! The port for the cold tier, which keeps older hours in an object store, and what it reports.

use crate::future::{BoxFuture, PortFuture};
use crate::ids::{NodeId, UnixNanos};
use crate::settings::Restore;
use crate::tenancy::Author;

/// The state of the cold tier, as one node sees it.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ColdStatus {
    /// Hours are archived and moved. Archives are read and expire also while this is false.
    pub is_enabled: bool,
    /// The cluster was started with `--read-only`: it never writes to the store, and so does not archive, move or expire.
    pub is_read_only: bool,
    /// The faults that the cluster found when it took the store over, such as damaged archives, as sentences.
    pub warnings: Vec<String>,
    /// The URL of the store; `None` if the cluster never had one.
    pub url: Option<String>,
    /// The age in seconds at which hours move; 0 without a store.
    pub after_seconds: u64,
    /// The store has just answered this node, and is the cluster's own.
    pub is_reachable: bool,
    /// The id of the cluster that the store names as its owner, if that is another one.
    pub other_owner: Option<u64>,
    /// The store has changed without this cluster, which writes and deletes nothing there until it adopts the store.
    pub is_behind: bool,
    /// The reason why the store or the work of a node fails, with advice.
    pub error: Option<String>,
    /// The reason why the last command through this node has failed, for a while after its end.
    pub command_error: Option<String>,
    /// The progress of the command that was started through this node, while it runs.
    pub progress: Option<ColdProgress>,
    /// Queries read the archives for traces that were received before this time.
    pub moved_before: Option<UnixNanos>,
    /// The content of the store.
    pub archived: ArchiveTotals,
    /// The restores that have not ended.
    pub restores: Vec<Restore>,
    /// The storage of this node.
    pub own: NodeStorage,
    /// The storage of the other nodes that have answered.
    pub others: Vec<NodeStorage>,
}

impl ColdStatus {
    /// The most lost archives that a node has found.
    #[must_use]
    pub fn lost_archives(&self) -> u64 {
        let others = self.others.iter().map(|node| node.lost_archives);
        others.fold(self.own.lost_archives, u64::max)
    }
}

/// The operator's choice for the archives that a store lacks.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Lacking {
    /// The store is refused.
    Refuse,
    /// The archives are given up.
    GiveUp,
}

/// The store that a cluster is to adopt, and what the operator allows for that.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct AdoptRequest {
    /// The URL of the store; `None` for the one that the cluster has.
    pub url: Option<String>,
    /// The store may be taken from a cluster with another id.
    pub takes_over: bool,
    /// The store may lack archives of the cluster, or its settings, so that its archives expire by the cluster's retentions.
    pub accepts_loss: bool,
}

/// Sums over archives.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct ArchiveTotals {
    /// The number of archives.
    pub archives: u64,
    /// Their spans. A span counts twice if two replicas that differed have both archived it.
    pub spans: u64,
    /// The size of their objects in bytes.
    pub bytes: u64,
}

impl std::iter::Sum for ArchiveTotals {
    fn sum<I: Iterator<Item = Self>>(totals: I) -> Self {
        totals.fold(Self::default(), |sum, one| Self {
            archives: sum.archives.saturating_add(one.archives),
            spans: sum.spans.saturating_add(one.spans),
            bytes: sum.bytes.saturating_add(one.bytes),
        })
    }
}

/// How far a move or a restore has come. The nodes work one after another.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct ColdProgress {
    /// The nodes that have finished.
    pub nodes_done: u32,
    /// All nodes.
    pub nodes: u32,
    /// The bytes that the working node has handled: of its blocks for a move, of archives for a restore.
    pub bytes_done: u64,
    /// All its bytes.
    pub bytes: u64,
}

/// The use of a node's disk.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct NodeStorage {
    /// The node.
    pub node: NodeId,
    /// Bytes of its blocks and their indexes: the hot tier.
    pub hot_bytes: u64,
    /// Bytes of its catalogue of the archives, and of its restored archives.
    pub cold_bytes: u64,
    /// Free bytes of its disk above the reserve.
    pub free_bytes: u64,
    /// An estimate of the bytes that a day adds to the hot tier; `None` until the node has a whole hour.
    pub growth_bytes_per_day: Option<u64>,
    /// An estimate of the seconds until the disk is full; `None` if old hours go before that.
    pub lasts_seconds: Option<u64>,
    /// Its sealed blocks that archives do not cover.
    pub waiting_hours: u64,
    /// The archives of which it has found an object missing or damaged in the store.
    pub lost_archives: u64,
    /// The reason why its last work for the cold tier has failed.
    pub error: Option<String>,
}

/// Operates the cold tier. Each change returns once this node has applied it.
pub trait Cold: Send + Sync {
    /// Tries the store, and asks the other nodes.
    fn status(&self) -> BoxFuture<'_, ColdStatus>;

    /// Starts archiving, or changes the store or the age at which hours move. A value that is left out stays as it is,
    /// or gets its default.
    ///
    /// # Errors
    /// `Invalid` for a value or a store that does not fit; `Unavailable` while the store or a node does not answer.
    fn turn_on<'a>(
        &'a self,
        author: &'a Author,
        url: Option<&'a str>,
        after_seconds: Option<u64>,
        lacking: Lacking,
    ) -> PortFuture<'a, ()>;

    /// Starts to take the hours and the retentions of a store that has changed without this cluster.
    ///
    /// # Errors
    /// `Invalid` for a store that the request does not allow; `Unavailable` as for [`Self::start_move`].
    fn start_adopt<'a>(&'a self, author: &'a Author, request: AdoptRequest) -> PortFuture<'a, ()>;

    /// Starts to look for lost archives. The status counts them afterwards.
    ///
    /// # Errors
    /// `Invalid` without a store; `Unavailable` as for [`Self::start_move`].
    fn start_verify(&self) -> PortFuture<'_, ()>;

    /// Stops archiving and moving.
    ///
    /// # Errors
    /// `Invalid` while a retention is too long for blocks; `Unavailable`.
    fn turn_off<'a>(&'a self, author: &'a Author) -> PortFuture<'a, ()>;

    /// Starts to move the hours that ended at least this long ago; with 0, all hours including the current one. The
    /// status has its progress, and then its error.
    ///
    /// # Errors
    /// `Invalid` while the cold tier is off; `Unavailable` while the store does not answer or other work runs.
    fn start_move<'a>(&'a self, author: &'a Author, older_than_seconds: u64) -> PortFuture<'a, ()>;

    /// Starts to copy archives to the disk of every node, where they stay for `seconds`. It sets `restore.until` itself.
    ///
    /// # Errors
    /// `Invalid` if no moved archive matches; `Unavailable` while other work runs.
    fn start_restore<'a>(
        &'a self,
        author: &'a Author,
        restore: Restore,
        seconds: u64,
    ) -> PortFuture<'a, ()>;
}
