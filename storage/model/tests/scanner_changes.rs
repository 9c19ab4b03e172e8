//! Tests each change that a scan makes: limits, times, ids, and what attribute rules leave for it.

use std::sync::Arc;

use crate::otlp_support::build::{attribute, of_resource, request, resource_spans, span, text};
use crate::otlp_support::generate::bytes_field;
use crate::otlp_support::{RECEIVED_AT, oracle};
use bytes::Bytes;
use opentelemetry_proto::tonic::common::v1::any_value::Value;
use opentelemetry_proto::tonic::common::v1::{AnyValue, ArrayValue, KeyValue};
use opentelemetry_proto::tonic::resource::v1::Resource;
use opentelemetry_proto::tonic::trace::v1::span::{Event, Link};
use opentelemetry_proto::tonic::trace::v1::{Span, Status};
use prost::Message;
use spandrel_model::edits::{RuleEngine, RulesFile, TenantKey};
use spandrel_model::ids::{TenantId, UnixNanos};
use spandrel_model::interest::Interests;
use spandrel_model::limits::{
    MAX_ATTRIBUTE_KEY_BYTES, MAX_ATTRIBUTE_VALUE_BYTES, MAX_NAME_BYTES, MAX_SPAN_ATTRIBUTES,
    MAX_SPAN_BYTES, MAX_SPAN_EVENTS, MAX_SPAN_LINKS,
};
use spandrel_model::otlp::{CHANGED_KEY, ChangeReason, ScanRules, Scanned, scan_request};

/// The first span as stored.
pub(crate) fn stored(scanned: &Scanned) -> Span {
    let batch = &scanned.batch;
    Span::decode(batch.bytes(batch.spans[0].span)).unwrap()
}

/// Scans a single span, and checks the stored span and the counted changes.
pub(crate) fn check(given: Span, reason: ChangeReason, count: u64, expected: Span) {
    let request = request(vec![given]);
    let scanned = oracle::scan(&request).unwrap();
    assert_eq!(
        scanned.changed.iter().collect::<Vec<_>>(),
        [(reason, count)]
    );
    let mut expected = expected;
    expected.attributes.push(text(CHANGED_KEY, reason.as_str()));
    assert_eq!(stored(&scanned), expected);
    assert!(scanned.batch.buffer.starts_with(&request));
    oracle::check(&request);
}

pub(crate) fn event() -> Event {
    Event {
        time_unix_nano: RECEIVED_AT,
        ..Event::default()
    }
}

fn with_attributes(attributes: Vec<KeyValue>) -> Span {
    Span {
        attributes,
        ..span(1)
    }
}

fn array(values: Vec<Value>) -> Value {
    Value::ArrayValue(ArrayValue {
        values: values
            .into_iter()
            .map(|value| AnyValue { value: Some(value) })
            .collect(),
    })
}

#[test]
fn nothing_is_copied_when_nothing_is_changed() {
    let request = Bytes::from(request(vec![span(1)]));
    let pointer = request.as_ptr();
    let scanned = scan_request(
        request,
        TenantId::default(),
        UnixNanos(RECEIVED_AT),
        &crate::otlp_support::rules(),
    )
    .unwrap();
    assert!(scanned.changed.is_empty());
    assert_eq!(scanned.batch.buffer.as_ptr(), pointer);
    assert_eq!(stored(&scanned), span(1));
}

#[test]
fn long_text_is_cut_at_a_character_boundary() {
    let longest = "x".repeat(MAX_ATTRIBUTE_VALUE_BYTES - 1);
    let given = with_attributes(vec![
        text("http.route", format!("{longest}ä")),
        text("other", "y".repeat(MAX_ATTRIBUTE_VALUE_BYTES)),
        text("n", "z".repeat(MAX_ATTRIBUTE_VALUE_BYTES + 1)),
    ]);
    let expected = with_attributes(vec![
        text("http.route", &longest),
        text("other", "y".repeat(MAX_ATTRIBUTE_VALUE_BYTES)),
        text("n", "z".repeat(MAX_ATTRIBUTE_VALUE_BYTES)),
    ]);
    check(given, ChangeReason::ValueTruncated, 2, expected);
}

