//! Finds dropped traces by their verdicts in the journal. A search reads the frames that drop traces with the starts that
//! come next. Traces that a shard holds again because of late spans come from the shard.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeInclusive;
use std::sync::Arc;

use spandrel_assembler::{MemoryHits, Sampling, UnverifiedTrace};
use spandrel_model::error::{ErrorClass, PortError};
use spandrel_model::ids::{Lsn, ShardId, TraceId, UnixNanos};
use spandrel_model::search::{Cursor, SearchOrder, TraceState};
use spandrel_model::verdict::{Verdict, VerdictRecord};
use spandrel_raft::state::ShardRecord;
use spandrel_storage::journal::{Frame, FrameId, JournalError, RecordHead};
use tokio::time::Instant;

use crate::coverage::Gap;
use crate::limits::{MAX_DROPPED_PLACES, MAX_SEARCH_FRAME_BYTES};
use crate::store::Store;
use crate::store::candidates::planned::PlannedSearch;
use crate::store::candidates::{Batch, Candidate, Origin};
use crate::store::port::storage_error;
use crate::store::task::has_passed;

/// The state at the start of a round of the shards whose dropped traces are searched. The journal is read as of that
/// moment, so that a trace that is decided meanwhile is found in either the shard or the journal.
#[derive(Debug, Default)]
pub(crate) struct DroppedView {
    /// The last record of each shard up to which verdicts are in effect.
    in_effect: BTreeMap<ShardId, Lsn>,
    /// Dropped traces that shards hold again.
    held: BTreeSet<TraceId>,
}

impl DroppedView {
    pub(crate) fn add(&mut self, shard: ShardId, found: &mut MemoryHits) {
        self.in_effect.insert(shard, found.in_effect);
        self.held.extend(std::mem::take(&mut found.dropped));
    }
}

/// A drop, which has its position in the order from the times in its verdict.
#[derive(Debug, Clone, Copy)]
struct FoundDrop {
    shard: ShardId,
    /// The record with the verdict.
    lsn: Lsn,
    /// The last record that the verdict has read.
    input_lsn: Lsn,
}

/// A walk over the journal's verdicts.
///
/// Invariant: `places` has each drop read so far that meets the conditions on start and duration and comes after the
/// cursor, except, if `is_cut`, those after the last place.
#[derive(Debug, Default)]
pub(crate) struct DroppedScan {
    places: BTreeMap<Cursor, FoundDrop>,
    /// Places after the last one were discarded.
    is_cut: bool,
    /// The newest frame that was read.
    newest: Option<FrameId>,
    has_walked: bool,
    /// Raw bytes of the frames read since the last walk back.
    bytes: u64,
}

/// The input of one round.
#[derive(Clone, Copy)]
pub(crate) struct DroppedRound<'a> {
    pub(crate) store: &'a Store,
    pub(crate) request: &'a PlannedSearch,
    pub(crate) view: &'a DroppedView,
    pub(crate) cursor: Option<Cursor>,
    pub(crate) limit: usize,
    /// When the first walk ends. Drops found by then are still returned.
    pub(crate) walk_deadline: Instant,
    /// When the lookup of places ends.
    pub(crate) deadline: Instant,
}

impl DroppedScan {
    /// The next candidates. Returns false if the time ended before they were found.
    pub(crate) fn next(&mut self, round: &DroppedRound<'_>) -> Result<(Batch, bool), PortError> {
        let cursor = round.cursor;
        self.places.retain(|place, _| place.is_after(cursor));
        if let Some(ids) = &round.request.plan.ids {
            self.look_up(round, ids)?;
        } else if !self.has_walked || (self.is_cut && self.places.is_empty()) {
            if !self.walk_back(round)? {
                let (candidates, bound) = (Vec::new(), cursor.or(Some(Cursor::FIRST)));
                return Ok((Batch { candidates, bound }, false));
            }
        } else {
            self.walk_newer(round)?;
        }
        let mut candidates = Vec::new();
        let mut in_time = true;
        let mut stale = Vec::new();
        let mut bound = self.last_before_cut();
        let mut passed = cursor.unwrap_or(Cursor::FIRST);
        for (place, found) in &self.places {
            in_time = !has_passed(round.deadline);
            if candidates.len() >= round.limit || !in_time {
                bound = Some(passed);
                break;
            }
            passed = *place;
            let is_in_effect = round.view.in_effect.get(&found.shard) >= Some(&found.lsn);
            if !is_in_effect || round.view.held.contains(&place.trace_id) {
                continue;
            }
            match current_drop(round, *place, found)? {
                Some(trace) => candidates.push(Candidate {
                    key: *place,
                    origin: Origin::Unverified(trace),
                    exact: false,
                }),
                None => stale.push(*place),
            }
        }
        for place in stale {
            self.places.remove(&place);
        }
        Ok((Batch { candidates, bound }, in_time))
    }

