use std::sync::Arc;

use opentelemetry_proto::tonic::common::v1::any_value::Value as Any;
use opentelemetry_proto::tonic::trace::v1::span::Event;
use opentelemetry_proto::tonic::trace::v1::{Span, Status, TracesData};
use proptest::prelude::*;
use prost::Message;
use serde_json::{Value, json};
use spandrel_model::edits::{RuleEngine, RulesFile, TenantKey};
use spandrel_model::evaluate::{MessageRows, TraceQuery};
use spandrel_model::ids::{TenantId, UnixNanos};
use spandrel_model::meaning::UNTIMED_KEY;
use spandrel_model::otlp::{RawContext, ScanRules, scan_request, service_of};
use spandrel_model::query::Statement;
use spandrel_model::traceql::parse;
use spandrel_test_spans::{int, pair, text};

use super::oracle::check_zipkin_json;
use super::*;

const MICROS: u64 = 1_700_000_000_000_000;

fn read(spans: &Value) -> Transcoded {
    transcode_spans(spans.to_string().as_bytes(), &mut |_| true).unwrap()
}

fn with_ids(mut span: Value) -> Value {
    (span["traceId"], span["id"]) = (json!("a"), json!("b"));
    span.as_object_mut()
        .unwrap()
        .entry("timestamp")
        .or_insert(json!(MICROS));
    span
}

/// The span with these fields beside its ids, and the message about its values.
fn one(fields: Value) -> (Span, String) {
    let read = read(&json!([with_ids(fields)]));
    let mut traces = TracesData::decode(read.request).unwrap();
    let span = traces.resource_spans[0].scope_spans[0].spans.remove(0);
    (span, read.left_out.message())
}

#[test]
fn all_fields_are_translated() {
    let (span, left_out) = one(json!({
        "parentId": "00000000000001F2", "name": "GET \"/\"", "kind": "CLIENT", "timestamp": MICROS, "duration": 1.5,
        "localEndpoint": {"serviceName": "shop", "ipv4": "10.0.0.1", "ipv6": "::2", "port": 0},
        "remoteEndpoint": {"serviceName": "pay", "ipv6": "::1", "port": 443},
        "tags": {"a\n": "b", "code": 502}, "annotations": [{"timestamp": MICROS + 1, "value": "retry"}],
        "debug": true, "shared": true, "unknown": [{}],
    }));
    let expected = Span {
        trace_id: 0xa_u128.to_be_bytes().to_vec(),
        span_id: 0xb_u64.to_be_bytes().to_vec(),
        parent_span_id: 0x1f2_u64.to_be_bytes().to_vec(),
        name: "GET \"/\"".to_owned(),
        kind: 3,
        start_time_unix_nano: MICROS * 1_000,
        end_time_unix_nano: MICROS * 1_000 + 1_500,
        attributes: vec![
            text("a\n", "b"),
            text("code", "502"),
            text("peer.service", "pay"),
            text("network.local.address", "10.0.0.1"),
            text("network.peer.address", "::1"),
            int("network.peer.port", 443),
        ],
        events: vec![Event {
            time_unix_nano: MICROS * 1_000 + 1_000,
            name: "retry".to_owned(),
            ..Event::default()
        }],
        ..Span::default()
    };
    assert_eq!((span, left_out.as_str()), (expected, ""));
}

#[test]
fn tags_give_the_status() {
    for (tags, code, message, attributes) in [
        (json!({"error": ""}), 2, "", 0),
        (json!({"error": true}), 2, "", 0),
        (
            json!({"error": "no", "otel.status_code": "ERROR"}),
            2,
            "no",
            0,
        ),
        (json!({"error": "no", "otel.status_code": "OK"}), 2, "no", 0),
        (json!({"otel.status_code": "OK"}), 1, "", 0),
        (json!({"error": "false"}), 0, "", 1),
    ] {
        let (span, _) = one(json!({"tags": tags}));
        let message = message.to_owned();
        let found = (span.status.unwrap_or_default(), span.attributes.len());
        assert_eq!(found, (Status { message, code }, attributes), "{tags}");
    }
}

#[test]
fn a_tag_comes_before_an_endpoint() {
    let (span, _) =
        one(json!({"tags": {"peer.service": "a"}, "remoteEndpoint": {"serviceName": "b"}}));
    assert_eq!(span.attributes, [text("peer.service", "a")]);
}

#[test]
fn a_duration_without_a_start_is_no_time() {
    let (span, _) = one(json!({"timestamp": null, "duration": 1_000_000, "parentId": "0"}));
    assert_eq!(
        (span.end_time_unix_nano, span.kind, span.parent_span_id),
        (0, 1, vec![])
    );
}

