//! The candidates of a survey in archives: all, or a sample that fits its plan, its time and its bound.
//!
//! A sample takes some parts of each column, and some traces of each part.

#![allow(clippy::cast_precision_loss)] // numbers of archives, parts and traces

use std::cmp::Reverse;
use std::collections::BTreeSet;
use std::sync::Arc;

use spandrel_model::ids::TraceId;
use spandrel_model::series::Steps;
use spandrel_model::survey::SurveyRequest;
use spandrel_storage::index::covers;
use tokio::time::Instant;

use super::Candidate;
use super::archived::ArchivedCandidates;
use super::parts::{PartFilter, Unscanned};
use super::planned::PlannedSearch;
use super::sampled_part::PartReader;
use crate::coverage::{Fault, Gap};
use crate::limits::{
    BOUND_ROUND_SHARE, COLD_REQUESTS_AT_ONCE, EXAMINED_PER_PART, PLANNED_ITEM_BYTES,
    SAMPLED_PART_TRACES, SCAN_TIME_PERCENT, SURVEYED_PARTS, VERIFIED_TOGETHER,
};
use crate::paid::Paid;
use crate::store::Store;
use crate::store::allowance::{Allowance, BoundUse, TimeUse, fitting};
use crate::store::archives::parts::{Loaded, Piece, Place, PlaceKey};
use crate::store::sample::{Pending, columns_of, spans_of, thin};

/// A candidate, with the number of traces that it stands for. That is 0 if others stand for it.
pub(super) type Weighted = (Candidate, f64);

/// A part, with about the share of the bound that it takes.
pub(super) type PendingPart = Pending<(Unscanned, f64)>;

/// A running survey of archives.
pub(crate) struct SampledCandidates {
    store: Arc<Store>,
    search: ArchivedCandidates,
    columns: Steps,
    /// The parts that the unopened archives get; `None` if it must read all.
    parts_left: Option<usize>,
    /// The rest of the open archives; the last one comes next. Few are open at a time, because their heads are large.
    parts: Vec<PendingPart>,
    /// Their share of the time and of the bound.
    uses: (TimeUse, BoundUse),
    read_parts: usize,
    read_spans: u64,
    ready: Vec<Weighted>,
    seen: BTreeSet<TraceId>,
    /// The parts that were read before it became a sample.
    unsampled: Arc<BTreeSet<PlaceKey>>,
    /// It takes only some traces of each further part, and may have left out parts.
    pub(crate) is_sample: bool,
    paid: Paid,
}

impl SampledCandidates {
    /// `None` if a census lists all traces of the store.
    pub(crate) async fn new(
        store: &Arc<Store>,
        request: &Arc<PlannedSearch>,
        asked: &SurveyRequest,
    ) -> Result<Option<Self>, Fault> {
        if store.is_local() {
            return Ok(None);
        }
        let mut search = ArchivedCandidates::start(store, request).await?;
        let named = search.list_all().await?.into_keys();
        let parts = |examined: u64| {
            usize::try_from(examined / EXAMINED_PER_PART)
                .unwrap_or(usize::MAX)
                .min(SURVEYED_PARTS)
        };
        Ok(Some(Self {
            store: Arc::clone(store),
            search,
            columns: columns_of(asked),
            parts_left: asked.examined.map(parts),
            parts: Vec::new(),
            uses: uses_of(store, 1.0, 0),
            read_parts: 0,
            read_spans: 0,
            ready: named
                .map(|key| (Candidate::archived(store, key), 1.0))
                .collect(),
            seen: BTreeSet::new(),
            unsampled: Arc::default(),
            is_sample: false,
            paid: Paid::new(&store.shared),
        }))
    }

    /// Further candidates, each once; `None` after the last one.
    pub(crate) async fn next(&mut self) -> Result<Option<Vec<Weighted>>, Fault> {
        while self.ready.is_empty() {
            match (self.parts.len(), self.search.archives_left()) {
                (0, 0) => return Ok(None),
                (0, _) => self.open().await?,
                _ => self.read_round().await?,
            }
            let items =
                self.search.archives_left() + self.parts.len() + self.ready.len() + self.seen.len();
            if !self.paid.covers(items * PLANNED_ITEM_BYTES) {
                return Err(Gap::Memory.into());
            }
        }
        let mut group = self
            .ready
            .split_off(self.ready.len().saturating_sub(VERIFIED_TOGETHER));
        group.retain(|(one, _)| self.seen.insert(one.key.trace_id));
        self.is_sample |= group.extract_if(.., |(_, weight)| *weight == 0.0).count() > 0;
        Ok(Some(group))
    }