    /// Reads the verdicts of the only traces that can match, which takes no walk.
    fn look_up(
        &mut self,
        round: &DroppedRound<'_>,
        ids: &BTreeSet<TraceId>,
    ) -> Result<(), PortError> {
        for &trace_id in ids {
            let shard = round.store.shard(trace_id);
            if let Some(verdict) = verdict_in_effect(round, shard, trace_id)? {
                let (lsn, input_lsn) = (Lsn(0), verdict.input_lsn);
                self.add(
                    round,
                    &verdict,
                    FoundDrop {
                        shard,
                        lsn,
                        input_lsn,
                    },
                );
            }
        }
        Ok(())
    }

    /// Reads the verdicts, the newest first. The first walk of a request ends when the time or the bytes are used up, and
    /// names that as a gap. A later one returns false instead, so that the next request begins with it.
    fn walk_back(&mut self, round: &DroppedRound<'_>) -> Result<bool, PortError> {
        let mut walk = round.store.shared.storage.journal.walk_drops_back();
        let mut newest = None;
        self.is_cut = false;
        walk.narrow_to(self.wanted_starts(round));
        while let Some(frame) = walk.next() {
            newest = newest.or(walk.position());
            if self.has_walked && has_passed(round.deadline) {
                return Ok(false);
            }
            if !self.has_walked && self.must_stop(round.store, round.walk_deadline) {
                break;
            }
            self.frame(round, frame)?;
            walk.narrow_to(self.wanted_starts(round));
        }
        if !self.has_walked {
            self.newest = newest;
        }
        (self.has_walked, self.bytes) = (true, 0);
        Ok(true)
    }

    /// Reads the verdicts that were added since the last round.
    fn walk_newer(&mut self, round: &DroppedRound<'_>) -> Result<(), PortError> {
        let mut walk = round.store.shared.storage.journal.walk_drops(self.newest);
        walk.narrow_to(self.wanted_starts(round));
        while let Some(frame) = walk.next() {
            if self.must_stop(round.store, round.deadline) {
                return Ok(());
            }
            self.newest = walk.position();
            self.frame(round, frame)?;
        }
        self.newest = walk.position();
        Ok(())
    }

    /// The starts of the traces that could get a place.
    fn wanted_starts(&self, round: &DroppedRound<'_>) -> RangeInclusive<UnixNanos> {
        let (plan, order) = (&round.request.plan, round.request.order);
        let last = self
            .last_before_cut()
            .filter(|_| order == SearchOrder::Newest);
        let earliest = if plan.overlaps {
            UnixNanos(0)
        } else {
            plan.from
        };
        let earliest = last.map_or(earliest, |last| UnixNanos(last.rank));
        earliest..=plan.to.min(order.latest_start(round.cursor))
    }

    fn last_before_cut(&self) -> Option<Cursor> {
        let last = self.places.keys().next_back();
        last.filter(|_| self.is_cut).copied()
    }

    fn must_stop(&self, store: &Store, deadline: Instant) -> bool {
        match () {
            () if self.bytes >= MAX_SEARCH_FRAME_BYTES => {
                store.note(Gap::JournalBytes(MAX_SEARCH_FRAME_BYTES))
            }
            () if has_passed(deadline) => store.note(Gap::Time),
            () => return false,
        }
        true
    }

    fn frame(
        &mut self,
        round: &DroppedRound<'_>,
        frame: Result<(FrameId, Arc<Frame>), JournalError>,
    ) -> Result<(), PortError> {
        let in_effect = &round.view.in_effect;
        let bytes = visit_verdicts(round.store, frame, in_effect, |head, verdict| {
            let place = FoundDrop {
                shard: head.shard,
                lsn: head.lsn,
                input_lsn: verdict.input_lsn,
            };
            self.add(round, verdict, place);
        })?;
        self.bytes += bytes as u64;
        Ok(())
    }

    fn add(&mut self, round: &DroppedRound<'_>, verdict: &VerdictRecord, place: FoundDrop) {
        let plan = &round.request.plan;
        let at = round.request.order.place(
            verdict.trace_id,
            verdict.start,
            verdict.end.since(verdict.start),
        );
        if verdict.verdict != Verdict::Drop
            || verdict.tenant != round.request.tenant
            || !plan.admits((verdict.start, verdict.end))
            || !at.is_after(round.cursor)
            || self.last_before_cut().is_some_and(|last| at > last)
        {
            return;
        }
        let known = self.places.entry(at).or_insert(place);
        if known.input_lsn < place.input_lsn {
            *known = place;
        } else if known.input_lsn == place.input_lsn {
            // The same verdict, repeated for a joining replica. It is in effect from its first record on.
            known.lsn = known.lsn.min(place.lsn);
        }
        if self.places.len() > MAX_DROPPED_PLACES {
            self.places.pop_last();
            self.is_cut = true;
        }
    }
}

