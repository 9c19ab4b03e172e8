//! Builds OTLP attributes and requests for the tests and benchmarks of all crates. The program does not contain it.

mod secret;

use opentelemetry_proto::tonic::common::v1::{AnyValue, KeyValue, any_value::Value};
use opentelemetry_proto::tonic::resource::v1::Resource;
use opentelemetry_proto::tonic::trace::v1::{ResourceSpans, ScopeSpans, Span, TracesData};
use prost::Message;
use xxhash_rust::xxh3::xxh3_64_with_seed;

pub use self::secret::has_secret;

/// An attribute of any type.
pub fn pair(key: &str, value: Value) -> KeyValue {
    KeyValue {
        key: key.to_owned(),
        value: Some(AnyValue { value: Some(value) }),
        ..KeyValue::default()
    }
}

/// A string attribute.
pub fn text(key: &str, value: impl Into<String>) -> KeyValue {
    pair(key, Value::StringValue(value.into()))
}

/// An integer attribute.
pub fn int(key: &str, value: u64) -> KeyValue {
    pair(key, Value::IntValue(value.cast_signed()))
}

/// Hexadecimal digits that the seed determines. They compress to half their size.
pub fn noise(seed: u64, digits: usize) -> String {
    let words =
        (0..digits.div_ceil(16) as u64).map(|at| xxh3_64_with_seed(&at.to_le_bytes(), seed));
    let mut text = const_hex::encode(Vec::from_iter(words.flat_map(u64::to_le_bytes)));
    text.truncate(digits);
    text
}

/// Spans without a resource and without a scope.
pub fn without_resource(spans: impl IntoIterator<Item = Span>) -> ResourceSpans {
    ResourceSpans {
        scope_spans: vec![ScopeSpans {
            spans: spans.into_iter().collect(),
            ..ScopeSpans::default()
        }],
        ..ResourceSpans::default()
    }
}

/// Spans of a resource with these attributes.
pub fn of_resource(
    attributes: Vec<KeyValue>,
    spans: impl IntoIterator<Item = Span>,
) -> ResourceSpans {
    ResourceSpans {
        resource: Some(Resource {
            attributes,
            ..Resource::default()
        }),
        ..without_resource(spans)
    }
}

/// Spans of a resource that has only the name of its service.
pub fn of_service(service: &str, spans: impl IntoIterator<Item = Span>) -> ResourceSpans {
    of_resource(vec![text("service.name", service)], spans)
}

/// The bytes of a `TracesData`, which are also those of an export request.
pub fn encoded(resources: impl IntoIterator<Item = ResourceSpans>) -> Vec<u8> {
    let resource_spans = resources.into_iter().collect();
    TracesData { resource_spans }.encode_to_vec()
}