    /// Opens the next archives, and plans their sample.
    async fn open(&mut self) -> Result<(), Fault> {
        self.store.check_time()?;
        let archives = self.search.archives_left();
        let parts = self.search.take_parts().await?;
        let opened = archives - self.search.archives_left();
        self.parts = Vec::from_iter(parts.into_iter().map(|part| {
            let (share, facts) = (
                share_of(&self.store, &self.search.filter, &part.place),
                part.place.facts(),
            );
            Pending {
                starts: facts.span_starts.clone(),
                spans: facts.spans,
                factor: 1.0,
                page: (part, share),
            }
        }));
        self.uses = uses_of(
            &self.store,
            opened as f64 / archives as f64,
            self.read_spans,
        );
        if let Some(left) = self.parts_left {
            let planned = spans_of(&self.parts)
                * ((left * opened / archives) as f64 / self.parts.len().max(1) as f64);
            self.thin(Allowance {
                planned,
                most: 2.0 * planned,
            });
            self.parts_left = Some(left - self.parts.len().min(left * opened / archives));
        }
        Ok(())
    }

    fn thin(&mut self, allowed: Allowance) {
        self.is_sample |= thin(&mut self.parts, self.columns, allowed) > 0;
    }

    /// Thins the parts if they would not fit, and takes the next ones. The first rounds are small, to learn the pace.
    fn next_round(&mut self) -> Vec<PendingPart> {
        let (time, bound) = &mut self.uses;
        let (spans, estimate) = (
            spans_of(&self.parts),
            self.parts.iter().map(|one| one.page.1).sum(),
        );
        let mut in_time = self
            .parts_left
            .and(time.allowance(self.read_spans, || spans));
        // Taking fewer traces of each part saves most of the time, and leaves the columns even.
        if !self.is_sample && self.seen.len() > 2 * SAMPLED_PART_TRACES * self.read_parts {
            self.is_sample = in_time.take().is_some();
        }
        let allowed = [in_time, bound.allowance(&self.store, spans, estimate)];
        if let Some(allowed) = self.parts_left.and(Allowance::least(allowed)) {
            self.thin(allowed);
        }
        let next = self
            .parts
            .iter()
            .rev()
            .take((self.read_parts + 1).min(COLD_REQUESTS_AT_ONCE));
        let count = fitting(next.map(|one| one.page.1), BOUND_ROUND_SHARE / 2.0);
        let mut round = self.parts.split_off(self.parts.len().saturating_sub(count));
        for Pending {
            page: (part, share),
            spans,
            ..
        } in &mut round
        {
            part.is_sampled = self.is_sample;
            if !self.is_sample {
                Arc::make_mut(&mut self.unsampled).insert(part.place.key());
            }
            self.uses.1.expected += *share;
            self.read_spans += u64::from(*spans);
        }
        round
    }

    /// Finds the candidates of some parts: by their summaries, and by the pages of those where these cannot tell.
    async fn read_round(&mut self) -> Result<(), Fault> {
        self.store.check_time()?;
        let (round, mut loaded) = (self.next_round(), Loaded::default());
        let all = self.read_parts + round.len() + self.parts.len() + self.search.archives_left();
        let room = (BOUND_ROUND_SHARE / round.len() as f64).max(1.0 / all as f64) / 2.0;
        let room = self.parts_left.map_or(f64::INFINITY, |_| room);
        let mut parts = Vec::from_iter((self.read_parts..).zip(round));
        self.read_parts += parts.len();
        for piece in [Piece::Summaries, Piece::Page] {
            let places = parts.iter().map(|(_, one)| one.page.0.place.clone());
            loaded.load(&self.store, piece, places.collect()).await;
            loaded.check()?;
            for (number, mut part) in std::mem::take(&mut parts) {
                let (filter, loaded) = (Arc::clone(&self.search.filter), loaded.clone());
                let unsampled = Arc::clone(&self.unsampled);
                let scan = move |store: &Store| {
                    let reader = PartReader {
                        store,
                        filter: &filter,
                        loaded: &loaded,
                        unsampled: &unsampled,
                        number,
                        room,
                    };
                    Ok((reader.candidates(&mut part, piece), part))
                };
                let (found, part) = self.store.step(scan).await?;
                // In a sample it stands for other times too.
                let starts = if self.is_sample {
                    self.store.starts.clone()
                } else {
                    part.page.0.place.facts().starts()
                };
                match self.store.tolerate(found, &starts)? {
                    Some(Some(found)) => self.ready.extend(found),
                    Some(None) => parts.push((number, part)),
                    None => {}
                }
            }
        }
        // Neighbours in time share pages.
        self.ready.sort_by_key(|(one, _)| Reverse(one.key));
        Ok(())
    }
}

/// About the share of the bound that a part takes.
pub(super) fn share_of(store: &Store, filter: &PartFilter, place: &Place) -> f64 {
    let plan = &filter.request.plan;
    let pages = u64::from(!plan.is_whole || !covers(plan, &|_| false));
    let summaries = place
        .head
        .summaries_request(place.part..=place.part, 0)
        .map_or(0, |it| it.bytes());
    store.share_of_part(
        place,
        1 + pages,
        summaries + pages * place.facts().page_bytes(),
    )
}

/// A share of the time and the bound that are left.
fn uses_of(store: &Store, share: f64, read_spans: u64) -> (TimeUse, BoundUse) {
    let now = Instant::now();
    let left = store
        .after_percent(SCAN_TIME_PERCENT)
        .saturating_duration_since(now);
    (
        TimeUse::new(now, now + left.mul_f64(share), read_spans),
        BoundUse::new(store, share),
    )
}
