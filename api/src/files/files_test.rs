//! Tests each form of file, the ways in which it is saved, and its faults.

use std::io::Write;

use opentelemetry_proto::tonic::trace::v1::TracesData;
use prost::Message;
use serde_json::{Value, json};

use super::*;

const TRACE: &str = "5b8efff798038103d269b633813fc60c";

/// Gives one byte at a time, so that every value crosses the end of a buffer.
struct Trickle<'a>(&'a [u8]);

impl Read for Trickle<'_> {
    fn read(&mut self, into: &mut [u8]) -> io::Result<usize> {
        self.0.by_ref().take(1).read(into)
    }
}

fn outcome(file: impl Read) -> (Vec<u8>, Vec<Loss>) {
    let (mut spans, mut losses) = (Vec::new(), Vec::new());
    let mut visit = |found| {
        match found {
            Found::Spans(more) => spans.extend_from_slice(&more),
            Found::Loss(loss) => losses.push(loss),
        }
        ControlFlow::Continue(())
    };
    read(file, &mut visit).unwrap();
    (spans, losses)
}

/// The `resourceSpans` of a file in OTLP's JSON, and its losses.
fn converted(file: impl AsRef<[u8]>) -> (Value, Vec<Loss>) {
    let (spans, losses) = outcome(file.as_ref());
    assert_eq!(
        outcome(Trickle(file.as_ref())),
        (spans.clone(), losses.clone())
    );
    let spans = TracesData::decode(spans.as_slice())
        .unwrap()
        .encode_to_vec();
    let mut line: Value = serde_json::from_slice(&otlp_line(&spans)).unwrap();
    (line["resourceSpans"].take(), losses)
}

fn resource(name: &str) -> Value {
    json!({
        "resource": {"attributes": [{"key": "service.name", "value": {"stringValue": "shop"}}]},
        "scopeSpans": [{"scope": {"name": "lib"}, "spans": [
            {"traceId": TRACE, "spanId": "eee19b7ec3c1b174", "name": name, "kind": 2, "startTimeUnixNano": "5"}
        ]}],
    })
}

fn request(name: &str) -> String {
    json!({"resourceSpans": [resource(name)]}).to_string()
}

fn gzipped(bytes: &[u8]) -> Vec<u8> {
    let mut encoder = flate2::write::GzEncoder::new(Vec::new(), flate2::Compression::fast());
    encoder.write_all(bytes).unwrap();
    encoder.finish().unwrap()
}

#[test]
fn all_forms_of_otlp_give_the_same_spans() {
    let one = resource("a");
    let tempo = json!({
        "instrumentationLibrarySpans": [{"instrumentationLibrary": {"name": "lib"}, "spans": [{
            "traceId": "W47/95gDgQPSabYzgT/GDA==", "spanId": "7uGbfsPBsXQ=", "name": "a",
            "kind": "SPAN_KIND_SERVER", "startTimeUnixNano": 5,
        }]}],
        "resource": one["resource"],
    });
    for document in [
        json!({"resourceSpans": [one]}),
        json!({"resource_spans": [one]}),
        json!([{"resourceSpans": [one]}, {}]),
        json!({"batches": [tempo]}),
        json!({"trace": {"resourceSpans": [tempo]}, "metrics": {"inspectedBytes": "7"}}),
        json!({"result": {"resourceSpans": [one]}}),
        json!({"traceId": TRACE, "complete": true, "missing": [], "spanCount": 1, "trace": {"resourceSpans": [one]}}),
    ] {
        assert_eq!(converted(document.to_string()), (json!([one]), vec![]));
        assert_eq!(converted(format!("{document:#}")), (json!([one]), vec![]));
    }
}

