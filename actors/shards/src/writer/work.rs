//! The records and frames that the writer makes durable, and the tickets that acknowledge them.

use std::sync::Arc;

use parking_lot::Mutex;
use spandrel_model::credit::Credit;
use spandrel_model::error::PortError;
use spandrel_model::ids::{Lsn, NodeId, ShardId, Term, UnixNanos};
use spandrel_model::verdict::{Trigger, VerdictRecord};
use spandrel_runtime::limits::PRESSURE_RETRY_MS;
use spandrel_runtime::{Losses, OwnRecord, RecordSpans, ReplicaRecord, ShardCommit};
use spandrel_storage::journal::{EncodedFrame, RecordHead};
use tokio::sync::oneshot;

use crate::replication::ReplicateReply;

/// Error code for spans that may be durable on some replicas only.
pub(crate) const NOT_DURABLE: &str = "not_durable";

/// Error code for spans that are refused because a disk has no room for them.
pub const DISK_RESERVE: &str = "disk_reserve";

/// The error with the code [`DISK_RESERVE`].
pub(crate) fn disk_reserve() -> PortError {
    let message = "a disk has reached its reserve, and other nodes cannot take over";
    PortError::unavailable(DISK_RESERVE, message, PRESSURE_RETRY_MS)
}

/// The answer to an [`Append`]: the shards whose spans were refused, because this node does not lead them now.
pub(crate) type AppendAnswer = Result<Vec<ShardId>, PortError>;

/// A record of a shard that this node leads, before and after it has its number.
pub(super) enum Record {
    /// Spans of one request.
    Spans(Part),
    /// Verdicts. With a ticket they repeat what the shard has, for a replica that joins it.
    Verdicts(ShardId, Arc<[VerdictRecord]>, Option<Ticket>),
}

impl Record {
    pub(super) fn shard(&self) -> ShardId {
        match self {
            Self::Spans(part) => part.shard,
            Self::Verdicts(shard, ..) => *shard,
        }
    }

    /// The record as this process numbers it: with the duty to count its spans, unless they are repeated.
    pub(super) fn owned(mut self, losses: &Losses) -> Self {
        if let Self::Spans(part) = &mut self
            && !part.spans.repeated
        {
            part.own = Some(losses.own(part.spans.batch.received_at));
        }
        self
    }

    pub(super) fn into_spans(self) -> Option<Part> {
        match self {
            Self::Spans(part) => Some(part),
            Self::Verdicts(..) => None,
        }
    }

    /// Whether a client waits for the record.
    pub(super) fn is_awaited(&self) -> bool {
        match self {
            Self::Spans(_) => true,
            Self::Verdicts(_, records, ticket) => {
                let mut triggers = records.iter().map(|record| record.trigger);
                ticket.is_some() || triggers.any(|trigger| trigger == Trigger::Promoted)
            }
        }
    }

    /// Approximate bytes in a frame, before compression.
    pub(super) fn raw_bytes(&self) -> usize {
        match self {
            Self::Spans(part) => part.raw_bytes(),
            Self::Verdicts(_, records, _) => records.len() * 64,
        }
    }

    /// The part of the record that a frame holds.
    pub(super) fn content(&self) -> BuildContent {
        match self {
            Self::Spans(part) => BuildContent::Spans(part.spans.clone()),
            Self::Verdicts(_, records, repeated) => {
                BuildContent::Verdicts(Arc::clone(records), repeated.is_some())
            }
        }
    }

    /// The record for its assembler, and the ticket to notify once the assembler has it.
    pub(crate) fn into_commit(self, lsn: Lsn) -> (ShardCommit, Option<Ticket>) {
        let (record, ticket) = self.into_record();
        (record.into_commit(lsn), ticket)
    }

    /// The record as a follower holds it, and its ticket.
    pub(crate) fn into_record(self) -> (ReplicaRecord, Option<Ticket>) {
        match self {
            Self::Verdicts(_, records, ticket) => {
                let repeated = ticket.is_some();
                (ReplicaRecord::Verdicts { records, repeated }, ticket)
            }
            Self::Spans(part) => {
                let record = ReplicaRecord::Spans {
                    spans: part.spans,
                    credit: part.credit,
                    request: part.request,
                    own: part.own,
                };
                (record, Some(part.ticket))
            }
        }
    }
}

/// Spans for the shards of this node, all acknowledged together.
pub(crate) struct Append {
    pub(crate) parts: Vec<Part>,
}

/// A frame of spans, built by the entry node that received them.
pub(crate) struct ForwardedFrame {
    pub(crate) encoded: EncodedFrame,
    pub(crate) received_at: UnixNanos,
    pub(crate) heads: Vec<RecordHead>,
    /// The spans of each record, in the order of `heads`.
    pub(crate) parts: Vec<Part>,
}

