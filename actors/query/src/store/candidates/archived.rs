//! Candidates from archives, which have no search index. Hours are listed, their archives are opened by the value runs, and
//! the remaining parts are scanned, each from the first place that it can have and only when the search gets there.
//!
//! A search for the slowest cannot be continued in that order, because each part has traces of all durations. So unless it
//! ends soon, it turns to the order of time. It then verifies candidates as it passes their starts, skips the parts that
//! cannot beat its results, and names the older times as missing before its time or its bound ends.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::sync::Arc;

use spandrel_model::ids::{Bucket, TraceId, UnixNanos};
use spandrel_model::limits::MAX_TIME_AHEAD_NANOS;
use spandrel_model::search::{Cursor, SearchOrder};
use tokio::time::Instant;

use super::parts::{PartFilter, PartOrder, Unscanned};
use super::planned::PlannedSearch;
use super::{Batch, Candidate};
use crate::coverage::{Fault, Gap};
use crate::limits::{
    BOUND_ROUND_SHARE, BY_DURATION_PERCENT, COLD_REQUESTS_AT_ONCE, FIRST_OPENED_ARCHIVES,
    LISTED_BUCKETS, MAX_OPENED_ARCHIVES, MAX_SCANNED_PARTS, PLANNED_ITEM_BYTES, SCAN_TIME_PERCENT,
    SURVEY_CREDIT_BYTES,
};
use crate::paid::Paid;
use crate::plan::first_bucket;
use crate::store::Store;
use crate::store::allowance::fitting;
use crate::store::archives::ListedArchive;
use crate::store::archives::parts::{Loaded, Piece};

/// Tells whether a place can still be on the page.
type IsWanted<'a> = &'a (dyn Fn(&Cursor) -> bool + Sync);

/// Invariant: each matching trace was nominated, is `ready`, comes no earlier than something that is unlisted, unopened or
/// unscanned, or is noted as left out.
pub(crate) struct ArchivedCandidates {
    store: Arc<Store>,
    pub(super) filter: Arc<PartFilter>,
    /// The buckets whose archives are not listed yet. The newest come first.
    unlisted: Range<Bucket>,
    /// The latest start in each listed hour. A search for the slowest lists all hours before it opens an archive.
    latest_starts: BTreeMap<Bucket, UnixNanos>,
    /// Archives by their latest start that matters.
    unopened: BTreeMap<(UnixNanos, u128), ListedArchive>,
    /// Parts by the highest rank that their traces can have.
    unscanned: BTreeMap<PartOrder, Unscanned>,
    /// Candidates, each with the latest start that it can have.
    ready: BTreeMap<Cursor, UnixNanos>,
    seen: BTreeSet<TraceId>,
    /// The number of archives and of parts that the next step takes. They grow, so a page that is soon full costs few
    /// requests, and a long search runs many at once.
    widths: (usize, usize),
    /// Why nothing more is read. The cache may still have the parts of the candidates that are ready.
    stopped: Option<Gap>,
    /// A search for the slowest has turned to the order of time.
    is_by_time: bool,
    /// The share of the bound that the largest part so far takes. A candidate may need another such part.
    part_share: f64,
    paid: Paid,
}

impl ArchivedCandidates {
    pub(crate) async fn start(
        store: &Arc<Store>,
        request: &Arc<PlannedSearch>,
    ) -> Result<Self, Fault> {
        let mut search = Self {
            store: Arc::clone(store),
            filter: Arc::new(PartFilter::new(store, request)),
            unlisted: store.archives()?.needed(),
            latest_starts: BTreeMap::new(),
            unopened: BTreeMap::new(),
            unscanned: BTreeMap::new(),
            ready: BTreeMap::new(),
            seen: BTreeSet::new(),
            widths: (FIRST_OPENED_ARCHIVES, 1),
            stopped: None,
            is_by_time: false,
            part_share: 0.0,
            paid: Paid::new(&store.shared),
        };
        if let Some(ids) = &request.plan.ids {
            let ids = Vec::from_iter(ids.iter().copied());
            let stored = store.step(|store| store.stored_among(ids)).await?;
            search.ready.extend(stored.into_iter().map(|trace_id| {
                (
                    Cursor {
                        trace_id,
                        ..Cursor::FIRST
                    },
                    request.plan.to,
                )
            }));
            search.unlisted.end = search.unlisted.start;
        } else {
            // No summary describes these, so none may nominate them.
            let divided = store
                .step(|store| Ok(store.continued_in_archives(UnixNanos(0))?))
                .await;
            let (plan, divided) = (
                &request.plan,
                store.tolerate(divided, &store.starts)?.unwrap_or_default(),
            );
            let possible = divided
                .iter()
                .filter(|trace| plan.overlaps || trace.start >= plan.from);
            search.ready.extend(possible.map(|trace| {
                let start = trace.start.min(plan.to.minus(1));
                (request.order.place(trace.trace_id, start, u64::MAX), start)
            }));
        }
        Ok(search)
    }

