//! The comparer: one actor per node that counts the spans in its blocks, compares the counts with other nodes, and
//! fetches missing spans.

mod counting;

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use ractor::{Actor, ActorProcessingErr, ActorRef};
use spandrel_cluster::comparable_nodes;
use spandrel_link::Link;
use spandrel_model::ids::{Bucket, NodeId, ShardId, UnixNanos};
use spandrel_raft::Settings;
use spandrel_runtime::limits::PAGE_MAX_AGE_MS;
use spandrel_runtime::{AssemblerMessage, Shared, Site, Stage};
use spandrel_storage::block::{BlockError, Inventory, Slice};
use tokio::sync::oneshot;
use tokio::time::Instant;

use self::counting::Counting;
use super::checked::CheckedHours;
use super::inventory_cache::InventoryCache;
use super::peer::{Peer, PeerError};
use super::server::waits_for_page;
use crate::limits::{
    COMPARE_EVERY_MS, COMPARE_RETRIES, COMPARE_RETRY_MS, COMPARE_ROUNDS, COMPARE_TICK_MS,
};
use crate::meters;

pub(crate) enum ComparerMessage {
    /// Continue the comparison, or search for the next bucket.
    Tick,
    /// Compare all buckets now, on request of a user. Replies when the comparison has started.
    CompareNow(oneshot::Sender<()>),
    /// Reply with the buckets that such a comparison has not reached yet.
    Pending(oneshot::Sender<Vec<Bucket>>),
}

impl ractor::Message for ComparerMessage {}

pub(crate) struct Comparer;

pub(crate) struct ComparerArguments {
    pub(crate) shared: Arc<Shared>,
    pub(crate) settings: Settings,
    pub(crate) link: Arc<dyn Link>,
    pub(crate) shards: Arc<[ActorRef<AssemblerMessage>]>,
    pub(crate) inventories: Arc<InventoryCache>,
    /// The file of [`CheckedHours`].
    pub(crate) checked_path: PathBuf,
}

/// Invariant: at most one bucket is being counted and one compared. Each step runs within one message.
pub(crate) struct ComparerState {
    arguments: ComparerArguments,
    /// Buckets that were compared lately.
    compared: BTreeMap<Bucket, LastComparison>,
    checked: CheckedHours,
    counting: Option<Counting>,
    comparing: Option<Comparing>,
    /// The blocks that a user's request only counts, because they cannot be compared with another node.
    uncounted: BTreeSet<Bucket>,
    /// A user has requested the comparison.
    is_urgent: bool,
}

/// Result of the last comparison of a bucket. It is not repeated before `until`.
struct LastComparison {
    at: UnixNanos,
    until: Instant,
    /// All other holders responded, and no spans were missing in the end.
    is_complete: bool,
}

/// The other holders of a bucket, each with the shards to compare.
type Peers = BTreeMap<NodeId, BTreeSet<ShardId>>;

struct Comparing {
    bucket: Bucket,
    /// Inventory of this node at the start of the round. `None` until the bucket is counted.
    own: Option<Arc<Inventory>>,
    /// The nodes that remain in this round, with the shards to compare.
    peers: VecDeque<(NodeId, BTreeSet<ShardId>)>,
    /// The current node, and the remaining slices that differ there.
    current: Option<(NodeId, Vec<Slice>)>,
    round: u32,
    retries: u32,
    /// Missing spans were fetched in this round.
    has_fetched: bool,
    /// All peers have responded so far.
    is_complete: bool,
}

impl Actor for Comparer {
    type Msg = ComparerMessage;
    type State = ComparerState;
    type Arguments = ComparerArguments;

    async fn pre_start(
        &self,
        myself: ActorRef<ComparerMessage>,
        arguments: ComparerArguments,
    ) -> Result<ComparerState, ActorProcessingErr> {
        let pause = Duration::from_millis(COMPARE_TICK_MS);
        myself.send_after(pause, || ComparerMessage::Tick);
        let (shared, path) = (
            Arc::clone(&arguments.shared),
            arguments.checked_path.clone(),
        );
        Ok(ComparerState {
            checked: CheckedHours::read(shared, path).await,
            arguments,
            compared: BTreeMap::new(),
            counting: None,
            comparing: None,
            uncounted: BTreeSet::new(),
            is_urgent: false,
        })
    }

