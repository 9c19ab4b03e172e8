//! The pager writes kept traces to pages of block files. A job reads each frame of the journal once.
//!
//! The primary of a shard builds pages when enough span bytes or [`PAGE_MAX_RECORDS`] records wait, or when a trace has
//! waited long enough. It commits them and ships them to its in-sync followers. A follower stores a page only if it has
//! exactly the same spans, and builds the other pages itself: refused ones in its next job, and missing ones when much
//! more data waits or [`SHIPMENT_GRACE_MS`] later. Pages with late spans of stored traces, or with traces that this
//! node knows only in part, are never shipped. Under pressure and on a flush every node builds all its pages; a flush
//! may return while a page that has just arrived is still being stored. No page contains a trace whose verdict is not
//! known to be committed.
//!
//! Nothing depends on a shipment: pages are not records, no verdict waits for them, and a new primary does not continue
//! the shipments of the previous one. As records, pages would be written twice on every replica. All traces on a page
//! must have the same followers, so with many nodes pages are smaller until their bucket is sealed.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use ractor::{Actor, ActorProcessingErr, ActorRef};
use spandrel_assembler::{KeptTrace, PagedTrace, PagingScope};
use spandrel_model::ids::{NodeId, ShardId, UnixNanos};
use spandrel_raft::ClusterState;
use spandrel_runtime::limits::PAGE_MAX_AGE_MS;
use spandrel_runtime::{AssemblerMessage, Gauges, Shared, Site, Stage};
use tokio::sync::{oneshot, watch};

pub use self::commit::{Compared, SpansFrom, commit_pages};
pub(crate) use self::receive::PageReceiver;
pub(crate) use self::released::merge_released;
#[cfg(any(test, feature = "testing"))]
pub use self::shipment_oracle::check_any;
pub(crate) use self::shipper::{Shipper, ShipperArguments, ShipperMessage};
use self::write::{Buffers, write_pages};
use crate::error::WriteError;
use crate::limits::{PAGE_MAX_RECORDS, PAGING_SHARE_256, SHIPMENT_GRACE_MS};

mod commit;
mod gather;
mod merge;
mod receive;
mod released;
mod shipment;
#[cfg(any(test, feature = "testing"))]
mod shipment_oracle;
mod shipper;
mod stored_spans;
mod value_counts;
mod write;

/// Number of job budgets of span bytes that may wait for pages from primaries. Only their entries are in memory, a
/// twentieth of that size.
const MAX_FOLLOWED_BUDGETS: u64 = 8;
/// Like [`PAGE_MAX_RECORDS`], for a shard whose primary should ship the pages.
const MAX_FOLLOWED_RECORDS: u64 = 4 * PAGE_MAX_RECORDS;
/// Milliseconds between two checks for due pages.
const PAGER_TICK_MS: u64 = 250;

pub(crate) enum PagerMessage {
    Tick,
    /// Write all kept traces to pages, then reply.
    Flush(oneshot::Sender<Result<(), WriteError>>),
}

impl ractor::Message for PagerMessage {}

pub(crate) struct Pager;

pub(crate) struct PagerArguments {
    pub(crate) shared: Arc<Shared>,
    pub(crate) shards: Vec<ActorRef<AssemblerMessage>>,
    /// Maximum time that a kept trace waits for its page: half of the recovery window.
    pub(crate) max_age_ms: u64,
    /// Sends the pages to the followers.
    pub(crate) shipper: ActorRef<ShipperMessage>,
    pub(crate) cluster: watch::Receiver<Arc<ClusterState>>,
}

pub(crate) struct PagerState {
    shared: Arc<Shared>,
    shards: Vec<ActorRef<AssemblerMessage>>,
    max_age_ms: u64,
    cluster: watch::Receiver<Arc<ClusterState>>,
    shipper: ActorRef<ShipperMessage>,
    buffers: Buffers,
}

impl Actor for Pager {
    type Msg = PagerMessage;
    type State = PagerState;
    type Arguments = PagerArguments;

