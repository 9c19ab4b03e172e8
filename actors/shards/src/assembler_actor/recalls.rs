//! Recalls: the spans of a kept trace that other nodes hold are fetched, one trace after the other. While a trace waits for
//! that, its keep is repeated now and then, so that the next primary knows of it.

use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use ractor::ActorRef;
use spandrel_assembler::limits::LATE_KEEP_MS;
use spandrel_assembler::{MissedDrop, Recall};
use spandrel_model::ids::{Lsn, TenantId, TraceId, UnixNanos};
use spandrel_model::verdict::{RecallMark, VerdictRecord};
use spandrel_runtime::{AssemblerMessage, ShardRole, StoredTraces};
use tokio::sync::oneshot;

use super::AssemblerState;
use super::doubts::Doubts;
use crate::limits::{MAX_RECALLS, RECALL_PAUSE_MS, RECALL_RENEWAL_MS, RECALL_TRIES};
use crate::replication::{Recalled, ShardLog, recall_dropped, recall_kept, repeat_verdicts};
use crate::writer::WriterMessage;

/// The recalls of one shard.
#[derive(Default)]
pub(super) struct Recalls {
    running: Option<Recall>,
    /// The recalls that wait for their turn, with the attempts that each has left.
    waiting: VecDeque<(Recall, u32)>,
    /// The recalls that wait until all nodes are up, each with its earliest time by the clock of expiry.
    /// Unlike the others, they hold up no handover.
    postponed: Vec<(Recall, UnixNanos)>,
    /// The traces that may need a recall. They hold up no handover either.
    doubts: Doubts,
    /// The marked keeps to repeat next.
    unrenewed: Vec<VerdictRecord>,
    renewed_at: UnixNanos,
}

impl Recalls {
    /// A replica joins, and may lead the shard soon.
    pub(super) fn renew_now(&mut self) {
        self.renewed_at = UnixNanos(0);
    }

    fn is_idle(&self) -> bool {
        self.running.is_none()
            && self.waiting.is_empty()
            && self.postponed.is_empty()
            && self.doubts.is_empty()
    }

    /// The first record that a replay needs for them.
    pub(super) fn low_water(&self) -> Option<Lsn> {
        self.doubts.low_water()
    }

    /// The keeps to repeat now, each with its mark.
    fn take_renewals(
        &mut self,
        given_up: Option<&VerdictRecord>,
        now: UnixNanos,
    ) -> Vec<VerdictRecord> {
        let mut keeps = std::mem::take(&mut self.unrenewed);
        if now.0.abs_diff(self.renewed_at.0) >= RECALL_RENEWAL_MS * UnixNanos::PER_MILLI {
            let waiting = self.waiting.iter().map(|(wanted, _)| wanted);
            let postponed = self.postponed.iter().map(|(wanted, _)| wanted);
            keeps.extend(
                self.running
                    .iter()
                    .chain(waiting)
                    .chain(postponed)
                    .map(pending),
            );
            keeps.extend(self.doubts.all().map(doubted));
            keeps.extend(given_up.map(|keep| keep.marked(Some(RecallMark::GivenUp))));
            self.renewed_at = now;
        }
        keeps
    }
}

fn pending(Recall(keep): &Recall) -> VerdictRecord {
    keep.marked(Some(RecallMark::Pending))
}

fn doubted(Recall(keep): &Recall) -> VerdictRecord {
    keep.marked(Some(RecallMark::Doubted))
}

impl AssemblerState {
    pub(super) fn log(
        &self,
        writer: &ActorRef<WriterMessage>,
        myself: &ActorRef<AssemblerMessage>,
    ) -> ShardLog {
        ShardLog {
            shared: Arc::clone(&self.shared),
            writer: writer.clone(),
            assembler: myself.clone(),
            shard: self.shard,
        }
    }