    pub(crate) async fn next(&mut self, room: usize, end: Option<Cursor>) -> Result<Batch, Fault> {
        let is_wanted = |place: &Cursor| end.is_none_or(|end| *place <= end);
        self.is_by_time = self.filter.request.order == SearchOrder::Slowest
            && self.unlisted.is_empty()
            && self.has_used(BY_DURATION_PERCENT).is_some();
        if let Some(gap) = self.has_used(SCAN_TIME_PERCENT).filter(|_| self.is_by_time) {
            self.leave_older_times(gap, &is_wanted);
        }
        if let Some(next) = self.first_place().filter(is_wanted)
            && self.due(1, &is_wanted).is_empty()
        {
            self.stopped.clone().map_or(Ok(()), Err)?;
            let items =
                self.unopened.len() + self.unscanned.len() + self.ready.len() + self.seen.len();
            self.paid
                .covers(SURVEY_CREDIT_BYTES + items * PLANNED_ITEM_BYTES)
                .then_some(())
                .ok_or(Gap::Memory)?;
            match self.unread() {
                [unlisted, ..] if unlisted == Some(next) => self.list().await?,
                _ if self.is_by_time
                    && self.latest_unscanned(&is_wanted) >= self.latest_unopened() =>
                {
                    self.scan(&is_wanted).await?
                }
                [_, unopened, _] if unopened == Some(next) => self.open(&is_wanted).await?,
                _ => self.scan(&is_wanted).await?,
            }
        }
        let mut candidates = Vec::new();
        for key in self.due(room, &is_wanted) {
            self.ready.remove(&key);
            candidates.extend(
                self.seen
                    .insert(key.trace_id)
                    .then(|| Candidate::archived(&self.store, key)),
            );
        }
        Ok(Batch {
            candidates,
            bound: self.first_place().map(Cursor::previous),
        })
    }

    /// The first candidates that wait for nothing unread.
    fn due(&self, room: usize, is_wanted: IsWanted<'_>) -> Vec<Cursor> {
        let wanted = self.ready.iter().take_while(|(place, _)| is_wanted(place));
        if self.is_by_time {
            // The cache has their pages then. A part with late spans would otherwise lead to pages of all times.
            let unread = self.latest_unread(is_wanted);
            let passed = wanted.filter(|(_, start)| Some(**start) > unread);
            return passed.map(|(place, _)| *place).take(room).collect();
        }
        let unread = self.unread().into_iter().flatten().min();
        let passed = wanted
            .map(|(place, _)| *place)
            .take_while(|place| unread.is_none_or(|unread| *place <= unread));
        passed
            .take(self.step_width(std::iter::repeat(self.part_share), room))
            .collect()
    }

    /// The gap that is near, if so much of the time or of the bound is used.
    fn has_used(&self, percent: u32) -> Option<Gap> {
        match () {
            () if Instant::now() >= self.store.after_percent(percent) => Some(Gap::ArchiveTime),
            () if self.store.bound_left() * 100.0 < f64::from(100 - percent) => {
                Some(Gap::ArchiveBound)
            }
            () => None,
        }
    }

    /// The unscanned parts that may have wanted places, the highest rank first.
    fn wanted_parts(&self, is_wanted: IsWanted<'_>) -> impl Iterator<Item = PartOrder> {
        let keys = self.unscanned.keys().rev().copied();
        keys.take_while(move |at| {
            is_wanted(&Cursor {
                rank: at.0,
                ..Cursor::FIRST
            })
        })
    }

    fn latest_unscanned(&self, is_wanted: IsWanted<'_>) -> Option<UnixNanos> {
        self.wanted_parts(is_wanted).map(|at| at.1).max()
    }

    fn latest_unopened(&self) -> Option<UnixNanos> {
        self.unopened.keys().next_back().map(|at| at.0)
    }

    fn latest_unread(&self, is_wanted: IsWanted<'_>) -> Option<UnixNanos> {
        self.latest_unopened().max(self.latest_unscanned(is_wanted))
    }

