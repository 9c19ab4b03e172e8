//! Brings followers up to date: asks for their last record, tells them which of their records are committed, and sends
//! the records that they lack from the journal. The writer goes on numbering meanwhile.
//!
//! A node that was away for a moment resumes behind the last record that both sides hold. A joining replica needs a
//! resync instead, which takes longer than most restarts and writes the open records to every journal again, if one of
//! these holds:
//! - It discarded its state, or its journal lost records (`checkpoints.rs`).
//! - This node's journal lacks something behind the common record.
//! - That record lies before the newest 256 MiB of the journal and the last two minutes, so that a resync reads less.
//! - Its assembler has seen records that were never committed, as that of a killed primary may have. The attempt then
//!   goes on as a resync.
//!
//! Under load records may be numbered faster than a follower receives them. After [`CATCH_UP_ROUNDS`] rounds writes are
//! paused for the rest.

use std::time::Duration;

use bytes::Bytes;
use prost::Message;
use ractor::ActorRef;
use spandrel_link::{Link, LinkClass, PeerService};
use spandrel_model::ids::{Lsn, NodeId, ShardId, Term, UnixNanos};
use spandrel_model::interest::Interests;
use spandrel_runtime::{Shared, Site, Stage, wire};
use spandrel_storage::journal::{Frame, FrameBuilder, JournalError, RecordKind};

use super::intake::{BeginShard, Begun};
use crate::error::ReplicationError;
use crate::limits::{
    ATTACH_RETRY_MS, BEGIN_DEADLINE_MS, BEGIN_SHARDS, CATCH_UP_FRAMES, CATCH_UP_ROUNDS,
    FRAME_RAW_BYTES, REPLICATE_DEADLINE_MS, RESUME_JOURNAL_BYTES, RESUME_MS,
};
use crate::writer::{FRAME_LEVEL, WriterMessage};

/// A follower of a shard to attach.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Attachment {
    pub(crate) shard: ShardId,
    pub(crate) term: Term,
    /// The follower is joining: it gets a resync unless it can resume.
    pub(crate) may_resync: bool,
    pub(crate) attempt: u64,
    /// A joining follower begins after this record; the resync repeats the earlier ones.
    pub(crate) settled: Lsn,
    /// The last record that the shard had when the attempt began.
    pub(crate) last: Lsn,
    /// How far the follower has come in an earlier part of the attempt. Writes are paused meanwhile.
    pub(crate) resume: Option<CaughtUp>,
}

impl Attachment {
    /// The request to the follower: which records to keep, and whether a resync follows.
    fn begin_request(&self, keep: Option<Lsn>, fill: bool) -> BeginShard {
        BeginShard {
            shard: self.shard,
            term: self.term,
            keep,
            fill,
            attempt: self.attempt,
            settled: self.settled,
        }
    }
}

/// How far a follower has caught up.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct CaughtUp {
    /// It has all records after this one ...
    pub(crate) from: Lsn,
    /// ... up to this one.
    pub(crate) to: Lsn,
    /// It also has the earlier ones: it was in sync, or it is joining and has resumed.
    pub(crate) resumed: bool,
}

