//! A search on one node. Each round merges candidates from all sources in the total order and verifies them, until the
//! page is full, no candidate is left or the time is over.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use spandrel_assembler::{HitLimits, ShardSearch, UnverifiedTrace};
use spandrel_model::amount::counted;
use spandrel_model::error::PortError;
use spandrel_model::evaluate::Condition;
use spandrel_model::ids::{Lsn, ShardId, Term, TraceId, UnixNanos};
use spandrel_model::search::{
    Cursor, FoundTrace, MissingPart, Receipt, SearchAnswer, SearchRequest,
};
use spandrel_model::shard_set::ShardSet;
use spandrel_runtime::{AssemblerMessage, Shared, Stage};
use spandrel_storage::block::BlockInfo;
use tokio::time::Instant;

use super::columns::ColumnScan;
use super::dropped::{DroppedRound, DroppedScan, DroppedView, recently_joined};
use super::found::{Reached, SearchPart};
use super::index_use::IndexUse;
use super::live::{LiveScan, Stop};
use super::needles::live_traces;
use super::part::NodePart;
use super::planned::PlannedSearch;
use super::sources::{self, Batch, Candidate, Key, Origin, Scanned, Wanted, after};
use super::verify::{Inspected, prepare, verify};
use super::{QueryPort, storage_error};
use crate::limits::{MAX_SEARCH_FRAME_BYTES, MAX_SHARD_CANDIDATES, SEARCH_GROUP};

/// Candidates beyond the page's limit that a round takes from each source.
const ROUND_SPARE: usize = 30;
/// The factor by which each round requests more candidates from the shards than the one before: only few may meet
/// conditions that require the spans.
const ROUND_GROWTH: usize = 4;
/// Percent of a search's time after which no more columns are scanned. The rest is for the candidates found by then.
const SCAN_TIME_PERCENT: u64 = 75;
/// Percent of a search's time after which no more verdicts of dropped traces are read.
const WALK_TIME_PERCENT: u64 = 40;

/// A running search.
struct Progress {
    request: Arc<PlannedSearch>,
    /// The shards whose blocks are read; `None`: all.
    shards: Option<Arc<ShardSet>>,
    /// When the scan of columns and frames ends. Candidates found by then are still verified.
    scan_deadline: Instant,
    /// When the walk over the verdicts of dropped traces ends.
    walk_deadline: Instant,
    deadline: Instant,
    cursor: Option<Cursor>,
    /// How many candidates a round requests from each shard.
    shard_candidates: usize,
    found: Vec<FoundTrace>,
    seen: BTreeSet<TraceId>,
    inspected: Inspected,
    /// Blocks with summaries that cannot be read.
    unreadable_blocks: u64,
    index_use: IndexUse,
    /// The scan of the blocks that the index does not serve; `None` before the first round.
    columns: Option<ColumnScan>,
    dropped: DroppedScan,
    /// Shards whose dropped traces may be missing, because this replica is new.
    joined: ShardSet,
    /// The only live traces that can match, if the conditions ask for a rare value.
    only: Option<Arc<BTreeSet<TraceId>>>,
    stopped: Option<Stop>,
    exhausted: bool,
}

/// The responses of the shards in one round.
struct LiveRound {
    batches: Vec<Batch>,
    dropped: DroppedView,
}

/// Candidates to verify together.
#[derive(Default)]
struct Group {
    candidates: Vec<Candidate>,
    /// The last candidate that was considered, even if it cannot be a result.
    passed: Option<Key>,
    /// Why the search stops after this group.
    stopped: Option<Stop>,
}

impl QueryPort {
    /// Finds traces in the shards of `part`. The caller's gate and the credit taken here bound the work.
    pub async fn find(
        &self,
        request: SearchRequest,
        part: &NodePart,
    ) -> Result<SearchPart, PortError> {
        let _credit = self.credit(&request.tenant)?;
        let request = PlannedSearch::new(request);
        if !request.plan.is_whole || request.filter.overlaps {
            return Err(PortError::invalid("q", "this query is not supported"));
        }
        let whole = part.stored.len() == usize::from(self.shared.storage.router.shards());
        let (started, timeout) = (Instant::now(), request.timeout_ms);
        let after_percent =
            |percent: u64| started + Duration::from_millis(timeout.saturating_mul(percent) / 100);
        let joined = if request.include_dropped {
            self.recently_joined(part)
        } else {
            ShardSet::default()
        };
        let mut progress = Progress {
            scan_deadline: after_percent(SCAN_TIME_PERCENT),
            walk_deadline: after_percent(WALK_TIME_PERCENT),
            deadline: started + Duration::from_millis(timeout),
            cursor: request.cursor,
            shard_candidates: request.limit + ROUND_SPARE,
            found: Vec::new(),
            seen: BTreeSet::new(),
            inspected: Inspected::default(),
            unreadable_blocks: 0,
            index_use: IndexUse::new(&self.shared, &request.plan),
            columns: None,
            dropped: DroppedScan::default(),
            joined,
            only: None,
            stopped: None,
            exhausted: false,
            shards: (!whole).then(|| Arc::new(part.stored.clone())),
            request: Arc::new(request),
        };
        if !progress.index_use.is_covered {
            let (shared, shards) = (Arc::clone(&self.shared), part.stored.clone());
            let look_up = move || progress.look_up(&shared, &shards);
            progress = self.shared.block(Stage::Query, look_up).await;
        }
        while !progress.is_done() {
            let live = self.live(&progress, part).await?;
            let shared = Arc::clone(&self.shared);
            progress = self
                .shared
                .block(Stage::Query, move || progress.round(&shared, live))
                .await?;
        }
        Ok(self.answer_search(progress))
    }

