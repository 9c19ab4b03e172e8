//! Recognises the documents of a file by their fields, and converts their spans.

use std::io::{self, BufRead};
use std::ops::ControlFlow;

use bytes::Bytes;

use super::jaeger::JaegerTrace;
use super::splitter::{NO_JSON, Splitter, Stop};
use super::zipkin::{ZipkinList, ZipkinSpan};
use super::{Extent, Found, Loss};
use crate::limits::{MAX_FILE_NAME_BYTES, MAX_FILE_PIECE_BYTES, MAX_FILE_WRAPPERS};
use crate::wire::otlp_json::{TranscodeError, to_utf8, transcode_request};

const FOREIGN: &str = "the JSON has none of the fields `resourceSpans` (OTLP), `batches` (Tempo, Grafana), `data` or `spans` (Jaeger), and `traceId` with `id` (Zipkin)";

/// The fields of the other signals, which a Collector may write into the same file.
const OTHER_SIGNALS: [&[u8]; 6] = [
    br#""resourceMetrics""#,
    br#""resourceLogs""#,
    br#""resourceProfiles""#,
    br#""resource_metrics""#,
    br#""resource_logs""#,
    br#""resource_profiles""#,
];

struct Reader<'a> {
    json: Splitter<'a>,
    zipkin: ZipkinList,
    visit: &'a mut dyn FnMut(Found) -> ControlFlow<()>,
}

pub(super) fn read_all(
    text: &mut dyn BufRead,
    visit: &mut dyn FnMut(Found) -> ControlFlow<()>,
) -> io::Result<()> {
    let mut reader = Reader {
        json: Splitter::new(text),
        zipkin: ZipkinList::default(),
        visit,
    };
    let read = reader.documents();
    if !matches!(read, Err(Stop::Enough)) {
        // Nothing follows, whatever the visitor wants.
        let _ = reader.end_zipkin_list();
    }
    match read {
        Err(Stop::Io(error)) => Err(error),
        _ => Ok(()),
    }
}

/// The text in UTF-8 that serde accepts.
pub(super) fn valid_text(json: Vec<u8>) -> Result<Bytes, TranscodeError> {
    to_utf8(json.into(), &mut |_| true)
}

/// The message of serde without its position, which counts from the start of a piece.
pub(super) fn without_position(error: &serde_json::Error) -> String {
    let message = error.to_string();
    let cut = message.rsplit_once(" at line ");
    cut.map_or(message.as_str(), |(start, _)| start).to_owned()
}

