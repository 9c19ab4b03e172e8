//! Writes the blocks with erased traces again, and removes what was derived from the old ones.

use std::path::Path;
use std::sync::Arc;

use spandrel_model::ids::Bucket;
use spandrel_model::tenancy::ErasedTraces;
use spandrel_runtime::{Shared, Stage};
use spandrel_storage::block::{BlockError, BlockRewrite};

use crate::error::WriteError;
use crate::limits::{BUSY_BLOCK_PAUSE, ERASED_LOOKUPS};

/// Whether a block has erased traces. It blocks.
pub fn has_erased(
    shared: &Shared,
    bucket: Bucket,
    erased: &ErasedTraces,
) -> Result<bool, BlockError> {
    let storage = &shared.storage;
    // A commit that has begun before they were hidden ends first.
    drop(storage.lock_blocks());
    for (tenant, traces) in &erased.tenants {
        let traces = Vec::from_iter(traces.iter().map(|id| (storage.shard(tenant, *id), *id)));
        for traces in traces.chunks(ERASED_LOOKUPS) {
            if storage.blocks.has_any(bucket, tenant, traces)? {
                return Ok(true);
            }
        }
    }
    Ok(false)
}

/// Replaces a block by one without the erased traces, which is built in an empty directory. The pager waits only for the last
/// pages.
pub async fn rewrite_block(
    shared: &Arc<Shared>,
    (bucket, dir): (Bucket, Arc<Path>),
    erased: Arc<ErasedTraces>,
) -> Result<(), WriteError> {
    let blocks = Arc::clone(&shared.storage.blocks);
    let begin = move || BlockRewrite::new(&blocks, (bucket, &dir), erased);
    let mut rewrite = shared.block(Stage::Seal, begin).await?;
    loop {
        let blocks = Arc::clone(&shared.storage.blocks);
        let step = move || rewrite.step(&blocks).map(|more| (rewrite, more));
        let more;
        (rewrite, more) = shared.block(Stage::Seal, step).await?;
        if more {
            continue;
        }
        // Copies and comparisons know pages by their numbers.
        if !shared.copy_progress.is_busy(bucket) {
            break;
        }
        tokio::time::sleep(BUSY_BLOCK_PAUSE).await;
    }
    let node = Arc::clone(shared);
    let finish = move || node.storage.replace_block(bucket, rewrite);
    Ok(shared.block(Stage::Seal, finish).await?)
}

/// Removes the indexes of blocks that were replaced. A crash may have left them, or an indexer that was at work. It blocks.
pub fn remove_outdated_indexes(shared: &Shared) -> Result<(), WriteError> {
    let storage = &shared.storage;
    let blocks = storage.blocks.buckets()?;
    let ids = |bucket| {
        let own = blocks.iter().filter(move |block| block.bucket == bucket);
        own.map(|block| block.block_id)
    };
    let mut outdated = storage.values.buckets();
    outdated
        .retain(|bucket| ids(*bucket).all(|id| storage.values.coverage(*bucket, id).up_to == 0));
    storage.values.remove(&|bucket| outdated.contains(&bucket));
    let mut outdated = storage.index.buckets();
    outdated.retain(|(bucket, indexed, _)| ids(*bucket).all(|id| u128::from(id) != *indexed));
    let is_outdated = |bucket| outdated.iter().any(|(other, ..)| *other == bucket);
    storage.index.remove(&is_outdated)?;
    Ok(())
}
