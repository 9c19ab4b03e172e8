//! Writes a trace in the form of v1, a piece at a time. Its processes follow its spans.

use std::collections::BTreeMap;

use bytes::Bytes;
use opentelemetry_proto::tonic::common::v1::InstrumentationScope;
use opentelemetry_proto::tonic::resource::v1::Resource;
use opentelemetry_proto::tonic::trace::v1::Span;
use prost::Message;
use serde_json::json;
use spandrel_model::error::PortError;
use spandrel_model::ids::TraceId;
use spandrel_model::otlp::{RawContext, RawSpan, service_of, visit_spans, with_valid_text};

use super::answer::short_id;
use super::skeleton::ShownIds;
use super::span_json::{JaegerSpan, process};
use crate::analysis::spans::UnreadableSpans;
use crate::limits::MAX_JAEGER_PROCESSES_BYTES;

/// A trace that is being written.
pub(super) struct TraceJson {
    ids: ShownIds,
    /// The things that it lacks. Its root span repeats them, because Jaeger UI shows only the warnings of spans.
    warnings: Vec<String>,
    has_spans: bool,
    /// The number of the process of each encoded resource.
    numbers: BTreeMap<Vec<u8>, usize>,
    /// The entries of `processes`.
    processes: Vec<String>,
    process_bytes: usize,
}

impl TraceJson {
    pub(super) fn new(ids: ShownIds, warnings: Vec<String>) -> Self {
        Self {
            ids,
            warnings,
            has_spans: false,
            numbers: BTreeMap::new(),
            processes: Vec::new(),
            process_bytes: 0,
        }
    }

    /// The JSON before the spans of a trace.
    pub(super) fn start(trace_id: TraceId) -> String {
        format!(r#"{{"traceID":"{}","spans":["#, short_id(&trace_id.0))
    }

    /// The JSON of the spans in an encoded `TracesData`.
    pub(super) fn piece(&mut self, piece: Bytes) -> Result<Vec<u8>, PortError> {
        let piece = with_valid_text(piece);
        let (mut out, mut outcome) = (Vec::new(), Ok(()));
        let visited = visit_spans(&piece, &mut |context, span| {
            if outcome.is_ok() {
                outcome = self.span(context, span, &mut out);
            }
        });
        visited.map_err(UnreadableSpans::because)?;
        outcome?;
        Ok(out)
    }

    /// The JSON after the spans.
    pub(super) fn end(mut self) -> String {
        if self.process_bytes > MAX_JAEGER_PROCESSES_BYTES {
            self.warnings.push(
                "the trace has too many processes, so the later ones are shown without their tags"
                    .to_owned(),
            );
        }
        let warnings = json!((!self.warnings.is_empty()).then_some(self.warnings));
        format!(
            r#"],"processes":{{{}}},"warnings":{warnings}}}"#,
            self.processes.join(",")
        )
    }

    fn span(
        &mut self,
        context: &RawContext<'_>,
        encoded: &[u8],
        out: &mut Vec<u8>,
    ) -> Result<(), UnreadableSpans> {
        let span = Span::decode(encoded).map_err(UnreadableSpans::because)?;
        let scope =
            InstrumentationScope::decode(context.scope).map_err(UnreadableSpans::because)?;
        let ids = self.ids.take(&RawSpan::read(encoded));
        let mut shown = JaegerSpan::new(&span, &scope, ids);
        shown.process_id = format!("p{}", self.process(context.resource)?);
        if self.ids.root == Some(ids.0) && !self.warnings.is_empty() {
            shown.warnings = Some(&self.warnings);
        }
        if std::mem::replace(&mut self.has_spans, true) {
            out.push(b',');
        }
        serde_json::to_writer(out, &shown).map_err(UnreadableSpans::because)
    }

    /// The number of a resource's process. Beyond the limit, all further resources of a service share one.
    fn process(&mut self, resource: &[u8]) -> Result<usize, UnreadableSpans> {
        if let Some(number) = self.numbers.get(resource) {
            return Ok(*number);
        }
        let service = service_of(resource);
        let (key, resource) = if self.process_bytes > MAX_JAEGER_PROCESSES_BYTES {
            // No message begins with a zero.
            ([&[0], service.as_bytes()].concat(), Resource::default())
        } else {
            (
                resource.to_vec(),
                Resource::decode(resource).map_err(UnreadableSpans::because)?,
            )
        };
        let key_bytes = key.len();
        Ok(*self.numbers.entry(key).or_insert_with(|| {
            let number = self.processes.len() + 1;
            let entry = format!(r#""p{number}":{}"#, process(service, &resource));
            self.process_bytes += key_bytes + entry.len();
            self.processes.push(entry);
            number
        }))
    }
}
