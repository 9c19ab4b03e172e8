//! Candidates from the memory and the disk of this node. Each round merges those of all sources in the total order.

use std::collections::BTreeSet;
use std::sync::Arc;

use spandrel_assembler::{Depth, HitLimits, MemoryHits, ShardSearch, UnverifiedTrace};
use spandrel_model::credit::Credit;
use spandrel_model::error::PortError;
use spandrel_model::evaluate::Condition;
use spandrel_model::ids::{ShardId, TraceId};
use spandrel_model::predicate::{Predicate, Test};
use spandrel_model::search::{Cursor, SearchOrder};
use spandrel_runtime::AssemblerMessage;
use spandrel_storage::block::BlockInfo;
use spandrel_storage::index::covers;
use tokio::time::Instant;

use super::planned::PlannedSearch;
use super::{Batch, Candidate, Origin};
use crate::coverage::{Fault, Gap};
use crate::limits::{
    MAX_DROPPED_PLACES, MAX_SHARD_CANDIDATES, MAX_STORED_CANDIDATES, SIFTED_TOGETHER, STEP_TRACES,
};
use crate::store::Store;
use crate::store::blocks::columns::{ColumnScan, StoredRound, candidates_among};
use crate::store::blocks::sift::sift;
use crate::store::blocks::summaries::{Scanned, Wanted, by_summaries};
use crate::store::live::dropped::{DroppedRound, DroppedScan, DroppedView};
use crate::store::live::frames::live_traces;
use crate::store::live::matches::LiveScan;
use crate::store::live::very_late::Lateness;
use crate::store::task::Task;

/// Candidates beyond the page's limit that a round takes from each source.
const ROUND_SPARE: usize = 30;

/// The factor by which each round requests more candidates from the shards than the one before: only few may meet
/// conditions that require the spans.
const ROUND_GROWTH: usize = 4;

/// Percent of a search's time after which no more verdicts of dropped traces are read.
const WALK_TIME_PERCENT: u32 = 40;

/// Percent of a search's time after which no more candidates are ruled out by their frames or pages. The scan of columns
/// ends earlier, because the cursor moves only as far as all sources have come.
const SIFT_TIME_PERCENT: u32 = 90;

/// A running search.
pub(crate) struct LocalCandidates {
    request: Arc<PlannedSearch>,
    /// The last place that was nominated or passed.
    cursor: Option<Cursor>,
    /// How many candidates a round requests from each shard.
    shard_candidates: usize,
    /// How many candidates a round takes from the blocks.
    stored_candidates: usize,
    /// How many dropped traces a round takes. The spans of neighbours lie in the same frames, which each round reads anew.
    dropped_candidates: usize,
    seen: BTreeSet<TraceId>,
    /// New segments of the index have terms for the condition that drives the search. That changes its speed, never its results.
    is_indexed: bool,
    /// The scan of the blocks that the index does not serve; `None` before the first round.
    columns: Option<ColumnScan>,
    dropped: DroppedScan,
    /// The only live traces that can match, if the conditions ask for a rare value.
    only: Option<Arc<BTreeSet<TraceId>>>,
    round: Option<Round>,
    /// Why no further round begins.
    stopped: Option<Gap>,
    _credit: Credit,
}

/// The candidates that are left of a round.
struct Round {
    sifted: std::vec::IntoIter<Candidate>,
    later: std::vec::IntoIter<Candidate>,
    stored: StoredRound,
    live: LiveScan,
    /// No source has other candidates up to here; `None` if none has any.
    bound: Option<Cursor>,
}

