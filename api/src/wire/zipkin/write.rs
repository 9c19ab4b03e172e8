//! Writes Zipkin's spans as OTLP's messages.

use std::borrow::Cow;

use opentelemetry_proto::tonic::trace::v1::span::SpanKind;
use opentelemetry_proto::tonic::trace::v1::status::StatusCode;
use prost::encoding::WireType;
use serde::de::Error;
use serde_json::value::RawValue;
use spandrel_model::meaning::{SCOPE_KEYS, UNTIMED_KEY};

use super::event::{event, unescaped_exception};
use super::json::{self, Annotation, Endpoint, Given, Span, each_element, each_entry};
use crate::wire::otlp_json::{LeftOut, TranscodeError, Transcoded};
use crate::wire::protobuf_writer::ProtobufWriter;

pub(super) type Written = serde_json::Result<()>;

/// Field numbers of OTLP's messages.
pub(super) mod number {
    pub(crate) const RESOURCE_SPANS: u32 = 1;
    pub(crate) const RESOURCE: u32 = 1;
    pub(crate) const RESOURCE_ATTRIBUTES: u32 = 1;
    pub(crate) const SCOPE_SPANS: u32 = 2;
    pub(crate) const SCOPE: u32 = 1;
    pub(crate) const SCOPE_NAME: u32 = 1;
    pub(crate) const SCOPE_VERSION: u32 = 2;
    pub(crate) const SCOPE_ATTRIBUTES: u32 = 3;
    pub(crate) const SPANS: u32 = 2;
    pub(crate) const TRACE_ID: u32 = 1;
    pub(crate) const SPAN_ID: u32 = 2;
    pub(crate) const PARENT_ID: u32 = 4;
    pub(crate) const NAME: u32 = 5;
    pub(crate) const KIND: u32 = 6;
    pub(crate) const START: u32 = 7;
    pub(crate) const END: u32 = 8;
    pub(crate) const ATTRIBUTES: u32 = 9;
    pub(crate) const EVENTS: u32 = 11;
    pub(crate) const STATUS: u32 = 15;
    pub(crate) const EVENT_TIME: u32 = 1;
    pub(crate) const EVENT_NAME: u32 = 2;
    pub(crate) const EVENT_ATTRIBUTES: u32 = 3;
    pub(crate) const STATUS_MESSAGE: u32 = 2;
    pub(crate) const STATUS_CODE: u32 = 3;
    pub(crate) const KEY: u32 = 1;
    pub(crate) const VALUE: u32 = 2;
    pub(crate) const TEXT: u32 = 1;
    pub(crate) const BOOLEAN: u32 = 2;
    pub(crate) const INTEGER: u32 = 3;
    pub(crate) const DOUBLE: u32 = 4;
}

/// The content of a `Span` that the scanner rejects as malformed: the beginning of a key.
const MALFORMED: &[u8] = &[0x80];
/// An id that the scanner rejects for its length.
const INVALID_ID: &[u8] = &[0];

const PEER_SERVICE: &str = "peer.service";
/// The keys of the address and the port of each endpoint.
const LOCAL: [&str; 2] = ["network.local.address", "network.local.port"];
const REMOTE: [&str; 2] = ["network.peer.address", "network.peer.port"];
const OF_ENDPOINTS: [&str; 5] = [PEER_SERVICE, LOCAL[0], LOCAL[1], REMOTE[0], REMOTE[1]];

/// The keys of a resource. OpenTelemetry's exporters send all but the first as tags.
const OF_RESOURCE: [&str; 5] = [
    "service.name",
    "service.version",
    "service.namespace",
    "deployment.environment.name",
    "deployment.environment",
];

/// The values of [`OF_RESOURCE`] and then of [`SCOPE_KEYS`]. An absent one is empty.
type Context<T> = [T; OF_RESOURCE.len() + SCOPE_KEYS.as_flattened().len()];

const KINDS: [(&str, SpanKind); 4] = [
    ("SERVER", SpanKind::Server),
    ("CLIENT", SpanKind::Client),
    ("PRODUCER", SpanKind::Producer),
    ("CONSUMER", SpanKind::Consumer),
];

/// An export request that is being written.
pub(super) struct Request<'c> {
    out: ProtobufWriter<'c>,
    left_out: LeftOut,
    /// The resource of the previous span, which the next one shares if it has the same context.
    resource: Option<OpenResource>,
}

struct OpenResource {
    context: Context<String>,
    /// The starts of its `ScopeSpans` and its `ResourceSpans`.
    starts: [usize; 2],
}

