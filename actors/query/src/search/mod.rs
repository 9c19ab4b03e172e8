//! A search on one node. Each round merges candidates from all sources in the total order and verifies them, until the
//! page is full, no candidate is left or the time is over.

mod answer;
pub(crate) mod details;
pub(crate) mod evaluation;
mod stored;

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use spandrel_assembler::{HitLimits, ShardSearch, UnverifiedTrace};
use spandrel_link::limits::MAX_ANSWER_BYTES;
use spandrel_model::error::PortError;
use spandrel_model::evaluate::Condition;
use spandrel_model::ids::{Bucket, Lsn, Term, TraceId, UnixNanos};
use spandrel_model::limits::MAX_DECISION_MS;
use spandrel_model::search::{Cursor, FoundTrace, SearchFilter, SearchOrder, SearchRequest};
use spandrel_model::shard_set::ShardSet;
use spandrel_runtime::{AssemblerMessage, Shared, Stage};

use tokio::time::Instant;

use self::details::DetailBudget;
use super::columns::{ColumnScan, StoredRound, sift};
use super::dropped::{DroppedRound, DroppedScan, DroppedView, recently_joined};
use super::found::SearchPart;
use super::index_use::IndexUse;
use super::live::{LiveScan, Stop};
use super::needles::live_traces;
use super::part::NodePart;
use super::plan::first_bucket;
use super::planned::PlannedSearch;
use super::removals::Attempts;
use super::sources::{Batch, Candidate, Origin};
use super::verify::{Inspected, Verification};
use super::{QueryPort, storage_error};
use crate::limits::{MAX_SHARD_CANDIDATES, SEARCH_GROUP, SIFTED_TOGETHER};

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
    /// How many candidates a round takes from the stores.
    stored_candidates: usize,
    found: Vec<FoundTrace>,
    details: DetailBudget,
    /// The details of the next result did not fit, so the page ends early.
    is_cut: bool,
    /// The first bucket that may have a trace which starts before the range and lasts into it, if those are wanted.
    overlapping_since: Option<Bucket>,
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
    /// Traces whose place depends on their spans in blocks.
    unplaced: Vec<UnverifiedTrace>,
    /// Traces that are no results, whatever their versions in blocks say.
    outgrown: Vec<TraceId>,
    dropped: DroppedView,
}

/// Candidates to verify together.
#[derive(Default)]
struct Group {
    candidates: Vec<Candidate>,
    /// The last candidate that was considered, even if it cannot be a result.
    passed: Option<Cursor>,
    /// Why the search stops after this group.
    stopped: Option<Stop>,
}

impl QueryPort {
    /// Finds traces in the shards of `part`, with as many details as fit one message between nodes. The caller's gate
    /// and the credit taken here bound the work.
    pub async fn find(
        &self,
        request: SearchRequest,
        part: &NodePart,
    ) -> Result<SearchPart, PortError> {
        self.find_within(request, part, MAX_ANSWER_BYTES).await
    }

    /// [`Self::find`] for a page that ends when its details would have more than `detail_bytes`.
    pub(crate) async fn find_within(
        &self,
        request: SearchRequest,
        part: &NodePart,
        detail_bytes: usize,
    ) -> Result<SearchPart, PortError> {
        let _credit = self.credit(&request.tenant)?;
        let (mut attempts, began) = (Attempts::begin(&self.shared), Instant::now());
        loop {
            let used_ms = u64::try_from(began.elapsed().as_millis()).unwrap_or(u64::MAX);
            let request = SearchRequest {
                timeout_ms: request.timeout_ms.saturating_sub(used_ms),
                ..request.clone()
            };
            let found = self.find_once(request, part, detail_bytes).await;
            let is_sound = found.as_ref().is_ok_and(|found| found.damage.is_none());
            if !attempts.must_repeat(!is_sound)? {
                return found;
            }
        }
    }

    async fn find_once(
        &self,
        request: SearchRequest,
        part: &NodePart,
        detail_bytes: usize,
    ) -> Result<SearchPart, PortError> {
        let request = PlannedSearch::new(request);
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
            stored_candidates: request.limit + ROUND_SPARE,
            found: Vec::new(),
            details: DetailBudget::new(&self.shared, detail_bytes),
            is_cut: false,
            overlapping_since: request.filter.overlaps.then(|| {
                first_bucket(
                    self.first_arrival(&request.filter),
                    self.shared.storage.bucket_nanos,
                )
            }),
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
        if !progress.index_use.is_covered && progress.request.plan.ids.is_none() {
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
                    order: request.order,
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
            unplaced: Vec::new(),
            outgrown: Vec::new(),
            dropped: DroppedView::default(),
        };
        for (shard, mut found) in part.stored.iter().zip(answers) {
            if part.live.contains(shard) {
                round.dropped.add(shard, &mut found);
            }
            round.unplaced.append(&mut found.unplaced);
            round.outgrown.append(&mut found.outgrown);
            round.batches.push(Batch::live(found, request.order));
        }
        Ok(round)
    }

    /// The time from which on [`first_bucket`] finds the newest summary of each trace that a filter admits. The span that
    /// ends in the range is stored in the bucket of its arrival, unless the trace was not kept yet: then it goes with the
    /// first span, which may have waited for a decision and through the recovery window.
    pub(crate) fn first_arrival(&self, filter: &SearchFilter) -> UnixNanos {
        let wait =
            (MAX_DECISION_MS * UnixNanos::PER_MILLI).saturating_add(self.recovery_window_nanos);
        filter.from.minus(if filter.overlaps { wait } else { 0 })
    }

