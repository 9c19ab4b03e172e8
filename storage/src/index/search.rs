//! Searches the index of a bucket, for the first traces in an order.

use std::ops::Range;

use spandrel_model::ids::{Bucket, Lsn, ShardId, TenantId, TraceId, UnixNanos};
use spandrel_model::search::{Cursor, SearchOrder};
use spandrel_model::search_plan::SearchPlan;
use spandrel_model::shard_set::ShardSet;

use super::error::{Fault, IndexError};
use super::limits::MAX_HITS;
use super::manifest::{Manifest, SegmentEntry};
use super::query::Plan;
use super::segment::{Candidate, OpenSegment};
use super::store::IndexStore;

/// A search in one bucket.
#[derive(Debug, Clone, Copy)]
pub struct IndexQuery<'a> {
    /// The tenant that owns the traces.
    pub tenant: &'a TenantId,
    /// The conditions.
    pub plan: &'a SearchPlan,
    /// Only traces of these shards; `None` for all shards.
    pub shards: Option<&'a ShardSet>,
    /// The order of the hits.
    pub order: SearchOrder,
    /// Only traces after this position.
    pub cursor: Option<Cursor>,
    /// Most hits to return, up to [`MAX_HITS`].
    pub limit: usize,
}

/// A trace that matches, or may match.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct IndexHit {
    /// The trace.
    pub trace_id: TraceId,
    /// Its shard.
    pub shard: ShardId,
    /// Its newest fragment in this bucket.
    pub fragment: Lsn,
    /// The start of the trace.
    pub start: UnixNanos,
    /// Its duration in nanoseconds.
    pub duration: u64,
    /// True when it certainly matches; false when its spans must be checked.
    pub exact: bool,
}

impl IndexHit {
    /// Its place in an order.
    #[must_use]
    pub fn place(&self, order: SearchOrder) -> Cursor {
        order.place(self.trace_id, self.start, self.duration)
    }
}

/// The result of a search in one bucket.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct IndexAnswer {
    /// The search covers the summaries of the block up to this sequence number; 0 when there is no index of that
    /// block.
    pub up_to_sequence: u64,
    /// In the order of the query. Fewer hits than the limit mean that there are no more.
    pub hits: Vec<IndexHit>,
}

impl IndexStore {
    /// Finds the traces of a tenant that match a filter, and those that may match.
    ///
    /// Finds every trace that matches by its newest indexed summary; one with `exact: true` certainly matches. The
    /// order is total and each trace occurs once, so consecutive pages neither repeat nor skip traces.
    ///
    /// # Errors
    /// [`IndexError::LimitTooLarge`]; [`IndexError::Corrupt`] when the bucket's index was damaged: it has been
    /// removed, and the summaries must be read instead; [`IndexError::Io`]; [`IndexError::Busy`].
    pub fn search(
        &self,
        bucket: Bucket,
        block_id: u128,
        query: &IndexQuery<'_>,
    ) -> Result<IndexAnswer, IndexError> {
        if query.limit > MAX_HITS {
            return Err(IndexError::LimitTooLarge {
                limit: query.limit,
                max: MAX_HITS,
            });
        }
        let answer = self.read(bucket, |manifest| {
            if manifest.block_id != block_id {
                return Ok(IndexAnswer::default());
            }
            self.search_manifest(manifest, query)
        })?;
        Ok(answer.unwrap_or_default())
    }

    fn search_manifest(
        &self,
        manifest: &Manifest,
        query: &IndexQuery<'_>,
    ) -> Result<IndexAnswer, Fault> {
        let mut page = Page::new(query);
        let mut segments: Vec<&SegmentEntry> = manifest.segments.iter().collect();
        segments.sort_by_key(|entry| (std::cmp::Reverse(entry.max_start), entry.number));
        for entry in segments {
            if query.limit > 0 && page.may_use(entry) {
                let segment = self.segment(manifest.bucket, entry)?;
                let plan = Plan::new(query.tenant, query.plan, &entry.keys);
                page.collect(&segment, entry, &plan)?;
            }
        }
        Ok(IndexAnswer {
            up_to_sequence: manifest.checkpoint,
            hits: page.hits,
        })
    }
}

/// Hits that are collected beyond the limit before the worst ones are discarded.
const SLACK_HITS: usize = 1_024;

