//! The meanings of filters, by example. The storage crate compares generated ones with a naive evaluator.

use opentelemetry_proto::tonic::common::v1::any_value::Value as Any;
use opentelemetry_proto::tonic::common::v1::{AnyValue, ArrayValue, KeyValue, KeyValueList};
use opentelemetry_proto::tonic::resource::v1::Resource;
use opentelemetry_proto::tonic::trace::v1::{Span, Status, span};
use prost::Message;
use spandrel_test_spans::{int, pair, text};

use super::{Column, Condition, MessageRows, Need};
use crate::ids::TraceId;
use crate::limits::MAX_ATTRIBUTE_KEY_BYTES;
use crate::otlp::{RawContext, RawValue};
use crate::predicate::{Comparison, Predicate, Test};
use crate::query::{Field, Spansets, Statement, Value};
use crate::search::TagCondition;
use crate::search::is_decided_by_list;
use crate::traceql;

fn filter(condition: &str) -> Predicate {
    match traceql::parse(&format!("{{ {condition} }}")) {
        Ok(Statement::Search(Spansets::Filter(predicate))) => predicate,
        other => panic!("{condition} is {other:?}"),
    }
}

fn array(values: impl IntoIterator<Item = Any>) -> Any {
    let values = values.into_iter().map(|one| AnyValue { value: Some(one) });
    Any::ArrayValue(ArrayValue {
        values: values.collect(),
    })
}

fn map(values: Vec<KeyValue>) -> Any {
    Any::KvlistValue(KeyValueList { values })
}

fn span() -> Vec<u8> {
    let event = |name: &str, time_unix_nano, attributes| span::Event {
        name: name.to_owned(),
        time_unix_nano,
        attributes,
        ..span::Event::default()
    };
    let line = |article| map(vec![text("article", article)]);
    let span = Span {
        trace_id: [[0; 8], [0xab; 8]].concat(),
        span_id: 0x1f_u64.to_be_bytes().to_vec(),
        name: "Größe prüfen".to_owned(),
        start_time_unix_nano: 1_000,
        end_time_unix_nano: 1_500,
        attributes: vec![
            text("code", "503"),
            int("large", (1 << 53) + 1),
            int("zero", 0),
            text("zone", "of the span"),
            text("guid:x-request-id", "7"),
            pair("ratio", Any::DoubleValue(3.0)),
            pair("ports", array([Any::IntValue(80), Any::IntValue(443)])),
            pair("none", array([])),
            pair("user", map(vec![int("id", 42)])),
            pair(
                "order",
                map(vec![pair("lines", array([line("tea"), line("cup")]))]),
            ),
            pair("rpc", map(vec![text("method", "Pay")])),
        ],
        events: vec![
            event(
                "retry",
                1_100,
                vec![int("try", 1), text("http.route", "/pay")],
            ),
            event(
                "exception",
                1_400,
                vec![int("try", 2), text("type", "KeyError")],
            ),
        ],
        status: Some(Status {
            message: "no such table".to_owned(),
            code: 2,
        }),
        ..Span::default()
    };
    span.encode_to_vec()
}

fn assert_answers(cases: &[(&str, bool)]) {
    let resource = Resource {
        attributes: vec![text("zone", "of the resource"), text("host", "h1")],
        ..Resource::default()
    };
    let (resource, span) = (resource.encode_to_vec(), span());
    let mut rows = MessageRows::default();
    rows.push(
        &RawContext {
            resource: &resource,
            ..RawContext::default()
        },
        &span,
    );
    for (condition, holds) in cases {
        let found = Condition::new(&filter(condition)).rows(&mut rows).unwrap();
        assert_eq!(found, [*holds], "{condition}");
    }
}

#[test]
fn numbers_compare_by_value_and_other_types_not_at_all() {
    assert_answers(&[
        ("span.ratio = 3", true),
        ("span.large > 9007199254740992.0", true),
        ("span.code = 503", false),
        ("span.code != 503", false),
        ("span.missing != 1", false),
        ("!(span.missing = 1)", true),
        ("span.missing = nil", true),
        ("true || span.missing", true),
        ("duration = 500", true),
    ]);
}

