//! Finds candidates by their summaries: in the index, and among those that it does not have yet.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::sync::Arc;

use foldhash::fast::FixedState;
use hashbrown::HashMap;
use spandrel_model::error::PortError;
use spandrel_model::ids::{Bucket, TraceId, UnixNanos};
use spandrel_model::predicate::Answer;
use spandrel_model::search::{Cursor, SearchOrder};
use spandrel_model::search_plan::{KnownTrace, SearchPlan};
use spandrel_model::summary::TraceSummary;
use spandrel_storage::block::BlockInfo;
use spandrel_storage::index::{IndexError, IndexQuery};

use crate::coverage::Gap;
use crate::limits::SCAN_TIME_PERCENT;
use crate::store::Store;
use crate::store::candidates::planned::PlannedSearch;
use crate::store::candidates::{Batch, Candidate, Origin};
use crate::store::port::storage_error;
use crate::store::task::has_passed;

/// Summaries that are read from a block at a time if the index is behind.
pub(crate) const SUMMARY_CHUNK: usize = 5_000;

/// The request of one round to the stores.
#[derive(Clone, Copy)]
pub(crate) struct Wanted<'a> {
    pub(crate) request: &'a PlannedSearch,

    pub(crate) blocks: &'a [BlockInfo],
    pub(crate) cursor: Option<Cursor>,
    pub(crate) limit: usize,
    /// The last summary of each bucket whose trace a scan of columns finds.
    pub(crate) scanned: &'a Scanned,
    /// That scan may miss the traces that last until this time.
    pub(crate) unread_from: Option<UnixNanos>,
    /// The first bucket that may have the newest summary of such a trace.
    pub(crate) first_unread: Bucket,
    /// The first bucket that may have a trace which starts before the range and lasts into it. `None` if such traces are
    /// not wanted, or not in this round.
    pub(crate) overlapping_since: Option<Bucket>,
}

/// The last sequence number by bucket.
pub(crate) type Scanned = BTreeMap<Bucket, u64>;

/// A summary as a search sees it.
struct SearchedSummary<'a> {
    summary: &'a TraceSummary,
    plan: &'a SearchPlan,
}

impl KnownTrace for SearchedSummary<'_> {
    fn extent(&self) -> (UnixNanos, UnixNanos) {
        (self.summary.start, self.summary.end)
    }

    fn is_truncated(&self) -> bool {
        self.summary.truncated
    }

    fn has_service(&self, index: usize) -> bool {
        let service = self.plan.services.get(index);
        let mut classes = self.summary.classes.iter();
        service.is_some_and(|service| classes.any(|class| *class.service == **service))
    }

    fn span_answers(&self, index: usize) -> impl Iterator<Item = Answer> {
        let predicate = self.plan.spans.get(index);
        let classes = self.summary.classes.iter();
        classes.map(move |class| predicate.map_or(Answer::Yes, |one| one.of_class(class)))
    }

    fn root_answer(&self) -> Answer {
        let root = self.summary.root.as_ref().filter(|root| root.parentless);
        let mut classes = self.summary.classes.iter();
        let class = root.and_then(|root| {
            classes.find(|class| class.service == root.service && class.operation == root.operation)
        });
        let asked = self.plan.root.as_ref().zip(class);
        asked.map_or(Answer::Perhaps, |(condition, class)| {
            condition.of_class(class)
        })
    }

    fn may_have_tag(&self, index: usize) -> bool {
        let tag = self.plan.tags.get(index);
        !tag.is_some_and(|tag| self.summary.lacks(tag))
    }
}

/// Whether a summary matches. If the spans must be read to know, the answer is `Perhaps`.
pub(crate) fn judge_summary(summary: &TraceSummary, plan: &SearchPlan) -> Answer {
    plan.judge(&SearchedSummary { summary, plan })
}

/// Visits the summaries that are not in the index: those in memory, and those of blocks whose index is being built.
pub(crate) fn visit_unindexed<'a>(
    store: &Store,
    blocks: impl DoubleEndedIterator<Item = &'a BlockInfo>,
    visit: &mut dyn FnMut(u64, &Arc<TraceSummary>),
) {
    let storage = &store.shared.storage;
    storage.recent.visit(&mut *visit);
    for block in blocks.rev() {
        let mut done = storage
            .index
            .checkpoint(block.bucket, block.block_id.into());
        let first_in_memory = storage.recent.first_sequence(block.bucket);
        let end = first_in_memory.map_or(block.last_sequence, |first| first - 1);
        while done < end {
            if has_passed(store.after_percent(SCAN_TIME_PERCENT)) {
                return store.note(Gap::Time);
            }
            done = visit_chunk(store, block, done, visit);
        }
    }
}

/// Visits some summaries of a block after a sequence number. Returns the number after which further ones may follow.
fn visit_chunk(
    store: &Store,
    block: &BlockInfo,
    after: u64,
    visit: &mut dyn FnMut(u64, &Arc<TraceSummary>),
) -> u64 {
    let chunk = store
        .shared
        .storage
        .blocks
        .summaries(block.bucket, after, SUMMARY_CHUNK);
    let mut last = u64::MAX;
    for (sequence, summary) in store.unless_damaged(chunk, block).unwrap_or_default() {
        visit(sequence, &Arc::new(summary));
        last = sequence;
    }
    last
}

/// The candidates from both sources. If the index of a bucket is damaged, the lookup deletes it, and the next one reads
/// the summaries from the block: a damaged index costs time, not answers.
pub(crate) fn by_summaries(store: &Store, wanted: &Wanted<'_>) -> Result<[Batch; 2], PortError> {
    // Each lookup except the last one deletes the index of a bucket.
    for _ in 0..=wanted.blocks.len() {
        let unindexed = recent(store, wanted);
        if let Some(indexed) = index(store, wanted)? {
            return Ok([unindexed, indexed]);
        }
    }
    Err(storage_error("the index is damaged again and again"))
}

