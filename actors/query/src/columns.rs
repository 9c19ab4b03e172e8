//! Finds traces by a scan of page columns, for attributes that are not indexed. Pages with the newest spans come first,
//! and only as many are read as a page of results needs.
//!
//! That is too many for a common value. One long trace makes a page look newer than its other traces are, so a scan reads
//! all pages of as many seconds, and the summary of each match. So at the first page with many matches the index takes
//! over for some rounds: it names the first traces in the order, and [`sift`] reads only their pages.

use std::collections::BTreeSet;
use std::sync::Arc;

use spandrel_model::error::PortError;
use spandrel_model::ids::{ShardId, TraceId, UnixNanos};
use spandrel_model::predicate::{Answer, Predicate};
use spandrel_model::search::{Cursor, SearchOrder};
use spandrel_model::shard_set::ShardSet;
use spandrel_runtime::Shared;
use spandrel_storage::block::{BlockError, BlockInfo, BlockScan, FoundFragment, ScanRequest};
use spandrel_storage::values::{Lookup, ValueHasher};
use tokio::time::Instant;

use super::planned::PlannedSearch;
use super::sources::{Batch, Candidate, Origin, Scanned, blocks_in_range, judge_summary};
use super::verify::Inspected;
use super::{block_error, stored_fragments};
use crate::limits::{COMMON_PAGE_TRACES, INDEX_LED_ROUNDS, MAX_STORED_CANDIDATES, SIFTED_TOGETHER};
use crate::port::fragments_of_all;

/// A running scan.
///
/// Invariant: every matching trace that is not in `candidates` yet starts at or before the latest start in the next
/// page, since a trace starts no later than its spans.
#[derive(Debug)]
pub(super) struct ColumnScan {
    /// The blocks to scan; the last one comes next.
    blocks: Vec<BlockInfo>,
    /// The last summary that each block had when the scan began. Traces of later ones may be missing.
    scanned: Scanned,
    /// The block that is being scanned.
    block: Option<BlockScan>,
    seen: BTreeSet<(ShardId, TraceId)>,
    /// Only traces of these shards are candidates; `None`: all shards.
    shards: Option<Arc<ShardSet>>,
    candidates: Vec<Candidate>,
    /// The conditions on spans.
    predicate: Predicate,
    /// The hashes that the value index looks up.
    hashes: Lookup,
    order: SearchOrder,
    /// The rounds that the index has left; `None` before it takes over.
    index_rounds: Option<u32>,
    /// The matches of the page at which it took over. They become candidates if the scan continues.
    deferred: Vec<FoundFragment>,
    /// The candidates after this one were discarded. If the search gets so far, it scans `all_blocks` again.
    cut: Option<Cursor>,
    all_blocks: Vec<BlockInfo>,
    /// The time has ended a scan for the slowest traces, so its candidates are only those of the newer pages.
    pub(super) is_abandoned: bool,
}

impl ColumnScan {
    pub(super) fn new(
        request: &PlannedSearch,
        shards: Option<Arc<ShardSet>>,
        blocks: &[BlockInfo],
    ) -> Self {
        // A block whose spans all start after the range is not scanned. It may have late spans of traces in the range, so
        // its summaries give these as candidates.
        let scanned = blocks
            .iter()
            .filter(|block| block.min_start < request.filter.to)
            .map(|block| (block.bucket, block.last_sequence));
        let scanned = scanned.collect();
        let mut blocks = blocks_in_range(blocks, request);
        blocks.reverse();
        let predicate = request.plan.span().cloned().unwrap_or_default();
        let hasher = ValueHasher::new(&request.tenant);
        Self {
            hashes: Lookup::of(&predicate, &hasher),
            predicate,
            scanned,
            all_blocks: blocks.clone(),
            cut: None,
            is_abandoned: false,
            blocks,
            block: None,
            seen: BTreeSet::new(),
            shards,
            candidates: Vec::new(),
            order: request.order,
            index_rounds: None,
            deferred: Vec::new(),
        }
    }

