//! The part of the fuller node in a move: it offers hours, withdraws as their holder, and removes their blocks.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use spandrel_cluster::moves::{DiskFill, Move, MoveStep};
use spandrel_cluster::withdrawal::held_by;
use spandrel_model::ids::{Bucket, NodeId};
use spandrel_raft::{ClusterState, Command};
use spandrel_runtime::wire::{MoveAnswer, MoveOffer, MoveRelease, MoveRequest};
use spandrel_runtime::{Shared, Stage};
use spandrel_storage::block::{BlockInfo, BlockVersion};
use tokio::time::Instant;
use xxhash_rust::xxh3::xxh3_64_with_seed;

use super::{counted, own_disk};
use crate::anti_entropy::PeerError;
use crate::limits::RELEASED_GRACE_MS;
use crate::meters;
use crate::re_replication::CopierArguments;

pub(crate) struct Giver {
    node: CopierArguments,
    /// The blocks for which this node has withdrawn, each as it was counted, and the time at which it may go. After a
    /// restart they are offered again.
    released: Mutex<BTreeMap<Bucket, (BlockVersion, Instant)>>,
}

fn failed(reason: impl ToString) -> PeerError {
    PeerError::Failed(reason.to_string())
}

impl Giver {
    pub(crate) fn new(node: CopierArguments) -> Self {
        Self {
            node,
            released: Mutex::default(),
        }
    }

    pub(crate) async fn answer(
        &self,
        taker: NodeId,
        request: MoveRequest,
    ) -> Result<MoveAnswer, PeerError> {
        if let Some(release) = &request.release {
            self.release(taker, release).await?;
            return Ok(MoveAnswer::default());
        }
        let (shared, state) = (Arc::clone(&self.node.shared), self.node.settings.state());
        let released = BTreeSet::from_iter(self.released.lock().keys().copied());
        let answer = move || {
            let mut blocks = shared.storage.blocks.buckets().map_err(failed)?;
            let going = blocks.extract_if(.., |block| released.contains(&block.bucket));
            let disk = own_disk(&shared).without(going.map(|block| block.bytes).sum());
            blocks.retain(|block| !request.declined.contains(&block.bucket.0));
            let theirs = DiskFill {
                used: request.used,
                usable: request.usable,
            };
            Ok(MoveAnswer {
                used: disk.used,
                usable: disk.usable,
                offer: offer(&shared, &state, (disk, blocks), (taker, theirs)),
            })
        };
        self.node.shared.block(Stage::Copy, answer).await
    }

    /// Withdraws as a holder of a block, if the taker has counted the same spans.
    async fn release(&self, taker: NodeId, request: &MoveRelease) -> Result<(), PeerError> {
        let (shared, bucket) = (&self.node.shared, Bucket(request.bucket));
        let (version, own) = counted(&self.node, bucket)?;
        let theirs = request.tallies.iter();
        let theirs = BTreeSet::from_iter(theirs.map(|one| (one.shard, one.spans, one.hashes)));
        let mut tallies = own.iter();
        if !tallies.all(|(shard, it)| theirs.contains(&(shard.0.into(), it.spans, it.hashes))) {
            return Err(failed("the blocks differ"));
        }
        let state = self.node.settings.linearizable().await.map_err(failed)?;
        let planned = Move {
            bucket,
            giver: shared.node,
            taker,
        };
        let step = planned.next_step(&state);
        let (Some(MoveStep::Release(changes)), true) = (step, may_move(shared, &state, bucket))
        else {
            return Err(failed("this node is still needed as a holder"));
        };
        if !changes.is_empty() {
            let proposed = self.node.settings.propose(Command::SetHolders { changes });
            proposed.await.map_err(failed)?;
        }
        let at = Instant::now() + Duration::from_millis(RELEASED_GRACE_MS);
        self.released.lock().insert(bucket, (version, at));
        Ok(())
    }

