//! Adds the attribute values of pages to the value index, newest bucket first, and makes the filters of journal frames
//! after a start. Search reads the pages and frames that have neither.

use std::collections::BTreeMap;
use std::sync::Arc;

use spandrel_model::ids::{Bucket, TenantId};
use spandrel_model::tenancy::Limit;
use spandrel_raft::ClusterState;
use spandrel_runtime::{Shared, Stage, indexed_values};
use spandrel_storage::block::{BlockError, BlockInfo, BlockStore};
use spandrel_storage::values::{IndexPolicy, ValueIndex};

use crate::error::WriteError;
use crate::limits::{FILLED_FRAMES, OLD_VALUE_SPANS, VALUE_STEP_SPANS};

/// Indexes all new pages of the current and the last bucket, and as many of older ones as fit in the background; with
/// `all`, everything. A damaged block does not hold up the others. Returns the first error.
pub(crate) async fn catch_up(
    shared: &Arc<Shared>,
    state: &Arc<ClusterState>,
    all: bool,
) -> Result<(), WriteError> {
    let storage = &shared.storage;
    if storage.journal.lacks_filters() {
        let worker = Arc::clone(shared);
        let fill = move || worker.storage.journal.fill_filters(FILLED_FRAMES);
        shared.block(Stage::Index, fill).await;
    }
    let current = Bucket::containing(shared.env.now(), storage.bucket_nanos);
    let recent = Bucket(current.0.saturating_sub(1))..=Bucket(current.0.saturating_add(1));
    let (mut old_spans, mut first_error) = (0, None);
    let blocks = storage.blocks.buckets()?;
    let openable = blocks
        .into_iter()
        .filter(|block| block.unopenable.is_none());
    for block in openable.rev() {
        let is_old = !all && block.bucket.0.saturating_add(1) < current.0;
        while !is_old || old_spans < OLD_VALUE_SPANS {
            let (worker, info) = (Arc::clone(shared), block.clone());
            let state = Arc::clone(state);
            let step = shared.block(Stage::Index, move || {
                let storage = &worker.storage;
                index_step(&worker, &state, (&storage.blocks, &storage.values), &info)
            });
            match step.await {
                Ok(Some(spans)) => old_spans += if is_old { spans } else { 0 },
                Ok(None) => break,
                Err(error) => {
                    first_error.get_or_insert(error);
                    break;
                }
            }
        }
        storage.values.keep_only_keys_of(&recent);
    }
    first_error.map_or(Ok(()), Err)
}

/// Indexes all pages of a block outside the node's own storage.
pub async fn index_values(
    shared: &Arc<Shared>,
    state: &Arc<ClusterState>,
    (blocks, values): (&Arc<BlockStore>, &Arc<ValueIndex>),
    block: &BlockInfo,
) -> Result<(), WriteError> {
    loop {
        let (worker, state, block) = (Arc::clone(shared), Arc::clone(state), block.clone());
        let (blocks, values) = (Arc::clone(blocks), Arc::clone(values));
        let step = move || index_step(&worker, &state, (&blocks, &values), &block);
        if shared.block(Stage::Index, step).await?.is_none() {
            return Ok(());
        }
    }
}

/// Adds the next pages of a block, and returns the number of their spans. When all of them are indexed and the block is
/// sealed, it leaves one run; `None` when nothing more is to do.
fn index_step(
    shared: &Shared,
    state: &ClusterState,
    (blocks, values): (&BlockStore, &ValueIndex),
    block: &BlockInfo,
) -> Result<Option<u64>, WriteError> {
    let (bucket, block_id) = (block.bucket, block.block_id);
    let coverage = values.coverage(bucket, block_id);
    if coverage.up_to < block.last_page {
        let (policy, keys) = (
            policy(shared, state, (blocks, values), block)?,
            values.key_chooser(bucket, block_id),
        );
        let hashed =
            blocks.attribute_hashes(bucket, coverage.up_to, VALUE_STEP_SPANS, &policy, keys)?;
        let spans = hashed.spans;
        values.add(bucket, block_id, hashed)?;
        return Ok(Some(spans));
    }
    if block.sealed && block.last_page > 0 && !coverage.is_one_run {
        // Sealing has replaced the small pages.
        let pages = blocks.pages(bucket)?;
        values.finish(bucket, block_id, &|page| pages.contains(&page))?;
    }
    Ok(None)
}

/// The rules and limits of each tenant for the next pages of a block. The index itself says how many entries a tenant
/// has, so a restart or a seal counts nothing twice.
fn policy(
    shared: &Shared,
    state: &ClusterState,
    (blocks, values): (&BlockStore, &ValueIndex),
    block: &BlockInfo,
) -> Result<impl Fn(&TenantId) -> IndexPolicy, BlockError> {
    let limits = shared.quotas.limits(state);
    let indexed = if limits.has_any(&[Limit::IndexValues]) {
        indexed_values(blocks, values, block)?
    } else {
        BTreeMap::new()
    };
    Ok(move |tenant: &TenantId| {
        let most = limits.of(tenant).value(Limit::IndexValues);
        let used = indexed.get(tenant).copied().unwrap_or(0);
        IndexPolicy {
            rules: shared.rules.for_index(state, tenant),
            most_keys: limits.of(tenant).value(Limit::IndexKeys),
            room: most.map(|most| most.saturating_sub(used)),
        }
    })
}
