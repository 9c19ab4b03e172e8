//! Counts the spans of this node's blocks step by step, and so finds their damaged pages.

use std::sync::Arc;

use spandrel_model::ids::Bucket;
use spandrel_runtime::Stage;
use spandrel_storage::block::{BlockVersion, Inventory, PagePlace};

use super::ComparerState;
use crate::limits::{COMPARE_RETRY_MS, MAX_INVENTORY_SLICES};
use crate::meters;

pub(super) struct Counting {
    bucket: Bucket,
    version: BlockVersion,
    after: PagePlace,
    inventory: Inventory,
}

impl ComparerState {
    /// Makes all blocks due, also those without another holder: only a count finds their damage.
    pub(super) fn begin_urgently(&mut self) {
        self.compared.clear();
        self.is_urgent = true;
        let shared = &self.arguments.shared;
        let blocks = shared.storage.blocks.buckets().unwrap_or_default();
        let readable = blocks.iter().filter(|block| block.unopenable.is_none());
        self.uncounted = readable.map(|block| block.bucket).collect();
        for (bucket, _) in self.comparable() {
            self.uncounted.remove(&bucket);
        }
        // A cached count may be older than the damage.
        for bucket in shared.copy_progress.damaged.lock().keys() {
            self.arguments.inventories.request(*bucket);
        }
    }

    /// Begins to count one of the blocks that cannot be compared. Returns false if none is left.
    pub(super) fn count_next(&mut self) -> bool {
        let next = self.uncounted.pop_last();
        next.map(|bucket| self.start_counting(bucket)).is_some()
    }

    pub(super) fn start_counting(&mut self, bucket: Bucket) {
        match self.arguments.shared.storage.blocks.block(bucket) {
            Ok(Some(block)) => {
                self.counting = Some(Counting {
                    bucket,
                    version: block.version(),
                    after: PagePlace::default(),
                    inventory: Inventory::default(),
                });
            }
            // There is no readable block, so the node has no spans of the bucket.
            Ok(None) => self.set_inventory(bucket, &Ok(Arc::default())),
            Err(error) => self.set_inventory(bucket, &Err(error.to_string())),
        }
    }

    /// Gives the result of counting a bucket to its comparison.
    fn set_inventory(&mut self, bucket: Bucket, inventory: &Result<Arc<Inventory>, String>) {
        let comparing = self.comparing.as_mut();
        let Some(comparing) = comparing.filter(|comparing| comparing.bucket == bucket) else {
            return;
        };
        match inventory {
            Ok(own) => comparing.own = Some(Arc::clone(own)),
            Err(_) => self.finish(bucket, COMPARE_RETRY_MS, false),
        }
    }

    pub(super) async fn count_step(&mut self) {
        let Some(mut counting) = self.counting.take() else {
            return;
        };
        let (shared, bucket) = (Arc::clone(&self.arguments.shared), counting.bucket);
        let step = move || {
            let Counting {
                after, inventory, ..
            } = &mut counting;
            let next = shared.storage.blocks.count_spans(bucket, *after, inventory);
            let block = shared.storage.blocks.block(bucket);
            (counting, next, block)
        };
        let shared = &self.arguments.shared;
        let (mut counting, next, block) = if self.is_urgent {
            shared.block(Stage::Copy, step).await
        } else {
            shared.in_background(Stage::Copy, step).await
        };
        let is_same = matches!(block, Ok(Some(block)) if block.version() == counting.version);
        let is_large = counting.inventory.tallies.len() > MAX_INVENTORY_SLICES;
        let (progress, block_id) = (&shared.copy_progress, counting.version.block_id);
        let damaged_pages = counting.inventory.damaged.len();
        if is_same && damaged_pages > 0 {
            let problem = format_args!("at least {damaged_pages} cannot be read");
            progress.note_damage(bucket, block_id, &problem);
        }
        let inventory = match next {
            Err(error) => {
                tracing::error!(bucket = bucket.0, %error, "counting the spans of a block failed");
                if error.is_damage() {
                    progress.note_damage(bucket, block_id, &error);
                }
                Some(Err(format!(
                    "bucket {} cannot be counted: {error}",
                    bucket.0
                )))
            }
            _ if is_large => {
                tracing::warn!(
                    bucket = bucket.0,
                    "bucket has too many tenants and shards, not compared"
                );
                Some(Err(format!(
                    "bucket {} has too many tenants and shards",
                    bucket.0
                )))
            }
            // The block was written to meanwhile, so the counts match no version of it.
            Ok(_) if !is_same => None,
            Ok(Some(next)) => {
                counting.after = next;
                self.counting = Some(counting);
                return;
            }
            Ok(None) => {
                meters::spans_counted(counting.inventory.spans_read);
                if damaged_pages == 0 {
                    progress.damaged.lock().remove(&bucket);
                }
                Some(Ok(Arc::new(counting.inventory)))
            }
        };
        if let Some(inventory) = inventory {
            self.set_inventory(bucket, &inventory);
            let inventories = &self.arguments.inventories;
            inventories.insert(bucket, counting.version, inventory);
        }
    }
}