#[test]
fn long_bytes_and_arrays_are_cut() {
    let entry = || Value::StringValue("x".repeat(20_000));
    let given = with_attributes(vec![
        attribute(
            "raw",
            Value::BytesValue(vec![1; MAX_ATTRIBUTE_VALUE_BYTES + 1]),
        ),
        attribute("list", array(vec![entry(), entry(), entry(), entry()])),
        attribute("one", array(vec![Value::StringValue("x".repeat(70_000))])),
        attribute("short", array(vec![entry()])),
    ]);
    let expected = with_attributes(vec![
        attribute("raw", Value::BytesValue(vec![1; MAX_ATTRIBUTE_VALUE_BYTES])),
        attribute("list", array(vec![entry(), entry(), entry()])),
        attribute("one", array(vec![])),
        attribute("short", array(vec![entry()])),
    ]);
    let request = request(vec![given]);
    let scanned = oracle::scan(&request).unwrap();
    assert_eq!(scanned.changed.count(ChangeReason::ValueTruncated), 3);
    assert_eq!(stored(&scanned).attributes[..4], expected.attributes);
}

/// A conversation with a language model lost its attributes after the 128th, and with them its answer.
#[test]
fn a_span_keeps_a_thousand_small_attributes() {
    let turns = (0..1_000).map(|turn| text(&format!("llm.input_messages.{turn}"), "a parcel"));
    let conversation = request(vec![with_attributes(turns.collect())]);
    assert!(oracle::scan(&conversation).unwrap().changed.is_empty());
}

/// The higher limit must not cost a span that fitted with the lower one.
#[test]
fn a_span_too_large_for_all_its_attributes_keeps_the_first_ones() {
    let wide = (0..1_000).map(|number| text(&format!("{number:0900}"), "value"));
    let scanned = oracle::scan(&request(vec![with_attributes(wide.collect())])).unwrap();
    assert!(scanned.rejected.is_empty());
    assert_eq!(stored(&scanned).dropped_attributes_count, 1_000 - 128);
}

#[test]
fn attributes_beyond_the_limit_are_dropped_and_counted() {
    let attributes = |count: usize| {
        (0..count)
            .map(|number| text(&format!("key {number}"), "value"))
            .collect()
    };
    let given = Span {
        dropped_attributes_count: 7,
        ..with_attributes(attributes(MAX_SPAN_ATTRIBUTES + 2))
    };
    let expected = Span {
        dropped_attributes_count: 9,
        ..with_attributes(attributes(MAX_SPAN_ATTRIBUTES))
    };
    check(given, ChangeReason::AttributeDropped, 2, expected);
    let full = request(vec![with_attributes(attributes(MAX_SPAN_ATTRIBUTES))]);
    assert!(oracle::scan(&full).unwrap().changed.is_empty());
}

#[test]
fn long_keys_are_cut() {
    let key = |len| "k".repeat(len);
    check(
        with_attributes(vec![
            text(&key(MAX_ATTRIBUTE_KEY_BYTES + 1), "a"),
            text("b", "b"),
        ]),
        ChangeReason::ValueTruncated,
        1,
        with_attributes(vec![
            text(&key(MAX_ATTRIBUTE_KEY_BYTES), "a"),
            text("b", "b"),
        ]),
    );
}

/// Spans with SQL statements as names were rejected, and with them the errors for which their traces would be kept.
#[test]
fn long_names_and_messages_are_cut() {
    let with = |name, message| Span {
        name: "x".repeat(name),
        status: Some(Status {
            message: "y".repeat(message),
            code: 2,
        }),
        events: vec![Event {
            name: "z".repeat(message),
            ..event()
        }],
        ..span(1)
    };
    check(
        with(MAX_NAME_BYTES + 1, MAX_ATTRIBUTE_VALUE_BYTES + 1),
        ChangeReason::ValueTruncated,
        3,
        with(MAX_NAME_BYTES, MAX_ATTRIBUTE_VALUE_BYTES),
    );
}

