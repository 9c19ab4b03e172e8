//! The pager writes kept traces to pages of block files. A job reads each frame of the journal once, and writes one
//! fragment of each of its traces. Traces that fail are set aside for [`PAGING_RETRY_MS`], so that they hold up no others.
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

use std::sync::Arc;
use std::time::Duration;

use ractor::{Actor, ActorProcessingErr, ActorRef};
use spandrel_assembler::{KeptTrace, PagedTrace, PagingScope};
use spandrel_model::ids::{NodeId, ShardId, UnixNanos};
use spandrel_raft::ClusterState;
use spandrel_runtime::limits::PAGE_MAX_AGE_MS;
use spandrel_runtime::{AssemblerMessage, Gauges, PagingFailure, Shared, Site, Stage};
use tokio::sync::{oneshot, watch};
use tokio::time::Instant;

pub use self::commit::{Compared, SpansFrom, commit_pages};
pub(crate) use self::migrate::migrate;
pub(crate) use self::receive::PageReceiver;
#[cfg(any(test, debug_assertions))]
pub use self::shipment_oracle::check_any;
pub(crate) use self::shipper::{Shipper, ShipperArguments, ShipperMessage};
use self::write::{Buffers, Job, TracesByShard, write_pages};
use crate::error::WriteError;
use crate::limits::{PAGE_MAX_RECORDS, PAGING_RETRY_MS, PAGING_SHARE_256, SHIPMENT_GRACE_MS};

mod commit;
mod gather;
mod merge;
mod migrate;
mod receive;
mod shipment;
#[cfg(any(test, debug_assertions))]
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
    Flush(oneshot::Sender<Result<(), Arc<WriteError>>>),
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
    failed: Option<Failed>,
}

/// Traces that could not be written. Their shards count them as being written, and so hand them to no job.
struct Failed {
    traces: TracesByShard,
    /// The last error.
    error: Arc<WriteError>,
    retry_at: Instant,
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
            failed: None,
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
                state.run_due().await;
                myself.send_after(Duration::from_millis(PAGER_TICK_MS), || PagerMessage::Tick);
            }
            PagerMessage::Flush(reply) => {
                state.release_failed();
                state.run_while_full(state.everything()).await;
                let error = state
                    .failed
                    .as_ref()
                    .map(|failed| Arc::clone(&failed.error));
                let _ = reply.send(error.map_or(Ok(()), Err));
            }
        }
        state.report_failure();
        Ok(())
    }
}

impl PagerState {
    /// The bytes of spans that a job plans to write.
    fn budget(&self) -> u64 {
        let share = self.shared.pool.capacity() * PAGING_SHARE_256 / 256;
        share.min(self.shared.env.page_sizes.job_bytes as u64)
    }

    /// All kept traces. Shards have about the same load, so each lists only a part of a job.
    fn everything(&self) -> PagingScope {
        PagingScope {
            all: true,
            followed: true,
            bytes: 4 * self.budget() / self.shards.len().max(1) as u64,
        }
    }

    /// Writes the pages that are due. For followed shards, the primary finds its pages due at about the same time, so
    /// this node waits longer and builds only pages that do not arrive.
    async fn run_due(&mut self) {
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
            ..self.everything()
        };
        let is_retried = self
            .failed
            .as_ref()
            .is_some_and(|failed| failed.retry_at <= Instant::now());
        if is_retried {
            self.release_failed();
        }
        let is_due = is_retried
            || led.bytes() >= self.budget()
            || led.most_records() >= PAGE_MAX_RECORDS
            || waited(led.oldest()) >= max_age
            || shared.env.buggify.triggers(Site::PagedNow);
        if is_due || is_pressed {
            self.run_while_full(scope).await;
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
            self.run(scope).await;
        }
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
    async fn run_while_full(&mut self, scope: PagingScope) {
        while self.run(scope).await {}
    }