    /// The next `limit` candidates. Returns false if the time ended before they were found, and `None` if the index
    /// must find the candidates of this round.
    pub(super) fn next(
        &mut self,
        shared: &Shared,
        request: &PlannedSearch,
        cursor: Option<Cursor>,
        limit: usize,
        deadline: Instant,
        inspected: &mut Inspected,
    ) -> Result<Option<(Batch, bool)>, PortError> {
        if let Some(left @ 1..) = &mut self.index_rounds {
            *left -= 1;
            return Ok(None);
        }
        if self.cut.take_if(|cut| !cut.is_after(cursor)).is_some() && !self.is_abandoned {
            (self.blocks, self.block) = (self.all_blocks.clone(), None);
            (self.candidates, self.seen) = Default::default();
        }
        let deferred = std::mem::take(&mut self.deferred);
        self.add(shared, request, deferred, inspected)?;
        let mut in_time = true;
        while in_time && self.ready(cursor) <= limit && self.bound().is_some() {
            let found = self.page(shared, request, inspected)?;
            let has_more = self
                .block
                .as_ref()
                .and_then(BlockScan::next_start)
                .is_some();
            if found.len() >= COMMON_PAGE_TRACES && has_more && self.index_rounds.is_none() {
                (self.index_rounds, self.deferred) = (Some(INDEX_LED_ROUNDS - 1), found);
                return Ok(None);
            }
            self.add(shared, request, found, inspected)?;
            self.keep_first(cursor);
            in_time = Instant::now() < deadline;
        }
        // Any unread page may have the slowest trace, so waiting for all would leave the search without a result.
        if self.bound() == Some(Cursor::FIRST) {
            (self.blocks, self.block, self.is_abandoned) = (Vec::new(), None, true);
        }
        let bound = self.bound();
        let rest = self.candidates.iter();
        let rest = rest.filter(|candidate| is_ready(candidate, cursor, bound));
        let mut batch = Batch::of(rest.cloned().collect(), limit);
        batch.bound = batch.bound.or(bound).into_iter().chain(self.cut).min();
        Ok(Some((batch, in_time || bound.is_none())))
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

    pub(super) fn scanned(&self) -> &Scanned {
        &self.scanned
    }

    /// Traces that are not found yet come after this key; `None` if all were found.
    pub(super) fn bound(&self) -> Option<Cursor> {
        let in_block = self.block.as_ref().and_then(BlockScan::next_start);
        let later = self.blocks.iter().map(|block| block.max_start);
        let latest = in_block.into_iter().chain(later).max()?;
        Some(self.order.before(latest))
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

    /// Scans the next page, and opens the next block when the current one is finished.
    pub(super) fn page(
        &mut self,
        shared: &Shared,
        request: &PlannedSearch,
        inspected: &mut Inspected,
    ) -> Result<Vec<FoundFragment>, PortError> {
        if self
            .block
            .as_ref()
            .is_none_or(|block| block.next_start().is_none())
        {
            self.block = match self.blocks.pop() {
                Some(block) => self.open(shared, request, &block, inspected)?,
                None => None,
            };
        }
        let Some(block) = &mut self.block else {
            return Ok(Vec::new());
        };
        let page = block.next_page().map_err(block_error)?.unwrap_or_default();
        inspected.spans += page.spans;
        inspected.bytes += page.bytes;
        inspected.unreadable.add_anywhere(page.corrupt.into());
        Ok(page.found)
    }

    fn open(
        &self,
        shared: &Shared,
        request: &PlannedSearch,
        block: &BlockInfo,
        inspected: &mut Inspected,
    ) -> Result<Option<BlockScan>, PortError> {
        // Looked up before the list of pages is read: a seal replaces pages.
        let found = (!self.hashes.is_empty()).then(|| {
            let values = &shared.storage.values;
            values.pages(block.bucket, block.block_id, &self.hashes)
        });
        if found
            .as_ref()
            .is_some_and(|found| found.excludes_all(block.last_page))
        {
            return Ok(None);
        }
        let scan = shared.storage.blocks.scan(&ScanRequest {
            bucket: block.bucket,
            tenant: &request.tenant,
            condition: &self.predicate,
            found: found.as_ref(),
            from: request.filter.from,
            // A trace in the range may have spans after it.
            to: UnixNanos(u64::MAX),
        });
        match scan {
            // The bucket expired during the search.
            Err(BlockError::NoBlock { .. }) => Ok(None),
            Err(BlockError::Unopenable { .. } | BlockError::Corrupt { .. }) => {
                inspected.unreadable.add_anywhere(1);
                Ok(None)
            }
            scan => scan.map_err(block_error),
        }
    }

    /// Adds the traces that were not found before to the candidates.
    fn add(
        &mut self,
        shared: &Shared,
        request: &PlannedSearch,
        found: Vec<FoundFragment>,
        inspected: &mut Inspected,
    ) -> Result<(), PortError> {
        let mut traces: Vec<_> = found.iter().map(|one| (one.shard, one.trace_id)).collect();
        traces.retain(|trace| self.seen.insert(*trace));
        let shards = self.shards.as_deref();
        let found = stored_candidates(shared, request, (shards, traces), inspected)?;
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

/// The candidates among some traces, by their summaries in the blocks. If `shards` is set, traces of others are left out.
pub(super) fn stored_candidates(
    shared: &Shared,
    request: &PlannedSearch,
    (shards, mut traces): (Option<&ShardSet>, Vec<(ShardId, TraceId)>),
    inspected: &mut Inspected,
) -> Result<Vec<Candidate>, PortError> {
    traces.retain(|(shard, _)| shards.is_none_or(|shards| shards.contains(*shard)));
    let traces = traces.into_iter();
    let fragments = traces.map(|(shard, id)| stored_fragments(shared, &request.tenant, shard, id));
    let fragments: Vec<_> = fragments.collect::<Result<_, _>>().map_err(block_error)?;
    let mut candidates = Vec::new();
    for summary in shared.storage.blocks.newest_summaries(&fragments) {
        let summary = match summary {
            Err(BlockError::Corrupt { .. }) => {
                inspected.unreadable.add_anywhere(1);
                continue;
            }
            summary => summary.map_err(block_error)?,
        };
        let summary = summary.filter(|one| judge_summary(one, &request.plan) != Answer::No);
        candidates.extend(summary.map(|summary| Candidate::stored(&summary, request)));
    }
    Ok(candidates)
}

/// Removes the stored candidates that have no span which meets the condition. It opens each of their pages once, and reads
/// no summary. Candidates that cannot be read stay, so that their verification reports the damage.
pub(super) fn sift(
    shared: &Shared,
    request: &PlannedSearch,
    candidates: &mut Vec<Candidate>,
    deadline: Instant,
    inspected: &mut Inspected,
) {
    let Some(condition) = request.plan.span() else {
        return;
    };
    let in_block = |one: &Candidate| match &one.origin {
        _ if one.exact => None,
        Origin::Stored { shard, .. } => Some((*shard, one.key.trace_id)),
        Origin::Recent(summary) => Some((summary.shard, summary.trace_id)),
        Origin::Live(_) | Origin::Unverified(_) => None,
    };
    let traces = Vec::from_iter(candidates.iter().filter_map(in_block));
    let mut ruled_out = BTreeSet::new();
    for traces in traces
        .chunks(SIFTED_TOGETHER)
        .take_while(|_| Instant::now() < deadline)
    {
        let fragments = fragments_of_all(shared, &request.tenant, traces)
            .unwrap_or_default()
            .concat();
        let Ok(matched) = shared
            .storage
            .blocks
            .matching_spans(&fragments, condition, 1)
        else {
            break;
        };
        ruled_out.extend(fragments.iter().map(|one| one.trace_id));
        for (fragment, spans) in fragments.iter().zip(matched) {
            inspected.spans += u64::from(fragment.rows);
            if spans.is_none_or(|spans| !spans.is_empty()) {
                ruled_out.remove(&fragment.trace_id);
            }
        }
    }
    candidates.retain(|one| in_block(one).is_none_or(|(_, id)| !ruled_out.contains(&id)));
}

fn is_ready(candidate: &Candidate, cursor: Option<Cursor>, bound: Option<Cursor>) -> bool {
    candidate.key.is_after(cursor) && bound.is_none_or(|bound| candidate.key < bound)
}
