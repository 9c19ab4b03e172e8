//! Building frames and writing them to the journal: at most one of each is under way.

use std::sync::Arc;

use ractor::ActorRef;
use spandrel_model::ids::{NodeId, ShardId};
use spandrel_runtime::{ShardCommit, Stage};
use spandrel_storage::journal::{EncodedFrame, FrameBuilder, JournalError, LsnRange};
use tokio::sync::oneshot;

use super::batching::{BatchDelay, Batching};
use super::frames::{BuiltFrame, build_frames};
use super::local_shard::Role;
use super::work::{ReplicaFrame, Ticket};
use super::{FRAME_LEVEL, WriterMessage, WriterState};
use crate::limits::{FORWARD_BYTES, FRAME_RAW_BYTES, MAX_READY_FRAMES};
use crate::replication::{BeginShard, Begun, Refusals, ReplicateReply};

/// A step that follows once everything before it is durable.
pub(super) enum Landing {
    /// The records of a frame of this node are durable here.
    Own(Vec<LsnRange>),
    /// A frame of another primary is durable here.
    Replica(ReplicaFrame),
    /// A primary gets its answer.
    Replied(ReplicateReply, Refusals),
    /// A primary begins with this node as its follower.
    Begin(NodeId, Vec<BeginShard>, oneshot::Sender<Vec<Begun>>),
}

/// Frames that were built.
pub(crate) struct Built {
    builder: Box<FrameBuilder>,
    /// A frame that cannot be built cannot be written either: the node stops.
    frames: Result<Vec<BuiltFrame>, String>,
}

/// Frames between the queue and the disk.
pub(super) struct Pipeline {
    /// Absent during a build.
    builder: Option<Box<FrameBuilder>>,
    /// Frames for the next write.
    frames: Vec<EncodedFrame>,
    /// Their raw bytes.
    frame_bytes: usize,
    /// Steps after the next write, in the order of their frames.
    landings: Vec<Landing>,
    /// Steps after the write that is under way.
    writing: Option<Vec<Landing>>,
    batching: Batching,
    batch_delay: Arc<BatchDelay>,
}

impl Pipeline {
    pub(super) fn new(batch_delay: Arc<BatchDelay>) -> Result<Self, JournalError> {
        Ok(Self {
            builder: Some(Box::new(FrameBuilder::new(FRAME_LEVEL)?.with_filters())),
            frames: Vec::new(),
            frame_bytes: 0,
            landings: Vec::new(),
            writing: None,
            batching: Batching::default(),
            batch_delay,
        })
    }

    pub(super) fn is_building(&self) -> bool {
        self.builder.is_none()
    }

    /// Nothing is built, written or waits for that.
    pub(super) fn is_idle(&self) -> bool {
        !self.is_building() && self.landings.is_empty() && self.writing.is_none()
    }

    /// Raw bytes of the frames that wait for the next write.
    pub(super) fn waiting_bytes(&self) -> usize {
        self.frame_bytes
    }

    /// Adds a frame to the next write.
    pub(super) fn add(&mut self, frame: EncodedFrame, landing: Landing) {
        self.frame_bytes += frame.raw_bytes();
        self.frames.push(frame);
        self.landings.push(landing);
    }

    /// Adds a step behind everything that was added before.
    pub(super) fn add_step(&mut self, landing: Landing) {
        self.landings.push(landing);
    }

    pub(super) fn clear(&mut self) {
        self.frames.clear();
        self.frame_bytes = 0;
        self.landings.clear();
    }

    /// Whether the next write waits for more records to share it. In a cluster the first record starts the wait.
    fn waits_for_batch(&mut self, has_peers: bool, myself: &ActorRef<WriterMessage>) -> bool {
        has_peers && self.batching.waits(&self.batch_delay, myself)
    }
}

impl WriterState {
    /// Starts a build when a frame is full, or when it is urgent, has waited for more, and the disk is idle.
    pub(super) fn build(&mut self, myself: &ActorRef<WriterMessage>) {
        if self.queue.is_empty() || self.pipeline.is_building() {
            return;
        }
        let (has_peers, pipeline) = (self.has_peers(), &mut self.pipeline);
        // Frames of other primaries wait a moment for those of this node, so that one write takes all.
        let is_next = pipeline.frames.is_empty() || has_peers;
        let is_idle = self.queue.is_urgent
            && pipeline.writing.is_none()
            && is_next
            && !pipeline.waits_for_batch(has_peers, myself);
        // In a cluster a frame holds only shards with the same followers.
        let enough = if has_peers {
            FORWARD_BYTES
        } else {
            FRAME_RAW_BYTES
        };
        let is_full = self.queue.bytes() >= enough && pipeline.frames.len() < MAX_READY_FRAMES;
        if !(is_idle || is_full) {
            return;
        }
        let Some(mut builder) = pipeline.builder.take() else {
            return;
        };
        let (groups, bytes) = self.take_groups();
        if groups.is_empty() {
            self.pipeline.builder = Some(builder);
            return;
        }
        let build = move || {
            let frames = build_frames(&mut builder, groups);
            Built {
                frames: frames.map_err(|error| error.to_string()),
                builder,
            }
        };
        if bytes <= self.shared.env.inline_work_bytes() {
            let built = self.shared.measured(Stage::Frame, build);
            return self.built(built);
        }
        self.pipeline.batching.joins = is_idle;
        let (shared, myself) = (Arc::clone(&self.shared), myself.clone());
        let job = async move {
            let built = shared.block(Stage::Frame, build).await;
            // The node is stopping when the writer is gone.
            let _ = myself.cast(WriterMessage::Built(built));
        };
        self.shared.spawn_job("writer", job);
    }

