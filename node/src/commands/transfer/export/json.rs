//! The JSON columns of Parquet. Attributes are plain objects, so that SQL reads a value by its key.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use opentelemetry_proto::tonic::common::v1::any_value::Value;
use opentelemetry_proto::tonic::common::v1::{AnyValue, KeyValue};
use opentelemetry_proto::tonic::trace::v1::span::{Event, Link};
use serde::{Serialize, Serializer};

struct Attributes<'a>(&'a [KeyValue]);

struct Plain<'a>(&'a AnyValue);

impl Serialize for Attributes<'_> {
    fn serialize<S: Serializer>(&self, to: S) -> Result<S::Ok, S::Error> {
        let pairs = self.0.iter();
        to.collect_map(pairs.map(|pair| (&pair.key, pair.value.as_ref().map(Plain))))
    }
}

impl Serialize for Plain<'_> {
    fn serialize<S: Serializer>(&self, to: S) -> Result<S::Ok, S::Error> {
        match &self.0.value {
            Some(Value::StringValue(text)) => to.serialize_str(text),
            Some(Value::BoolValue(holds)) => to.serialize_bool(*holds),
            Some(Value::IntValue(number)) => to.serialize_i64(*number),
            Some(Value::DoubleValue(number)) => match *number {
                finite if finite.is_finite() => to.serialize_f64(finite),
                f64::INFINITY => to.serialize_str("Infinity"),
                f64::NEG_INFINITY => to.serialize_str("-Infinity"),
                _ => to.serialize_str("NaN"),
            },
            Some(Value::BytesValue(bytes)) => to.serialize_str(&STANDARD.encode(bytes)),
            Some(Value::ArrayValue(array)) => to.collect_seq(array.values.iter().map(Plain)),
            Some(Value::KvlistValue(map)) => Attributes(&map.values).serialize(to),
            _ => to.serialize_none(),
        }
    }
}

pub(super) fn attributes(attributes: &[KeyValue]) -> serde_json::Result<Vec<u8>> {
    serde_json::to_vec(&Attributes(attributes))
}

pub(super) fn events(events: &[Event]) -> serde_json::Result<Vec<u8>> {
    #[derive(Serialize)]
    struct Shown<'a> {
        time_unix_nano: u64,
        name: &'a str,
        attributes: Attributes<'a>,
    }
    let shown = events.iter().map(|event| Shown {
        time_unix_nano: event.time_unix_nano,
        name: &event.name,
        attributes: Attributes(&event.attributes),
    });
    serde_json::to_vec(&shown.collect::<Vec<_>>())
}

pub(super) fn links(links: &[Link]) -> serde_json::Result<Vec<u8>> {
    #[derive(Serialize)]
    struct Shown<'a> {
        trace_id: String,
        span_id: String,
        trace_state: &'a str,
        attributes: Attributes<'a>,
    }
    let shown = links.iter().map(|link| Shown {
        trace_id: const_hex::encode(&link.trace_id),
        span_id: const_hex::encode(&link.span_id),
        trace_state: &link.trace_state,
        attributes: Attributes(&link.attributes),
    });
    serde_json::to_vec(&shown.collect::<Vec<_>>())
}
