//! Nodes of 0.2 neither ask nor tell about the drops of earlier terms, so late spans may have kept a trace without its first
//! ones. Once all nodes are upgraded, each looks for such traces in its blocks, and has their primaries recall them.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use spandrel_assembler::MissedDrop;
use spandrel_link::LinkClass;
use spandrel_model::error::PortError;
use spandrel_model::ids::{ShardId, TenantId, TraceId};
use spandrel_model::otlp::visit_spans;
use spandrel_model::ports::TraceLookup;
use spandrel_model::search::TraceState;
use spandrel_model::summary::TraceSummary;
use spandrel_runtime::wire::Promote;
use spandrel_runtime::wire::query_answer::Answer;
use spandrel_runtime::wire::query_request::Question;
use spandrel_runtime::{AssemblerMessage, StoredTraces};

use crate::coordinator::{Coordinator, lookup_deadline};
use crate::coverage::ALL_TIMES;
use crate::limits::OLDER_KEEPS_PAUSE_MS;
use crate::store::{QueryPort, UpgradeNote};

impl Coordinator {
    /// Reads the note of the previous process, and starts the job. `flush` writes the kept traces to blocks, and returns
    /// false if it fails.
    pub async fn start_completing_older_keeps<F: Future<Output = bool> + Send + 'static>(
        self,
        mut note: UpgradeNote,
        flush: impl Fn() -> F + Send + 'static,
    ) {
        let is_done = note.read(self.local()).await || self.has_no_peers();
        note.set(self.local(), (!is_done).then(|| self.now())).await;
        let shared = Arc::clone(&self.local().shared);
        shared.spawn_job("older keeps", self.complete_older_keeps(note, flush));
    }

    /// Runs until the node stops.
    async fn complete_older_keeps<F: Future<Output = bool>>(
        self,
        mut note: UpgradeNote,
        flush: impl Fn() -> F,
    ) {
        let Some(link) = &self.parts.link else { return };
        let (mut peers, mut cluster) = (link.peers(), self.parts.cluster.clone());
        let (mut was_mixed, mut pause_ms) = (false, OLDER_KEEPS_PAUSE_MS);
        loop {
            let is_mixed = self.has_older_member();
            if std::mem::replace(&mut was_mixed, is_mixed) || is_mixed {
                note.set(self.local(), Some(self.now())).await;
                pause_ms = OLDER_KEEPS_PAUSE_MS;
            }
            if !is_mixed && !self.local().has_older_keeps() {
                note.set(self.local(), None).await;
            } else if !is_mixed && self.reaches_all() {
                // An outdated map may not show that shards have moved.
                let is_done = self.stale_map(ALL_TIMES).await.is_none()
                    && (self.local().window().scattered(&self.state()).is_empty()
                        || (flush().await && self.complete_stored().await));
                if is_done {
                    note.set(self.local(), None).await;
                } else {
                    tokio::time::sleep(Duration::from_millis(pause_ms)).await;
                    pause_ms = pause_ms.saturating_add(pause_ms / 2);
                }
                continue;
            }
            let changed = tokio::select! {
                biased;
                changed = peers.changed() => changed,
                changed = cluster.changed() => changed,
            };
            if changed.is_err() {
                return;
            }
        }
    }

    /// Returns false if some trace of the recovery window could not be completed.
    async fn complete_stored(&self) -> bool {
        let Ok(mut suspects) = self.local().suspect_keeps().await else {
            return false;
        };
        let mut is_done = true;
        while let Some(read) = suspects.next(self.local()).await {
            is_done &= read.is_ok();
            let mut groups: BTreeMap<_, Vec<_>> = BTreeMap::new();
            for one in read.into_iter().flatten() {
                groups
                    .entry((one.tenant.clone(), one.shard))
                    .or_default()
                    .push(one);
            }
            for ((tenant, shard), summaries) in groups {
                let ids = Vec::from_iter(summaries.iter().map(|one| one.trace_id));
                let drops = self.find_missed_drops(&tenant, shard, &ids).await;
                if drops.contains(&MissedDrop::Unheard) {
                    return false;
                }
                // A primary of 0.2 does not wait for the spans of a drop that it knows.
                let has_drop = |(one, missed): &(&TraceSummary, _)| {
                    *missed == MissedDrop::Elsewhere || one.decision.trigger.follows_drop()
                };
                for (one, _) in summaries.iter().zip(drops).filter(has_drop) {
                    is_done &=
                        self.complete_trace(&tenant, shard, one.trace_id).await == Some(true);
                }
            }
        }
        is_done
    }

    /// Has a trace recalled if a fetch finds more spans than the blocks here have. Returns whether it is whole then.
    async fn complete_trace(
        &self,
        tenant: &TenantId,
        shard: ShardId,
        trace_id: TraceId,
    ) -> Option<bool> {
        let stored = self
            .local()
            .stored_spans(tenant, (shard, trace_id))
            .await
            .ok()?;
        let spans = self.fetched_spans(tenant, trace_id).await?;
        if stored.is_none_or(|stored| stored >= spans) {
            return Some(true);
        }
        let primary = self.state().shard(shard)?.primary;
        if primary == self.parts.node {
            return self.local().recall_kept(tenant, trace_id).await.ok();
        }
        let question = Question::Recall(Promote {
            trace_id: trace_id.0.to_vec().into(),
        });
        let peer = self.peer(primary, tenant, lookup_deadline());
        Some(peer.call(LinkClass::Bulk, question).await.ok()? == Answer::Recalled(true))
    }

    /// The distinct spans of a kept trace on all nodes; `None` if one of them does not answer.
    async fn fetched_spans(&self, tenant: &TenantId, trace_id: TraceId) -> Option<u32> {
        let (lookup, is_unheard) = self.fetch_stored(tenant, trace_id, None).await.ok()?;
        let mut spans = 0;
        if let TraceLookup::Found(mut found) = lookup
            && found.state == TraceState::Kept
        {
            while let Some(piece) = found.reader.next().await.ok()? {
                // The reader has built the piece.
                let _ = visit_spans(&piece, &mut |_, _| spans += 1);
            }
        }
        (!is_unheard).then_some(spans)
    }
}

impl QueryPort {
    /// Appends all spans of a kept trace to its shard, which is led here. Returns false if that has failed.
    pub(crate) async fn recall_kept(
        &self,
        tenant: &TenantId,
        trace_id: TraceId,
    ) -> Result<bool, PortError> {
        let recall =
            |reply| AssemblerMessage::Recall((tenant.clone(), trace_id), TraceState::Kept, reply);
        self.ask(self.shard(tenant, trace_id), recall).await
    }
}
