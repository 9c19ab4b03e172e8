//! The indexers add what is in the blocks to the indexes, many traces at a time. They may lag behind: search reads the
//! summaries and pages that are not indexed yet.

use std::sync::Arc;
use std::time::Duration;

use ractor::{Actor, ActorProcessingErr, ActorRef};
use spandrel_model::ids::Bucket;
use spandrel_model::summary::TraceSummary;
use spandrel_raft::Settings;
use spandrel_runtime::{Shared, Stage};
use tokio::sync::oneshot;

use crate::error::WriteError;
use crate::limits::{INDEX_MAX_WAIT_MS, INDEX_STEP_SUMMARIES};
use crate::value_indexer;

/// Milliseconds between two checks for new data.
const INDEXER_TICK_MS: u64 = 500;
/// Maximum number of summaries in a segment. Limits the memory of a step: about 1 KB for each.
const INDEX_MAX_STEP: usize = 10_000;

pub(crate) enum IndexerMessage {
    Tick,
    /// Index all blocks, then reply.
    Flush(oneshot::Sender<Result<(), WriteError>>),
}

impl ractor::Message for IndexerMessage {}

/// An actor for each index, so that none waits for the other.
pub(crate) enum Indexer {
    /// Adds summaries to the search index.
    Summaries,
    /// Adds the attribute values of pages to the value index, under the rules and limits in these settings.
    Values(Settings),
}

impl Indexer {
    async fn catch_up(&self, shared: &Arc<Shared>, all: bool) -> Result<(), WriteError> {
        match self {
            Self::Summaries => catch_up(shared, all).await,
            Self::Values(settings) => value_indexer::catch_up(shared, &settings.state(), all).await,
        }
    }
}

pub(crate) struct IndexerState {
    shared: Arc<Shared>,
    /// The error that was logged last. Damage is permanent, so it is not logged at each tick.
    last_error: Option<String>,
    ticks: u64,
}

impl Actor for Indexer {
    type Msg = IndexerMessage;
    type State = IndexerState;
    type Arguments = Arc<Shared>;

    async fn pre_start(
        &self,
        myself: ActorRef<IndexerMessage>,
        shared: Arc<Shared>,
    ) -> Result<IndexerState, ActorProcessingErr> {
        myself.send_after(Duration::from_millis(INDEXER_TICK_MS), || {
            IndexerMessage::Tick
        });
        Ok(IndexerState {
            shared,
            last_error: None,
            ticks: 0,
        })
    }

    async fn handle(
        &self,
        myself: ActorRef<IndexerMessage>,
        message: IndexerMessage,
        state: &mut IndexerState,
    ) -> Result<(), ActorProcessingErr> {
        let IndexerState {
            shared,
            last_error,
            ticks,
        } = state;
        match message {
            IndexerMessage::Tick => {
                *ticks += 1;
                let is_overdue = matches!(self, Self::Summaries)
                    && ticks.is_multiple_of(INDEX_MAX_WAIT_MS / INDEXER_TICK_MS);
                let error = self.catch_up(shared, is_overdue).await.err();
                let error = error.map(|error| error.to_string());
                if let Some(error) = error.as_ref().filter(|_| error != *last_error) {
                    tracing::error!(
                        error,
                        "writing to an index failed, search reads the blocks instead"
                    );
                }
                *last_error = error;
                myself.send_after(Duration::from_millis(INDEXER_TICK_MS), || {
                    IndexerMessage::Tick
                });
            }
            IndexerMessage::Flush(reply) => {
                let _ = reply.send(self.catch_up(shared, true).await);
            }
        }
        Ok(())
    }
}

/// Indexes the buckets with enough new summaries; with `all`, everything. Each step takes the newest one, so that building
/// older indexes again does not hold it up. Nor does a block with unreadable summaries. Returns the first error.
async fn catch_up(shared: &Arc<Shared>, all: bool) -> Result<(), WriteError> {
    let (storage, mut failed, mut result) = (&shared.storage, Vec::new(), Ok(()));
    let at_first = storage.blocks.buckets()?;
    let current = Bucket::containing(shared.env.now(), storage.bucket_nanos);
    loop {
        let due = storage.blocks.buckets()?.into_iter().filter_map(|block| {
            let done = storage
                .index
                .checkpoint(block.bucket, block.block_id.into());
            let waiting = block.last_sequence.saturating_sub(done);
            let was_behind = || {
                at_first
                    .iter()
                    .any(|one| one.bucket == block.bucket && one.last_sequence > done)
            };
            let is_due = waiting >= INDEX_STEP_SUMMARIES as u64
                || (waiting > 0 && (all || block.bucket < current) && was_behind());
            (is_due && !failed.contains(&block.bucket)).then_some((
                block.bucket,
                block.block_id,
                done,
            ))
        });
        let Some((bucket, block_id, done)) = due.max() else {
            return result;
        };
        let worker = Arc::clone(shared);
        let step = move || index_step(&worker, bucket, block_id, done);
        let indexed = shared.block(Stage::Index, step).await;
        failed.extend(indexed.is_err().then_some(bucket));
        result = result.and(indexed);
    }
}

fn index_step(shared: &Shared, bucket: Bucket, block_id: u64, done: u64) -> Result<(), WriteError> {
    let recent = shared.storage.recent.oldest(bucket, INDEX_MAX_STEP);
    let in_memory = recent
        .first()
        .is_some_and(|(sequence, _)| *sequence == done + 1);
    let summaries: Vec<(u64, Arc<TraceSummary>)> = if in_memory {
        recent
    } else {
        let read = shared
            .storage
            .blocks
            .summaries(bucket, done, INDEX_MAX_STEP)?;
        read.into_iter()
            .map(|(at, summary)| (at, Arc::new(summary)))
            .collect()
    };
    let Some(last) = summaries.last().map(|(sequence, _)| *sequence) else {
        return Err(WriteError::NoSummary {
            bucket,
            after: done,
        });
    };
    let settings = shared.settings.load();
    let keys = settings.indexed_keys();
    let mut summaries: Vec<_> = summaries.into_iter().map(|(_, summary)| summary).collect();
    shared
        .storage
        .blocks
        .rule_out_nested_keys(bucket, &mut summaries);
    shared
        .storage
        .index
        .add(bucket, block_id.into(), last, &summaries, keys)?;
    shared.storage.recent.indexed(bucket, last);
    Ok(())
}
