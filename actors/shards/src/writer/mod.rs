//! The writer: one actor of a node. It numbers the records of its shards, packs them into frames, compresses them and
//! writes them to the journal, and it stores the frames of primaries on other nodes. A record is committed when every
//! replica of its shard has it. The assemblers receive committed records before clients are acknowledged.
//!
//! While one write is on its way to the disk, the next frames are built; records that arrive meanwhile share them. Alone,
//! an idle writer writes a single request at once. In a cluster it waits for more (`batching`).
//!
//! | part of the state | module |
//! |---|---|
//! | role and assembler of each shard | `local_shard`, `roles` |
//! | records without a number | `queue`, `numbering` |
//! | frames to build and to write | `pipeline`, `frames`, `batching` |
//! | paused shards | `pauses` |
//! | followers of shards that are led here | `feeds`, `attachments`, `handover` |
//! | shards that are followed here | `followers`, `beginnings` |

mod attachments;
mod batching;
mod beginnings;
mod feeds;
mod followers;
mod frames;
mod handover;
mod local_shard;
mod numbering;
mod pauses;
mod pipeline;
mod queue;
mod roles;
mod work;

use std::sync::Arc;
use std::sync::atomic::Ordering;

use ractor::{Actor, ActorProcessingErr, ActorRef, SupervisionEvent};
use spandrel_cluster::ShardProgress;
use spandrel_link::Link;
use spandrel_model::error::PortError;
use spandrel_model::ids::{NodeId, ShardId, Term};
use spandrel_model::verdict::VerdictRecord;
use spandrel_raft::ClusterState;
use spandrel_runtime::limits::{MAX_MESSAGE_BYTES, PRESSURE_RETRY_MS};
use spandrel_runtime::{AssemblerMessage, Generation, Shared};
use spandrel_storage::journal::LsnRange;
use tokio::sync::oneshot;

use crate::replication::{Attachment, BeginShard, Begun, CaughtUp};
use attachments::Resyncs;
pub(crate) use batching::BatchDelay;
use feeds::Feeds;
use followers::FollowedShards;
use local_shard::LocalShards;
use pauses::Pauses;
use pipeline::{Built, Pipeline};
use queue::Queue;
pub use work::DISK_RESERVE;
use work::Record;
pub(crate) use work::{
    Append, AppendAnswer, CommitNotice, ForwardedFrame, NOT_DURABLE, Part, REPACK, ReplicaFrame,
    Replication, Ticket, disk_reserve,
};

/// zstd level of frames: -1 to 1 cost the same and 1 compresses best of them (measured).
pub(crate) const FRAME_LEVEL: i32 = 1;

/// The messages of the writer. Spans carry their credit; verdicts are bounded by the entries that they decide.
pub(crate) enum WriterMessage {
    Append(Append),
    /// Frames of spans that entry nodes built.
    Forwarded(Box<ForwardedFrame>),
    /// Verdicts of an assembler, and the leadership generation in which it decided them.
    Verdicts(ShardId, Generation, Vec<VerdictRecord>),
    /// Verdicts that the shard has already, repeated for joining replicas.
    RepeatedVerdicts(ShardId, Vec<VerdictRecord>, Ticket),
    Built(Built),
    Committed(Result<(), String>),
    /// A new map of the cluster.
    Map(Arc<ClusterState>),
    /// A follower has stored the records of these frames, or has refused them (`true`).
    Fed(NodeId, Vec<(Vec<LsnRange>, bool)>),
    /// A follower has caught up this far, or has failed. The flag says that it has diverged and needs a resync.
    Attached(NodeId, Box<Attachment>, Result<CaughtUp, bool>),
    /// A resync of replicas that joined in these attempts has ended; the flag says whether it succeeded.
    Resynced(ShardId, Term, Vec<(NodeId, u64)>, bool),
    /// A node has the history of these shards, which it has joined in these terms and attempts.
    HasHistory(NodeId, Vec<(ShardId, Term, u64)>),
    /// Frames of a primary on another node.
    Replicate(Box<Replication>),
    /// A primary on another node begins a term with this follower, by the map of this epoch.
    Begin(NodeId, u64, Vec<BeginShard>, oneshot::Sender<Vec<Begun>>),
    /// Disk and assemblers are prepared for a beginning.
    Prepared(NodeId, Vec<BeginShard>, oneshot::Sender<Vec<Begun>>),
    /// Pause the writes of a shard. The answer is true once no record of it is in flight, false when this node does not
    /// lead it or one of these joining replicas is not complete.
    PauseWrites(ShardId, Term, Vec<NodeId>, oneshot::Sender<bool>),
    ResumeWrites(ShardId, Term),
    /// Return the epoch of the map, and the progress of the shards that this node leads.
    Progress(oneshot::Sender<(u64, Vec<ShardProgress>)>),
    Tick(u64),
    /// The next batch has waited long enough.
    BatchReady,
    /// Committed records of followed shards are due at their assemblers.
    Follow,
    /// Answer when all earlier records are committed.
    Drain(oneshot::Sender<()>),
    /// The node stops: new spans are refused from now on, so that their senders offer them to the next primary.
    RefuseSpans,
}

