//! The queries over the data of one node.

use std::sync::Arc;

use ractor::ActorRef;
use spandrel_assembler::Depth;
use spandrel_model::error::{ErrorClass, PortError};
use spandrel_model::ids::{ShardId, TenantId, TraceId, UnixNanos};
use spandrel_model::policy::fraction;
use spandrel_model::ports::DecisionView;
use spandrel_model::summary::{SummaryDecision, TraceSummary};
use spandrel_model::verdict::{Verdict, VerdictRecord};
use spandrel_raft::ClusterState;
use spandrel_runtime::limits::PRESSURE_RETRY_MS;
use spandrel_runtime::{AssemblerMessage, Shared};
use spandrel_storage::block::{BlockError, FragmentLocation};
use tokio::sync::{oneshot, watch};

use crate::limits::QUERY_CREDIT_BYTES;
use crate::part::NodePart;

/// Answers queries from the data of one node. Cheap to clone.
#[derive(Clone)]
pub struct QueryPort {
    pub cluster: watch::Receiver<Arc<ClusterState>>,
    pub shared: Arc<Shared>,
    pub shards: Arc<[ActorRef<AssemblerMessage>]>,
    pub recovery_window_nanos: u64,
}

impl QueryPort {
    /// Takes the credit for a query, from the same pool as spans.
    pub(crate) fn credit(
        &self,
        tenant: &TenantId,
    ) -> Result<spandrel_model::credit::Credit, PortError> {
        self.shared
            .pool
            .try_take(QUERY_CREDIT_BYTES)
            .ok_or_else(|| {
                let message = "no memory credit left for a query: the node is under pressure";
                PortError::unavailable("memory", message, PRESSURE_RETRY_MS).with_tenant(tenant)
            })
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

    /// Sends a request to each shard of a part, with the depth for that shard. Returns the responses in the same order.
    pub(crate) async fn ask_shards<T>(
        &self,
        part: &NodePart,
        question: impl Fn(Depth, oneshot::Sender<T>) -> AssemblerMessage,
    ) -> Result<Vec<T>, PortError> {
        let answers = part.stored.iter().map(|shard| {
            let depth = part.depth(shard);
            let question = &question;
            self.ask(shard, move |reply| question(depth, reply))
        });
        futures_util::future::try_join_all(answers).await
    }

    pub(crate) fn decision(&self, record: &VerdictRecord) -> DecisionView {
        let until = record.decided_at.plus(self.recovery_window_nanos);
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

/// The fragments of a trace in the blocks, without those in hours that have expired for its tenant.
pub(crate) fn stored_fragments(
    shared: &Shared,
    tenant: &TenantId,
    shard: ShardId,
    trace_id: TraceId,
) -> Result<Vec<FragmentLocation>, BlockError> {
    let oldest = shared.hidden_before(tenant);
    let blocks = &shared.storage.blocks;
    blocks.fragments_since(oldest, tenant, shard, trace_id)
}

/// [`stored_fragments`] for many traces. It is several times as fast, but may not notice a damaged locator.
pub(crate) fn fragments_of_all(
    shared: &Shared,
    tenant: &TenantId,
    traces: &[(ShardId, TraceId)],
) -> Result<Vec<Vec<FragmentLocation>>, BlockError> {
    let (oldest, any_start) = (
        shared.hidden_before(tenant),
        UnixNanos(0)..=UnixNanos(u64::MAX),
    );
    shared
        .storage
        .blocks
        .fragments_of_all(oldest, tenant, traces, &any_start)
}

/// The newest summary of each trace in the blocks; `None` for one that has none that can be read.
pub(crate) fn stored_summaries(
    shared: &Shared,
    tenant: &TenantId,
    traces: impl Iterator<Item = TraceId>,
) -> Vec<Option<TraceSummary>> {
    let traces = Vec::from_iter(traces.map(|id| (shared.storage.shard(tenant, id), id)));
    let Ok(fragments) = fragments_of_all(shared, tenant, &traces) else {
        return vec![None; traces.len()];
    };
    let summaries = shared
        .storage
        .blocks
        .newest_summaries(&fragments)
        .into_iter();
    summaries.map(Result::unwrap_or_default).collect()
}

/// Converts a block error. Another node may have damaged data intact, and a failed read may succeed later.
pub(crate) fn block_error(error: BlockError) -> PortError {
    let message = error.to_string();
    if error.is_damage() || matches!(error, BlockError::Unopenable { .. }) {
        return PortError::new(ErrorClass::Corrupt, "corrupt_block", message);
    }
    PortError::unavailable("disk", message, PRESSURE_RETRY_MS)
}

pub(crate) fn storage_error(error: impl std::fmt::Display) -> PortError {
    PortError::internal(error.to_string())
}
