//! Transcodes Zipkin's JSON v2 to OTLP's protobuf, one span at a time. docs/reference/ingest.md has the mapping.
//!
//! **Invariant.** Each element of the list becomes one `Span` message. A faulty element becomes one that the scanner
//! rejects, so it is counted and reported like a faulty span of OTLP.

mod json;
#[cfg(any(test, feature = "testing"))]
pub(crate) mod oracle;
mod write;

#[cfg(test)]
mod zipkin_test;

use self::json::each_element;
use self::write::Request;
use super::otlp_json::{TranscodeError, Transcoded};

/// Transcodes a list of spans to an `ExportTraceServiceRequest`. Unknown fields are ignored, and a value that does not
/// fit its field is omitted. `admit` is called with the number of bytes before the output grows.
pub(crate) fn transcode_spans(
    json: &[u8],
    admit: &mut dyn FnMut(u64) -> bool,
) -> Result<Transcoded, TranscodeError> {
    let mut request = Request::new(admit);
    let read = each_element(json, |span| request.add(span));
    request.finish(read)
}
