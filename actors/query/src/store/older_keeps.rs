//! Lists the stored traces that 0.2 may have kept without their dropped spans (`kinds/trace/older_keeps.rs`).

use std::path::{Path, PathBuf};
use std::sync::Arc;

use spandrel_assembler::may_follow_drop;
use spandrel_model::ids::{ShardId, TenantId, TraceId, UnixNanos};
use spandrel_model::summary::TraceSummary;
use spandrel_runtime::Stage;
use spandrel_storage::block::{BlockError, BlockInfo};

use super::port::QueryPort;
use crate::limits::OLDER_KEEPS_SUMMARIES;

/// The file `upgraded`, with the number of the node's last start if it had completed these traces then, and otherwise 0.
/// The starts of 0.2 are counted too, so a rollback outdates the file. The time until which 0.2 may have run follows.
pub struct UpgradeNote {
    path: PathBuf,
    boot: u64,
    /// The number that this process has written.
    written: Option<u64>,
}

impl UpgradeNote {
    /// `boot` is the number of this start.
    #[must_use]
    pub fn new(data_dir: &Path, boot: u64) -> Self {
        Self {
            path: data_dir.join("upgraded"),
            boot,
            written: None,
        }
    }

    /// Returns whether the previous process has left no trace to complete.
    pub(crate) async fn read(&self, port: &QueryPort) -> bool {
        let (disk, path) = (Arc::clone(&port.shared.env.disk), self.path.clone());
        let read = port.shared.env.block(move || disk.read(&path)).await;
        let text = String::from_utf8(read.unwrap_or_default()).unwrap_or_default();
        let mut numbers = text.split(' ').map(|number| number.parse().unwrap_or(0));
        let boot = numbers.next().unwrap_or(0);
        port.shared.storage.upgrade.lock().older_until = UnixNanos(numbers.next().unwrap_or(0));
        boot > 0 && Some(boot) == self.boot.checked_sub(1)
    }

    /// Notes until when 0.2 may have kept such traces, or that they are whole. After a failed write the next call tries again.
    pub(crate) async fn set(&mut self, port: &QueryPort, until: Option<UnixNanos>) {
        let older_until = {
            let mut upgrade = port.shared.storage.upgrade.lock();
            upgrade.has_older_keeps = until.is_some();
            upgrade.older_until = until.unwrap_or(upgrade.older_until);
            upgrade.older_until.0
        };
        let boot = if until.is_none() { self.boot } else { 0 };
        if self.written == Some(boot) {
            return;
        }
        let (disk, path) = (Arc::clone(&port.shared.env.disk), self.path.clone());
        let write =
            move || disk.write_atomically(&path, format!("{boot} {older_until}").as_bytes());
        let written = port.shared.env.block(write).await;
        if let Err(error) = &written {
            tracing::warn!(path = %self.path.display(), %error, "the progress of an upgrade cannot be noted on disk");
        }
        self.written = written.ok().map(|()| boot);
    }
}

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
                && (one.decision.trigger.follows_drop()
                    || may_follow_drop(one.has_root(), one.start, kept_at))
        };
        Some(read.map(|read| {
            read.into_iter()
                .map(|(_, one)| one)
                .filter(is_suspect)
                .collect()
        }))
    }
}

impl QueryPort {
    /// Whether this node has yet to complete such traces, and journals may still have their spans.
    pub(crate) fn has_older_keeps(&self) -> bool {
        let upgrade = *self.shared.storage.upgrade.lock();
        upgrade.has_older_keeps && self.is_within_window(upgrade.older_until)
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
