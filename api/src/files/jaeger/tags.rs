//! Reads Jaeger's tags and other values. One that does not fit its type is left out and counted.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use opentelemetry_proto::tonic::common::v1::any_value::Value as Any;
use opentelemetry_proto::tonic::common::v1::{AnyValue, KeyValue};
use serde_json::Value;

use crate::files::splitter::Stop;
use crate::files::{Extent, Found, Loss};
use crate::limits::MAX_FILE_NAME_BYTES;

/// The number of values that were left out, and the reason for the first one.
#[derive(Default)]
pub(super) struct Faults(Option<(u64, String)>);

impl Faults {
    pub(super) fn note(&mut self, reason: &str) {
        self.0.get_or_insert_with(|| (0, reason.to_owned())).0 += 1;
    }

    pub(super) fn report(
        self,
        line: u64,
        emit: &mut dyn FnMut(Found) -> Result<(), Stop>,
    ) -> Result<(), Stop> {
        let Some((values, reason)) = self.0 else {
            return Ok(());
        };
        emit(Found::Loss(Loss {
            line,
            extent: Extent::Values(values),
            reason,
        }))
    }

    /// A field of an object; `None` if it is absent or null, and with a fault if `read` refuses it.
    pub(super) fn field<'a, T>(
        &mut self,
        object: &'a Value,
        name: &str,
        read: impl FnOnce(&'a Value) -> Option<T>,
    ) -> Option<T> {
        let value = read(object.get(name).filter(|value| !value.is_null())?);
        if value.is_none() {
            self.note(&format!("`{name}` has a value that does not fit it"));
        }
        value
    }

    pub(super) fn text(&mut self, object: &Value, name: &str) -> String {
        self.field(object, name, text).unwrap_or_default()
    }

    pub(super) fn list<'a>(&mut self, object: &'a Value, name: &str) -> &'a [Value] {
        let list = self.field(object, name, Value::as_array);
        list.map_or(&[], Vec::as_slice)
    }
}

fn text(value: &Value) -> Option<String> {
    match value {
        Value::String(text) => Some(text.clone()),
        Value::Number(_) | Value::Bool(_) => Some(value.to_string()),
        _ => None,
    }
}

/// A number or boolean, also from text: Jaeger writes integers above 2^53 so.
pub(super) fn scalar<T: std::str::FromStr>(value: &Value) -> Option<T> {
    let text = text(value)?;
    text.strip_suffix(".0").unwrap_or(&text).parse().ok()
}

/// The tags in a field of an object.
pub(super) fn attributes(object: &Value, name: &str, faults: &mut Faults) -> Vec<KeyValue> {
    let mut attributes = Vec::new();
    for tag in faults.list(object, name) {
        let Some(key) = tag.get("key").and_then(Value::as_str) else {
            faults.note("a tag has no `key`");
            continue;
        };
        match tag_value(tag) {
            Some(value) => attributes.push(attribute(key, value)),
            None => {
                let key: String = key.chars().take(MAX_FILE_NAME_BYTES).collect();
                faults.note(&format!(
                    "the value of the tag `{key}` does not fit its type"
                ));
            }
        }
    }
    attributes
}

fn tag_value(tag: &Value) -> Option<Any> {
    let value = tag.get("value")?;
    let kind = tag.get("type").and_then(Value::as_str);
    match (kind.map(str::to_ascii_lowercase).as_deref(), value) {
        (Some("bool"), _) | (None, Value::Bool(_)) => scalar(value).map(Any::BoolValue),
        (Some("int64"), _) => scalar(value).map(Any::IntValue),
        (None, Value::Number(number)) if number.is_i64() => number.as_i64().map(Any::IntValue),
        (Some("float64"), _) | (None, Value::Number(_)) => scalar(value).map(Any::DoubleValue),
        (Some("binary"), _) => STANDARD.decode(value.as_str()?).ok().map(Any::BytesValue),
        (_, Value::Array(_) | Value::Object(_)) => Some(Any::StringValue(value.to_string())),
        _ => text(value).map(Any::StringValue),
    }
}

fn attribute(key: &str, value: Any) -> KeyValue {
    KeyValue {
        key: key.to_owned(),
        value: Some(AnyValue { value: Some(value) }),
        ..KeyValue::default()
    }
}

pub(super) fn text_attribute(key: &str, text: String) -> KeyValue {
    attribute(key, Any::StringValue(text))
}

/// Removes the first attribute with this key whose value `read` accepts, and returns the result.
pub(super) fn take<T>(
    attributes: &mut Vec<KeyValue>,
    key: &str,
    read: impl Fn(&Any) -> Option<T>,
) -> Option<T> {
    let all = attributes.iter().enumerate();
    let mut named = all.filter(|(_, attribute)| attribute.key == key);
    let (at, value) =
        named.find_map(|(at, one)| Some((at, read(one.value.as_ref()?.value.as_ref()?)?)))?;
    attributes.remove(at);
    Some(value)
}

pub(super) fn as_text(value: &Any) -> Option<String> {
    match value {
        Any::StringValue(text) => Some(text.clone()),
        _ => None,
    }
}
