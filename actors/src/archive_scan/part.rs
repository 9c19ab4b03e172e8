//! Reads a part of an archive, and takes the selected spans from it.

use std::collections::BTreeMap;
use std::ops::Range;

use bytes::Bytes;
use spandrel_model::ids::{TraceId, UnixNanos};
use spandrel_model::otlp::{TracesDataWriter, span_start, with_sampling_threshold};
use spandrel_model::summary::TraceSummary;
use spandrel_model::verdict::CERTAIN;
use spandrel_runtime::Store;
use spandrel_storage::archive::{ArchiveError, Request, names};
use spandrel_storage::page::{EncodedPage, PageError, PageReader, PlacedFragment, read_context};
use xxhash_rust::xxh3::xxh3_128;

use super::plan::PlannedPart;
use super::recent::Recent;
use super::{ScanError, ScannedSpans};

/// The bytes of a part.
pub(super) struct ReadPart {
    planned: PlannedPart,
    page: Bytes,
    summaries: Bytes,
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
}

fn damaged_page() -> ArchiveError {
    ArchiveError::Damaged("page of an archive")
}

impl ReadPart {
    pub(super) async fn read(store: Store, planned: PlannedPart) -> Result<Self, ScanError> {
        let (head, only) = (&planned.source.head, || planned.number..=planned.number);
        let (page, summaries) = futures_util::future::try_join(
            planned.piece(&store, head.page_request(only(), 0)),
            planned.piece(&store, head.summaries_request(only(), 0)),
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
        range: &Range<UnixNanos>,
        spans: &mut Recent,
        traces: &mut Recent,
    ) -> Result<Vec<ScannedSpans>, ScanError> {
        let (first, last) = self.planned.starts.clone().into_inner();
        spans.forget_before(first);
        traces.forget_before(first);
        let selected = self.selected(range, &mut |span| spans.insert(xxh3_128(span), last));
        let selected = selected.map_err(|error| self.planned.unreadable(error))?;
        let piece = |(trace_id, start, traces_data): (TraceId, _, _)| ScannedSpans {
            start,
            is_new_trace: traces.insert(u128::from_be_bytes(trace_id.0), last),
            traces_data,
        };
        Ok(selected.into_iter().map(piece).collect())
    }

    /// The id, the start and the new spans of each fragment that has some.
    fn selected(
        &self,
        range: &Range<UnixNanos>,
        is_new: &mut dyn FnMut(&[u8]) -> bool,
    ) -> Result<Vec<(TraceId, UnixNanos, Bytes)>, ArchiveError> {
        let source = &self.planned.source;
        let page = source.head.decode_page(&self.page)?;
        let summaries = source.head.decode_summaries(&self.summaries)?;
        let mut reader = PageReader::open(&page.bytes).map_err(|_| damaged_page())?;
        let kept = kept_traces(&page, &mut reader, summaries).map_err(|_| damaged_page())?;
        let (fragments, kept): (Vec<&PlacedFragment>, Vec<Kept>) = (page.fragments.iter())
            .filter(|fragment| source.shards.contains(fragment.head.shard))
            .filter_map(|fragment| Some((fragment, *kept.get(&fragment.head.trace_id)?)))
            .filter(|(_, kept)| range.contains(&kept.start))
            .unzip();

        let contexts = page.contexts.iter();
        let contexts = contexts.map(|one| Some((one.hash, read_context(&one.bytes)?)));
        let contexts: BTreeMap<_, _> = contexts.collect::<Option<_>>().ok_or_else(damaged_page)?;
        let mut writers: Vec<_> = kept.iter().map(|_| TracesDataWriter::new()).collect();
        let mut is_whole = true;
        let visited = reader.visit_all(&fragments, &mut |at, span| match (
            contexts.get(&span.context),
            writers.get_mut(at),
            kept.get(at),
        ) {
            (Some(context), Some(writer), Some(kept)) if is_new(span.span) => {
                writer.push(
                    context,
                    &with_sampling_threshold(span.span, kept.probability),
                );
            }
            (Some(_), Some(_), Some(_)) => {}
            _ => is_whole = false,
        });
        if visited.is_err() || !is_whole {
            return Err(damaged_page());
        }
        let pieces = fragments.iter().zip(kept).zip(writers);
        let pieces = pieces.filter(|(_, writer)| !writer.is_empty());
        Ok(pieces
            .map(|((one, kept), writer)| (one.head.trace_id, kept.start, writer.finish()))
            .collect())
    }
}

/// The facts of each trace in a page: those of its newest summary. A trace without one starts with its earliest span.
fn kept_traces(
    page: &EncodedPage,
    reader: &mut PageReader<'_>,
    mut summaries: Vec<TraceSummary>,
) -> Result<BTreeMap<TraceId, Kept>, PageError> {
    summaries.sort_by_key(|summary| summary.fragment.age());
    let mut kept = BTreeMap::new();
    for summary in summaries {
        let (start, probability) = (summary.start, summary.decision.probability);
        kept.insert(summary.trace_id, Kept { start, probability });
    }
    let others = page.fragments.iter();
    let others: Vec<_> = others
        .filter(|fragment| !kept.contains_key(&fragment.head.trace_id))
        .collect();
    reader.visit_all(&others, &mut |at, span| {
        let start = span_start(span.span).unwrap_or(page.min_start);
        let start = start.max(page.min_start).min(page.max_start);
        if let Some(fragment) = others.get(at) {
            let probability = CERTAIN;
            let entry = kept.entry(fragment.head.trace_id);
            let trace = entry.or_insert(Kept { start, probability });
            trace.start = trace.start.min(start);
        }
    })?;
    Ok(kept)
}
