//! Runs a query over the cluster: admits it, plans which nodes hold its data, asks them, and turns to the next holder if
//! one fails or is late. Lists may be asked twice (`holders`), sums may not (`gathering`).
//!
//! The data of this node is read without the links. A node that is alone in its cluster needs no plan. One that holds
//! everything plans all the same, because others may be able to read data that it cannot.

mod admission;
mod gate;
mod gathering;
mod holders;
mod peer;
mod remote_reader;
mod scatter;

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use futures_util::future::BoxFuture;
use spandrel_link::Link;
use spandrel_model::error::PortError;
use spandrel_model::ids::{Bucket, NodeId, ShardId, TenantId, UnixNanos};
use spandrel_model::search::ColdReads;
use spandrel_raft::ClusterState;
use tokio::sync::watch;
use tokio::time::Instant;

use self::gate::Gate;
use crate::coverage::Part;
use crate::limits::{HOLDERS_RETRY_MS, LOOKUP_TIMEOUT_MS};
use crate::plan::{NodePart, NodeStatus, QueryScope, ScatterPlan};
use crate::store::{QueryPort, Reading, Share};

pub(crate) use self::admission::{Admitted, Weight};
pub(crate) use self::gathering::{CellQuery, Counted};
pub(crate) use self::holders::{Holders, Reply, Scattered};
pub(crate) use self::peer::{
    ClusterQuery, Peer, PeerError, PeerFuture, WRONG_ANSWER, not_member, read_in_sync,
};
pub(crate) use self::remote_reader::RemoteReader;

/// The parts of the node that a coordinator uses.
#[derive(Clone)]
pub struct CoordinatorParts {
    /// Queries this node's data.
    pub local: Arc<QueryPort>,
    /// Connects to other nodes; `None` on a node that is alone.
    pub link: Option<Arc<dyn Link>>,
    pub cluster: watch::Receiver<Arc<ClusterState>>,
    pub node: NodeId,
    /// Whether a majority of the Raft group confirms that this node's shard map is current. If not, responses say so. The
    /// argument is the time that the query can spare to wait for a new leader.
    pub contact: Arc<dyn Fn(Duration) -> BoxFuture<'static, bool> + Send + Sync>,
}

/// Answers queries from the data of the whole cluster. Cheap to clone.
#[derive(Clone)]
pub struct Coordinator {
    pub(crate) parts: CoordinatorParts,
    gate: Arc<Gate>,
    /// Scans pass it first, so that a dashboard leaves turns for searches.
    scan_gate: Arc<Gate>,
    /// The large traces that clients of each tenant are reading.
    pub(crate) fetch_gate: Arc<Gate>,
    /// The highest applied index that another node has reported.
    reported: Arc<AtomicU64>,
}

impl Coordinator {
    pub fn new(parts: CoordinatorParts) -> Self {
        Self {
            parts,
            gate: Arc::default(),
            scan_gate: Arc::default(),
            fetch_gate: Arc::default(),
            reported: Arc::default(),
        }
    }

    pub(crate) fn has_no_peers(&self) -> bool {
        self.parts.link.is_none() || self.state().nodes.len() < 2
    }

    pub(crate) fn local(&self) -> &Arc<QueryPort> {
        &self.parts.local
    }

    pub(crate) fn now(&self) -> UnixNanos {
        self.parts.local.shared.env.now()
    }

    pub(crate) fn state(&self) -> Arc<ClusterState> {
        Arc::clone(&self.parts.cluster.borrow())
    }

    fn scope<'a>(
        &self,
        state: &'a ClusterState,
        tenant: &TenantId,
        shard: Option<ShardId>,
        (from, to): (UnixNanos, UnixNanos),
    ) -> QueryScope<'a> {
        QueryScope {
            state,
            me: self.parts.node,
            bucket_nanos: self.parts.local.shared.storage.bucket_nanos,
            shard,
            from,
            to,
            hidden_before: self.parts.local.shared.hidden_before(tenant),
        }
    }

    /// The state of the nodes at the beginning of a query.
    pub(crate) fn status(&self, state: &ClusterState) -> NodeStatus {
        let others = state.nodes.keys().filter(|node| **node != self.parts.node);
        let silent = others.filter(|node| self.boot_of(**node).is_none());
        NodeStatus {
            silent: silent.copied().collect(),
            ..NodeStatus::default()
        }
    }

    /// The number of another node's start; `None` unless it has a session with this one.
    pub(crate) fn boot_of(&self, node: NodeId) -> Option<u64> {
        let peer = *self.parts.link.as_ref()?.peers().borrow().get(&node)?;
        peer.connected.then_some(peer.boot)
    }

    /// The part to query on this node, if that is the only one and holds everything.
    ///
    /// # Errors
    /// `Unavailable` until the cluster's shards have primaries.
    fn local_part(&self, scope: &QueryScope<'_>) -> Result<Option<NodePart>, PortError> {
        if self.parts.link.is_none() {
            let shards = self.parts.local.shared.storage.router.shards();
            return Ok(Some(NodePart::all(shards)));
        }
        if scope.state.shard_map.is_empty() {
            let message = "the cluster's shards have no primaries yet";
            return Err(PortError::unavailable(
                "starting",
                message,
                HOLDERS_RETRY_MS,
            ));
        }
        if !self.has_no_peers() {
            return Ok(None);
        }
        let mut plan = ScatterPlan::new(scope, &NodeStatus::default());
        let mine = plan.asks.remove(&scope.me);
        Ok(mine.filter(|_| plan.asks.is_empty() && plan.missing.is_empty()))
    }

    /// Reads the archives from a bucket on, after the nodes have answered; `None` if no such hour has moved.
    async fn read_archives<R: Reading>(
        &self,
        reading: &R,
        (first, earlier): (Bucket, ColdReads),
        deadline: Instant,
    ) -> Result<Option<Part<R::Value>>, PortError> {
        let share = Share {
            sharers: 1,
            earlier,
            applied_index: self.reported.load(Ordering::Relaxed),
            ..Share::default()
        };
        self.local()
            .read_archives(reading, (share, first), deadline)
            .await
    }
}

/// The deadline for names and traces by id.
pub(crate) fn lookup_deadline() -> Instant {
    Instant::now() + Duration::from_millis(LOOKUP_TIMEOUT_MS)
}
