//! Transcodes Zipkin's JSON v2 to OTLP's protobuf, one span at a time. docs/reference/ingest.md has the mapping.
//!
//! **Invariant.** Each element of the list becomes one `Span` message, or joins that of another part of its span. A faulty
//! element becomes one that the scanner rejects, so it is counted and reported like a faulty span of OTLP.

mod event;
mod json;
mod lone_parts;
#[cfg(any(test, debug_assertions))]
pub(crate) mod oracle;
mod parts;
mod write;

#[cfg(test)]
mod zipkin_test;

pub(crate) use self::json::SPAN_FIELDS;
use self::json::{Span, each_element};
pub(crate) use self::lone_parts::LoneParts;
use self::write::Request;
use super::otlp_json::{TranscodeError, Transcoded};

/// Transcodes a list of spans to an `ExportTraceServiceRequest`. Unknown fields are ignored, and a value that does not
/// fit its field is omitted. `admit` is called with the number of bytes before the output grows.
pub(crate) fn transcode_spans(
    json: &[u8],
    admit: &mut dyn FnMut(u64) -> bool,
) -> Result<Transcoded, TranscodeError> {
    let mut request = Request::new(admit);
    let (mut count, mut has_parts) = (0, false);
    let mut read = each_element(json, |element| {
        let span = json::object::<Span<'_>>(element);
        count += 1;
        has_parts |= span.as_ref().is_some_and(|span| span.start().is_none());
        if has_parts { Ok(()) } else { request.add(span) }
    });
    // Few requests have parts, so only those are read twice.
    if has_parts && read.is_ok() {
        request.clear();
        read = parts::add_joined(json, count, &mut request);
    }
    request.finish(read)
}