impl ractor::Message for WriterMessage {}

/// Small, because a message is copied several times on its way through a mailbox.
const _: () = assert!(size_of::<WriterMessage>() <= MAX_MESSAGE_BYTES);

/// The actor.
pub(crate) struct Writer;

/// The arguments of the writer's start.
pub(crate) struct WriterArguments {
    pub(crate) shared: Arc<Shared>,
    /// The assembler of each shard.
    pub(crate) assemblers: Vec<ActorRef<AssemblerMessage>>,
    pub(crate) link: Arc<dyn Link>,
    pub(crate) batch_delay: Arc<BatchDelay>,
    /// The replicated state after this process registered. What the node leads by it, it leads as an earlier process did.
    pub(crate) state: Arc<ClusterState>,
}

/// The state of the writer.
///
/// Invariants: at most one build and one write are under way; frames become durable in the order in which they were
/// queued; no frame holds both spans and verdicts, or shards with different followers.
pub(crate) struct WriterState {
    shared: Arc<Shared>,
    link: Arc<dyn Link>,
    map: Arc<ClusterState>,
    shards: LocalShards,
    pauses: Pauses,
    queue: Queue,
    pipeline: Pipeline,
    feeds: Feeds,
    resyncs: Resyncs,
    followed: FollowedShards,
    drains: Vec<oneshot::Sender<()>>,
    refuses_spans: bool,
    /// Why the journal cannot be written any more.
    failed: Option<String>,
}

impl Actor for Writer {
    type Msg = WriterMessage;
    type State = WriterState;
    type Arguments = WriterArguments;

    async fn pre_start(
        &self,
        myself: ActorRef<WriterMessage>,
        arguments: WriterArguments,
    ) -> Result<WriterState, ActorProcessingErr> {
        let storage = &arguments.shared.storage;
        let found = arguments.state.shard_map.iter().map(|record| record.term);
        let found: Vec<Term> = found.collect();
        for (shard, term) in (0u16..).map(ShardId).zip(&found) {
            storage.checkpoints.start_in_term(shard, *term);
        }
        let last = |shard| storage.journal.last_valid(shard);
        let mut state = WriterState {
            shards: LocalShards::new(arguments.assemblers, &found, last),
            shared: arguments.shared,
            link: arguments.link,
            map: Arc::clone(&arguments.state),
            pauses: Pauses::default(),
            queue: Queue::default(),
            pipeline: Pipeline::new(arguments.batch_delay)?,
            feeds: Feeds::new(),
            resyncs: Resyncs::default(),
            followed: FollowedShards::default(),
            drains: Vec::new(),
            refuses_spans: false,
            failed: None,
        };
        state.adopt(&myself, arguments.state).await?;
        Ok(state)
    }

