//! Finds traces by a scan of page columns, for attributes that are not indexed. Pages with the newest spans come first,
//! and only as many are read as a page of results needs.
//!
//! That is too many for a common value. One long trace makes a page look newer than its other traces are, so a scan reads
//! all pages of as many seconds, and the summary of each match. So at the first page with many matches the index takes
//! over for some rounds: it names the first traces in the order, and `sift` reads only their pages.
//!
//! A search with a cursor skips the pages whose spans all start after it. A trace that starts earlier can have spans in
//! them only if it lasts that long, and the index names such traces.

use std::collections::BTreeSet;

use spandrel_model::error::PortError;
use spandrel_model::ids::{ShardId, TraceId};
use spandrel_model::predicate::Answer;
use spandrel_model::search::{Cursor, SearchOrder};
use spandrel_storage::block::{BlockInfo, FoundFragment};

use super::pages::PageWalk;
use super::summaries::{Scanned, judge_summary};
use crate::coverage::Gap;
use crate::limits::{
    COMMON_PAGE_TRACES, INDEX_LED_ROUNDS, MAX_STORED_CANDIDATES, SCAN_TIME_PERCENT,
};
use crate::store::Store;
use crate::store::candidates::planned::PlannedSearch;
use crate::store::candidates::{Batch, Candidate};
use crate::store::task::has_passed;
use crate::store::traces::TraceKey;

/// The state of the stored candidates of a round.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum StoredRound {
    /// They can be verified.
    Ready,
    /// The index names them without knowing the condition on spans, so most of them do not meet it.
    Unsifted,
    /// The time ended before the columns were scanned, and the search has come as far as the scan.
    OutOfTime,
}

/// A running scan.
///
/// Invariant: every matching trace that is not in `candidates` yet starts at or before the latest start in the next
/// page, since a trace starts no later than its spans, or lasts until [`PageWalk::unread_from`].
pub(crate) struct ColumnScan {
    pub(crate) pages: PageWalk,
    /// The last summary that each block had when the scan began. Traces of later ones may be missing.
    scanned: Scanned,
    seen: BTreeSet<(ShardId, TraceId)>,
    candidates: Vec<Candidate>,
    order: SearchOrder,
    /// The rounds that the index has left; `None` before it takes over.
    index_rounds: Option<u32>,
    /// The matches of the page at which it took over. They become candidates if the scan continues.
    deferred: Vec<FoundFragment>,
    /// The candidates after this one were discarded. If the search gets so far, it scans all pages again.
    cut: Option<Cursor>,
    /// The time has ended a scan for the slowest traces, so its candidates are only those of the newer pages.
    is_abandoned: bool,
    /// No further page is read.
    is_out_of_time: bool,
}

impl ColumnScan {
    pub(crate) fn new(store: &Store, request: &PlannedSearch, blocks: &[BlockInfo]) -> Self {
        // A block whose spans all start after the range is not scanned. It may have late spans of traces in the range, so
        // its summaries give these as candidates.
        let scanned = blocks
            .iter()
            .filter(|block| block.min_start < request.filter.to)
            .map(|block| (block.bucket, block.last_sequence));
        Self {
            scanned: scanned.collect(),
            pages: PageWalk::new(
                store,
                request.plan.span().cloned().unwrap_or_default(),
                blocks,
            )
            .up_to(store, request.latest_start()),
            is_out_of_time: false,
            cut: None,
            is_abandoned: false,
            seen: BTreeSet::new(),
            candidates: Vec::new(),
            order: request.order,
            index_rounds: None,
            deferred: Vec::new(),
        }
    }

