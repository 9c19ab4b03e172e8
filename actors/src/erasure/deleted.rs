//! Removes the summaries of a deleted tenant. Pruning takes only its pages out of a block, so that the indexes stay valid.
//! The block is then written again as for an erasure, which also renews the indexes.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use spandrel_model::ids::{Bucket, TenantId};
use spandrel_model::settings::ClusterSetting;
use spandrel_model::tenancy::{DeletedTenant, ErasedTraces};
use spandrel_raft::ClusterState;
use spandrel_runtime::Stage;
use spandrel_storage::block::{BlockError, BlockInfo};
use tokio::sync::Mutex;

use super::Eraser;
use crate::limits::DELETED_SUMMARIES_MS;

/// For each deleted tenant, the first bucket that its deletion spares.
type Deletions = BTreeMap<TenantId, Bucket>;

fn deletions(state: &ClusterState) -> Deletions {
    let all = DeletedTenant::all::<TenantId>(state).into_iter();
    all.map(|(tenant, deleted)| (tenant, deleted.before))
        .collect()
}

impl Eraser {
    /// `turn` keeps it apart from an erasure, which replaces blocks too.
    pub(super) async fn keep_removing_summaries(&self, turn: &Mutex<()>) {
        let mut states = self.changes.member.settings.watch();
        // The id and the last page of each block that needs no further look for these deletions.
        let (mut known, mut finished) = (Deletions::new(), BTreeSet::new());
        let has_deletions = |state: &Arc<ClusterState>| !deletions(state).is_empty();
        while states.wait_for(has_deletions).await.is_ok() {
            tokio::time::sleep(Duration::from_millis(DELETED_SUMMARIES_MS)).await;
            let current = deletions(&self.state());
            if current != known {
                (known, finished) = (current, BTreeSet::new());
            }
            let store = Arc::clone(&self.shared.storage.blocks);
            let blocks = self.shared.env.block(move || store.buckets()).await;
            for block in blocks.unwrap_or_default() {
                let version = (block.block_id, block.last_page);
                let is_covered = known.values().any(|before| block.bucket < *before);
                if !(is_covered && block.sealed) || finished.contains(&version) {
                    continue;
                }
                let _turn = turn.lock().await;
                match self.remove_summaries(&block, &known).await {
                    Ok(is_finished) => finished.extend(is_finished.then_some(version)),
                    Err(error) => {
                        let bucket = block.bucket.0;
                        tracing::warn!(
                            bucket,
                            error,
                            "a block keeps the summaries of a deleted tenant until the node's next start"
                        );
                        finished.insert(version);
                    }
                }
            }
        }
    }

    /// Returns false while the block waits for pruning or for free space.
    async fn remove_summaries(&self, block: &BlockInfo, known: &Deletions) -> Result<bool, String> {
        let (store, bucket) = (Arc::clone(&self.shared.storage.blocks), block.bucket);
        let look =
            move || Ok::<_, BlockError>((store.tenants(bucket)?, store.tenant_bytes(bucket)?));
        let looked = self.shared.block(Stage::Seal, look).await;
        let (mut deleted_tenants, with_pages) = looked.map_err(|error| error.to_string())?;
        deleted_tenants.retain(|tenant| known.get(tenant).is_some_and(|before| bucket < *before));
        if deleted_tenants.is_empty() {
            return Ok(true);
        }
        if with_pages
            .keys()
            .any(|tenant| deleted_tenants.contains(tenant))
            || self.cold.check_draft_room(block.bytes).is_err()
        {
            return Ok(false);
        }
        let erased = Arc::new(ErasedTraces {
            deleted_tenants,
            ..ErasedTraces::default()
        });
        let rewritten = self.rewrite_block(block, &erased).await;
        let cleared = self.cold.clear_drafts().await;
        rewritten.and(cleared.map_err(|error| error.to_string()))?;
        self.renew_indexes().await.map(|()| true)
    }
}