/// The facts that a span's tags give beside attributes.
#[derive(Default)]
struct Tagged<'a> {
    status: StatusCode,
    message: Cow<'a, str>,
    /// The keys of [`OF_ENDPOINTS`] that tags have. A tag comes before an endpoint.
    taken: Vec<&'static str>,
}

impl<'c> Request<'c> {
    pub(super) fn new(admit: &'c mut dyn FnMut(u64) -> bool) -> Self {
        Self {
            out: ProtobufWriter::new(admit),
            left_out: LeftOut::default(),
            resource: None,
        }
    }

    /// Forgets the spans that were added.
    pub(super) fn clear(&mut self) {
        self.out.clear();
        (self.left_out, self.resource) = (LeftOut::default(), None);
    }

    /// Takes credit for memory beside the output.
    pub(super) fn pay(&mut self, bytes: usize) -> Written {
        self.out.pay(bytes)
    }

    /// Adds a span, or `None` for a malformed one. It fails only without credit, and for a span of v1.
    pub(super) fn add(&mut self, span: Option<Span<'_>>) -> Written {
        let Some(span) = span else {
            if self.resource.is_none() {
                self.enter(Context::default())?;
            }
            return self.bytes(number::SPANS, MALFORMED);
        };
        if span.binary_annotations.is_some() {
            return Err(version_1());
        }
        let local: Endpoint<'_> = self
            .read("localEndpoint", span.local_endpoint, json::object)
            .unwrap_or_default();
        let service = self.read("serviceName", local.service_name, json::text);
        self.enter(context_of(service.unwrap_or_default(), span.tags)?)?;
        self.message(number::SPANS, |request| request.span(&span, &local))
    }

    /// Completes the request, given the result of reading the list.
    pub(super) fn finish(mut self, read: Written) -> Result<Transcoded, TranscodeError> {
        match read.and_then(|()| self.leave()) {
            Ok(()) => Ok(Transcoded {
                request: self.out.finish(),
                left_out: self.left_out,
            }),
            Err(_) if self.out.is_refused() => Err(TranscodeError::NoCredit),
            Err(error) => Err(TranscodeError::NoZipkin(error)),
        }
    }

    /// Begins a resource and a scope, unless they are open.
    fn enter(&mut self, context: Context<Cow<'_, str>>) -> Written {
        if self
            .resource
            .as_ref()
            .is_some_and(|open| open.context == context)
        {
            return Ok(());
        }
        self.leave()?;
        let (resource, scope) = context.split_at(OF_RESOURCE.len());
        let is_given = |text: &&Cow<'_, str>| !text.is_empty();
        let outer = self.out.open(number::RESOURCE_SPANS)?;
        if resource.iter().any(|text| is_given(&text)) {
            self.message(number::RESOURCE, |request| {
                request.texts(number::RESOURCE_ATTRIBUTES, &OF_RESOURCE, resource)
            })?;
        }
        let starts = [self.out.open(number::SCOPE_SPANS)?, outer];
        if scope.iter().any(|text| is_given(&text)) {
            self.message(number::SCOPE, |request| {
                for (forms, field) in scope
                    .chunks(2)
                    .zip([number::SCOPE_NAME, number::SCOPE_VERSION])
                {
                    if let Some(text) = forms.iter().find(is_given) {
                        request.bytes(field, text.as_bytes())?;
                    }
                }
                // These tell the rules which keys the name and the version come from.
                request.texts(number::SCOPE_ATTRIBUTES, SCOPE_KEYS.as_flattened(), scope)
            })?;
        }
        let context = context.map(Cow::into_owned);
        self.resource = Some(OpenResource { context, starts });
        Ok(())
    }

