//! Recalls: the spans of a kept trace that other nodes hold are fetched, one trace after the other.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use ractor::ActorRef;
use spandrel_assembler::Recall;
use spandrel_model::ids::ShardId;
use spandrel_runtime::{AssemblerMessage, ShardRole};

use super::AssemblerState;
use crate::limits::{MAX_RECALLS, RECALL_PAUSE_MS, RECALL_TRIES};
use crate::replication::{Recalled, ShardLog, recall};
use crate::writer::WriterMessage;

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

    /// Recalls spans that other nodes hold, one trace at a time.
    pub(super) fn recall(
        &mut self,
        writer: &ActorRef<WriterMessage>,
        myself: &ActorRef<AssemblerMessage>,
    ) {
        for wanted in self.effects.recall.drain(..) {
            // Further late spans of a trace cause no further recall.
            let is_known = self.recalls.iter().any(|(known, _)| *known == wanted);
            if is_known {
                continue;
            }
            if self.recalls.len() < MAX_RECALLS {
                self.recalls.push_back((wanted, RECALL_TRIES));
            } else {
                log_failed_recall(self.shard, &wanted);
            }
        }
        if self.role != ShardRole::Primary {
            self.recalls.clear();
        } else if !self.postponed_recalls.is_empty()
            && self.recalls.is_empty()
            && self.reaches_all()
        {
            let postponed = std::mem::take(&mut self.postponed_recalls).into_iter();
            self.recalls
                .extend(postponed.map(|wanted| (wanted, RECALL_TRIES)));
        }
        let under_way = self.recalls.len() + usize::from(self.recalling);
        self.shared.gauges.recalls[usize::from(self.shard.0)]
            .store(under_way as u64, Ordering::Relaxed);
        let cluster = self.connections.cluster.get().cloned();
        let Some(cluster) = cluster.filter(|_| !self.recalling) else {
            return;
        };
        let Some((wanted, tries)) = self.recalls.pop_front() else {
            return;
        };
        self.recalling = true;
        let log = self.log(writer, myself);
        let myself = myself.clone();
        self.shared.spawn_job("recall", async move {
            let tries_left = match recall(&log, &*cluster, &wanted, tries <= 1).await {
                Recalled::All => None,
                Recalled::Part => (!cluster.reaches_all()).then_some(0),
                Recalled::Nothing => {
                    // A node that is down may be back after this pause; the other recalls wait too.
                    tokio::time::sleep(Duration::from_millis(RECALL_PAUSE_MS)).await;
                    Some(tries.saturating_sub(1))
                }
            };
            let failed = tries_left.map(|tries| Box::new((wanted, tries)));
            let _ = myself.cast(AssemblerMessage::RecallEnded(failed));
        });
    }

    fn reaches_all(&self) -> bool {
        self.connections
            .cluster
            .get()
            .is_some_and(|cluster| cluster.reaches_all())
    }

    /// Puts a failed recall at the end of the queue. Once its attempts are used up, it waits for the nodes that are down.
    pub(super) fn retry_recall(&mut self, failed: Option<(Recall, u32)>) {
        match failed {
            Some((wanted, 0))
                if self.postponed_recalls.len() < MAX_RECALLS && !self.reaches_all() =>
            {
                self.postponed_recalls.push(wanted)
            }
            Some((wanted, 0)) => log_failed_recall(self.shard, &wanted),
            Some(failed) => self.recalls.push_back(failed),
            None => {}
        }
    }
}

fn log_failed_recall(shard: ShardId, wanted: &Recall) {
    tracing::warn!(
        shard = shard.0,
        tenant = %wanted.tenant,
        trace = %wanted.trace_id,
        "could not recall earlier spans of a trace: they stay on the nodes that hold them"
    );
}
