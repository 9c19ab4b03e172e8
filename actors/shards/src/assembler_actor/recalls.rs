//! Recalls: the spans of a kept trace that other nodes hold are fetched, one trace after the other. While a trace waits for
//! that, its keep is repeated now and then, so that the next primary knows of it.

use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use ractor::ActorRef;
use spandrel_assembler::Recall;
use spandrel_model::ids::UnixNanos;
use spandrel_model::verdict::{PENDING_RECALL, VerdictRecord};
use spandrel_runtime::{AssemblerMessage, ShardRole, StoredTraces};

use super::AssemblerState;
use crate::limits::{MAX_RECALLS, RECALL_PAUSE_MS, RECALL_RENEWAL_MS, RECALL_TRIES};
use crate::replication::{Recalled, ShardLog, recall_kept, repeat_verdicts};
use crate::writer::WriterMessage;

/// The recalls of one shard.
#[derive(Default)]
pub(super) struct Recalls {
    running: Option<Recall>,
    /// The recalls that wait for their turn, with the attempts that each has left.
    waiting: VecDeque<(Recall, u32)>,
    /// The recalls that wait until all nodes are up, and since when. Unlike the others, they hold up no handover.
    postponed: Vec<(Recall, UnixNanos)>,
    /// The keeps to repeat next.
    unrenewed: Vec<VerdictRecord>,
    renewed_at: UnixNanos,
}

impl Recalls {
    /// The keeps to repeat now, each with its mark.
    fn take_renewals(&mut self, now: UnixNanos) -> Vec<VerdictRecord> {
        if now.since(self.renewed_at) >= RECALL_RENEWAL_MS * UnixNanos::PER_MILLI {
            let waiting = self.waiting.iter().map(|(wanted, _)| wanted);
            let postponed = self.postponed.iter().map(|(wanted, _)| wanted);
            let all = self.running.iter().chain(waiting).chain(postponed);
            (self.unrenewed, self.renewed_at) = (all.map(|wanted| wanted.0.clone()).collect(), now);
        }
        let mut keeps = std::mem::take(&mut self.unrenewed);
        for keep in &mut keeps {
            // A keep that was read from the journal may have the mark already.
            keep.limiters.retain(|reading| *reading != PENDING_RECALL);
            keep.limiters.push(PENDING_RECALL);
        }
        keeps
    }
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
        for wanted in std::mem::take(&mut self.effects.recall) {
            self.queue_recall(wanted);
        }
        let doubted = std::mem::take(&mut self.effects.doubted);
        let recalls = &mut self.recalls;
        if self.role != ShardRole::Primary {
            *recalls = Recalls {
                running: recalls.running.take(),
                ..Recalls::default()
            };
        }
        let under_way = recalls.waiting.len() + usize::from(recalls.running.is_some());
        self.shared.gauges.recalls[usize::from(self.shard.0)]
            .store(under_way as u64, Ordering::Relaxed);
        let has_work = under_way + recalls.postponed.len() + doubted.len() > 0
            && self.role == ShardRole::Primary;
        let Some(cluster) = self.connections.cluster.get().filter(|_| has_work).cloned() else {
            return;
        };
        // Under pressure a lookup has one attempt, which even a node that is up may miss.
        let is_absent = self.shared.pressure.level() < 2 && !cluster.reaches_all();
        for wanted in doubted.into_iter().filter(|_| is_absent) {
            self.postpone_recall(wanted, self.shared.env.now());
        }
        let keeps = self.recalls.take_renewals(self.shared.env.now());
        if !keeps.is_empty() {
            let log = self.log(writer, myself);
            // If this fails, the next renewal follows before the notes expire.
            self.shared.spawn_job("recall", async move {
                drop(repeat_verdicts(&log, &keeps).await)
            });
        }
        if self.recalls.running.is_none() {
            self.begin_recall(self.log(writer, myself), cluster);
        }
    }

    fn queue_recall(&mut self, wanted: Recall) {
        let recalls = &mut self.recalls;
        if recalls.running.is_none() && recalls.waiting.is_empty() && recalls.postponed.is_empty() {
            recalls.renewed_at = self.shared.env.now();
        }
        // Further late spans of a trace cause no further recall.
        if recalls.waiting.iter().any(|(known, _)| *known == wanted) {
            return;
        }
        if recalls.waiting.len() < MAX_RECALLS {
            recalls.waiting.push_back((wanted, RECALL_TRIES));
        } else {
            self.log_failed_recall(&wanted);
        }
    }

    fn postpone_recall(&mut self, wanted: Recall, now: UnixNanos) {
        let recalls = &mut self.recalls;
        if recalls.postponed.len() >= MAX_RECALLS {
            return self.log_failed_recall(&wanted);
        }
        recalls.postponed.retain(|(known, _)| *known != wanted);
        recalls.unrenewed.push(wanted.0.clone());
        recalls.postponed.push((wanted, now));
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
                Recalled::Part => (!cluster.reaches_all()).then_some(0),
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

    fn reaches_all(&self) -> bool {
        self.connections
            .cluster
            .get()
            .is_some_and(|cluster| cluster.reaches_all())
    }

    /// Puts a failed recall at the end of the queue. Once its attempts are used up, it waits for the nodes that are down.
    pub(super) fn recall_ended(&mut self, tries_left: Option<u32>, now: UnixNanos) {
        match self.recalls.running.take().zip(tries_left) {
            Some((wanted, 0)) if !self.reaches_all() => self.postpone_recall(wanted, now),
            Some((wanted, 0)) => self.log_failed_recall(&wanted),
            Some(failed) => self.recalls.waiting.push_back(failed),
            None => {}
        }
    }

    /// Resumes the postponed recalls if all nodes are up. Gives up those whose spans the journals no longer have.
    pub(super) fn resume_recalls(&mut self, now: UnixNanos) {
        if self.recalls.postponed.is_empty() {
            return;
        }
        let (is_due, window) = (
            self.recalls.waiting.is_empty() && self.reaches_all(),
            self.shared.storage.recovery_window_nanos,
        );
        let ended = self
            .recalls
            .postponed
            .extract_if(.., |(_, since)| is_due || now.since(*since) > window);
        for (wanted, _) in Vec::from_iter(ended) {
            if is_due {
                self.recalls.waiting.push_back((wanted, RECALL_TRIES));
            } else {
                self.log_failed_recall(&wanted);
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
