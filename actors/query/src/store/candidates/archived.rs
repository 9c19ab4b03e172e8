//! Candidates from archives, which have no search index. Hours are listed, their archives are opened by the value runs, and
//! the remaining parts are scanned, each from the first place that it can have and only when the search gets there.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::sync::Arc;

use spandrel_model::ids::{Bucket, Lsn, TraceId, UnixNanos};
use spandrel_model::limits::MAX_TIME_AHEAD_NANOS;
use spandrel_model::search::Cursor;

use super::parts::{PartFilter, Unscanned};
use super::planned::PlannedSearch;
use super::{Batch, Candidate, Origin};
use crate::coverage::{Fault, Gap};
use crate::limits::{
    COLD_REQUESTS_AT_ONCE, FIRST_OPENED_ARCHIVES, LISTED_BUCKETS, MAX_OPENED_ARCHIVES,
    MAX_SCANNED_PARTS, PLANNED_ITEM_BYTES, SURVEY_CREDIT_BYTES, SURVEYED_PARTS, VERIFIED_TOGETHER,
};
use crate::paid::Paid;
use crate::store::Store;
use crate::store::archives::ListedArchive;
use crate::store::archives::parts::{Loaded, Piece, PlaceKey};
use crate::store::scan::one_in;

/// Invariant: each matching trace was nominated, is `ready`, comes no earlier than something that is unlisted, unopened or
/// unscanned, or is noted as left out.
pub(crate) struct ArchivedCandidates {
    store: Arc<Store>,
    filter: Arc<PartFilter>,
    /// The buckets whose archives are not listed yet. The newest come first.
    unlisted: Range<Bucket>,
    /// Archives by their latest start that matters.
    unopened: BTreeMap<(UnixNanos, u128), ListedArchive>,
    /// Parts by the highest rank that their traces can have.
    unscanned: BTreeMap<(u64, PlaceKey), Unscanned>,
    ready: BTreeSet<Cursor>,
    seen: BTreeSet<TraceId>,
    /// The number of archives and of parts that the next step takes. They grow, so a page that is soon full costs few
    /// requests, and a long search runs many at once.
    widths: (usize, usize),
    /// Why nothing more is read. The cache may still have the parts of the candidates that are ready.
    stopped: Option<Gap>,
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
            unopened: BTreeMap::new(),
            unscanned: BTreeMap::new(),
            ready: BTreeSet::new(),
            seen: BTreeSet::new(),
            widths: (FIRST_OPENED_ARCHIVES, 1),
            stopped: None,
            paid: Paid::new(&store.shared.pool),
        };
        if let Some(ids) = &request.plan.ids {
            let ids = Vec::from_iter(ids.iter().copied());
            let stored = store.step(|store| store.stored_among(ids)).await?;
            search
                .ready
                .extend(stored.into_iter().map(|trace_id| Cursor {
                    trace_id,
                    ..Cursor::FIRST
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
                request
                    .order
                    .place(trace.trace_id, trace.start.min(plan.to.minus(1)), u64::MAX)
            }));
        }
        Ok(search)
    }

    pub(crate) async fn next(&mut self, room: usize, end: Option<Cursor>) -> Result<Batch, Fault> {
        let is_wanted = |place: &Cursor| end.is_none_or(|end| *place <= end);
        if let Some(next) = self
            .first_place()
            .filter(|next| is_wanted(next) && !self.ready.contains(next))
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
                [_, unopened, _] if unopened == Some(next) => self.open(&is_wanted).await?,
                _ => self.scan(&is_wanted).await?,
            }
        }
        let mut candidates = Vec::new();
        while candidates.len() < room
            && let Some(key) = self.first_place().filter(is_wanted)
            && self.ready.remove(&key)
        {
            let origin = Origin::Stored {
                shard: self.store.shard(key.trace_id),
                fragment: Lsn(0),
            };
            candidates.extend(self.seen.insert(key.trace_id).then_some(Candidate {
                key,
                origin,
                exact: false,
            }));
        }
        Ok(Batch {
            candidates,
            bound: self.first_place().map(Cursor::previous),
        })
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
            self.unopened
                .keys()
                .next_back()
                .map(|at| order.before(at.0)),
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
            .chain(self.ready.first().copied())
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
        // An archive of 0.2 may know a trace only by a later start, but that lies before the trace's end.
        let horizon = entries()
            .filter(|one| *one.starts.start() < self.filter.until)
            .map(|one| one.latest_end)
            .max();
        for archive in listed {
            let (first, latest) = archive.entry.starts.clone().into_inner();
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

    /// Opens the newest archives.
    async fn open(&mut self, is_wanted: &(dyn Fn(&Cursor) -> bool + Sync)) -> Result<(), Fault> {
        let (filter, mut taken) = (Arc::clone(&self.filter), (Vec::new(), Vec::new()));
        let fitting = self.store.opened_together(self.unopened.values().rev());
        let width = self.widths.0.min(fitting);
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
                Ok(opened) => self.unscanned.extend(
                    filter
                        .parts_of(&self.store, opened, (&archive.shards, key.0))
                        .into_iter()
                        .map(|one| (one.order(), one)),
                ),
                Err(gap) if gap.ends_query() => {
                    self.unopened.insert(key, archive);
                    self.stopped = Some(gap);
                }
                Err(gap) => self.store.note_in(gap, &archive.entry.starts, None),
            }
        }
        Ok(())
    }

    /// Scans the first parts: their summaries, and the pages of those where these cannot tell.
    async fn scan(&mut self, is_wanted: &(dyn Fn(&Cursor) -> bool + Sync)) -> Result<(), Fault> {
        let (mut parts, mut most) = (Vec::new(), MAX_SCANNED_PARTS);
        while parts.len() < self.widths.1 && self.unread()[2].as_ref().is_some_and(is_wanted) {
            parts.extend(self.unscanned.pop_last().map(|(_, part)| part));
        }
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

/// The candidates of an even sample of the data that has no index, for counts.
pub(crate) struct SampledCandidates {
    search: ArchivedCandidates,
    /// The archives after those that are being read. Few are open at a time, because their heads are large.
    later: BTreeMap<(UnixNanos, u128), ListedArchive>,
    parts_left: usize,
    weight: f64,
}

impl SampledCandidates {
    /// `None` if a census lists all traces of the store.
    pub(crate) async fn new(
        store: &Arc<Store>,
        request: &Arc<PlannedSearch>,
    ) -> Result<Option<Self>, Fault> {
        if store.is_local() {
            return Ok(None);
        }
        let mut search = ArchivedCandidates::start(store, request).await?;
        while !search.unlisted.is_empty() {
            search.list().await?;
        }
        search.widths.0 = MAX_OPENED_ARCHIVES;
        Ok(Some(Self {
            later: std::mem::take(&mut search.unopened),
            search,
            parts_left: SURVEYED_PARTS,
            weight: 1.0,
        }))
    }

    /// Further candidates, and the number of traces that each stands for.
    pub(crate) async fn next(&mut self) -> Result<Option<(Vec<Candidate>, f64)>, Fault> {
        let (search, archives) = (&mut self.search, self.later.len());
        if search.first_place().is_none() {
            if archives == 0 {
                return Ok(None);
            }
            search.stopped.clone().map_or(Ok(()), Err)?;
            search.unopened = std::mem::take(&mut self.later);
            search.open(&|_| true).await?;
            self.later = std::mem::take(&mut search.unopened);
            let spans = |parts: &BTreeMap<_, Unscanned>| {
                parts
                    .values()
                    .map(|one| f64::from(one.place.facts().spans))
                    .sum::<f64>()
                    .max(1.0)
            };
            let most = (self.parts_left * (archives - self.later.len()) / archives).max(1);
            let (all, stride) = (
                spans(&search.unscanned),
                search.unscanned.len().div_ceil(most).max(1),
            );
            let parts = Vec::from_iter(std::mem::take(&mut search.unscanned));
            search
                .unscanned
                .extend(one_in(stride, archives, parts, |(_, one)| {
                    &one.place.facts().span_starts
                }));
            self.weight = all / spans(&search.unscanned);
            self.parts_left = self.parts_left.saturating_sub(search.unscanned.len());
        }
        Ok(Some((
            search.next(VERIFIED_TOGETHER, None).await?.candidates,
            self.weight,
        )))
    }
}