    /// Takes the new recalls, and begins the next one.
    pub(super) fn recall(
        &mut self,
        writer: &ActorRef<WriterMessage>,
        myself: &ActorRef<AssemblerMessage>,
    ) {
        let Some(cluster) = self.connections.cluster.get() else {
            return;
        };
        let mut doubted = self.state.take_doubted();
        if !doubted.is_empty() && !cluster.is_scattered(self.shard) {
            doubted.clear();
        }
        let is_idle = self.recalls.is_idle() && self.given_up().is_none();
        if is_idle && self.effects.recall.is_empty() && doubted.is_empty() {
            return self.show_recalls();
        }
        let (cluster, now) = (Arc::clone(cluster), self.shared.env.now());
        if is_idle {
            self.recalls.renewed_at = now;
        }
        for wanted in std::mem::take(&mut self.effects.recall) {
            let has_drop = wanted.0.follows_drop();
            self.queue_recall(wanted, has_drop);
        }
        if self.role == ShardRole::Primary {
            self.lead_recalls(doubted, (self.log(writer, myself), cluster), now);
        } else {
            self.leave_recalls(&doubted, now);
        }
        self.show_recalls();
    }

    /// A follower only notes its doubts, in case it leads the shard next.
    fn leave_recalls(&mut self, doubted: &[Recall], now: UnixNanos) {
        let recalls = &mut self.recalls;
        for Recall(keep) in doubted.iter().chain(recalls.doubts.all()) {
            self.state.note_doubt(keep, now);
        }
        recalls.waiting = VecDeque::new();
        (recalls.postponed, recalls.unrenewed) = (Vec::new(), Vec::new());
        recalls.doubts.clear();
    }

    /// The primary asks about its doubts, repeats the keeps that wait, and begins the next recall.
    fn lead_recalls(
        &mut self,
        doubted: Vec<Recall>,
        (log, cluster): (ShardLog, Arc<dyn StoredTraces>),
        now: UnixNanos,
    ) {
        for wanted in doubted {
            if let Some(excess) = self.recalls.doubts.add(wanted) {
                self.give_up_recall(&excess, now);
            }
        }
        if self.recalls.doubts.is_due(now) {
            self.recalls.doubts.ask(log.clone(), Arc::clone(&cluster));
        }
        let given_up = self.given_up().cloned();
        let keeps = self.recalls.take_renewals(given_up.as_ref(), now);
        if !keeps.is_empty() {
            let log = log.clone();
            // If this fails, the next renewal follows before the notes expire.
            self.shared.spawn_job("recall", async move {
                drop(repeat_verdicts(&log, &keeps).await)
            });
        }
        if self.recalls.running.is_none() {
            self.begin_recall(log, cluster);
        }
    }

    /// Publishes how many recalls hold up a handover.
    fn show_recalls(&self) {
        let under_way = self.recalls.waiting.len() + usize::from(self.recalls.running.is_some());
        self.shared.gauges.recalls[usize::from(self.shard.0)]
            .store(under_way as u64, Ordering::Relaxed);
    }

    /// With `has_drop`, only a journal has the earlier spans, so the recall is postponed if the queue is full.
    fn queue_recall(&mut self, wanted: Recall, has_drop: bool) {
        let waiting = &mut self.recalls.waiting;
        match () {
            // Further late spans of a trace cause no further recall.
            () if waiting.iter().any(|(known, _)| *known == wanted) => {}
            () if waiting.len() < MAX_RECALLS => waiting.push_back((wanted, RECALL_TRIES)),
            () if has_drop => self.postpone_recall(wanted, 0),
            () => self.log_failed_recall(&wanted),
        }
    }

    fn postpone_recall(&mut self, wanted: Recall, pause_ms: u64) {
        let until = self
            .shared
            .env
            .expiry_time()
            .plus(pause_ms * UnixNanos::PER_MILLI);
        let recalls = &mut self.recalls;
        recalls.postponed.retain(|(known, _)| *known != wanted);
        if recalls.postponed.len() >= MAX_RECALLS {
            return self.give_up_recall(&wanted, self.shared.env.now());
        }
        recalls.unrenewed.push(pending(&wanted));
        recalls.postponed.push((wanted, until));
    }

    /// Queries say so, and the first such keep is repeated at once for the other replicas.
    fn give_up_recall(&mut self, wanted: &Recall, now: UnixNanos) {
        self.log_failed_recall(wanted);
        if self.given_up().is_none() {
            self.recalls.renew_now();
        }
        self.state.give_up_recall(&wanted.0, now);
    }

    /// The newest keep whose recall was given up, while a journal may have its spans.
    fn given_up(&self) -> Option<&VerdictRecord> {
        let keep = self.state.given_up();
        keep.filter(|keep| keep.decided_at >= self.shared.window_start())
    }