/// Attaches a follower node to some shards, and reports the result for each to the writer.
pub(crate) async fn attach(
    shared: &std::sync::Arc<Shared>,
    link: &dyn Link,
    node: NodeId,
    epoch: u64,
    shards: Vec<Attachment>,
    writer: &ActorRef<WriterMessage>,
) {
    let attacher = Attacher {
        shared,
        link,
        node,
        epoch,
    };
    let (begun, resumed): (Vec<_>, Vec<_>) =
        shards.into_iter().partition(|one| one.resume.is_none());
    let mut failed = Vec::new();
    for chunk in begun.chunks(BEGIN_SHARDS) {
        for (one, outcome) in attacher.begin(chunk).await {
            let outcome = match outcome {
                Ok(begun) => {
                    let caught_up = attacher.catch_up(one, begun, None).await;
                    caught_up.map_err(|error| (error.to_string(), false))
                }
                Err(error) => Err(error),
            };
            match outcome {
                Ok(_) => attacher.report(writer, one, outcome),
                Err(_) => failed.push((one, outcome)),
            }
        }
    }
    for one in resumed {
        let Some(reached) = one.resume else {
            continue;
        };
        let caught_up = attacher.catch_up(one, reached, Some(one.last)).await;
        attacher.report(
            writer,
            one,
            caught_up.map_err(|error| (error.to_string(), false)),
        );
    }
    if failed.is_empty() {
        return;
    }
    // The pause delays the next attempt.
    tokio::time::sleep(Duration::from_millis(ATTACH_RETRY_MS)).await;
    for (one, outcome) in failed {
        attacher.report(writer, one, outcome);
    }
}

/// How far a follower has caught up, or an error and whether the follower needs a resync.
type Outcome = Result<CaughtUp, (String, bool)>;

/// A follower that has reported its last record.
struct PendingBegin {
    one: Attachment,
    last: Lsn,
    /// It needs no resync, as far as is known.
    resumes: bool,
}

struct Attacher<'a> {
    shared: &'a std::sync::Arc<Shared>,
    link: &'a dyn Link,
    node: NodeId,
    epoch: u64,
}