    async fn handle(
        &self,
        myself: ActorRef<ComparerMessage>,
        message: ComparerMessage,
        state: &mut ComparerState,
    ) -> Result<(), ActorProcessingErr> {
        match message {
            ComparerMessage::CompareNow(reply) => {
                state.begin_urgently();
                state.update_gauges();
                let _ = reply.send(());
            }
            ComparerMessage::Pending(reply) => {
                // A node that is short of disk compares nothing, and must not keep others from leaving.
                let goes_on = state.is_urgent && !state.arguments.shared.pressure.disk.is_short();
                let pending = state.due(state.comparable()).filter(|_| goes_on);
                let pending = pending.map(|(bucket, _)| bucket);
                let _ = reply.send(pending.collect());
            }
            ComparerMessage::Tick => {
                if state
                    .arguments
                    .shared
                    .env
                    .buggify
                    .triggers(Site::ComparedAgain)
                {
                    state.compared.clear();
                }
                let pause = state.tick().await;
                state.update_gauges();
                myself.send_after(pause, || ComparerMessage::Tick);
            }
        }
        Ok(())
    }
}

impl ComparerState {
    /// Runs a step and returns the pause before the next one.
    async fn tick(&mut self) -> Duration {
        let pause = Duration::from_millis(COMPARE_TICK_MS);
        if self.counting.is_some() {
            self.count_step().await;
            return Duration::ZERO;
        }
        if let Some(bucket) = self.arguments.inventories.next_requested() {
            self.start_counting(bucket);
            return Duration::ZERO;
        }
        // Copies have priority, and a short disk has no room for missing spans. Counts go on, because a move needs them.
        let shared = &self.arguments.shared;
        let is_copying = !shared.copy_progress.buckets_being_copied.lock().is_empty();
        if is_copying || shared.pressure.disk.is_short() {
            return if self.count_next() {
                Duration::ZERO
            } else {
                pause
            };
        }
        if self.comparing.is_none() {
            let next = self.due(self.comparable()).min_by_key(|(bucket, _)| {
                // An hour whose comparisons fail must not keep the others waiting.
                let tried = self.compared.get(bucket).map(|last| last.at);
                tried.max(Some(self.checked.since(*bucket)))
            });
            self.comparing = next.map(|(bucket, peers)| Comparing {
                bucket,
                own: self.current_inventory(bucket),
                peers: peers.into_iter().collect(),
                current: None,
                round: 1,
                retries: 0,
                has_fetched: false,
                is_complete: true,
            });
        }
        let Some(comparing) = self.comparing.take() else {
            if self.count_next() {
                return Duration::ZERO;
            }
            self.is_urgent = false;
            return pause;
        };
        match comparing.own.clone() {
            Some(own) => self.compare_step(comparing, &own).await,
            None => {
                let bucket = comparing.bucket;
                self.comparing = Some(comparing);
                self.start_counting(bucket);
                Duration::ZERO
            }
        }
    }

    /// The inventory of a bucket, if the block has not changed since.
    fn current_inventory(&self, bucket: Bucket) -> Option<Arc<Inventory>> {
        let block = self.arguments.shared.storage.blocks.block(bucket).ok()??;
        self.arguments.inventories.current(bucket, block.version())
    }

    /// The buckets that other nodes should hold too, and for which no more pages are expected. There may be no readable
    /// block; then all spans are missing.
    fn comparable(&self) -> Vec<(Bucket, Peers)> {
        let (shared, state) = (&self.arguments.shared, self.arguments.settings.state());
        let blocks = shared.storage.blocks.buckets().unwrap_or_default();
        let unsealed = blocks
            .iter()
            .filter(|block| !block.sealed && block.unopenable.is_none());
        let unsealed: BTreeSet<Bucket> = unsealed.map(|block| block.bucket).collect();
        let (now, waited) = (shared.env.now(), PAGE_MAX_AGE_MS * UnixNanos::PER_MILLI);
        let is_closed = |bucket: &Bucket| {
            now.since(bucket.end(shared.storage.bucket_nanos)) > waited
                && !unsealed.contains(bucket)
        };
        let held = state.holders.range(self.oldest_bucket()..);
        let held = held.map(|(bucket, _)| *bucket);
        let closed = held.filter(|bucket| is_closed(bucket) && !self.is_leaving(*bucket));
        let peers = closed.map(|bucket| (bucket, comparable_nodes(&state, shared.node, bucket)));
        peers.filter(|(_, peers)| !peers.is_empty()).collect()
    }

