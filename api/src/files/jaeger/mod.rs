//! Converts a trace in Jaeger's JSON, by the reverse of OpenTelemetry's "Transformation to Jaeger".

mod span;
mod tags;

use std::collections::BTreeMap;

use opentelemetry_proto::tonic::resource::v1::Resource;
use prost::Message;
use serde_json::Value;
use spandrel_model::otlp::{RawContext, TracesDataWriter};

use self::tags::{Faults, attributes, text_attribute};
use super::document::{valid_text, without_position};
use super::splitter::Stop;
use super::{Extent, Found, Loss};
use crate::limits::MAX_FILE_PIECE_BYTES;

const SERVICE_NAME: &str = "service.name";

/// The text of a trace. Its processes usually come after the spans that name them.
#[derive(Default)]
pub(super) struct JaegerTrace {
    /// Each span with its line.
    spans: Vec<(u64, Vec<u8>)>,
    processes: Option<Vec<u8>>,
    bytes: usize,
}

impl JaegerTrace {
    /// The most bytes of a further value.
    pub(super) fn room(&self) -> usize {
        MAX_FILE_PIECE_BYTES.saturating_sub(self.bytes)
    }

    pub(super) fn is_too_large(&self) -> bool {
        self.bytes > MAX_FILE_PIECE_BYTES
    }

    /// Counts a value; `None` is one for which there was no room.
    fn count(&mut self, json: Option<&Vec<u8>>) {
        let bytes = json.map_or(usize::MAX, |json| json.len() + size_of::<(u64, Vec<u8>)>());
        self.bytes = self.bytes.saturating_add(bytes);
    }

    pub(super) fn add_span(&mut self, line: u64, json: Option<Vec<u8>>) {
        self.count(json.as_ref());
        self.spans.extend(json.map(|json| (line, json)));
    }

    pub(super) fn set_processes(&mut self, json: Option<Vec<u8>>) {
        self.count(json.as_ref());
        self.processes = json;
    }

    /// Emits the spans of the trace that begins in a line, and its losses.
    pub(super) fn convert(
        self,
        line: u64,
        emit: &mut dyn FnMut(Found) -> Result<(), Stop>,
    ) -> Result<(), Stop> {
        let mut faults = Faults::default();
        let resources = resources(self.processes, &mut faults);
        faults.report(line, emit)?;
        for (line, json) in self.spans {
            let mut faults = Faults::default();
            match parsed(json).and_then(|json| traces_data(&json, &resources, &mut faults)) {
                Ok(spans) => {
                    faults.report(line, emit)?;
                    emit(spans)?;
                }
                Err(reason) => emit(Found::Loss(Loss {
                    line,
                    extent: Extent::Span,
                    reason,
                }))?,
            }
        }
        Ok(())
    }
}

fn parsed(json: Vec<u8>) -> Result<Value, String> {
    let json = valid_text(json).map_err(|error| error.to_string())?;
    serde_json::from_slice(&json).map_err(|error| without_position(&error))
}

/// The encoded resource of each process, by its id.
fn resources(processes: Option<Vec<u8>>, faults: &mut Faults) -> BTreeMap<String, Vec<u8>> {
    match processes.map(parsed) {
        Some(Ok(Value::Object(processes))) => (processes.into_iter())
            .map(|(id, process)| (id, resource(&process, faults)))
            .collect(),
        None | Some(Ok(Value::Null)) => BTreeMap::new(),
        Some(_) => {
            faults.note("`processes` is no valid object");
            BTreeMap::new()
        }
    }
}

fn resource(process: &Value, faults: &mut Faults) -> Vec<u8> {
    let mut attributes = attributes(process, "tags", faults);
    let service = faults.text(process, "serviceName");
    if !service.is_empty() {
        attributes.retain(|attribute| attribute.key != SERVICE_NAME);
        attributes.insert(0, text_attribute(SERVICE_NAME, service));
    }
    let resource = Resource {
        attributes,
        ..Resource::default()
    };
    resource.encode_to_vec()
}

/// One span with its resource and scope.
fn traces_data(
    json: &Value,
    resources: &BTreeMap<String, Vec<u8>>,
    faults: &mut Faults,
) -> Result<Found, String> {
    let (span, scope) = span::convert(json, faults)?;
    let own = json.get("process").filter(|process| process.is_object());
    let own = own.map(|process| resource(process, faults));
    let named = || resources.get(json.get("processID")?.as_str()?);
    let resource = own.as_ref().or_else(named);
    if resource.is_none() {
        faults.note("`processID` names no process of the trace");
    }
    let context = RawContext {
        resource: resource.map_or(&[], Vec::as_slice),
        scope: &scope.encode_to_vec(),
        ..RawContext::default()
    };
    let mut writer = TracesDataWriter::new();
    writer.push(&context, &span.encode_to_vec());
    Ok(Found::Spans(writer.finish()))
}
