//! Files of traces: reads those that OTLP's exporters, Tempo, Grafana, Jaeger, Zipkin and Spandrel write, and writes OTLP's lines.
//!
//! A file is read as a stream. `text` undoes gzip and UTF-16, `splitter` finds the bounds of JSON values, and `document`
//! recognises the forms by their fields. Only the spans of one resource, one trace of Jaeger, or a stretch of Zipkin's list
//! are in memory at a time.
//! A fault costs as little as possible, and is reported as a [`Loss`].

mod document;
mod jaeger;
mod splitter;
mod text;
mod zipkin;

#[cfg(test)]
mod files_test;

use std::io::{self, Read};
use std::ops::ControlFlow;

use bytes::Bytes;

use crate::wire::otlp_json::RenderedTraces;

/// The next thing in a file.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Found {
    /// A protobuf `TracesData`. Its spans are not checked.
    Spans(Bytes),
    /// Something that is left out.
    Loss(Loss),
}

/// A part of a file that cannot be read.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Loss {
    /// The line in which it, or the piece around it, begins.
    pub line: u64,
    /// Its size.
    pub extent: Extent,
    /// The reason; for several values, that of the first one.
    pub reason: String,
}

/// The size of a [`Loss`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Extent {
    /// So many values; their spans remain.
    Values(u64),
    /// One span.
    Span,
    /// A piece of text with an unknown number of spans.
    Text,
}

/// Reads a file to its end, or until `visit` breaks.
///
/// # Errors
/// The file cannot be read any further, or is no text. Everything before that place was visited.
pub fn read(file: impl Read, visit: &mut dyn FnMut(Found) -> ControlFlow<()>) -> io::Result<()> {
    document::read_all(&mut text::decoded(Box::new(file))?, visit)
}

/// A protobuf `TracesData` as a request in OTLP's JSON, on one line with its end.
#[must_use]
pub fn otlp_line(traces_data: &[u8]) -> Vec<u8> {
    let elements = RenderedTraces::default().piece(traces_data);
    [b"{\"resourceSpans\":[", elements.as_slice(), b"]}\n"].concat()
}