    /// Removes the released blocks whose time has come. One stays if it has changed, or if the cluster needs it again.
    pub(crate) async fn remove_released(&self) {
        let is_due = |(_, at): &(BlockVersion, Instant)| *at <= Instant::now();
        if !self.released.lock().values().any(is_due) {
            return;
        }
        let Ok(state) = self.node.settings.linearizable().await else {
            return;
        };
        let mut due = BTreeMap::from_iter(self.released.lock().extract_if(.., |_, it| is_due(it)));
        let shared = Arc::clone(&self.node.shared);
        due.retain(|bucket, _| {
            held_by(&state, shared.node, *bucket).next().is_none()
                && !shared.copy_progress.is_being_copied(*bucket)
                && is_held_by_others(&state, *bucket)
        });
        let remove = move || {
            let is_gone = |bucket, version: Option<_>| {
                due.get(&bucket)
                    .is_some_and(|(counted, _)| version == Some(*counted))
            };
            shared.storage.remove_blocks(&is_gone)
        };
        match self.node.shared.block(Stage::Copy, remove).await {
            Ok(removed) => removed.iter().for_each(|block| {
                let (bucket, bytes) = (block.bucket.0, block.bytes);
                tracing::info!(bucket, bytes, "moved to a node with an emptier disk");
                meters::block_given();
            }),
            Err(error) => tracing::error!(%error, "a block that has moved was not removed"),
        }
    }
}

/// Whether all records of a bucket still have their running holders. Otherwise a block that was released is worth keeping.
fn is_held_by_others(state: &ClusterState, bucket: Bucket) -> bool {
    let mut records = state
        .holders
        .get(&bucket)
        .into_iter()
        .flat_map(|it| it.values());
    records.all(|holders| {
        let running = holders.iter().filter(|node| !state.is_down(**node));
        running.count() >= usize::from(state.replication)
    })
}

/// Whether an hour gets no more traces, and will stay in blocks for a while.
fn may_move(shared: &Shared, state: &ClusterState, bucket: Bucket) -> bool {
    let window = Bucket::containing(shared.window_start(), shared.storage.bucket_nanos);
    let next = Bucket(bucket.0.saturating_add(1));
    next < window
        && bucket > shared.expired_before(state)
        && bucket >= shared.cold.settings(state).moved_before()
        && !shared.storage.journal.has_lost_records(bucket)
        && !shared.storage.blocks.unopenable().contains(&bucket)
}

/// The block that should move to the taker next.
fn offer(
    shared: &Shared,
    state: &ClusterState,
    (disk, mut blocks): (DiskFill, Vec<BlockInfo>),
    (taker, theirs): (NodeId, DiskFill),
) -> Option<MoveOffer> {
    if !disk.should_release_to(theirs) || !state.is_staying(shared.node) {
        return None;
    }
    blocks.retain(|block| block.sealed && may_move(shared, state, block.bucket));
    // The taker gets hours of all ages. With only the newest, nothing would expire there while its new shards fill it.
    blocks.sort_by_key(|block| xxh3_64_with_seed(&block.bucket.0.to_le_bytes(), shared.node.0));
    let offers = blocks.iter().filter_map(|block| {
        let planned = Move {
            bucket: block.bucket,
            giver: shared.node,
            taker,
        };
        let is_copied = matches!(planned.next_step(state)?, MoveStep::Release(_));
        (is_copied || disk.should_give(theirs, block.bytes)).then_some(MoveOffer {
            bucket: block.bucket.0,
            bytes: block.bytes,
            is_copied,
            movable_bytes: 0,
        })
    });
    let offers = Vec::from_iter(offers);
    let uncopied = offers.iter().filter(|offer| !offer.is_copied);
    Some(MoveOffer {
        movable_bytes: uncopied.map(|offer| offer.bytes).sum(),
        ..*offers.iter().min_by_key(|offer| !offer.is_copied)?
    })
}
