//! The followers of the shards that this node leads: they get frames as these are built, and commit positions.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use ractor::{Actor, ActorProcessingErr, ActorRef};
use spandrel_cluster::{PrimaryShard, Replica, ReplicaPhase};
use spandrel_model::ids::NodeId;
use spandrel_runtime::Site;
use spandrel_storage::journal::{EncodedFrame, LsnRange};
use tokio::task::AbortHandle;
use tokio::time::Instant;

use super::pipeline::Landing;
use super::work::Record;
use super::{CommitNotice, WriterMessage, WriterState};
use crate::limits::{
    REPLICATION_NOTICE_MS, REPLICATION_QUIET_TICK_MS, REPLICATION_TICK_MS, STALL_LOG_MS,
};
use crate::replication::{FedFrame, Feeder, FeederArguments, FeederMessage};

/// The feeders, one for each node that follows a shard of this one, and the ticks that look after them.
pub(super) struct Feeds {
    feeders: BTreeMap<NodeId, ActorRef<FeederMessage>>,
    /// Frames that go out once the current message is handled.
    outgoing: BTreeMap<NodeId, Vec<FedFrame>>,
    /// A follower lacks a commit position, or was lost.
    pub(super) ticks_soon: bool,
    /// Number of the next tick.
    tick: u64,
    /// When the next tick comes, and its timer; only while there are followers.
    due: Option<(Instant, AbortHandle)>,
    last_stall_check: Instant,
}

impl Feeds {
    pub(super) fn new() -> Self {
        Self {
            feeders: BTreeMap::new(),
            outgoing: BTreeMap::new(),
            ticks_soon: false,
            tick: 0,
            due: None,
            last_stall_check: Instant::now(),
        }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.feeders.is_empty()
    }

    /// Whether no earlier tick has replaced this one.
    pub(super) fn is_current(&self, tick: u64) -> bool {
        tick == self.tick
    }
}

impl WriterState {
    /// Starts a feeder for each follower of a shard that is led here, and stops the others.
    pub(super) async fn adopt_feeders(
        &mut self,
        myself: &ActorRef<WriterMessage>,
    ) -> Result<(), ActorProcessingErr> {
        let followers = self.shards.all_led().flat_map(|(_, led)| &led.replicas);
        let mut wanted: Vec<NodeId> = followers.map(|replica| replica.node).collect();
        wanted.sort_unstable();
        wanted.dedup();
        self.feeds.feeders.retain(|node, feeder| {
            let stays = wanted.binary_search(node).is_ok();
            if !stays {
                feeder.stop(None);
            }
            stays
        });
        for node in wanted {
            if self.feeds.feeders.contains_key(&node) {
                continue;
            }
            let arguments = FeederArguments {
                shared: Arc::clone(&self.shared),
                link: Arc::clone(&self.link),
                node,
                writer: myself.clone(),
            };
            let spawned = Actor::spawn_linked(None, Feeder, arguments, myself.get_cell()).await?;
            self.feeds.feeders.insert(node, spawned.0);
        }
        Ok(())
    }

    /// Sends a frame of this node to its followers and adds it to the next write.
    pub(super) fn ready(&mut self, frame: EncodedFrame, followers: &[NodeId]) {
        // Only with followers: it copies the filter.
        let sent = (!followers.is_empty()).then(|| frame.to_send());
        for (node, sent) in followers.iter().zip(sent.iter().cycle()) {
            self.feeds
                .outgoing
                .entry(*node)
                .or_default()
                .push(FedFrame {
                    frame: sent.clone(),
                    ranges: frame.ranges().to_vec(),
                });
        }
        let landing = Landing::Own(frame.ranges().to_vec());
        self.pipeline.add(frame, landing);
    }

    /// Sends followers their frames, and with them the commit positions that have changed.
    pub(super) fn feed(&mut self) {
        for (node, frames) in std::mem::take(&mut self.feeds.outgoing) {
            let committed = self.notices(node);
            if let Some(feeder) = self.feeds.feeders.get(&node)
                && !(frames.is_empty() && committed.is_empty())
            {
                let _ = feeder.cast(FeederMessage::Send(frames, committed));
            }
        }
    }

