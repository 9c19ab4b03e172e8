//! Rewrites the journal, the blocks and the counts of this node without the erased traces.

use std::sync::Arc;

use spandrel_model::tenancy::{ErasedTraces, Erasure, ErasureStep};
use spandrel_pages::{FlushError, WriteError, has_erased, remove_outdated_indexes, rewrite_block};
use spandrel_runtime::Stage;
use spandrel_storage::block::{BlockError, BlockInfo};
use spandrel_storage::journal::{JournalError, SliceInfo};

use super::Eraser;
use crate::cold::Progress;
use crate::limits::{COUNT_CREDIT_BYTES, NAMED_UNREADABLE_FILES};

/// The slices that an erasure has yet to rewrite, and the number of all. A retry does not repeat the others.
#[derive(Default)]
pub(super) struct Rewritten {
    erasure: Erasure,
    slices: Vec<SliceInfo>,
    total: usize,
}

impl Eraser {
    pub(super) async fn rewrite_files(
        &self,
        erased: &Arc<ErasedTraces>,
        left: &mut Rewritten,
        progress: &mut Progress<'_>,
    ) -> Result<(), String> {
        let credit = self.cold.credit(4 * COUNT_CREDIT_BYTES).await;
        let _credit = credit.map_err(|error| error.to_string())?;
        if left.erasure != erased.erasure {
            let journal = Arc::clone(&self.shared.storage.journal);
            left.slices = self.shared.env.block(move || journal.begin_erasure()).await;
            (left.erasure, left.total) = (erased.erasure, left.slices.len());
        }
        // The newest first, because the oldest may be trimmed meanwhile.
        while let Some(slice) = left.slices.last() {
            self.check_current(erased)?;
            let place = (left.total - left.slices.len(), left.total);
            progress.reach(ErasureStep::Journal, place).await;
            self.cold.check_draft_room(slice.allocated_bytes)?;
            let rewritten = self.rewrite_slice(slice.id).await;
            rewritten.map_err(|error| error.to_string())?;
            left.slices.pop();
        }
        self.rewrite_blocks(erased, progress).await?;
        if !erased.names.is_empty() {
            self.check_current(erased)?;
            self.cold
                .check_draft_room(self.shared.counts.store.file_bytes())?;
            let rewritten = self.counts.erase(Arc::clone(erased)).await;
            rewritten.map_err(|error| error.to_string())?;
        }
        self.cold
            .forget_erased()
            .await
            .map_err(|error| error.to_string())?;
        progress.report.unreadable = self
            .unreadable_files()
            .await
            .map_err(|error| error.to_string())?;
        Ok(())
    }

    /// A later erasure does all the work again.
    fn check_current(&self, erased: &ErasedTraces) -> Result<(), String> {
        if Erasure::last(&*self.state()) > erased.erasure {
            return Err("another erasure has begun".to_owned());
        }
        Ok(())
    }

    async fn rewrite_slice(&self, id: u64) -> Result<(), JournalError> {
        let journal = Arc::clone(&self.shared.storage.journal);
        let mut next = self
            .shared
            .block(Stage::Seal, move || journal.rewrite_slice(id))
            .await?;
        while let Some(mut rewrite) = next {
            let shared = Arc::clone(&self.shared);
            let step = move || match rewrite.step() {
                Ok(true) => Ok(Some(rewrite)),
                Ok(false) => {
                    if rewrite.has_lost_frames {
                        shared.storage.lose_records(shared.env.now());
                    }
                    rewrite.finish(&shared.storage.journal).map(|()| None)
                }
                Err(error) => {
                    rewrite.abandon(&shared.storage.journal);
                    Err(error)
                }
            };
            next = self.shared.block(Stage::Seal, step).await?;
        }
        Ok(())
    }

    /// A block that fails does not hold up the others.
    async fn rewrite_blocks(
        &self,
        erased: &Arc<ErasedTraces>,
        progress: &mut Progress<'_>,
    ) -> Result<(), String> {
        let shared = Arc::clone(&self.shared);
        let list = move || {
            let _writer = shared.storage.lock_blocks();
            shared.storage.blocks.buckets()
        };
        let blocks = self.shared.env.block(list).await;
        let (blocks, mut outcome) = (blocks.map_err(|error| error.to_string())?, Ok(()));
        for (done, block) in blocks.iter().rev().enumerate() {
            self.check_current(erased)?;
            progress
                .reach(ErasureStep::Blocks, (done, blocks.len()))
                .await;
            if block.unopenable.is_none() {
                let rewritten = self.rewrite_block(block, erased).await;
                outcome =
                    outcome.and(rewritten.map_err(|error| {
                        format!("the block of bucket {}: {error}", block.bucket.0)
                    }));
            }
        }
        outcome.and(self.renew_indexes().await)
    }

    /// The indexers finish with the old blocks, and index the new ones. They log their own errors.
    pub(super) async fn renew_indexes(&self) -> Result<(), String> {
        if let Err(error @ FlushError::Stopping) = self.pages.flush().await {
            return Err(error.to_string());
        }
        let shared = Arc::clone(&self.shared);
        let removed = self
            .shared
            .block(Stage::Index, move || remove_outdated_indexes(&shared));
        removed.await.map_err(|error| error.to_string())
    }

    pub(super) async fn rewrite_block(
        &self,
        block: &BlockInfo,
        erased: &Arc<ErasedTraces>,
    ) -> Result<(), String> {
        let (shared, bucket, traces) = (Arc::clone(&self.shared), block.bucket, Arc::clone(erased));
        let look = move || {
            let is_examined = || shared.storage.blocks.has_listed_continued(bucket);
            (!traces.deleted_tenants.is_empty() || has_erased(&shared, bucket, &traces)?)
                .then(is_examined)
                .transpose()
        };
        let rewritten = match self.shared.block(Stage::Seal, look).await {
            Ok(None) => Ok(()),
            Ok(Some(false)) => {
                return Err(
                    "an earlier release has written it, and the upgrade has not examined it yet"
                        .to_owned(),
                );
            }
            Ok(Some(true)) => {
                let dir = self.cold.draft_dir(block.bytes).await?;
                rewrite_block(
                    &self.shared,
                    (bucket, dir.join("blocks").into()),
                    Arc::clone(erased),
                )
                .await
            }
            Err(error) => Err(error.into()),
        };
        match rewritten {
            // It has expired or moved.
            Err(WriteError::Block(BlockError::NoBlock { .. }))
                if !self.shared.storage.blocks.has_file(bucket) =>
            {
                Ok(())
            }
            Err(WriteError::Block(error)) if error.is_damage() => Err(format!(
                "{error}. `spandrel node repair` mends it if another node has its spans; otherwise delete its file"
            )),
            rewritten => rewritten.map_err(|error| error.to_string()),
        }
    }

    async fn unreadable_files(&self) -> Result<Vec<String>, BlockError> {
        let shared = Arc::clone(&self.shared);
        let list = move || {
            let mut files = shared.storage.journal.set_aside()?;
            files.extend(shared.storage.blocks.unopenable_files()?);
            let named = files.iter().take(NAMED_UNREADABLE_FILES);
            Ok(named.map(|path| path.display().to_string()).collect())
        };
        self.shared.env.block(list).await
    }
}