    /// The candidates of a round from the shards, with each shard as a source of its own. The position of an entry with
    /// late spans is known from the start that its verdict fixed, but not whether it meets the filter. So it is always
    /// a candidate, and its spans are read.
    async fn live(&self, progress: &Progress, part: &NodePart) -> Result<LiveRound, PortError> {
        let request = &progress.request;
        let answers = self
            .ask_shards(part, |depth, reply| {
                let search = ShardSearch {
                    tenant: request.tenant.clone(),
                    plan: Arc::clone(&request.plan),
                    cursor: progress.cursor,
                    limits: HitLimits {
                        all: progress.shard_candidates,
                        meeting: request.limit,
                    },
                    include_dropped: request.include_dropped,
                    depth,
                    only: progress.only.clone(),
                };
                AssemblerMessage::Search(Box::new(search), reply)
            })
            .await?;
        let mut round = LiveRound {
            batches: Vec::with_capacity(answers.len()),
            dropped: DroppedView::default(),
        };
        for (shard, mut found) in part.stored.iter().zip(answers) {
            if part.live.contains(shard) {
                round.dropped.add(shard, &mut found);
            }
            round.batches.push(Batch::live(found));
        }
        Ok(round)
    }

    /// The shards of a part whose dropped traces this node may lack.
    fn recently_joined(&self, part: &NodePart) -> ShardSet {
        let shared = &self.shared;
        let since = shared.env.now().minus(self.recovery_window_nanos);
        let state = self.cluster.borrow();
        let has_records = |shard, term: Term| {
            let last = Lsn::before_term(term.next());
            let floor = shared.storage.journal.floor(shard, last);
            floor.is_ok_and(|floor| floor.is_some_and(|floor| floor.term() == term))
        };
        let time = (shared.storage.bucket_nanos, since);
        recently_joined(&state, shared.node, &part.live, time, &has_records)
    }

    fn answer_search(&self, progress: Progress) -> SearchPart {
        let request = &progress.request;
        let mut missing = Vec::new();
        let part = |reason: String| MissingPart {
            node: self.shared.node,
            shards: Vec::new(),
            from: request.filter.from,
            to: progress
                .cursor
                .map_or(request.filter.to, |cursor| cursor.start.plus(1)),
            reason,
        };
        match progress.stopped {
            Some(Stop::Time) => missing.push(part(format!(
                "not inspected within {} ms",
                request.timeout_ms
            ))),
            Some(Stop::Bytes) => missing.push(part(format!(
                "not inspected: a search reads at most {MAX_SEARCH_FRAME_BYTES} bytes of the journal"
            ))),
            None => {}
        }
        let mut unreadable = progress.inspected.unreadable;
        unreadable.add_anywhere(progress.unreadable_blocks);
        let damage = (unreadable.count > 0).then(|| MissingPart {
            shards: unreadable.shards(),
            ..part(format!(
                "{} cannot be read",
                counted(
                    unreadable.count,
                    "record, fragment or page",
                    "records, fragments or pages"
                )
            ))
        });
        let whole = |reason: String, shards: Vec<ShardId>| MissingPart {
            node: self.shared.node,
            shards,
            from: request.filter.from,
            to: request.filter.to,
            reason,
        };
        let verdicts = "verdicts of older dropped traces are not inspected";
        match progress.dropped.stopped() {
            Some(Stop::Time) => missing.push(whole(
                format!("{verdicts}: they take {WALK_TIME_PERCENT} % of the time at most"),
                Vec::new(),
            )),
            Some(Stop::Bytes) => missing.push(whole(
                format!(
                    "{verdicts}: a search reads at most {MAX_SEARCH_FRAME_BYTES} bytes of them"
                ),
                Vec::new(),
            )),
            None => {}
        }
        if !progress.joined.is_empty() {
            let reason = "it got its replicas recently, and dropped traces are not copied: \
                 those from before are left out until the recovery window has passed";
            missing.push(whole(reason.to_owned(), progress.joined.iter().collect()));
        }
        let next = (!progress.exhausted && progress.found.len() >= request.limit)
            .then(|| {
                let last = progress.found.last()?;
                Some(Cursor {
                    start: last.start,
                    trace_id: last.trace_id,
                })
            })
            .flatten();
        let reached = if progress.exhausted {
            Reached::End
        } else {
            Reached::Until(progress.cursor)
        };
        let answer = SearchAnswer {
            next,
            receipt: Receipt {
                complete: missing.is_empty(),
                from: request.filter.from,
                to: request.filter.to,
                index_watermark: self.index_watermark(),
                missing,
                inspected_spans: progress.inspected.spans,
                inspected_bytes: progress.inspected.bytes,
                dropped_since: if request.include_dropped {
                    self.shared.storage.journal.trimmed_before()
                } else {
                    UnixNanos(0)
                },
            },
            traces: progress.found,
        };
        SearchPart {
            answer,
            reached,
            damage,
        }
    }

