//! Handles requests of other nodes about shards: spans for those led here, frames and `Begin` requests for those
//! followed here.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use parking_lot::Mutex;
use prost::Message;
use ractor::ActorRef;
use spandrel_assembler::CompiledSettings;
use spandrel_link::{Caller, IncomingCall, PeerHandler};
use spandrel_model::credit::Credit;
use spandrel_model::ids::{Lsn, NodeId, ShardId, Term};
use spandrel_model::verdict::VerdictRecord;
use spandrel_raft::ClusterState;
use spandrel_runtime::wire::{self, shards_answer, shards_request};
use spandrel_runtime::{RecordSpans, ReplicaRecord, Shared, Stage};
use spandrel_storage::journal::{
    EncodedFrame, FrameBatch, FrameScan, RecordHead, RecordKind, SentFrame,
};
use tokio::sync::{mpsc, oneshot, watch};
use tokio::time::Instant;

use crate::history;
use crate::limits::{
    BEGIN_DEADLINE_MS, ENTRY_BYTES_PER_SPAN, ENTRY_BYTES_PER_TRACE, FRAME_RATIO,
    INTAKE_CREDIT_WAIT_MS, INTAKE_RETRY_MS,
};
use crate::route::{full_traces, take_forwarded};
use crate::writer::{BatchDelay, CommitNotice, ReplicaFrame, Replication, WriterMessage};

/// The handler of the peer service `Shards`.
pub(crate) struct Intake {
    parts: Arc<Parts>,
    /// One queue per node, so that its requests to followers are handled in order.
    queues: Mutex<BTreeMap<NodeId, mpsc::UnboundedSender<OrderedRequest>>>,
}

struct Parts {
    shared: Arc<Shared>,
    writer: ActorRef<WriterMessage>,
    cluster: watch::Receiver<Arc<ClusterState>>,
    batch_delay: Arc<BatchDelay>,
}

/// A request whose order matters. The link bounds how many are in flight.
struct OrderedRequest {
    body: shards_request::Body,
    arrived: Instant,
    reply: oneshot::Sender<Result<Bytes, String>>,
}

/// A shard in a `Begin` request (see shards.proto).
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct BeginShard {
    pub(crate) shard: ShardId,
    pub(crate) term: Term,
    pub(crate) keep: Option<Lsn>,
    pub(crate) fill: bool,
    pub(crate) attempt: u64,
    pub(crate) settled: Lsn,
}

impl BeginShard {
    pub(crate) fn to_wire(self) -> wire::BeginShard {
        wire::BeginShard {
            shard: u32::from(self.shard.0),
            term: self.term.0,
            keep: self.keep.map(|lsn| lsn.0),
            fill: self.fill,
            attempt: self.attempt,
            settled: self.settled.0,
        }
    }

    fn from_wire(wire: &wire::BeginShard) -> Option<Self> {
        Some(Self {
            shard: ShardId(u16::try_from(wire.shard).ok()?),
            term: Term(wire.term),
            keep: wire.keep.map(Lsn),
            fill: wire.fill,
            attempt: wire.attempt,
            settled: Lsn(wire.settled),
        })
    }
}

/// The response to it: the follower's last record, or why it refuses and whether it needs a resync.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Begun {
    pub(crate) shard: ShardId,
    pub(crate) outcome: Result<Lsn, (String, bool)>,
    /// The state of its assembler matches all its records.
    pub(crate) whole: bool,
}

impl Begun {
    fn to_wire(&self) -> wire::BegunShard {
        let (last, refused, diverged) = match &self.outcome {
            Ok(last) => (last.0, String::new(), false),
            Err((reason, diverged)) => (0, reason.clone(), *diverged),
        };
        wire::BegunShard {
            shard: u32::from(self.shard.0),
            last,
            refused,
            unfit: diverged,
            whole: self.whole,
        }
    }

    pub(crate) fn from_wire(wire: &wire::BegunShard) -> Option<Self> {
        let outcome = if wire.refused.is_empty() {
            Ok(Lsn(wire.last))
        } else {
            Err((wire.refused.clone(), wire.unfit))
        };
        Some(Self {
            shard: ShardId(u16::try_from(wire.shard).ok()?),
            outcome,
            whole: wire.whole,
        })
    }
}

impl Intake {
    pub(crate) fn new(
        shared: Arc<Shared>,
        writer: ActorRef<WriterMessage>,
        cluster: watch::Receiver<Arc<ClusterState>>,
        batch_delay: Arc<BatchDelay>,
    ) -> Self {
        let parts = Parts {
            shared,
            writer,
            cluster,
            batch_delay,
        };
        Self {
            parts: Arc::new(parts),
            queues: Mutex::default(),
        }
    }

