//! The responses as Tempo's clients know them. The table is independent of the `.proto` file of the node, so a changed
//! number or name fails the tests.

use prost::bytes::Buf;
use prost::encoding::{decode_key, decode_varint};
use serde_json::{Map, Value, json};

/// A number, a name in JSON and a type. `*` marks a list, and a capital letter a message.
type Field = (u32, &'static str, &'static str);

fn fields(message: &str) -> &'static [Field] {
    match message {
        "Search" => &[(1, "traces", "*Trace"), (2, "metrics", "Jobs")],
        "Trace" => &[
            (1, "traceID", "string"),
            (2, "rootServiceName", "string"),
            (3, "rootTraceName", "string"),
            (4, "startTimeUnixNano", "int64"),
            (5, "durationMs", "int32"),
            (6, "spanSet", "SpanSet"),
            (7, "spanSets", "*SpanSet"),
            (8, "serviceStats", "StatsEntry"),
        ],
        "StatsEntry" => &[(1, "key", "string"), (2, "value", "Stats")],
        "Stats" => &[(1, "spanCount", "int32"), (2, "errorCount", "int32")],
        "SpanSet" => &[
            (1, "spans", "*Span"),
            (2, "matched", "int32"),
            (3, "attributes", "*Pair"),
        ],
        "Span" => &[
            (1, "spanID", "string"),
            (2, "name", "string"),
            (3, "startTimeUnixNano", "int64"),
            (4, "durationNanos", "int64"),
            (5, "attributes", "*Pair"),
        ],
        "Jobs" => &[
            (1, "inspectedTraces", "int32"),
            (2, "inspectedBytes", "int64"),
            (4, "completedJobs", "int32"),
            (5, "totalJobs", "int32"),
        ],
        "MetricsQueryRange" => &[
            (1, "series", "*Series"),
            (2, "metrics", "Jobs"),
            (4, "message", "string"),
        ],
        "Series" => &[
            (1, "labels", "*Pair"),
            (2, "samples", "*Sample"),
            (4, "exemplars", "*Exemplar"),
        ],
        "Sample" => &[(1, "value", "double"), (2, "timestampMs", "int64")],
        "Exemplar" => &[
            (1, "labels", "*Pair"),
            (2, "value", "double"),
            (3, "timestampMs", "int64"),
        ],
        "MetricsQueryInstant" => &[
            (1, "series", "*Instant"),
            (2, "metrics", "Jobs"),
            (4, "message", "string"),
        ],
        "Instant" => &[(1, "labels", "*Pair"), (2, "value", "double")],
        "SearchTags" => &[(1, "tagNames", "*string"), (2, "metrics", "ListJobs")],
        "SearchTagsV2" => &[(1, "scopes", "*Scope"), (2, "metrics", "ListJobs")],
        "Scope" => &[(1, "name", "string"), (2, "tags", "*string")],
        "SearchTagValues" => &[(1, "tagValues", "*string"), (2, "metrics", "ListJobs")],
        "SearchTagValuesV2" => &[(1, "tagValues", "*Typed"), (2, "metrics", "ListJobs")],
        "Typed" => &[(1, "type", "string"), (2, "value", "string")],
        "ListJobs" => &[
            (1, "inspectedBytes", "int64"),
            (2, "totalJobs", "int32"),
            (3, "completedJobs", "int32"),
        ],
        "Pair" => &[(1, "key", "string"), (2, "value", "Any")],
        "Any" => &[
            (1, "stringValue", "string"),
            (2, "boolValue", "bool"),
            (3, "intValue", "int64"),
            (4, "doubleValue", "double"),
            (5, "arrayValue", "Array"),
        ],
        "Array" => &[(1, "values", "*Any")],
        other => panic!("no message {other}"),
    }
}

/// The JSON that protobuf defines for a message. Like Grafana, it refuses unknown fields.
pub(super) fn decode(message: &str, mut bytes: &[u8]) -> Value {
    let mut object = Map::new();
    while !bytes.is_empty() {
        let (number, _) = decode_key(&mut bytes).unwrap();
        let field = fields(message).iter().find(|field| field.0 == number);
        let (_, name, kind) = field.unwrap_or_else(|| panic!("{message} has no field {number}"));
        let value = read(kind.trim_start_matches('*'), &mut bytes);
        let place = object.entry(*name);
        if kind.starts_with('*') {
            place
                .or_insert(json!([]))
                .as_array_mut()
                .unwrap()
                .push(value);
        } else if kind.ends_with("Entry") {
            place.or_insert(json!({}))[value["key"].as_str().unwrap()] = value["value"].clone();
        } else {
            place.or_insert(value);
        }
    }
    object.into()
}

fn read(kind: &str, bytes: &mut &[u8]) -> Value {
    if kind == "double" {
        return bytes.get_f64_le().into();
    }
    let number = decode_varint(bytes).unwrap();
    match kind {
        "bool" => (number != 0).into(),
        "int32" => number.into(),
        "int64" => number.cast_signed().to_string().into(),
        _ => {
            let content = bytes.split_off(..usize::try_from(number).unwrap()).unwrap();
            match kind {
                "string" => std::str::from_utf8(content).unwrap().into(),
                message => decode(message, content),
            }
        }
    }
}

/// A response without the defaults that protobuf leaves out, and without the count that depends on caches.
pub(super) fn comparable(value: &Value) -> Value {
    let defaults = [json!(""), json!(0), json!(0.0), json!("0"), json!([])];
    match value {
        Value::Array(items) => items.iter().map(comparable).collect(),
        Value::Object(fields) => {
            let kept = fields
                .iter()
                .filter(|(name, value)| *name != "inspectedBytes" && !defaults.contains(value));
            kept.map(|(name, value)| (name.clone(), comparable(value)))
                .collect()
        }
        other => other.clone(),
    }
}
