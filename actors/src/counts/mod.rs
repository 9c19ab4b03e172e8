//! Saves the counts of this node, and mirrors those of all others, so that any node answers for the cluster.

mod mirror;
mod saver;
mod server;

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use metrics::gauge;
use ractor::ActorRef;
use spandrel_model::error::PortError;
use spandrel_model::ids::{Lsn, ShardId, TenantId};
use spandrel_model::tenancy::ErasedTraces;
use spandrel_raft::ClusterState;
use spandrel_runtime::limits::PRESSURE_RETRY_MS;
use spandrel_runtime::{AssemblerMessage, Shared, Stage};
use spandrel_storage::counts::{CountsError, Expiry};
use tokio::sync::{Mutex, oneshot};

use crate::limits::{COUNTS_BARRIER_MS, COUNTS_DISK_SHARE, MAX_COUNTS_BYTES};
use crate::membership::Member;
use saver::SaverState;
use server::CountsServer;

/// The facts of a node's start that say whether counts may be missing.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Beginning {
    /// The number of the start.
    pub(crate) boot: u64,
    /// The cluster is founded from a cold store, which has earlier traces but not their counts.
    pub(crate) is_from_cold: bool,
}

/// The work of a node for the counts.
pub(crate) struct CountsNode {
    shared: Arc<Shared>,
    member: Member,
    /// Held during a save, a copy and an erasure.
    saver: Mutex<SaverState>,
}

impl CountsNode {
    /// Opens the store and marks it as in use, which must be durable before a span is counted. A node whose store fails
    /// takes spans all the same, and tries again.
    pub(crate) async fn start(
        shared: Arc<Shared>,
        member: Member,
        beginning: Beginning,
    ) -> Arc<Self> {
        let has_past = beginning.is_from_cold || has_taken_spans(&shared);
        let node = Arc::new(Self {
            saver: Mutex::new(SaverState::new(shared.env.now(), beginning.boot, has_past)),
            shared,
            member,
        });
        // The saver logs its errors.
        let _ = node.save().await;
        node.member
            .serve(&node.shared, CountsServer(Arc::downgrade(&node)));
        node.shared
            .spawn_job("counts", Arc::clone(&node).keep_saving());
        node.shared
            .spawn_job("counts", Arc::clone(&node).keep_mirroring());
        node
    }

    /// Saves the counts of all acknowledged spans, and lets the other nodes copy them.
    pub(crate) async fn flush(
        &self,
        assemblers: &[ActorRef<AssemblerMessage>],
    ) -> Result<(), PortError> {
        let is_counted = wait_for(assemblers, false).await;
        let failed = |message| PortError::unavailable("flush", message, PRESSURE_RETRY_MS);
        self.save()
            .await
            .map_err(|error| failed(error.to_string()))?;
        self.announce().await;
        let busy = || failed("the shards are too busy to count their last spans".to_owned());
        is_counted.then_some(()).ok_or_else(busy)
    }

    /// Takes erased names out of the store and the totals. Later saves and copies leave them out by themselves.
    pub(crate) async fn erase(&self, erased: Arc<ErasedTraces>) -> Result<(), CountsError> {
        let (_writing, shared) = (self.saver.lock().await, Arc::clone(&self.shared));
        let erase = move || {
            shared.counts.totals.lock().erase(&erased.names);
            shared.counts.store.erase(&erased.names)
        };
        self.shared.block(Stage::Count, erase).await
    }

    /// Counts the edges of all open traces, before the assemblers stop. Returns false if one of them did not answer.
    pub(crate) async fn settle(&self, assemblers: &[ActorRef<AssemblerMessage>]) -> bool {
        wait_for(assemblers, true).await
    }

    /// Saves for the last time, after the actors have stopped. The node may never come back, so the others copy now.
    pub(crate) async fn stop(&self, is_settled: bool) {
        let patience = Duration::from_millis(COUNTS_BARRIER_MS);
        if let Ok(Ok(())) = tokio::time::timeout(patience, self.save_last(is_settled)).await {
            self.announce().await;
        }
    }
}

/// Whether the journal has had records, or blocks exist.
fn has_taken_spans(shared: &Shared) -> bool {
    let storage = &shared.storage;
    let mut shards = (0..storage.router.shards()).map(ShardId);
    shards.any(|shard| storage.journal.last_lsn(shard) > Lsn(0))
        || storage.blocks.buckets().is_ok_and(|all| !all.is_empty())
}

/// Waits until the assemblers have handled all earlier messages.
async fn wait_for(assemblers: &[ActorRef<AssemblerMessage>], settles: bool) -> bool {
    let answers = assemblers.iter().map(|assembler| {
        let (reply, answer) = oneshot::channel();
        let _ = assembler.cast(AssemblerMessage::Counted { settles, reply });
        answer
    });
    let answers = tokio::time::timeout(Duration::from_millis(COUNTS_BARRIER_MS), join_all(answers));
    answers.await.is_ok_and(|all| all.iter().all(Result::is_ok))
}

/// Deletes the counts that no tenant needs, or that exceed their part of a disk of this size. It blocks.
pub(crate) fn expire(shared: &Shared, state: &ClusterState, disk_bytes: u64) {
    let (now, bucket_nanos) = (shared.env.expiry_time(), shared.storage.bucket_nanos);
    let retentions = shared.quotas.retentions(state, now);
    let kept_from = |tenant: &TenantId| {
        let first = retentions.first_kept(tenant, now, bucket_nanos);
        first.start(bucket_nanos)
    };
    let expiry = Expiry {
        now,
        kept_from: &kept_from,
        all_kept_from: shared.expired_before(state).start(bucket_nanos),
        most_bytes: (disk_bytes / COUNTS_DISK_SHARE).min(MAX_COUNTS_BYTES),
    };
    // The saver opens a store that has failed, and logs if it cannot.
    if let Err(error) = shared.counts.store.expire(&expiry) {
        tracing::debug!(%error, "expired counts not removed");
    }
    #[allow(clippy::cast_precision_loss)] // a gauge
    gauge!("spandrel_counts_bytes").set(shared.counts.store.file_bytes() as f64);
}