    /// Gives up all that is left to read, provided that a search for it has a shorter range than this one.
    fn leave_older_times(&mut self, gap: Gap, is_wanted: IsWanted<'_>) {
        let (from, last) = self.store.starts.clone().into_inner();
        let latest = self.latest_unread(is_wanted);
        if let Some(latest) = latest.filter(|latest| (from..last).contains(latest)) {
            self.store.note_in(gap, &(from..=latest), None);
            self.unopened.clear();
            self.unscanned.retain(|at, _| at.1 > latest);
            self.ready.retain(|_, start| *start > latest);
        }
    }

    /// How many of some reads a step takes. A search for the slowest must notice in time that its bound is near.
    fn step_width(&self, shares: impl Iterator<Item = f64>, width: usize) -> usize {
        match self.filter.request.order {
            SearchOrder::Newest => width,
            SearchOrder::Slowest => fitting(shares.take(width), BOUND_ROUND_SHARE),
        }
    }

    /// Lists all archives, for a reader that scans their parts itself. Returns the candidates that no part nominates.
    pub(super) async fn list_all(&mut self) -> Result<BTreeMap<Cursor, UnixNanos>, Fault> {
        while !self.unlisted.is_empty() {
            self.list().await?;
        }
        self.widths.0 = MAX_OPENED_ARCHIVES;
        Ok(std::mem::take(&mut self.ready))
    }

    /// The number of listed archives that are not opened yet.
    pub(super) fn archives_left(&self) -> usize {
        self.unopened.len()
    }

    /// Opens the newest of them, and returns their parts, the oldest first.
    pub(super) async fn take_parts(&mut self) -> Result<Vec<Unscanned>, Fault> {
        self.stopped.clone().map_or(Ok(()), Err)?;
        self.open(&|_| true).await?;
        Ok(std::mem::take(&mut self.unscanned).into_values().collect())
    }

    /// The first places that the unlisted hours, the unopened archives and the unscanned parts can have.
    fn unread(&self) -> [Option<Cursor>; 3] {
        let order = self.filter.request.order;
        let latest = self
            .unlisted
            .end
            .start(self.store.port.bucket_nanos())
            .plus(MAX_TIME_AHEAD_NANOS);
        [
            (!self.unlisted.is_empty()).then(|| order.before(latest)),
            self.latest_unopened().map(|latest| order.before(latest)),
            self.unscanned.keys().next_back().map(|at| Cursor {
                rank: at.0,
                ..Cursor::FIRST
            }),
        ]
    }

    /// The place before which all candidates were nominated; `None` if all were.
    fn first_place(&self) -> Option<Cursor> {
        self.unread()
            .into_iter()
            .flatten()
            .chain(self.ready.keys().next().copied())
            .min()
    }

    /// Lists the archives of the newest unlisted hours. The first time it adds those of the hours that have not moved, for
    /// the traces that began in one that has.
    async fn list(&mut self) -> Result<(), Fault> {
        let moved_before = self.store.archives()?.buckets.end;
        let first =
            Bucket(self.unlisted.end.0.saturating_sub(LISTED_BUCKETS)).max(self.unlisted.start);
        let end = std::mem::replace(&mut self.unlisted.end, first);
        let buckets = first..if end == moved_before {
            Bucket(u32::MAX)
        } else {
            end
        };
        let listed = self
            .store
            .step(|store| Ok(store.archives()?.list(buckets, |_| true)?))
            .await;
        let listed = self
            .store
            .tolerate(listed, &self.store.starts)?
            .unwrap_or_default();
        let entries = || listed.iter().map(|one| &one.entry);
        let latest_moved = entries()
            .filter(|one| one.id.bucket < moved_before)
            .map(|one| *one.starts.end())
            .max();
        // An early archive may know a trace only by a later start, but that lies before the trace's end.
        let horizon = entries()
            .filter(|one| *one.starts.start() < self.filter.until)
            .map(|one| one.latest_end)
            .max();
        for archive in listed {
            let (first, latest) = archive.entry.starts.clone().into_inner();
            let of_hour = self.latest_starts.entry(archive.entry.id.bucket);
            let of_hour = of_hour.or_default();
            *of_hour = latest.max(*of_hour);
            let latest = latest.min(latest_moved.unwrap_or_default());
            if first <= latest
                && Some(first) <= horizon
                && self.filter.reaches(latest, archive.entry.latest_end)
            {
                self.store.archives()?.used.lock().is_in_range = true;
                self.unopened
                    .insert((latest, archive.entry.id.hash), archive);
            }
        }
        Ok(())
    }

