//! Gathers the spans of a list in Zipkin's JSON v2, and converts them as Zipkin's route does.

use serde::de::IgnoredAny;

use super::document::{valid_text, without_position};
use super::{Extent, Found, Loss};
use crate::limits::{FILE_ZIPKIN_BYTES, MAX_FILE_PIECE_BYTES};
use crate::wire::otlp_json::TranscodeError;
use crate::wire::zipkin::{LoneParts, SPAN_FIELDS, transcode_spans};

/// The fields of an object that a span of Zipkin has. They may come in any order, so only its end shows what it is.
#[derive(Default)]
pub(super) struct ZipkinSpan {
    /// Each name and value, with a comma before it.
    members: Vec<u8>,
    has_trace_id: bool,
    has_id: bool,
    is_too_large: bool,
}

impl ZipkinSpan {
    /// Whether a name, with its quotes, is that of such a field.
    pub(super) fn has_field(name: &[u8]) -> bool {
        let name = name
            .strip_prefix(b"\"")
            .and_then(|name| name.strip_suffix(b"\""));
        SPAN_FIELDS
            .iter()
            .any(|field| name == Some(field.as_bytes()))
    }

    /// The most bytes of a further value.
    pub(super) fn room(&self) -> usize {
        MAX_FILE_PIECE_BYTES.saturating_sub(self.members.len())
    }

    /// Adds a field; `None` is a value for which there was no room.
    pub(super) fn add(&mut self, name: &[u8], value: Option<Vec<u8>>) {
        self.has_trace_id |= name == br#""traceId""#;
        self.has_id |= name == br#""id""#;
        match value {
            Some(value) => self.members.extend([b",", name, b":", &value].concat()),
            None => self.is_too_large = true,
        }
    }

    pub(super) fn is_span(&self) -> bool {
        self.has_trace_id && self.has_id
    }

    /// Its JSON, which is checked so that a fault does not cost the whole list.
    fn json(self) -> Result<Vec<u8>, String> {
        if self.is_too_large {
            return Err(format!(
                "it has more than {} MiB",
                MAX_FILE_PIECE_BYTES >> 20
            ));
        }
        let members = self.members.get(1..).unwrap_or_default();
        let json = valid_text([b"{", members, b"}"].concat()).map_err(|error| error.to_string())?;
        serde_json::from_slice::<IgnoredAny>(&json).map_err(|error| without_position(&error))?;
        Ok(json.into())
    }
}

/// The spans that are not converted yet.
#[derive(Default)]
pub(super) struct ZipkinList {
    /// A list without its end; empty without spans.
    json: Vec<u8>,
    /// The line of the first span.
    line: u64,
}

impl ZipkinList {
    /// Adds the span that begins in a line. Returns its loss, or the list's content once that is large.
    pub(super) fn add(&mut self, line: u64, span: ZipkinSpan) -> Vec<Found> {
        let json = match span.json() {
            Ok(json) => json,
            Err(reason) => return vec![loss(line, Extent::Span, reason)],
        };
        if self.json.is_empty() {
            self.line = line;
        }
        self.json
            .push(if self.json.is_empty() { b'[' } else { b',' });
        self.json.extend(json);
        if self.json.len() < FILE_ZIPKIN_BYTES {
            return Vec::new();
        }
        self.take()
    }

    /// Removes the spans, and returns them with their losses.
    pub(super) fn take(&mut self) -> Vec<Found> {
        let Self { mut json, line } = std::mem::take(self);
        if json.is_empty() {
            return Vec::new();
        }
        json.push(b']');
        match transcode_spans(&json, &mut |_| true) {
            Ok(read) => {
                let (values, _, reason) = read.left_out.into_parts();
                let lost = (values > 0).then(|| loss(line, Extent::Values(values), reason));
                let mut parts = LoneParts::of(&read.request);
                parts.note(&read.request, &mut |_| true);
                let spans = parts.named(&mut |_| true).unwrap_or(read.request);
                lost.into_iter().chain([Found::Spans(spans)]).collect()
            }
            Err(error) => {
                let fault = match error {
                    TranscodeError::NoZipkin(error) => without_position(&error),
                    other => other.to_string(),
                };
                let reason = format!("a list of Zipkin's spans cannot be read: {fault}");
                vec![loss(line, Extent::Text, reason)]
            }
        }
    }
}

fn loss(line: u64, extent: Extent, reason: String) -> Found {
    Found::Loss(Loss {
        line,
        extent,
        reason,
    })
}
