//! The data of one node, from which each query gets its store.

use std::sync::Arc;

use ractor::ActorRef;
use spandrel_model::error::{ErrorClass, PortError};
use spandrel_model::ids::{Bucket, ShardId, TenantId, TraceId, UnixNanos};
use spandrel_model::limits::MAX_DECISION_MS;
use spandrel_model::policy::fraction;
use spandrel_model::ports::DecisionView;
use spandrel_model::search::{ColdReads, SearchFilter};
use spandrel_model::summary::SummaryDecision;
use spandrel_model::verdict::{Verdict, VerdictRecord};
use spandrel_raft::ClusterState;
use spandrel_runtime::limits::PRESSURE_RETRY_MS;
use spandrel_runtime::{AssemblerMessage, Shared};
use spandrel_storage::block::BlockError;
use tokio::sync::{oneshot, watch};
use tokio::time::Instant;

use super::archives::{Archives, edition};
use super::{Reading, Share, Store};
use crate::coverage::{Gap, Part, Times};
use crate::limits::READ_ATTEMPTS;

/// Answers queries from the data of one node. Cheap to clone.
#[derive(Clone)]
pub struct QueryPort {
    pub cluster: watch::Receiver<Arc<ClusterState>>,
    pub shared: Arc<Shared>,
    pub shards: Arc<[ActorRef<AssemblerMessage>]>,
}

impl QueryPort {
    pub(crate) fn is_any_node_down(&self) -> bool {
        let state = self.cluster.borrow();
        state.nodes.keys().any(|node| state.is_down(*node))
    }

    /// Reads a share, and again if data has moved meanwhile.
    pub(crate) async fn read<R: Reading>(
        &self,
        reading: &R,
        mut share: Share,
        deadline: Instant,
    ) -> Result<Part<R::Value>, PortError> {
        let (mut attempts, mut earlier) = (1, None);
        loop {
            let store = Arc::new(Store::new(self, reading, share.clone(), deadline));
            let (known, value) = (edition(&self.cold_settings()), reading.read(&store).await);
            let has_time = Instant::now() + store.began.elapsed() < deadline;
            if store.has_moved(value.is_err()) {
                if attempts < READ_ATTEMPTS && has_time {
                    let reads = store.archives.get().and_then(Archives::reads);
                    earlier = earlier.into_iter().chain(reads).reduce(ColdReads::plus);
                    (attempts, share.earlier) = (attempts + 1, earlier.unwrap_or_default());
                    continue;
                }
                store.note(Gap::Moved);
            }
            let mut part = self.finish(&store, value?, reading.range());
            part.receipt.cold = earlier
                .into_iter()
                .chain(part.receipt.cold)
                .reduce(ColdReads::plus);
            if store.archives.get().is_none() && share.sharers > 0 {
                part.edition = known;
            }
            return Ok(part);
        }
    }

    /// Reads the archives of the hours from `first` on, after the work on blocks; `None` if none of them has moved.
    pub(crate) async fn read_archives<R: Reading>(
        &self,
        reading: &R,
        (share, first): (Share, Bucket),
        deadline: Instant,
    ) -> Result<Option<Part<R::Value>>, PortError> {
        let store = Arc::new(Store::new(self, reading, share, deadline));
        if store.open_archives(first).await.is_none() {
            return Ok(None);
        }
        let mut part = self.finish(&store, reading.read(&store).await?, reading.range());
        part.receipt.missing.extend(part.damage.take());
        if !part.receipt.is_complete() {
            part.receipt.cold.get_or_insert_default();
        }
        Ok(Some(part))
    }

    fn finish<T>(&self, store: &Store, value: T, range: Times) -> Part<T> {
        let archives = store.archives.get();
        archives
            .into_iter()
            .flat_map(Archives::unknown)
            .for_each(|gap| store.note(gap));
        let coverage = std::mem::take(&mut *store.coverage.lock());
        let mut part = coverage.into_part(value, self.shared.node, range);
        part.edition = edition(archives.map_or(&self.cold_settings(), |open| &open.settings));
        part.receipt.cold = archives.and_then(Archives::reads);
        if store.is_local() {
            part.receipt.index_watermark = self.index_watermark();
        }
        part
    }

