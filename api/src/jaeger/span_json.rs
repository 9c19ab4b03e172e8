//! Gives spans and resources the form of v1, by OpenTelemetry's "Transformation to Jaeger". `files/jaeger` reverses it.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use opentelemetry_proto::tonic::common::v1::any_value::Value as Any;
use opentelemetry_proto::tonic::common::v1::{AnyValue, InstrumentationScope, KeyValue};
use opentelemetry_proto::tonic::resource::v1::Resource;
use opentelemetry_proto::tonic::trace::v1::Span;
use opentelemetry_proto::tonic::trace::v1::span::{Event, Link};
use opentelemetry_proto::tonic::trace::v1::status::StatusCode;
use serde::Serialize;
use serde_json::{Value, json};
use spandrel_model::batch::SpanKind;

use super::answer::short_id;

/// The greatest integer that JavaScript reads exactly. Jaeger writes greater ones as text.
const MAX_SAFE_INTEGER: u64 = (1 << 53) - 1;
/// The one flag that Jaeger and W3C Trace Context share.
const SAMPLED: u32 = 1;

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct JaegerSpan<'a> {
    #[serde(rename = "traceID")]
    trace_id: String,
    #[serde(rename = "spanID")]
    span_id: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    flags: Option<u32>,
    operation_name: &'a str,
    references: Vec<Reference>,
    start_time: u64,
    duration: u64,
    tags: Vec<Tag<'a>>,
    logs: Vec<Log<'a>>,
    #[serde(rename = "processID")]
    pub(super) process_id: String,
    pub(super) warnings: Option<&'a [String]>,
}

#[derive(Serialize)]
struct Reference {
    #[serde(rename = "refType")]
    ref_type: &'static str,
    #[serde(rename = "traceID")]
    trace_id: String,
    #[serde(rename = "spanID")]
    span_id: String,
}

#[derive(Serialize)]
struct Tag<'a> {
    key: &'a str,
    r#type: &'static str,
    value: Value,
}

#[derive(Serialize)]
struct Log<'a> {
    timestamp: u64,
    fields: Vec<Tag<'a>>,
}

impl<'a> JaegerSpan<'a> {
    /// A span with the id and the parent that it is shown with, and without its process.
    pub(super) fn new(
        span: &'a Span,
        scope: &'a InstrumentationScope,
        (id, parent_id): (u64, u64),
    ) -> Self {
        let parent = (parent_id != 0).then(|| Reference {
            ref_type: "CHILD_OF",
            trace_id: short_id(&span.trace_id),
            span_id: format!("{parent_id:016x}"),
        });
        let attributes = span.attributes.iter().chain(&scope.attributes).map(tag);
        Self {
            trace_id: short_id(&span.trace_id),
            span_id: format!("{id:016x}"),
            flags: (span.flags & SAMPLED != 0).then_some(SAMPLED),
            operation_name: &span.name,
            references: parent
                .into_iter()
                .chain(span.links.iter().map(reference))
                .collect(),
            start_time: span.start_time_unix_nano / 1_000,
            duration: span
                .end_time_unix_nano
                .saturating_sub(span.start_time_unix_nano)
                / 1_000,
            tags: attributes.chain(fields_as_tags(span, scope)).collect(),
            logs: span.events.iter().map(log).collect(),
            process_id: String::new(),
            warnings: None,
        }
    }
}

/// The process of a resource whose service has this name.
pub(super) fn process(service: &str, resource: &Resource) -> Value {
    let others = resource
        .attributes
        .iter()
        .filter(|attribute| attribute.key != "service.name");
    json!({"serviceName": service, "tags": Vec::from_iter(others.map(tag))})
}