#[test]
fn a_long_service_name_is_cut() {
    let mut given = resource_spans(vec![span(1)]);
    let attributes = &mut given.resource.as_mut().unwrap().attributes;
    attributes[0] = text("service.name", "s".repeat(MAX_NAME_BYTES + 1));
    let request = of_resource(given);
    let scanned = oracle::scan(&request).unwrap();
    let service = scanned.batch.contexts[0].service;
    assert_eq!(scanned.batch.text(service), "s".repeat(MAX_NAME_BYTES));
    assert_eq!(scanned.changed.count(ChangeReason::ValueTruncated), 1);
    oracle::check(&request);
}

/// A span with half a megabyte of values: the longest are cut, the short ones are kept whole.
#[test]
fn a_span_that_is_too_large_loses_its_longest_values() {
    let given = with_attributes(
        (0..20)
            .map(|number| text("long", "x".repeat(50_000 + number)))
            .chain([text("short", "y".repeat(9_000))])
            .collect(),
    );
    let scanned = oracle::scan(&request(vec![given])).unwrap();
    assert!(scanned.rejected.is_empty());
    let stored = stored(&scanned);
    assert!(stored.encoded_len() < MAX_SPAN_BYTES);
    let lengths: Vec<usize> = stored.attributes[..21].iter().map(length).collect();
    assert_eq!(lengths, [vec![16 << 10; 20], vec![9_000]].concat());
    assert_eq!(stored.attributes[21], text(CHANGED_KEY, "value_truncated"));
}

/// A resource is stored with each span: when it is too large, none of its spans fit.
#[test]
fn a_resource_that_is_too_large_loses_its_longest_values() {
    let mut given = resource_spans(vec![span(1)]);
    let attributes = &mut given.resource.as_mut().unwrap().attributes;
    attributes.extend((0..20).map(|_| text("long", "x".repeat(50_000))));
    let scanned = oracle::scan(&of_resource(given)).unwrap();
    assert_eq!(scanned.batch.spans.len(), 1);
    let batch = &scanned.batch;
    let resource = Resource::decode(batch.bytes(batch.contexts[0].resource)).unwrap();
    assert_eq!(batch.text(batch.contexts[0].service), "cart");
    assert_eq!(length(&resource.attributes[2]), 8 << 10);
}

fn length(attribute: &KeyValue) -> usize {
    match attribute.value.as_ref().and_then(|any| any.value.as_ref()) {
        Some(Value::StringValue(text)) => text.len(),
        other => panic!("{other:?}"),
    }
}

/// The exception that ends a span comes after all its other events.
#[test]
fn exceptions_are_dropped_after_all_other_events() {
    let event = |name: &str| Event {
        name: name.to_owned(),
        ..event()
    };
    let events = |count, exceptions| Span {
        events: [
            vec![event("message"); count],
            vec![event("exception"); exceptions],
        ]
        .concat(),
        ..span(1)
    };
    check(
        events(MAX_SPAN_EVENTS + 1, 2),
        ChangeReason::EventDropped,
        3,
        Span {
            dropped_events_count: 3,
            ..events(MAX_SPAN_EVENTS - 2, 2)
        },
    );
    check(
        events(1, MAX_SPAN_EVENTS + 1),
        ChangeReason::EventDropped,
        2,
        Span {
            dropped_events_count: 2,
            ..events(0, MAX_SPAN_EVENTS)
        },
    );
}

/// The rewrite then replaces invalid UTF-8 in the whole span, also in text that is never compared.
#[test]
fn invalid_text_of_interest_is_replaced() {
    let bad_attribute = |key: &[u8]| {
        let value = bytes_field(2, &bytes_field(1, &[b'a', 0xff]));
        bytes_field(9, &[bytes_field(1, key), value].concat())
    };
    let name = bytes_field(5, &[b'a', 0xff]);
    for (bad, repaired) in [
        (bytes_field(3, &[b'a', 0xff]), 1),
        (name.clone(), 1),
        (bad_attribute(b"http.route"), 1),
        ([name, bad_attribute(b"peer")].concat(), 2),
        // This text is never compared, so it is stored unchanged.
        (bad_attribute(b"peer"), 0),
    ] {
        let span = [span(1).encode_to_vec(), bad].concat();
        let request = bytes_field(1, &bytes_field(2, &bytes_field(2, &span)));
        let scanned = oracle::scan(&request).unwrap();
        assert!(scanned.rejected.is_empty());
        let is_repaired = scanned.changed.count(ChangeReason::TextReplaced) > 0;
        assert_eq!(is_repaired, repaired > 0);
        if is_repaired {
            let texts = format!("{:?}", stored(&scanned));
            assert_eq!(texts.matches('\u{fffd}').count(), repaired, "{texts}");
        }
        oracle::check(&request);
    }
}

