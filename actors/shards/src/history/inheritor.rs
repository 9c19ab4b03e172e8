//! Fetches the history that this node lacks: one copy at a time, of all shards that have the same primary.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use ractor::ActorRef;
use spandrel_link::LinkClass;
use spandrel_model::ids::{NodeId, UnixNanos};
use spandrel_raft::state::ClusterState;
use spandrel_runtime::wire::{self, shards_answer, shards_request};
use spandrel_runtime::{AssemblerMessage, Progress, Stage};
use spandrel_storage::journal::{ExportedFrame, FrameId, Journal, LsnRange};
use tokio::sync::oneshot;
use tokio::time::{Instant, sleep};

use crate::error::ReplicationError;
use crate::limits::{HISTORY_CALL_MS, HISTORY_PATIENCE_MS, HISTORY_TICK_MS};
use crate::replication::call_peer;
use crate::shards::ShardParts;

pub(crate) struct Inheritor {
    pub(crate) parts: ShardParts,
    /// The assemblers, by shard number.
    pub(crate) assemblers: Arc<[ActorRef<AssemblerMessage>]>,
}

/// The node that gives the records of a copy.
#[derive(Debug, Clone, Copy)]
enum Source {
    /// The primary, which gives only the shards of which it has the whole gap.
    Primary(NodeId),
    /// A node that gives whatever it has.
    Member(NodeId),
}

impl Inheritor {
    /// Runs until the node stops.
    pub(crate) async fn run(self) {
        let began = Instant::now();
        let mut states = self.parts.settings.watch();
        let mut progress = Progress::new(false);
        loop {
            let state = Arc::clone(&states.borrow_and_update());
            let gaps = self.gaps(&state);
            if gaps.is_empty() {
                progress = Progress::new(false);
                *self.parts.shared.copy_progress.inheriting.lock() = None;
            }
            progress.left = gaps.values().map(|gaps| gaps.len() as u64).sum();
            let is_patient = began.elapsed() < Duration::from_millis(HISTORY_PATIENCE_MS);
            for (primary, gaps) in gaps {
                let filled = if primary == self.parts.shared.node {
                    self.gather(&state, gaps, is_patient, &mut progress).await
                } else {
                    self.copy(Source::Primary(primary), gaps, &mut progress)
                        .await
                };
                match filled {
                    Ok(filled) => self.close(&filled, &mut progress).await,
                    Err(error) => {
                        tracing::debug!(primary = primary.0, %error, "could not copy the history of shards yet");
                        self.on_journal(Journal::abandon_inheritance).await;
                    }
                }
            }
            if state.nodes.len() > 1 {
                sleep(Duration::from_millis(HISTORY_TICK_MS)).await;
            } else if states.changed().await.is_err() {
                return;
            }
        }
    }

    /// The gaps in the shards of which this node is a replica, by their primaries.
    fn gaps(&self, state: &ClusterState) -> BTreeMap<NodeId, Vec<LsnRange>> {
        let shared = &self.parts.shared;
        let mut gaps: BTreeMap<_, Vec<_>> = BTreeMap::new();
        for (shard, record) in state.shard_records() {
            if record.nodes().any(|node| node == shared.node)
                && let Some(gap) = shared.storage.checkpoints.gap(shard)
            {
                gaps.entry(record.primary).or_default().push(gap);
            }
        }
        gaps
    }

    /// Fills the gaps of a primary with whatever the other nodes have. A primary has gaps only if an operator has given up
    /// the shard's last in-sync replica, or if version 0.3 has moved the shard. Just after its start it also waits for the
    /// nodes that are down.
    async fn gather(
        &self,
        state: &ClusterState,
        gaps: Vec<LsnRange>,
        is_patient: bool,
        progress: &mut Progress,
    ) -> Result<Vec<LsnRange>, ReplicationError> {
        let others = state
            .nodes
            .keys()
            .filter(|node| **node != self.parts.shared.node);
        let (down, running): (Vec<_>, Vec<_>) = others.partition(|node| state.is_down(**node));
        if is_patient && !down.is_empty() {
            return Err(ReplicationError::failed("a node has not started"));
        }
        for node in running {
            self.copy(Source::Member(node), gaps.clone(), progress)
                .await?;
        }
        Ok(gaps)
    }

