//! The sources of a search's candidates: live traces, summaries that are not indexed yet, and the index.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::sync::Arc;

use foldhash::fast::FixedState;
use hashbrown::HashMap;
use spandrel_assembler::{MemoryHit, MemoryHits, UnverifiedTrace};
use spandrel_model::error::PortError;
use spandrel_model::ids::{Bucket, Lsn, ShardId, TraceId, UnixNanos};
use spandrel_model::predicate::Answer;
use spandrel_model::search::{Cursor, FoundTrace, SearchOrder};
use spandrel_model::search_plan::{KnownTrace, SearchPlan};
use spandrel_model::shard_set::ShardSet;
use spandrel_model::summary::TraceSummary;
use spandrel_runtime::Shared;
use spandrel_storage::block::{BlockError, BlockInfo};
use spandrel_storage::index::{IndexError, IndexHit, IndexQuery};

use super::planned::PlannedSearch;
use super::{block_error, storage_error};

/// Summaries that are read from a block at a time if the index is behind.
pub(super) const SUMMARY_CHUNK: usize = 5_000;

/// A trace that may be a result.
#[derive(Debug, Clone)]
pub(super) struct Candidate {
    pub(super) key: Cursor,
    pub(super) origin: Origin,
    /// The trace meets the conditions. If false, its spans must be read.
    pub(super) exact: bool,
}

/// The source of a candidate, best first: if several have the trace, the first one is used.
#[derive(Debug, Clone)]
pub(super) enum Origin {
    /// An entry in a shard's memory that meets the conditions.
    Live(Box<(FoundTrace, UnverifiedTrace)>),
    /// An entry in a shard's memory whose spans must be read.
    Unverified(UnverifiedTrace),
    /// A summary that is not indexed yet.
    Recent(Arc<TraceSummary>),
    /// The index, or a scan of columns.
    Stored { shard: ShardId, fragment: Lsn },
}

impl Origin {
    pub(super) fn rank(&self) -> (u8, Reverse<(u64, u64)>) {
        match self {
            Self::Live(_) | Self::Unverified(_) => (0, Reverse((0, 0))),
            Self::Recent(summary) => (1, Reverse(summary.fragment.age())),
            Self::Stored { fragment, .. } => (2, Reverse(fragment.age())),
        }
    }
}

impl Candidate {
    /// A trace of the journal whose spans must be read.
    pub(super) fn unverified(trace: UnverifiedTrace, order: SearchOrder) -> Self {
        Self {
            key: trace.place(order),
            origin: Origin::Unverified(trace),
            exact: false,
        }
    }

    /// A trace in a block that may match by its summary.
    pub(super) fn stored(summary: &TraceSummary, request: &PlannedSearch) -> Self {
        Self {
            key: request.place(summary),
            origin: Origin::Stored {
                shard: summary.shard,
                fragment: summary.fragment,
            },
            exact: false,
        }
    }

    pub(super) fn indexed(hit: &IndexHit, order: SearchOrder) -> Self {
        Self {
            key: hit.place(order),
            origin: Origin::Stored {
                shard: hit.shard,
                fragment: hit.fragment,
            },
            exact: hit.exact,
        }
    }
}

/// The request of one round to the stores.
#[derive(Clone, Copy)]
pub(super) struct Wanted<'a> {
    pub(super) request: &'a PlannedSearch,
    /// `None`: all shards.
    pub(super) shards: Option<&'a ShardSet>,
    pub(super) blocks: &'a [BlockInfo],
    pub(super) cursor: Option<Cursor>,
    pub(super) limit: usize,
    /// The last summary of each bucket whose trace a scan of columns finds.
    pub(super) scanned: &'a Scanned,
    /// The first bucket that may have a trace which starts before the range and lasts into it. `None` if such traces are
    /// not wanted, or not in this round.
    pub(super) overlapping_since: Option<Bucket>,
}

/// The last sequence number by bucket.
pub(super) type Scanned = BTreeMap<Bucket, u64>;

/// The candidates of one source in a round.
pub(super) struct Batch {
    /// In the total order.
    pub(super) candidates: Vec<Candidate>,
    /// All other candidates of the source come after this one; `None` if it has no others.
    pub(super) bound: Option<Cursor>,
}

impl Batch {
    /// The first `limit` candidates, at least one, of all that a source found.
    pub(super) fn of(mut candidates: Vec<Candidate>, limit: usize) -> Self {
        let order = |candidate: &Candidate| (candidate.key, candidate.origin.rank());
        let more = candidates.len() > limit;
        if more {
            candidates.select_nth_unstable_by_key(limit, order);
            candidates.truncate(limit);
        }
        candidates.sort_unstable_by_key(order);
        let last = candidates.last().map(|candidate| candidate.key);
        Self {
            bound: last.filter(|_| more),
            candidates,
        }
    }

    /// The candidates of a shard.
    pub(super) fn live(found: MemoryHits, order: SearchOrder) -> Self {
        let candidates = found.hits.into_iter().map(|hit| match hit {
            MemoryHit::Meets(found, trace) => Candidate {
                key: order.place_of(&found),
                origin: Origin::Live(Box::new((*found, trace))),
                exact: true,
            },
            MemoryHit::Unverified(trace) => Candidate::unverified(trace, order),
        });
        let candidates: Vec<Candidate> = candidates.collect();
        let last = candidates.last().map(|candidate| candidate.key);
        Self {
            bound: last.filter(|_| found.more),
            candidates,
        }
    }
}

