//! Reads a trace with each span once: without the placeholders of rejected spans that have arrived after all.

use bytes::Bytes;
use spandrel_model::batch::SpanKind;
use spandrel_model::future::PortFuture;
use spandrel_model::otlp::{
    RawSpan, TracesDataWriter, may_have_placeholders, replaced_placeholders, visit_spans,
};
use spandrel_model::ports::TraceReader;

use super::cuts::Cuts;
use super::slots::offloaded;
use super::spans::{UnreadableSpans, id_number};
use crate::limits::MAX_HELD_PLACEHOLDER_BYTES;

/// A span may come before or after its placeholder, so the remaining placeholders are the last piece.
pub(crate) struct DistinctReader {
    /// It is `None` after its last piece.
    stored: Option<Box<dyn TraceReader>>,
    seen: Seen,
}

#[derive(Default)]
struct Seen {
    /// The id and the kind of each span that was passed on.
    spans: Vec<(u64, SpanKind)>,
    placeholders: TracesDataWriter,
    /// The id and the kind of each of the placeholders.
    rejected: Vec<(u64, SpanKind)>,
    cuts: Cuts,
}

impl DistinctReader {
    pub(crate) fn new(stored: Box<dyn TraceReader>) -> Self {
        Self {
            stored: Some(stored),
            seen: Seen::default(),
        }
    }

    /// The limits that have cut the trace. Replaced placeholders still tell of them.
    pub(crate) fn into_cuts(self) -> Cuts {
        self.seen.cuts
    }
}

impl TraceReader for DistinctReader {
    fn next(&mut self) -> PortFuture<'_, Option<Bytes>> {
        Box::pin(async move {
            while let Some(stored) = &mut self.stored {
                let piece = stored.next().await?;
                if piece.is_none() {
                    self.stored = None;
                    if self.seen.rejected.is_empty() {
                        break;
                    }
                }
                let mut seen = std::mem::take(&mut self.seen);
                let (seen, piece) = offloaded(move || {
                    let piece = match piece {
                        Some(piece) => seen.hold_placeholders(piece)?,
                        None => seen.remaining_placeholders()?,
                    };
                    Ok((seen, piece))
                })
                .await?;
                self.seen = seen;
                if !piece.is_empty() {
                    return Ok(Some(piece));
                }
            }
            Ok(None)
        })
    }
}

impl Seen {
    /// Returns the other spans of the piece.
    fn hold_placeholders(&mut self, piece: Bytes) -> Result<Bytes, UnreadableSpans> {
        self.cuts.add(&piece);
        let mut others = may_have_placeholders(&piece).then(TracesDataWriter::new);
        let visited = visit_spans(&piece, &mut |context, message| {
            let span = RawSpan::read(message);
            let key = (id_number(span.span_id), span.kind);
            if span.is_placeholder && self.placeholders.len() < MAX_HELD_PLACEHOLDER_BYTES {
                self.placeholders.push(context, message);
                self.rejected.push(key);
            } else {
                self.spans.push(key);
                if let Some(others) = &mut others {
                    others.push(context, message);
                }
            }
        });
        visited.map_err(UnreadableSpans::because)?;
        Ok(others.map_or(piece, TracesDataWriter::finish))
    }

    fn remaining_placeholders(&mut self) -> Result<Bytes, UnreadableSpans> {
        let rejected = self.rejected.iter().map(|key| (key, true));
        let replaced =
            replaced_placeholders(rejected.chain(self.spans.iter().map(|key| (key, false))));
        let held = std::mem::take(&mut self.placeholders).finish();
        let (mut remaining, mut position) = (TracesDataWriter::new(), 0);
        let visited = visit_spans(&held, &mut |context, message| {
            if !replaced.contains(&position) {
                remaining.push(context, message);
            }
            position += 1;
        });
        visited.map_err(UnreadableSpans::because)?;
        Ok(remaining.finish())
    }
}

#[cfg(test)]
mod tests {
    use opentelemetry_proto::tonic::trace::v1::Span;
    use spandrel_model::otlp::CUT_KEY;
    use spandrel_test_spans::{encoded, text, without_resource};

    use super::*;

    struct Pieces(Vec<Bytes>);

    impl TraceReader for Pieces {
        fn next(&mut self) -> PortFuture<'_, Option<Bytes>> {
            Box::pin(async move { Ok(self.0.pop()) })
        }
    }

    #[tokio::test]
    async fn each_span_comes_once_in_any_order_and_division() {
        let mut spans = [
            ("arrived", 1, 1, None),
            ("replaced", 1, 1, Some("trace_spans")),
            ("client", 2, 3, None),
            ("server", 2, 2, Some("trace_spans")),
            ("twice", 3, 1, Some("trace_spans")),
            ("twice", 3, 1, Some("trace_bytes")),
        ]
        .map(|(name, id, kind, limit)| Span {
            name: name.to_owned(),
            span_id: vec![id; 8],
            kind,
            attributes: Vec::from_iter(limit.map(|limit| text(CUT_KEY, limit))),
            ..Span::default()
        });
        for turn in 0..36 {
            spans.rotate_left(1);
            let pieces = spans.chunks(1 + turn / 6);
            let pieces = pieces.map(|some| encoded([without_resource(some.to_vec())]).into());
            let mut reader = DistinctReader::new(Box::new(Pieces(pieces.collect())));
            let mut names = Vec::new();
            while let Some(piece) = reader.next().await.unwrap() {
                let visited = visit_spans(&piece, &mut |_, span| {
                    names.push(String::from_utf8_lossy(RawSpan::read(span).name).into_owned());
                });
                visited.unwrap();
            }
            names.sort();
            assert_eq!(names, ["arrived", "client", "server", "twice"], "{turn}");
            assert_eq!(reader.into_cuts().names(), ["trace_bytes", "trace_spans"]);
        }
    }
}
