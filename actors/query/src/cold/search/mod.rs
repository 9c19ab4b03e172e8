//! A search in the archives, whose result the coordinator merges like that of a node.
//!
//! The search goes from the newest start to older ones. It lists hours, opens their archives by the value runs, scans
//! the remaining parts for candidates, and verifies these on all their parts. It ends as soon as nothing unread can
//! come before the end of the page, which the nodes may have filled already. For the slowest traces it opens all archives
//! of the range, and goes from the part with the longest trace to those with shorter ones.
//!
//! A trace whose hour has moved can have late spans in an hour that has not. Nodes then see only these spans. Once
//! that hour is archived, the search reads it too, for such traces alone, and its verdict replaces that of the nodes. Until
//! then each tier judges its own spans.

mod listing;
mod scan;
pub(crate) mod survey;
mod verify;

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::sync::Arc;

use spandrel_model::evaluate::Condition;
use spandrel_model::ids::{Bucket, TraceId, UnixNanos};
use spandrel_model::search::{
    Cursor, FoundTrace, Receipt, SearchAnswer, SearchOrder, SearchRequest,
};
use spandrel_model::shard_set::ShardSet;
use spandrel_model::survey::Survey;
use spandrel_storage::archive::ArchiveEntry;
use spandrel_storage::values::{Lookup, ValueHasher};

use self::scan::Unscanned;
use super::reads::{ArchiveReader, ColdFailure};
use crate::found::{Reached, SearchPart, unread_part};
use crate::limits::{
    FIRST_OPENED_ARCHIVES, MAX_ANSWER_DETAIL_BYTES, PLANNED_ITEM_BYTES, QUERY_CREDIT_BYTES,
};
use crate::paid::Paid;
use crate::plan::first_bucket;
use crate::planned::PlannedSearch;
use crate::search::details::{DetailBudget, TOO_MANY_DETAILS};

use crate::verify::Inspected;

/// The results of the nodes in the same round.
pub(crate) struct HotPage {
    pub(crate) keys: BTreeSet<Cursor>,
    /// The least position that a node has reached. Later results wait for the next page in any case.
    pub(crate) reached: Reached,
}

/// The result of a search in the archives.
pub(crate) struct ColdPage {
    pub(crate) part: SearchPart,
    /// The traces that lie in both tiers and do not match as a whole, each with the number of its spans in the archives.
    pub(crate) ruled_out: BTreeMap<TraceId, u32>,
}

/// The request, with what the steps on other threads need of it.
struct Wanted {
    request: PlannedSearch,
    /// The condition by which pages are scanned.
    condition: Option<Condition>,
    /// Its values, which the value runs lead to.
    lookup: Lookup,
    moved_before: Bucket,
}

/// The reason why a trace is verified.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Lead {
    /// A part or the query names it.
    Named,
    /// A node has found it. That is final unless the trace lies in both tiers.
    FoundByNode,
}

/// Invariant: each matching trace that is not in `found` is in `candidates`, or starts no later than the latest start
/// of something that is unlisted, unopened or unscanned, or is named in `failures`.
struct Search<'a> {
    reader: &'a ArchiveReader,
    wanted: Arc<Wanted>,
    hot: HotPage,
    /// The buckets whose archives are not listed yet. The newest come first.
    unlisted: Range<Bucket>,
    /// The latest start in the newest moved archives, once they are listed.
    latest_moved: Option<UnixNanos>,
    /// Archives by their latest start, with the shards to read.
    unopened: BTreeMap<(UnixNanos, u128), (ArchiveEntry, ShardSet)>,
    /// Parts by the highest rank that their traces can have.
    unscanned: BTreeMap<(u64, u128, usize), Unscanned>,
    candidates: BTreeMap<Cursor, Lead>,
    /// The verified traces with several parts, which other parts may name again.
    seen: BTreeSet<TraceId>,
    found: BTreeMap<Cursor, FoundTrace>,
    /// If set, results are counted here with this weight instead, so the page is never full.
    surveyed: Option<(Survey, f64)>,
    ruled_out: BTreeMap<TraceId, u32>,
    details: DetailBudget,
    /// The first result whose details did not fit.
    cut: Option<Cursor>,
    /// The number of archives and of parts that the next step takes. They grow, so a page that is soon full costs few
    /// requests, and a long search runs many at once.
    widths: (usize, usize),
    verified: usize,
    inspected: Inspected,
    /// The times in which something is left out, by the reason.
    failures: BTreeMap<String, (UnixNanos, UnixNanos)>,
    /// Archives were in the range.
    is_in_range: bool,
}

