//! Brings the parts of archives to a counter, the newest first.

use std::collections::BTreeMap;
use std::sync::Arc;

use spandrel_model::error::PortError;
use spandrel_storage::archive::{ArchiveId, PartColumns};

use super::counter::Counter;
use super::pace::Pace;
use super::{Scan, SpanSink};
use crate::coverage::{Fault, Gap};
use crate::limits::{
    ARCHIVED_SPAN_NANOS, BOUND_ROUND_SHARE, MAX_LISTED_PARTS, REQUESTS_FOR_COLUMNS,
};
use crate::paid::Paid;
use crate::store::allowance::{Allowance, BoundUse, fitting};
use crate::store::archives::ListedArchive;
use crate::store::archives::parts::{Loaded, Piece, Place, rounds};
use crate::store::sample::{Pending, spans_of};
use crate::store::task::Task;

/// A part without the head of its archive, since the heads of a long range do not fit in memory together.
struct ListedPart {
    /// The archives with the same number can be open together.
    batch: usize,
    archive: Arc<ArchiveId>,
    part: usize,
    share_of_bound: f64,
}

type Parts = Vec<Pending<ListedPart>>;

impl<Sink: SpanSink> Task<Counter<Sink>> {
    /// Counts all parts, or a sample that fits the time and the bound.
    pub(crate) async fn count_archives(&self, scan: &Scan) -> Result<(), PortError> {
        let (store, mut effort) = (&self.store, scan.selection.effort);
        let mut listed = Vec::from_iter(scan.archives.values().cloned());
        listed.retain(|one| {
            scan.needs(&one.entry.starts)
                && one
                    .shards
                    .iter()
                    .any(|shard| store.counts(one.entry.id.bucket, shard))
        });
        effort.span += ARCHIVED_SPAN_NANOS;
        let (mut parts, mut memory) = (Parts::new(), Paid::for_scan(&store.shared, 0)?);
        for (batch, archives) in store.batches(&listed).into_iter().enumerate() {
            scan.list_parts(batch, archives, &mut parts).await?;
            memory.resize(parts.capacity() * size_of::<Pending<ListedPart>>())?;
            if scan.allowed_nanos().is_none() {
                self.count_parts(scan, &mut parts, Pace::new(scan, effort, store.deadline))
                    .await?;
            } else if parts.len() > MAX_LISTED_PARTS {
                let half = spans_of(&parts) / 2.0;
                scan.thin(&mut parts, Allowance::about(half));
            }
        }
        self.count_parts(scan, &mut parts, Pace::new(scan, effort, store.deadline))
            .await
    }

    /// Counts the parts from the first to the last, and removes them.
    async fn count_parts(
        &self,
        scan: &Scan,
        parts: &mut Parts,
        mut pace: Pace<'_>,
    ) -> Result<(), PortError> {
        let (store, mut bound) = (&self.store, BoundUse::new(&self.store, 1.0));
        let within_bound = |bound: &BoundUse, parts: &[Pending<ListedPart>]| {
            scan.allowed_nanos()
                .and_then(|_| bound.allowance(store, spans_of(parts), shares_of(parts)))
        };
        let mut affordable = within_bound(&bound, parts);
        while !parts.is_empty() {
            if let Some(allowed) = affordable.take() {
                scan.thin(parts, allowed);
            }
            let (mut done, mut places) = (0, self.open_batch(parts).await?);
            if scan.allowed_nanos().is_some() {
                // The columns of a page can be nearly all of it.
                let most = |(place, part): (&Place, &Pending<ListedPart>)| {
                    store
                        .share_of_part(place, 1, place.facts().page_bytes())
                        .max(part.page.share_of_bound)
                };
                places.truncate(fitting(
                    places.iter().zip(&*parts).map(most),
                    BOUND_ROUND_SHARE,
                ));
            }
            // The first pages show how much time, and how much of the bound, the others need.
            if bound.expected == 0.0
                && let (Some(_), mut left @ 1..) = (scan.allowed_nanos(), pace.spans_until_plan())
            {
                places.retain(|place| {
                    let is_needed = left > 0;
                    left = left.saturating_sub(place.facts().spans.into());
                    is_needed
                });
            }
            for round in rounds(&places) {
                let (now, rest) = parts[done..].split_at(round.len());
                self.count_round(scan, &round, now).await?;
                done += round.len();
                bound.expected += shares_of(now);
                let in_time = pace.affordable(|| spans_of(rest), 1);
                affordable = Allowance::least([in_time, within_bound(&bound, rest)]);
                if affordable.is_some() {
                    break;
                }
            }
            parts.drain(..done);
        }
        Ok(())
    }

