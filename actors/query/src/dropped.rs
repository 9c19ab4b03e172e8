//! Finds dropped traces by their verdicts in the journal, which a search reads once, newest first. Traces that a shard
//! holds again because of late spans come from the shard.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;

use spandrel_assembler::{MemoryHits, Sampling, UnverifiedTrace};
use spandrel_model::error::{ErrorClass, PortError};
use spandrel_model::ids::{Bucket, Lsn, NodeId, ShardId, Term, TraceId, UnixNanos};
use spandrel_model::search::{Cursor, TraceState};
use spandrel_model::shard_set::ShardSet;
use spandrel_model::verdict::{CERTAIN, Verdict, VerdictRecord};
use spandrel_raft::ClusterState;
use spandrel_runtime::Shared;
use spandrel_storage::journal::{Frame, FrameId, JournalError, RecordHead};
use tokio::time::Instant;

use super::live::Stop;
use super::planned::PlannedSearch;
use super::reader::{TraceParts, distinct_spans};
use super::sources::{Batch, Candidate, Origin};
use super::verify::Inspected;
use super::{storage_error, stored_fragments};
use crate::limits::{MAX_DROPPED_PLACES, MAX_SEARCH_FRAME_BYTES};

/// The reason why the shards of [`recently_joined`] are missing.
pub(super) const RECENTLY_JOINED: &str = "this node got its replicas recently, and dropped traces are not copied: \
     those from before are left out until the recovery window has passed";

/// The state at the start of a round of the shards whose dropped traces are searched. The journal is read as of that
/// moment, so that a trace that is decided meanwhile is found in either the shard or the journal.
#[derive(Debug, Default)]
pub(super) struct DroppedView {
    /// The last record of each shard up to which verdicts are in effect.
    in_effect: BTreeMap<ShardId, Lsn>,
    /// Dropped traces that shards hold again.
    held: BTreeSet<TraceId>,
}

impl DroppedView {
    pub(super) fn add(&mut self, shard: ShardId, found: &mut MemoryHits) {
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
pub(super) struct DroppedScan {
    places: BTreeMap<Cursor, FoundDrop>,
    /// Places after the last one were discarded.
    is_cut: bool,
    /// The newest frame that was read.
    newest: Option<FrameId>,
    has_walked: bool,
    /// Raw bytes of the frames read.
    bytes: u64,
    /// Why older verdicts were not read.
    stopped: Option<Stop>,
}

/// The input of one round.
#[derive(Clone, Copy)]
pub(super) struct DroppedRound<'a> {
    pub(super) shared: &'a Shared,
    pub(super) request: &'a PlannedSearch,
    pub(super) view: &'a DroppedView,
    pub(super) cursor: Option<Cursor>,
    pub(super) limit: usize,
    /// When the walk ends. Drops found by then are still returned.
    pub(super) walk_deadline: Instant,
    /// When the lookup of places ends.
    pub(super) deadline: Instant,
}

impl DroppedScan {
    /// Why some verdicts were not read.
    pub(super) fn stopped(&self) -> Option<Stop> {
        self.stopped
    }