    fn enqueue(&self, from: NodeId, ordered: OrderedRequest) {
        let mut queues = self.queues.lock();
        let queue = queues.entry(from).or_insert_with(|| {
            let (sender, mut calls) = mpsc::unbounded_channel::<OrderedRequest>();
            let parts = Arc::clone(&self.parts);
            self.parts.shared.spawn_job("intake", async move {
                while let Some(call) = calls.recv().await {
                    parts.handle_ordered(from, call).await;
                }
            });
            sender
        });
        // The receiver ends only with the runtime.
        let _ = queue.send(ordered);
    }
}

impl PeerHandler for Intake {
    fn deliver(&self, call: IncomingCall) {
        let Caller::Node(from) = call.from else {
            let _ = call
                .reply
                .send(Err("the sender is not a member of the cluster".to_owned()));
            return;
        };
        let body = match wire::ShardsRequest::decode(call.request) {
            Ok(request) => request.body,
            Err(error) => {
                let _ = call.reply.send(Err(error.to_string()));
                return;
            }
        };
        match body {
            None => {
                let _ = call.reply.send(Err("an empty request".to_owned()));
            }
            Some(shards_request::Body::Forward(forward)) => {
                let (parts, reply) = (Arc::clone(&self.parts), call.reply);
                self.parts.shared.spawn_job("intake", async move {
                    let answer = parts.take_forward(forward).await;
                    let _ = reply.send(Ok(encode(shards_answer::Body::Forward(answer))));
                });
            }
            Some(shards_request::Body::History(request)) => {
                let (shared, reply) = (Arc::clone(&self.parts.shared), call.reply);
                self.parts.shared.spawn_job("history", async move {
                    let answer = history::export(&shared, request).await;
                    let answer = answer.map(shards_answer::Body::History).map(encode);
                    let _ = reply.send(answer.map_err(|error| error.to_string()));
                });
            }
            Some(shards_request::Body::HasHistory(asked)) => {
                let shards = history::without_gap(&self.parts.shared, asked);
                let _ = call
                    .reply
                    .send(Ok(encode(shards_answer::Body::HasHistory(shards))));
            }
            Some(body) => self.enqueue(
                from,
                OrderedRequest {
                    body,
                    arrived: Instant::now(),
                    reply: call.reply,
                },
            ),
        }
    }
}

impl Parts {
    /// Accepts spans for shards that are led here.
    async fn take_forward(&self, forward: wire::Forward) -> wire::ForwardAnswer {
        if forward.has_backlog {
            self.batch_delay.hurry();
        }
        let frames = SentFrame::join(forward.frames, forward.scans, forward.filters);
        let answer = match take_forwarded(&self.shared, &self.writer, frames.collect()).await {
            Ok(refused) => wire::ForwardAnswer {
                refused: refused.iter().map(|shard| u32::from(shard.0)).collect(),
                ..wire::ForwardAnswer::default()
            },
            Err(error) => wire::ForwardAnswer {
                code: error.code.to_owned(),
                unavailable: error.message,
                ..wire::ForwardAnswer::default()
            },
        };
        wire::ForwardAnswer {
            full_traces: full_traces(&self.shared),
            ..answer
        }
    }

    /// Handles a request in its turn. The response is sent later, while the next request is handled.
    async fn handle_ordered(&self, from: NodeId, call: OrderedRequest) {
        let OrderedRequest {
            body,
            arrived,
            reply,
        } = call;
        // The caller's deadline has passed, and it will send the same again.
        if reply.is_closed() {
            return;
        }
        match body {
            shards_request::Body::Replicate(replicate) => {
                let wait = CreditWait {
                    until: arrived + Duration::from_millis(INTAKE_CREDIT_WAIT_MS),
                    caller: &reply,
                };
                let frames = SentFrame::join(replicate.frames, replicate.scans, replicate.filters);
                let frames = match self.read(frames, &wait).await {
                    Ok(frames) => frames,
                    Err(reason) => {
                        let _ = reply.send(Err(reason));
                        return;
                    }
                };
                let committed = replicate.committed.iter().filter_map(|notice| {
                    Some(CommitNotice {
                        shard: ShardId(u16::try_from(notice.shard).ok()?),
                        term: Term(notice.term),
                        lsn: Lsn(notice.lsn),
                    })
                });
                let shared = Arc::clone(&self.shared);
                let replication = Replication {
                    from,
                    catch_up: replicate.catch_up.map(|one| (Term(one.term), one.attempt)),
                    frames,
                    committed: committed.collect(),
                    reply: ReplicateReply { shared, reply },
                };
                let replicate = WriterMessage::Replicate(Box::new(replication));
                let _ = self.writer.cast(replicate);
            }
            shards_request::Body::Begin(begin) => {
                if let Err(reason) = self.wait_for_epoch(begin.epoch).await {
                    let _ = reply.send(Err(reason));
                    return;
                }
                let shards = begin.shards.iter().filter_map(BeginShard::from_wire);
                let (answered, answer) = oneshot::channel();
                let begin = WriterMessage::Begin(from, begin.epoch, shards.collect(), answered);
                let _ = self.writer.cast(begin);
                self.shared.spawn_job("intake", async move {
                    let Ok(begun) = answer.await else { return };
                    let answer = wire::BeginAnswer {
                        shards: begun.iter().map(Begun::to_wire).collect(),
                    };
                    let _ = reply.send(Ok(encode(shards_answer::Body::Begin(answer))));
                });
            }
            _ => {}
        }
    }

