//! Counts the spans of one part of an archive.

use std::collections::BTreeMap;

use spandrel_model::evaluate::SpanRows;
use spandrel_model::ids::{Lsn, ShardId, TraceId, UnixNanos};
use spandrel_model::otlp::RawContext;
use spandrel_model::shard_set::ShardSet;
use spandrel_storage::block::Counting;
use spandrel_storage::page::{EncodedPage, FragmentMark, PageReader, PageRows, PlacedFragment};

use super::list::{ArchiveList, Place};
use super::scattered::{Scattered, SpanHashes, absorb, order};
use crate::cold::page::{contexts_of, fragments_of, visit_fragments};
use crate::cold::reads::ColdFailure;
use crate::limits::SERIES_ROW_BYTES;
use crate::paid::Paid;
use crate::series::gaps::Gaps;
use crate::series::page::{Marked, candidates, count_spans, rows_of};
use crate::series::pages::PageScan;
use crate::series::partial::{Fault, PartialResult};
use crate::series::scan::{Scan, Starts, hull, overlap};
use crate::series::whole::{WeighedTrace, count_group, locate};

/// The probability with which the trace of each fragment was kept, by its summary.
pub(super) type Probabilities = BTreeMap<(ShardId, TraceId, Lsn), u64>;

/// A part that is being counted.
pub(super) struct OpenPart<'a> {
    pub(super) pages: &'a PageScan,
    pub(super) list: &'a ArchiveList,
    pub(super) place: &'a Place,
    pub(super) page: &'a EncodedPage,
}

fn trace_of(fragment: &PlacedFragment) -> (ShardId, TraceId) {
    (fragment.head.shard, fragment.head.trace_id)
}