/// A page of hits that is filled segment by segment.
///
/// Invariant: no hit with a rank below `floor` can be on the page.
struct Page<'a> {
    query: &'a IndexQuery<'a>,
    /// Latest possible start on the page.
    latest: UnixNanos,
    floor: u64,
    hits: Vec<IndexHit>,
}

impl<'a> Page<'a> {
    fn new(query: &'a IndexQuery<'a>) -> Self {
        Self {
            query,
            latest: query
                .plan
                .to
                .minus(1)
                .min(query.order.latest_start(query.cursor)),
            floor: match query.order {
                SearchOrder::Newest => 0,
                SearchOrder::Slowest => query.plan.min_duration.unwrap_or(0),
            },
            hits: Vec::new(),
        }
    }

    /// Whether the starts of a segment admit a hit.
    fn may_use(&self, entry: &SegmentEntry) -> bool {
        let (plan, latest) = (self.query.plan, UnixNanos(entry.max_start));
        entry.min_start <= self.latest.0
            && (plan.overlaps || latest >= plan.from)
            && self.query.order.before(latest).rank >= self.floor
    }

    fn collect(
        &mut self,
        segment: &OpenSegment,
        entry: &SegmentEntry,
        plan: &Plan,
    ) -> Result<(), Fault> {
        let mut candidates = segment.candidates(plan)?;
        let wanted = self.query.plan;
        // A trace that starts earlier than that cannot last into the range.
        let lead = if wanted.overlaps {
            segment.longest_duration()
        } else {
            0
        };
        let mut documents = segment.starting_in(wanted.from.minus(lead), self.latest);
        let mut found = 0;
        while let Some(next) = self.next_above_floor(segment, documents.clone())
            && let Some(candidate) = candidates.seek(next)
            && candidate.document < documents.end
        {
            let document = candidate.document;
            documents.start = document + 1;
            if entry.stale.binary_search(&document).is_ok() || !self.admits(segment, document) {
                continue;
            }
            let hit = hit(segment, candidate, plan);
            if hit.place(self.query.order).is_after(self.query.cursor) {
                self.hits.push(hit);
                found += 1;
                // In the order of starts, the floor then excludes the rest of this segment.
                if found == self.query.limit || self.hits.len() > 2 * self.query.limit + SLACK_HITS
                {
                    self.prune();
                }
            }
        }
        self.prune();
        Ok(())
    }

    /// The first of these documents whose rank reaches the floor.
    fn next_above_floor(&self, segment: &OpenSegment, mut documents: Range<u32>) -> Option<u32> {
        match self.query.order {
            SearchOrder::Newest => documents
                .next()
                .filter(|first| segment.start(*first).0 >= self.floor),
            SearchOrder::Slowest if segment.longest_duration() < self.floor => None,
            SearchOrder::Slowest => documents.find(|one| segment.duration(*one) >= self.floor),
        }
    }

    /// Whether a document matches by shard, time and duration.
    fn admits(&self, segment: &OpenSegment, document: u32) -> bool {
        let shards = self.query.shards;
        if shards.is_some_and(|shards| !shards.contains(segment.shard(document))) {
            return false;
        }
        let start = segment.start(document);
        let end = start.plus(segment.duration(document));
        self.query.plan.admits((start, end))
    }

    /// Keeps the best hits, in order. When the page is full, raises the floor to the worst of them.
    fn prune(&mut self) {
        let (limit, order) = (self.query.limit, self.query.order);
        self.hits.sort_unstable_by_key(|hit| hit.place(order));
        self.hits.truncate(limit);
        if let Some(worst) = self.hits.last().filter(|_| self.hits.len() == limit) {
            self.floor = self.floor.max(worst.place(order).rank);
        }
    }
}

pub(super) fn hit(segment: &OpenSegment, candidate: Candidate, plan: &Plan) -> IndexHit {
    let exact = if candidate.truncated {
        plan.exact_when_truncated
    } else {
        plan.exact
    };
    IndexHit {
        trace_id: segment.trace_id(candidate.document),
        shard: segment.shard(candidate.document),
        fragment: segment.fragment(candidate.document),
        start: segment.start(candidate.document),
        duration: segment.duration(candidate.document),
        exact: exact && candidate.holds_conditions,
    }
}
