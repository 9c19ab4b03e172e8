//! Repairs blocks that are missing or cannot be opened. The node withdraws as their holder, so that the copier of some node
//! restores the copy. Until then its own answers say that they lack the block, and queries ask other holders.
//!
//! The last holder of some data stays one, and goes on reporting the loss until an operator accepts it.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use spandrel_cluster::withdrawal::Withdrawal;
use spandrel_model::ids::Bucket;
use spandrel_raft::{ProposeError, Settings};
use spandrel_runtime::{Shared, Stage};
use tokio::time::Instant;

use crate::error::TransferError;
use crate::limits::WITHDRAWN_GRACE_MS;

pub(super) struct LostBlocks {
    shared: Arc<Shared>,
    settings: Settings,
    known: BTreeMap<Bucket, LostBlock>,
}

struct LostBlock {
    /// The number of the loss in the block store.
    serial: u64,
    withdrawal: Withdrawal,
    /// The time of the last change of the holders.
    changed_at: Instant,
    /// No other member has some of its data.
    is_last_copy: bool,
}

impl LostBlocks {
    pub(super) fn new(shared: Arc<Shared>, settings: Settings) -> Self {
        Self {
            shared,
            settings,
            known: BTreeMap::new(),
        }
    }

    /// Takes the next steps. Returns false if a block was lost since the last call, or a withdrawal is unfinished: a
    /// copy to this node must then begin again.
    pub(super) async fn tick(&mut self) -> bool {
        let shared = Arc::clone(&self.shared);
        let lost = self
            .shared
            .block(Stage::Copy, move || shared.storage.lost_blocks())
            .await;
        metrics::gauge!("spandrel_blocks_lost").set(u32::try_from(lost.len()).unwrap_or(u32::MAX));
        self.known
            .retain(|bucket, known| lost.get(bucket) == Some(&known.serial));
        let is_calm = self.known.len() == lost.len();
        if let Err(error) = self.withdraw(lost).await {
            tracing::debug!(%error, "this node still counts as the holder of a lost block");
            return false;
        }
        let grace = Duration::from_millis(WITHDRAWN_GRACE_MS);
        let forgotten =
            self.forget(|_, one| !one.is_last_copy && one.changed_at.elapsed() >= grace);
        if let Err(error) = forgotten.await {
            tracing::error!(%error, "the remains of a lost block were not removed");
        }
        is_calm
    }

    /// Gives up the lost data of these buckets that no other member has, so that answers are complete without it.
    pub(super) async fn accept_loss(&mut self, buckets: &[Bucket]) -> Result<(), TransferError> {
        self.withdraw(self.shared.storage.blocks.lost()).await?;
        self.forget(|bucket, one| one.is_last_copy && buckets.contains(&bucket))
            .await
    }

    async fn withdraw(&mut self, lost: BTreeMap<Bucket, u64>) -> Result<(), ProposeError> {
        for (bucket, serial) in lost {
            let block = match self.known.entry(bucket) {
                Entry::Occupied(known) => known.into_mut(),
                Entry::Vacant(new) => {
                    let state = self.settings.linearizable().await?;
                    new.insert(LostBlock {
                        serial,
                        withdrawal: Withdrawal::new(&state, self.shared.node, bucket),
                        changed_at: Instant::now(),
                        is_last_copy: false,
                    })
                }
            };
            while let Some(command) = block.withdrawal.next_command(&self.settings.state()) {
                let proposed = self.settings.propose(command).await;
                block.changed_at = Instant::now();
                proposed?;
            }
            let is_last_copy = !block.withdrawal.is_complete(&self.settings.state());
            if is_last_copy && !block.is_last_copy {
                tracing::error!(
                    bucket = bucket.0,
                    "no other node has all traces of a lost block: stop this node and put the file back unless a new one has its name, or give them up by `spandrel node repair --i-accept-loss`"
                );
            }
            block.is_last_copy = is_last_copy;
        }
        Ok(())
    }

    /// Removes some lost blocks from the store.
    async fn forget(
        &mut self,
        is_over: impl Fn(Bucket, &LostBlock) -> bool,
    ) -> Result<(), TransferError> {
        let over = self
            .known
            .iter()
            .filter(|(bucket, one)| is_over(**bucket, one));
        let over = BTreeMap::from_iter(over.map(|(bucket, one)| (*bucket, one.serial)));
        if !over.is_empty() {
            let shared = Arc::clone(&self.shared);
            let remove = move || {
                let (_writer, blocks) = (shared.storage.lock_blocks(), &shared.storage.blocks);
                let mut lost = blocks.lost();
                lost.retain(|bucket, serial| over.get(bucket) == Some(serial));
                blocks.remove(&|bucket, version| version.is_none() && lost.contains_key(&bucket))
            };
            for block in self.shared.block(Stage::Copy, remove).await? {
                tracing::warn!(
                    bucket = block.bucket.0,
                    "answers stop reporting a lost block"
                );
                self.known.remove(&block.bucket);
            }
        }
        let last_copies = self.known.values().filter(|one| one.is_last_copy).count();
        self.shared
            .copy_progress
            .lost_for_good
            .store(last_copies as u64, Ordering::Relaxed);
        Ok(())
    }
}
