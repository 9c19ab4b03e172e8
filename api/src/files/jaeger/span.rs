//! Converts a span of Jaeger. The tags that stand for fields of OTLP become these fields again.

use opentelemetry_proto::tonic::common::v1::any_value::Value as Any;
use opentelemetry_proto::tonic::common::v1::{InstrumentationScope, KeyValue};
use opentelemetry_proto::tonic::trace::v1::span::{Event, Link, SpanKind};
use opentelemetry_proto::tonic::trace::v1::status::StatusCode;
use opentelemetry_proto::tonic::trace::v1::{Span, Status};
use serde_json::Value;

use super::tags::{Faults, as_text, attributes, scalar, take, text_attribute};

const TRACE_ID_BYTES: usize = 16;
const SPAN_ID_BYTES: usize = 8;
/// The one flag that Jaeger and W3C Trace Context share.
const SAMPLED: u32 = 1;

/// The span and its scope, or the reason why it is none.
pub(super) fn convert(
    json: &Value,
    faults: &mut Faults,
) -> Result<(Span, InstrumentationScope), String> {
    let required = |name: &str, bytes| {
        let id = json.get(name).and_then(|text| id(text, bytes));
        id.ok_or_else(|| format!("a span of Jaeger has no valid `{name}`"))
    };
    let trace_id = required("traceID", TRACE_ID_BYTES)?;
    let span_id = required("spanID", SPAN_ID_BYTES)?;
    let (parent_span_id, links) = references(json, &trace_id, faults);
    let start = faults.field(json, "startTime", nanos).unwrap_or(0);
    let duration = faults.field(json, "duration", nanos).unwrap_or(0);
    let mut tags = attributes(json, "tags", faults);
    let scope = scope(&mut tags);
    let mut count = |key| {
        let count = take(&mut tags, key, |value| match value {
            Any::IntValue(count) => u32::try_from(*count).ok(),
            _ => None,
        });
        count.unwrap_or(0)
    };
    let logs = faults.list(json, "logs").iter();
    let span = Span {
        trace_id,
        span_id,
        parent_span_id,
        links,
        flags: faults.field(json, "flags", scalar::<u32>).unwrap_or(0) & SAMPLED,
        name: faults.text(json, "operationName"),
        start_time_unix_nano: start,
        end_time_unix_nano: start.saturating_add(duration),
        events: logs.map(|log| event(log, faults)).collect(),
        dropped_attributes_count: count("otel.dropped_attributes_count"),
        dropped_events_count: count("otel.dropped_events_count"),
        dropped_links_count: count("otel.dropped_links_count"),
        trace_state: take(&mut tags, "w3c.tracestate", as_text).unwrap_or_default(),
        kind: take(&mut tags, "span.kind", kind)
            .unwrap_or_default()
            .into(),
        status: status(&mut tags),
        attributes: tags,
    };
    Ok((span, scope))
}

/// An id from hexadecimal digits. Jaeger leaves out leading zeros.
fn id(text: &Value, bytes: usize) -> Option<Vec<u8>> {
    let digits = text.as_str()?;
    let is_hex = digits.bytes().all(|digit| digit.is_ascii_hexdigit());
    let fits = is_hex && (1..=2 * bytes).contains(&digits.len());
    let padded = fits.then(|| format!("{digits:0>width$}", width = 2 * bytes))?;
    const_hex::decode(padded).ok()
}

/// Nanoseconds from microseconds, which may have a fraction.
fn nanos(micros: &Value) -> Option<u64> {
    if let Some(micros) = scalar::<u64>(micros) {
        return micros.checked_mul(1_000);
    }
    let micros = scalar::<f64>(micros).filter(|micros| (0.0..1e16).contains(micros))?;
    // The value is within the range of the type.
    #[allow(clippy::cast_possible_truncation, clippy::cast_sign_loss)]
    Some(micros as u64 * 1_000 + (micros.fract() * 1e3).round() as u64)
}

/// The parent, and the other references as links. As in Jaeger, the parent is the first `CHILD_OF` within the trace, or
/// else the first other reference within it.
fn references(json: &Value, trace_id: &[u8], faults: &mut Faults) -> (Vec<u8>, Vec<Link>) {
    let mut links = Vec::new();
    for reference in faults.list(json, "references") {
        let read = |name, bytes| id(reference.get(name)?, bytes);
        let ids = read("traceID", TRACE_ID_BYTES).zip(read("spanID", SPAN_ID_BYTES));
        let is_child = reference.get("refType").and_then(Value::as_str) != Some("FOLLOWS_FROM");
        match ids {
            Some((trace_id, span_id)) => links.push((is_child, trace_id, span_id)),
            None => faults.note("a reference has no valid ids"),
        }
    }
    let within = |is_child| {
        let mut links = links.iter();
        links.position(|link| link.0 == is_child && link.1 == trace_id)
    };
    let parent = match within(true).or_else(|| within(false)) {
        Some(at) => Some(links.remove(at).2),
        None => faults.field(json, "parentSpanID", |text| match text.as_str()? {
            "" => Some(Vec::new()),
            _ => id(text, SPAN_ID_BYTES),
        }),
    };
    let parent = parent.filter(|id| id.iter().any(|byte| *byte != 0));
    let link = |(is_child, trace_id, span_id)| {
        let kind = if is_child { "child_of" } else { "follows_from" };
        Link {
            trace_id,
            span_id,
            attributes: vec![text_attribute("opentracing.ref_type", kind.to_owned())],
            ..Link::default()
        }
    };
    let links = links.into_iter().map(link).collect();
    (parent.unwrap_or_default(), links)
}

fn event(log: &Value, faults: &mut Faults) -> Event {
    let mut fields = attributes(log, "fields", faults);
    Event {
        time_unix_nano: faults.field(log, "timestamp", nanos).unwrap_or(0),
        name: take(&mut fields, "event", as_text).unwrap_or_default(),
        attributes: fields,
        ..Event::default()
    }
}

fn scope(tags: &mut Vec<KeyValue>) -> InstrumentationScope {
    let mut field = |name: &str| {
        let present = take(tags, &format!("otel.scope.{name}"), as_text);
        let former = take(tags, &format!("otel.library.{name}"), as_text);
        present.or(former).unwrap_or_default()
    };
    InstrumentationScope {
        name: field("name"),
        version: field("version"),
        ..InstrumentationScope::default()
    }
}

fn kind(value: &Any) -> Option<SpanKind> {
    let name = as_text(value)?.to_ascii_uppercase();
    SpanKind::from_str_name(&format!("SPAN_KIND_{name}"))
}

fn status(tags: &mut Vec<KeyValue>) -> Option<Status> {
    let named = take(tags, "otel.status_code", |value| {
        let name = as_text(value)?.to_ascii_uppercase();
        StatusCode::from_str_name(&format!("STATUS_CODE_{name}"))
    });
    let failed = take(tags, "error", |value| {
        let is_true = *value == Any::BoolValue(true) || as_text(value)? == "true";
        is_true.then_some(StatusCode::Error)
    });
    Some(Status {
        code: failed.or(named)?.into(),
        message: take(tags, "otel.status_description", as_text).unwrap_or_default(),
    })
}