/// The tags for those fields of OTLP that Jaeger's spans lack.
fn fields_as_tags<'a>(span: &Span, scope: &InstrumentationScope) -> impl Iterator<Item = Tag<'a>> {
    let status = span.status.clone().unwrap_or_default();
    let kind = Some(SpanKind::from_wire(span.kind)).filter(|kind| *kind != SpanKind::Unspecified);
    let code = match status.code() {
        StatusCode::Unset => "",
        StatusCode::Ok => "OK",
        StatusCode::Error => "ERROR",
    };
    let texts = [
        ("otel.scope.name", scope.name.as_str()),
        ("otel.scope.version", &scope.version),
        ("span.kind", kind.map_or("", SpanKind::as_str)),
        ("otel.status_code", code),
        ("otel.status_description", &status.message),
        ("w3c.tracestate", &span.trace_state),
    ];
    let counts = [
        (
            "otel.dropped_attributes_count",
            span.dropped_attributes_count,
        ),
        ("otel.dropped_events_count", span.dropped_events_count),
        ("otel.dropped_links_count", span.dropped_links_count),
    ];
    let texts = texts.map(|(key, text)| (!text.is_empty()).then(|| typed(key, "string", text)));
    let counts = counts.map(|(key, count)| (count > 0).then(|| typed(key, "int64", count)));
    let error = (status.code() == StatusCode::Error).then(|| typed("error", "bool", true));
    texts.into_iter().chain([error]).chain(counts).flatten()
}

fn reference(link: &Link) -> Reference {
    let says_child = |one: &KeyValue| {
        one.key == "opentracing.ref_type" && plain(one.value.as_ref()) == "child_of"
    };
    let is_child = link.attributes.iter().any(says_child);
    Reference {
        ref_type: if is_child { "CHILD_OF" } else { "FOLLOWS_FROM" },
        trace_id: short_id(&link.trace_id),
        span_id: const_hex::encode(&link.span_id),
    }
}

fn log(event: &Event) -> Log<'_> {
    let name = (!event.name.is_empty()).then(|| typed("event", "string", event.name.as_str()));
    Log {
        timestamp: event.time_unix_nano / 1_000,
        fields: name
            .into_iter()
            .chain(event.attributes.iter().map(tag))
            .collect(),
    }
}

fn typed<'a>(key: &'a str, r#type: &'static str, value: impl Into<Value>) -> Tag<'a> {
    let value = value.into();
    Tag { key, r#type, value }
}

fn tag(attribute: &KeyValue) -> Tag<'_> {
    let (key, value) = (attribute.key.as_str(), plain(attribute.value.as_ref()));
    match attribute.value.as_ref().and_then(|any| any.value.as_ref()) {
        Some(Any::BoolValue(_)) => typed(key, "bool", value),
        Some(Any::IntValue(number)) if number.unsigned_abs() > MAX_SAFE_INTEGER => {
            typed(key, "int64", number.to_string())
        }
        Some(Any::IntValue(_)) => typed(key, "int64", value),
        Some(Any::DoubleValue(number)) if number.is_finite() => typed(key, "float64", value),
        Some(Any::BytesValue(_)) => typed(key, "binary", value),
        _ => match value {
            Value::String(_) => typed(key, "string", value),
            Value::Null => typed(key, "string", ""),
            nested => typed(key, "string", nested.to_string()),
        },
    }
}

/// A value as plain JSON. The scanner has bounded its depth.
fn plain(value: Option<&AnyValue>) -> Value {
    match value.and_then(|any| any.value.as_ref()) {
        Some(Any::StringValue(text)) => text.as_str().into(),
        Some(Any::BoolValue(value)) => (*value).into(),
        Some(Any::IntValue(number)) => (*number).into(),
        Some(Any::DoubleValue(number)) if number.is_finite() => (*number).into(),
        Some(Any::DoubleValue(number)) => number.to_string().into(),
        Some(Any::BytesValue(bytes)) => STANDARD.encode(bytes).into(),
        Some(Any::ArrayValue(list)) => list.values.iter().map(|one| plain(Some(one))).collect(),
        Some(Any::KvlistValue(map)) => {
            let entries = map.values.iter();
            entries
                .map(|entry| (entry.key.as_str(), plain(entry.value.as_ref())))
                .collect()
        }
        Some(Any::StringValueStrindex(_)) | None => Value::Null,
    }
}