    /// Traces that start before this time may have spans in an earlier hour than this one. That is the start of the hour,
    /// unless a sender's clock was fast.
    fn late_before(&self, hour: Bucket) -> UnixNanos {
        let nanos = self.store.port.bucket_nanos();
        let start = hour.start(nanos);
        let earlier = self.latest_starts.range(first_bucket(start, nanos)..hour);
        earlier.fold(start, |time, (_, latest)| time.max(latest.plus(1)))
    }

    /// Opens the newest archives.
    async fn open(&mut self, is_wanted: IsWanted<'_>) -> Result<(), Fault> {
        let (filter, mut taken) = (Arc::clone(&self.filter), (Vec::new(), Vec::new()));
        let fitting = self.store.opened_together(self.unopened.values().rev());
        let width = self.step_width(
            std::iter::repeat(self.store.share_of(1, 0)),
            self.widths.0.min(fitting),
        );
        while taken.0.len() < width && self.unread()[1].as_ref().is_some_and(is_wanted) {
            taken.extend(self.unopened.pop_last());
        }
        self.widths.0 = (self.widths.0 * 4).min(MAX_OPENED_ARCHIVES);
        let opened = self
            .store
            .open_all(&taken.1, &filter.lookup, &|part| filter.admits(part))
            .await?;
        for ((key, archive), opened) in taken.0.into_iter().zip(taken.1).zip(opened) {
            match opened {
                Ok(opened) => {
                    let late_before = self.late_before(archive.entry.id.bucket);
                    let parts = filter.parts_of(opened, (&archive.shards, key.0), late_before);
                    self.unscanned
                        .extend(parts.into_iter().map(|one| (one.order(), one)));
                }
                Err(gap) if gap.ends_query() => {
                    self.unopened.insert(key, archive);
                    self.stopped = Some(gap);
                }
                Err(gap) => self.store.note_in(gap, &archive.entry.starts, None),
            }
        }
        Ok(())
    }

    /// Takes the parts for one step.
    fn next_parts(&mut self, is_wanted: IsWanted<'_>) -> Vec<Unscanned> {
        let considered = if self.is_by_time {
            usize::MAX
        } else {
            self.widths.1
        };
        let mut keys = Vec::from_iter(self.wanted_parts(is_wanted).take(considered));
        if self.is_by_time {
            keys.sort_unstable_by_key(|at| Reverse((at.1, at.2)));
        }
        let places = keys.iter().map(|at| &self.unscanned[at].place);
        let shares = places.map(|place| {
            self.store
                .share_of_part(place, 2, place.facts().page_bytes())
        });
        let shares = Vec::from_iter(shares.take(self.widths.1));
        self.part_share = shares.iter().copied().fold(self.part_share, f64::max);
        keys.truncate(self.step_width(shares.into_iter(), self.widths.1));
        keys.iter()
            .filter_map(|at| self.unscanned.remove(at))
            .collect()
    }

    /// Scans the first parts: their summaries, and the pages of those where these cannot tell.
    async fn scan(&mut self, is_wanted: IsWanted<'_>) -> Result<(), Fault> {
        let (mut parts, mut most) = (self.next_parts(is_wanted), MAX_SCANNED_PARTS);
        for piece in [Piece::Summaries, Piece::Page] {
            let (mut loaded, filter) = (Loaded::default(), Arc::clone(&self.filter));
            loaded
                .load(
                    &self.store,
                    piece,
                    parts.iter().map(|part| part.place.clone()).collect(),
                )
                .await;
            let scanned = self.store.step(move |store| {
                let scanned = parts
                    .into_iter()
                    .map(|mut part| (filter.scan(store, &mut part, piece, &loaded), part));
                Ok(Vec::from_iter(scanned))
            });
            parts = Vec::new();
            for (places, part) in scanned.await? {
                match places {
                    Ok(Some(places)) => self.ready.extend(places),
                    // The cache must still have the pages when their candidates are verified.
                    Ok(None) if parts.len() < COLD_REQUESTS_AT_ONCE => parts.push(part),
                    Err(gap) if !gap.ends_query() => {
                        self.store.note_in(gap, &part.place.facts().starts(), None)
                    }
                    later => {
                        self.stopped = later.err().or(self.stopped.take());
                        self.unscanned.insert(part.order(), part);
                    }
                }
            }
            if parts.is_empty() {
                break;
            }
            most = COLD_REQUESTS_AT_ONCE;
        }
        self.widths.1 = (self.widths.1 * 2).min(most);
        Ok(())
    }
}
