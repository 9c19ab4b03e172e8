//! Finds out which live traces may have a span that meets the conditions. Each journal frame is read at most once, in
//! the order in which the traces need it.

use std::collections::BTreeSet;

use foldhash::fast::FixedState;
use hashbrown::HashSet;
use spandrel_assembler::UnverifiedTrace;
use spandrel_model::evaluate::Condition;
use spandrel_model::ids::{Lsn, ShardId};
use spandrel_storage::journal::FrameId;
use tokio::time::Instant;

use super::frames::{Among, TraceMatches, match_frame};
use crate::coverage::Gap;
use crate::limits::MAX_SEARCH_FRAME_BYTES;
use crate::store::Store;
use crate::store::candidates::{Candidate, Origin};
use crate::store::task::has_passed;

/// A scan of the journal frames that hold the live candidates of one round.
pub(crate) struct LiveScan {
    condition: Condition,
    deadline: Instant,
    /// The candidates, and whether a span that meets the conditions was found.
    traces: TraceMatches,
    walked: BTreeSet<FrameId>,
    /// The records in the frames read so far, which need no lookup.
    records: HashSet<(ShardId, Lsn), FixedState>,
}

impl LiveScan {
    pub(crate) fn new(condition: Condition, deadline: Instant, candidates: &[Candidate]) -> Self {
        let traces = candidates
            .iter()
            .filter_map(|candidate| match &candidate.origin {
                Origin::Unverified(trace) if trace.whole => Some((trace.trace_id, false)),
                _ => None,
            });
        Self {
            condition,
            deadline,
            traces: traces.collect(),
            walked: BTreeSet::new(),
            records: HashSet::default(),
        }
    }

    /// Whether a span of the trace meets the conditions. Also true if that is unknown, because not all spans are in
    /// records or one of them cannot be read.
    pub(crate) fn may_match(
        &mut self,
        trace: &UnverifiedTrace,
        store: &Store,
    ) -> Result<bool, Gap> {
        if !trace.whole {
            return Ok(true);
        }
        let shard = store.shard(trace.trace_id);
        for &lsn in &trace.references {
            if !self.records.contains(&(shard, lsn)) && !self.walk(shard, lsn, store)? {
                return Ok(true);
            }
        }
        Ok(self.traces.get(&trace.trace_id).copied().unwrap_or(true))
    }

    /// Reads the frame of a record. Returns false if it cannot be read or does not hold the record.
    fn walk(&mut self, shard: ShardId, lsn: Lsn, store: &Store) -> Result<bool, Gap> {
        if has_passed(self.deadline) {
            return Err(Gap::Time);
        }
        let Ok(Some(id)) = store.shared.storage.journal.locate(shard, lsn) else {
            return Ok(false);
        };
        if !self.walked.insert(id) {
            return Ok(false);
        }
        if store.coverage.lock().frame_bytes >= MAX_SEARCH_FRAME_BYTES {
            return Err(Gap::JournalBytes(MAX_SEARCH_FRAME_BYTES));
        }
        let Ok(frame) = store.shared.storage.journal.frame(id) else {
            return Ok(false);
        };
        // The next search for a rare value need not read it.
        store.shared.storage.journal.add_filter(id, &frame);
        self.records
            .extend(frame.records().iter().map(|head| (head.shard, head.lsn)));
        match_frame(
            store,
            &frame,
            &self.condition,
            &mut self.traces,
            Among::Known,
        );
        Ok(self.records.contains(&(shard, lsn)))
    }
}
