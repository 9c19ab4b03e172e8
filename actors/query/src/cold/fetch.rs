//! Fetches a trace from the archives: one lookup in the catalogue, then the page and the summaries of each part.

use std::collections::{BTreeMap, VecDeque};
use std::ops::Range;
use std::sync::Arc;

use async_trait::async_trait;
use bytes::Bytes;
use foldhash::fast::FixedState;
use futures_util::future::join;
use hashbrown::HashSet;
use spandrel_model::error::PortError;
use spandrel_model::ids::{Bucket, ShardId, TenantId, TraceId, UnixNanos};
use spandrel_model::ports::{TraceExtent, TraceReader};
use spandrel_model::search::MissingPart;
use spandrel_model::summary::{SummaryDecision, TraceSummary};
use spandrel_runtime::Stage;
use spandrel_storage::archive::{CatalogueHour, LocatedTrace};
use tokio::time::Instant;
use xxhash_rust::xxh3::xxh3_64;

use super::page::{fragments_of, visit_fragments};
use super::parts::{PartPiece, Place, fullest};
use super::reads::{ArchiveReader, ColdFailure};
use super::{ColdAccess, has_moved};
use crate::first_keep::FirstKeep;
use crate::limits::COLD_REQUESTS_AT_ONCE;
use crate::paid::Paid;
use crate::pieces::PieceWriter;

const ALL_TIMES: (UnixNanos, UnixNanos) = (UnixNanos(0), UnixNanos(u64::MAX));
/// The memory for the hash of a span in a set that may be half empty.
const HASH_BYTES: usize = 20;

/// A lookup in the catalogue. It is valid as long as the catalogue has the same hours.
pub(crate) struct Location {
    buckets: Range<Bucket>,
    hours: Arc<BTreeMap<Bucket, CatalogueHour>>,
    located: Result<LocatedTrace, ColdFailure>,
}

/// The answer of the archives about a trace.
#[derive(Default)]
pub(crate) struct ColdLookup {
    pub(crate) found: Option<ArchivedTrace>,
    pub(crate) missing: Vec<MissingPart>,
    /// The catalogue lists the trace. So it was kept, even if it cannot be read.
    pub(crate) is_listed: bool,
}

/// The spans of a trace in the archives, each once and without the sampling mark.
pub(crate) struct ArchivedTrace {
    /// `None` if no summary can be read, as is the extent.
    pub(crate) decision: Option<SummaryDecision>,
    pub(crate) extent: Option<TraceExtent>,
    pub(crate) span_count: u32,
    pieces: VecDeque<Bytes>,
    _paid: Paid,
}

#[async_trait]
impl TraceReader for ArchivedTrace {
    async fn next(&mut self) -> Result<Option<Bytes>, PortError> {
        Ok(self.pieces.pop_front())
    }
}

impl ColdAccess {
    /// Looks a trace up in the hours that have moved so far, beside the work on blocks. `None` if there are none.
    pub(crate) async fn locate_early(
        &self,
        trace: (&TenantId, ShardId, TraceId),
    ) -> Option<Location> {
        let first = self.shared.hidden_before(trace.0);
        let settings = self.settings();
        if !has_moved(&settings, first) {
            return None;
        }
        Some(self.locate(trace, first..settings.moved_before()).await)
    }

    async fn locate(
        &self,
        (tenant, shard, trace_id): (&TenantId, ShardId, TraceId),
        buckets: Range<Bucket>,
    ) -> Location {
        let (shared, tenant) = (Arc::clone(&self.shared), tenant.clone());
        let locate = move || {
            let catalogue = &shared.cold.catalogue;
            let hours = catalogue.hours();
            let located = catalogue.locate((&tenant, shard, trace_id), buckets.clone());
            Location {
                buckets,
                hours,
                located: located.map_err(ColdFailure::from),
            }
        };
        self.shared.block(Stage::Query, locate).await
    }

    /// The traces that the catalogue lists in moved hours, and whether it knows all archives. Call it after the work on
    /// blocks. It sends no request to the store.
    pub(crate) async fn listed(
        self: &Arc<Self>,
        (tenant, shard): (&TenantId, ShardId),
        traces: &[TraceId],
        deadline: Instant,
    ) -> (Vec<TraceId>, bool) {
        let Some(reader) = self.open(tenant, deadline).await else {
            return (Vec::new(), true);
        };
        let is_current = !reader.is_behind && !reader.is_behind_store && reader.lagging.is_empty();
        let traces = Vec::from_iter(traces.iter().map(|trace| (shard, *trace)));
        let locate = move || {
            let catalogue = &reader.shared().cold.catalogue;
            let found = catalogue
                .locate_all(&reader.tenant, &traces, reader.buckets.clone())
                .ok()?;
            let listed = traces
                .iter()
                .zip(found)
                .filter(|(_, parts)| !parts.is_empty());
            Some((listed.map(|(trace, _)| trace.1).collect(), is_current))
        };
        self.shared
            .block(Stage::Query, locate)
            .await
            .unwrap_or_default()
    }

