//! Bringing the replicas of shards that are led here up to date: an attachment sends the records that a follower lacks, a
//! resync sends a joining one what the shard held before it joined.

use crate::limits::BEGIN_DEADLINE_MS;
use spandrel_link::LinkClass;
use spandrel_runtime::wire::{ShardList, shards_answer, shards_request};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use ractor::ActorRef;
use spandrel_model::ids::{NodeId, ShardId, Term};
use spandrel_runtime::Site;
use tokio_util::sync::CancellationToken;

use super::pauses::PauseReason;
use super::{WriterMessage, WriterState};
use crate::error::ReplicationError;
use crate::meters::replicas_joined;
use crate::replication::{Attachment, CaughtUp, ShardLog, attach, call_peer, resync};

/// The resyncs that are under way.
#[derive(Default)]
pub(super) struct Resyncs {
    /// One for each shard at most: its term, and how to cancel it. Replicas recognise late spans by the verdicts that come
    /// before them, so two resyncs must not mix.
    running: BTreeMap<ShardId, (Term, CancellationToken)>,
    /// The nodes that are being asked whether they have the history of their shards.
    asked: BTreeSet<NodeId>,
}

impl WriterState {
    /// Starts to attach the followers that are detached.
    pub(super) fn attach_replicas(&mut self, myself: &ActorRef<WriterMessage>) {
        let mut attachments: BTreeMap<NodeId, Vec<Attachment>> = BTreeMap::new();
        for (shard, primary) in self.shards.all_led_mut() {
            let term = primary.term;
            let may_be_admitted = self.pauses.reasons(shard).contains(&PauseReason::Keeper);
            while let Some(due) = primary.next_attachment(may_be_admitted) {
                attachments.entry(due.node).or_default().push(Attachment {
                    shard,
                    term,
                    may_resync: due.may_resync,
                    attempt: due.attempt,
                    settled: due.settled,
                    last: due.last,
                    resume: None,
                });
            }
        }
        for (node, shards) in attachments {
            self.start_attachment(myself, node, shards);
        }
    }

    fn start_attachment(
        &self,
        myself: &ActorRef<WriterMessage>,
        node: NodeId,
        shards: Vec<Attachment>,
    ) {
        let (shared, link) = (Arc::clone(&self.shared), Arc::clone(&self.link));
        let (writer, epoch) = (myself.clone(), self.map.epoch);
        self.shared.spawn_job("attachment", async move {
            attach(&shared, link.as_ref(), node, epoch, shards, &writer).await;
        });
    }

    /// A follower has received the records of an attachment, or has failed. When more records were numbered meanwhile,
    /// writes are paused until it has those too.
    pub(super) fn attached(
        &mut self,
        myself: &ActorRef<WriterMessage>,
        node: NodeId,
        attachment: Attachment,
        outcome: Result<CaughtUp, bool>,
    ) {
        let (shard, term) = (attachment.shard, attachment.term);
        let pause = PauseReason::CatchUp(node);
        let led = self.shards.led_mut(shard);
        let led = led.filter(|led| led.term == term && led.is_attaching(node, attachment.attempt));
        let Some(primary) = led else {
            // The follower has left, or a newer attempt has begun.
            return self.resume(shard, pause);
        };
        match outcome {
            Err(diverged) => {
                primary.detach(node);
                if let Some(replica) = primary.replica_mut(node) {
                    replica.diverged |= diverged;
                }
                self.resume(shard, pause);
            }
            Ok(reached) if primary.attached(node, reached.from, reached.to, reached.resumed) => {
                self.resume(shard, pause);
                self.advance(vec![shard]);
                self.start_resync(myself, shard);
                if attachment.may_resync && reached.resumed {
                    replicas_joined("went_on", 1);
                }
            }
            Ok(reached) => {
                let attachment = Attachment {
                    last: primary.last,
                    resume: Some(reached),
                    ..attachment
                };
                self.pauses.begin(shard, pause);
                self.start_attachment(myself, node, vec![attachment]);
            }
        }
    }