    /// Waits until this node's shard map is at least as new as the sender's.
    async fn wait_for_epoch(&self, epoch: u64) -> Result<(), String> {
        let mut cluster = self.cluster.clone();
        let applied = cluster.wait_for(|state| state.epoch >= epoch);
        let deadline = Duration::from_millis(BEGIN_DEADLINE_MS / 2);
        match tokio::time::timeout(deadline, applied).await {
            Ok(Ok(_)) => Ok(()),
            _ => Err(format!(
                "this node's shard map has not reached epoch {epoch}"
            )),
        }
    }

    /// Decodes frames and takes credit for them.
    async fn read(
        &self,
        frames: impl Iterator<Item = SentFrame>,
        wait: &CreditWait<'_>,
    ) -> Result<Vec<ReplicaFrame>, String> {
        let mut read = Vec::new();
        for frame in frames {
            let shared = Arc::clone(&self.shared);
            let settings = shared.settings.load();
            let work = if FrameScan::is_made_with(&frame.scan, settings.rules().interests()) {
                frame.scan.len()
            } else {
                frame.bytes.len() * FRAME_RATIO
            };
            let decode = move || Decoded::read(settings, frame);
            let decoded = self.shared.compute(Stage::Frame, work, decode);
            let decoded = decoded.await?;
            let credit = self.credit(&decoded, wait).await?;
            read.push(decoded.pay(credit));
        }
        Ok(read)
    }

    /// Takes credit for a frame. While there is none, the frame waits, and so does the primary, but only for a while.
    /// Frames with verdicts do not wait: verdicts free memory, and they are queued behind the frames that wait.
    ///
    /// # Errors
    /// When the caller has given up. The credit for its other frames is released.
    async fn credit(&self, decoded: &Decoded, wait: &CreditWait<'_>) -> Result<Credit, String> {
        let bytes = decoded.bytes();
        let nothing = "no memory credit left for frames of primaries";
        loop {
            if let Some(credit) = self.shared.pool.try_take(bytes) {
                return Ok(credit);
            }
            if decoded.batches.is_empty() || Instant::now() >= wait.until {
                crate::meters::uncovered(bytes);
                return self
                    .shared
                    .pool
                    .try_take(0)
                    .ok_or_else(|| nothing.to_owned());
            }
            tokio::time::sleep(Duration::from_millis(INTAKE_RETRY_MS)).await;
            if wait.caller.is_closed() {
                return Err("the caller has given up".to_owned());
            }
        }
    }
}

/// How long the frames of one request may wait for credit, all together.
struct CreditWait<'a> {
    until: Instant,
    caller: &'a oneshot::Sender<Result<Bytes, String>>,
}

/// A decoded frame.
struct Decoded {
    encoded: EncodedFrame,
    /// Bytes of memory that it uses.
    held: usize,
    heads: Vec<RecordHead>,
    settings: Arc<CompiledSettings>,
    batches: Vec<FrameBatch>,
    verdicts: Vec<(usize, Vec<VerdictRecord>)>,
}

/// Credit in bytes for the growth of a shard's entries by this many spans of one record. Few records have fewer than
/// three spans per trace.
pub(crate) fn growth(spans: usize) -> u64 {
    let spans = spans as u64;
    spans * ENTRY_BYTES_PER_SPAN + spans.div_ceil(3) * ENTRY_BYTES_PER_TRACE
}

