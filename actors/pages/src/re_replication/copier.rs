//! The copier: one actor per node that fetches the stored data which this node should hold, and then records the node as
//! a holder. It also takes hours from fuller disks, and removes those that this node has given away, so no hour comes and
//! goes at once.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use ractor::{Actor, ActorProcessingErr, ActorRef};
use spandrel_cluster::copies::{CopyPlanner, down, paired_with};
use spandrel_link::Link;
use spandrel_model::ids::{Bucket, NodeId};
use spandrel_raft::{ClusterState, Settings};
use spandrel_runtime::Shared;
use tokio::sync::oneshot;
use tokio::time::Instant;

use super::copy::{ActiveCopy, Step};
use super::lost_blocks::LostBlocks;
use crate::anti_entropy::InventoryCache;
use crate::error::TransferError;
use crate::limits::{
    COPY_PATIENCE_MS, COPY_RETRY_MS, COPY_TICK_MS, LOST_AFTER_MS, MIN_COPIES_AT_ONCE,
};
use crate::moves::{Giver, Taker, Taking};
use spandrel_runtime::Progress;

pub(crate) enum CopierMessage {
    /// Continue the copies, and search for further ones.
    Tick,
    /// Query holders again that have refused, on request of a user.
    Retry,
    /// Give up the lost blocks of these buckets, on request of a user.
    AcceptLoss(Vec<Bucket>, oneshot::Sender<Result<(), TransferError>>),
}

impl ractor::Message for CopierMessage {}

pub(crate) struct Copier;

#[derive(Clone)]
pub(crate) struct CopierArguments {
    pub(crate) shared: Arc<Shared>,
    pub(crate) settings: Settings,
    pub(crate) link: Arc<dyn Link>,
    pub(crate) inventories: Arc<InventoryCache>,
}

/// Invariants: each step of a copy runs within one message, so that nothing continues after the node has stopped. The
/// copies differ in their buckets, and in their holders, which keep one part for each node.
pub(crate) struct CopierState {
    arguments: CopierArguments,
    down_since: BTreeMap<NodeId, Instant>,
    /// Holders that have refused a bucket, and the time until which they are not queried for it.
    refused_until: BTreeMap<(Bucket, NodeId), Instant>,
    /// Holders that have given a bucket but not its other hour. They are asked for the bucket alone, once the other holders
    /// have had their turn.
    without_other_hour: BTreeSet<(Bucket, NodeId)>,
    active: Vec<ActiveCopy>,
    /// The time of the next search for copies, unless one ends earlier.
    plan_at: Instant,
    progress: Option<Progress>,
    lost_blocks: LostBlocks,
    taker: Taker,
    giver: Arc<Giver>,
}

impl Actor for Copier {
    type Msg = CopierMessage;
    type State = CopierState;
    type Arguments = (CopierArguments, Arc<Giver>);

    async fn pre_start(
        &self,
        myself: ActorRef<CopierMessage>,
        (arguments, giver): Self::Arguments,
    ) -> Result<CopierState, ActorProcessingErr> {
        let pause = Duration::from_millis(COPY_TICK_MS);
        myself.send_after(pause, || CopierMessage::Tick);
        Ok(CopierState {
            lost_blocks: LostBlocks::new(Arc::clone(&arguments.shared), arguments.settings.clone()),
            taker: Taker::new(arguments.clone()),
            giver,
            arguments,
            down_since: BTreeMap::new(),
            refused_until: BTreeMap::new(),
            without_other_hour: BTreeSet::new(),
            active: Vec::new(),
            plan_at: Instant::now(),
            progress: None,
        })
    }

    async fn handle(
        &self,
        myself: ActorRef<CopierMessage>,
        message: CopierMessage,
        state: &mut CopierState,
    ) -> Result<(), ActorProcessingErr> {
        match message {
            CopierMessage::Retry => {
                let waiting = &state.without_other_hour;
                state.refused_until.retain(|key, _| waiting.contains(key));
            }
            CopierMessage::AcceptLoss(buckets, reply) => {
                drop(reply.send(state.lost_blocks.accept_loss(&buckets).await))
            }
            CopierMessage::Tick => {
                let pause = state.tick().await;
                state.publish();
                myself.send_after(pause, || CopierMessage::Tick);
            }
        }
        Ok(())
    }
}

impl CopierState {
    /// Runs a step of each copy, and returns the pause before the next one.
    async fn tick(&mut self) -> Duration {
        let pause = Duration::from_millis(COPY_TICK_MS);
        if !self.lost_blocks.tick().await {
            self.active.clear();
            return pause;
        }
        if self.active.is_empty() || self.plan_at <= Instant::now() {
            self.plan_at = Instant::now() + pause;
            self.giver.remove_released().await;
            self.plan().await;
            self.publish();
        }
        let node = &self.arguments;
        let steps = Vec::from_iter(self.active.iter_mut().map(|copy| copy.step(node)));
        let steps = join_all(steps).await;
        let mut has_ended = false;
        for (copy, step) in std::mem::take(&mut self.active).into_iter().zip(steps) {
            has_ended |= !matches!(step, Ok(Step::Going(_)));
            self.note(copy, step);
        }
        if has_ended {
            self.plan_at = Instant::now();
            return Duration::ZERO;
        }
        let next = self.active.iter().map(|copy| copy.not_before).min();
        next.map_or(pause, |at| at.duration_since(Instant::now()).min(pause))
    }