impl Reader<'_> {
    fn documents(&mut self) -> Result<(), Stop> {
        while let Some(first) = self.json.next_document()? {
            let line = self.json.line;
            let read = match first {
                b'{' | b'[' => self.wrapper(0),
                _ => Err(Stop::Broken(NO_JSON)),
            };
            match read {
                Ok(true) => {}
                Ok(false) => self.lose(line, Extent::Text, FOREIGN.to_owned())?,
                Err(Stop::Broken(fault)) => self.recover(line, fault)?,
                Err(stop) => return Err(stop),
            }
        }
        Ok(())
    }

    /// Continues after a fault in the document that began in a line.
    fn recover(&mut self, line: u64, fault: &str) -> Result<(), Stop> {
        let noticed = self.json.line;
        let rest = if self.json.recover()? {
            format!("reading goes on in line {}", self.json.line)
        } else {
            "nothing after it is read".to_owned()
        };
        let place = if noticed > line {
            format!(" in line {noticed}")
        } else {
            String::new()
        };
        self.lose(line, Extent::Text, format!("{fault}{place}; {rest}"))
    }

    fn emit(&mut self, found: Found) -> Result<(), Stop> {
        match (self.visit)(found) {
            ControlFlow::Continue(()) => Ok(()),
            ControlFlow::Break(()) => Err(Stop::Enough),
        }
    }

    fn end_zipkin_list(&mut self) -> Result<(), Stop> {
        let found = self.zipkin.take();
        found.into_iter().try_for_each(|found| self.emit(found))
    }

    fn lose(&mut self, line: u64, extent: Extent, reason: String) -> Result<(), Stop> {
        self.emit(Found::Loss(Loss {
            line,
            extent,
            reason,
        }))
    }

    fn too_large(&mut self, line: u64) -> Result<(), Stop> {
        let reason = format!(
            "one resource or trace has more than {} MiB; split its spans over several documents",
            MAX_FILE_PIECE_BYTES >> 20
        );
        self.lose(line, Extent::Text, reason)
    }

    /// Reads a value that may contain spans. Returns false if it has no known form.
    fn wrapper(&mut self, depth: usize) -> Result<bool, Stop> {
        if depth < MAX_FILE_WRAPPERS && self.json.take(b'{')? {
            return self.object(depth);
        }
        if depth >= MAX_FILE_WRAPPERS || !self.json.take(b'[')? {
            return Ok(self.json.value(4)?.is_some_and(|text| text == b"null"));
        }
        let (mut is_first, mut is_known) = (true, true);
        while self.json.has_member(b']', &mut is_first)? {
            is_known &= self.wrapper(depth + 1)?;
        }
        self.end_zipkin_list()?;
        Ok(is_known)
    }

    fn object(&mut self, depth: usize) -> Result<bool, Stop> {
        let (mut is_first, mut is_known, mut jaeger) = (true, false, None::<JaegerTrace>);
        let (line, mut zipkin) = (self.json.line, ZipkinSpan::default());
        while self.json.has_member(b'}', &mut is_first)? {
            if self.json.peek()? != b'"' {
                return Err(Stop::Broken(NO_JSON));
            }
            let name = self.json.value(MAX_FILE_NAME_BYTES)?.unwrap_or_default();
            self.json.expect(b':')?;
            match name.as_slice() {
                br#""resourceSpans""# | br#""resource_spans""# | br#""batches""# => {
                    is_known |= self.elements(&mut Self::resource)?;
                }
                // The answers of Spandrel and Tempo, of Jaeger's API v3, and of its older API.
                br#""trace""# | br#""result""# | br#""data""# => {
                    is_known |= self.wrapper(depth + 1)?;
                }
                br#""spans""# => {
                    let trace = jaeger.get_or_insert_default();
                    is_known |= self.elements(&mut |reader| {
                        let line = reader.json.line;
                        trace.add_span(line, reader.json.value(trace.room())?);
                        Ok(())
                    })?;
                }
                br#""processes""# => {
                    let trace = jaeger.get_or_insert_default();
                    trace.set_processes(self.json.value(trace.room())?);
                }
                name if ZipkinSpan::has_field(name) => {
                    zipkin.add(name, self.json.value(zipkin.room())?);
                }
                name => {
                    is_known |= OTHER_SIGNALS.contains(&name);
                    self.json.value(0)?;
                }
            }
        }
        if !is_known && zipkin.is_span() {
            let found = self.zipkin.add(line, zipkin);
            found.into_iter().try_for_each(|found| self.emit(found))?;
            return Ok(true);
        }
        match jaeger {
            Some(trace) if trace.is_too_large() => self.too_large(line)?,
            Some(trace) => trace.convert(line, &mut |found| self.emit(found))?,
            None => {}
        }
        // An exporter writes `{}` for a request without spans.
        Ok(is_known || is_first)
    }

    /// Calls `read` at each element of an array. Returns false for another value than an array or null.
    fn elements(
        &mut self,
        read: &mut dyn FnMut(&mut Self) -> Result<(), Stop>,
    ) -> Result<bool, Stop> {
        if !self.json.take(b'[')? {
            return self.wrapper(MAX_FILE_WRAPPERS);
        }
        let mut is_first = true;
        while self.json.has_member(b']', &mut is_first)? {
            self.json.peek()?;
            read(self)?;
        }
        Ok(true)
    }

    /// Reads a `ResourceSpans`.
    fn resource(&mut self) -> Result<(), Stop> {
        let line = self.json.line;
        let Some(mut json) = self.json.value(MAX_FILE_PIECE_BYTES)? else {
            return self.too_large(line);
        };
        if !json.starts_with(b"{") && json != b"null" {
            return self.lose(line, Extent::Text, "a resource is no object".to_owned());
        }
        json.splice(..0, *br#"{"resourceSpans":["#);
        json.extend_from_slice(b"]}");
        let read = valid_text(json).and_then(|json| transcode_request(&json, &mut |_| true));
        let read = match read {
            Ok(read) => read,
            Err(error) => {
                let fault = match error {
                    TranscodeError::Invalid(error) => without_position(&error),
                    other => other.to_string(),
                };
                let reason = format!("the spans of a resource cannot be read: {fault}");
                return self.lose(line, Extent::Text, reason);
            }
        };
        let (values, spans, reason) = read.left_out.into_parts();
        if values > spans {
            self.lose(line, Extent::Values(values - spans), reason)?;
        }
        if spans > 0 {
            let reason = "a list of spans or scopes has an element that is no object";
            self.lose(line, Extent::Text, reason.to_owned())?;
        }
        self.emit(Found::Spans(read.request))
    }
}