/// Visits the verdicts of some shards in a frame, newest first, and returns its raw bytes. A damaged frame is noted.
pub(crate) fn visit_verdicts(
    store: &Store,
    frame: Result<(FrameId, Arc<Frame>), JournalError>,
    shards: &BTreeMap<ShardId, Lsn>,
    mut visit: impl FnMut(&RecordHead, &VerdictRecord),
) -> Result<usize, PortError> {
    let frame = match frame {
        Ok((_, frame)) => frame,
        Err(error) if error.class() == ErrorClass::Corrupt => {
            store.note(Gap::damaged(error));
            return Ok(0);
        }
        Err(error) => return Err(storage_error(error)),
    };
    let journal = &store.shared.storage.journal;
    for (number, head) in frame.records().iter().enumerate().rev() {
        if head.kind.is_verdicts()
            && shards.contains_key(&head.shard)
            && !journal.is_discarded(head.shard, head.lsn)
        {
            let verdicts = frame.verdicts(number).map_err(storage_error)?;
            verdicts
                .iter()
                .rev()
                .for_each(|verdict| visit(head, verdict));
        }
    }
    Ok(frame.raw_bytes())
}

/// The newest verdict about a trace of a searched shard. A damaged one is noted.
fn verdict_in_effect(
    round: &DroppedRound<'_>,
    shard: ShardId,
    trace_id: TraceId,
) -> Result<Option<VerdictRecord>, PortError> {
    let Some(in_effect) = round.view.in_effect.get(&shard) else {
        return Ok(None);
    };
    let (store, tenant) = (round.store, &round.request.tenant);
    let journal = &store.shared.storage.journal;
    match journal.verdict_up_to(shard, tenant, trace_id, *in_effect) {
        Err(error) if error.class() == ErrorClass::Corrupt => {
            store.note_in(Gap::damaged(error), &store.starts, Some(shard));
            Ok(None)
        }
        newest => newest.map_err(storage_error),
    }
}

/// The trace of a drop, if that is its newest verdict and the journal holds its spans. `None` also if the trace was
/// kept after all and is in a block.
fn current_drop(
    round: &DroppedRound<'_>,
    place: Cursor,
    found: &FoundDrop,
) -> Result<Option<UnverifiedTrace>, PortError> {
    let (store, shard, trace_id) = (round.store, found.shard, place.trace_id);
    let newest = verdict_in_effect(round, shard, trace_id)?;
    let Some(record) = newest.filter(|newest| newest.input_lsn == found.input_lsn) else {
        return Ok(None);
    };
    if !store.readable_fragments((shard, trace_id))?.is_empty() {
        return Ok(None);
    }
    let mut references = record.references.iter();
    let is_whole = references.all(|lsn| store.has_record(shard, *lsn));
    // Some records were trimmed. A resync may have repeated their spans in later ones.
    if !is_whole
        && store.distinct_spans((shard, trace_id), &record.references, record.input_lsn)
            < record.span_count
    {
        return Ok(None);
    }
    Ok(Some(UnverifiedTrace {
        whole: is_whole,
        ..dropped_trace(store, &record)
    }))
}

/// The trace of a drop. The journal may lack some of its records.
pub(crate) fn dropped_trace(store: &Store, record: &VerdictRecord) -> UnverifiedTrace {
    UnverifiedTrace {
        trace_id: record.trace_id,
        extent: (record.start, record.end.max(record.start)),
        state: TraceState::Dropped,
        sampling: Sampling {
            policy: store.shared.settings.policy_name(record),
            probability: record.probability,
        },
        references: record.references.to_vec(),
        whole: false,
        may_continue: false,
        replayed_keep: None,
    }
}

impl Store {
    /// Notes since when this node knows dropped traces, and the live shards whose history it has yet to inherit.
    pub(crate) fn note_earlier_drops(&self) {
        self.coverage.lock().dropped_since = self.shared.storage.journal.dropped_since();
        for shard in self.share.part.live.iter() {
            self.note_lacking_history(shard);
        }
    }

    /// A node that has lost the shard before its history had arrived fetches no more of it.
    pub(crate) fn note_lacking_history(&self, shard: ShardId) {
        let is_replica = || {
            let state = self.port.cluster.borrow();
            let mut replicas = state.shard(shard).into_iter().flat_map(ShardRecord::nodes);
            replicas.any(|node| node == self.shared.node)
        };
        if self.shared.storage.checkpoints.gap(shard).is_some() && is_replica() {
            self.note_in(Gap::EarlierDrops, &self.starts, Some(shard));
        }
    }
}