    /// Those that were not compared lately.
    fn due(&self, comparable: Vec<(Bucket, Peers)>) -> impl Iterator<Item = (Bucket, Peers)> {
        comparable.into_iter().filter(|(bucket, _)| {
            let last = self.compared.get(bucket);
            last.is_none_or(|last| last.until <= Instant::now())
        })
    }

    /// The oldest bucket to compare. The one before it is about to expire.
    fn oldest_bucket(&self) -> Bucket {
        let (shared, settings) = (&self.arguments.shared, &self.arguments.settings);
        Bucket(shared.expired_before(&settings.state()).0.saturating_add(1))
    }

    /// Moved hours are not compared: a node would fetch again what it has just removed. But a damaged block stays, and if all
    /// holders have one, none can archive the hour until it is mended.
    fn is_leaving(&self, bucket: Bucket) -> bool {
        let (shared, state) = (&self.arguments.shared, self.arguments.settings.state());
        bucket < shared.cold.settings(&state).moved_before()
            && !shared.copy_progress.damaged.lock().contains_key(&bucket)
    }

    fn update_gauges(&mut self) {
        let state = self.arguments.settings.state();
        let holders = &state.holders;
        self.compared
            .retain(|bucket, _| holders.contains_key(bucket));
        let shared = &self.arguments.shared;
        let comparable = self.comparable();
        let since = comparable.iter().map(|(it, _)| self.checked.since(*it));
        meters::longest_unchecked(since.min().map_or(0, |at| shared.env.now().since(at)));
        let is_counting = self.is_urgent && self.counting.is_some() && self.comparing.is_none();
        let due = (self.due(comparable).count() + self.uncounted.len()) as u64;
        let due = due.max(is_counting.into());
        shared.copy_progress.damaged.lock().retain(|bucket, id| {
            let block = shared.storage.blocks.block(*bucket);
            matches!(block, Ok(Some(block)) if block.block_id == *id && block.unopenable.is_none())
        });
        let differing = self.compared.values().filter(|rest| !rest.is_complete);
        shared
            .copy_progress
            .uncompared
            .store(due, Ordering::Relaxed);
        shared
            .copy_progress
            .differing
            .store(differing.count() as u64, Ordering::Relaxed);
        let comparing = self.comparing.as_ref();
        *shared.copy_progress.bucket_being_compared.lock() = comparing.map(|it| it.bucket);
    }

    /// Requests the counts of the next peer, or fetches the missing spans of the next slice.
    async fn compare_step(&mut self, mut comparing: Comparing, own: &Inventory) -> Duration {
        let bucket = comparing.bucket;
        if bucket < self.oldest_bucket() || self.is_leaving(bucket) {
            return Duration::ZERO;
        }
        let outcome = match comparing.current.take() {
            Some((node, mut slices)) => match slices.pop() {
                Some(slice) => {
                    let fetched = self.peer(node, bucket, own).repair_slice(&slice).await;
                    if matches!(fetched, Err(PeerError::NotReady(_))) {
                        slices.push(slice);
                    }
                    comparing.current = Some((node, slices));
                    fetched
                }
                None => Ok(0),
            },
            None => {
                let Some((node, shards)) = comparing.peers.pop_front() else {
                    return self.end_round(comparing, own).await;
                };
                let differing = if self.waits_for_page(&shards, bucket).await {
                    Err(PeerError::NotReady(
                        "kept traces of this node are not in a page yet".to_owned(),
                    ))
                } else {
                    self.peer(node, bucket, own)
                        .differing_slices(own, &shards)
                        .await
                };
                match differing {
                    Ok(slices) => {
                        comparing.current = Some((node, slices));
                        comparing.retries = 0;
                        Ok(0)
                    }
                    Err(reason) => {
                        if matches!(reason, PeerError::NotReady(_)) {
                            comparing.peers.push_front((node, shards));
                        }
                        Err(reason)
                    }
                }
            }
        };
        match outcome {
            Ok(spans) => {
                if spans > 0 {
                    let bucket = bucket.0;
                    tracing::warn!(
                        bucket,
                        spans,
                        "missing spans were fetched from another node"
                    );
                    meters::spans_repaired(spans);
                    comparing.has_fetched = true;
                }
                self.comparing = Some(comparing);
                Duration::ZERO
            }
            Err(PeerError::NotReady(reason)) => self.retry_later(comparing, &reason),
            Err(PeerError::Failed(reason)) => {
                tracing::debug!(bucket = bucket.0, reason, "comparison with a node failed");
                comparing.current = None;
                comparing.is_complete = false;
                self.comparing = Some(comparing);
                Duration::ZERO
            }
        }
    }

