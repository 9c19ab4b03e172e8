//! Reads a part of an archive, and takes the selected spans from it.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use bytes::Bytes;
use spandrel_model::ids::{TraceId, UnixNanos};
use spandrel_model::otlp::{RawSpan, TracesDataWriter, with_sampling_threshold};
use spandrel_model::policy::Upstream;
use spandrel_model::summary::TraceSummary;
use spandrel_model::verdict::CERTAIN;
use spandrel_runtime::Store;
use spandrel_storage::archive::{ArchiveError, Request, names};
use spandrel_storage::page::PlacedFragment;
use xxhash_rust::xxh3::xxh3_128;

use super::plan::{Corrections, PlannedPart};
use super::recent::Recent;
use super::{ScanError, ScannedSpans};

/// The bytes of a part.
pub(super) struct ReadPart {
    planned: PlannedPart,
    page: Bytes,
    summaries: Vec<TraceSummary>,
}

/// The facts of a trace that its spans do not tell.
#[derive(Clone, Copy)]
struct Kept {
    start: UnixNanos,
    probability: u64,
}

impl PlannedPart {
    fn unreadable(&self, error: ArchiveError) -> ScanError {
        ScanError::Unreadable(names::head(&self.source.head.entry.id), error)
    }

    async fn piece(
        &self,
        store: &Store,
        request: Result<Request, ArchiveError>,
    ) -> Result<Bytes, ScanError> {
        let request = request.map_err(|error| self.unreadable(error))?;
        Ok(store.read(&request).await?.pop().unwrap_or_default())
    }

    pub(super) async fn summaries(&self, store: &Store) -> Result<Vec<TraceSummary>, ScanError> {
        let head = &self.source.head;
        let piece = self
            .piece(store, head.summaries_request(self.number..=self.number, 0))
            .await?;
        head.decode_summaries(&piece)
            .map_err(|error| self.unreadable(error))
    }
}

fn damaged_page() -> ArchiveError {
    ArchiveError::Damaged("page of an archive")
}

impl ReadPart {
    pub(super) async fn read(store: Store, planned: PlannedPart) -> Result<Self, ScanError> {
        let (head, only) = (&planned.source.head, planned.number..=planned.number);
        let (page, summaries) = futures_util::future::try_join(
            planned.piece(&store, head.page_request(only, 0)),
            planned.summaries(&store),
        )
        .await?;
        Ok(Self {
            planned,
            page,
            summaries,
        })
    }

    /// The spans of the traces that start in the range, without those that earlier parts had.
    ///
    /// Parts come by their earliest start, and a span's copy has the same start. So `spans` and `traces` may forget the
    /// parts that end before this one begins.
    pub(super) fn new_spans(
        &self,
        range: (&Range<UnixNanos>, &Corrections),
        spans: &mut Recent,
        traces: &mut Recent,
    ) -> Result<Vec<ScannedSpans>, ScanError> {
        let (first, last) = self.planned.facts().starts().into_inner();
        spans.forget_before(first);
        traces.forget_before(first);
        let selected = self.selected(range, &mut |span| spans.insert(xxh3_128(span), last));
        let selected = selected.map_err(|error| self.planned.unreadable(error))?;
        let piece = |(trace_id, mut piece): (TraceId, ScannedSpans)| {
            let until = self.planned.facts().latest_end;
            piece.is_new_trace = traces.insert(u128::from_be_bytes(trace_id.0), until);
            piece
        };
        Ok(selected.into_iter().map(piece).collect())
    }

    /// The new spans of each fragment that has some, with the id of its trace.
    fn selected(
        &self,
        (range, corrections): (&Range<UnixNanos>, &Corrections),
        is_new: &mut dyn FnMut(&[u8]) -> bool,
    ) -> Result<Vec<(TraceId, ScannedSpans)>, ArchiveError> {
        let source = &self.planned.source;
        let page = source.head.decode_page(&self.page)?;
        let mut kept = kept_traces(self.summaries.clone());
        // A fragment without a summary is misfiled, and may be another tenant's.
        let summarised = BTreeSet::from_iter(
            self.summaries
                .iter()
                .map(|summary| (summary.shard, summary.trace_id, summary.fragment)),
        );
        for (id, trace) in &mut kept {
            trace.start = corrections
                .starts
                .get(id)
                .map_or(trace.start, |start| trace.start.min(*start));
            trace.probability = trace.probability.max(
                corrections
                    .probabilities
                    .get(id)
                    .copied()
                    .unwrap_or_default(),
            );
        }
        let (fragments, kept): (Vec<&PlacedFragment>, Vec<Kept>) = (page.fragments.iter())
            .filter(|fragment| source.shards.contains(fragment.head.shard))
            .filter(|fragment| summarised.contains(&fragment.head.key()))
            .filter_map(|fragment| Some((fragment, *kept.get(&fragment.head.trace_id)?)))
            .filter(|(_, kept)| range.contains(&kept.start))
            .unzip();

        let mut writers = Vec::from_iter(kept.iter().map(|_| (TracesDataWriter::new(), false)));
        page.visit(&fragments, None, &mut |at, context, span| {
            if is_new(span) {
                let ((writer, may_overcount), probability) =
                    (&mut writers[at], kept[at].probability);
                writer.push(context, &with_sampling_threshold(span, probability));
                *may_overcount |= probability < CERTAIN
                    && Upstream::read(RawSpan::read(span).trace_state, fragments[at].head.trace_id)
                        .is_some_and(|earlier| !earlier.is_sampled_with(probability));
            }
        })
        .map_err(|_| damaged_page())?;
        let pieces = fragments.iter().zip(kept).zip(writers);
        let pieces = pieces.filter(|(_, (writer, _))| !writer.is_empty());
        Ok(pieces
            .map(|((one, kept), (writer, may_overcount))| {
                let piece = ScannedSpans {
                    start: kept.start,
                    is_new_trace: true,
                    may_overcount,
                    traces_data: writer.finish(),
                };
                (one.head.trace_id, piece)
            })
            .collect())
    }
}

/// The facts of each trace in a page: those of its newest summary.
fn kept_traces(mut summaries: Vec<TraceSummary>) -> BTreeMap<TraceId, Kept> {
    summaries.sort_by_key(|summary| summary.fragment.age());
    let mut kept = BTreeMap::new();
    for summary in summaries {
        let (start, probability) = (summary.start, summary.decision.probability);
        kept.insert(summary.trace_id, Kept { start, probability });
    }
    kept
}