    /// Copies records to the journal. Returns the gaps that the source has served.
    async fn copy(
        &self,
        source: Source,
        mut gaps: Vec<LsnRange>,
        progress: &mut Progress,
    ) -> Result<Vec<LsnRange>, ReplicationError> {
        let (mut after, mut frames_read) = (FrameId::OLDEST, 0);
        self.on_journal(Journal::begin_inheritance).await;
        loop {
            let answer = self.request(source, &gaps, after).await?;
            gaps.retain(|gap| answer.shards.contains(&gap.shard.0.into()));
            let frames = Vec::from_iter(answer.frames.into_iter().map(|frame| ExportedFrame {
                committed_at: UnixNanos(frame.committed_at),
                bytes: frame.bytes,
            }));
            progress.copied_bytes += frames.iter().map(|it| it.bytes.len() as u64).sum::<u64>();
            self.on_journal(move |journal| journal.inherit(&frames))
                .await?;
            if answer.is_last {
                let since = UnixNanos(if gaps.is_empty() {
                    0
                } else {
                    answer.complete_since
                });
                self.on_journal(move |journal| journal.finish_inheritance(since))
                    .await?;
                return Ok(gaps);
            }
            after = FrameId(answer.position);
            frames_read += answer.frames_read;
            let share = Progress::share(frames_read, answer.frames_in_all);
            let shown = progress.shown([(gaps.len() as u64, share)].into_iter());
            *self.parts.shared.copy_progress.inheriting.lock() = Some(shown);
        }
    }

    /// Asks for the next frames. A copy can take minutes, so it outlasts failed calls while its source is up.
    async fn request(
        &self,
        source: Source,
        gaps: &[LsnRange],
        after: FrameId,
    ) -> Result<wire::HistoryAnswer, ReplicationError> {
        let (Source::Primary(node) | Source::Member(node)) = source;
        let gaps = gaps.iter().map(|gap| wire::RecordRange {
            shard: gap.shard.0.into(),
            first: gap.first.0,
            last: gap.last.0,
        });
        let request = shards_request::Body::History(wire::History {
            gaps: gaps.collect(),
            after: after.0,
            accepts_part: matches!(source, Source::Member(_)),
        });
        let give_up_at = Instant::now() + Duration::from_millis(HISTORY_PATIENCE_MS);
        loop {
            let link = (self.parts.link.as_ref(), node);
            match call_peer(link, request.clone(), LinkClass::Bulk, HISTORY_CALL_MS).await {
                Ok(shards_answer::Body::History(answer)) => return Ok(answer),
                Ok(_) => return Err(ReplicationError::failed("an answer to another request")),
                Err(error) => {
                    let is_down = self.parts.settings.state().is_down(node);
                    if is_down || after == FrameId::OLDEST || Instant::now() >= give_up_at {
                        return Err(error);
                    }
                    sleep(Duration::from_millis(HISTORY_TICK_MS)).await;
                }
            }
        }
    }

    /// Notes that the gaps are filled, once their assemblers have heard of it.
    async fn close(&self, filled: &[LsnRange], progress: &mut Progress) {
        for gap in filled {
            let (reply, heard) = oneshot::channel();
            let assembler = &self.assemblers[usize::from(gap.shard.0)];
            if assembler.cast(AssemblerMessage::Inherited(reply)).is_ok() && heard.await.is_ok() {
                let checkpoints = &self.parts.shared.storage.checkpoints;
                checkpoints.inherited(gap.shard, gap.last);
            }
        }
        progress.done += filled.len() as u64;
        progress.left = progress.left.saturating_sub(filled.len() as u64);
    }

    async fn on_journal<T: Send + 'static>(
        &self,
        work: impl FnOnce(&Journal) -> T + Send + 'static,
    ) -> T {
        let shared = &self.parts.shared;
        let journal = Arc::clone(&shared.storage.journal);
        shared.block(Stage::Copy, move || work(&journal)).await
    }
}