impl LocalCandidates {
    pub(crate) async fn start(
        store: &Arc<Store>,
        request: &Arc<PlannedSearch>,
    ) -> Result<Task<Self>, Fault> {
        let settings = store.shared.settings.load();
        let is_indexed = covers(&request.plan, &|key| settings.is_indexed(key));
        let task = Task::new(
            store,
            Self {
                request: Arc::clone(request),
                cursor: request.cursor,
                shard_candidates: request.limit + ROUND_SPARE,
                stored_candidates: request.limit + ROUND_SPARE,
                dropped_candidates: request.limit + ROUND_SPARE,
                seen: BTreeSet::new(),
                is_indexed,
                columns: None,
                dropped: DroppedScan::default(),
                only: None,
                round: None,
                stopped: None,
                _credit: store.credit().await?,
            },
        );
        if !is_indexed && request.plan.ids.is_none() {
            let only = task
                .step(|search, store| Ok(live_traces(store, &search.request)))
                .await?;
            task.state().only = only.map(Arc::new);
        }
        Ok(task)
    }

    pub(crate) async fn next(task: &Task<Self>, room: usize) -> Result<Batch, Fault> {
        let (question, mut live) = (task.state().question()?, Vec::new());
        if let Some(question) = question {
            let ask = |depth, reply| {
                AssemblerMessage::Search(
                    Box::new(ShardSearch {
                        depth,
                        ..question.clone()
                    }),
                    reply,
                )
            };
            live = task.store.ask_shards(&task.store.shards(), ask).await?;
        }
        task.step(move |search, store| {
            let round = match search.round.take() {
                Some(round) => round,
                None => search.begin_round(store, live)?,
            };
            Ok(search.take(store, round, room))
        })
        .await
    }

    /// The question to the shards, if another round must begin.
    fn question(&self) -> Result<Option<ShardSearch>, Gap> {
        let request = &self.request;
        match (&self.round, &self.stopped) {
            (Some(_), _) => Ok(None),
            (None, Some(gap)) => Err(gap.clone()),
            (None, None) => Ok(Some(ShardSearch {
                tenant: request.tenant.clone(),
                plan: Arc::clone(&request.plan),
                order: request.order,
                cursor: self.cursor,
                limits: HitLimits {
                    all: self.shard_candidates,
                    meeting: request.limit,
                },
                include_dropped: request.include_dropped,
                depth: Depth::Live,
                only: self.only.clone(),
            })),
        }
    }

    fn begin_round(
        &mut self,
        store: &Store,
        live: Vec<(ShardId, MemoryHits)>,
    ) -> Result<Round, PortError> {
        let (request, deadline) = (
            Arc::clone(&self.request),
            store.after_percent(SIFT_TIME_PERCENT),
        );
        let (mut batches, mut unplaced, mut outdated, mut view) =
            (Vec::new(), Vec::new(), Vec::new(), DroppedView::default());
        for (shard, mut found) in live {
            // Only an in-sync replica knows the newest verdicts.
            if store.share.part.live.contains(shard) {
                view.add(shard, &mut found);
            }
            unplaced.append(&mut found.unplaced);
            outdated.append(&mut found.outgrown);
            batches.push(Batch::live(found, request.order));
        }
        let mut in_time = true;
        if request.include_dropped {
            store.note_earlier_drops();
            let round = DroppedRound {
                store,
                request: &request,
                view: &view,
                cursor: self.cursor,
                limit: self.dropped_candidates,
                walk_deadline: store.after_percent(WALK_TIME_PERCENT),
                deadline,
            };
            let dropped;
            (dropped, in_time) = self.dropped.next(&round)?;
            batches.push(dropped);
            self.dropped_candidates = (round.limit * ROUND_GROWTH).min(MAX_DROPPED_PLACES);
        }
        let stored = self.add_stored(store, &mut batches)?;
        self.stopped = (!in_time || stored == StoredRound::OutOfTime).then_some(Gap::Time);
        self.shard_candidates = (self.shard_candidates * ROUND_GROWTH)
            .min(MAX_SHARD_CANDIDATES)
            .max(self.shard_candidates);

        // A source with more candidates may have some that come before the last ones of other sources.
        let bound = batches.iter().filter_map(|batch| batch.bound).min();
        let mut merged = Vec::from_iter(batches.into_iter().flat_map(|batch| batch.candidates));
        outdated.extend(unplaced.iter().map(|trace| trace.trace_id));
        outdated.sort_unstable();
        merged.retain(|one| {
            one.live().is_some() || outdated.binary_search(&one.key.trace_id).is_err()
        });
        merged.extend(self.placed(store, unplaced, bound)?);
        merged.retain(|one| {
            bound.is_none_or(|bound| one.key <= bound) && one.key.is_after(self.cursor)
        });
        merged.sort_unstable_by_key(|candidate| (candidate.key, candidate.origin.rank()));
        let condition = Condition::new(&request.plan.span().cloned().unwrap_or_default());
        Ok(Round {
            live: LiveScan::new(condition, deadline, &merged),
            sifted: Vec::new().into_iter(),
            later: merged.into_iter(),
            stored,
            bound,
        })
    }