impl Attacher<'_> {
    /// Reports the result to the writer.
    fn report(
        &self,
        writer: &ActorRef<WriterMessage>,
        one: Attachment,
        outcome: Result<CaughtUp, (String, bool)>,
    ) {
        if let Err((reason, diverged)) = &outcome {
            let (shard, node) = (one.shard.0, self.node.0);
            tracing::debug!(shard, node, reason, diverged, "could not attach a follower");
        }
        let outcome = outcome.map_err(|(_, diverged)| diverged);
        let _ = writer.cast(WriterMessage::Attached(self.node, Box::new(one), outcome));
    }

    /// Begins the attempt. Asks the follower for its last record of each shard, then tells it up to which record to
    /// keep them. The follower may lack that record, because an earlier primary had it discarded. It then names an
    /// earlier one, until both nodes have the same.
    async fn begin(&self, shards: &[Attachment]) -> Vec<(Attachment, Outcome)> {
        let first = shards
            .iter()
            .map(|one| one.begin_request(None, one.may_resync));
        let asked = self.call_begin(first.collect()).await;
        let (mut open, mut outcomes) = (Vec::new(), Vec::new());
        for (one, begun) in answers_by_shard(shards.iter().copied(), asked) {
            match begun.outcome {
                Ok(last) => open.push(PendingBegin {
                    one,
                    last,
                    resumes: !one.may_resync || begun.whole,
                }),
                Err(error) => outcomes.push((one, Err(error))),
            }
        }
        while !open.is_empty() {
            open = self.agree_on_records(open, &mut outcomes).await;
        }
        outcomes
    }

    /// Tells followers up to which record to keep theirs. Returns those that have to be told again.
    async fn agree_on_records(
        &self,
        beginnings: Vec<PendingBegin>,
        outcomes: &mut Vec<(Attachment, Outcome)>,
    ) -> Vec<PendingBegin> {
        let (mut told, mut asked) = (Vec::new(), Vec::new());
        for mut beginning in beginnings {
            let one = beginning.one;
            match self.common_record(&mut beginning).await {
                Ok(keep) => {
                    asked.push(one.begin_request(Some(keep), !beginning.resumes));
                    told.push((beginning, keep));
                }
                Err(error) => outcomes.push((one, Err(error))),
            }
        }
        let mut open = Vec::new();
        if told.is_empty() {
            return open;
        }
        let answer = self.call_begin(asked).await;
        let shards: Vec<Attachment> = told.iter().map(|(beginning, _)| beginning.one).collect();
        for ((beginning, keep), (one, begun)) in
            told.into_iter().zip(answers_by_shard(shards, answer))
        {
            let PendingBegin { resumes, .. } = beginning;
            match begun.outcome {
                Ok(last) if last < keep => open.push(PendingBegin { last, ..beginning }),
                // It holds records that were never committed.
                Err((_, true)) if one.may_resync && resumes => open.push(PendingBegin {
                    resumes: false,
                    ..beginning
                }),
                outcome => {
                    let begun = outcome.map(|from| CaughtUp {
                        from,
                        to: from,
                        resumed: resumes,
                    });
                    outcomes.push((one, begun));
                }
            }
        }
        open
    }

    /// The last record that both the follower and this node may have. Only one primary assigns a given number, so all
    /// records up to there are the same. A joining follower does not resume if this node may lack a later record, or if
    /// a resync sends less.
    async fn common_record(&self, beginning: &mut PendingBegin) -> Result<Lsn, (String, bool)> {
        let PendingBegin { one, last, resumes } = *beginning;
        if last == Lsn(0) {
            beginning.resumes &= !one.may_resync;
            return Ok(last);
        }
        // The follower may have written a record sooner than this node, which is still writing it.
        self.wait_until_durable(one).await?;
        let (shared, shard) = (std::sync::Arc::clone(self.shared), one.shard);
        let look = move || -> Result<_, JournalError> {
            let Some(keep) = shared.storage.journal.floor(shard, last)? else {
                return Ok(None);
            };
            let is_worth_it = || {
                let first = first_resumable(&shared, shard);
                keep >= shared.storage.checkpoints.complete_after(shard) && keep.next() >= first
            };
            Ok(Some((keep, resumes && (!one.may_resync || is_worth_it()))))
        };
        let found = self.shared.block(Stage::Commit, look).await;
        match found.map_err(|error| (error.to_string(), false))? {
            Some((keep, resumes)) => {
                beginning.resumes = resumes;
                Ok(keep)
            }
            None if one.may_resync => {
                beginning.resumes = false;
                Ok(Lsn(0))
            }
            None => {
                let reason =
                    "this node's journal does not reach back to the follower's last record";
                Err((reason.to_owned(), true))
            }
        }
    }

    /// Waits until all records are durable here that the shard had when the attempt began.
    async fn wait_until_durable(&self, one: Attachment) -> Result<(), (String, bool)> {
        for _ in 0..BEGIN_DEADLINE_MS {
            if self.shared.storage.journal.last_lsn(one.shard) >= one.last {
                return Ok(());
            }
            tokio::time::sleep(Duration::from_millis(1)).await;
        }
        Err(("this node's disk is slow".to_owned(), false))
    }

    async fn call_begin(&self, shards: Vec<BeginShard>) -> Result<Vec<Begun>, ReplicationError> {
        let begin = wire::Begin {
            epoch: self.epoch,
            shards: shards.into_iter().map(BeginShard::to_wire).collect(),
        };
        let body = wire::shards_request::Body::Begin(begin);
        let answer = call_peer(
            (self.link, self.node),
            body,
            LinkClass::Bulk,
            BEGIN_DEADLINE_MS,
        )
        .await?;
        match answer {
            wire::shards_answer::Body::Begin(answer) => {
                Ok(answer.shards.iter().filter_map(Begun::from_wire).collect())
            }
            _ => Err(ReplicationError::failed("an answer to another request")),
        }
    }

    /// Sends the shard's records after `reached`: those that the journal has now, or all up to `until`.
    async fn catch_up(
        &self,
        one: Attachment,
        reached: CaughtUp,
        until: Option<Lsn>,
    ) -> Result<CaughtUp, ReplicationError> {
        let mut from = reached.to;
        let (mut target, mut rounds) = (until.unwrap_or(from), 0);
        loop {
            // Includes newer records for some rounds. For the rest, writes to a shard under load are paused.
            if until.is_none() && from >= target && rounds < CATCH_UP_ROUNDS {
                target = self.shared.storage.journal.last_valid(one.shard);
                rounds += 1;
            }
            if self.shared.env.buggify.triggers(Site::CatchUpFails) {
                return Err(ReplicationError::failed("the simulation makes it fail"));
            }
            if from >= target {
                return Ok(CaughtUp {
                    to: from,
                    ..reached
                });
            }
            if self.shared.storage.journal.last_valid(one.shard) < target {
                // The last records are still being written.
                tokio::time::sleep(Duration::from_millis(1)).await;
                continue;
            }
            let (shared, shard) = (std::sync::Arc::clone(self.shared), one.shard);
            let read = move || {
                let records = next_records(&shared, shard, from, target)?;
                if reached.resumed && is_trimmed(&shared, shard, from)? {
                    Err(ReplicationError::failed(
                        "the journal was trimmed meanwhile",
                    ))
                } else {
                    Ok(records)
                }
            };
            let (frames, last) = self.shared.block(Stage::Frame, read).await?;
            // With the commit position, the follower's assembler gets committed records before the follower has
            // caught up, so that they do not occupy memory until then: clients keep writing meanwhile.
            let counted = self.shared.storage.checkpoints.committed(one.shard);
            if counted.term() > one.term {
                return Err(ReplicationError::failed("another term has begun since"));
            }
            let committed = wire::Committed {
                shard: u32::from(one.shard.0),
                term: one.term.0,
                lsn: counted.0,
            };
            let replicate = wire::Replicate {
                scans: Vec::new(),
                filters: Vec::new(),
                frames,
                committed: vec![committed],
                catch_up: Some(wire::CatchUp {
                    shard: u32::from(one.shard.0),
                    term: one.term.0,
                    attempt: one.attempt,
                }),
            };
            let body = wire::shards_request::Body::Replicate(replicate);
            let answer = call_peer(
                (self.link, self.node),
                body,
                LinkClass::Bulk,
                REPLICATE_DEADLINE_MS,
            )
            .await?;
            let wire::shards_answer::Body::Replicate(answer) = answer else {
                return Err(ReplicationError::failed("an answer to another request"));
            };
            if let Some(refused) = answer.refused.first() {
                return Err(ReplicationError::failed(&refused.reason));
            }
            from = last;
        }
    }
}