#[test]
fn an_invalid_service_name_is_replaced() {
    let value = bytes_field(2, &bytes_field(1, &[b's', 0xff]));
    let service = bytes_field(1, &[bytes_field(1, b"service.name"), value].concat());
    let spans = bytes_field(2, &bytes_field(2, &span(1).encode_to_vec()));
    let request = bytes_field(1, &[bytes_field(1, &service), spans].concat());
    let scanned = oracle::scan(&request).unwrap();
    let service = scanned.batch.contexts[0].service;
    assert_eq!(scanned.batch.text(service), "s\u{fffd}");
    oracle::check(&request);
}

#[test]
fn events_and_links_beyond_the_limit_are_dropped_and_counted() {
    let events = |count| Span {
        events: vec![event(); count],
        ..span(1)
    };
    let links = |count| Span {
        links: vec![Link::default(); count],
        ..span(1)
    };
    check(
        events(MAX_SPAN_EVENTS + 3),
        ChangeReason::EventDropped,
        3,
        Span {
            dropped_events_count: 3,
            ..events(MAX_SPAN_EVENTS)
        },
    );
    check(
        links(MAX_SPAN_LINKS + 1),
        ChangeReason::LinkDropped,
        1,
        Span {
            dropped_links_count: 1,
            ..links(MAX_SPAN_LINKS)
        },
    );
}

#[test]
fn limits_apply_to_attributes_of_events_and_links() {
    let event = |len| Event {
        name: "exception".to_owned(),
        attributes: vec![text("exception.stacktrace", "x".repeat(len))],
        ..event()
    };
    let link = |len| Link {
        span_id: vec![1; 8],
        attributes: vec![text("why", "x".repeat(len))],
        ..Link::default()
    };
    let with = |len| Span {
        events: vec![event(1), event(len)],
        links: vec![link(1), link(len)],
        ..span(1)
    };
    check(
        with(MAX_ATTRIBUTE_VALUE_BYTES + 9),
        ChangeReason::ValueTruncated,
        2,
        with(MAX_ATTRIBUTE_VALUE_BYTES),
    );
}

#[test]
fn short_trace_ids_are_padded_and_not_marked() {
    let given = Span {
        trace_id: vec![9; 8],
        ..span(1)
    };
    let scanned = oracle::scan(&request(vec![given])).unwrap();
    let padded = [vec![0; 8], vec![9; 8]].concat();
    assert_eq!(scanned.batch.spans[0].trace_id.0, padded.as_slice());
    assert_eq!(
        stored(&scanned),
        Span {
            trace_id: padded,
            ..span(1)
        }
    );
    assert_eq!(scanned.changed.count(ChangeReason::TraceIdPadded), 1);
    assert_eq!(scanned.changed.total(), 1);
}

#[test]
fn an_earlier_mark_is_merged() {
    let given = with_attributes(vec![
        text(CHANGED_KEY, "event_dropped,nonsense"),
        text("a", "x".repeat(MAX_ATTRIBUTE_VALUE_BYTES + 1)),
    ]);
    let scanned = oracle::scan(&request(vec![given])).unwrap();
    let attributes = stored(&scanned).attributes;
    assert_eq!(attributes.len(), 2);
    assert_eq!(
        attributes[1],
        text(CHANGED_KEY, "value_truncated,event_dropped")
    );
}

/// Applies rules and scans the result, as a node does.
fn scan_with(rules: &[(&str, &str)], request: Vec<u8>) -> Scanned {
    let lines = rules
        .iter()
        .map(|(key, action)| format!("- {{key: {key}, do: {action}}}\n"));
    let engine = RuleEngine::new(RulesFile::parse(&lines.collect::<String>()).unwrap());
    let tenant = TenantId::default();
    let key = TenantKey::new(&[7; 32], &tenant);
    let edited = engine.apply(&request, &tenant, &key, &mut |_, _| {});
    let edited = edited.unwrap().unwrap();
    let rules = ScanRules::new(Arc::new(Interests::new(["http.route", "n"], [])));
    let request = Bytes::from(edited.request);
    let mut scanned = scan_request(request, tenant, UnixNanos(RECEIVED_AT), &rules).unwrap();
    scanned.changed.merge(&edited.changed);
    scanned
}

