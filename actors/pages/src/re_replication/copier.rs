//! The copier: one actor per node that fetches the stored data which this node should hold, piece by piece, and then
//! records the node as a holder.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use ractor::{Actor, ActorProcessingErr, ActorRef};
use spandrel_cluster::copies::{CopyJob, CopyPlanner, down};
use spandrel_link::Link;
use spandrel_model::ids::{Bucket, NodeId};
use spandrel_model::settings::VERSION_0_3;
use spandrel_raft::state::HolderChange;
use spandrel_raft::{ClusterState, Command, Conflict, ProposeError, Settings};
use spandrel_runtime::Shared;
use spandrel_runtime::wire::{CopyKey, CopyRequest};
use tokio::sync::oneshot;
use tokio::time::Instant;

use super::fetch::{FetchStep, PartFetcher, store_part};
use super::lost_blocks::LostBlocks;
use crate::error::TransferError;
use crate::limits::{
    COPY_BYTES_PER_SECOND, COPY_MAX_UNINDEXED, COPY_RETRIES, COPY_RETRY_MS, COPY_TICK_MS,
    LOST_AFTER_MS,
};

/// Number of attempts to record the node as a holder while other nodes change the same entries.
const MAX_HOLDER_CONFLICTS: usize = 8;

pub(crate) enum CopierMessage {
    /// Continue the copy, or search for the next one.
    Tick,
    /// Query holders again that have refused, on request of a user.
    Retry,
    /// Give up the lost blocks of these buckets, on request of a user.
    AcceptLoss(Vec<Bucket>, oneshot::Sender<Result<(), TransferError>>),
}

impl ractor::Message for CopierMessage {}

pub(crate) struct Copier;

pub(crate) struct CopierArguments {
    pub(crate) shared: Arc<Shared>,
    pub(crate) settings: Settings,
    pub(crate) link: Arc<dyn Link>,
}

/// Invariant: at most one piece is being fetched, within one message, so that nothing continues after the node has
/// stopped.
pub(crate) struct CopierState {
    arguments: CopierArguments,
    down_since: BTreeMap<NodeId, Instant>,
    /// Holders that have refused a bucket, and the time until which they are not queried for it.
    refused_until: BTreeMap<(Bucket, NodeId), Instant>,
    active: Option<ActiveCopy>,
    lost_blocks: LostBlocks,
}

struct ActiveCopy {
    job: CopyJob,
    fetcher: PartFetcher,
    retries: u32,
}

/// Result of a step.
enum Step {
    /// Received this number of bytes, and there are more.
    Copied(usize),
    /// The copy is complete.
    Done,
    /// Memory is short, or the index lags behind.
    Wait,
}

impl Actor for Copier {
    type Msg = CopierMessage;
    type State = CopierState;
    type Arguments = CopierArguments;

    async fn pre_start(
        &self,
        myself: ActorRef<CopierMessage>,
        arguments: CopierArguments,
    ) -> Result<CopierState, ActorProcessingErr> {
        let pause = Duration::from_millis(COPY_TICK_MS);
        myself.send_after(pause, || CopierMessage::Tick);
        Ok(CopierState {
            lost_blocks: LostBlocks::new(Arc::clone(&arguments.shared), arguments.settings.clone()),
            arguments,
            down_since: BTreeMap::new(),
            refused_until: BTreeMap::new(),
            active: None,
        })
    }

    async fn handle(
        &self,
        myself: ActorRef<CopierMessage>,
        message: CopierMessage,
        state: &mut CopierState,
    ) -> Result<(), ActorProcessingErr> {
        match message {
            CopierMessage::Retry => state.refused_until.clear(),
            CopierMessage::AcceptLoss(buckets, reply) => {
                drop(reply.send(state.lost_blocks.accept_loss(&buckets).await))
            }
            CopierMessage::Tick => {
                let pause = state.tick().await;
                myself.send_after(pause, || CopierMessage::Tick);
            }
        }
        Ok(())
    }
}

impl CopierState {
    /// Runs a step and returns the pause before the next one.
    async fn tick(&mut self) -> Duration {
        let pause = Duration::from_millis(COPY_TICK_MS);
        if !self.lost_blocks.tick().await {
            self.active = None;
            self.publish_bucket(None);
            return pause;
        }
        let state = self.arguments.settings.state();
        self.update_down_nodes(&state);
        if self.active.is_none() {
            self.active = self.next_job(&state);
        }
        let Some(mut active) = self.active.take() else {
            self.publish_bucket(None);
            return pause;
        };
        self.publish_bucket(Some(active.job.bucket));
        let began = Instant::now();
        match self.step(&state, &mut active).await {
            Ok(Step::Copied(bytes)) => {
                self.active = Some(active);
                let millis = bytes as u64 * 1_000 / COPY_BYTES_PER_SECOND;
                // The holder needs CPU time to export the data, so a copy runs at most half of the time.
                Duration::from_millis(millis).max(began.elapsed())
            }
            Ok(Step::Wait) if active.retries < COPY_RETRIES => {
                active.retries += 1;
                self.active = Some(active);
                Duration::from_millis(COPY_RETRY_MS)
            }
            Ok(Step::Done) => Duration::ZERO,
            failed => {
                let reason = match failed {
                    Err(error) => error.to_string(),
                    Ok(_) => "not enough memory, or the index lags behind".to_owned(),
                };
                let (bucket, from) = (active.job.bucket, active.job.from);
                tracing::debug!(
                    bucket = bucket.0,
                    from = from.0,
                    reason,
                    "copying stored data failed, will be tried again"
                );
                let until = Instant::now() + Duration::from_millis(COPY_RETRY_MS);
                self.refused_until.insert((bucket, from), until);
                Duration::ZERO
            }
        }
    }

