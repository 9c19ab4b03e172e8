//! The stored data of a node, and the state in memory that belongs to it.
//!
//! The other files hold that state and read the spans of stored traces.

pub(crate) mod arena;
pub(crate) mod checkpoints;
pub(crate) mod facts;
pub(crate) mod recent_summaries;
pub(crate) mod removals;
pub(crate) mod stored_traces;
pub(crate) mod unexamined;

use std::collections::BTreeMap;
use std::sync::Arc;

use parking_lot::{Mutex, MutexGuard};
use spandrel_assembler::EarlierVerdict;
use spandrel_model::error::ErrorClass;
use spandrel_model::ids::{Bucket, Lsn, ShardId, TenantId, TraceId, UnixNanos};
use spandrel_model::routing::ShardRouter;
use spandrel_model::summary::TraceSummary;
use spandrel_model::verdict::VerdictRecord;
use spandrel_storage::block::{BlockError, BlockInfo, BlockRewrite, BlockStore, BlockVersion};
use spandrel_storage::index::IndexStore;
use spandrel_storage::journal::Journal;
use spandrel_storage::values::ValueIndex;

use crate::limits::SHARED_JOURNAL_PERCENT;
use checkpoints::Checkpoints;
use recent_summaries::RecentSummaries;
use removals::Removals;
use unexamined::Unexamined;

/// The decision on a trace cannot be read.
#[derive(Debug, thiserror::Error)]
#[error("{reason}")]
pub struct Unreadable {
    reason: String,
    /// The data is damaged: trying again is useless.
    pub is_damage: bool,
}

/// Treats damaged data of a trace in the blocks as lost: one bad page must stop neither a start nor other traces.
pub fn ignore_damage<T: Default>(
    trace: TraceId,
    read: Result<T, BlockError>,
) -> Result<T, BlockError> {
    match read {
        Err(error) if error.is_damage() => {
            tracing::warn!(%trace, %error, "stored data of a trace is damaged and ignored");
            Ok(T::default())
        }
        read => read,
    }
}

/// The entries of each tenant in the value index of a block.
pub fn indexed_values(
    blocks: &BlockStore,
    values: &ValueIndex,
    block: &BlockInfo,
) -> Result<BTreeMap<TenantId, u64>, BlockError> {
    let entries = values.entries(block.bucket, block.block_id);
    let of_page = |page, _| entries.get(&page).copied().unwrap_or(0);
    blocks.sum_by_tenant(block.bucket, &of_page)
}

pub struct Storage {
    pub router: ShardRouter,
    pub bucket_nanos: u64,
    /// The journal keeps records at least this long, unless it grows too large.
    pub recovery_window_nanos: u64,
    pub journal: Arc<Journal>,
    pub blocks: Arc<BlockStore>,
    pub index: Arc<IndexStore>,
    pub values: Arc<ValueIndex>,
    /// Summaries that are not in the index yet.
    pub recent: RecentSummaries,
    /// The start of each shard's replay.
    pub checkpoints: Checkpoints,
    /// Locked from writing a block until its summaries are visible.
    pub block_writes: Mutex<()>,
    pub removals: Removals,
    /// The blocks that have yet to list the traces that they continue.
    pub unexamined: Unexamined,
}

impl Storage {
    pub fn new(
        router: ShardRouter,
        (bucket_nanos, recovery_window_nanos): (u64, u64),
        journal: Journal,
        blocks: BlockStore,
        index: IndexStore,
        values: ValueIndex,
    ) -> Self {
        Self {
            checkpoints: Checkpoints::read(&journal, router.shards()),
            removals: Removals::default(),
            unexamined: Unexamined::default(),
            router,
            bucket_nanos,
            recovery_window_nanos,
            journal: Arc::new(journal),
            blocks: Arc::new(blocks),
            index: Arc::new(index),
            values: Arc::new(values),
            recent: RecentSummaries::default(),
            block_writes: Mutex::new(()),
        }
    }

    /// The time since which this node knows all verdicts of its shards.
    pub fn verdicts_since(&self) -> UnixNanos {
        let journal = &self.journal;
        journal.covered_since().max(journal.inherited_since())
    }

    /// Whether the spans of a summary may have been taken for a new trace although they continue a stored one.
    pub fn may_continue(&self) -> impl Fn(&TraceSummary) -> bool + use<> {
        let known_since = self.verdicts_since();
        move |summary| summary.start < known_since || !summary.has_root()
    }

    /// Size of both indexes in bytes.
    pub fn index_bytes(&self) -> u64 {
        self.index.bytes() + self.values.bytes()
    }

    /// Notes that the journal has lost records. A late keep may still need them in the next hour.
    pub fn lose_records(&self, now: UnixNanos) {
        self.checkpoints.break_terms();
        let end = Bucket::containing(now.plus(2 * self.bucket_nanos), self.bucket_nanos);
        if let Err(error) = self.journal.note_loss(end) {
            tracing::warn!(%error, "the loss of records cannot be noted on disk");
        }
    }

    /// The buckets before this one have expired by `at`.
    pub fn expired_before(&self, at: UnixNanos, retention_seconds: u64) -> Bucket {
        let retention = retention_seconds.saturating_mul(UnixNanos::PER_SECOND);
        Bucket::containing(at.minus(retention), self.bucket_nanos)
    }

