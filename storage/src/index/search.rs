//! Searches the index of a bucket, newest traces first, and stops when the page is full.

use spandrel_model::ids::{Bucket, Lsn, ShardId, TenantId, TraceId, UnixNanos};
use spandrel_model::search::Cursor;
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
    /// True when it certainly matches; false when its spans must be checked.
    pub exact: bool,
}

/// The result of a search in one bucket.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct IndexAnswer {
    /// The search covers the summaries of the block up to this sequence number; 0 when there is no index of that
    /// block.
    pub up_to_sequence: u64,
    /// Ordered by start, newest first, then by trace id. Fewer hits than the limit mean that there are no more.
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
            let reached =
                entry.min_start <= page.latest.0 && page.wants(UnixNanos(entry.max_start));
            if query.limit > 0 && reached {
                let segment = self.segment(manifest.bucket, entry)?;
                let plan = Plan::new(query.tenant, query.plan, &entry.keys);
                page.collect(&segment, entry, &plan)?;
            }
        }
        Ok(IndexAnswer {
            up_to_sequence: manifest.checkpoint,
            hits: page.finish(),
        })
    }
}

/// Hits that are collected beyond the limit before the worst ones are discarded.
const SLACK_HITS: usize = 1_024;

/// A page of hits that is filled segment by segment.
///
/// Invariant: no hit with a start before `floor` can be on the page.
struct Page<'a> {
    query: &'a IndexQuery<'a>,
    /// Latest possible start on the page.
    latest: UnixNanos,
    floor: UnixNanos,
    hits: Vec<IndexHit>,
}

impl<'a> Page<'a> {
    fn new(query: &'a IndexQuery<'a>) -> Self {
        let before_end = query.plan.to.minus(1);
        let after_cursor = query.cursor.map_or(before_end, |cursor| cursor.start);
        // A range that ends at the epoch contains no start.
        let nothing = query.plan.to.0 == 0;
        Self {
            query,
            latest: before_end.min(after_cursor),
            floor: match () {
                () if nothing => UnixNanos(u64::MAX),
                () if query.plan.overlaps => UnixNanos(0),
                () => query.plan.from,
            },
            hits: Vec::new(),
        }
    }

    fn wants(&self, start: UnixNanos) -> bool {
        start >= self.floor
    }

    fn collect(
        &mut self,
        segment: &OpenSegment,
        entry: &SegmentEntry,
        plan: &Plan,
    ) -> Result<(), Fault> {
        let mut candidates = segment.candidates(plan)?;
        let mut next = segment.first_at_or_before(self.latest, 0);
        // A trace that starts before this cannot last into the range.
        let earliest = self.query.plan.from.minus(segment.longest_duration());
        let mut found = 0;
        while let Some(candidate) = candidates.seek(next) {
            let document = candidate.document;
            let start = segment.start(document);
            if document >= segment.documents() || !self.wants(start) || start < earliest {
                break;
            }
            next = document + 1;
            if entry.stale.binary_search(&document).is_ok() || !self.admits(segment, document) {
                continue;
            }
            self.hits.push(hit(segment, candidate, plan));
            found += 1;
            if found == self.query.limit {
                // The documents are ordered newest first, so all others in this segment are beyond the page.
                self.floor = self.floor.max(start);
            }
            if self.hits.len() > 2 * self.query.limit + SLACK_HITS {
                self.prune();
            }
        }
        self.prune();
        Ok(())
    }

    /// Whether a document matches by shard, time, cursor and duration.
    fn admits(&self, segment: &OpenSegment, document: u32) -> bool {
        let shards = self.query.shards;
        if shards.is_some_and(|shards| !shards.contains(segment.shard(document))) {
            return false;
        }
        let start = segment.start(document);
        let after_cursor = self.query.cursor.is_none_or(|cursor| {
            start < cursor.start
                || (start == cursor.start && segment.trace_id(document) > cursor.trace_id)
        });
        // A trace with late spans before its start ends earlier than this.
        let end = start.plus(segment.duration(document));
        after_cursor && self.query.plan.admits(start, (start, end))
    }

    /// Keeps the best hits. When the page is full, raises the floor to the worst of them.
    fn prune(&mut self) {
        let limit = self.query.limit;
        if self.hits.len() < limit {
            return;
        }
        self.hits.sort_unstable_by_key(order);
        self.hits.truncate(limit);
        if let Some(worst) = self.hits.last() {
            self.floor = self.floor.max(worst.start);
        }
    }

    fn finish(mut self) -> Vec<IndexHit> {
        self.hits.sort_unstable_by_key(order);
        self.hits
    }
}

fn order(hit: &IndexHit) -> (std::cmp::Reverse<UnixNanos>, TraceId) {
    (std::cmp::Reverse(hit.start), hit.trace_id)
}

fn hit(segment: &OpenSegment, candidate: Candidate, plan: &Plan) -> IndexHit {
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
        exact: exact && candidate.holds_conditions,
    }
}