/// Sends a request about shards to another node.
pub(crate) async fn call_peer(
    (link, node): (&dyn Link, NodeId),
    body: wire::shards_request::Body,
    class: LinkClass,
    deadline_ms: u64,
) -> Result<wire::shards_answer::Body, ReplicationError> {
    let request = Bytes::from(wire::ShardsRequest { body: Some(body) }.encode_to_vec());
    let deadline = Duration::from_millis(deadline_ms);
    let answer = link.call(node, PeerService::Shards, class, request, deadline);
    let body = wire::ShardsAnswer::decode(answer.await?)?.body;
    body.ok_or_else(|| ReplicationError::failed("an empty answer"))
}

/// The first record of a shard from which on a replica may resume.
fn first_resumable(shared: &Shared, shard: ShardId) -> Lsn {
    let most = RESUME_JOURNAL_BYTES.min(shared.pool.capacity());
    let since = shared.env.now().minus(RESUME_MS * UnixNanos::PER_MILLI);
    let (slices, mut bytes) = (shared.storage.journal.slices(), 0);
    let recent = slices.iter().rev().take_while(|slice| {
        bytes += slice.allocated_bytes;
        bytes <= most || slice.last_commit >= Some(since)
    });
    let ranges = recent.flat_map(|slice| slice.shards.iter().filter(|range| range.shard == shard));
    ranges.map(|range| range.first).min().unwrap_or_default()
}