impl Decoded {
    fn read(settings: Arc<CompiledSettings>, frame: SentFrame) -> Result<Self, String> {
        let interests = settings.rules().interests();
        let scanned = EncodedFrame::parse_scanned(frame.bytes.clone(), &frame.scan, interests);
        if let Some((encoded, found)) = scanned.map_err(|error| error.to_string())? {
            return Ok(Self {
                held: frame.sent_bytes() + found.memory_bytes(),
                encoded: encoded.with_sent_filter(&frame.filter),
                heads: found.heads,
                batches: found.batches,
                settings,
                verdicts: Vec::new(),
            });
        }
        let parsed = EncodedFrame::parse_both(frame.bytes);
        let (encoded, frame) = parsed.map_err(|error| error.to_string())?;
        let batches = frame.batches(settings.rules().interests());
        let mut verdicts = Vec::new();
        for (number, head) in frame.records().iter().enumerate() {
            if head.kind.is_verdicts() {
                let records = frame.verdicts(number);
                verdicts.push((number, records.map_err(|error| error.to_string())?));
            }
        }
        Ok(Self {
            heads: frame.records().to_vec(),
            batches: batches.map_err(|error| error.to_string())?,
            held: encoded.raw_bytes(),
            encoded,
            settings,
            verdicts,
        })
    }

    /// Credit in bytes for the frame and for the growth of the entries.
    fn bytes(&self) -> u64 {
        let records = self.batches.iter().flat_map(|one| &one.records);
        let growth: u64 = records.map(|(_, rows)| growth(rows.len())).sum();
        self.held as u64 + growth
    }

    fn pay(self, mut credit: Credit) -> ReplicaFrame {
        let heads = &self.heads;
        let is_repeated = |number: usize| {
            let kind = heads.get(number).map(|head| head.kind);
            matches!(
                kind,
                Some(RecordKind::RepeatedSpans | RecordKind::RepeatedVerdicts)
            )
        };
        let spans = self.batches.iter().flat_map(|one| &one.records);
        let credits: Vec<Credit> = spans
            .map(|(_, rows)| credit.split(growth(rows.len())))
            .collect();
        let (mut credits, request) = (credits.into_iter(), Arc::new(credit));
        let mut records: BTreeMap<usize, ReplicaRecord> = BTreeMap::new();
        for FrameBatch {
            batch,
            records: parts,
        } in self.batches
        {
            let rows: Vec<u32> = (0u32..).take(batch.spans.len()).collect();
            let (batch, rows): (_, Arc<[u32]>) = (Arc::new(batch), rows.into());
            for ((number, part), credit) in parts.into_iter().zip(credits.by_ref()) {
                let spans = RecordSpans {
                    batch: Arc::clone(&batch),
                    settings: Arc::clone(&self.settings),
                    rows: Arc::clone(&rows),
                    start: part.start,
                    end: part.end,
                    repeated: is_repeated(number),
                };
                let record = ReplicaRecord::Spans {
                    spans,
                    credit,
                    request: Arc::clone(&request),
                    own: None,
                };
                records.insert(number, record);
            }
        }
        for (number, verdicts) in self.verdicts {
            let verdicts = ReplicaRecord::Verdicts {
                records: verdicts.into(),
                repeated: is_repeated(number),
            };
            records.insert(number, verdicts);
        }
        let records = records.into_iter();
        let records = records.filter_map(|(number, record)| Some((*heads.get(number)?, record)));
        ReplicaFrame {
            records: records.collect(),
            encoded: self.encoded,
        }
    }
}

/// The refused shards of some frames, with the reasons.
pub(crate) type Refusals = Vec<(ShardId, Term, String)>;

/// Answers a primary that has sent frames. If it is dropped, the primary learns that the node is stopping.
pub(crate) struct ReplicateReply {
    shared: Arc<Shared>,
    reply: oneshot::Sender<Result<Bytes, String>>,
}

impl ReplicateReply {
    /// Reports that the frames are durable, except those with the refused shards.
    pub(crate) fn send(self, refused: &Refusals) {
        let refused = refused.iter();
        let refused = refused.map(|(shard, term, reason)| wire::RefusedShard {
            shard: u32::from(shard.0),
            term: term.0,
            reason: reason.clone(),
        });
        let answer = wire::ReplicateAnswer {
            refused: refused.collect(),
            pressure: u32::from(self.shared.pressure.own()),
            disk_is_full: self.shared.pressure.disk.refuses(),
        };
        let answer = encode(shards_answer::Body::Replicate(answer));
        // If the primary is gone, it will send its frames again.
        let _ = self.reply.send(Ok(answer));
    }
}

fn encode(body: shards_answer::Body) -> Bytes {
    let answer = wire::ShardsAnswer { body: Some(body) };
    answer.encode_to_vec().into()
}
