//! Analyses of traces and spans that a request has chosen by their ids: a comparison, and whole spans.

use std::collections::BTreeSet;

use spandrel_model::error::PortError;
use spandrel_model::ids::{SpanId, TraceId};
use spandrel_model::otlp::{RawSpan, TracesDataWriter, visit_spans};
use spandrel_model::ports::{TraceAnswer, TraceReader};

use super::distinct::DistinctReader;
use super::outline::{self, Spans, UnreadableSpans};
use super::slots::AnalysisSlots;
use crate::dto::TraceComparison;

/// Compares two traces.
pub(crate) async fn compare(
    slots: &AnalysisSlots,
    ids: [TraceId; 2],
    [mut a, mut b]: [TraceAnswer; 2],
) -> Result<TraceComparison, PortError> {
    let extents = [a.extent, b.extent].map(|extent| extent.map(Into::into));
    let analysis = slots.begin((Spans::default(), Spans::default())).await?;
    let analysis = analysis.read(&mut *a.reader, |(spans, _), piece| Ok(spans.add(&piece)?));
    let analysis = analysis
        .await?
        .read(&mut *b.reader, |(_, spans), piece| Ok(spans.add(&piece)?));
    let compared = move |(a, b): (Spans, Spans)| {
        let (a, b) = (a.placed_within(extents[0]), b.placed_within(extents[1]));
        let mut compared = outline::compare(&a, &b);
        compared.a.trace_id = ids[0].to_string();
        compared.b.trace_id = ids[1].to_string();
        compared
    };
    analysis.await?.finish(compared).await
}

/// Reads the ids in the values of the parameter `span`.
pub(crate) fn span_ids(texts: &[String]) -> Result<BTreeSet<[u8; 8]>, PortError> {
    let id = |text: &String| match text.parse::<SpanId>() {
        Ok(id) => Ok(id.0),
        Err(error) => Err(PortError::invalid("span", error.to_string())),
    };
    texts.iter().map(id).collect()
}

/// Passes the spans with these ids to `answer` as `TracesData`, within the slot and off the network threads.
pub(crate) async fn whole_spans<T: Send + 'static>(
    slots: &AnalysisSlots,
    reader: Box<dyn TraceReader>,
    ids: BTreeSet<[u8; 8]>,
    answer: impl FnOnce(&[u8]) -> T + Send + 'static,
) -> Result<T, PortError> {
    let found = TracesDataWriter::new();
    let analysis = slots.begin(SelectedSpans { ids, found }).await?;
    let mut reader = DistinctReader::new(reader);
    let analysis = analysis.read(&mut reader, |selected, piece| selected.gather(&piece));
    let answer = move |selected: SelectedSpans| answer(&selected.found.finish());
    analysis.await?.finish(answer).await
}

/// Collects the requested spans as protobuf.
struct SelectedSpans {
    ids: BTreeSet<[u8; 8]>,
    found: TracesDataWriter,
}

impl SelectedSpans {
    fn gather(&mut self, piece: &[u8]) -> Result<(), PortError> {
        let visited = visit_spans(piece, &mut |context, span| {
            if self.ids.contains(RawSpan::read(span).span_id) {
                self.found.push(context, span);
            }
        });
        Ok(visited.map_err(UnreadableSpans::because)?)
    }
}