    /// The next candidates. Returns false if the time ended before they were found.
    pub(super) fn next(
        &mut self,
        round: &DroppedRound<'_>,
        inspected: &mut Inspected,
    ) -> Result<(Batch, bool), PortError> {
        let cursor = round.cursor;
        self.places.retain(|place, _| place.is_after(cursor));
        if !self.has_walked || (self.is_cut && self.places.is_empty()) {
            self.is_cut = false;
            self.walk_back(round, inspected)?;
        } else {
            self.walk_newer(round, inspected)?;
        }
        let mut candidates = Vec::new();
        let mut in_time = true;
        let mut stale = Vec::new();
        let last = self.places.keys().next_back().copied();
        let mut bound = last.filter(|_| self.is_cut);
        let mut passed = cursor.unwrap_or(Cursor::FIRST);
        for (place, found) in &self.places {
            in_time = Instant::now() < round.deadline;
            if candidates.len() >= round.limit || !in_time {
                bound = Some(passed);
                break;
            }
            passed = *place;
            let is_in_effect = round.view.in_effect.get(&found.shard) >= Some(&found.lsn);
            if !is_in_effect || round.view.held.contains(&place.trace_id) {
                continue;
            }
            match current_drop(round, *place, found, inspected)? {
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

    /// Reads all verdicts, the newest first, until the time or the bytes are used up.
    fn walk_back(
        &mut self,
        round: &DroppedRound<'_>,
        inspected: &mut Inspected,
    ) -> Result<(), PortError> {
        let mut walk = round.shared.storage.journal.walk_drops_back();
        let mut newest = None;
        while let Some(frame) = walk.next() {
            newest = newest.or(walk.position());
            if self.must_stop(round.walk_deadline) {
                break;
            }
            self.frame(round, frame, inspected)?;
        }
        if !self.has_walked {
            self.newest = newest;
        }
        self.has_walked = true;
        Ok(())
    }

    /// Reads the verdicts that were added since the last round.
    fn walk_newer(
        &mut self,
        round: &DroppedRound<'_>,
        inspected: &mut Inspected,
    ) -> Result<(), PortError> {
        let mut walk = round.shared.storage.journal.walk_drops(self.newest);
        while let Some(frame) = walk.next() {
            if self.must_stop(round.deadline) {
                break;
            }
            self.newest = walk.position();
            self.frame(round, frame, inspected)?;
        }
        Ok(())
    }

    fn must_stop(&mut self, deadline: Instant) -> bool {
        let stop = match () {
            () if self.bytes >= MAX_SEARCH_FRAME_BYTES => Some(Stop::Bytes),
            () if Instant::now() >= deadline => Some(Stop::Time),
            () => None,
        };
        self.stopped = self.stopped.or(stop);
        stop.is_some()
    }

    fn frame(
        &mut self,
        round: &DroppedRound<'_>,
        frame: Result<(FrameId, Arc<Frame>), JournalError>,
        inspected: &mut Inspected,
    ) -> Result<(), PortError> {
        let in_effect = &round.view.in_effect;
        let bytes = visit_verdicts(
            round.shared,
            frame,
            in_effect,
            inspected,
            |head, verdict| {
                let place = FoundDrop {
                    shard: head.shard,
                    lsn: head.lsn,
                    input_lsn: verdict.input_lsn,
                };
                self.add(round, verdict, place);
            },
        )?;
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
            || !plan.admits(verdict.start, (verdict.start, verdict.end))
            || !plan.admits_id(verdict.trace_id)
            || !at.is_after(round.cursor)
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
pub(super) fn visit_verdicts(
    shared: &Shared,
    frame: Result<(FrameId, Arc<Frame>), JournalError>,
    shards: &BTreeMap<ShardId, Lsn>,
    inspected: &mut Inspected,
    mut visit: impl FnMut(&RecordHead, &VerdictRecord),
) -> Result<usize, PortError> {
    let frame = match frame {
        Ok((_, frame)) => frame,
        Err(error) if error.class() == ErrorClass::Corrupt => {
            tracing::warn!(%error, "verdicts left out of a query");
            inspected.unreadable.add_anywhere(1);
            return Ok(0);
        }
        Err(error) => return Err(storage_error(error)),
    };
    let journal = &shared.storage.journal;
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

/// The trace of a drop, if that is its newest verdict and the journal holds its spans. `None` also if the trace was
/// kept after all and is in a block.
fn current_drop(
    round: &DroppedRound<'_>,
    place: Cursor,
    found: &FoundDrop,
    inspected: &mut Inspected,
) -> Result<Option<UnverifiedTrace>, PortError> {
    let (shared, tenant) = (round.shared, &round.request.tenant);
    let (shard, trace_id) = (found.shard, place.trace_id);
    let in_effect = round.view.in_effect.get(&shard).copied();
    let in_effect = in_effect.unwrap_or_default();
    let newest = match shared
        .storage
        .journal
        .verdict_up_to(shard, tenant, trace_id, in_effect)
    {
        Err(error) if error.class() == ErrorClass::Corrupt => {
            inspected.unreadable.add_in_shard(shard, 1);
            return Ok(None);
        }
        newest => newest.map_err(storage_error)?,
    };
    let Some(record) = newest.filter(|newest| newest.input_lsn == found.input_lsn) else {
        return Ok(None);
    };
    let fragments = stored_fragments(shared, tenant, shard, trace_id);
    if !fragments.map_err(storage_error)?.is_empty() {
        return Ok(None);
    }
    let mut is_whole = true;
    for &lsn in &record.references {
        let located = shared
            .storage
            .journal
            .locate(shard, lsn)
            .map_err(storage_error)?;
        is_whole &= located.is_some();
    }
    if !is_whole {
        // A replica that has joined lacks older records, but has others that repeat their spans. Or the records were
        // trimmed.
        let parts = TraceParts {
            tenant: tenant.clone(),
            shard,
            trace_id,
            references: record.references.iter().copied().collect(),
            fragments: VecDeque::new(),
            probability: CERTAIN,
        };
        let spans = distinct_spans(shared, &parts, record.input_lsn);
        if u32::try_from(spans).unwrap_or(u32::MAX) < record.span_count {
            return Ok(None);
        }
    }
    Ok(Some(UnverifiedTrace {
        whole: is_whole,
        ..dropped_trace(shared, &record)
    }))
}

/// The trace of a drop. The journal may lack some of its records.
pub(super) fn dropped_trace(shared: &Shared, record: &VerdictRecord) -> UnverifiedTrace {
    UnverifiedTrace {
        trace_id: record.trace_id,
        start: record.start,
        extent: (record.start, record.end),
        state: TraceState::Dropped,
        sampling: Sampling {
            policy: shared.settings.policy_name(record),
            probability: record.probability,
        },
        references: record.references.to_vec(),
        whole: false,
    }
}

/// The shards of `live` whose dropped traces node `me` may lack, because it did not hold the shard during the whole
/// recovery window while others did. A node that is listed as a holder beside others may have copied only the kept
/// data. So for terms that are over, its journal must have a record (`has_records`).
pub(super) fn recently_joined(
    state: &ClusterState,
    me: NodeId,
    live: &ShardSet,
    (bucket_nanos, since): (u64, UnixNanos),
    has_records: &dyn Fn(ShardId, Term) -> bool,
) -> ShardSet {
    let recent = state
        .holders
        .range(Bucket::containing(since, bucket_nanos)..);
    let held = recent.flat_map(|(_, records)| records.iter());
    let lacks = held.filter(|(key, holders)| {
        let is_over = || {
            let shard = state.shard(key.shard);
            shard.is_none_or(|shard| key.term < shard.term)
        };
        let may_be_copied = || holders.len() > 1 && is_over() && !has_records(key.shard, key.term);
        live.contains(key.shard) && (!holders.contains(&me) || may_be_copied())
    });
    lacks.map(|(key, _)| key.shard).collect()
}

#[cfg(test)]
mod tests {
    use spandrel_raft::state::HolderKey;

    use super::*;

    #[test]
    fn a_replica_lacks_the_drops_of_terms_that_others_held() {
        let mut state = ClusterState::default();
        let hold =
            |state: &mut ClusterState, bucket: u32, shard: u16, term: u64, holders: &[u64]| {
                let key = HolderKey {
                    shard: ShardId(shard),
                    term: Term(term),
                };
                let records = state.holders.entry(Bucket(bucket)).or_default();
                let holders = holders.iter().copied().map(NodeId).collect();
                Arc::make_mut(records).insert(key, holders);
            };
        hold(&mut state, 3, 0, 1, &[1]);
        hold(&mut state, 4, 0, 2, &[1, 2]);
        hold(&mut state, 4, 1, 1, &[1]);
        hold(&mut state, 4, 1, 2, &[1, 2]);
        hold(&mut state, 4, 2, 1, &[3]);
        let live: ShardSet = [ShardId(0), ShardId(1)].into_iter().collect();
        let lacking = |state: &ClusterState, node: u64, since: u64| {
            let time = (10, UnixNanos(since));
            let lacks =
                recently_joined(state, NodeId(node), &live, time, &|_, term| term < Term(9));
            lacks.iter().map(|shard| shard.0).collect::<Vec<_>>()
        };
        assert_eq!(lacking(&state, 2, 45), [1]);
        assert_eq!(lacking(&state, 2, 39), [0, 1]);
        assert_eq!(lacking(&state, 1, 0), Vec::<u16>::new());

        // a node that copied only the kept data has no record of the term
        hold(&mut state, 4, 1, 9, &[1, 2]);
        let lacks = |state: &ClusterState| {
            let time = (10, UnixNanos(45));
            let has = |_, term| term < Term(9);
            recently_joined(state, NodeId(1), &live, time, &has)
                .iter()
                .count()
        };
        assert_eq!(lacks(&state), 1);
    }
}