    pub(crate) fn shard(&self, tenant: &TenantId, trace_id: TraceId) -> ShardId {
        self.shared.storage.shard(tenant, trace_id)
    }

    /// The number of shards in the cluster.
    pub(crate) fn shard_count(&self) -> u16 {
        self.shared.storage.router.shards()
    }

    /// Whether the journals still have the records of that time, unless they have grown too large.
    pub(crate) fn is_within_window(&self, at: UnixNanos) -> bool {
        at > self.shared.window_start()
    }

    pub(crate) fn bucket_nanos(&self) -> u64 {
        self.shared.storage.bucket_nanos
    }

    /// The time from which on `first_bucket` finds the newest summary of each trace that a filter admits. The span that
    /// ends in the range is stored in the bucket of its arrival, unless the trace was not kept yet, or only just: then it
    /// goes with the first span, which may have waited for a decision and through the recovery window.
    pub(crate) fn first_arrival(&self, filter: &SearchFilter) -> UnixNanos {
        let wait = (MAX_DECISION_MS * UnixNanos::PER_MILLI)
            .saturating_add(self.shared.storage.recovery_window_nanos);
        filter.from.minus(if filter.overlaps { wait } else { 0 })
    }

    /// The index has all traces that were kept before this time.
    pub fn index_watermark(&self) -> UnixNanos {
        let oldest = self.shared.gauges.oldest().min(self.shared.env.now());
        let waiting = self.shared.storage.recent.oldest_decision();
        waiting.map_or(oldest, |waiting| waiting.min(oldest))
    }

    /// Sends a request to one shard.
    pub(crate) async fn ask<T>(
        &self,
        shard: ShardId,
        question: impl FnOnce(oneshot::Sender<T>) -> AssemblerMessage,
    ) -> Result<T, PortError> {
        let stopping =
            || PortError::unavailable("stopping", "the node is stopping", PRESSURE_RETRY_MS);
        let (reply, answer) = oneshot::channel();
        let actor = self.shards.get(usize::from(shard.0)).ok_or_else(stopping)?;
        actor.cast(question(reply)).map_err(|_| stopping())?;
        answer.await.map_err(|_| stopping())
    }

    pub(crate) fn decision(&self, record: &VerdictRecord) -> DecisionView {
        let until = record
            .decided_at
            .plus(self.shared.storage.recovery_window_nanos);
        DecisionView {
            verdict: record.verdict,
            policy: self.shared.settings.policy_name(record).to_string(),
            limited_by: self.shared.settings.limited_by(record),
            trigger: record.trigger,
            policy_version: record.policy_version,
            probability: fraction(record.probability),
            decided_at: record.decided_at,
            recoverable_until: (record.verdict == Verdict::Drop).then_some(until),
        }
    }
}

pub(crate) fn stored_decision(decision: &SummaryDecision) -> DecisionView {
    DecisionView {
        verdict: Verdict::Keep,
        policy: decision.policy.to_string(),
        limited_by: String::new(),
        trigger: decision.trigger,
        policy_version: decision.policy_version,
        probability: fraction(decision.probability),
        decided_at: decision.decided_at,
        recoverable_until: None,
    }
}

/// The code of the error for a damaged part of a block.
pub(crate) const CORRUPT_BLOCK: &str = "corrupt_block";

/// Converts a block error. Another node may have damaged data intact, and a failed read may succeed later.
pub(crate) fn block_error(error: BlockError) -> PortError {
    let message = error.to_string();
    if error.is_damage() || matches!(error, BlockError::Unopenable { .. }) {
        let message = message + "; run `spandrel node repair`";
        return PortError::new(ErrorClass::Corrupt, CORRUPT_BLOCK, message);
    }
    PortError::unavailable("disk", message, PRESSURE_RETRY_MS)
}

pub(crate) fn storage_error(error: impl std::fmt::Display) -> PortError {
    PortError::internal(error.to_string())
}
