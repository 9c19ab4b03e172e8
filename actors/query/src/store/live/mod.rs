//! Traces that are in no block: the entries of the shards, and their records in the journal.

mod confirmed;
pub(crate) mod dropped;
pub(crate) mod frames;
pub(crate) mod matches;
pub(crate) mod verdicts;
pub(crate) mod very_late;

use foldhash::fast::FixedState;
use futures_util::future::try_join_all;
use hashbrown::HashSet;
use spandrel_assembler::{Depth, UnverifiedTrace};
use spandrel_model::error::{ErrorClass, PortError};
use spandrel_model::ids::{Lsn, ShardId};
use spandrel_model::otlp::RawContext;
use spandrel_model::search::TraceState;
use spandrel_runtime::AssemblerMessage;
use tokio::sync::oneshot;
use tokio::time::timeout_at;
use xxhash_rust::xxh3::xxh3_64;

use super::Store;
use super::candidates::Candidate;
use super::port::storage_error;
use super::traces::TraceKey;
use crate::coverage::{Fault, Gap};

impl Store {
    /// Notes a trace that this replica shows as kept although the others have not confirmed that since its restart.
    pub(crate) fn note_replayed_keep(&self, trace: &UnverifiedTrace) {
        let Some(keep) = trace.replayed_keep else {
            return;
        };
        let key = (self.shard(trace.trace_id), trace.trace_id);
        // A former replica stores such a trace in any case.
        if self.share.part.live.contains(key.0)
            && keep > self.shared.storage.checkpoints.committed(key.0)
            && self.fragments(key).is_ok_and(|stored| stored.is_empty())
        {
            self.note_in(Gap::ReplayedKeep, &self.starts, Some(key.0));
        }
    }

    /// Asks some shards at once, each with its depth.
    pub(crate) async fn ask_shards<T>(
        &self,
        shards: &[ShardId],
        question: impl Fn(Depth, oneshot::Sender<T>) -> AssemblerMessage,
    ) -> Result<Vec<(ShardId, T)>, Fault> {
        let (question, mut answers) = (&question, Vec::new());
        for &shard in shards {
            answers.push(self.port.ask(shard, move |reply| {
                question(self.share.part.depth(shard), reply)
            }));
        }
        let answers = timeout_at(self.deadline, try_join_all(answers)).await;
        Ok(shards
            .iter()
            .copied()
            .zip(answers.map_err(|_| Gap::Time)??)
            .collect())
    }

    pub(crate) fn shards(&self) -> Vec<ShardId> {
        self.share.part.stored.iter().collect()
    }

    /// Visits the spans of a trace in one record. Returns false if the journal no longer has the record.
    pub(crate) fn visit_record(
        &self,
        (shard, trace_id): TraceKey,
        lsn: Lsn,
        visit: &mut dyn FnMut(&RawContext<'_>, &[u8]),
    ) -> Result<bool, PortError> {
        let journal = &self.shared.storage.journal;
        let Some(id) = journal.locate(shard, lsn).map_err(storage_error)? else {
            return Ok(false);
        };
        let frame = journal.frame(id).map_err(|error| match error.class() {
            ErrorClass::Corrupt => {
                PortError::new(ErrorClass::Corrupt, "corrupt_frame", error.to_string())
            }
            _ => storage_error(error),
        })?;
        let Some(number) = frame
            .find(shard, lsn)
            .filter(|number| frame.tenant(*number) == Some(&self.tenant))
        else {
            return Ok(false);
        };
        for span in frame.spans(number).filter(|span| span.trace_id == trace_id) {
            visit(&span.context, span.bytes);
        }
        Ok(true)
    }

    /// False only if the journal is certain to lack it.
    pub(crate) fn has_record(&self, shard: ShardId, lsn: Lsn) -> bool {
        !matches!(self.shared.storage.journal.locate(shard, lsn), Ok(None))
    }

    /// Whether this node lacks a record because it is not in sync with the shard. An in-sync replica is asked too.
    pub(crate) fn is_elsewhere(&self, shard: ShardId, lsn: Lsn) -> bool {
        !self.share.part.live.contains(shard) && !self.has_record(shard, lsn)
    }

    /// Whether the journal has all spans of a candidate, if that was dropped.
    pub(crate) fn has_all_of(&self, candidate: &Candidate) -> bool {
        let mut dropped = candidate
            .live()
            .into_iter()
            .filter(|trace| trace.state == TraceState::Dropped);
        dropped.all(|trace| {
            trace
                .references
                .iter()
                .all(|lsn| self.has_record(self.shard(trace.trace_id), *lsn))
        })
    }

    /// The number of distinct spans in the records of a trace up to `last`, without those that cannot be read.
    pub(crate) fn distinct_spans(&self, trace: TraceKey, records: &[Lsn], last: Lsn) -> u32 {
        let mut seen: HashSet<u64, FixedState> = HashSet::default();
        for &lsn in records.iter().filter(|lsn| **lsn <= last) {
            // Spans that were read before an error count too.
            let _ = self.visit_record(trace, lsn, &mut |_, span| {
                seen.insert(xxh3_64(span));
            });
        }
        u32::try_from(seen.len()).unwrap_or(u32::MAX)
    }
}