    /// Reads a trace, after the work on blocks. `early` is used if nothing has moved or changed since. It waits for the
    /// catalogue until `caught_up`, and for the parts that the catalogue names until `deadline`.
    pub(crate) async fn fetch(
        self: &Arc<Self>,
        trace: (&TenantId, ShardId, TraceId),
        early: Option<Location>,
        (caught_up, deadline): (Instant, Instant),
    ) -> ColdLookup {
        let Some(mut reader) = self.open(trace.0, caught_up).await else {
            return ColdLookup::default();
        };
        reader.deadline = deadline;
        let is_valid = |early: &Location| {
            early.buckets == reader.buckets
                && Arc::ptr_eq(&early.hours, &self.shared.cold.catalogue.hours())
                && (early.located.as_ref()).is_ok_and(|located| located.unknown.is_empty())
        };
        let location = match early.filter(is_valid) {
            Some(early) => early,
            None => self.locate(trace, reader.buckets.clone()).await,
        };
        let mut missing = reader.unknown_archives(Bucket(0), ALL_TIMES);
        let located = location.located.unwrap_or_else(|failure| {
            reader.add_missing(&mut missing, ALL_TIMES, &failure);
            LocatedTrace::default()
        });
        if !located.unknown.is_empty() {
            reader.add_missing(&mut missing, ALL_TIMES, &ColdFailure::Lagging);
        }
        let places = Place::all_of(&located);
        let mut lookup = ColdLookup {
            found: None,
            missing,
            is_listed: !places.is_empty(),
        };
        if lookup.is_listed {
            let collected = collect(&reader, (trace.1, trace.2), &places).await;
            for (times, failure) in &collected.failures {
                reader.add_missing(&mut lookup.missing, *times, failure);
            }
            lookup.is_listed = !collected.failures.is_empty() || !collected.seen.is_empty();
            lookup.found = collected.finish();
        }
        lookup
    }
}

/// A trace that is being read.
struct Collected {
    trace: (ShardId, TraceId),
    summaries: Vec<TraceSummary>,
    seen: HashSet<u64, FixedState>,
    pieces: PieceWriter,
    bytes: usize,
    paid: Paid,
    failures: Vec<((UnixNanos, UnixNanos), ColdFailure)>,
}

async fn collect(reader: &ArchiveReader, trace: (ShardId, TraceId), places: &[Place]) -> Collected {
    let mut collected = Collected {
        trace,
        summaries: Vec::new(),
        seen: HashSet::default(),
        pieces: PieceWriter::default(),
        bytes: 0,
        paid: Paid::new(&reader.shared().pool),
        failures: Vec::new(),
    };
    for places in places.chunks(COLD_REQUESTS_AT_ONCE / 2) {
        let reads = (
            reader.pages(places.to_vec()),
            reader.summaries(places.to_vec()),
        );
        let (pages, summaries) = join(reads.0, reads.1).await;
        let add = move || {
            for (page, summaries) in pages.values().zip(summaries.values()) {
                let added = [collected.add_page(page), collected.add_summaries(summaries)];
                let failure = added.into_iter().find_map(Result::err);
                let failure = failure.map(|failure| (page.place.times(), failure));
                collected.failures.extend(failure);
            }
            collected
        };
        collected = reader.shared().block(Stage::Query, add).await;
    }
    collected
}

impl Collected {
    fn add_summaries(&mut self, piece: &PartPiece) -> Result<(), ColdFailure> {
        let summaries = piece.summaries()?.into_iter();
        let trace_id = self.trace.1;
        self.summaries
            .extend(summaries.filter(|summary| summary.trace_id == trace_id));
        Ok(())
    }

    fn add_page(&mut self, piece: &PartPiece) -> Result<(), ColdFailure> {
        let page = piece.page()?;
        let fragments = Vec::from_iter(fragments_of(&page, self.trace));
        let (mut fits, mut last) = (true, None);
        visit_fragments(&page, &fragments, None, &mut |_, context, span| {
            // A piece repeats resource and scope only where they change.
            let place = Some(context.resource.as_ptr());
            let is_new = std::mem::replace(&mut last, place) != place;
            let of_context = usize::from(is_new) * (context.resource.len() + context.scope.len());
            let bytes = span.len() + of_context + HASH_BYTES;
            fits = fits && self.paid.covers(self.bytes + bytes);
            if fits && self.seen.insert(xxh3_64(span)) {
                self.bytes += bytes;
                self.pieces.push(context, span);
            }
        })?;
        fits.then_some(()).ok_or(ColdFailure::Memory)
    }

    fn finish(mut self) -> Option<ArchivedTrace> {
        let read = u32::try_from(self.seen.len()).unwrap_or(u32::MAX);
        let fullest = fullest(&self.summaries);
        let decisions = fullest
            .into_iter()
            .chain(&self.summaries)
            .map(|summary| &summary.decision);
        let first = FirstKeep::among(decisions.clone().map(|one| (&*one.policy, one.decided_at)));
        let decision = decisions
            .min_by_key(|one| first.outranks(&one.policy, one.decided_at))
            .cloned();
        let extents = self.summaries.iter().map(|summary| TraceExtent {
            start: summary.earliest,
            end: summary.end,
        });
        (read > 0).then(|| ArchivedTrace {
            decision,
            extent: extents.reduce(TraceExtent::joined),
            span_count: fullest.map_or(read, |summary| summary.span_count.max(read)),
            pieces: std::iter::from_fn(|| self.pieces.rest()).collect(),
            _paid: self.paid,
        })
    }
}
