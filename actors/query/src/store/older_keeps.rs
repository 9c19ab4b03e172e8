//! Lists the stored traces that 0.2 may have kept without their dropped spans (`kinds/trace/older_keeps.rs`).

use std::sync::Arc;

use spandrel_assembler::may_follow_drop;
use spandrel_model::ids::{ShardId, TenantId, TraceId, UnixNanos};
use spandrel_model::summary::TraceSummary;
use spandrel_model::verdict::Trigger;
use spandrel_runtime::Stage;
use spandrel_storage::block::{BlockError, BlockInfo};
use tokio::sync::watch;

use super::port::QueryPort;
use crate::limits::OLDER_KEEPS_SUMMARIES;

/// A walk over the summaries in the blocks of the recovery window.
pub(crate) struct SuspectKeeps {
    blocks: Vec<BlockInfo>,
    /// The last summary that was read in the last of them.
    after: u64,
}

impl SuspectKeeps {
    /// The next traces that may follow a drop; `None` at the end. After an error it goes on with the next block.
    pub(crate) async fn next(
        &mut self,
        port: &QueryPort,
    ) -> Option<Result<Vec<TraceSummary>, BlockError>> {
        let (block, after) = (self.blocks.last()?, std::mem::take(&mut self.after));
        let (bucket, blocks) = (block.bucket, Arc::clone(&port.shared.storage.blocks));
        let read = move || blocks.summaries(bucket, after, OLDER_KEEPS_SUMMARIES);
        let read = port.shared.block(Stage::Index, read).await;
        match read.as_ref().ok().and_then(|read| read.last()) {
            Some((sequence, _)) if *sequence < block.last_sequence => self.after = *sequence,
            _ => drop(self.blocks.pop()),
        }
        let scattered = port.window().scattered(&port.cluster.borrow());
        let is_suspect = |one: &TraceSummary| {
            let kept_at = one.decision.decided_at;
            scattered.contains(one.shard)
                && port.is_within_window(kept_at)
                && (knows_drop(one) || may_follow_drop(one.has_root(), one.start, kept_at))
        };
        Some(read.map(|read| {
            read.into_iter()
                .map(|(_, one)| one)
                .filter(is_suspect)
                .collect()
        }))
    }
}

/// Whether the primary has kept the trace after a drop that it knew. One of 0.2 does not wait for those spans.
pub(crate) fn knows_drop(summary: &TraceSummary) -> bool {
    matches!(
        summary.decision.trigger,
        Trigger::LateSpan | Trigger::Promoted
    )
}

impl QueryPort {
    /// Until when 0.2 may have kept such traces; `None` once they are whole.
    pub(crate) fn older_keeps_until(&self) -> &watch::Sender<Option<UnixNanos>> {
        &self.shared.storage.older_keeps_until
    }

    /// Whether this node has yet to complete them, and journals may still have their spans.
    pub(crate) fn has_older_keeps(&self) -> bool {
        let until = *self.older_keeps_until().borrow();
        until.is_some_and(|until| self.is_within_window(until))
    }

    pub(crate) async fn suspect_keeps(&self) -> Result<SuspectKeeps, BlockError> {
        let (store, first) = (Arc::clone(&self.shared.storage.blocks), self.window().first);
        let mut blocks = self
            .shared
            .block(Stage::Index, move || store.buckets())
            .await?;
        blocks.retain(|block| block.bucket >= first);
        Ok(SuspectKeeps { blocks, after: 0 })
    }

    /// The number of a trace's spans in the blocks; `None` if they do not have it.
    pub(crate) async fn stored_spans(
        &self,
        tenant: &TenantId,
        (shard, trace_id): (ShardId, TraceId),
    ) -> Result<Option<u32>, BlockError> {
        let (blocks, tenant) = (Arc::clone(&self.shared.storage.blocks), tenant.clone());
        let read = move || blocks.summary_of(&tenant, shard, trace_id);
        let summary = self.shared.block(Stage::Index, read).await?;
        Ok(summary.map(|summary| summary.span_count))
    }
}
