//! Analyses of traces and spans that a request has chosen by their ids: a comparison, and whole spans.

use std::collections::BTreeSet;

use bytes::Bytes;
use spandrel_model::error::PortError;
use spandrel_model::ids::{SpanId, TraceId};
use spandrel_model::otlp::{RawSpan, TracesDataWriter, replaced_placeholders, visit_spans};
use spandrel_model::ports::{TraceAnswer, TraceReader};

use super::outline::{self, Spans, UnreadableSpans, id_number};
use super::slots::AnalysisSlots;
use crate::dto::TraceComparison;

/// Compares two traces. `answer` runs within the slot, off the network threads.
pub(crate) async fn compare<T: Send + 'static>(
    slots: &AnalysisSlots,
    ids: [TraceId; 2],
    [a, b]: [TraceAnswer; 2],
    answer: impl FnOnce(TraceComparison) -> T + Send + 'static,
) -> Result<T, PortError> {
    let extents = [a.extent, b.extent].map(|extent| extent.map(Into::into));
    let analysis = slots.begin((Spans::default(), Spans::default())).await?;
    let analysis = analysis.read(a.reader, |(spans, _), piece| Ok(spans.add(&piece)?));
    let analysis = analysis
        .await?
        .read(b.reader, |(_, spans), piece| Ok(spans.add(&piece)?));
    let compared = move |(a, b): (Spans, Spans)| {
        let (a, b) = (a.placed_within(extents[0]), b.placed_within(extents[1]));
        let mut compared = outline::compare(&a, &b);
        compared.a.trace_id = ids[0].to_string();
        compared.b.trace_id = ids[1].to_string();
        answer(compared)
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
    let analysis = analysis.read(reader, |selected, piece| selected.gather(&piece));
    let answer = move |selected: SelectedSpans| answer(&without_replaced(&selected.found.finish()));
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

/// The same `TracesData` without the placeholders whose spans it has too.
fn without_replaced(traces_data: &[u8]) -> Bytes {
    let read = |span: &[u8]| {
        let span = RawSpan::read(span);
        ((id_number(span.span_id), span.kind), span.is_placeholder)
    };
    let (mut all, mut shown) = (Vec::new(), TracesDataWriter::new());
    // These spans have been read before, so neither visit fails.
    let _ = visit_spans(traces_data, &mut |_, span| all.push(read(span)));
    let replaced = replaced_placeholders(|| all.iter().copied());
    let _ = visit_spans(traces_data, &mut |context, span| {
        if !matches!(read(span), (key, true) if replaced.contains(&key)) {
            shown.push(context, span);
        }
    });
    shown.finish()
}