    /// The places of the first parts, as far as they are of one batch. Notes and removes those whose heads cannot be read.
    async fn open_batch(&self, parts: &mut Parts) -> Result<Vec<Place>, PortError> {
        let batch = parts.first().map(|one| one.page.batch);
        let count = parts.partition_point(|one| Some(one.page.batch) == batch);
        let mut ids = Vec::from_iter(
            parts[..count]
                .iter()
                .map(|one| Arc::clone(&one.page.archive)),
        );
        ids.dedup();
        let heads = self.store.step(move |store| {
            let archives = store.archives()?;
            Ok(BTreeMap::from_iter(
                ids.iter().map(|id| (id.hash, archives.head(id))),
            ))
        });
        let heads = match heads.await {
            Err(Fault::Fatal(error)) => return Err(error),
            heads => heads.unwrap_or_default(),
        };
        let mut places = Vec::new();
        let unreadable = parts.extract_if(..count, |Pending { page, starts, .. }| {
            let head = heads
                .get(&page.archive.hash)
                .cloned()
                .unwrap_or(Err(Gap::ArchiveTime));
            let opened = head.map(|head| {
                places.push(Place {
                    head,
                    part: page.part,
                })
            });
            opened
                .map_err(|gap| self.store.note_in(gap, starts, None))
                .is_err()
        });
        unreadable.for_each(drop);
        Ok(places)
    }

    async fn count_round(
        &self,
        scan: &Scan,
        round: &[Place],
        parts: &[Pending<ListedPart>],
    ) -> Result<(), PortError> {
        let (store, mut loaded) = (&self.store, Loaded::default());
        let whole = match &scan.selection.columns {
            Some(columns) => loaded.load_columns(store, columns, round).await,
            None => round.to_vec(),
        };
        loaded.load(store, Piece::ManyPages, whole).await;
        for (place, part) in round.iter().zip(parts) {
            self.state().factor = part.factor;
            store.tolerate(self.count_part(place, &mut loaded).await, &part.starts)?;
        }
        self.count_waiting(&loaded).await
    }

    async fn count_part(&self, place: &Place, loaded: &mut Loaded) -> Result<(), Fault> {
        loop {
            loaded.check_page(place)?;
            let (part, pieces) = (place.clone(), loaded.clone());
            if self
                .step(move |counter, _| counter.count_part(&part, &pieces))
                .await?
            {
                return Ok(());
            }
            loaded
                .load(&self.store, Piece::Summaries, vec![place.clone()])
                .await;
        }
    }
}

fn shares_of(parts: &[Pending<ListedPart>]) -> f64 {
    parts.iter().map(|one| one.page.share_of_bound).sum()
}

impl Scan {
    /// Adds the parts of some archives that may have spans which count.
    async fn list_parts(
        &self,
        batch: usize,
        archives: &[ListedArchive],
        parts: &mut Parts,
    ) -> Result<(), PortError> {
        let lookup = self.store.lookup(&self.selection.any);
        for opened in self.store.open_readable(archives, &lookup).await? {
            let archive = Arc::new(opened.0.entry.id.clone());
            let needed = Place::all_in(opened)
                .rev()
                .filter(|place| self.needs(&place.facts().span_starts));
            parts.extend(needed.map(|place| Pending {
                starts: place.facts().span_starts.clone(),
                spans: place.facts().spans,
                factor: 1.0,
                page: ListedPart {
                    batch,
                    archive: Arc::clone(&archive),
                    part: place.part,
                    share_of_bound: self.share_of_bound(&place),
                },
            }));
        }
        Ok(())
    }

    /// About the share of this node's bound that reading a part takes, if it shares no request with a neighbour.
    fn share_of_bound(&self, place: &Place) -> f64 {
        let projection = self.selection.columns.as_ref();
        let (requests, bytes) =
            match projection.and_then(|it| PartColumns::new(&place.head, place.part, it)) {
                Some(columns) => (REQUESTS_FOR_COLUMNS, columns.likely_bytes()),
                None => (1, place.facts().page_bytes()),
            };
        self.store.share_of_part(place, requests, bytes)
    }
}
