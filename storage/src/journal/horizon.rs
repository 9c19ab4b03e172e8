//! Looks up verdicts: the decisions about traces, which are known as long as the journal holds their slices.

use std::collections::VecDeque;

use spandrel_model::ids::{Lsn, ShardId, TenantId, TraceId, UnixNanos};
use spandrel_model::verdict::VerdictRecord;

use super::error::{Corruption, JournalError};
use super::frame::Frame;
use super::journal::Journal;
use super::record::FrameId;
use super::slice::verdict_index::trace_hash;
use crate::limits::MAX_DECODED_VERDICT_RECORDS;

impl Journal {
    /// Whether the trace may have a verdict. Reads only memory, one cache line per slice. Never returns false for a
    /// committed verdict whose slice is still held; each slice returns true for about 1 unknown trace in 2,500.
    #[must_use]
    pub fn maybe_decided(&self, shard: ShardId, tenant: &TenantId, trace: TraceId) -> bool {
        let mut seed = self.options.hash_seed;
        let mut hash = trace_hash(seed, shard, tenant, trace);
        self.slices.read().iter().rev().any(|slice| {
            if slice.created.hash_seed != seed {
                seed = slice.created.hash_seed;
                hash = trace_hash(seed, shard, tenant, trace);
            }
            slice.may_hold_verdict(shard, hash)
        })
    }

    /// The newest verdict about the trace. Reads the disk when a slice may have one and the frame is not in memory.
    ///
    /// # Errors
    /// [`JournalError::Corrupt`] when the frame that should have it is damaged, [`JournalError::Disk`] when the store
    /// cannot be read.
    pub fn verdict(
        &self,
        shard: ShardId,
        tenant: &TenantId,
        trace: TraceId,
    ) -> Result<Option<VerdictRecord>, JournalError> {
        self.verdict_up_to(shard, tenant, trace, Lsn(u64::MAX))
    }

    /// The newest verdict about a trace in the records up to `last`; later ones may not be committed.
    ///
    /// # Errors
    ///
    /// As [`Self::verdict`].
    pub fn verdict_up_to(
        &self,
        shard: ShardId,
        tenant: &TenantId,
        trace: TraceId,
        last: Lsn,
    ) -> Result<Option<VerdictRecord>, JournalError> {
        self.verdict_reader().up_to(shard, tenant, trace, last)
    }

    /// A reader for the verdicts about many traces.
    #[must_use]
    pub fn verdict_reader(&self) -> VerdictReader<'_> {
        VerdictReader {
            journal: self,
            decoded: VecDeque::new(),
        }
    }
}

/// Looks up verdicts, and keeps the records that it decoded last. A record has up to a thousand verdicts in columns,
/// which are decoded together, and traces that began together are decided in the same few records.
pub struct VerdictReader<'a> {
    journal: &'a Journal,
    /// The frame, the number of the record in it, and its verdicts; the oldest first.
    decoded: VecDeque<(FrameId, usize, Vec<VerdictRecord>)>,
}

impl VerdictReader<'_> {
    /// As [`Journal::verdict_up_to`].
    ///
    /// # Errors
    /// As [`Journal::verdict`].
    pub fn up_to(
        &mut self,
        shard: ShardId,
        tenant: &TenantId,
        trace: TraceId,
        last: Lsn,
    ) -> Result<Option<VerdictRecord>, JournalError> {
        let found = self.with_time(shard, tenant, trace, last)?;
        Ok(found.map(|(verdict, _)| verdict))
    }

    /// The same verdict, with the first commit of the newest slice that has or repeats it.
    ///
    /// # Errors
    /// As [`Journal::verdict`].
    pub fn with_time(
        &mut self,
        shard: ShardId,
        tenant: &TenantId,
        trace: TraceId,
        last: Lsn,
    ) -> Result<Option<(VerdictRecord, UnixNanos)>, JournalError> {
        Ok(self.of_all(shard, tenant, &[trace], last)?.pop().flatten())
    }

    /// The same for each of some traces. It decodes each record once, however often their verdicts were repeated.
    ///
    /// # Errors
    /// As [`Journal::verdict`].
    pub fn of_all(
        &mut self,
        shard: ShardId,
        tenant: &TenantId,
        traces: &[TraceId],
        last: Lsn,
    ) -> Result<Vec<Option<(VerdictRecord, UnixNanos)>>, JournalError> {
        let journal = self.journal;
        // The journal may contain a repeated verdict after newer ones, so the newest is the one with the highest
        // `input_lsn`.
        let mut all: Vec<Option<(VerdictRecord, UnixNanos)>> = vec![None; traces.len()];
        for slice in journal.held_slices().iter().rev() {
            let mut places = Vec::new();
            for (number, trace) in traces.iter().enumerate() {
                let positions = slice.verdict_positions(shard, slice.hash(shard, tenant, *trace));
                let positions = positions.map_err(|error| error.during("look a verdict up"))?;
                places.extend(positions.into_iter().map(|position| (position, number)));
            }
            places.sort_unstable();
            for ((id, index), number) in places.into_iter().rev() {
                let (Some(trace), Some(newest)) = (traces.get(number), all.get_mut(number)) else {
                    continue;
                };
                let frame = match journal.frame(id) {
                    Err(JournalError::Gone { .. }) => continue,
                    read => read?,
                };
                let Some((record, index)) = frame.locate_verdict(index as usize) else {
                    continue;
                };
                let head = frame.records()[record];
                if head.shard != shard || head.lsn > last || journal.is_discarded(shard, head.lsn) {
                    continue;
                }
                let verdicts = self
                    .decoded(id, &frame, record)
                    .map_err(|error| Corruption {
                        slice: slice.id,
                        frame: Some(id),
                        lost: Vec::new(),
                        reason: error.to_string(),
                    })?;
                let known = newest.as_ref().map(|(newest, _)| newest.input_lsn);
                let found = verdicts.get(index).filter(|verdict| {
                    verdict.tenant == *tenant
                        && verdict.trace_id == *trace
                        && known < Some(verdict.input_lsn)
                });
                let dated = |it: &VerdictRecord| (it.clone(), slice.state.read().first_commit);
                *newest = found.map(dated).or(newest.take());
            }
        }
        Ok(all)
    }

    fn decoded(
        &mut self,
        id: FrameId,
        frame: &Frame,
        record: usize,
    ) -> Result<&[VerdictRecord], JournalError> {
        let mut kept = self.decoded.iter();
        let place = match kept.position(|kept| (kept.0, kept.1) == (id, record)) {
            Some(place) => place,
            None => {
                let verdicts = frame.verdicts(record)?;
                if self.decoded.len() == MAX_DECODED_VERDICT_RECORDS {
                    self.decoded.pop_front();
                }
                self.decoded.push_back((id, record, verdicts));
                self.decoded.len() - 1
            }
        };
        Ok(&self.decoded[place].2)
    }
}