/// Error code for a forwarded frame that cannot be used as it is: the entry node sends its spans again.
pub(crate) const REPACK: &str = "pack_anew";

/// The error with the code [`REPACK`].
pub(super) fn repack() -> PortError {
    let message = "the shards of the frame no longer have the same followers";
    PortError::unavailable(REPACK, message, PRESSURE_RETRY_MS)
}

/// The spans of one request for one shard.
pub(crate) struct Part {
    pub(crate) shard: ShardId,
    pub(crate) spans: RecordSpans,
    /// Pays for the growth of the shard's entries.
    pub(crate) credit: Credit,
    /// Pays for the bytes of the request while they are in use.
    pub(crate) request: Arc<Credit>,
    pub(crate) ticket: Ticket,
    /// The duty to count the spans, from their numbering on.
    pub(crate) own: Option<OwnRecord>,
}

impl Part {
    /// Bytes of the spans as they are stored.
    fn raw_bytes(&self) -> usize {
        let (batch, rows) = (&self.spans.batch, self.spans.rows().iter());
        let spans = rows.filter_map(|row| batch.spans.get(*row as usize));
        batch.stored_bytes(spans)
    }
}

/// A share in the answer to an [`Append`]. The answer is sent when the last share is dropped. It is an error unless each
/// part was committed or refused.
#[derive(Clone)]
pub(crate) struct Ticket(Arc<Shares>);

struct Shares {
    outcome: Mutex<Outcome>,
    reply: Option<oneshot::Sender<AppendAnswer>>,
}

struct Outcome {
    open: usize,
    refused: Vec<ShardId>,
    failed: Option<PortError>,
}

impl Ticket {
    /// Creates a ticket for this number of parts, and the receiver of their answer.
    pub(crate) fn new(parts: usize) -> (Self, oneshot::Receiver<AppendAnswer>) {
        let (reply, answer) = oneshot::channel();
        let outcome = Outcome {
            open: parts,
            refused: Vec::new(),
            failed: None,
        };
        let shares = Shares {
            outcome: Mutex::new(outcome),
            reply: Some(reply),
        };
        (Self(Arc::new(shares)), answer)
    }

    fn note(&self, note: impl FnOnce(&mut Outcome)) {
        note(&mut self.0.outcome.lock());
    }

    /// Reports a part as committed.
    pub(crate) fn durable(self) {
        self.note(|outcome| outcome.open = outcome.open.saturating_sub(1));
    }

    /// Reports a part as refused.
    pub(crate) fn refuse(self, shard: ShardId) {
        self.note(|outcome| {
            outcome.open = outcome.open.saturating_sub(1);
            outcome.refused.push(shard);
        });
    }

    /// Reports a failure, which becomes the answer.
    pub(crate) fn fail(self, error: PortError) {
        self.note(|outcome| outcome.failed = Some(error));
    }
}

impl Drop for Shares {
    fn drop(&mut self) {
        let Some(reply) = self.reply.take() else {
            return;
        };
        let outcome = self.outcome.get_mut();
        let answer = match outcome.failed.take() {
            Some(error) => Err(error),
            None if outcome.open > 0 => Err(PortError::unavailable(
                NOT_DURABLE,
                "it is not known whether the spans are durable on every replica: send them again",
                PRESSURE_RETRY_MS,
            )),
            None => Ok(std::mem::take(&mut outcome.refused)),
        };
        // The client may be gone; its spans are durable anyway.
        let _ = reply.send(answer);
    }
}

/// A record for a frame.
pub(crate) struct BuildItem {
    pub(crate) shard: ShardId,
    pub(crate) term: Term,
    pub(crate) lsn: Lsn,
    pub(crate) content: BuildContent,
}

pub(crate) enum BuildContent {
    Spans(RecordSpans),
    Verdicts(Arc<[VerdictRecord]>, bool),
}

/// A frame of another primary, verified and decoded, with credit for its memory.
pub(crate) struct ReplicaFrame {
    pub(crate) encoded: EncodedFrame,
    pub(crate) records: Vec<(RecordHead, ReplicaRecord)>,
}

/// The commit position of a shard.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct CommitNotice {
    pub(crate) shard: ShardId,
    pub(crate) term: Term,
    pub(crate) lsn: Lsn,
}

/// A message of a primary to its follower.
pub(crate) struct Replication {
    pub(crate) from: NodeId,
    /// The attempt, when the frames let the follower catch up.
    pub(crate) catch_up: Option<(Term, u64)>,
    pub(crate) frames: Vec<ReplicaFrame>,
    pub(crate) committed: Vec<CommitNotice>,
    /// Notified when the frames are durable.
    pub(crate) reply: ReplicateReply,
}