    /// The index has all traces that were kept before this time.
    pub fn index_watermark(&self) -> UnixNanos {
        let oldest = self.shared.gauges.oldest().min(self.shared.env.now());
        let waiting = self.shared.storage.recent.oldest_decision();
        waiting.map_or(oldest, |waiting| waiting.min(oldest))
    }
}

impl Progress {
    fn is_done(&self) -> bool {
        self.exhausted || self.stopped.is_some() || self.is_full()
    }

    fn is_full(&self) -> bool {
        self.found.len() >= self.request.limit
    }

    /// Finds the only live traces that can match, if they are few.
    fn look_up(mut self, shared: &Shared, shards: &ShardSet) -> Self {
        let request = Arc::clone(&self.request);
        let traces = live_traces(shared, &request, shards, &mut self.inspected);
        self.only = traces.map(Arc::new);
        self
    }

    fn round(mut self, shared: &Shared, live: LiveRound) -> Result<Self, PortError> {
        let mut blocks = shared.storage.blocks.buckets().map_err(storage_error)?;
        let oldest = shared.hidden_before(&self.request.tenant);
        blocks.retain(|block| block.bucket >= oldest);
        let mut batches = live.batches;
        let mut in_time = true;
        if self.request.include_dropped {
            let (dropped, was_in_time) = self.dropped(shared, &live.dropped)?;
            batches.push(dropped);
            in_time = was_in_time;
        }
        in_time &= self.stored(shared, &blocks, &mut batches)?;
        // A source with more candidates may have some that come before the last ones of other sources.
        let safe: Option<Key> = batches.iter().filter_map(|batch| batch.bound).min();
        let merged = self.merge(batches, safe);
        let stopped = self.inspect(shared, merged)?;
        self.shard_candidates = self
            .shard_candidates
            .saturating_mul(ROUND_GROWTH)
            .min(MAX_SHARD_CANDIDATES)
            .max(self.shard_candidates);
        if self.is_full() {
            return Ok(self);
        }
        if stopped.is_none()
            && let Some(safe) = safe
        {
            self.advance_to(safe);
        }
        self.exhausted = stopped.is_none() && safe.is_none();
        self.stopped = stopped.or((!in_time).then_some(Stop::Time));
        Ok(self)
    }

    fn advance_to(&mut self, key: Key) {
        self.cursor = Some(Cursor {
            start: key.0.0,
            trace_id: key.1,
        });
    }

    fn dropped(&mut self, shared: &Shared, view: &DroppedView) -> Result<(Batch, bool), PortError> {
        let round = DroppedRound {
            shared,
            request: &self.request,
            view,
            cursor: self.cursor,
            limit: self.request.limit + ROUND_SPARE,
            walk_deadline: self.walk_deadline,
            deadline: self.scan_deadline,
        };
        self.dropped.next(&round, &mut self.inspected)
    }

    /// Adds the candidates from the stores. Returns false if the time ended before the columns were scanned.
    fn stored(
        &mut self,
        shared: &Shared,
        blocks: &[BlockInfo],
        batches: &mut Vec<Batch>,
    ) -> Result<bool, PortError> {
        let limit = self.request.limit + ROUND_SPARE;
        let (request, cursor) = (Arc::clone(&self.request), self.cursor);
        let mut columns = self.columns.take().unwrap_or_else(|| {
            let mut scanned = blocks.to_vec();
            scanned.retain(|block| !self.index_use.serves(shared, block));
            ColumnScan::new(&request, self.shards.clone(), &scanned)
        });
        batches.extend(self.summaries(shared, blocks, limit, columns.scanned())?);
        let deadline = self.scan_deadline;
        let (found, in_time) = columns.next(
            shared,
            &request,
            cursor,
            limit,
            deadline,
            &mut self.inspected,
        )?;
        self.columns = Some(columns);
        batches.push(found);
        Ok(in_time)
    }