/// Searches the archives for the traces that belong on a page. `first` is the first bucket that may have some.
pub(crate) async fn search(
    reader: &ArchiveReader,
    (request, first): (SearchRequest, Bucket),
    hot: HotPage,
) -> ColdPage {
    let mut search = Search::new(reader, (PlannedSearch::new(request), first), hot);
    let stopped = search.run().await.err();
    search.answer(first, stopped)
}

/// The position before all traces with this rank.
fn before(rank: u64) -> Cursor {
    Cursor {
        rank,
        ..Cursor::FIRST
    }
}

fn cursor_before(place: Cursor) -> Cursor {
    let earlier = u128::from_be_bytes(place.trace_id.0).saturating_sub(1);
    Cursor {
        trace_id: TraceId(earlier.to_be_bytes()),
        ..place
    }
}

impl<'a> Search<'a> {
    fn new(
        reader: &'a ArchiveReader,
        (request, first): (PlannedSearch, Bucket),
        hot: HotPage,
    ) -> Self {
        let predicate = request.plan.span().cloned();
        let hasher = ValueHasher::new(&request.tenant);
        let wanted = Wanted {
            condition: predicate.as_ref().map(Condition::new),
            lookup: Lookup::of(&predicate.unwrap_or_default(), &hasher),
            moved_before: reader.buckets.end,
            request,
        };
        let hours = reader.shared().cold.catalogue.hours();
        let oldest = hours.range(first.max(reader.buckets.start)..).next();
        let mut search = Self {
            reader,
            wanted: Arc::new(wanted),
            hot,
            unlisted: oldest.map_or(reader.buckets.end, |(bucket, _)| *bucket)..reader.buckets.end,
            latest_moved: None,
            unopened: BTreeMap::new(),
            unscanned: BTreeMap::new(),
            candidates: BTreeMap::new(),
            seen: BTreeSet::new(),
            found: BTreeMap::new(),
            surveyed: None,
            ruled_out: BTreeMap::new(),
            details: DetailBudget::new(reader.shared(), MAX_ANSWER_DETAIL_BYTES),
            cut: None,
            widths: (FIRST_OPENED_ARCHIVES, 1),
            verified: 0,
            inspected: Inspected::default(),
            failures: BTreeMap::new(),
            is_in_range: false,
        };
        search.name_ids();
        search
    }

    /// Makes the ids of a query its only candidates. Their starts are not known before their summaries are read.
    fn name_ids(&mut self) {
        let ids = self.wanted.request.plan.ids.as_ref();
        if let Some((ids, latest)) = ids.zip(self.latest_unlisted()) {
            let named = ids.iter().map(|id| {
                (
                    self.wanted.request.order.place(*id, latest, u64::MAX),
                    Lead::Named,
                )
            });
            self.candidates = named.collect();
            self.unlisted.end = self.unlisted.start;
        }
    }

    async fn run(&mut self) -> Result<(), ColdFailure> {
        let pool = &self.reader.shared().pool;
        let (mut credit, mut paid, mut stopped) = (None, Paid::new(pool), None);
        while let Some(next) = self.next().filter(|next| self.is_on_page(*next)) {
            credit = credit.or_else(|| pool.try_take(QUERY_CREDIT_BYTES));
            let items = self.unopened.len() + self.unscanned.len() + self.candidates.len();
            if credit.is_none() || !paid.covers((items + self.seen.len()) * PLANNED_ITEM_BYTES) {
                return Err(ColdFailure::Memory);
            }
            if self.candidates.contains_key(&next) {
                self.verify().await?;
            } else if let Some(failure) = stopped {
                return Err(failure);
            } else {
                // After a stop, the candidates that are ready may still be verified from the cache.
                stopped = self.read_on(next).await.err();
            }
        }
        Ok(())
    }

    /// Takes the next step for whatever may have traces from this position on.
    async fn read_on(&mut self, next: Cursor) -> Result<(), ColdFailure> {
        let [unlisted, unopened, _] = self.unread();
        if unlisted == Some(next) {
            self.list().await;
            Ok(())
        } else if unopened == Some(next) {
            self.open().await
        } else {
            self.scan().await
        }
    }