    fn note(&mut self, copy: ActiveCopy, step: Result<Step, TransferError>) {
        let (bucket, from) = (copy.job.bucket, copy.job.from);
        let progress = self.progress.get_or_insert_with(|| Progress::new(false));
        match step {
            Ok(Step::Going(bytes)) => {
                progress.copied_bytes += bytes as u64;
                self.active.push(copy);
            }
            Ok(Step::Done(bytes)) => {
                progress.copied_bytes += bytes as u64;
                progress.done += copy.weight;
                progress.left = progress.left.saturating_sub(copy.weight);
            }
            Err(error) => {
                tracing::debug!(bucket = bucket.0, from = from.0, %error, "copying stored data failed, will be tried again");
                let mut pause = COPY_RETRY_MS;
                if matches!(error, TransferError::Refused(_)) && copy.is_stuck_at_other_hour() {
                    tracing::warn!(bucket = bucket.0, from = from.0, %error, "a holder gives only one of the last two hours");
                    self.without_other_hour.insert((bucket, from));
                    pause = COPY_PATIENCE_MS;
                }
                let until = Instant::now() + Duration::from_millis(pause);
                self.refused_until.insert((bucket, from), until);
                self.taker.decline(bucket, from);
            }
        }
    }

    /// Publishes the progress, and the buckets that are being copied, so that they are not sealed meanwhile.
    fn publish(&self) {
        let published = &self.arguments.shared.copy_progress;
        let buckets = self.active.iter().flat_map(ActiveCopy::buckets);
        *published.buckets_being_copied.lock() = buckets.collect();
        let running = self.active.iter().map(|copy| (copy.weight, copy.share()));
        *published.copying.lock() = self.progress.as_ref().map(|it| it.shown(running));
    }

    /// Begins further copies. Data that lacks a copy comes before data that would make the disks more even.
    async fn plan(&mut self) {
        let state = self.arguments.settings.state();
        let lost = self.lost_nodes(&state);
        let planner = CopyPlanner {
            state: &state,
            lost: &lost,
            // The oldest bucket is about to expire.
            oldest: Bucket(
                self.arguments
                    .shared
                    .expired_before(&state)
                    .0
                    .saturating_add(1),
            ),
        };
        let me = self.arguments.shared.node;
        let left = planner.count_left(me);
        if left > 0 {
            self.progress_of(false).left = left as u64;
        }
        let shared = &self.arguments.shared;
        let now = Bucket::containing(shared.env.now(), shared.storage.bucket_nanos);
        let most = shared.background.turns();
        while left > 0 && self.active.len() < most.max(MIN_COPIES_AT_ONCE) {
            let is_avoided = |bucket, node| {
                let is_written = |it| it == bucket || paired_with(bucket, now) == Some(it);
                let mut active = self.active.iter();
                self.refused_until.contains_key(&(bucket, node))
                    || active.any(|copy| copy.job.from == node || copy.buckets().any(is_written))
            };
            let job = planner.next_job(me, &is_avoided);
            let Some(job) = job.or_else(|| planner.next_cell_job(me, &is_avoided)) else {
                break;
            };
            let is_alone = self.without_other_hour.contains(&(job.bucket, job.from));
            let other_hour = planner.other_hour(me, &job, now);
            let other_hour = other_hour.filter(|_| !is_alone);
            self.active.push(ActiveCopy::new(job, other_hour));
        }
        if left > 0 || !self.active.is_empty() {
            return;
        }
        self.without_other_hour.clear();
        match self.taker.next().await {
            Taking::Nothing => self.progress = None,
            Taking::Waiting => {}
            Taking::Copy { job, bytes, left } => {
                self.progress_of(true).left = left.max(bytes);
                self.active.push(ActiveCopy::of_whole_block(job, bytes));
            }
        }
    }

    fn progress_of(&mut self, is_move: bool) -> &mut Progress {
        if self.progress.take_if(|it| it.is_move != is_move).is_some() {
            // They go on, and count for the work that has ended.
            self.active.iter_mut().for_each(|copy| copy.weight = 0);
        }
        self.progress.get_or_insert_with(|| Progress::new(is_move))
    }

    /// The nodes that have been down for so long that their data must be copied.
    fn lost_nodes(&mut self, state: &ClusterState) -> BTreeSet<NodeId> {
        let now = Instant::now();
        self.refused_until.retain(|_, until| *until > now);
        let down = down(state);
        self.down_since.retain(|node, _| down.contains(node));
        let mut is_lost = |node: &NodeId| {
            let since = self.down_since.entry(*node).or_insert(now);
            since.elapsed() >= Duration::from_millis(LOST_AFTER_MS)
        };
        down.iter().copied().filter(&mut is_lost).collect()
    }
}