#[test]
fn a_value_of_a_wrong_type_costs_only_itself() {
    let (span, left_out) = one(json!({
        "name": "kept", "kind": "BROKER", "timestamp": -1, "localEndpoint": ["shop"],
        "tags": {"a": {}, "b": "c"}, "annotations": [7],
    }));
    assert_eq!(
        (span.name.as_str(), span.attributes),
        (
            "kept",
            vec![pair(UNTIMED_KEY, Any::BoolValue(true)), text("b", "c")]
        )
    );
    let expected = "5 values were left out, the first one because `localEndpoint` has a value that does not fit it";
    assert_eq!(left_out, expected);
}

#[test]
fn consecutive_spans_of_a_service_share_a_resource() {
    let spans =
        ["a", "a", "", "a"].map(|name| with_ids(json!({"localEndpoint": {"serviceName": name}})));
    let traces = TracesData::decode(read(&json!(spans)).request).unwrap();
    let groups = traces.resource_spans.into_iter().map(|group| {
        let resource = group.resource.unwrap_or_default().encode_to_vec();
        format!(
            "{} {}",
            service_of(&resource),
            group.scope_spans[0].spans.len()
        )
    });
    assert_eq!(Vec::from_iter(groups), ["a 2", "unknown_service 1", "a 1"]);
}

#[test]
fn the_scanner_rejects_each_faulty_span_with_its_reason() {
    let spans = json!([
        null, ["a", "b"], {"traceId": "1".repeat(33), "id": "1"}, {"id": "1"}, {"traceId": "1", "id": 1},
        {"traceId": "1", "id": "1", "parentId": "+1"}, {"traceId": "f".repeat(32), "id": "1", "parentId": ""},
    ]);
    let (now, rules) = (UnixNanos(MICROS * 1_000), ScanRules::new(Arc::default()));
    let scanned = scan_request(read(&spans).request, TenantId::default(), now, &rules).unwrap();
    let rejected = scanned
        .rejected
        .iter()
        .map(|(reason, count)| (reason.as_str(), count));
    let expected = [
        ("malformed", 2),
        ("invalid_trace_id", 2),
        ("invalid_span_id", 1),
        ("invalid_parent_span_id", 1),
    ];
    assert_eq!(Vec::from_iter(rejected), expected);
    assert_eq!(scanned.batch.spans.len(), 1);
}