    pub(super) fn built(&mut self, built: Built) {
        self.pipeline.builder = Some(built.builder);
        self.pipeline.batching.joins = false;
        let frames = match built.frames {
            Ok(frames) => frames,
            Err(reason) => return self.fail(reason),
        };
        for built in frames {
            self.ready(built.frame, &built.followers);
        }
    }

    /// Writes all frames that are ready, unless a write is under way.
    pub(super) fn commit(&mut self, myself: &ActorRef<WriterMessage>) {
        let (has_peers, pipeline) = (self.has_peers(), &mut self.pipeline);
        if pipeline.writing.is_some() || pipeline.landings.is_empty() || self.failed.is_some() {
            return;
        }
        // A step without a frame needs no disk and does not wait.
        if !pipeline.frames.is_empty()
            && (pipeline.batching.joins || pipeline.waits_for_batch(has_peers, myself))
        {
            return;
        }
        let frames = std::mem::take(&mut pipeline.frames);
        pipeline.frame_bytes = 0;
        if !frames.is_empty() {
            pipeline.batching.began();
        }
        pipeline.writing = Some(std::mem::take(&mut pipeline.landings));
        let (shared, myself) = (Arc::clone(&self.shared), myself.clone());
        let job = async move {
            let result = if frames.is_empty() {
                Ok(())
            } else {
                let (journal, now) = (Arc::clone(&shared.storage.journal), shared.env.now());
                let commit = move || journal.commit(&frames, now).map(drop);
                shared.pressure.disk_hang.commit_started();
                let result = shared.block(Stage::Commit, commit).await;
                shared.pressure.disk_hang.commit_ended();
                result.map_err(|error| error.to_string())
            };
            let _ = myself.cast(WriterMessage::Committed(result));
        };
        self.shared.spawn_job("writer", job);
    }

    pub(super) fn committed(
        &mut self,
        myself: &ActorRef<WriterMessage>,
        result: Result<(), String>,
    ) {
        self.pipeline.batching.ended(&self.pipeline.batch_delay);
        let landings = self.pipeline.writing.take().unwrap_or_default();
        if let Err(reason) = result {
            // Never retried: what the kernel still holds after a failed fsync is unknown. A restart reads the disk.
            return self.fail(reason);
        }
        let mut touched = Vec::new();
        let mut replies = Vec::new();
        for landing in landings {
            match landing {
                Landing::Own(ranges) => {
                    for range in ranges {
                        if let Some(primary) = self.shards.led_mut(range.shard) {
                            primary.durable_here(range.last);
                        }
                        touched.push(range.shard);
                    }
                }
                Landing::Replica(frame) => self.landed(frame, &mut touched),
                Landing::Replied(reply, refused) => replies.push((reply, refused)),
                Landing::Begin(from, shards, reply) => self.prepare(myself, from, shards, reply),
            }
        }
        self.advance(touched);
        for (reply, refused) in replies {
            reply.send(&refused);
        }
    }

    /// Sends the records of these shards that are committed now to their assemblers, then acknowledges their clients.
    /// Nobody waits for the records of followed shards, which go out in larger steps.
    pub(super) fn advance(&mut self, mut touched: Vec<ShardId>) {
        touched.sort_unstable();
        touched.dedup();
        let mut tickets = Vec::new();
        for id in touched {
            let Some(shard) = self.shards.get_mut(id) else {
                continue;
            };
            let primary = match &mut shard.role {
                Role::None => continue,
                Role::Follower(_) => {
                    self.followed.note_commit(id);
                    continue;
                }
                Role::Primary(primary) => primary,
            };
            let committed = primary.advance().into_iter().map(|(lsn, work)| {
                let (commit, ticket) = work.into_commit(lsn);
                tickets.extend(ticket);
                commit
            });
            let commits: Vec<ShardCommit> = committed.collect();
            self.feeds.ticks_soon |= !commits.is_empty();
            if primary.is_settled() {
                self.pauses.term_settled(id);
            }
            if cfg!(debug_assertions) {
                primary.check();
            }
            shard.send_commits(commits);
            shard.note_commit(&self.shared.storage.checkpoints);
            self.answer_keeper(id);
        }
        tickets.into_iter().for_each(Ticket::durable);
    }
}