/// Candidates from summaries that are not in the index.
fn recent(store: &Store, wanted: &Wanted<'_>) -> Batch {
    let request = wanted.request;
    // If a trace has several summaries, only the last one of its newest fragment is used, whether it meets the filter
    // or not.
    let mut newest: HashMap<TraceId, (u64, Arc<TraceSummary>), FixedState> = HashMap::default();
    let plan = &request.plan;
    let is_scanned = |sequence: u64, summary: &TraceSummary| {
        let last = wanted.scanned.get(&summary.bucket);
        summary.start >= plan.from
            && wanted.unread_from.is_none_or(|unread| summary.end < unread)
            && last.is_some_and(|last| sequence <= *last)
    };
    let mut offer = |sequence: u64, summary: &Arc<TraceSummary>| {
        if !plan.admits_start(summary.start)
            || summary.end < plan.from
            || summary.tenant != request.tenant
            || !store.share.part.stored.contains(summary.shard)
            || is_scanned(sequence, summary)
        {
            return;
        }
        let known = newest
            .entry(summary.trace_id)
            .or_insert_with(|| (sequence, Arc::clone(summary)));
        if (known.1.fragment.age(), known.0) < (summary.fragment.age(), sequence) {
            *known = (sequence, Arc::clone(summary));
        }
    };
    let blocks = wanted
        .blocks
        .iter()
        .filter(|block| block.max_start >= plan.from || wanted.may_overlap(block));
    // Live traces may have been stored since the scan began, and the index of a scanned block is not asked.
    for block in blocks.clone() {
        let mut done = *wanted.scanned.get(&block.bucket).unwrap_or(&u64::MAX);
        while done < block.last_sequence {
            done = visit_chunk(store, block, done, &mut offer);
        }
    }
    visit_unindexed(store, blocks, &mut offer);
    let candidates = newest.into_values().filter_map(|(_, summary)| {
        let key = request.place(&summary);
        if !key.is_after(wanted.cursor) {
            return None;
        }
        let answer = judge_summary(&summary, plan);
        (answer != Answer::No).then_some(Candidate {
            key,
            origin: Origin::Recent(summary),
            exact: answer == Answer::Yes,
        })
    });
    Batch::of(candidates.collect(), wanted.limit)
}

impl Wanted<'_> {
    fn may_overlap(&self, block: &BlockInfo) -> bool {
        self.overlapping_since
            .is_some_and(|first| block.bucket >= first)
    }

    /// The blocks whose index may have candidates, those with the newest start first, each with a plan for it. Where columns
    /// are scanned, the index finds only the traces that the scan may miss.
    fn index_lookups(&self) -> Vec<(&BlockInfo, Arc<SearchPlan>)> {
        let (plan, mut lookups) = (&self.request.plan, Vec::new());
        let lasting = |from, to| {
            Arc::new(SearchPlan {
                from,
                to,
                overlaps: true,
                ..SearchPlan::clone(plan)
            })
        };
        let before_range = self
            .overlapping_since
            .map(|_| lasting(plan.from, plan.from));
        let beyond_scan = self.unread_from.map(|unread| lasting(unread, plan.to));
        for block in self.blocks {
            // A block whose spans all start after the range may have the newest summary of a trace in it.
            let is_in_range = block.max_start >= plan.from;
            let plans = if is_in_range && !self.scanned.contains_key(&block.bucket) {
                [Some(plan), None]
            } else {
                [
                    before_range.as_ref().filter(|_| self.may_overlap(block)),
                    beyond_scan
                        .as_ref()
                        .filter(|_| is_in_range && block.bucket >= self.first_unread),
                ]
            };
            lookups.extend(
                plans
                    .into_iter()
                    .flatten()
                    .map(|plan| (block, Arc::clone(plan))),
            );
        }
        lookups.sort_by_key(|(block, _)| Reverse(block.max_start));
        lookups
    }
}

/// Candidates from the index. `None` if this call has found a damaged index and deleted it: its summaries are now among
/// [`recent`].
fn index(store: &Store, wanted: &Wanted<'_>) -> Result<Option<Batch>, PortError> {
    let Wanted {
        request,
        cursor,
        limit,
        ..
    } = *wanted;
    let mut candidates: Vec<Candidate> = Vec::new();
    let shards = Some(&store.share.part.stored)
        .filter(|shards| shards.len() < store.port.shard_count().into());
    for (block, plan) in wanted.index_lookups() {
        let plan = &*plan;
        let last = candidates.get(limit).map(|last| last.key);
        if last.is_some_and(|last| last < request.order.before(block.max_start)) {
            break;
        }
        // Most segments have no trace that is as slow as those of a full page.
        let slower = last
            .filter(|_| request.order == SearchOrder::Slowest)
            .map(|last| SearchPlan {
                min_duration: Some(last.rank),
                ..plan.clone()
            });
        let query = IndexQuery {
            tenant: &request.tenant,
            plan: slower.as_ref().unwrap_or(plan),
            shards,
            order: request.order,
            cursor,
            limit: limit + 1,
        };
        let answer = store
            .shared
            .storage
            .index
            .search(block.bucket, block.block_id.into(), &query);
        let answer = match answer {
            Err(IndexError::Corrupt { .. }) => return Ok(None),
            answer => answer.map_err(storage_error)?,
        };
        let hits = answer.hits.iter();
        candidates.extend(hits.map(|hit| Candidate::indexed(hit, request.order)));
        candidates.sort_by_key(|candidate| candidate.key);
        candidates.truncate(limit + 1);
    }
    Ok(Some(Batch::of(candidates, limit)))
}