#[test]
fn other_documents_are_refused() {
    for (body, says) in [
        ("", "EOF"),
        ("{}", "expected a list"),
        ("[{}] []", "trailing"),
        (r#"[{"binaryAnnotations":[]}]"#, "v1"),
        (r#"[{"annotations":[{"value":"sr","endpoint":{}}]}]"#, "v1"),
    ] {
        let error = transcode_spans(body.as_bytes(), &mut |_| true).unwrap_err();
        assert!(error.to_string().contains(says), "{body}: {error}");
    }
    check_zipkin_json(json!("long".repeat(200)).to_string().as_bytes());
}

/// Exceptions from OpenTelemetry's exporters were hidden in the names of events.
#[test]
fn annotations_give_events_with_attributes() {
    let event = |value: &str| {
        let event = one(json!({"annotations": [{"value": value}]}))
            .0
            .events
            .remove(0);
        (event.name, event.attributes)
    };
    for form in [r#"{"try": @}"#, r#""try":@"#, "try: @", "try|@|0"] {
        let found = event(&form.replace('@', r#"{"a": "b: {|", "n": 2}"#));
        assert_eq!(
            found,
            ("try".into(), vec![text("a", "b: {|"), int("n", 2)]),
            "{form}"
        );
    }
    for plain in [
        r#"{"a": 1}"#,
        r#"{"a": {}, "b": {}}"#,
        "got: {it}",
        "a|b|0",
        "\":",
    ] {
        assert_eq!(event(plain), (plain.into(), vec![]));
    }
    let stack = "E: {\"a\":\"b\",\"c\":1}\n\tat Pay";
    let java = format!(r#""exception":{{"exception.stacktrace":"{stack}","exception.type":"E"}}"#);
    let attributes = vec![
        text("exception.stacktrace", stack),
        text("exception.type", "E"),
    ];
    assert_eq!(event(&java), ("exception".into(), attributes));
}

#[test]
fn tags_give_resource_and_scope_and_rules_reach_the_copies() {
    let tags = json!({"otel.library.name": "secret-a", "otel.scope.version": "secret-b", "service.version": "secret-c"});
    let request = read(&json!([with_ids(json!({"tags": tags}))])).request;
    let edited = |rule: &str| {
        let (rules, tenant) = (RulesFile::parse(rule).unwrap(), TenantId::default());
        let key = TenantKey::new(&[7; 32], &tenant);
        let edited = RuleEngine::new(rules).apply(&request, &tenant, &key, &mut |_, _| {});
        TracesData::decode(&*edited.unwrap().unwrap().request)
            .unwrap()
            .resource_spans
            .remove(0)
    };
    let mut kept = edited("- {key: other, do: drop}");
    assert_eq!(
        kept.resource.unwrap().attributes,
        [text("service.version", "secret-c")]
    );
    let scope = kept.scope_spans[0].scope.take().unwrap();
    assert_eq!([scope.name, scope.version], ["secret-a", "secret-b"]);
    assert_eq!(kept.scope_spans[0].spans[0].attributes.len(), 3);
    for action in ["drop", "keyed_hash", "{mask: secret}", "{truncate: 3}"] {
        let stored = format!("{:?}", edited(&format!("- {{key: '*', do: {action}}}")));
        assert!(!stored.contains("secret"), "{stored}");
    }
}

/// A part from another request made its trace last until it arrived, and took the place of the root.
#[test]
fn a_lone_part_changes_neither_duration_nor_root_nor_tree() {
    let child = json!({"traceId": "a", "id": "c", "parentId": "b", "timestamp": MICROS});
    let spans = json!([with_ids(json!({"name": "get", "duration": 40})), child]);
    let part = json!([with_ids(json!({"timestamp": null, "tags": {"size": "3"}}))]);
    let trace = [read(&part).request, read(&spans).request].concat();
    let (later, rules) = (UnixNanos(MICROS * 1_001), ScanRules::new(Arc::default()));
    let batch = scan_request(trace.into(), TenantId::default(), later, &rules)
        .unwrap()
        .batch;
    let mut rows = MessageRows::default();
    for span in &batch.spans {
        rows.push(&RawContext::default(), batch.bytes(span.span));
    }
    for text in [
        r#"{ traceDuration = 40us && rootName = "get" }"#,
        r#"{ name = "get" } > {}"#,
        "{ .size != nil } > {}",
    ] {
        let Ok(Statement::Search(query)) = parse(text) else {
            unreachable!("{text}")
        };
        assert_eq!(
            TraceQuery::new(&query).evaluate(&mut rows).unwrap().len(),
            1,
            "{text}"
        );
    }
}

/// Both halves of a call within one service, a part for each, and an untimed half of another service.
fn halves_and_parts() -> Vec<Value> {
    let [shop, pay] = ["shop", "pay"].map(|name| json!({"serviceName": name}));
    let elements = [
        json!({"name": "call", "kind": "CLIENT", "localEndpoint": shop}),
        json!({"name": "serve", "kind": "SERVER", "shared": true, "localEndpoint": shop}),
        json!({"timestamp": null, "tags": {"a": "1"}}),
        json!({"timestamp": 0, "duration": 4, "shared": true, "localEndpoint": shop, "tags": {"b": "2"}}),
        json!({"timestamp": null, "name": "half", "kind": "SERVER", "shared": true, "localEndpoint": pay}),
    ];
    elements.map(with_ids).into()
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(256))]
    /// A part counted as a request of its own, and made its trace last until it arrived.
    #[test]
    fn parts_join_their_spans_in_any_order_and_when_repeated(
        list in Just([halves_and_parts(), halves_and_parts()].concat()).prop_shuffle(),
    ) {
        let groups = TracesData::decode(read(&json!(list)).request).unwrap().resource_spans;
        let mut spans = Vec::from_iter(groups.iter().flat_map(|group| &group.scope_spans[0].spans).map(|span| {
            let keys = Vec::from_iter(span.attributes.iter().map(|pair| &*pair.key)).join(" ");
            format!("{} {} {keys}", span.name, span.end_time_unix_nano - span.start_time_unix_nano)
        }));
        spans.sort();
        prop_assert_eq!(spans, ["call 0 a", "half 0 spandrel.untimed", "serve 4000 b"]);
    }

    #[test]
    fn damaged_lists_are_read_or_refused(
        damages in prop::collection::vec((any::<prop::sample::Index>(), r#"[\[\]{}",:\\0-9a-fn .-]"#), 1..4),
    ) {
        let mut body = include_bytes!("../../../../chaos/fuzz/seeds/zipkin_json/spans.json").to_vec();
        for (place, byte) in damages {
            *place.get_mut(&mut body) = byte.as_bytes()[0];
        }
        check_zipkin_json(&body);
    }
}
