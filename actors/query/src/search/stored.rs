//! Takes the candidates of a round from the blocks: from their summaries, their index, or a scan of their columns.

use std::collections::BTreeSet;
use std::sync::Arc;

use spandrel_assembler::UnverifiedTrace;
use spandrel_model::error::PortError;
use spandrel_model::search::SearchOrder;
use spandrel_runtime::Shared;
use spandrel_storage::block::BlockInfo;

use super::{Progress, ROUND_GROWTH, ROUND_SPARE};
use crate::columns::{ColumnScan, StoredRound, stored_candidates};
use crate::limits::{MAX_STORED_CANDIDATES, STEP_TRACES};
use crate::port::stored_summaries;
use crate::sources::{self, Batch, Candidate, Scanned, Wanted};
use crate::storage_error;

impl Progress {
    /// Adds the candidates from the stores.
    pub(super) fn stored(
        &mut self,
        shared: &Shared,
        blocks: &[BlockInfo],
        batches: &mut Vec<Batch>,
    ) -> Result<StoredRound, PortError> {
        let limit = self.stored_candidates;
        let (request, cursor) = (Arc::clone(&self.request), self.cursor);
        if let Some(ids) = &request.plan.ids {
            let ids = ids
                .iter()
                .map(|id| (shared.storage.shard(&request.tenant, *id), *id));
            let wanted = (self.shards.as_deref(), ids.collect());
            let mut found = stored_candidates(shared, &request, wanted, &mut self.inspected)?;
            found.retain(|candidate| candidate.key.is_after(cursor));
            batches.push(Batch::of(found, limit));
            return Ok(StoredRound::Ready);
        }
        let mut columns = self.columns.take().unwrap_or_else(|| {
            let mut scanned = blocks.to_vec();
            scanned.retain(|block| !self.index_use.serves(shared, block));
            ColumnScan::new(&request, self.shards.clone(), &scanned)
        });
        let next = (cursor, request.limit + ROUND_SPARE);
        let round = columns.advance(
            shared,
            &request,
            next,
            self.scan_deadline,
            &mut self.inspected,
        )?;
        let found = (round != StoredRound::Unsifted).then(|| columns.batch(next));
        // This round cannot reach traces that start before the range while the scan has more within it.
        let bound = found.as_ref().and_then(|found| found.bound);
        let reaches_start =
            bound.is_none() || request.order.latest_start(bound) < request.plan.from;
        let unscanned = Scanned::new();
        let wanted = Wanted {
            request: &request,
            shards: self.shards.as_deref(),
            blocks,
            cursor,
            limit,
            scanned: if found.is_some() {
                columns.scanned()
            } else {
                &unscanned
            },
            overlapping_since: self.overlapping_since.filter(|_| reaches_start),
        };
        let (summaries, unreadable) = summaries(shared, &wanted)?;
        self.unreadable_blocks = unreadable;
        batches.extend(summaries);
        self.columns = Some(columns);
        batches.extend(found);
        // In the order of durations, each round reads all durations of the range.
        if round == StoredRound::Unsifted || request.order == SearchOrder::Slowest {
            self.stored_candidates = (limit * ROUND_GROWTH).min(MAX_STORED_CANDIDATES);
        }
        Ok(round)
    }

    /// Adds live traces at the places that they have together with their stored spans, instead of their stored versions.
    pub(super) fn place(
        &self,
        shared: &Shared,
        mut unplaced: Vec<UnverifiedTrace>,
        batches: &mut Vec<Batch>,
    ) {
        if unplaced.is_empty() {
            return;
        }
        let live = BTreeSet::from_iter(unplaced.iter().map(|trace| trace.trace_id));
        for batch in batches.iter_mut() {
            batch
                .candidates
                .retain(|one| !live.contains(&one.key.trace_id));
        }
        for traces in unplaced.chunks_mut(STEP_TRACES) {
            let summaries = stored_summaries(
                shared,
                &self.request.tenant,
                traces.iter().map(|one| one.trace_id),
            );
            for (trace, stored) in traces.iter_mut().zip(summaries) {
                let (earliest, end) = trace.extent;
                trace.extent = stored.map_or(trace.extent, |one| {
                    (earliest.min(one.earliest), end.max(one.end))
                });
            }
        }
        let placed = unplaced
            .into_iter()
            .map(|trace| Candidate::unverified(trace, self.request.order));
        batches.push(Batch::of(placed.collect(), usize::MAX));
    }
}

/// Candidates from summaries that are not indexed, and from the index; also how many blocks have summaries that cannot be
/// read. If the index of a bucket is damaged, the lookup deletes it, and the next lookup reads the summaries from the
/// block: a damaged index costs time, not answers.
fn summaries(shared: &Shared, wanted: &Wanted<'_>) -> Result<([Batch; 2], u64), PortError> {
    // Each lookup except the last one deletes the index of a bucket.
    for _ in 0..=wanted.blocks.len() {
        let (recent, unreadable) = sources::recent(shared, wanted)?;
        if let Some(stored) = sources::index(shared, wanted)? {
            return Ok(([recent, stored], unreadable));
        }
    }
    Err(storage_error("the index is damaged again and again"))
}