    async fn waits_for_page(&self, shards: &BTreeSet<ShardId>, bucket: Bucket) -> bool {
        for shard in shards {
            let waits = match self.arguments.shards.get(usize::from(shard.0)) {
                Some(assembler) => waits_for_page(assembler, bucket).await,
                None => None,
            };
            if waits != Some(false) {
                return true;
            }
        }
        false
    }

    fn retry_later(&mut self, mut comparing: Comparing, reason: &str) -> Duration {
        let bucket = comparing.bucket;
        comparing.retries += 1;
        if comparing.retries <= COMPARE_RETRIES {
            self.comparing = Some(comparing);
            return Duration::from_millis(COMPARE_TICK_MS);
        }
        tracing::debug!(
            bucket = bucket.0,
            reason,
            "comparison given up, a node was not ready in time"
        );
        self.finish(bucket, COMPARE_RETRY_MS, false);
        Duration::ZERO
    }

    /// Ends a round in which all peers were queried. If spans were fetched, the bucket is counted and compared once
    /// more.
    async fn end_round(&mut self, mut comparing: Comparing, own: &Inventory) -> Duration {
        let bucket = comparing.bucket;
        let left = match self.remove_damaged_pages(bucket, own).await {
            Ok(left) => left,
            Err(error) => {
                // This is not damaged data: the disk has failed.
                (self.arguments.shared.env.halt)(&format!("writing a block failed: {error}"));
                own.damaged.len()
            }
        };
        if left == 0 && !own.damaged.is_empty() {
            let damaged = &self.arguments.shared.copy_progress.damaged;
            damaged.lock().remove(&bucket);
        }
        comparing.has_fetched |= left < own.damaged.len();
        if comparing.has_fetched && comparing.round < COMPARE_ROUNDS {
            let state = self.arguments.settings.state();
            let peers = comparable_nodes(&state, self.arguments.shared.node, bucket);
            self.comparing = Some(Comparing {
                bucket,
                own: None,
                peers: peers.into_iter().collect(),
                current: None,
                round: comparing.round + 1,
                retries: 0,
                has_fetched: false,
                is_complete: true,
            });
            return Duration::ZERO;
        }
        if left > 0 {
            tracing::error!(
                bucket = bucket.0,
                pages = left,
                "unreadable pages, and no other node has their spans"
            );
        }
        if comparing.is_complete && left == 0 && !comparing.has_fetched {
            meters::bucket_compared();
            self.checked.note(bucket, self.oldest_bucket()).await;
            self.finish(bucket, COMPARE_EVERY_MS, true);
        } else {
            self.finish(bucket, COMPARE_RETRY_MS, false);
        }
        Duration::ZERO
    }

    fn finish(&mut self, bucket: Bucket, millis: u64, is_complete: bool) {
        let until = Instant::now() + Duration::from_millis(millis);
        let last = LastComparison {
            at: self.arguments.shared.env.now(),
            until,
            is_complete,
        };
        self.compared.insert(bucket, last);
        if self
            .comparing
            .as_ref()
            .is_some_and(|comparing| comparing.bucket == bucket)
        {
            self.comparing = None;
        }
    }

    fn peer(&self, node: NodeId, bucket: Bucket, own: &Inventory) -> Peer<'_> {
        Peer {
            shared: &self.arguments.shared,
            link: self.arguments.link.as_ref(),
            node,
            bucket,
            unreadable: own.damaged_pages(),
        }
    }

    /// Removes unreadable pages whose traces are completely on other pages, and returns the number of those that
    /// remain.
    async fn remove_damaged_pages(
        &self,
        bucket: Bucket,
        own: &Inventory,
    ) -> Result<usize, BlockError> {
        let mut left = 0;
        for place in &own.damaged {
            let (shared, place) = (Arc::clone(&self.arguments.shared), *place);
            let remove = move || {
                let _writer = shared.storage.block_writes.lock();
                shared.storage.blocks.remove_damaged_page(bucket, place)
            };
            match self.arguments.shared.block(Stage::Copy, remove).await {
                Ok(true) => {
                    let (bucket, page) = (bucket.0, place.page);
                    tracing::warn!(bucket, page, "unreadable page replaced");
                    meters::page_replaced();
                }
                Ok(false) => left += 1,
                Err(error) if error.is_damage() => {
                    tracing::error!(bucket = bucket.0, %error, "removing an unreadable page failed");
                    left += 1;
                }
                Err(error) => return Err(error),
            }
        }
        Ok(left)
    }
}
