//! Reads and writes OTLP's JSON encoding, driven by one table of its messages. No message is built in memory: a request
//! of many empty objects costs no more than its bytes, and stored text with invalid UTF-8 can still be displayed.

mod left_out;
#[cfg(any(test, debug_assertions))]
pub(crate) mod oracle;
mod read;
mod schema;
mod text;
mod write;

pub(crate) use left_out::LeftOut;
pub(crate) use read::{TranscodeError, Transcoded, transcode_request};
pub(crate) use text::to_utf8;
pub(crate) use write::{
    Mapping, RenderedTraces, trace_document, trace_document_end, trace_document_start,
};

#[cfg(test)]
mod json_test;
#[cfg(test)]
mod lenient_test;