    async fn handle(
        &self,
        myself: ActorRef<WriterMessage>,
        message: WriterMessage,
        state: &mut WriterState,
    ) -> Result<(), ActorProcessingErr> {
        match message {
            WriterMessage::Append(append) => {
                let parts = append.parts.into_iter().map(Record::Spans);
                parts.for_each(|part| state.enqueue(part));
            }
            WriterMessage::Forwarded(frame) => state.queue.forwarded.push(*frame),
            WriterMessage::Verdicts(shard, generation, records) => {
                // The assembler may not know yet that another node decides, or has decided meanwhile.
                let shard_here = state.shards.get(shard);
                if shard_here.is_some_and(|shard| shard.generation == generation) {
                    state.enqueue(Record::Verdicts(shard, records.into(), None));
                }
            }
            WriterMessage::RepeatedVerdicts(shard, records, ticket) => {
                state.enqueue(Record::Verdicts(shard, records.into(), Some(ticket)));
            }
            WriterMessage::Built(built) => {
                state.built(built);
                state.commit(&myself);
            }
            WriterMessage::Committed(result) => state.committed(&myself, result),
            // Boxed: every message would carry the room for it.
            WriterMessage::Map(map) => Box::pin(state.adopt(&myself, map)).await?,
            WriterMessage::Fed(node, frames) => state.fed(node, &frames),
            WriterMessage::Attached(node, attachment, outcome) => {
                state.attached(&myself, node, *attachment, outcome);
            }
            WriterMessage::Resynced(shard, term, nodes, done) => {
                state.resynced(shard, term, &nodes, done);
            }
            WriterMessage::HasHistory(node, joined) => state.has_history(node, &joined),
            WriterMessage::Replicate(replication) => state.replicate(*replication),
            WriterMessage::Begin(from, epoch, shards, reply) => {
                state.followed.early.push((epoch, (from, shards, reply)));
                state.announce_known();
            }
            WriterMessage::Prepared(from, shards, reply) => state.begin(from, &shards, reply),
            WriterMessage::PauseWrites(shard, term, joining, reply) => {
                state.pause_for_keeper(shard, term, (joining, reply));
            }
            WriterMessage::ResumeWrites(shard, term) => state.resume_for_keeper(shard, term),
            WriterMessage::Progress(reply) => {
                let _ = reply.send((state.map.epoch, state.progress()));
            }
            WriterMessage::Tick(tick) if state.feeds.is_current(tick) => state.tick(&myself),
            // An earlier tick replaced this one. Records that waited for more are handled below.
            WriterMessage::Tick(_) | WriterMessage::BatchReady => {}
            WriterMessage::Follow => {
                state.followed.is_scheduled = false;
                state.send_followed_commits();
            }
            WriterMessage::RefuseSpans => state.refuses_spans = true,
            WriterMessage::Drain(reply) => {
                state.queue.is_urgent = true;
                state.drains.push(reply);
            }
        }
        if state.failed.is_none() {
            state.number_forwarded();
            state.build(&myself);
            state.commit(&myself);
        }
        if let Some(reason) = &state.failed {
            let reason = reason.clone();
            state.refuse_all(&reason);
            return Ok(());
        }
        state.feed();
        state.show_queue();
        state.answer_drains();
        if state.feeds.ticks_soon {
            state.start_ticking(&myself);
        }
        state.schedule_followed_commits(&myself);
        Ok(())
    }

    /// Feeders start and stop with the followers. One that fails takes the writer with it, and so the node.
    async fn handle_supervisor_evt(
        &self,
        _: ActorRef<WriterMessage>,
        event: SupervisionEvent,
        _: &mut WriterState,
    ) -> Result<(), ActorProcessingErr> {
        match event {
            SupervisionEvent::ActorFailed(_, error) => Err(error),
            _ => Ok(()),
        }
    }
}

impl WriterState {
    /// Whether other nodes send frames here, or get frames.
    fn has_peers(&self) -> bool {
        self.map.nodes.len() > 1
    }

    fn show_queue(&self) {
        let bytes = self.queue.bytes() + self.pipeline.waiting_bytes();
        let shown = &self.shared.gauges.writer_bytes;
        shown.store(bytes as u64, Ordering::Relaxed);
    }

    /// Answers drains when everything before them is committed: no record waits, is built, is written or lacks a replica.
    fn answer_drains(&mut self) {
        let is_quiet = self.queue.is_empty()
            && self.queue.forwarded.is_empty()
            && !self.pauses.has_deferred()
            && self.pipeline.is_idle();
        let mut led = self.shards.all_led();
        if is_quiet && !self.drains.is_empty() && led.all(|(_, primary)| primary.is_all_committed())
        {
            for reply in self.drains.drain(..) {
                let _ = reply.send(());
            }
        }
    }

    fn fail(&mut self, reason: String) {
        tracing::error!(reason, "the journal cannot be written, stopping");
        (self.shared.env.halt)(&reason);
        self.failed = Some(reason);
    }

    fn refuse_all(&mut self, reason: &str) {
        let deferred = self.pauses.take_deferred().filter_map(Record::into_spans);
        let mut refused: Vec<Part> = self.queue.take_spans().chain(deferred).collect();
        for (_, primary) in self.shards.all_led_mut() {
            let numbered = primary.take_uncommitted().into_iter();
            refused.extend(numbered.filter_map(|(_, work)| work.into_spans()));
        }
        for part in refused {
            let message = format!("the journal cannot be written: {reason}");
            let error = PortError::unavailable("journal_failed", message, PRESSURE_RETRY_MS);
            part.ticket.fail(error);
        }
        self.pipeline.clear();
    }
}