    /// Sends joining replicas what the shard held when they joined, once all of it is committed. Cancels a resync of an
    /// earlier term.
    pub(super) fn start_resync(&mut self, myself: &ActorRef<WriterMessage>, id: ShardId) {
        let Some(shard) = self.shards.get_mut(id) else {
            return;
        };
        let assembler = shard.assembler().clone();
        let Some(primary) = shard.primary_mut() else {
            return;
        };
        let term = primary.term;
        if let Some((of, running)) = self.resyncs.running.get(&id) {
            if *of != term {
                running.cancel();
            }
            return;
        }
        let joined = primary.take_unsynced();
        if joined.is_empty() {
            return;
        }
        let log = ShardLog {
            shared: Arc::clone(&self.shared),
            writer: myself.clone(),
            assembler,
            shard: id,
        };
        let cancelled = CancellationToken::new();
        self.resyncs.running.insert(id, (term, cancelled.clone()));
        self.shared.spawn_job("resync", async move {
            let (writer, done) = (log.writer.clone(), resync(&log));
            let done = cancelled.run_until_cancelled(done).await;
            let mut done =
                done.unwrap_or_else(|| Err(ReplicationError::failed("another term has begun")));
            if log.shared.env.buggify.triggers(Site::FillFails) {
                done = Err(ReplicationError::failed("the simulation lets it fail"));
            }
            if let Err(reason) = &done {
                tracing::warn!(shard = id.0, %reason, "resync of a joining replica failed");
            }
            let _ = writer.cast(WriterMessage::Resynced(id, term, joined, done.is_ok()));
        });
    }

    /// Asks the complete replicas whether they have inherited the history of their shards.
    pub(super) fn ask_for_history(&mut self, myself: &ActorRef<WriterMessage>) {
        let mut waiting: BTreeMap<NodeId, Vec<(ShardId, Term, u64)>> = BTreeMap::new();
        for (shard, primary) in self.shards.all_led() {
            for (node, attempt) in primary.without_history() {
                waiting
                    .entry(node)
                    .or_default()
                    .push((shard, primary.term, attempt));
            }
        }
        waiting.retain(|node, _| self.resyncs.asked.insert(*node));
        for (node, mut joined) in waiting {
            let (link, writer) = (Arc::clone(&self.link), myself.clone());
            self.shared.spawn_job("history", async move {
                let shards = joined.iter().map(|(shard, ..)| shard.0.into()).collect();
                let request = shards_request::Body::HasHistory(ShardList { shards });
                let answer = call_peer((&*link, node), request, LinkClass::Bulk, BEGIN_DEADLINE_MS);
                let having = match answer.await {
                    Ok(shards_answer::Body::HasHistory(having)) => having.shards,
                    _ => Vec::new(),
                };
                joined.retain(|(shard, ..)| having.contains(&shard.0.into()));
                let _ = writer.cast(WriterMessage::HasHistory(node, joined));
            });
        }
    }

    pub(super) fn has_history(&mut self, node: NodeId, joined: &[(ShardId, Term, u64)]) {
        self.resyncs.asked.remove(&node);
        for &(shard, term, attempt) in joined {
            if let Some(primary) = self.shards.led_mut(shard).filter(|led| led.term == term) {
                primary.has_history(node, attempt);
            }
        }
    }

    /// A resync has ended.
    pub(super) fn resynced(
        &mut self,
        shard: ShardId,
        term: Term,
        joined: &[(NodeId, u64)],
        done: bool,
    ) {
        self.resyncs.running.remove(&shard);
        let led = self.shards.led_mut(shard);
        if let Some(primary) = led.filter(|primary| primary.term == term) {
            primary.resynced(joined, done);
            if done {
                replicas_joined("filled", joined.len() as u64);
            }
        }
    }
}
