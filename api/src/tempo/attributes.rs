//! Converts the values of queries to attributes and labels.

use spandrel_model::query::Value;

use crate::wire::proto::tempo::any_value::Value as Typed;
use crate::wire::proto::tempo::{AnyValue, ArrayValue, KeyValue};

pub(super) fn attribute(key: &str, value: &Value) -> KeyValue {
    KeyValue {
        key: key.to_owned(),
        value: Some(any_value(value)),
    }
}

pub(super) fn attributes(pairs: &[(String, Value)]) -> Vec<KeyValue> {
    let pairs = pairs.iter();
    pairs.map(|(key, value)| attribute(key, value)).collect()
}

/// The types that OpenTelemetry lacks become text.
fn any_value(value: &Value) -> AnyValue {
    let typed = match value {
        Value::Nil => Typed::StringValue("nil".to_owned()),
        Value::Text(text) => Typed::StringValue(text.clone()),
        Value::Int(number) => Typed::IntValue(*number),
        Value::Float(number) => Typed::DoubleValue(*number),
        Value::Bool(holds) => Typed::BoolValue(*holds),
        Value::Duration(nanos) => Typed::StringValue(duration_text(*nanos)),
        Value::Status(status) => Typed::StringValue(status.as_str().to_owned()),
        Value::Kind(kind) => Typed::StringValue(kind.as_str().to_owned()),
        Value::List(elements) => Typed::ArrayValue(ArrayValue {
            values: elements.iter().map(any_value).collect(),
        }),
    };
    AnyValue { value: Some(typed) }
}

/// A duration as Go prints it, such as `1.5ms` and `1h0m2.5s`.
pub(super) fn duration_text(nanos: i64) -> String {
    const SECOND: u64 = 1_000_000_000;
    let decimal = |amount: u64, digits: u32| {
        let (per, width) = (10u64.pow(digits), digits as usize);
        let text = format!("{}.{:0width$}", amount / per, amount % per);
        text.trim_end_matches('0').trim_end_matches('.').to_owned()
    };
    let sign = if nanos < 0 { "-" } else { "" };
    let nanos = nanos.unsigned_abs();
    let (minutes, seconds) = (nanos / (60 * SECOND), decimal(nanos % (60 * SECOND), 9));
    match nanos {
        1..1_000 => format!("{sign}{nanos}ns"),
        1_000..1_000_000 => format!("{sign}{}µs", decimal(nanos, 3)),
        1_000_000..SECOND => format!("{sign}{}ms", decimal(nanos, 6)),
        _ if minutes == 0 => format!("{sign}{seconds}s"),
        _ if minutes < 60 => format!("{sign}{minutes}m{seconds}s"),
        _ => format!("{sign}{}h{}m{seconds}s", minutes / 60, minutes % 60),
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn durations_are_printed_as_in_go() {
        for (nanos, text) in [
            (0, "0s"),
            (-20, "-20ns"),
            (1_500, "1.5µs"),
            (100_000_000, "100ms"),
            (10_000_000_001, "10.000000001s"),
            (60_000_000_000, "1m0s"),
            (3_602_500_000_000, "1h0m2.5s"),
        ] {
            assert_eq!(duration_text(nanos), text);
        }
    }

    #[test]
    fn values_have_the_json_of_protobuf() {
        let list = Value::List(vec![Value::Bool(false), Value::Float(0.5)]);
        let elements = json!([{"boolValue": false}, {"doubleValue": 0.5}]);
        for (value, expected) in [
            (
                Value::Int(i64::MAX),
                json!({"intValue": "9223372036854775807"}),
            ),
            (Value::Float(f64::NAN), json!({"doubleValue": "NaN"})),
            (
                Value::Float(f64::NEG_INFINITY),
                json!({"doubleValue": "-Infinity"}),
            ),
            (Value::from(""), json!({"stringValue": ""})),
            (list, json!({"arrayValue": {"values": elements}})),
        ] {
            let written = serde_json::to_value(attribute("k", &value)).unwrap();
            assert_eq!(written, json!({"key": "k", "value": expected}));
        }
    }
}