    /// Writes an attribute for each text that is not empty.
    fn texts(&mut self, field: u32, keys: &[&str], texts: &[Cow<'_, str>]) -> Written {
        let mut given = keys.iter().zip(texts).filter(|(_, text)| !text.is_empty());
        given.try_for_each(|(key, text)| self.text_attribute(field, key, text))
    }

    fn leave(&mut self) -> Written {
        let mut starts = self
            .resource
            .take()
            .into_iter()
            .flat_map(|open| open.starts);
        starts.try_for_each(|start| self.out.close(start))
    }

    fn span(&mut self, span: &Span<'_>, local: &Endpoint<'_>) -> Written {
        self.id::<16>(number::TRACE_ID, span.trace_id)?;
        self.id::<8>(number::SPAN_ID, span.id)?;
        self.id::<8>(number::PARENT_ID, span.parent_id)?;
        if let Some(name) = self.read("name", span.name, json::text) {
            self.bytes(number::NAME, name.as_bytes())?;
        }
        let kind = self
            .read("kind", span.kind, kind)
            .unwrap_or(SpanKind::Internal);
        self.out.varint(number::KIND, kind as u64)?;
        // The scanner could mistake a duration alone for a time.
        let start = self.read("timestamp", span.timestamp, json::nanos);
        if let Some(start) = start.filter(|start| *start > 0) {
            let duration = self.read("duration", span.duration, json::nanos);
            self.time(number::START, start)?;
            self.time(number::END, start.saturating_add(duration.unwrap_or(0)))?;
        } else {
            self.attribute(number::ATTRIBUTES, UNTIMED_KEY, |request| {
                request.out.varint(number::BOOLEAN, 1)
            })?;
        }
        let mut tagged = Tagged::default();
        if let Some(tags) = self.read("tags", span.tags, beginning('{')) {
            each_entry(tags, |key, value| self.tag(key, value, &mut tagged))?;
        }
        self.endpoints(local, span.remote_endpoint, &tagged.taken)?;
        if let Some(list) = self.read("annotations", span.annotations, beginning('[')) {
            each_element(list.get().as_bytes(), |one| self.annotation(one))?;
        }
        self.status(&tagged)
    }

    /// Writes an id, unless it is absent or zero.
    fn id<const BYTES: usize>(&mut self, field: u32, given: Given<'_>) -> Written {
        match given.map(json::id::<BYTES>) {
            Some(Some(id)) if id != [0; BYTES] => self.bytes(field, &id),
            Some(None) => self.bytes(field, INVALID_ID),
            _ => Ok(()),
        }
    }

    fn tag<'a>(&mut self, key: &str, value: &'a RawValue, tagged: &mut Tagged<'a>) -> Written {
        let Some(value) = json::text(value) else {
            self.left_out
                .note(|| "the value of a tag is no text".to_owned());
            return Ok(());
        };
        match (key, value.as_ref()) {
            ("error", "" | "true") | ("otel.status_code", "ERROR") => {
                tagged.status = StatusCode::Error
            }
            ("error", text) if text != "false" => {
                (tagged.status, tagged.message) = (StatusCode::Error, value)
            }
            ("otel.status_code", "OK") => tagged.status = tagged.status.max(StatusCode::Ok),
            _ => {
                let mut known = OF_ENDPOINTS.into_iter();
                let taken = known.find(|known| *known == key && !tagged.taken.contains(known));
                tagged.taken.extend(taken);
                self.text_attribute(number::ATTRIBUTES, key, &value)?;
            }
        }
        Ok(())
    }

    fn endpoints(&mut self, local: &Endpoint<'_>, remote: Given<'_>, taken: &[&str]) -> Written {
        let remote: Endpoint<'_> = self
            .read("remoteEndpoint", remote, json::object)
            .unwrap_or_default();
        let mut text = |name, key, given| match self.read(name, given, json::text) {
            Some(text) if !text.is_empty() && !taken.contains(&key) => {
                self.text_attribute(number::ATTRIBUTES, key, &text)
            }
            _ => Ok(()),
        };
        text("serviceName", PEER_SERVICE, remote.service_name)?;
        let both = [(local, LOCAL), (&remote, REMOTE)];
        for (endpoint, [key, _]) in both {
            match endpoint.ipv4.filter(|address| address.get() != "\"\"") {
                None => text("ipv6", key, endpoint.ipv6)?,
                given => text("ipv4", key, given)?,
            }
        }
        for (endpoint, [_, key]) in both {
            let port = self.read("port", endpoint.port, |port| {
                json::text(port)?.parse::<u16>().ok()
            });
            if let Some(port) = port.filter(|port| *port > 0 && !taken.contains(&key)) {
                self.attribute(number::ATTRIBUTES, key, |request| {
                    request.out.varint(number::INTEGER, port.into())
                })?;
            }
        }
        Ok(())
    }

