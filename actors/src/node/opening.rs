//! Opens the journal, the blocks and the indexes of a node.

use std::sync::Arc;

use metrics::counter;
use spandrel_assembler::CompiledSettings;
use spandrel_model::credit::CreditPool;
use spandrel_model::ids::{NodeId, UnixNanos};
use spandrel_raft::ClusterState;
use spandrel_runtime::budget::files::FileBudget;
use spandrel_runtime::budget::memory::{Cache, MemoryBudget};
use spandrel_runtime::{Env, Shared, Storage};
use spandrel_storage::block::{BlockOptions, BlockStore};
use spandrel_storage::disk::{CountedDisk, GuardedDisk, Store};
use spandrel_storage::index::{IndexOptions, IndexStore};
use spandrel_storage::journal::{Corruption, Journal, JournalOptions};
use spandrel_storage::values::ValueIndex;

use crate::directory::HEALING_DRAFTS;
use crate::limits::{JOURNAL_SLICES, MOST_OPEN_SEGMENTS, OPEN_SEGMENT_BYTES};
use crate::options::{NodeOptions, StartError, start_error};

/// Wraps the disk, so that failed writes are counted, and a failed sync stops the process and is known to the next start.
pub(crate) async fn guard_disk(options: &NodeOptions, env: Env) -> Result<Env, StartError> {
    let (inner, halt) = (Arc::clone(&env.disk), Arc::clone(&env.halt));
    let data_dir = options.data_dir.clone();
    let open = move || {
        // Below the guard, which does not return from a failed sync.
        let counted = CountedDisk::open(inner, &data_dir, Box::new(report_write_errors));
        GuardedDisk::open(
            Arc::new(counted),
            &data_dir,
            Box::new(move |reason| halt(reason)),
        )
    };
    let guarded = env
        .block(open)
        .await
        .map_err(|error| start_error("open the data directory")(&error))?;
    Ok(Env {
        disk: Arc::new(guarded),
        ..env
    })
}

fn report_write_errors(store: Store, total: u64) {
    counter!("spandrel_storage_write_errors_total", "store" => store.name()).absolute(total);
}

/// Bytes of a slice in a journal of at most `journal_max_bytes`. The current slice is never deleted, so even a small
/// journal needs several.
fn slice_bytes(journal_max_bytes: u64) -> u64 {
    let usual = JournalOptions::default().slice_bytes;
    usual.min(journal_max_bytes / JOURNAL_SLICES)
}

fn index_options(memory: MemoryBudget) -> IndexOptions {
    let usual = IndexOptions::default();
    let more = memory.grown(Cache::Segments, 0) / OPEN_SEGMENT_BYTES;
    IndexOptions {
        max_open_segments: (usual.max_open_segments + more).min(MOST_OPEN_SEGMENTS),
        ..usual
    }
}

pub(crate) async fn open_storage(
    options: &Arc<NodeOptions>,
    env: &Env,
    node: NodeId,
    boot: u64,
    state: &ClusterState,
    settings: Arc<CompiledSettings>,
) -> Result<(Shared, Vec<Corruption>), StartError> {
    let router = state
        .router()
        .ok_or_else(|| start_error("route traces")(&"no shards"))?;
    let (worker, outside, seed) = (Arc::clone(options), env.clone(), state.routing_key);
    let opened = env.block(move || {
        let (dir, disk, now) = (&worker.data_dir, &outside.disk, outside.now());
        let (credit_bytes, limit) = (worker.credit_bytes, disk.max_open_files());
        let (memory, files) = (MemoryBudget { credit_bytes }, FileBudget { limit });
        let journal = JournalOptions {
            slice_bytes: slice_bytes(worker.journal_max_bytes),
            frame_cache_bytes: memory.grown(Cache::Frames, worker.frame_cache_bytes),
            filter_bytes: worker.filter_bytes,
            redb_cache_bytes: worker.store_cache_bytes,
            hash_seed: seed,
            boot,
            ..JournalOptions::default()
        };
        let journal = Journal::open(Arc::clone(disk), &dir.join("journal"), journal, now);
        let (journal, damage) =
            journal.map_err(|reason| start_error("open the journal")(&reason))?;
        let usual = BlockOptions::default();
        let blocks = BlockOptions {
            cache_bytes: memory.grown(Cache::BlockPages, worker.store_cache_bytes),
            max_open_files: files.store_files(),
            filter_bytes: memory.block_filter_bytes(),
            summary_cache_bytes: memory.grown(Cache::Summaries, usual.summary_cache_bytes),
            column_cache_bytes: memory.grown(Cache::Columns, usual.column_cache_bytes),
            full_page_spans: u32::try_from(outside.page_sizes.page.spans).unwrap_or(u32::MAX),
            boot,
        };
        let blocks = BlockStore::open(Arc::clone(disk), &dir.join("blocks"), blocks);
        let blocks = blocks.map_err(|reason| start_error("open the blocks")(&reason))?;
        let index = IndexStore::open(Arc::clone(disk), &dir.join("index"), index_options(memory));
        let index = index.map_err(|reason| start_error("open the index")(&reason))?;
        let values =
            ValueIndex::open_within(Arc::clone(disk), &dir.join("values"), files.store_files());
        let values = values.map_err(|reason| start_error("open the value index")(&reason))?;
        let forget = |bucket| {
            let is_gone = |other| other == bucket;
            values.remove(&is_gone);
            index
                .remove(&is_gone)
                .map(drop)
                .map_err(std::io::Error::other)
        };
        for (bucket, block_id, sequence) in index.buckets() {
            let failed = start_error("compare the blocks with the index");
            let is_older = blocks.notice_older_copy(bucket, block_id, sequence);
            // The indexes would skip the next pages, which get the numbers of lost ones.
            if is_older.map_err(|reason| failed(&reason))? {
                forget(bucket).map_err(|reason| failed(&reason))?;
            }
        }
        // Before the replay, which takes a stored fragment for a sign that its spans need no page.
        blocks.remove_misfiled(&dir.join(HEALING_DRAFTS), &forget);
        Ok::<_, StartError>((journal, damage, blocks, index, values))
    });
    let (journal, damage, blocks, index, values) = opened.await?;
    let window = options
        .recovery_window_seconds
        .saturating_mul(UnixNanos::PER_SECOND);
    let storage = Storage::new(
        router,
        (options.bucket_nanos, window),
        journal,
        blocks,
        index,
        values,
    );
    let pool = CreditPool::new(options.credit_bytes);
    let shared = Shared::new(
        env.clone(),
        node,
        (storage, &options.data_dir),
        settings,
        pool,
    );
    Ok((shared, damage))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_small_journal_has_several_slices() {
        assert_eq!(slice_bytes(64 << 20), 8 << 20);
        assert_eq!(slice_bytes(10 << 30), 256 << 20);
    }
}