    /// The first positions that the unlisted hours, the unopened archives and the unscanned parts can have.
    fn unread(&self) -> [Option<Cursor>; 3] {
        let order = self.wanted.request.order;
        [
            self.latest_unlisted().map(|latest| order.before(latest)),
            self.unopened
                .keys()
                .next_back()
                .map(|at| order.before(at.0)),
            self.unscanned.keys().next_back().map(|at| before(at.0)),
        ]
    }

    /// The position before which all candidates are known; `None` if all are.
    fn frontier(&self) -> Option<Cursor> {
        self.unread().into_iter().flatten().min()
    }

    /// The position before which all results are known; `None` if all are.
    fn next(&self) -> Option<Cursor> {
        let candidate = self.candidates.keys().next().copied();
        candidate.into_iter().chain(self.frontier()).min()
    }

    /// The last position that can be on the page; `None` while the page has room.
    fn page_end(&self) -> Option<Cursor> {
        let request = &self.wanted.request;
        let mut keys = Vec::from_iter(self.hot.keys.iter().chain(self.found.keys()).copied());
        keys.sort_unstable();
        keys.dedup();
        let reached = match self.hot.reached {
            Reached::End => None,
            Reached::Until(cursor) => Some(cursor.or(request.cursor).unwrap_or(Cursor::FIRST)),
        };
        let last = keys.get(request.limit.saturating_sub(1)).copied();
        [last, reached, self.cut].into_iter().flatten().min()
    }

    fn is_on_page(&self, position: Cursor) -> bool {
        self.page_end().is_none_or(|end| position <= end)
    }

    /// Notes that traces with these starts may be left out.
    fn fail(&mut self, (from, to): (UnixNanos, UnixNanos), reason: &dyn std::fmt::Display) {
        let known = self.failures.entry(reason.to_string());
        let times = known.or_insert((from, to));
        *times = (times.0.min(from), times.1.max(to));
    }

    /// The range of the request.
    fn range(&self) -> (UnixNanos, UnixNanos) {
        let filter = &self.wanted.request.filter;
        (filter.from, filter.to)
    }

    fn reached(&self) -> Reached {
        let request = &self.wanted.request;
        let Some(next) = self.next().into_iter().chain(self.cut).min() else {
            return Reached::End;
        };
        let cursor = cursor_before(next);
        let has_advanced = cursor.rank < request.order.before(request.filter.to).rank
            && cursor.is_after(request.cursor);
        Reached::Until(has_advanced.then_some(cursor).or(request.cursor))
    }

    fn answer(mut self, first: Bucket, stopped: Option<ColdFailure>) -> ColdPage {
        let (reader, (from, to), reached) = (self.reader, self.range(), self.reached());
        let bucket_nanos = reader.shared().storage.bucket_nanos;
        let by_start = self.wanted.request.order == SearchOrder::Newest;
        let needed = self
            .page_end()
            .filter(|_| by_start)
            .map(|end| UnixNanos(end.rank));
        let needed = needed.map_or(first, |start| first_bucket(start, bucket_nanos).max(first));
        if let Some(reason) = self.inspected.too_large_reason() {
            self.fail((from, to), &reason);
        }
        let mut missing = reader.unknown_archives(needed, (from, to));
        for (reason, times) in &self.failures {
            // A trace that lasts into the range may start before it.
            let times = (times.0.max(from), times.1.min(to));
            let times = if times.0 < times.1 { times } else { (from, to) };
            reader.add_missing(&mut missing, times, reason);
        }
        // Results of older traces may have used up the details, and another round would end at the same place.
        let is_stuck = self.cut.is_some() && reached == Reached::Until(self.wanted.request.cursor);
        let stopped = stopped.map(|failure| failure.to_string());
        let stopped = stopped.or(is_stuck.then(|| TOO_MANY_DETAILS.to_owned()));
        if let (Some(failure), Reached::Until(last)) = (&stopped, reached) {
            let (node, request) = (reader.shared().node, &self.wanted.request);
            missing.push(unread_part(node, request, last, failure.clone()));
        }
        let receipt = Receipt {
            cold: (self.is_in_range || !missing.is_empty()).then(Default::default),
            missing,
            inspected_spans: self.inspected.spans,
            inspected_bytes: self.inspected.bytes,
            ..Receipt::empty(from, to)
        };
        let answer = SearchAnswer {
            traces: self.found.into_values().collect(),
            next: None,
            receipt,
        };
        ColdPage {
            part: SearchPart {
                answer,
                reached,
                damage: None,
            },
            ruled_out: self.ruled_out,
        }
    }
}