    async fn pre_start(
        &self,
        myself: ActorRef<PagerMessage>,
        arguments: PagerArguments,
    ) -> Result<PagerState, ActorProcessingErr> {
        myself.send_after(Duration::from_millis(PAGER_TICK_MS), || PagerMessage::Tick);
        Ok(PagerState {
            shared: arguments.shared,
            shards: arguments.shards,
            max_age_ms: arguments.max_age_ms,
            cluster: arguments.cluster,
            shipper: arguments.shipper,
            buffers: Buffers::default(),
        })
    }

    async fn handle(
        &self,
        myself: ActorRef<PagerMessage>,
        message: PagerMessage,
        state: &mut PagerState,
    ) -> Result<(), ActorProcessingErr> {
        match message {
            PagerMessage::Tick => {
                if let Err(error) = state.run_due().await {
                    tracing::error!(
                        %error,
                        "writing pages failed, their traces stay in the journal"
                    );
                }
                myself.send_after(Duration::from_millis(PAGER_TICK_MS), || PagerMessage::Tick);
            }
            PagerMessage::Flush(reply) => {
                let everything = PagingScope {
                    all: true,
                    followed: true,
                };
                let _ = reply.send(state.run_while_full(everything).await);
            }
        }
        Ok(())
    }
}

impl PagerState {
    /// Maximum span bytes of one job.
    fn budget(&self) -> u64 {
        self.shared.pool.capacity() * PAGING_SHARE_256 / 256
    }

    /// Writes the pages that are due. For followed shards, the primary finds its pages due at about the same time, so
    /// this node waits longer and builds only pages that do not arrive.
    async fn run_due(&mut self) -> Result<(), WriteError> {
        let shared = Arc::clone(&self.shared);
        let (gauges, pressure) = (&shared.gauges, shared.pressure.level());
        let (led, followed) = (&gauges.led, &gauges.followed);
        let waited = |since| shared.env.now().since(since) / UnixNanos::PER_MILLI;
        let max_age = self.max_age_ms.min(PAGE_MAX_AGE_MS);
        let is_pressed = pressure >= 1 && Gauges::total(&gauges.unpaged_traces) > 0;
        let scope = PagingScope {
            // Under pressure, traces that still wait for spans are written too. Their later spans become another
            // fragment.
            all: pressure >= 2,
            // If only followers are under pressure, this node builds just the pages that they wait for: those of its
            // own shards.
            followed: is_pressed && shared.pressure.own() >= 1,
        };
        let is_due = led.bytes() >= self.budget()
            || led.most_records() >= PAGE_MAX_RECORDS
            || waited(led.oldest()) >= max_age
            || shared.env.buggify.triggers(Site::PagedNow);
        if is_due || is_pressed {
            self.run_while_full(scope).await?;
        }
        let is_overdue = followed.bytes() >= MAX_FOLLOWED_BUDGETS * self.budget()
            || followed.most_records() >= MAX_FOLLOWED_RECORDS
            || waited(followed.oldest()) >= max_age + SHIPMENT_GRACE_MS;
        if is_overdue && !scope.followed {
            // Only one job, for the oldest traces: the other pages may still arrive.
            let scope = PagingScope {
                followed: true,
                ..scope
            };
            let (bytes, records) = (followed.bytes(), followed.most_records());
            tracing::debug!(
                bytes,
                records,
                "pages of primaries did not arrive, building them"
            );
            self.run(self.budget(), scope).await?;
        }
        Ok(())
    }

    /// The in-sync followers of each shard, if this node is its primary.
    fn followers(&self) -> Vec<Arc<[NodeId]>> {
        let (state, me) = (self.cluster.borrow(), self.shared.node);
        let followers = state.shard_map.iter().map(|record| {
            let others = record.isr.iter().copied().filter(|node| *node != me);
            if record.primary == me {
                others.collect()
            } else {
                Arc::default()
            }
        });
        followers.collect()
    }

    /// Runs jobs until nothing waits. Pauses between them would limit the rate at which a node can keep traces.
    async fn run_while_full(&mut self, scope: PagingScope) -> Result<(), WriteError> {
        while self.run(self.budget(), scope).await? {}
        Ok(())
    }

