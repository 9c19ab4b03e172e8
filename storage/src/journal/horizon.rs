//! Looks up verdicts: the decisions about traces, which are known as long as the journal holds their slices.

use std::sync::Arc;

use spandrel_model::ids::{Lsn, ShardId, TenantId, TraceId, UnixNanos};
use spandrel_model::verdict::VerdictRecord;

use super::error::{Corruption, InvalidFrame, JournalError};
use super::frame::Frame;
use super::journal::Journal;
use super::record::{FrameId, RecordKind};
use super::slice::Slice;
use super::slice::verdict_index::trace_hash;

impl Journal {
    /// Whether the trace may have a verdict. Reads only memory, one cache line per slice. Never returns false for a
    /// committed verdict whose slice is still held; each slice returns true for about 1 unknown trace in 2,500.
    #[must_use]
    pub fn maybe_decided(&self, shard: ShardId, tenant: &TenantId, trace: TraceId) -> bool {
        let mut seed = self.options.hash_seed;
        let mut hash = trace_hash(seed, shard, tenant, trace);
        let mut may_hold = |slice: &Arc<Slice>| {
            if slice.created.hash_seed != seed {
                seed = slice.created.hash_seed;
                hash = trace_hash(seed, shard, tenant, trace);
            }
            slice.may_hold_verdict(shard, hash)
        };
        if self.slices.read().iter().rev().any(&mut may_hold) {
            return true;
        }
        self.inherited.read().slices.iter().any(may_hold)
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
        let found = self.verdicts_up_to(shard, tenant, &[(trace, last)])?;
        Ok(found.into_iter().flatten().next().map(|(found, _)| found))
    }

    /// The same for each of some traces, with the first commit of the newest slice that has or repeats the verdict. Each
    /// record is read once: traces that began together are decided in the same few records.
    ///
    /// # Errors
    /// As [`Self::verdict`].
    pub fn verdicts_up_to(
        &self,
        shard: ShardId,
        tenant: &TenantId,
        traces: &[(TraceId, Lsn)],
    ) -> Result<Vec<Option<(VerdictRecord, UnixNanos)>>, JournalError> {
        let mut all: Vec<Option<(VerdictRecord, UnixNanos)>> = vec![None; traces.len()];
        // A verdict that is not repeated is newer than all that come before it in the journal, so it ends the search.
        let mut is_open = vec![true; traces.len()];
        for slice in self.all_slices().iter().rev() {
            if FrameId(slice.id).is_inherited() {
                // It may fill a gap between older and newer slices.
                let last = slice
                    .state
                    .read()
                    .ranges
                    .get(&shard)
                    .map(|range| range.last);
                for (is_open, found) in is_open.iter_mut().zip(&all) {
                    *is_open = last > found.as_ref().map(|(known, _)| known.input_lsn);
                }
            }
            let mut places = Vec::new();
            for (number, (trace, _)) in traces.iter().enumerate().filter(|(at, _)| is_open[*at]) {
                let positions = slice.verdict_positions(shard, slice.hash(shard, tenant, *trace));
                let positions = positions.map_err(|error| error.during("look a verdict up"))?;
                places.extend(positions.into_iter().map(|(id, index)| (id, index, number)));
            }
            places.sort_unstable();
            for places in places.chunk_by(|one, next| one.0 == next.0).rev() {
                let id = places[0].0;
                if !places.iter().any(|(.., number)| is_open[*number]) {
                    continue;
                }
                let frame = match self.frame(id) {
                    Err(JournalError::Gone { .. }) => continue,
                    read => read?,
                };
                let places = places.iter().filter_map(|(_, index, number)| {
                    let (record, index) = frame.locate_verdict(*index as usize)?;
                    let head = frame.records()[record];
                    let counts = is_open[*number]
                        && head.shard == shard
                        && head.lsn <= traces[*number].1
                        && !self.is_discarded(shard, head.lsn);
                    counts.then_some((record, index, *number))
                });
                let found = verdicts_at(&frame, &Vec::from_iter(places));
                let found = found.map_err(|error| Corruption {
                    slice: slice.id,
                    frame: Some(id),
                    lost: Vec::new(),
                    reason: error.to_string(),
                })?;
                let first_commit = slice.state.read().first_commit;
                for (number, kind, verdict) in found.into_iter().rev() {
                    // The journal may contain a repeated verdict after newer ones, so the newest is the one with the
                    // highest `input_lsn`.
                    let known = all[number].as_ref().map(|(known, _)| known.input_lsn);
                    let is_own = verdict.tenant == *tenant && verdict.trace_id == traces[number].0;
                    is_open[number] &= !is_own || kind == RecordKind::RepeatedVerdicts;
                    if is_own && known < Some(verdict.input_lsn) {
                        all[number] = Some((verdict, first_commit));
                    }
                }
            }
        }
        Ok(all)
    }
}

/// The verdicts at sorted places of a frame, and the kinds of their records. A place is a record, an index in the record, and a number to return.
fn verdicts_at(
    frame: &Frame,
    places: &[(usize, usize, usize)],
) -> Result<Vec<(usize, RecordKind, VerdictRecord)>, InvalidFrame> {
    let mut found = Vec::with_capacity(places.len());
    for places in places.chunk_by(|one, next| one.0 == next.0) {
        let is_wanted = |index| places.binary_search_by_key(&index, |it| it.1).is_ok();
        let record = places[0].0;
        let (kind, verdicts) = (
            frame.records()[record].kind,
            frame.some_verdicts(record, is_wanted)?,
        );
        // Traces with the same hash ask for the same place.
        for (askers, verdict) in places.chunk_by(|one, next| one.1 == next.1).zip(verdicts) {
            found.extend(askers.iter().map(|asker| (asker.2, kind, verdict.clone())));
        }
    }
    Ok(found)
}