    pub(super) fn doubts_answered(&mut self, answers: Vec<((TenantId, TraceId), MissedDrop)>) {
        let (dropped, unheard) = self.recalls.doubts.answered(answers);
        let marked = unheard
            .iter()
            .map(doubted)
            .chain(dropped.iter().map(pending));
        self.recalls.unrenewed.extend(marked);
        for wanted in dropped {
            self.queue_recall(wanted, true);
        }
    }

    /// Fetches a dropped trace, if other nodes may have it.
    pub(super) fn recall_on_request(
        &self,
        (tenant, trace_id): (TenantId, TraceId),
        reply: oneshot::Sender<bool>,
        myself: &ActorRef<AssemblerMessage>,
    ) {
        let cluster = self
            .connections
            .cluster
            .get()
            .filter(|cluster| cluster.is_scattered(self.shard));
        let Some((cluster, writer)) = cluster.cloned().zip(self.connections.writer.get()) else {
            let _ = reply.send(false);
            return;
        };
        let log = self.log(writer, myself);
        self.shared.spawn_job("recall", async move {
            let _ = reply.send(recall_dropped(&log, &*cluster, (&tenant, trace_id)).await);
        });
    }

    fn begin_recall(&mut self, log: ShardLog, cluster: Arc<dyn StoredTraces>) {
        let Some((wanted, tries)) = self.recalls.waiting.pop_front() else {
            return;
        };
        self.recalls.running = Some(wanted.clone());
        // A node that is down may be back when all recalls have had their turn.
        let pause =
            Duration::from_millis(RECALL_PAUSE_MS / (self.recalls.waiting.len() as u64 + 1));
        self.shared.spawn_job("recall", async move {
            let tries_left = match recall_kept(&log, &*cluster, wanted, tries <= 1).await {
                Recalled::All => None,
                Recalled::Part | Recalled::Unheard => Some(0),
                Recalled::Nothing => {
                    tokio::time::sleep(pause).await;
                    Some(tries.saturating_sub(1))
                }
            };
            let _ = log
                .assembler
                .cast(AssemblerMessage::RecallEnded(tries_left));
        });
    }

    pub(super) fn reaches_all(&self) -> bool {
        self.connections
            .cluster
            .get()
            .is_some_and(|cluster| cluster.reaches_all())
    }

    /// Puts a failed recall at the end of the queue. Once its attempts are used up, it waits for the nodes that are down, or
    /// for a while if they are only busy.
    pub(super) fn recall_ended(&mut self, tries_left: Option<u32>) {
        match self.recalls.running.take().zip(tries_left) {
            Some((wanted, 0)) if !self.reaches_all() => self.postpone_recall(wanted, 0),
            Some((wanted, 0)) if wanted.0.decided_at >= self.shared.window_start() => {
                self.postpone_recall(wanted, LATE_KEEP_MS);
            }
            Some((wanted, 0)) => self.log_failed_recall(&wanted),
            Some(failed) => self.recalls.waiting.push_back(failed),
            None => {}
        }
    }

    /// Resumes the postponed recalls if all nodes are up. Gives up those whose spans the journals no longer have.
    pub(super) fn resume_recalls(&mut self) {
        if self.recalls.postponed.is_empty() {
            return;
        }
        let (now, window_start) = (self.shared.env.expiry_time(), self.shared.window_start());
        let has_turn = self.recalls.waiting.is_empty() && self.reaches_all();
        let has_expired = |until| until < window_start;
        let is_due =
            |(_, until): &mut (_, UnixNanos)| (has_turn && now >= *until) || has_expired(*until);
        for (wanted, until) in Vec::from_iter(self.recalls.postponed.extract_if(.., is_due)) {
            // It would only store the kept spans again, in an hour that expires later.
            if has_expired(until) {
                self.log_failed_recall(&wanted);
            } else {
                self.recalls.waiting.push_back((wanted, RECALL_TRIES));
            }
        }
    }

    fn log_failed_recall(&self, Recall(keep): &Recall) {
        tracing::warn!(
            shard = self.shard.0,
            tenant = %keep.tenant,
            trace = %keep.trace_id,
            "could not recall earlier spans of a trace: they stay on the nodes that hold them"
        );
    }
}
