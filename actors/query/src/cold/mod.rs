//! Reads the archives of moved hours. The coordinator does so itself, after the nodes have answered from their blocks.
//!
//! Invariant: a node removes a block only after it has applied the settings that name its archives. Each answer says
//! how far its node had applied at the end of its work, and the coordinator catches up with that before it lists the
//! archives. So a span that moves during a query is found in at least one tier.
//!
//! Series differ: each node reads the archives of the cells that it counts (`series::archives`).

pub(crate) mod fetch;
pub(crate) mod page;
mod parts;
pub(crate) mod reads;
pub(crate) mod search;

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use spandrel_model::ids::{Bucket, TenantId};
use spandrel_model::search::Receipt;
use spandrel_raft::ClusterState;
use spandrel_runtime::{ColdSettings, Shared};
use tokio::sync::watch;
use tokio::time::Instant;

use self::reads::ArchiveReader;
use crate::limits::COLD_CATCH_UP_MS;

const STORE_IS_AHEAD: &str = "the cold store is ahead of this cluster, \
    which does not know all its hours until `spandrel cold adopt` has ended";

/// The state that the queries of a coordinator share for reading archives.
pub(crate) struct ColdAccess {
    shared: Arc<Shared>,
    cluster: watch::Receiver<Arc<ClusterState>>,
    /// The highest applied index that another node has reported.
    reported: AtomicU64,
}

impl ColdAccess {
    pub(crate) fn new(shared: &Arc<Shared>, cluster: watch::Receiver<Arc<ClusterState>>) -> Self {
        Self {
            shared: Arc::clone(shared),
            cluster,
            reported: AtomicU64::new(0),
        }
    }

    /// Notes the applied index in the answer of another node.
    pub(crate) fn note_applied(&self, index: u64) {
        self.reported.fetch_max(index, Ordering::Relaxed);
    }

    fn settings(&self) -> Arc<ColdSettings> {
        let state = Arc::clone(&self.cluster.borrow());
        self.shared.cold.settings(&state)
    }

    /// Whether the cluster has a store, so that hours can move at any moment.
    pub(crate) fn has_store(&self) -> bool {
        self.settings().tier.is_some()
    }

    /// Gives a node that has just started a moment to look at its store. Opening the archives does so too.
    pub(crate) async fn await_first_look(&self) {
        let until = Instant::now() + Duration::from_millis(COLD_CATCH_UP_MS);
        self.shared
            .cold
            .findings
            .await_first_look(&self.settings(), until)
            .await;
    }

    /// Whether the node has a store, and cannot know yet if that is ahead.
    pub(crate) fn is_unchecked(&self) -> bool {
        self.shared.cold.findings.is_unchecked() && self.has_store()
    }

    /// Makes a receipt say if the store has changed without this cluster, or may have.
    pub(crate) fn qualify(&self, receipt: &mut Receipt) {
        let findings = &self.shared.cold.findings;
        receipt.store_unchecked = self.is_unchecked();
        let is_told = receipt
            .missing
            .iter()
            .any(|part| part.reason.contains(STORE_IS_AHEAD));
        if !is_told && findings.is_behind(&self.settings()) {
            receipt.add_reasons(self.shared.node, [STORE_IS_AHEAD.to_owned()]);
        }
    }

    /// Whether an hour from `first` on has moved, as far as this node knows.
    pub(crate) fn has_moved(&self, first: Bucket) -> bool {
        has_moved(&self.settings(), first)
    }

    /// Opens a tenant's archives for one query, whose requests end at `deadline`. `None` if no hour that the tenant
    /// keeps has moved; finding that out takes no read, and no wait once the node has looked at its store.
    ///
    /// Call it after the work on blocks, on this node and on others.
    pub(crate) async fn open(
        self: &Arc<Self>,
        tenant: &TenantId,
        deadline: Instant,
    ) -> Option<ArchiveReader> {
        self.open_from(tenant, Bucket(0), deadline).await
    }

    /// [`Self::open`] for a query that needs no archives unless an hour from `needed` on has moved.
    pub(crate) async fn open_from(
        self: &Arc<Self>,
        tenant: &TenantId,
        needed: Bucket,
        deadline: Instant,
    ) -> Option<ArchiveReader> {
        let until = deadline.min(Instant::now() + Duration::from_millis(COLD_CATCH_UP_MS));
        let wanted = self.reported.load(Ordering::Relaxed);
        let mut cluster = self.cluster.clone();
        let caught_up = cluster.wait_for(|state| state.applied_index >= wanted);
        let is_behind = !matches!(tokio::time::timeout_at(until, caught_up).await, Ok(Ok(_)));
        let (state, cold) = (Arc::clone(&self.cluster.borrow()), &self.shared.cold);
        let (settings, first) = (cold.settings(&state), self.shared.hidden_before(tenant));
        cold.findings.await_first_look(&settings, until).await;
        let is_behind_store = cold.findings.is_behind(&settings);
        if !is_behind && !is_behind_store && !has_moved(&settings, first.max(needed)) {
            return None;
        }
        let patience = until.saturating_duration_since(Instant::now());
        let (settings, mut lagging) = cold.catch_up(&state, patience).await;
        lagging.retain(|bucket| *bucket >= first);
        Some(ArchiveReader {
            access: Arc::clone(self),
            tenant: tenant.clone(),
            buckets: first..settings.moved_before().max(first),
            settings,
            lagging,
            is_behind,
            is_behind_store,
            deadline,
            used: Mutex::default(),
        })
    }
}

/// Whether an hour from `first` on has archives that queries must read.
fn has_moved(settings: &ColdSettings, first: Bucket) -> bool {
    let oldest = settings.manifests.range(first..).next();
    oldest.is_some_and(|(bucket, _)| *bucket < settings.moved_before())
}
