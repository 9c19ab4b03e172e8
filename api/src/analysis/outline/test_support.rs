//! Helpers that build traces and render outlines.

use opentelemetry_proto::tonic::trace::v1::{Span, Status};
pub(super) use spandrel_test_spans::text;
use spandrel_test_spans::{encoded, of_service};

use super::{Content, Outline, Spans};

/// Times in tests are milliseconds after this instant.
pub(super) const START: u64 = 1_790_000_000_000_000_000;

/// In `id` and `parent`, 0 means absent.
pub(super) fn span(id: u64, parent: u64, name: &str, from_ms: u64, to_ms: u64) -> Span {
    Span {
        span_id: id.to_be_bytes().to_vec(),
        parent_span_id: parent.to_be_bytes().to_vec(),
        name: name.to_owned(),
        start_time_unix_nano: START + from_ms * 1_000_000,
        end_time_unix_nano: START + to_ms * 1_000_000,
        ..Span::default()
    }
}

pub(super) fn of_kind(kind: i32, span: Span) -> Span {
    Span { kind, ..span }
}

pub(super) fn failed(message: &str, span: Span) -> Span {
    let status = Some(Status {
        message: message.to_owned(),
        code: 2,
    });
    Span { status, ..span }
}

/// Builds spans from pairs of service and span.
pub(super) fn spans(given: &[(&str, Span)]) -> Spans {
    let mut spans = Spans::default();
    for (service, span) in given {
        let request = encoded([of_service(service, [span.clone()])]);
        spans.add(&request).unwrap();
    }
    spans.placed_within(None)
}

pub(super) fn outline(given: &[(&str, Span)]) -> Outline {
    Outline::of(spans(given))
}

/// One line per row: two spaces per level, then the span's name, `? ID` for a missing parent, `NAME x COUNT` for a
/// fold.
pub(super) fn drawn(outline: &Outline) -> String {
    let mut depths: Vec<usize> = Vec::new();
    let mut out = String::new();
    for row in &outline.rows {
        let depth = row.parent.map_or(0, |parent| depths[parent] + 1);
        depths.push(depth);
        let name = row.name.map_or("", |name| &outline.names[name]);
        let label = match row.content {
            Content::Span { .. } => name.to_owned(),
            Content::MissingParent(id) => format!("? {id}"),
            Content::Fold { count, .. } => format!("{name} x {count}"),
        };
        out.push_str(&format!("{}{label}\n", "  ".repeat(depth)));
    }
    out
}

/// The critical path in milliseconds by the clocks of its rows: `NAME FROM-TO`.
pub(super) fn path(outline: &Outline) -> Vec<String> {
    let segments = outline.critical_path.iter().flatten();
    let ms = |nanos: i64| nanos / 1_000_000;
    segments
        .map(|segment| {
            let name = outline.rows[segment.row].name.unwrap();
            let (from, to) = (ms(segment.from_nanos), ms(segment.to_nanos));
            format!("{} {from}-{to}", outline.names[name])
        })
        .collect()
}

/// Adds attributes in the form `key=value,key=value`.
pub(super) fn with(attributes: &str, mut span: Span) -> Span {
    let pairs = attributes
        .split(',')
        .filter_map(|pair| pair.split_once('='));
    span.attributes
        .extend(pairs.map(|(key, value)| text(key, value)));
    span
}
