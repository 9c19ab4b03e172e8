//! Finds out which live traces may have a span that meets the conditions. Each journal frame is read at most once, in
//! the order in which the traces need it.

use std::collections::BTreeSet;

use foldhash::fast::FixedState;
use hashbrown::HashSet;
use spandrel_assembler::UnverifiedTrace;
use spandrel_model::evaluate::Condition;
use spandrel_model::ids::{Lsn, ShardId, TenantId};
use spandrel_runtime::Shared;
use spandrel_storage::journal::{Frame, FrameId};
use tokio::time::Instant;

use super::frame_spans::{Among, TraceMatches, match_frame};
use super::sources::{Candidate, Origin};
use super::verify::Inspected;
use crate::limits::MAX_SEARCH_FRAME_BYTES;

/// Why a search stopped early.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Stop {
    /// The deadline has passed.
    Time,
    /// The limit of [`MAX_SEARCH_FRAME_BYTES`] is reached.
    Bytes,
}

/// A scan of the journal frames that hold the live candidates of one round.
pub(super) struct LiveScan<'a> {
    shared: &'a Shared,
    tenant: &'a TenantId,
    condition: Condition,
    deadline: Instant,
    /// The candidates, and whether a span that meets the conditions was found.
    traces: TraceMatches,
    walked: BTreeSet<FrameId>,
    /// The records in the frames read so far, which need no lookup.
    records: HashSet<(ShardId, Lsn), FixedState>,
}

impl<'a> LiveScan<'a> {
    pub(super) fn new(
        shared: &'a Shared,
        tenant: &'a TenantId,
        condition: Condition,
        deadline: Instant,
        candidates: &[Candidate],
    ) -> Self {
        let traces = candidates
            .iter()
            .filter_map(|candidate| match &candidate.origin {
                Origin::Unverified(trace) if trace.whole => Some((trace.trace_id, false)),
                _ => None,
            });
        Self {
            shared,
            tenant,
            condition,
            deadline,
            traces: traces.collect(),
            walked: BTreeSet::new(),
            records: HashSet::default(),
        }
    }

    /// Whether a span of the trace meets the conditions. Also true if that is unknown, because not all spans are in
    /// records or one of them cannot be read.
    pub(super) fn may_match(
        &mut self,
        trace: &UnverifiedTrace,
        inspected: &mut Inspected,
    ) -> Result<bool, Stop> {
        if !trace.whole {
            return Ok(true);
        }
        let shard = self.shared.storage.shard(self.tenant, trace.trace_id);
        for &lsn in &trace.references {
            if !self.records.contains(&(shard, lsn)) && !self.walk(shard, lsn, inspected)? {
                return Ok(true);
            }
        }
        Ok(self.traces.get(&trace.trace_id).copied().unwrap_or(true))
    }

    /// Reads the frame of a record. Returns false if it cannot be read or does not hold the record.
    fn walk(&mut self, shard: ShardId, lsn: Lsn, inspected: &mut Inspected) -> Result<bool, Stop> {
        if Instant::now() >= self.deadline {
            return Err(Stop::Time);
        }
        let Ok(Some(id)) = self.shared.storage.journal.locate(shard, lsn) else {
            return Ok(false);
        };
        if !self.walked.insert(id) {
            return Ok(false);
        }
        if inspected.frame_bytes >= MAX_SEARCH_FRAME_BYTES {
            return Err(Stop::Bytes);
        }
        let Ok(frame) = self.shared.storage.journal.frame(id) else {
            return Ok(false);
        };
        // The next search for a rare value need not read it.
        self.shared.storage.journal.add_filter(id, &frame);
        inspected.frame_bytes += frame.raw_bytes() as u64;
        self.inspect(&frame, inspected);
        Ok(self.records.contains(&(shard, lsn)))
    }

    fn inspect(&mut self, frame: &Frame, inspected: &mut Inspected) {
        let heads = frame.records().iter();
        self.records
            .extend(heads.map(|head| (head.shard, head.lsn)));
        let sought = (self.tenant, &self.condition);
        match_frame(frame, sought, &mut self.traces, Among::Known, inspected);
    }
}