impl OpenPart<'_> {
    fn scan(&self) -> &Scan {
        &self.pages.scan
    }

    /// Counts the spans that need no other part, and returns the traces of the rest. `None` if the page has no marks, so
    /// that its `summaries` are needed.
    pub(super) fn count(
        &self,
        summaries: Option<&Probabilities>,
        partial: &mut PartialResult,
    ) -> Result<Option<Vec<Scattered>>, Fault> {
        let mut reader = PageReader::open(&self.page.bytes).map_err(ColdFailure::from)?;
        let marks = reader.marks().map_err(ColdFailure::from)?;
        if marks.is_none() && summaries.is_none() && self.scan().request.query.extrapolate {
            return Ok(None);
        }
        let fragments = self.own_fragments(&marks.unwrap_or_default(), summaries);
        let bytes = reader.raw_bytes() + reader.span_count() as usize * SERIES_ROW_BYTES;
        let _memory = Paid::for_scan(&self.scan().shared, bytes)?;
        let spans = fragments.iter().map(|(one, _)| u64::from(one.rows));
        partial.inspected_spans += spans.sum::<u64>();
        partial.inspected_bytes += self.page.bytes.len() as u64;
        let (mut contexts, mut scattered) = (contexts_of(self.page), Vec::new());
        let mut rows = PageRows::new(&mut reader, &mut contexts);
        let mut counting = |wanted: &[Marked], rows: &mut dyn SpanRows, gaps: &mut Gaps| {
            self.counting(wanted, rows, (&mut scattered, gaps))
        };
        count_spans(self.scan(), &fragments, &mut rows, partial, &mut counting)?;
        let candidates = candidates(self.pages, &fragments, &mut rows)?;
        self.count_traces(candidates, &mut scattered, partial)?;
        absorb(&mut scattered, self.place, self.page)?;
        Ok(Some(scattered))
    }

    /// The fragments in the cells of this node that must be read in this archive.
    fn own_fragments(
        &self,
        marks: &[FragmentMark],
        summaries: Option<&Probabilities>,
    ) -> Vec<Marked> {
        let (mut own, archive) = (Vec::new(), self.list.archives.get(self.place.rank));
        for (at, fragment) in self.page.fragments.iter().enumerate() {
            let shard = fragment.head.shard;
            if archive.is_some_and(|archive| {
                archive.shards.contains(shard)
                    && self.scan().cells.contains(archive.id.bucket, shard)
            }) {
                let mut mark = marks.get(at).copied().unwrap_or_default();
                let summary = summaries.and_then(|all| all.get(&fragment.head.key()));
                mark.probability = summary.copied().unwrap_or(mark.probability);
                own.push((*fragment, Some(mark)));
            }
        }
        own
    }

    /// Whether the page has another fragment of the same trace.
    fn has_sibling(&self, fragment: &PlacedFragment) -> bool {
        fragments_of(self.page, trace_of(fragment)).len() > 1
    }

    /// The shards and starts of the newer archives' parts that may repeat spans of this one. Equal spans start at the
    /// same time, so there are few except at the end of an hour.
    fn rivals(&self) -> Result<Vec<(&ShardSet, Starts)>, ColdFailure> {
        let (mut rivals, own) = (Vec::new(), self.place.starts());
        let newer = self.list.archives.iter().take(self.place.rank);
        for archive in newer.filter(|archive| overlap(&archive.starts, own)) {
            let head = self.list.head(&archive.id)?;
            let starts = head.parts.iter().map(|part| part.span_starts.clone());
            let starts = starts.filter(|starts| overlap(starts, own));
            rivals.extend(starts.reduce(hull).map(|starts| (&archive.shards, starts)));
        }
        Ok(rivals)
    }

    /// Takes the fragments that may repeat spans of an earlier place out of the count on columns.
    fn counting(
        &self,
        fragments: &[Marked],
        rows: &mut dyn SpanRows,
        (scattered, gaps): (&mut Vec<Scattered>, &mut Gaps),
    ) -> Result<Counting, Fault> {
        let (rivals, all_starts, mut counting) =
            (self.rivals()?, rows.starts()?, Counting::default());
        for (fragment, mark) in fragments {
            let mark = mark.unwrap_or_default();
            counting.probabilities.push(mark.probability);
            let starts = all_starts.get(rows_of(fragment)).unwrap_or_default().iter();
            let starts = starts.map(|start| UnixNanos(*start)..=UnixNanos(*start));
            let starts = starts.reduce(hull).unwrap_or(self.place.starts().clone());
            let is_rival = |(shards, of_rival): &(&ShardSet, Starts)| {
                shards.contains(fragment.head.shard) && overlap(of_rival, &starts)
            };
            let has_rival = rivals.iter().any(is_rival);
            if let Some(suspect) = self.suspect((fragment, mark), (starts, has_rival), gaps)? {
                scattered.push(suspect);
                let first = fragment.first_row;
                counting.repeated.extend(first..first + fragment.rows);
            }
        }
        Ok(counting)
    }

    /// The fragment with its earlier places; `None` if it has none.
    fn suspect(
        &self,
        (fragment, mark): (&PlacedFragment, FragmentMark),
        (starts, has_rival): (Starts, bool),
        gaps: &mut Gaps,
    ) -> Result<Option<Scattered>, Fault> {
        let (scan, trace, own) = (self.scan(), trace_of(fragment), self.place);
        let mut places = Vec::new();
        // A mark says nothing about other archives: they may come from other nodes, or from a block that was begun again.
        if has_rival || !mark.is_original {
            places = self.list.places(scan, trace, &starts, gaps)?;
            places.retain(|place| {
                let is_beside = place.rank == own.rank && place.part != own.part;
                place.rank < own.rank || (is_beside && !mark.is_original)
            });
        }
        let snapshot = &self.pages.snapshot;
        let stored = snapshot.locate(trace, &starts).map_err(Fault::unreadable)?;
        if places.is_empty()
            && stored.is_empty()
            && !self.pages.live.listed.contains(&trace.1)
            && (mark.is_original || !self.has_sibling(fragment))
        {
            return Ok(None);
        }
        if !stored
            .iter()
            .all(|one| scan.cells.contains(one.bucket, one.shard))
        {
            gaps.divided(starts.clone(), trace.0);
        }
        let hashes = snapshot.span_hashes(&stored).map_err(Fault::unreadable)?;
        let elsewhere: SpanHashes = hashes.into_iter().flatten().collect();
        places.push(own.clone());
        let counted = (order(own, fragment, mark.is_original), elsewhere);
        let trace = WeighedTrace::new(trace, mark.probability);
        Ok(Some(Scattered::fragment(trace, places, starts, counted)))
    }

    /// Counts the traces that are one fragment, for the aggregations that need whole traces.
    fn count_traces(
        &self,
        candidates: Vec<(Marked, bool)>,
        scattered: &mut Vec<Scattered>,
        partial: &mut PartialResult,
    ) -> Result<(), Fault> {
        if candidates.is_empty() {
            return Ok(());
        }
        let (scan, surroundings) = (self.scan(), self.scan().surroundings());
        let keys = Vec::from_iter(candidates.iter().map(|((one, _), _)| trace_of(one)));
        let (located, mut single) = (locate(scan, &keys, &surroundings)?, Vec::new());
        let archived = self
            .list
            .places_of_all(scan, &keys, &surroundings, &mut partial.gaps)?;
        let located = candidates.into_iter().zip(located).zip(archived);
        for ((((fragment, mark), may_match_alone), stored), mut places) in located {
            let key = trace_of(&fragment);
            let trace = WeighedTrace::new(key, mark.unwrap_or_default().probability);
            places.retain(|place| place.key() != self.place.key());
            if places.is_empty() && stored.is_empty() && !self.has_sibling(&fragment) {
                single.extend(may_match_alone.then_some((fragment, trace)));
            } else if self.pages.claim(key.1)? {
                if !stored
                    .iter()
                    .all(|one| scan.cells.contains(one.bucket, one.shard))
                {
                    partial.gaps.divided(scan.starts.clone(), key.0);
                }
                places.push(self.place.clone());
                let starts = places
                    .iter()
                    .map(|place| place.starts().clone())
                    .reduce(hull);
                let starts = starts.filter(|_| stored.is_empty());
                let starts = starts.unwrap_or(scan.starts.clone());
                scattered.push(Scattered::whole(trace, places, starts));
            }
        }
        self.count_single(single, partial)
    }

    fn count_single(
        &self,
        single: Vec<(PlacedFragment, WeighedTrace)>,
        partial: &mut PartialResult,
    ) -> Result<(), Fault> {
        let (fragments, traces): (Vec<_>, Vec<_>) = single.into_iter().unzip();
        let (scan, fragments) = (self.scan(), Vec::from_iter(&fragments));
        count_group(scan, traces, partial, |group| {
            let mut push = |at, context: &RawContext<'_>, span: &[u8]| {
                group.push_distinct(at, context, span);
            };
            let projection = scan.selections.projection.as_ref();
            Ok(visit_fragments(
                self.page, &fragments, projection, &mut push,
            )?)
        })
    }
}