/// The response for each shard of the request.
fn answers_by_shard(
    shards: impl IntoIterator<Item = Attachment>,
    answer: Result<Vec<Begun>, ReplicationError>,
) -> Vec<(Attachment, Begun)> {
    let begun = |one: &Attachment| {
        let reason = match &answer {
            Err(error) => error.to_string(),
            Ok(begun) => match begun.iter().find(|begun| begun.shard == one.shard) {
                Some(begun) => return begun.clone(),
                None => "the answer lacks the shard".to_owned(),
            },
        };
        Begun {
            shard: one.shard,
            outcome: Err((reason, false)),
            whole: false,
        }
    };
    let shards = shards.into_iter();
    shards.map(|one| (one, begun(&one))).collect()
}

/// Whether the journal was trimmed up to this record, and perhaps beyond.
fn is_trimmed(shared: &Shared, shard: ShardId, lsn: Lsn) -> Result<bool, ReplicationError> {
    let floor = shared.storage.journal.floor(shard, lsn)?;
    Ok(lsn > Lsn(0) && floor != Some(lsn))
}

/// The shard's next records after `from`, up to `target` or as many as one frame holds, in new frames. Also returns the
/// last of them.
fn next_records(
    shared: &Shared,
    shard: ShardId,
    from: Lsn,
    target: Lsn,
) -> Result<(Vec<Bytes>, Lsn), ReplicationError> {
    let journal = &shared.storage.journal;
    let mut builder = FrameBuilder::new(FRAME_LEVEL)?;
    let (mut frames, mut last, mut at) = (Vec::new(), from, from.next());
    let mut raw_bytes = 0;
    // Spans and verdicts need separate frames.
    let mut of_verdicts = None;
    while let Some((lsn, id)) = journal.locate_from(shard, at)? {
        let frame = journal.frame(id)?;
        for (number, head) in frame.records().iter().enumerate() {
            let is_new = head.shard == shard && head.lsn > last;
            if !is_new || journal.is_discarded(shard, head.lsn) {
                continue;
            }
            let changes = of_verdicts.replace(head.kind.is_verdicts());
            let changes = changes.is_some_and(|before| before != head.kind.is_verdicts());
            if builder.raw_bytes() >= FRAME_RAW_BYTES || changes {
                raw_bytes += builder.raw_bytes();
                let finished = builder.finish()?;
                frames.push(finished.bytes().clone());
            }
            let place = (head.shard, head.term, head.lsn);
            copy_record(&frame, number, place, head.kind, &mut builder)?;
            last = head.lsn;
        }
        at = last.max(lsn).next();
        let is_complete = raw_bytes + builder.raw_bytes() >= FRAME_RAW_BYTES;
        if last >= target || is_complete || frames.len() >= CATCH_UP_FRAMES {
            break;
        }
    }
    if !builder.is_empty() {
        let finished = builder.finish()?;
        frames.push(finished.bytes().clone());
    }
    if frames.is_empty() {
        Err(ReplicationError::Failed(format!(
            "no record after {}",
            from.0
        )))
    } else {
        Ok((frames, last))
    }
}

fn copy_record(
    frame: &Frame,
    number: usize,
    place: (ShardId, Term, Lsn),
    kind: RecordKind,
    builder: &mut FrameBuilder,
) -> Result<(), ReplicationError> {
    let (shard, term, lsn) = place;
    let pushed = match kind {
        RecordKind::Spans | RecordKind::RepeatedSpans => {
            let batch = frame.batch(number, &Interests::default())?;
            let rows: Vec<u32> = (0u32..).take(batch.spans.len()).collect();
            match kind {
                RecordKind::RepeatedSpans => builder.push_repeated_spans(place, &batch, &rows),
                _ => builder.push_spans(shard, term, lsn, &batch, &rows),
            }
        }
        _ => {
            let records = frame.verdicts(number)?;
            match kind {
                RecordKind::RepeatedVerdicts => builder.push_repeated_verdicts(place, &records),
                _ => builder.push_verdicts(shard, term, lsn, &records),
            }
        }
    };
    Ok(pushed?)
}