    /// Live traces with late spans, at the places that they have together with their stored spans.
    fn placed(
        &self,
        store: &Store,
        mut traces: Vec<UnverifiedTrace>,
        bound: Option<Cursor>,
    ) -> Result<Vec<Candidate>, PortError> {
        let (plan, order) = (&self.request.plan, self.request.order);
        // Stored spans can only make a start earlier.
        traces.retain(|trace| {
            (plan.overlaps || trace.extent.0 >= plan.from)
                && bound.is_none_or(|bound| order.before(trace.extent.0) <= bound)
        });
        for traces in traces.chunks_mut(STEP_TRACES) {
            let summaries = store.stored_summaries(traces.iter().map(|one| one.trace_id))?;
            for (trace, stored) in traces.iter_mut().zip(summaries) {
                let (start, end) = trace.extent;
                trace.extent =
                    stored.map_or(trace.extent, |one| (start.min(one.start), end.max(one.end)));
            }
        }
        traces.retain(|trace| plan.admits_start(trace.extent.0));
        let placed = traces.into_iter();
        Ok(placed
            .map(|trace| Candidate::unverified(trace, order))
            .collect())
    }

    /// Adds the candidates of the blocks: from their summaries, their index, or a scan of their columns.
    fn add_stored(
        &mut self,
        store: &Store,
        batches: &mut Vec<Batch>,
    ) -> Result<StoredRound, PortError> {
        let (request, cursor, limit) = (
            Arc::clone(&self.request),
            self.cursor,
            self.stored_candidates,
        );
        let first_arrival = store.port.first_arrival(&request.filter);
        let blocks = store.blocks(first_arrival)?;
        if let Some(ids) = &request.plan.ids {
            let mut found = candidates_among(
                store,
                &request,
                ids.iter().map(|id| (store.shard(*id), *id)).collect(),
            )?;
            found.retain(|candidate| candidate.key.is_after(cursor));
            batches.push(Batch::of(found, limit));
            return Ok(StoredRound::Ready);
        }
        let mut columns = self
            .columns
            .take()
            .unwrap_or_else(|| ColumnScan::new(store, &request, &self.unindexed(store, &blocks)));
        let next = (cursor, request.limit + ROUND_SPARE);
        let round_end = batches.iter().filter_map(|batch| batch.bound).min();
        let round = columns.advance(store, &request, next, round_end)?;
        let found = (round != StoredRound::Unsifted).then(|| columns.batch(next));
        // This round cannot reach traces that start before the range while the scan has more within it.
        let bound = found.as_ref().and_then(|found| found.bound);
        let reaches_start =
            bound.is_none() || request.order.latest_start(bound) < request.plan.from;
        let wanted = Wanted {
            request: &request,
            blocks: &blocks,
            cursor,
            limit,
            scanned: if found.is_some() {
                columns.scanned()
            } else {
                &Scanned::new()
            },
            unread_from: columns.pages.unread_from,
            first_unread: columns.pages.first_unread,
            overlapping_since: (request.plan.overlaps && reaches_start)
                .then(|| store.first_bucket(first_arrival)),
        };
        batches.extend(by_summaries(store, &wanted)?.into_iter().chain(found));
        // Most of the traces that last into skipped pages do not match either.
        let is_unsifted = round == StoredRound::Unsifted || wanted.unread_from.is_some();
        self.columns = Some(columns);
        // In the order of durations, each round reads all durations of the range.
        if is_unsifted || request.order == SearchOrder::Slowest {
            self.stored_candidates = (limit * ROUND_GROWTH).min(MAX_STORED_CANDIDATES);
        }
        Ok(round)
    }

