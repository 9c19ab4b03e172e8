//! Removes the blocks of moved hours, and then the records that name their holders.

use std::collections::BTreeMap;
use std::sync::Arc;

use metrics::counter;
use spandrel_model::ids::{Bucket, ShardId, Term};
use spandrel_raft::limits::MAX_HOLDER_CHANGES;
use spandrel_raft::state::HolderChange;
use spandrel_raft::{ClusterState, Command, Conflict, ProposeError};
use spandrel_runtime::{AssemblerMessage, Stage};
use spandrel_storage::block::BlockVersion;
use tokio::sync::oneshot;

use super::ColdNode;
use super::error::ColdError;

impl ColdNode {
    /// Removes a block that archives cover, unless it has changed since it was counted.
    pub(super) async fn remove_block(
        &self,
        bucket: Bucket,
        counted: BlockVersion,
    ) -> Result<(), ColdError> {
        if self.is_being_copied(bucket) {
            return Ok(());
        }
        self.raise_marks(bucket).await;
        self.remove(bucket, Some(counted)).await
    }

    /// A block stays while a copy looks at its hour.
    pub(super) fn is_being_copied(&self, bucket: Bucket) -> bool {
        self.shared.copy_progress.is_being_copied(bucket)
    }

    /// Has every shard say where its replay begins, which it otherwise does twice a second. A restart just after a move
    /// would store the last traces again.
    async fn raise_marks(&self, bucket: Bucket) {
        for assembler in self.assemblers.iter() {
            let (reply, has_ticked) = oneshot::channel();
            let _ = assembler.cast(AssemblerMessage::Tick);
            let _ = assembler.cast(AssemblerMessage::WaitsForPage(bucket, reply));
            let _ = has_ticked.await;
        }
    }

    /// Removes the file of a bucket in this version, or without one the files that cannot be opened.
    async fn remove(&self, bucket: Bucket, version: Option<BlockVersion>) -> Result<(), ColdError> {
        let shared = Arc::clone(&self.shared);
        let remove = move || {
            let storage = &shared.storage;
            // A replay from older checkpoints stores more of the moved traces again, which a full disk is worth.
            if let Err(error) = storage.checkpoints.write(&storage.journal) {
                tracing::warn!(%error, "the checkpoints were not written before a block was removed");
            }
            storage.remove_blocks(&|one, its| (one, its) == (bucket, version))
        };
        let removed = self.shared.block(Stage::Archive, remove).await;
        let failed = |error| ColdError::Node(format!("a moved block was not removed: {error}"));
        for block in removed.map_err(failed)? {
            counter!("spandrel_blocks_moved_total").increment(1);
            tracing::info!(
                bucket = bucket.0,
                bytes = block.bytes,
                "moved to the cold tier"
            );
        }
        Ok(())
    }

    /// The first bucket whose records of holders must stay. Primaries would record those of this hour and the last again,
    /// and within the recovery window an hour still gains the dropped traces that are kept after all.
    fn first_recorded(&self) -> Bucket {
        let last = Bucket(self.current_bucket().0.saturating_sub(1));
        let (now, window) = (self.shared.env.now(), self.options.recovery_window_seconds);
        let recoverable = self.shared.storage.expired_before(now, window);
        last.min(recoverable).min(self.settings().moved_before())
    }

    /// Whether other holders have found all that this node should have of a moved hour in the archives.
    pub(super) fn is_vouched(&self, state: &ClusterState, bucket: Bucket) -> bool {
        let records = state.holders.get(&bucket).into_iter();
        let mut holders = records.flat_map(|records| records.values());
        state.nodes.len() > 1
            && bucket < self.first_recorded()
            && !holders.any(|holders| holders.contains(&self.shared.node))
    }

    /// Deletes the records that name this node for moved hours of which it has nothing left. Every holder has all data of
    /// a record, so the archives have it too, and queries need no holder any more.
    pub(super) async fn release_moved_hours(&self) -> Result<(), ColdError> {
        let (state, blocks) = (self.state(), &self.shared.storage.blocks);
        for bucket in blocks.unopenable() {
            if self.is_vouched(&state, bucket) && self.settings().manifests.contains_key(&bucket) {
                self.remove(bucket, None).await?;
            }
        }
        let mut changes = Vec::new();
        for (&bucket, _) in state.holders.range(..self.first_recorded()) {
            let own = self.own_records(&state, bucket);
            // In this order, because a kept trace leaves its shard only after it is in a block.
            if !own.is_empty()
                && !blocks.has_file(bucket)
                && self.is_settled(&own).await
                && !blocks.has_file(bucket)
            {
                changes.extend(own);
            }
        }
        for changes in changes.chunks(MAX_HOLDER_CHANGES) {
            let changes = changes.to_vec();
            match self
                .member
                .settings
                .propose(Command::SetHolders { changes })
                .await
            {
                // Another holder was faster.
                Ok(_) | Err(ProposeError::Conflict(Conflict::HoldersChanged { .. })) => {}
                Err(error) => return Err(error.into()),
            }
        }
        Ok(())
    }

    /// The deletions of the records that name this node. After its journal has lost records, it leaves them to other
    /// holders where there are some.
    fn own_records(&self, state: &ClusterState, bucket: Bucket) -> Vec<HolderChange> {
        let me = self.shared.node;
        let has_lost = self.shared.storage.journal.has_lost_records(bucket);
        let records = state.holders.get(&bucket).into_iter();
        let records = records.flat_map(|records| records.iter());
        let own = records.filter(|(_, holders)| {
            let mut others = holders.iter().filter(|node| **node != me);
            holders.contains(&me)
                && !(has_lost && others.any(|node| state.nodes.contains_key(node)))
        });
        let deletion = own.map(|(key, holders)| HolderChange {
            bucket,
            key: *key,
            expected: holders.clone(),
            holders: Vec::new(),
        });
        deletion.collect()
    }

    /// Whether no kept trace of these records waits for its page.
    async fn is_settled(&self, records: &[HolderChange]) -> bool {
        // Records are sorted by term, so the last one of each shard stays.
        let terms = records
            .iter()
            .map(|one| ((one.bucket, one.key.shard), one.key.term));
        let terms: BTreeMap<(Bucket, ShardId), Term> = terms.collect();
        for ((bucket, shard), term) in terms {
            let (reply, settled) = oneshot::channel();
            if let Some(assembler) = self.assemblers.get(usize::from(shard.0)) {
                let _ = assembler.cast(AssemblerMessage::Settled(bucket, term, reply));
            } else {
                return false;
            }
            if settled.await != Ok(true) {
                return false;
            }
        }
        true
    }
}
