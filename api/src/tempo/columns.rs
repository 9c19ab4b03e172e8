//! Gives each attribute of a search one plain type. Grafana puts the values of a key into a column of one type, and has
//! none for arrays.

use std::collections::BTreeMap;
use std::mem::discriminant;

use serde_json::{Value, json};

use crate::wire::proto::tempo::TraceSearchMetadata;
use crate::wire::proto::tempo::any_value::Value as Typed;

/// Turns arrays into text, and all values of a key that has several types.
pub(super) fn unify(traces: &mut [TraceSearchMetadata]) {
    let mut columns = BTreeMap::<&str, Vec<&mut Typed>>::new();
    let sets = traces.iter_mut();
    for set in sets.flat_map(|trace| trace.span_sets.iter_mut().chain(&mut trace.span_set)) {
        let of_spans = set.spans.iter_mut().flat_map(|span| &mut span.attributes);
        for pair in of_spans.chain(&mut set.attributes) {
            let value = pair.value.as_mut().and_then(|any| any.value.as_mut());
            columns.entry(&pair.key).or_default().extend(value);
        }
    }
    for values in columns.into_values() {
        let first = values.first().map(|value| discriminant(&**value));
        let fits = |value: &Typed| {
            Some(discriminant(value)) == first && !matches!(value, Typed::ArrayValue(_))
        };
        if !values.iter().all(|value| fits(value)) {
            for value in values {
                *value = Typed::StringValue(text(value));
            }
        }
    }
}

fn text(value: &Typed) -> String {
    match as_json(value) {
        Value::String(text) => text,
        other => other.to_string(),
    }
}

fn as_json(value: &Typed) -> Value {
    match value {
        Typed::StringValue(text) => json!(text),
        Typed::BoolValue(holds) => json!(holds),
        Typed::IntValue(number) => json!(number),
        Typed::DoubleValue(number) if number.is_finite() => json!(number),
        Typed::DoubleValue(number) => json!(number.to_string()),
        Typed::ArrayValue(array) => {
            let elements = array.values.iter().filter_map(|any| any.value.as_ref());
            elements.map(as_json).collect()
        }
    }
}

#[cfg(test)]
mod tests {
    use spandrel_model::query::Value;

    use super::*;
    use crate::tempo::attributes::attribute;
    use crate::wire::proto::tempo::{Span, SpanSet};

    /// A trace whose span has these values for the keys `mixed`, `list` and `plain`.
    fn trace(values: [Value; 3]) -> TraceSearchMetadata {
        let pairs = ["mixed", "list", "plain"].into_iter().zip(values);
        let span = Span {
            attributes: pairs.map(|(key, value)| attribute(key, &value)).collect(),
            ..Span::default()
        };
        let set = SpanSet {
            spans: vec![span],
            ..SpanSet::default()
        };
        TraceSearchMetadata {
            span_set: Some(set.clone()),
            span_sets: vec![set],
            ..TraceSearchMetadata::default()
        }
    }

    #[test]
    fn arrays_and_the_values_of_a_key_with_several_types_become_text() {
        let list = Value::List(vec!["a".into(), Value::Float(0.5)]);
        let mut traces = [
            trace([Value::Int(200), list, Value::Int(1)]),
            trace(["ok".into(), Value::List(Vec::new()), Value::Int(2)]),
        ];
        unify(&mut traces);
        let expected = [
            trace(["200".into(), r#"["a",0.5]"#.into(), Value::Int(1)]),
            trace(["ok".into(), "[]".into(), Value::Int(2)]),
        ];
        assert_eq!(traces, expected);
    }
}