    /// Writes the oldest ready traces to pages, with about `budget` bytes of spans. Returns true if more wait.
    async fn run(&mut self, budget: u64, scope: PagingScope) -> Result<bool, WriteError> {
        let Some((until, more)) = self.cutoff(budget, scope).await else {
            return Ok(false);
        };
        let mut kept: Vec<(ShardId, KeptTrace)> = Vec::new();
        for (shard, taken) in self
            .query_shards(|reply| AssemblerMessage::CollectKept(until, scope, reply))
            .await
        {
            kept.extend(taken.into_iter().map(|trace| (shard, trace)));
        }
        if kept.is_empty() {
            return Ok(false);
        }
        let more = more || kept.iter().any(|(_, trace)| trace.has_rest);
        let mut keys: BTreeMap<ShardId, Vec<PagedTrace>> = BTreeMap::new();
        for (shard, trace) in &kept {
            keys.entry(*shard).or_default().push(trace.paged());
        }
        let shared = Arc::clone(&self.shared);
        let mut buffers = std::mem::take(&mut self.buffers);
        let followers = self.followers();
        let state = self.cluster.borrow().clone();
        let job = move || {
            let result = write_pages(&shared, &mut buffers, kept, &followers);
            buffers.values.publish(&shared, &state);
            (result, buffers)
        };
        let (result, buffers) = self.shared.block(Stage::Page, job).await;
        self.buffers = buffers;
        for (shard, keys) in keys {
            let message = match &result {
                Ok(_) => AssemblerMessage::Paged(keys),
                Err(_) => AssemblerMessage::PagingFailed(keys),
            };
            let _ = self.shards[usize::from(shard.0)].cast(message);
        }
        let _ = self.shipper.cast(ShipperMessage::Ship(result?));
        Ok(more)
    }

    /// Finds the time up to which the waiting traces have about `budget` bytes of spans. All shards use the same time,
    /// so a job reads consecutive frames, and the next job needs few of them again. The flag is true if more traces
    /// wait.
    async fn cutoff(&self, budget: u64, scope: PagingScope) -> Option<(UnixNanos, bool)> {
        // Shards have about the same load. If one lists only some of its traces, the job ends there.
        let share = 4 * budget / self.shards.len().max(1) as u64;
        let mut waiting: Vec<(UnixNanos, u64)> = Vec::new();
        let (mut until, mut unlisted) = (UnixNanos(u64::MAX), false);
        for (_, (backlog, more)) in self
            .query_shards(|reply| AssemblerMessage::KeptBacklog(share, scope, reply))
            .await
        {
            if let (Some((last, _)), true) = (backlog.last(), more) {
                until = until.min(*last);
                unlisted = true;
            }
            waiting.extend(backlog);
        }
        waiting.sort_unstable();
        let mut bytes = 0;
        let mut within = waiting.iter().take_while(|(_, of_one)| {
            let take = bytes < budget;
            bytes += of_one;
            take
        });
        let first = within.next()?.0;
        let last = within.last().map_or(first, |(at, _)| *at);
        let until = last.min(until);
        let more = unlisted || waiting.last().is_some_and(|(at, _)| *at > until);
        Some((until, more))
    }

    /// Sends a message to every shard and collects the replies. Shards that are stopping do not reply.
    async fn query_shards<T>(
        &self,
        message: impl Fn(oneshot::Sender<T>) -> AssemblerMessage,
    ) -> Vec<(ShardId, T)> {
        let mut asked = Vec::with_capacity(self.shards.len());
        for (number, shard) in (0u16..).zip(&self.shards) {
            let (reply, answer) = oneshot::channel();
            if shard.cast(message(reply)).is_ok() {
                asked.push((ShardId(number), answer));
            }
        }
        let mut answers = Vec::with_capacity(asked.len());
        for (shard, answer) in asked {
            answers.extend(answer.await.ok().map(|answer| (shard, answer)));
        }
        answers
    }
}