    /// Scans until more than `limit` candidates are ready, the index takes over, or the time ends. It goes no
    /// further than `round_end`, at which another source ends the round.
    pub(crate) fn advance(
        &mut self,
        store: &Store,
        request: &PlannedSearch,
        (cursor, limit): (Option<Cursor>, usize),
        round_end: Option<Cursor>,
    ) -> Result<StoredRound, PortError> {
        if let Some(left @ 1..) = &mut self.index_rounds {
            *left -= 1;
            return Ok(StoredRound::Unsifted);
        }
        if self.cut.take_if(|cut| !cut.is_after(cursor)).is_some() {
            if self.is_abandoned {
                store.note(Gap::Time);
            } else {
                self.pages.restart();
                (self.candidates, self.seen) = Default::default();
            }
        }
        let deferred = std::mem::take(&mut self.deferred);
        self.add(store, request, deferred)?;
        let is_needed = |bound| round_end.is_none_or(|end| bound <= end);
        while !self.is_out_of_time
            && self.ready(cursor) <= limit
            && self.bound().is_some_and(is_needed)
        {
            let found = self.pages.next(store);
            if found.len() >= COMMON_PAGE_TRACES
                && self.pages.is_within_block()
                && self.index_rounds.is_none()
            {
                (self.index_rounds, self.deferred) = (Some(INDEX_LED_ROUNDS - 1), found);
                return Ok(StoredRound::Unsifted);
            }
            self.add(store, request, found)?;
            self.keep_first(cursor);
            self.is_out_of_time = has_passed(store.after_percent(SCAN_TIME_PERCENT));
        }
        // Any unread page may have the slowest trace, so waiting for all would leave the search without a result.
        // The receipt names the starts that are left, so that a client can go on with them.
        if let (Some(Cursor::FIRST), Some(latest)) = (self.bound(), self.pages.latest_start())
            && latest < request.latest_start()
        {
            self.pages.skip_rest();
            self.is_abandoned = true;
            store.note_in(Gap::Time, &(*store.starts.start()..=latest), None);
        }
        Ok(match self.bound().filter(|_| self.is_out_of_time) {
            // So many pages have spans on both sides of the cursor that the next call would end here again. The index is
            // slower, but moves the cursor with each trace.
            Some(bound) if bound.rank >= request.latest_start().0 => {
                self.index_rounds = Some(u32::MAX);
                StoredRound::Unsifted
            }
            Some(bound) if !bound.is_after(cursor) => StoredRound::OutOfTime,
            _ => StoredRound::Ready,
        })
    }

    /// The first `limit` candidates that are ready.
    pub(crate) fn batch(&self, (cursor, limit): (Option<Cursor>, usize)) -> Batch {
        let bound = self.bound();
        let rest = self.candidates.iter();
        let rest = rest.filter(|candidate| is_ready(candidate, cursor, bound));
        let mut batch = Batch::of(rest.cloned().collect(), limit);
        batch.bound = batch.bound.or(bound).into_iter().chain(self.cut).min();
        batch
    }

    /// Bounds the number of candidates. A trace may then become one twice, which the search notices.
    fn keep_first(&mut self, cursor: Option<Cursor>) {
        if self.seen.len() < MAX_STORED_CANDIDATES {
            return;
        }
        self.seen.clear();
        self.candidates.retain(|one| one.key.is_after(cursor));
        let first = Batch::of(std::mem::take(&mut self.candidates), MAX_STORED_CANDIDATES);
        self.cut = self.cut.into_iter().chain(first.bound).min();
        self.candidates = first.candidates;
    }

    pub(crate) fn scanned(&self) -> &Scanned {
        &self.scanned
    }

    /// Traces that are not found yet come after this key; `None` if all were found.
    fn bound(&self) -> Option<Cursor> {
        Some(self.order.before(self.pages.latest_start()?))
    }

    fn ready(&self, cursor: Option<Cursor>) -> usize {
        let bound = self.bound();
        if bound == Some(Cursor::FIRST) {
            return 0;
        }
        let ready = self.candidates.iter();
        ready
            .filter(|candidate| is_ready(candidate, cursor, bound))
            .count()
    }

    /// Adds the traces that were not found before to the candidates.
    fn add(
        &mut self,
        store: &Store,
        request: &PlannedSearch,
        found: Vec<FoundFragment>,
    ) -> Result<(), PortError> {
        let mut traces: Vec<_> = found.iter().map(|one| (one.shard, one.trace_id)).collect();
        traces.retain(|trace| self.seen.insert(*trace));

        let found = candidates_among(store, request, traces)?;
        let plan = &request.plan;
        let is_decided = plan.is_whole && plan.services.is_empty();
        self.candidates
            .extend(found.into_iter().map(|candidate| Candidate {
                exact: is_decided,
                ..candidate
            }));
        Ok(())
    }
}

/// The candidates among some traces, by their summaries in the blocks.
pub(crate) fn candidates_among(
    store: &Store,
    request: &PlannedSearch,
    mut traces: Vec<TraceKey>,
) -> Result<Vec<Candidate>, PortError> {
    traces.retain(|(shard, _)| store.share.part.stored.contains(*shard));
    let summaries = store.stored_summaries(traces.into_iter().map(|(_, id)| id))?;
    let matching = summaries.into_iter().flatten();
    let matching = matching.filter(|one| judge_summary(one, &request.plan) != Answer::No);
    Ok(matching
        .map(|one| Candidate::stored(&one, request))
        .collect())
}

fn is_ready(candidate: &Candidate, cursor: Option<Cursor>, bound: Option<Cursor>) -> bool {
    candidate.key.is_after(cursor) && bound.is_none_or(|bound| candidate.key < bound)
}