    /// Writes the oldest ready traces to pages, with about [`Self::budget`] bytes of spans. Returns true if more wait.
    async fn run(&mut self, scope: PagingScope) -> bool {
        let Some((until, more)) = self.cutoff(scope).await else {
            return false;
        };
        let mut kept: Vec<(ShardId, KeptTrace)> = Vec::new();
        for (shard, taken) in self
            .query_shards(|reply| AssemblerMessage::CollectKept(until, scope, reply))
            .await
        {
            kept.extend(taken.into_iter().map(|trace| (shard, trace)));
        }
        if kept.is_empty() {
            return false;
        }
        let sizes = self.shared.env.page_sizes;
        let job = Job {
            kept,
            followers: self.followers(),
            // The last trace of a job may begin just below its budget.
            most_bytes: usize::try_from(self.budget()).unwrap_or(sizes.job_bytes)
                + sizes.fragment.bytes,
        };
        let shared = Arc::clone(&self.shared);
        let mut buffers = std::mem::take(&mut self.buffers);
        let state = self.cluster.borrow().clone();
        let write = move || {
            let outcome = write_pages(&shared, &mut buffers, job);
            buffers.values.publish(&shared, &state);
            (outcome, buffers)
        };
        let (outcome, buffers) = self.shared.block(Stage::Page, write).await;
        self.buffers = buffers;
        self.notify_shards(outcome.written, AssemblerMessage::Paged);
        self.notify_shards(outcome.postponed, AssemblerMessage::PagingFailed);
        if let Some(error) = outcome.error {
            self.set_aside(outcome.failed, error);
        }
        let _ = self.shipper.cast(ShipperMessage::Ship(outcome.shipments));
        more || outcome.has_rest
    }

    fn notify_shards(
        &self,
        traces: TracesByShard,
        message: fn(Vec<PagedTrace>) -> AssemblerMessage,
    ) {
        for (shard, traces) in traces {
            let _ = self.shards[usize::from(shard.0)].cast(message(traces));
        }
    }

    fn set_aside(&mut self, mut traces: TracesByShard, error: Arc<WriteError>) {
        for (shard, earlier) in self
            .failed
            .take()
            .into_iter()
            .flat_map(|failed| failed.traces)
        {
            traces.entry(shard).or_default().extend(earlier);
        }
        let retry_at = Instant::now() + Duration::from_millis(PAGING_RETRY_MS);
        self.failed = Some(Failed {
            traces,
            error,
            retry_at,
        });
    }

    /// Lets the next jobs take the traces that have failed.
    fn release_failed(&mut self) {
        if let Some(failed) = self.failed.take() {
            self.notify_shards(failed.traces, AssemblerMessage::PagingFailed);
        }
    }

    /// Updates the status, and logs a new error.
    fn report_failure(&self) {
        let failure = self.failed.as_ref().map(|failed| PagingFailure {
            traces: failed.traces.values().map(Vec::len).sum(),
            reason: failed.error.to_string(),
        });
        let mut shown = self.shared.gauges.paging_failure.lock();
        if let Some(PagingFailure { traces, reason }) = &failure
            && shown.as_ref().is_none_or(|shown| shown.reason != *reason)
        {
            tracing::error!(
                error = reason,
                traces,
                "writing pages failed, their traces stay in the journal"
            );
        }
        *shown = failure;
    }

    /// Finds the time up to which the waiting traces fill a job. All shards use the same time,
    /// so a job reads consecutive frames, and the next job needs few of them again. The flag is true if more traces
    /// wait.
    async fn cutoff(&self, scope: PagingScope) -> Option<(UnixNanos, bool)> {
        let budget = self.budget();
        let mut waiting: Vec<(UnixNanos, u64)> = Vec::new();
        let (mut until, mut unlisted) = (UnixNanos(u64::MAX), false);
        for (_, (backlog, more)) in self
            .query_shards(|reply| AssemblerMessage::KeptBacklog(scope, reply))
            .await
        {
            // If a shard lists only some of its traces, the job ends there.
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