    fn annotation(&mut self, element: &RawValue) -> Written {
        let Some(annotation) =
            self.read("annotations", Some(element), json::object::<Annotation<'_>>)
        else {
            return Ok(());
        };
        if annotation.endpoint.is_some() {
            return Err(version_1());
        }
        let time = self.read("timestamp", annotation.timestamp, json::nanos);
        let name = self.read("value", annotation.value, json::text);
        self.message(number::EVENTS, |request| {
            request.time(number::EVENT_TIME, time.unwrap_or(0))?;
            request.event(&name.unwrap_or_default())
        })
    }

    /// Writes the name and the attributes that the text of an annotation gives.
    fn event(&mut self, text: &str) -> Written {
        const FIELD: u32 = number::EVENT_ATTRIBUTES;
        if let Some((name, attributes)) = event(text) {
            self.bytes(number::EVENT_NAME, name.as_bytes())?;
            each_entry(attributes, |key, value| {
                self.attribute(FIELD, key, |request| request.value(value))
            })
        } else if let Some(mut attributes) = unescaped_exception(text) {
            self.bytes(number::EVENT_NAME, b"exception")?;
            attributes.try_for_each(|(key, value)| self.text_attribute(FIELD, key, value))
        } else {
            self.bytes(number::EVENT_NAME, text.as_bytes())
        }
    }

    /// Writes a value with its type. A list stays JSON, as it does in a tag.
    fn value(&mut self, value: &RawValue) -> Written {
        let json = value.get();
        if let Ok(holds) = json.parse::<bool>() {
            self.out.varint(number::BOOLEAN, holds.into())
        } else if let Ok(integer) = json.parse::<i64>() {
            self.out.varint(number::INTEGER, integer.cast_unsigned())
        } else if let Ok(double) = json.parse::<f64>() {
            self.out.scalar(
                number::DOUBLE,
                WireType::SixtyFourBit,
                &double.to_le_bytes(),
            )
        } else {
            self.bytes(
                number::TEXT,
                json::text(value).unwrap_or(json.into()).as_bytes(),
            )
        }
    }

    fn status(&mut self, tagged: &Tagged<'_>) -> Written {
        if tagged.status == StatusCode::Unset {
            return Ok(());
        }
        self.message(number::STATUS, |request| {
            if !tagged.message.is_empty() {
                request.bytes(number::STATUS_MESSAGE, tagged.message.as_bytes())?;
            }
            request
                .out
                .varint(number::STATUS_CODE, tagged.status as u64)
        })
    }

    /// The value of a field. One that `read` refuses is left out and reported.
    pub(super) fn read<'a, T>(
        &mut self,
        name: &str,
        given: Given<'a>,
        read: impl FnOnce(&'a RawValue) -> Option<T>,
    ) -> Option<T> {
        let value = read(given?);
        if value.is_none() {
            self.left_out
                .note(|| format!("`{name}` has a value that does not fit it"));
        }
        value
    }

    fn text_attribute(&mut self, field: u32, key: &str, text: &str) -> Written {
        self.attribute(field, key, |request| {
            request.bytes(number::TEXT, text.as_bytes())
        })
    }

    fn attribute(
        &mut self,
        field: u32,
        key: &str,
        value: impl FnOnce(&mut Self) -> Written,
    ) -> Written {
        self.message(field, |request| {
            request.bytes(number::KEY, key.as_bytes())?;
            request.message(number::VALUE, value)
        })
    }

    fn message(&mut self, field: u32, content: impl FnOnce(&mut Self) -> Written) -> Written {
        let start = self.out.open(field)?;
        content(self)?;
        self.out.close(start)
    }

    fn bytes(&mut self, field: u32, bytes: &[u8]) -> Written {
        self.out.scalar(field, WireType::LengthDelimited, bytes)
    }

    fn time(&mut self, field: u32, nanos: u64) -> Written {
        self.out
            .scalar(field, WireType::SixtyFourBit, &nanos.to_le_bytes())
    }
}

/// The tags stay on the span too. Their copies have the same keys, so the same rules apply to both.
fn context_of<'a>(
    service: Cow<'a, str>,
    tags: Given<'a>,
) -> serde_json::Result<Context<Cow<'a, str>>> {
    let mut context = Context::default();
    if let Some(tags) = tags.and_then(beginning('{')) {
        each_entry(tags, |key, value| {
            let mut places = OF_RESOURCE
                .iter()
                .chain(SCOPE_KEYS.as_flattened())
                .zip(&mut context);
            if let Some((_, place)) = places.find(|(known, _)| **known == key) {
                *place = json::text(value).unwrap_or_default();
            }
            Ok(())
        })?;
    }
    context[0] = service;
    Ok(context)
}

pub(super) fn kind(value: &RawValue) -> Option<SpanKind> {
    let name = json::text(value)?;
    let known = KINDS
        .iter()
        .find(|(known, _)| known.eq_ignore_ascii_case(&name));
    known.map(|(_, kind)| *kind)
}

/// Accepts an object or a list, by its first character.
pub(super) fn beginning(bracket: char) -> impl Fn(&RawValue) -> Option<&RawValue> {
    move |value| value.get().starts_with(bracket).then_some(value)
}

/// Read as v2, such a span would lose its service and its tags.
fn version_1() -> serde_json::Error {
    Error::custom("a span has the form of v1; set the reporter's encoding to JSON v2")
}