/// A summary as a search sees it.
struct SearchedSummary<'a> {
    summary: &'a TraceSummary,
    plan: &'a SearchPlan,
}

impl KnownTrace for SearchedSummary<'_> {
    fn start(&self) -> UnixNanos {
        self.summary.start
    }

    fn extent(&self) -> (UnixNanos, UnixNanos) {
        (self.summary.earliest, self.summary.end)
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
pub(super) fn judge_summary(summary: &TraceSummary, plan: &SearchPlan) -> Answer {
    plan.judge(&SearchedSummary { summary, plan })
}

/// Visits the summaries that are not in the index: those in memory, and those of blocks whose index was lost. Returns
/// how many blocks have summaries that cannot be read.
pub(super) fn visit_unindexed(
    shared: &Shared,
    blocks: &[BlockInfo],
    visit: &mut dyn FnMut(u64, &Arc<TraceSummary>),
) -> Result<u64, PortError> {
    shared.storage.recent.visit(&mut *visit);
    let mut unreadable = 0;
    for block in blocks {
        if block.unopenable.is_some() {
            unreadable += 1;
            continue;
        }
        let mut done = shared
            .storage
            .index
            .checkpoint(block.bucket, block.block_id.into());
        let first_in_memory = shared.storage.recent.first_sequence(block.bucket);
        let end = first_in_memory.map_or(block.last_sequence, |first| first - 1);
        while done < end {
            let chunk = match shared
                .storage
                .blocks
                .summaries(block.bucket, done, SUMMARY_CHUNK)
            {
                // The bucket expired during the query.
                Err(BlockError::NoBlock { .. }) => break,
                Err(error @ BlockError::Corrupt { .. }) => {
                    tracing::error!(bucket = block.bucket.0, %error, "summaries left out of a query");
                    unreadable += 1;
                    break;
                }
                chunk => chunk.map_err(block_error)?,
            };
            let Some((last, _)) = chunk.last() else { break };
            done = *last;
            for (sequence, summary) in chunk {
                visit(sequence, &Arc::new(summary));
            }
        }
    }
    Ok(unreadable)
}

/// Candidates from summaries that are not in the index. Also returns how many blocks have summaries that cannot be
/// read.
pub(super) fn recent(shared: &Shared, wanted: &Wanted<'_>) -> Result<(Batch, u64), PortError> {
    let (request, shards) = (wanted.request, wanted.shards);
    // If a trace has several summaries, only the last one of its newest fragment is used, whether it meets the filter
    // or not.
    let mut newest: HashMap<TraceId, (u64, Arc<TraceSummary>), FixedState> = HashMap::default();
    let plan = &request.plan;
    let is_scanned = |sequence: u64, summary: &TraceSummary| {
        let last = wanted.scanned.get(&summary.bucket);
        summary.start >= plan.from && last.is_some_and(|last| sequence <= *last)
    };
    let mut offer = |sequence: u64, summary: &Arc<TraceSummary>| {
        if !plan.admits_start(summary.start)
            || summary.end < plan.from
            || summary.tenant != request.tenant
            || shards.is_some_and(|shards| !shards.contains(summary.shard))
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
    let unreadable = visit_unindexed(shared, wanted.blocks, &mut offer)?;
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
    Ok((Batch::of(candidates.collect(), wanted.limit), unreadable))
}

/// The blocks that may hold traces of the range, those with the newest start first.
pub(super) fn blocks_in_range(blocks: &[BlockInfo], request: &PlannedSearch) -> Vec<BlockInfo> {
    let filter = &request.filter;
    let in_range =
        |block: &&BlockInfo| block.max_start >= filter.from && block.min_start < filter.to;
    let mut blocks: Vec<BlockInfo> = blocks.iter().filter(in_range).cloned().collect();
    blocks.sort_by_key(|block| Reverse(block.max_start));
    blocks
}

/// The blocks whose index may have candidates, those with the newest start first, each with the plan for it. A scan of
/// columns finds only traces that start in the range, so the index finds the earlier ones, by the plan `before_range`.
fn index_lookups<'a>(
    wanted: &Wanted<'a>,
    before_range: Option<&'a SearchPlan>,
) -> Vec<(&'a BlockInfo, &'a SearchPlan)> {
    let plan = &*wanted.request.plan;
    let lookups = wanted.blocks.iter().filter_map(|block| {
        // A block whose spans all start after the range may have the newest summary of a trace in it.
        if block.max_start >= plan.from && !wanted.scanned.contains_key(&block.bucket) {
            return Some((block, plan));
        }
        let may_overlap = wanted
            .overlapping_since
            .is_some_and(|first| block.bucket >= first);
        Some(block).zip(before_range).filter(|_| may_overlap)
    });
    let mut lookups: Vec<_> = lookups.collect();
    lookups.sort_by_key(|(block, _)| Reverse(block.max_start));
    lookups
}

/// Candidates from the index. `None` if this call has found a damaged index and deleted it: its summaries are now among
/// [`recent`].
pub(super) fn index(shared: &Shared, wanted: &Wanted<'_>) -> Result<Option<Batch>, PortError> {
    let Wanted {
        request,
        shards,
        cursor,
        limit,
        ..
    } = *wanted;
    let mut candidates: Vec<Candidate> = Vec::new();
    let before_range = wanted.overlapping_since.map(|_| SearchPlan {
        to: request.plan.from,
        ..SearchPlan::clone(&request.plan)
    });
    for (block, plan) in index_lookups(wanted, before_range.as_ref()) {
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
        let answer = shared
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
