//! Builds requests for the tests of the engine, and reads what it makes of them.

use opentelemetry_proto::tonic::common::v1::any_value::Value as Any;
use opentelemetry_proto::tonic::common::v1::{AnyValue, ArrayValue, KeyValue, KeyValueList};
use opentelemetry_proto::tonic::trace::v1::{Span, TracesData};
use spandrel_test_spans::of_resource;
pub(super) use spandrel_test_spans::{pair, text as attribute};

use crate::edits::{EditError, Edited, RuleEngine, RulesFile, TenantKey};
use crate::ids::TenantId;

pub(super) fn shop() -> TenantId {
    "shop".parse().unwrap()
}

pub(super) fn shop_key() -> TenantKey {
    TenantKey::new(&[7; 32], &shop())
}

pub(super) fn edit(rules: &str, request: &[u8]) -> Result<Option<Edited>, EditError> {
    let engine = RuleEngine::new(RulesFile::parse(rules).unwrap());
    engine.apply(request, &shop(), &shop_key(), &mut |_, _| {})
}

pub(super) fn text(text: &str) -> Any {
    Any::StringValue(text.to_owned())
}

pub(super) fn array(values: Vec<Any>) -> Any {
    let values = values
        .into_iter()
        .map(|value| AnyValue { value: Some(value) });
    Any::ArrayValue(ArrayValue {
        values: values.collect(),
    })
}

pub(super) fn map(values: Vec<KeyValue>) -> Any {
    Any::KvlistValue(KeyValueList { values })
}

/// A valid span with these attributes.
pub(super) fn span(attributes: Vec<KeyValue>) -> Span {
    Span {
        trace_id: vec![1; 16],
        span_id: vec![2; 8],
        name: "GET /users/17".to_owned(),
        attributes,
        ..Span::default()
    }
}

/// A request with one resource and one span.
pub(super) fn request(resource: Vec<KeyValue>, span: Span) -> TracesData {
    TracesData {
        resource_spans: vec![of_resource(resource, [span])],
    }
}

/// Attributes as `key=value`, with arrays in brackets and maps in braces.
pub(super) fn shown(attributes: &[KeyValue]) -> Vec<String> {
    let pair = |one: &KeyValue| format!("{}={}", one.key, shown_value(one.value.as_ref().unwrap()));
    attributes.iter().map(pair).collect()
}

fn shown_value(value: &AnyValue) -> String {
    match value.value.as_ref().unwrap() {
        Any::StringValue(text) => text.clone(),
        Any::IntValue(number) => format!("int {number}"),
        Any::ArrayValue(array) => {
            let elements: Vec<String> = array.values.iter().map(shown_value).collect();
            format!("[{}]", elements.join(" "))
        }
        Any::KvlistValue(map) => format!("{{{}}}", shown(&map.values).join(" ")),
        other => panic!("{other:?}"),
    }
}