#[test]
fn rules_drop_hash_and_truncate() {
    let given = with_attributes(vec![
        text("user.email", "a@example.org"),
        text("user.id", "17"),
        attribute("n", Value::IntValue(17)),
        text("http.route", "/cartä"),
        text("short", "abc"),
    ]);
    let rules = [
        ("user.email", "drop"),
        ("user.*", "hash"),
        ("n", "hash"),
        ("http.route", "{truncate: 6}"),
        ("short", "{truncate: 3}"),
    ];
    let scanned = scan_with(&rules, request(vec![given]));
    // XXH3-64 of `17`, for the text and the integer alike.
    let hash = format!("{:016x}", xxhash_rust::xxh3::xxh3_64(b"17"));
    assert_eq!(
        stored(&scanned),
        with_attributes(vec![
            text("user.id", &hash),
            text("n", &hash),
            text("http.route", "/cart"),
            text("short", "abc"),
            text(CHANGED_KEY, "policy_dropped,policy_hashed,policy_truncated"),
        ])
    );
    let header = scanned.batch.spans[0];
    let texts: Vec<_> = scanned
        .batch
        .attributes(header.attributes)
        .iter()
        .map(|found| spandrel_model::otlp::RawValue::of(found.value, &scanned.batch.buffer))
        .map(|value| value.text().unwrap().into_owned())
        .collect();
    assert_eq!(texts, [hash.as_str(), "/cart"]);
    let counts: Vec<_> = scanned.changed.iter().map(|(_, count)| count).collect();
    assert_eq!(counts, [1, 2, 1]);
}

#[test]
fn rules_apply_to_resources_scopes_events_and_links() {
    let secret = || vec![text("secret", "s")];
    let mut given = resource_spans(vec![Span {
        events: vec![Event {
            attributes: secret(),
            ..event()
        }],
        links: vec![Link {
            attributes: secret(),
            ..Link::default()
        }],
        ..span(1)
    }]);
    given.resource.as_mut().unwrap().attributes.extend(secret());
    let scope = given.scope_spans[0].scope.as_mut().unwrap();
    scope.attributes = secret();
    let scanned = scan_with(&[("secret", "drop")], of_resource(given));
    assert_eq!(scanned.changed.count(ChangeReason::PolicyDropped), 4);
    let batch = &scanned.batch;
    let span = stored(&scanned);
    assert!(span.events[0].attributes.is_empty());
    assert!(span.links[0].attributes.is_empty());
    let context = batch.contexts[0];
    assert_eq!(batch.text(context.service), "cart");
    let mark = text(CHANGED_KEY, "policy_dropped");
    let resource = Resource::decode(batch.bytes(context.resource)).unwrap();
    let expected = [
        text("service.name", "cart"),
        text("host.name", "a"),
        mark.clone(),
    ];
    assert_eq!(resource.attributes, expected);
    let scope = opentelemetry_proto::tonic::common::v1::InstrumentationScope::decode(
        batch.bytes(context.scope),
    )
    .unwrap();
    assert_eq!(scope.attributes, [mark]);
}

#[test]
fn no_rule_drops_the_service_name() {
    let scanned = scan_with(&[("service.*", "drop")], request(vec![span(1)]));
    let context = scanned.batch.contexts[0];
    assert_eq!(scanned.batch.text(context.service), "cart");
}

#[test]
fn text_that_a_rule_removes_need_not_be_utf8() {
    let value = bytes_field(2, &bytes_field(1, &[0xff]));
    let attribute = bytes_field(9, &[bytes_field(1, b"http.route"), value].concat());
    let span = [span(1).encode_to_vec(), attribute].concat();
    let request = bytes_field(1, &bytes_field(2, &bytes_field(2, &span)));
    let scanned = scan_with(&[("http.route", "hash")], request);
    assert!(scanned.rejected.is_empty());
    assert_eq!(scanned.batch.spans.len(), 1);
}
