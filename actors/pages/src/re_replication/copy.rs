//! One copy from one holder: of a bucket, and then of its [`OtherHour`] if it has one. It fetches the next part while it stores
//! the one before.

use std::collections::BTreeSet;
use std::time::Duration;

use bytes::Bytes;
use spandrel_cluster::copies::{CopyJob, OtherHour};
use spandrel_model::credit::Credit;
use spandrel_model::ids::{Bucket, NodeId, ShardId};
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
    other_hour: Option<OtherHour>,
    /// The bucket of the job is stored, and the other hour is being fetched.
    is_at_other_hour: bool,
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
    share: f64,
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
    pub(super) fn new(job: CopyJob, other_hour: Option<OtherHour>) -> Self {
        let (bucket, from, records) = (job.bucket.0, job.from.0, job.keys.len());
        tracing::debug!(bucket, from, records, "copying stored data to this node");
        let other_records = other_hour.as_ref().map_or(0, |it| it.lacking.keys.len());
        Self {
            job,
            other_hour,
            is_at_other_hour: false,
            weight: (records + other_records) as u64,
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
            weight,
            ..Self::new(job, None)
        }
    }

    /// The buckets that it writes to.
    pub(super) fn buckets(&self) -> impl Iterator<Item = Bucket> {
        let other = self.other_hour.as_ref().map(|it| it.fetched.bucket);
        other.into_iter().chain([self.job.bucket])
    }

    /// The share of its work that is done, 0 to 1.
    pub(super) fn share(&self) -> f64 {
        match self.other_hour {
            Some(_) => f64::midpoint(self.share, self.is_at_other_hour.into()),
            None => self.share,
        }
    }

    /// Whether it has waited for the other hour in vain, for example because that is damaged on the holder.
    pub(super) fn is_stuck_at_other_hour(&self) -> bool {
        self.is_at_other_hour && self.has_stalled()
    }

    /// The job that it is fetching.
    fn current(&self) -> &CopyJob {
        let other = self.other_hour.as_ref().filter(|_| self.is_at_other_hour);
        other.map_or(&self.job, |other| &other.fetched)
    }

    pub(super) async fn step(&mut self, node: &CopierArguments) -> Result<Step, TransferError> {
        if self.not_before > Instant::now() {
            return Ok(Step::Going(0));
        }
        let bytes = self.fetch_and_store(node).await?;
        if !self.fetcher.is_finished() || self.fetched.is_some() {
            return Ok(Step::Going(bytes));
        }
        match &self.other_hour {
            Some(_) if !self.is_at_other_hour => {
                (self.is_at_other_hour, self.share) = (true, 0.0);
                self.fetcher = PartFetcher::default();
                return Ok(Step::Going(bytes));
            }
            Some(other) => record_as_holder(node, &other.lacking).await?,
            None => {}
        }
        record_as_holder(node, &self.job).await?;
        Ok(Step::Done(bytes))
    }

    /// Returns the number of bytes that it has stored.
    async fn fetch_and_store(&mut self, node: &CopierArguments) -> Result<usize, TransferError> {
        let (shared, state) = (&node.shared, node.settings.state());
        let bucket = self.current().bucket;
        if bucket < shared.expired_before(&state) {
            return Err(TransferError::Expired);
        }
        // Search keeps summaries in memory until they are indexed.
        let waiting = shared.storage.recent.waiting();
        if waiting.iter().map(|(_, count)| count).sum::<usize>() > COPY_MAX_UNINDEXED {
            self.wait(COPY_INDEX_WAIT_MS, TransferError::IndexLags)?;
            return Ok(0);
        }
        let earlier = self.fetched.take();
        let shards = if self.is_whole_block {
            (0..state.shards).map(ShardId).collect()
        } else {
            self.current().keys.iter().map(|key| key.shard).collect()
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
            Err(error @ TransferError::NoMemory) => self.wait(COPY_RETRY_MS, error)?,
            // To begin a large block again after each hiccup of its holder might never end.
            Err(error @ (TransferError::Refused(_) | TransferError::Link(_)))
                if !state.is_down(self.job.from) =>
            {
                match self.other_hour.as_mut().filter(|_| self.is_at_other_hour) {
                    _ if self.fetcher.can_resume() => {}
                    None => return Err(error),
                    // It would not notice a replaced block, so the node does not become a holder of this hour.
                    Some(other) if self.fetcher.has_begun() => other.lacking.keys.clear(),
                    Some(_) => {}
                }
                self.wait(COPY_RESUME_MS, error)?;
            }
            Err(error) => return Err(error),
        }
        Ok(bytes)
    }

    fn has_stalled(&self) -> bool {
        self.advanced_at.elapsed() > Duration::from_millis(COPY_PATIENCE_MS)
    }

    /// Pauses the copy, or gives it up for this reason if it has not advanced for long.
    fn wait(&mut self, millis: u64, reason: TransferError) -> Result<(), TransferError> {
        if self.has_stalled() {
            return Err(reason);
        }
        self.not_before = Instant::now() + Duration::from_millis(millis);
        Ok(())
    }

    async fn fetch(
        &mut self,
        node: &CopierArguments,
        state: &ClusterState,
    ) -> Result<(), TransferError> {
        if self.fetcher.is_finished() {
            return Ok(());
        }
        let keys = self.current().keys.iter().map(|key| CopyKey {
            shard: key.shard.0.into(),
            term: key.term.0,
        });
        let request = CopyRequest {
            applied: state.applied_index,
            bucket: self.current().bucket.0.into(),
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