    /// The shards of a part whose dropped traces this node may lack.
    pub(crate) fn recently_joined(&self, part: &NodePart) -> ShardSet {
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
        self.is_cut || self.found.len() >= self.request.limit
    }

    /// Finds the only live traces that can match, if they are few.
    fn look_up(mut self, shared: &Shared, shards: &ShardSet) -> Self {
        let request = Arc::clone(&self.request);
        let traces = live_traces(shared, &request, shards, &mut self.inspected);
        self.only = traces.map(Arc::new);
        self
    }

    fn round(mut self, shared: &Shared, mut live: LiveRound) -> Result<Self, PortError> {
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
        let stored = self.stored(shared, &blocks, &mut batches)?;
        in_time &= stored != StoredRound::OutOfTime;
        self.place(shared, live.unplaced, &mut batches);
        // A source with more candidates may have some that come before the last ones of other sources.
        let safe: Option<Cursor> = batches.iter().filter_map(|batch| batch.bound).min();
        let mut merged = self.merge(batches, safe);
        live.outgrown.sort_unstable();
        merged.retain(|one| live.outgrown.binary_search(&one.key.trace_id).is_err());
        let stopped = self.inspect(shared, merged, stored)?;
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

    fn advance_to(&mut self, key: Cursor) {
        self.cursor = self.cursor.max(Some(key));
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

    /// The candidates up to `safe`, in the total order: no source can have others before them.
    fn merge(&mut self, batches: Vec<Batch>, safe: Option<Cursor>) -> Vec<Candidate> {
        let candidates = batches.into_iter().flat_map(|batch| batch.candidates);
        let in_order = |candidate: &Candidate| {
            safe.is_none_or(|safe| candidate.key <= safe) && candidate.key.is_after(self.cursor)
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
        stored: StoredRound,
    ) -> Result<Option<Stop>, PortError> {
        let request = Arc::clone(&self.request);
        let predicate = request.plan.span().cloned().unwrap_or_default();
        let condition = Condition::new(&predicate);
        let (tenant, deadline) = (&request.tenant, self.scan_deadline);
        let mut live = LiveScan::new(shared, tenant, condition, deadline, &merged);
        let mut merged = merged.into_iter();
        let (mut sifted, mut stopped) = (Vec::new().into_iter(), None);
        while stopped.is_none() && !self.is_full() && merged.len() + sifted.len() > 0 {
            if sifted.len() == 0 {
                let mut next = Vec::from_iter(merged.by_ref().take(SIFTED_TOGETHER));
                if stored == StoredRound::Unsifted && Instant::now() < deadline {
                    sift(shared, &request, &mut next, &mut self.inspected);
                }
                sifted = next.into_iter();
            }
            let group = self.group(&mut live, &mut sifted);
            stopped = self.verify_group(shared, group)?;
        }
        Ok(stopped)
    }

    /// The next candidates that may be results: as many as will probably fill the page.
    fn group(
        &mut self,
        live: &mut LiveScan<'_>,
        merged: &mut std::vec::IntoIter<Candidate>,
    ) -> Group {
        // With few matches among the candidates, groups that only fill the page would decode the same pages again and again.
        let per_result = (self.inspected.evaluated + 1).div_ceil(self.found.len() + 1);
        let room = ((self.request.limit - self.found.len()) * per_result).min(SEARCH_GROUP);
        let of_spans = self.request.plan.span().is_some();
        let mut group = Group::default();
        while group.candidates.len() < room
            && let Some(candidate) = merged.next()
        {
            let may_match = match &candidate.origin {
                _ if self.seen.contains(&candidate.key.trace_id) => Ok(false),
                Origin::Unverified(trace) if !self.may_match(trace) => Ok(false),
                Origin::Unverified(trace) if of_spans => live.may_match(trace, &mut self.inspected),
                _ => Ok(true),
            };
            match may_match {
                Ok(may_match) => {
                    group.passed = Some(candidate.key);
                    self.seen.insert(candidate.key.trace_id);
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
        let mut checked =
            Verification::new(shared, &request, group.candidates, &mut self.inspected)?;
        while let Some(at) = checked.next_place() {
            if self.is_full() {
                return Ok(None);
            }
            if Instant::now() >= self.deadline {
                return Ok(Some(Stop::Time));
            }
            // An outdated summary may lead to a trace that has grown since, and so was on an earlier page.
            let is_due =
                |found: &FoundTrace| request.order.place_of(found).is_after(request.cursor);
            let mut found = checked.take(&mut self.inspected).filter(is_due);
            if let (Some(found), SearchOrder::Slowest) = (&mut found, request.order) {
                // A trace keeps its place if the journal has lost some of its spans. Otherwise no page would have it.
                found.duration = found.duration.max(at.rank);
            }
            if found
                .as_ref()
                .is_some_and(|found| !self.details.admits(found))
            {
                self.is_cut = true;
                return Ok(None);
            }
            self.found.extend(found);
            self.advance_to(at);
        }
        if let Some(key) = group.passed {
            self.advance_to(key);
        }
        Ok(group.stopped)
    }
}