#[test]
fn arrays_maps_events_and_scopes_are_searched() {
    assert_answers(&[
        ("span.ports = 443", true),
        ("span.ports != 443", false),
        ("span.ports != 22", true),
        ("span.none != 22", true),
        ("span.user != nil && span.user.id = 42", true),
        (r#".order.lines.article = "cup""#, true),
        (r#".order.lines.article != "cup""#, false),
        (r#"span.rpc.method = "Pay""#, false),
        ("event.try = 1 && event.try = 2", true),
        (r#"event:name != "retry""#, true),
        ("event:timeSinceStart > 399ns", true),
        ("event:timeSinceStart > 400ns", false),
        (r#".zone = "of the resource""#, false),
        (r#".host = "h1" && .type = "KeyError""#, true),
        (r#"resource.service.name =~ "unknown.*""#, true),
        (r#"span:id = "1F" && trace:id = "abababababababab""#, true),
    ]);
}

#[test]
fn arithmetic_neither_fails_nor_wraps() {
    assert_answers(&[
        ("span.user.id / 5 = 8", true),
        ("span.ratio / 2 = 1.5", true),
        ("span.user.id ^ 2 = 1764", true),
        ("1 / span.zero > 0", false),
        ("1 % span.zero < 1", false),
        ("span.large * span.large > 9223372036854775807", true),
        ("duration / 1us = 0.5", true),
    ]);
}

#[test]
fn native_tests_compare_texts() {
    assert_answers(&[
        ("any.code = 503 && any.code >= 500", true),
        (r#"any.ratio = "3.0" && any.ratio = "3""#, true),
        (r#"any.ratio = "3.00""#, false),
        (r#"any.ports = "[80, 443]""#, true),
        (r#"any.ports =~ "4.*""#, true),
        (r#"any.guid = "x-request-id:7""#, true),
        (r#"any.guid = "x-request:7""#, false),
        (r#"any.guid = "7""#, false),
        (r#"any.http.route = "/pay""#, true),
        (r#"event.http.route = "/pay""#, true),
        (r#".* = "no such table" && .* = "Pay""#, true),
        (
            r#"contains("PRÜF") && contains("keyerror") && contains("SUCH") && contains("44")"#,
            true,
        ),
        (r#"contains("article")"#, false),
    ]);
}

#[test]
fn a_field_that_needs_the_trace_is_an_error_until_it_is_supplied() {
    let (span, predicate) = (span(), filter("span:childCount = 2 && status = error"));
    let mut rows = MessageRows::default();
    rows.push(&RawContext::default(), &span);
    assert!(Condition::new(&predicate).rows(&mut rows).is_err());
    assert_eq!(predicate.relaxed().normalized(), filter("status = error"));
    super::TraceRows::trace_columns(&mut rows)
        .set(Field::ChildCount, Column::constant(Value::Int(2), 1));
    assert_eq!(Condition::new(&predicate).rows(&mut rows).unwrap(), [true]);
}

#[test]
fn needs_are_as_narrow_as_the_test_allows() {
    let text = |key: &str, text: &str| Need::Text {
        key: Some(key.to_owned()),
        text: text.to_owned(),
    };
    let key = |key: &str| Need::Key(key.to_owned());
    for (condition, needs) in [
        ("span.a = 500.0", vec![vec![text("a", "500")]]),
        (".a = 0", vec![vec![text("a", "-0"), text("a", "0")]]),
        (
            r#"any.a = "3.0""#,
            vec![vec![text("a", "3.0"), text("a", "3")]],
        ),
        (
            r#"span.a =~ "(x\\.y|z)""#,
            vec![vec![text("a", "x.y"), text("a", "z")]],
        ),
        (
            r#"span.a =~ "x.*" && .b != 1"#,
            vec![vec![key("a")], vec![key("b")]],
        ),
        (
            "(.a > 5 && .b = true) || .c != nil",
            vec![vec![text("b", "true"), key("c")]],
        ),
        (
            r#"link:traceID = "1""#,
            vec![vec![Need::Link(TraceId(1_u128.to_be_bytes()))]],
        ),
        (".a = 1 || status = error", vec![]),
        (".a = nil", vec![]),
        (r#".service.name = "unknown_service""#, vec![]),
        (r#"resource.service.name !~ "cart""#, vec![]),
    ] {
        assert_eq!(filter(condition).needs(), needs, "{condition}");
    }
}

#[test]
fn listed_values_serve_only_the_tests_that_they_cannot_miss() {
    let implied = |condition| match filter(condition) {
        Predicate::Test(test) => Test::implied_tag(&test).map(|tag| tag.value),
        other => panic!("{other:?}"),
    };
    assert_eq!(implied("span.http.route = 200.0").as_deref(), Some("200"));
    assert_eq!(implied(r#".plan = "pro""#).as_deref(), Some("pro"));
    assert_eq!(implied(r#".http.route = "/pay""#), None);
    for (value, is_decided) in [("3", true), ("0.5", true), ("3.0", false), ("1e-7", false)] {
        let tag = TagCondition {
            key: "http.route".to_owned(),
            value: value.to_owned(),
        };
        assert_eq!(is_decided_by_list(&tag), is_decided, "{value}");
    }
}

#[test]
fn long_lists_and_long_keys_take_no_quadratic_time() {
    let list =
        |first: i64| Value::List((0..50_000_i64).map(|n| Value::Int(first + 2 * n)).collect());
    assert!(list(0).compares(Comparison::NotEqual, &list(1)));
    let long = "é".repeat(MAX_ATTRIBUTE_KEY_BYTES);
    let value = Some(map(vec![pair(&long, map(vec![int("b", 1)]))]));
    let (message, mut lengths) = (AnyValue { value }.encode_to_vec(), Vec::new());
    RawValue::read(&message).visit_leaves("a", &mut |key, _| lengths.push(key.len()));
    assert_eq!(
        lengths,
        [1, MAX_ATTRIBUTE_KEY_BYTES, MAX_ATTRIBUTE_KEY_BYTES]
    );
}