    /// Candidates from summaries that are not indexed, and from the index of the blocks that are not `scanned`. If the
    /// index of a bucket is damaged, the lookup deletes it, and the next lookup reads the summaries from the block: a
    /// damaged index costs time, not answers.
    fn summaries(
        &mut self,
        shared: &Shared,
        blocks: &[BlockInfo],
        limit: usize,
        scanned: &Scanned,
    ) -> Result<[Batch; 2], PortError> {
        let wanted = Wanted {
            request: &self.request,
            shards: self.shards.as_deref(),
            blocks,
            cursor: self.cursor,
            limit,
            scanned,
        };
        let narrows_by = |key: &str| self.index_use.narrows_by(key);
        // Each lookup except the last one deletes the index of a bucket.
        for _ in 0..=blocks.len() {
            let (recent, unreadable) = sources::recent(shared, &wanted, &narrows_by)?;
            if let Some(stored) = sources::index(shared, &wanted)? {
                self.unreadable_blocks = unreadable;
                return Ok([recent, stored]);
            }
        }
        Err(storage_error("the index is damaged again and again"))
    }

    /// The candidates up to `safe`, in the total order: no source can have others before them.
    fn merge(&mut self, batches: Vec<Batch>, safe: Option<Key>) -> Vec<Candidate> {
        let candidates = batches.into_iter().flat_map(|batch| batch.candidates);
        let in_order = |candidate: &Candidate| {
            safe.is_none_or(|safe| candidate.key <= safe) && after(self.cursor, candidate.key)
        };
        let mut merged: Vec<Candidate> = candidates.filter(in_order).collect();
        merged.sort_unstable_by_key(|candidate| (candidate.key, candidate.origin.rank()));
        merged
    }

    /// Verifies candidates until the page is full. If the search stops before, returns the reason and leaves the cursor
    /// there.
    fn inspect(
        &mut self,
        shared: &Shared,
        merged: Vec<Candidate>,
    ) -> Result<Option<Stop>, PortError> {
        let request = Arc::clone(&self.request);
        let predicate = request.plan.span().cloned().unwrap_or_default();
        let condition = Condition::new(&predicate);
        let (tenant, deadline) = (&request.tenant, self.scan_deadline);
        let mut live = LiveScan::new(shared, tenant, condition, deadline, &merged);
        let mut merged = merged.into_iter();
        let mut stopped = None;
        while stopped.is_none() && !self.is_full() && merged.len() > 0 {
            let group = self.group(&mut live, &mut merged);
            stopped = self.verify_group(shared, group)?;
        }
        Ok(stopped)
    }

    /// The next candidates that may be results, at most as many as the page has room for.
    fn group(
        &mut self,
        live: &mut LiveScan<'_>,
        merged: &mut std::vec::IntoIter<Candidate>,
    ) -> Group {
        let room = (self.request.limit - self.found.len()).min(SEARCH_GROUP);
        let of_spans = self.request.plan.span().is_some();
        let mut group = Group::default();
        while group.candidates.len() < room
            && let Some(candidate) = merged.next()
        {
            let may_match = match &candidate.origin {
                _ if self.seen.contains(&candidate.key.1) => Ok(false),
                Origin::Unverified(trace) if !self.may_match(trace) => Ok(false),
                Origin::Unverified(trace) if of_spans => live.may_match(trace, &mut self.inspected),
                _ => Ok(true),
            };
            match may_match {
                Ok(may_match) => {
                    group.passed = Some(candidate.key);
                    self.seen.insert(candidate.key.1);
                    group.candidates.extend(may_match.then_some(candidate));
                }
                Err(stop) => {
                    group.stopped = Some(stop);
                    break;
                }
            }
        }
        group
    }

    /// False if the lookup before the first round has shown that no span of the trace meets the conditions.
    fn may_match(&self, trace: &UnverifiedTrace) -> bool {
        let only = self.only.as_ref().filter(|_| trace.whole);
        only.is_none_or(|only| only.contains(&trace.trace_id))
    }

    /// Verifies a group. Returns the reason if the search stops in it or after it.
    fn verify_group(&mut self, shared: &Shared, group: Group) -> Result<Option<Stop>, PortError> {
        let request = Arc::clone(&self.request);
        for prepared in prepare(
            shared,
            &request,
            &self.index_use,
            group.candidates,
            &mut self.inspected,
        )? {
            let at = prepared.candidate.key;
            if Instant::now() >= self.deadline {
                return Ok(Some(Stop::Time));
            }
            let found = verify(shared, &request, prepared, &mut self.inspected)?;
            self.found.extend(found);
            self.advance_to(at);
        }
        if let Some(key) = group.passed {
            self.advance_to(key);
        }
        Ok(group.stopped)
    }
}