    /// The commit positions that have changed since the follower was last notified.
    fn notices(&mut self, node: NodeId) -> Vec<CommitNotice> {
        let mut notices = Vec::new();
        for (shard, primary) in self.shards.all_led_mut() {
            let (term, lsn) = (primary.term, primary.commit);
            let Some(replica) = primary.replica_mut(node) else {
                continue;
            };
            if replica.phase == ReplicaPhase::Live && replica.notified < lsn {
                replica.notified = lsn;
                notices.push(CommitNotice { shard, term, lsn });
            }
        }
        notices
    }

    /// A follower has stored the records of frames, or has refused them.
    pub(super) fn fed(&mut self, node: NodeId, frames: &[(Vec<LsnRange>, bool)]) {
        let ranges = frames
            .iter()
            .flat_map(|(ranges, refused)| ranges.iter().map(|range| (range, *refused)));
        for (range, refused) in ranges.clone() {
            let Some(primary) = self.shards.led_mut(range.shard) else {
                continue;
            };
            if !refused {
                primary.acked(node, range.last);
                continue;
            }
            // A replica that catches up meanwhile reports frames that it refused before.
            let is_live = |replica: &mut Replica| replica.phase == ReplicaPhase::Live;
            if primary.replica_mut(node).is_some_and(is_live) {
                primary.detach(node);
                self.feeds.ticks_soon = true;
            }
        }
        self.advance(ranges.map(|(range, _)| range.shard).collect());
    }

    /// Notifies followers of commit positions, and attaches those that refused frames or are joining.
    pub(super) fn tick(&mut self, myself: &ActorRef<WriterMessage>) {
        self.feeds.due = None;
        self.feeds.ticks_soon = false;
        self.queue.is_urgent |= !self.queue.is_empty();
        self.log_stalls();
        for node in self.feeds.feeders.keys() {
            if !self.shared.env.buggify.triggers(Site::NoticeLate) {
                self.feeds.outgoing.entry(*node).or_default();
            }
        }
        self.attach_replicas(myself);
        self.ask_for_history(myself);
        for shard in self.shards.ids() {
            self.start_resync(myself, shard);
        }
        self.start_ticking(myself);
    }

    /// Ticks while there are followers: soon when one lacks a commit position or records, else now and then.
    pub(super) fn start_ticking(&mut self, myself: &ActorRef<WriterMessage>) {
        if self.feeds.is_empty() {
            return;
        }
        let is_live = |replica: &Replica| replica.phase == ReplicaPhase::Live;
        let mut led = self.shards.all_led();
        let pause = if led.any(|(_, led)| !led.replicas.iter().all(is_live)) {
            REPLICATION_TICK_MS
        } else if self.feeds.ticks_soon {
            REPLICATION_NOTICE_MS
        } else {
            REPLICATION_QUIET_TICK_MS
        };
        drop(led);
        let pause = Duration::from_millis(pause);
        let due = Instant::now() + pause;
        if let Some((at, timer)) = &self.feeds.due {
            if *at <= due {
                return;
            }
            timer.abort();
        }
        self.feeds.tick += 1;
        let tick = self.feeds.tick;
        let timer = myself.send_after(pause, move || WriterMessage::Tick(tick));
        self.feeds.due = Some((due, timer.abort_handle()));
    }

    /// Logs the shards whose records have waited for a replica since the last check.
    fn log_stalls(&mut self) {
        let now = Instant::now();
        let since = now.duration_since(self.feeds.last_stall_check);
        if since < Duration::from_millis(STALL_LOG_MS) {
            return;
        }
        self.feeds.last_stall_check = now;
        for (shard, primary) in self.shards.all_led_mut() {
            if primary.has_stalled() {
                log_stall(shard.0, primary, self.pauses.reasons(shard));
            }
        }
    }
}

fn log_stall(shard: u16, primary: &PrimaryShard<Record>, pauses: &[impl std::fmt::Debug]) {
    let replicas = primary.replicas.iter().map(|replica| {
        let (node, phase) = (replica.node.0, replica.phase);
        format!("node {node} {phase:?} at {}", replica.acked.0)
    });
    let replicas: Vec<String> = replicas.collect();
    tracing::warn!(
        shard,
        term = primary.term.0,
        last = primary.last.0,
        local = primary.local.0,
        commit = primary.commit.0,
        ?replicas,
        ?pauses,
        "records wait for a replica"
    );
}