#[test]
fn files_are_read_as_people_save_them() {
    // The emoji lie on both sides of the end of a buffer of UTF-16.
    let name = format!("{0}x{0} \"{{[\\", "😀".repeat(17_000));
    let lines = format!("{}\r\n\r\n{}", request(&name), request("b"));
    let marked = format!("\u{feff}{lines}");
    let utf16 = |text: &str, unit: fn(u16) -> [u8; 2]| -> Vec<u8> {
        text.encode_utf16().flat_map(unit).collect()
    };
    for file in [
        lines.clone().into_bytes(),
        marked.replace("\r\n", "\n\u{feff}").into_bytes(),
        utf16(&marked, u16::to_le_bytes),
        gzipped(&utf16(&marked, u16::to_be_bytes)),
        [
            gzipped(request(&name).as_bytes()),
            gzipped(request("b").as_bytes()),
        ]
        .concat(),
    ] {
        assert!(converted(file) == (json!([resource(&name), resource("b")]), vec![]));
    }
    let half = request("a").replace(r#""a""#, r#""\ud83d""#);
    assert_eq!(converted(half).0, json!([resource("\u{fffd}")]));
}

#[test]
fn a_line_that_is_cut_off_anywhere_is_reported_and_reading_goes_on() {
    let cut = request("cut");
    for length in 1..cut.len() {
        let lines = [&request("a"), &cut[..length], &request("b"), &request("c")];
        let (spans, losses) = converted(lines.join("\n"));
        let spans = spans.as_array().unwrap();
        assert!(
            losses
                .iter()
                .any(|loss| (loss.line, loss.extent) == (2, Extent::Text))
        );
        assert_eq!(
            (&spans[0], spans.last()),
            (&resource("a"), Some(&resource("c")))
        );
        // After these signs the next line is a valid continuation.
        assert!(spans.contains(&resource("b")) || cut[..length].ends_with(['[', ',', ':']));
    }
}

#[test]
fn a_fault_costs_only_its_value_or_resource() {
    let wrong = resource("b")
        .to_string()
        .replace(r#""kind":2"#, r#""kind":2,"flags":[]"#);
    let file = format!(
        "{{\"batches\":[{},\n{wrong},\n{{\"scopeSpans\":7}},\n{{\"scopeSpans\":[{{\"spans\":[7]}}]}}]}}",
        resource("a")
    );
    let (spans, losses) = converted(file);
    assert_eq!((&spans[0], &spans[1]), (&resource("a"), &resource("b")));
    let places: Vec<_> = losses.iter().map(|loss| (loss.line, loss.extent)).collect();
    assert_eq!(
        places,
        [(2, Extent::Values(1)), (3, Extent::Text), (4, Extent::Text)]
    );
}

/// The lines of metrics and logs made an import fail, and a file that logrotate had emptied was read as UTF-16.
#[test]
fn other_signals_and_zeros_of_a_collector_cost_nothing() {
    let others = "{\"resourceMetrics\":[{}]}\n{\"resourceLogs\":[]}\n{\"dictionary\":{},\"resourceProfiles\":[]}";
    let expected = json!([resource("a"), resource("b")]);
    for zeros in [0, 1, 2, 3, 4, 5, 70_000].map(|count| "\0".repeat(count)) {
        let file = format!("{zeros}{}\n{others}\n{zeros}{}", request("a"), request("b"));
        assert_eq!(
            converted(&file),
            (expected.clone(), vec![]),
            "{}",
            zeros.len()
        );
        assert_eq!(converted(gzipped(file.as_bytes())).0, expected);
    }
    let cut = format!(
        "{}\0\0{}\n{}",
        &request("cut")[..40],
        request("a"),
        request("b")
    );
    let (spans, losses) = converted(cut);
    assert_eq!((spans, losses.len()), (expected, 1));
}

fn zipkin_span(id: u8) -> Value {
    json!({
        "traceId": TRACE, "id": format!("{id:016x}"), "name": format!("span {id}"), "kind": "SERVER", "debug": true,
        "timestamp": 1_700_000_000_000_000_u64, "duration": 5, "localEndpoint": {"serviceName": "shop"},
        "tags": {"data": "[]"},
    })
}

/// The name, the service and the number of attributes of each span, and the extents of the losses.
fn zipkin_outcome(file: impl AsRef<[u8]>) -> (Vec<String>, Vec<Extent>) {
    let (resources, losses) = converted(file);
    let mut spans = Vec::new();
    for resource in resources.as_array().unwrap() {
        let service = &resource["resource"]["attributes"][0]["value"]["stringValue"];
        for span in resource["scopeSpans"][0]["spans"].as_array().unwrap() {
            let attributes = span["attributes"].as_array().unwrap().len();
            spans.push(format!("{} {service} {attributes}", span["name"]).replace('"', ""));
        }
    }
    (spans, losses.iter().map(|loss| loss.extent).collect())
}

#[test]
fn zipkin_has_lists_of_spans_and_of_traces() {
    let [a, b] = [1, 2].map(zipkin_span);
    let expected = vec!["span 1 shop 1".to_owned(), "span 2 shop 1".to_owned()];
    for file in [
        json!([a, b]).to_string(),
        format!("{:#}", json!([[a], [], [b]])),
        format!("[{a}]\n[{b}]"),
        format!("{a}\n{b}"),
    ] {
        assert_eq!(zipkin_outcome(&file), (expected.clone(), vec![]), "{file}");
    }
    let part = json!({"traceId": TRACE, "id": a["id"], "tags": {"late": "1"}});
    assert_eq!(
        zipkin_outcome(json!([part, a]).to_string()).0,
        ["span 1 shop 2"]
    );
}

#[test]
fn a_span_of_zipkin_without_a_time_gets_the_start_of_its_trace() {
    let [root, mut child] = [1, 2].map(zipkin_span);
    child.as_object_mut().unwrap().remove("timestamp");
    let (resources, _) = converted(json!([root, child]).to_string());
    let starts = resources.to_string();
    let starts = starts.matches(r#""startTimeUnixNano":"1700000000000000000""#);
    assert_eq!(starts.count(), 2, "{resources}");
}

#[test]
fn a_fault_of_zipkin_costs_only_its_value_or_span() {
    let [a, mut b, c] = [1, 2, 3].map(zipkin_span);
    b["duration"] = json!([]);
    let invalid = c.to_string().replace(":5,", ":five,");
    let (spans, extents) = zipkin_outcome(format!("[{a},{invalid},{b},{{\"cut"));
    assert_eq!(spans, ["span 1 shop 1", "span 2 shop 1"]);
    assert_eq!(extents, [Extent::Span, Extent::Text, Extent::Values(1)]);
}

#[test]
fn other_files_are_named() {
    let deep = "[".repeat(100_000);
    for (file, reason) in [
        (r#"[{"traceId":"1","name":"found"}]"#, "none of the fields"),
        (r#"[{"traceId":"1","id":"2","binaryAnnotations":[]}]"#, "v1"),
        (r#"{"batches":{}}"#, "none of the fields"),
        ("<html>\n</html>", "no valid JSON"),
        (&deep, "breaks off"),
    ] {
        let (spans, losses) = converted(file);
        assert!(spans == json!([]) && losses.len() == 1, "{losses:?}");
        assert!(losses[0].reason.contains(reason), "{losses:?}");
    }
    let error = |file: &[u8]| read(file, &mut |_| ControlFlow::Continue(())).unwrap_err();
    assert!(error(b"PAR1").to_string().contains("--format otlp"));
    assert!(
        error(b"\0\0\x01\x07\n\x84")
            .to_string()
            .contains("`format: proto`")
    );
    let packed = gzipped(request("a").as_bytes());
    assert_eq!(
        error(&packed[..packed.len() - 20]).kind(),
        io::ErrorKind::UnexpectedEof
    );
}

fn jaeger_trace(spans: &Value) -> Value {
    let tags = json!([{"key": "host", "type": "string", "value": "a1"}]);
    json!({"traceID": "abc", "spans": spans, "processes": {"p1": {"serviceName": "shop", "tags": tags}}, "warnings": null})
}

#[test]
fn jaeger_tags_become_the_fields_of_otlp() {
    let tag =
        |key: &str, kind: &str, value: Value| json!({"key": key, "type": kind, "value": value});
    let text = |key: &str, value: &str| tag(key, "string", value.into());
    let trace = jaeger_trace(&json!([{
        "traceID": "abc", "spanID": "2", "operationName": "pay", "flags": 3, "processID": "p1",
        "startTime": 1_700_000_000_000_001_u64, "duration": 1.5,
        "references": [
            {"refType": "FOLLOWS_FROM", "traceID": "abc", "spanID": "9"},
            {"refType": "CHILD_OF", "traceID": "0abc", "spanID": "1"},
        ],
        "tags": [
            text("span.kind", "client"), tag("error", "bool", true.into()), text("otel.status_description", "no"),
            text("otel.library.name", "lib"), text("otel.scope.version", "1.0"), text("w3c.tracestate", "a=b"),
            tag("large", "int64", "9007199254740993".into()), tag("ratio", "float64", 2.into()),
            tag("raw", "binary", "AQI=".into()), tag("otel.dropped_events_count", "int64", 4.into()),
        ],
        "logs": [{"timestamp": 7, "fields": [text("event", "retry"), tag("last", "bool", false.into())]}],
    }]));
    let pair = |key: &str, kind: &str, value: Value| json!({"key": key, "value": {kind: value}});
    let trace_id = format!("{:0>32}", "abc");
    let expected = json!([{
        "resource": {"attributes": [
            pair("service.name", "stringValue", "shop".into()), pair("host", "stringValue", "a1".into()),
        ]},
        "scopeSpans": [{"scope": {"name": "lib", "version": "1.0"}, "spans": [{
            "traceId": trace_id, "spanId": "0000000000000002", "parentSpanId": "0000000000000001",
            "traceState": "a=b", "flags": 1, "name": "pay", "kind": 3, "status": {"code": 2, "message": "no"},
            "startTimeUnixNano": "1700000000000001000", "endTimeUnixNano": "1700000000000002500",
            "attributes": [
                pair("large", "intValue", "9007199254740993".into()), pair("ratio", "doubleValue", 2.0.into()),
                pair("raw", "bytesValue", "AQI=".into()),
            ],
            "events": [{"timeUnixNano": "7000", "name": "retry", "attributes": [pair("last", "boolValue", false.into())]}],
            "droppedEventsCount": 4,
            "links": [{"traceId": trace_id, "spanId": "0000000000000009", "attributes": [
                pair("opentracing.ref_type", "stringValue", "follows_from".into()),
            ]}],
        }]}],
    }]);
    for document in [json!({"data": [trace], "total": 0, "errors": null}), trace] {
        assert_eq!(converted(document.to_string()), (expected.clone(), vec![]));
    }
}

#[test]
fn a_fault_of_jaeger_costs_only_its_value_or_span() {
    let tags = json!([{"key": "n", "type": "int64", "value": "many"}, {"key": "good", "value": 1}]);
    let trace = jaeger_trace(&json!([
        {"traceID": "abc", "spanID": "no id", "processID": "p1"},
        {"traceID": "abc", "spanID": "2", "processID": "p1", "tags": tags, "duration": -1},
        7,
    ]));
    let (spans, losses) = converted(trace.to_string());
    let extents: Vec<_> = losses.iter().map(|loss| loss.extent).collect();
    assert_eq!(extents, [Extent::Span, Extent::Values(2), Extent::Span]);
    let kept = &spans[0]["scopeSpans"][0]["spans"][0]["attributes"];
    assert_eq!(*kept, json!([{"key": "good", "value": {"intValue": "1"}}]));
}