    /// [`Self::remove_blocks`] for the buckets before this one. It takes no lock of a writer unless there is something to
    /// remove.
    pub fn expire_blocks(&self, before: Bucket) -> Result<Vec<BlockInfo>, BlockError> {
        let indexed = self.index.buckets().into_iter().map(|(bucket, ..)| bucket);
        let mut derived = indexed
            .chain(self.values.buckets())
            .chain(self.recent.buckets());
        let has_expired = self
            .blocks
            .first_bucket()
            .is_some_and(|first| first < before);
        if !has_expired && derived.all(|bucket| self.blocks.has_file(bucket)) {
            return Ok(Vec::new());
        }
        self.remove_blocks(&|bucket, _| bucket < before)
    }

    /// Removes the blocks that `is_gone` accepts, and all that was derived from blocks that no longer exist. A crash or an
    /// indexer may have left that behind.
    pub fn remove_blocks(
        &self,
        is_gone: &dyn Fn(Bucket, Option<BlockVersion>) -> bool,
    ) -> Result<Vec<BlockInfo>, BlockError> {
        let writer = self.lock_blocks();
        let removed = self.blocks.remove(&|bucket, version| {
            let is_gone = is_gone(bucket, version);
            if is_gone {
                self.removals.note(bucket);
            }
            is_gone
        });
        let has_no_block = |bucket| !self.blocks.has_file(bucket);
        self.recent.remove(&has_no_block);
        self.values.remove(&has_no_block);
        // An index that is being written would keep the pager waiting.
        drop(writer);
        if let Err(error) = self.index.remove(&has_no_block) {
            tracing::error!(%error, "the index of a removed block was not removed");
        }
        removed
    }

    /// Puts a block that was written again in the place of the old one. To queries it is the removal of that.
    pub fn replace_block(&self, bucket: Bucket, new: BlockRewrite) -> Result<(), BlockError> {
        let _writer = self.lock_blocks();
        new.finish(&self.blocks, &|| {
            self.removals.note(bucket);
            self.recent.remove(&|other| other == bucket);
        })?;
        // A query that has begun during the swap may have seen both blocks.
        self.removals.note(bucket);
        Ok(())
    }

    /// Takes the right to write to blocks, and first looks for files that somebody has deleted: an open file would
    /// still take pages.
    pub fn lock_blocks(&self) -> MutexGuard<'_, ()> {
        let writer = self.block_writes.lock();
        let noticed = self.blocks.notice_missing(&|bucket| {
            self.removals.note(bucket);
            self.recent.remove(&|other| other == bucket);
        });
        if let Err(error) = noticed {
            tracing::error!(%error, "the directory of blocks cannot be listed");
        }
        writer
    }

    /// The buckets whose blocks are missing or destroyed at this moment; see [`BlockStore::lost`].
    pub fn lost_blocks(&self) -> BTreeMap<Bucket, u64> {
        let _writer = self.lock_blocks();
        let lost = self.blocks.lost();
        self.checkpoints.note_lost_blocks(!lost.is_empty());
        // A restart after the withdrawal must not take the node for a holder again.
        if !lost.is_empty()
            && let Err(error) = self.checkpoints.write(&self.journal)
        {
            tracing::warn!(%error, "the checkpoints were not written after the loss of a block");
        }
        lost
    }

    pub fn shard(&self, tenant: &TenantId, trace_id: TraceId) -> ShardId {
        self.router
            .shard(self.router.hash(self.router.tenant_seed(tenant), trace_id))
    }

    /// The newest verdict about each trace up to a record, and when it was written. A verdict that cannot be read fails
    /// no other. Reads from the disk.
    pub fn verdicts_up_to(
        &self,
        (shard, tenant): (ShardId, &TenantId),
        traces: &[(TraceId, Lsn)],
    ) -> Vec<Result<Option<(VerdictRecord, UnixNanos)>, Unreadable>> {
        match self.journal.verdicts_up_to(shard, tenant, traces) {
            Ok(found) => found.into_iter().map(Ok).collect(),
            Err(_) if traces.len() > 1 => {
                let alone = |trace| self.verdicts_up_to((shard, tenant), trace);
                traces.chunks(1).flat_map(alone).collect()
            }
            Err(error) => vec![Err(Unreadable {
                is_damage: error.class() == ErrorClass::Corrupt,
                reason: error.to_string(),
            })],
        }
    }

    /// The newest verdict about each trace. Reads from the disk.
    pub fn earlier_decisions(
        &self,
        (shard, tenant): (ShardId, &TenantId),
        traces: impl Iterator<Item = TraceId>,
        now: UnixNanos,
    ) -> Vec<Result<Option<EarlierVerdict>, Unreadable>> {
        let traces = Vec::from_iter(traces.map(|id| (id, Lsn(u64::MAX))));
        let found = self.verdicts_up_to((shard, tenant), &traces).into_iter();
        let decision = |(record, written_at): (VerdictRecord, UnixNanos)| EarlierVerdict {
            is_fading: self.may_be_trimmed_elsewhere(written_at.max(record.decided_at), now),
            record,
        };
        found.map(|found| Ok(found?.map(decision))).collect()
    }

    /// Whether another replica may have deleted a record of this time. Each trims its own journal, by the window or by size.
    fn may_be_trimmed_elsewhere(&self, written_at: UnixNanos, now: UnixNanos) -> bool {
        let kept = now
            .since(
                self.journal
                    .trimmed_before()
                    .max(self.journal.inherited_since()),
            )
            .min(self.recovery_window_nanos);
        now.since(written_at) >= kept / 100 * SHARED_JOURNAL_PERCENT
    }
}