    /// Publishes the bucket that is being copied, so that it is not sealed meanwhile.
    fn publish_bucket(&self, bucket: Option<Bucket>) {
        let mark = bucket.map_or(u64::MAX, |bucket| bucket.0.into());
        self.arguments
            .shared
            .copy_progress
            .bucket_being_copied
            .store(mark, Ordering::Relaxed);
    }

    fn update_down_nodes(&mut self, state: &ClusterState) {
        let now = Instant::now();
        self.refused_until.retain(|_, until| *until > now);
        let down = down(state);
        self.down_since.retain(|node, _| down.contains(node));
        for node in down {
            self.down_since.entry(node).or_insert(now);
        }
    }

    fn oldest(&self, state: &ClusterState) -> Bucket {
        self.arguments.shared.expired_before(state)
    }

    fn next_job(&self, state: &ClusterState) -> Option<ActiveCopy> {
        let lost_after = Duration::from_millis(LOST_AFTER_MS);
        let lost = self.down_since.iter();
        let lost = lost.filter(|(_, since)| since.elapsed() >= lost_after);
        let lost: BTreeSet<NodeId> = lost.map(|(node, _)| *node).collect();
        let planner = CopyPlanner {
            state,
            lost: &lost,
            // The oldest bucket is about to expire.
            oldest: Bucket(self.oldest(state).0.saturating_add(1)),
        };
        let has_refused = |bucket, node| self.refused_until.contains_key(&(bucket, node));
        let is_older = |node| self.arguments.link.is_older(node, VERSION_0_3);
        let me = self.arguments.shared.node;
        let job = planner.next_job(me, &has_refused);
        let job = job.or_else(|| planner.next_cell_job(me, &has_refused, &is_older))?;
        let (bucket, from, records) = (job.bucket.0, job.from.0, job.keys.len());
        tracing::debug!(bucket, from, records, "copying stored data to this node");
        Some(ActiveCopy {
            job,
            fetcher: PartFetcher::default(),
            retries: 0,
        })
    }

    async fn step(
        &self,
        state: &ClusterState,
        active: &mut ActiveCopy,
    ) -> Result<Step, TransferError> {
        let shared = &self.arguments.shared;
        if active.job.bucket < self.oldest(state) {
            return Err(TransferError::Expired);
        }
        // Spans from clients have priority, and search keeps summaries in memory until they are indexed.
        let waiting = shared.storage.recent.waiting();
        let unindexed: usize = waiting.iter().map(|(_, count)| count).sum();
        if shared.pressure.level() >= 2 || unindexed > COPY_MAX_UNINDEXED {
            return Ok(Step::Wait);
        }
        let job = &active.job;
        let keys = job.keys.iter().map(|key| CopyKey {
            shard: key.shard.0.into(),
            term: key.term.0,
        });
        let request = CopyRequest {
            applied: state.applied_index,
            bucket: job.bucket.0.into(),
            keys: keys.collect(),
            ..CopyRequest::default()
        };
        let link = self.arguments.link.as_ref();
        let before = active.fetcher.after;
        let (part, is_last) = match active.fetcher.next(link, job.from, request).await? {
            FetchStep::Piece(bytes) => return Ok(Step::Copied(bytes)),
            FetchStep::Part(part, is_last) => (part, is_last),
        };
        let bytes = part.len();
        if !part.is_empty() {
            let Some(_credit) = shared.pool.try_take(part.len() as u64) else {
                active.fetcher.after = before;
                return Ok(Step::Wait);
            };
            let shards = job.keys.iter().map(|key| key.shard).collect();
            store_part(shared, job.bucket, shards, part, BTreeSet::new()).await?;
        }
        if is_last {
            self.record_as_holder(&active.job).await?;
            return Ok(Step::Done);
        }
        Ok(Step::Copied(bytes))
    }

    /// Records this node as a holder of the copied data. Other nodes may do the same at the same moment.
    async fn record_as_holder(&self, job: &CopyJob) -> Result<(), TransferError> {
        for _ in 0..MAX_HOLDER_CONFLICTS {
            let state = self.arguments.settings.state();
            let changes = holder_changes(&state, job, self.arguments.shared.node);
            if changes.is_empty() {
                return Ok(());
            }
            let (bucket, from, records) = (job.bucket.0, job.from.0, changes.len());
            let command = Command::SetHolders { changes };
            match self.arguments.settings.propose(command).await {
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
