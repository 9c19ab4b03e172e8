//! A trace may be kept before every node has told whether it has dropped earlier spans of it. The primary asks until they
//! have, about many traces at once, and recalls the few that they know.

use std::collections::BTreeMap;
use std::sync::Arc;

use spandrel_assembler::{MissedDrop, Recall};
use spandrel_model::ids::{Lsn, TenantId, TraceId, UnixNanos};
use spandrel_runtime::{AssemblerMessage, StoredTraces};

use super::checks::by_tenant;
use crate::limits::{MAX_RECALLS, RECALL_PAUSE_MS};
use crate::replication::ShardLog;

type Trace = (TenantId, TraceId);

struct Doubt {
    wanted: Recall,
    /// A node has left a question about it unanswered.
    is_unheard: bool,
}

/// The doubts of one shard. At most one question is running.
#[derive(Default)]
pub(super) struct Doubts {
    open: BTreeMap<Trace, Doubt>,
    is_asking: bool,
    asked_at: UnixNanos,
}

impl Doubts {
    pub(super) fn is_empty(&self) -> bool {
        self.open.is_empty()
    }

    pub(super) fn all(&self) -> impl Iterator<Item = &Recall> {
        self.open.values().map(|doubt| &doubt.wanted)
    }

    /// The first record of the traces without an answer. A replay from there doubts them again.
    pub(super) fn low_water(&self) -> Option<Lsn> {
        let unanswered = self.open.values().filter(|doubt| !doubt.is_unheard);
        unanswered
            .filter_map(|doubt| doubt.wanted.0.references.first().copied())
            .min()
    }

    pub(super) fn clear(&mut self) {
        self.open.clear();
    }

    /// Returns the trace if there is no room for it.
    pub(super) fn add(&mut self, wanted: Recall) -> Option<Recall> {
        let trace = (wanted.0.tenant.clone(), wanted.0.trace_id);
        if self.open.len() >= MAX_RECALLS && !self.open.contains_key(&trace) {
            return Some(wanted);
        }
        self.open.entry(trace).or_insert(Doubt {
            wanted,
            is_unheard: false,
        });
        // A new trace is asked about without a pause.
        self.asked_at = UnixNanos(0);
        None
    }

    /// Asks about the new traces, and about the others if all nodes are up. It forgets those whose spans no journal has.
    pub(super) fn ask(&mut self, log: ShardLog, cluster: Arc<dyn StoredTraces>) {
        self.asked_at = log.shared.env.now();
        let window_start = log.shared.window_start();
        self.open
            .retain(|_, doubt| doubt.wanted.0.decided_at >= window_start);
        let reaches_all = cluster.reaches_all();
        let due = self
            .open
            .iter()
            .filter(|(_, doubt)| reaches_all || !doubt.is_unheard);
        let due = Vec::from_iter(due.map(|(trace, _)| trace.clone()));
        if due.is_empty() {
            return;
        }
        self.is_asking = true;
        Arc::clone(&log.shared).spawn_job("recall", async move {
            let mut drops = Vec::with_capacity(due.len());
            for (tenant, ids) in by_tenant(&due) {
                drops.extend(cluster.missed_drops(tenant, log.shard, &ids).await);
            }
            let answers = due.into_iter().zip(drops).collect();
            let _ = log
                .assembler
                .cast(AssemblerMessage::DoubtsAnswered(answers));
        });
    }

    pub(super) fn is_due(&self, now: UnixNanos) -> bool {
        !self.is_empty()
            && !self.is_asking
            && now.0.abs_diff(self.asked_at.0) >= RECALL_PAUSE_MS * UnixNanos::PER_MILLI
    }

    /// Takes the answers. Returns the traces to recall, and those that have begun to wait for a node.
    pub(super) fn answered(
        &mut self,
        answers: Vec<(Trace, MissedDrop)>,
    ) -> (Vec<Recall>, Vec<Recall>) {
        let (mut dropped, mut unheard) = (Vec::new(), Vec::new());
        self.is_asking = false;
        for (trace, missed) in answers {
            if missed != MissedDrop::Unheard {
                let ended = self.open.remove(&trace).map(|doubt| doubt.wanted);
                dropped.extend(ended.filter(|_| missed == MissedDrop::Elsewhere));
            } else if let Some(doubt) = self.open.get_mut(&trace).filter(|doubt| !doubt.is_unheard)
            {
                doubt.is_unheard = true;
                unheard.push(doubt.wanted.clone());
            }
        }
        (dropped, unheard)
    }
}
