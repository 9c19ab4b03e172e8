//! One copy of a bucket from one holder. It fetches the next part while it stores the one before.

use std::collections::BTreeSet;
use std::time::Duration;

use bytes::Bytes;
use spandrel_cluster::copies::CopyJob;
use spandrel_model::credit::Credit;
use spandrel_model::ids::{NodeId, ShardId};
use spandrel_raft::state::HolderChange;
use spandrel_raft::{ClusterState, Command, Conflict, ProposeError};
use spandrel_runtime::wire::{CopyKey, CopyRequest};
use tokio::time::Instant;

use super::copier::CopierArguments;
use super::fetch::{PartFetcher, store_part};
use crate::error::TransferError;
use crate::limits::{
    COPY_INDEX_WAIT_MS, COPY_MAX_UNINDEXED, COPY_PATIENCE_MS, COPY_RESUME_MS, COPY_RETRY_MS,
};
use crate::meters::spans_copied;

/// Number of attempts to record the node as a holder while other nodes change the same entries.
const MAX_HOLDER_CONFLICTS: usize = 8;

pub(super) struct ActiveCopy {
    pub(super) job: CopyJob,
    /// Its share of the whole repair or move, in the unit of that work.
    pub(super) weight: u64,
    /// It waits until then.
    pub(super) not_before: Instant,
    /// It also gets the shards that the job does not name.
    is_whole_block: bool,
    fetcher: PartFetcher,
    /// A part that is yet to be stored.
    fetched: Option<(Bytes, Credit)>,
    /// The share of the holder's block that it has stored, 0 to 1.
    pub(super) share: f64,
    /// When it last stored or fetched a part.
    advanced_at: Instant,
}

/// Result of a step.
pub(super) enum Step {
    /// It has stored so many bytes, and goes on.
    Going(usize),
    /// It has stored its last bytes, and the node is a holder.
    Done(usize),
}

impl ActiveCopy {
    pub(super) fn new(job: CopyJob, weight: u64) -> Self {
        let (bucket, from, records) = (job.bucket.0, job.from.0, job.keys.len());
        tracing::debug!(bucket, from, records, "copying stored data to this node");
        Self {
            job,
            weight,
            not_before: Instant::now(),
            is_whole_block: false,
            fetcher: PartFetcher::default(),
            fetched: None,
            share: 0.0,
            advanced_at: Instant::now(),
        }
    }

    /// A copy that can take the place of the holder's block.
    pub(super) fn of_whole_block(job: CopyJob, weight: u64) -> Self {
        Self {
            is_whole_block: true,
            ..Self::new(job, weight)
        }
    }

    pub(super) async fn step(&mut self, node: &CopierArguments) -> Result<Step, TransferError> {
        let (shared, state) = (&node.shared, node.settings.state());
        if self.not_before > Instant::now() {
            return Ok(Step::Going(0));
        }
        if self.job.bucket < shared.expired_before(&state) {
            return Err(TransferError::Expired);
        }
        // Search keeps summaries in memory until they are indexed.
        let waiting = shared.storage.recent.waiting();
        if waiting.iter().map(|(_, count)| count).sum::<usize>() > COPY_MAX_UNINDEXED {
            return self.wait(COPY_INDEX_WAIT_MS, TransferError::IndexLags);
        }
        let (bucket, earlier) = (self.job.bucket, self.fetched.take());
        let shards = if self.is_whole_block {
            (0..state.shards).map(ShardId).collect()
        } else {
            self.job.keys.iter().map(|key| key.shard).collect()
        };
        let store = async {
            let Some((part, _credit)) = earlier else {
                return Ok(0);
            };
            let bytes = part.len();
            let stored = store_part(shared, bucket, shards, part, BTreeSet::new());
            stored.await.map(spans_copied).map(|()| bytes)
        };
        let share = self.fetcher.share();
        let (stored, fetched) = futures_util::future::join(store, self.fetch(node, &state)).await;
        let bytes = stored?;
        self.share = share;
        match fetched {
            Ok(()) => self.advanced_at = Instant::now(),
            Err(error @ TransferError::NoMemory) => {
                self.wait(COPY_RETRY_MS, error)?;
            }
            // To begin a large block again after each hiccup of its holder might never end.
            Err(error @ (TransferError::Refused(_) | TransferError::Link(_)))
                if self.fetcher.can_resume() && !state.is_down(self.job.from) =>
            {
                self.wait(COPY_RESUME_MS, error)?;
            }
            Err(error) => return Err(error),
        }
        if self.fetcher.is_finished() && self.fetched.is_none() {
            record_as_holder(node, &self.job).await?;
            return Ok(Step::Done(bytes));
        }
        Ok(Step::Going(bytes))
    }

    /// Pauses the copy, or gives it up for this reason if it has not advanced for long.
    fn wait(&mut self, millis: u64, reason: TransferError) -> Result<Step, TransferError> {
        if self.advanced_at.elapsed() > Duration::from_millis(COPY_PATIENCE_MS) {
            return Err(reason);
        }
        self.not_before = Instant::now() + Duration::from_millis(millis);
        Ok(Step::Going(0))
    }

    async fn fetch(
        &mut self,
        node: &CopierArguments,
        state: &ClusterState,
    ) -> Result<(), TransferError> {
        if self.fetcher.is_finished() {
            return Ok(());
        }
        let keys = self.job.keys.iter().map(|key| CopyKey {
            shard: key.shard.0.into(),
            term: key.term.0,
        });
        let request = CopyRequest {
            applied: state.applied_index,
            bucket: self.job.bucket.0.into(),
            keys: keys.collect(),
            wants_all_shards: self.is_whole_block,
            ..CopyRequest::default()
        };
        let (link, pool) = (node.link.as_ref(), &node.shared.pool);
        self.fetched = self
            .fetcher
            .next((link, self.job.from), request, pool)
            .await?;
        Ok(())
    }
}

/// Records this node as a holder of the copied data. Other nodes may do the same at the same moment.
async fn record_as_holder(node: &CopierArguments, job: &CopyJob) -> Result<(), TransferError> {
    for _ in 0..MAX_HOLDER_CONFLICTS {
        let changes = holder_changes(&node.settings.state(), job, node.shared.node);
        if changes.is_empty() {
            return Ok(());
        }
        let (bucket, from, records) = (job.bucket.0, job.from.0, changes.len());
        match node.settings.propose(Command::SetHolders { changes }).await {
            Ok(_) => {
                tracing::info!(bucket, from, records, "stored data copied to this node");
                return Ok(());
            }
            Err(ProposeError::Conflict(Conflict::HoldersChanged { .. })) => {}
            Err(error) => return Err(error.into()),
        }
    }
    Err(TransferError::HoldersChanged)
}

/// The changes that add node `me` to the holders of the copied data, and remove nodes that have left the cluster.
fn holder_changes(state: &ClusterState, job: &CopyJob, me: NodeId) -> Vec<HolderChange> {
    let records = state.holders.get(&job.bucket);
    let changes = job.keys.iter().filter_map(|key| {
        let expected = records.and_then(|records| records.get(key))?.clone();
        let members = expected.iter().copied();
        let members = members.filter(|node| state.nodes.contains_key(node));
        let holders: BTreeSet<NodeId> = members.chain([me]).collect();
        (!expected.contains(&me)).then(|| HolderChange {
            bucket: job.bucket,
            key: *key,
            expected,
            holders: holders.into_iter().collect(),
        })
    });
    changes.collect()
}