    /// The blocks whose index cannot find the candidates, and the earlier ones with spans whose newest summary they may have.
    fn unindexed(&self, store: &Store, blocks: &[BlockInfo]) -> Vec<BlockInfo> {
        let required = self
            .request
            .plan
            .span()
            .map(Predicate::required)
            .unwrap_or_default();
        let keys = Vec::from_iter(
            required
                .into_iter()
                .filter_map(Test::implied_tag)
                .map(|tag| tag.key),
        );
        let (index, mut earliest) = (&store.shared.storage.index, None);
        let is_scanned = |block: &&BlockInfo| {
            let is_served =
                self.is_indexed && index.has_keys(block.bucket, block.block_id.into(), &keys);
            earliest = earliest
                .into_iter()
                .chain((!is_served).then_some(block.min_start))
                .min();
            earliest.is_some_and(|earliest| block.max_start >= earliest)
        };
        blocks.iter().rev().filter(is_scanned).cloned().collect()
    }

    /// Takes the next candidates of a round that the frames and columns do not rule out.
    fn take(&mut self, store: &Store, mut round: Round, room: usize) -> Batch {
        let mut candidates = Vec::new();
        loop {
            if round.sifted.len() + round.later.len() == 0 {
                self.cursor = self.cursor.max(round.bound);
                return Batch {
                    candidates,
                    bound: round.bound,
                };
            }
            if candidates.len() >= room {
                self.round = Some(round);
                break;
            }
            let Some(candidate) = round.sifted.next() else {
                let mut next = Vec::from_iter(round.later.by_ref().take(SIFTED_TOGETHER));
                if round.stored == StoredRound::Unsifted
                    && Instant::now() < store.after_percent(SIFT_TIME_PERCENT)
                {
                    sift(store, &self.request, &mut next);
                }
                round.sifted = next.into_iter();
                continue;
            };
            let may_match = match &candidate.origin {
                _ if !self.seen.insert(candidate.key.trace_id) => Ok(false),
                Origin::Unverified(trace)
                    if trace.whole
                        && self
                            .only
                            .as_ref()
                            .is_some_and(|only| !only.contains(&trace.trace_id)) =>
                {
                    Ok(false)
                }
                Origin::Unverified(trace) if self.request.plan.span().is_some() => {
                    match round.live.may_match(trace, store) {
                        // A search that passes no candidate could not be continued.
                        Err(Gap::Time) if self.cursor == self.request.cursor => Ok(true),
                        judged => judged,
                    }
                }
                _ => Ok(true),
            };
            let Ok(may_match) = may_match.map_err(|gap| self.stopped = Some(gap)) else {
                break;
            };
            self.cursor = self.cursor.max(Some(candidate.key));
            if !may_match {
                continue;
            }
            match candidate.live() {
                Some(live) if store.lateness([live].into_iter()) == [Lateness::Hidden] => {
                    self.seen.remove(&candidate.key.trace_id);
                    continue;
                }
                Some(live) => store.note_replayed_keep(live),
                None => {}
            }
            candidates.push(candidate);
        }
        Batch {
            candidates,
            bound: self.cursor.or(Some(Cursor::FIRST)),
        }
    }
}
