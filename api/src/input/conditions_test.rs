use opentelemetry_proto::tonic::common::v1::any_value::Value as Stored;
use opentelemetry_proto::tonic::trace::v1::{Span, Status};
use proptest::prelude::*;
use spandrel_model::evaluate::{MessageRows, Need, TraceQuery};
use spandrel_model::otlp::visit_spans as visit_messages;
use spandrel_model::search::SearchFilter;
use spandrel_model::search_plan::SearchPlan;
use spandrel_test_spans::{encoded, of_service, pair};

use super::*;

const KEYS: [&str; 6] = ["code", "a.b", "a b", "code!", "error", "span.kind"];
const TEXTS: [&str; 10] = [
    "503", "3.0", "true", "server", "a*", "~a.*", "ab", " ab", "\"ab\"", "a\\\n",
];
const SERVICES: [&str; 2] = ["cart", "pay \"2\""];

fn compiled(pairs: &[(&str, String)]) -> Result<Statement, InputError> {
    let mut parameters = Parameters::default();
    for (name, value) in pairs {
        parameters.add(name, [value]);
    }
    Ok(Conditions::from_parameters(&mut parameters)?.into_statement()?)
}

#[test]
fn linked_to_is_a_link_that_the_value_index_can_look_up() {
    let id = TraceId(0xabc_u128.to_be_bytes());
    let query = ("q", format!("{{ link:traceID = \"{id}\" }}"));
    let expected = compiled(&[query]).unwrap();
    for pair in [("linkedTo", "0xABC"), ("text", &format!("linkedTo={id}"))] {
        assert_eq!(compiled(&[(pair.0, pair.1.to_owned())]).unwrap(), expected);
    }
    let Statement::Search(query) = expected else {
        panic!("{expected}");
    };
    let needs = |query: Spansets| {
        SearchPlan::new(&SearchFilter::of(query))
            .span()
            .unwrap()
            .needs()
    };
    assert_eq!(needs(query), [[Need::Link(id)]]);
    // A flow asks for a whole level at once.
    let other = TraceId([7; 16]);
    let level = Predicate::Any(vec![links_to(id).into(), links_to(other).into()]);
    assert_eq!(needs(level.into()), [[Need::Link(id), Need::Link(other)]]);
    assert!(compiled(&[("linkedTo", "order-7".to_owned())]).is_err());
}

#[test]
fn parameters_join_a_query() {
    for (query, parameter, expected) in [
        (
            "{ .a = 1 }",
            ("status", "error"),
            "{ .a = 1 && status = error }",
        ),
        (
            "{ .a = 1 }",
            ("text", "service=s"),
            r#"{ .a = 1 && resource.service.name = "s" }"#,
        ),
        (
            r#"{ resource.service.name = "r" }"#,
            ("service", "s"),
            r#"{ resource.service.name = "r" } && { resource.service.name = "s" }"#,
        ),
        (
            "{ .a = 1 } > {}",
            ("status", "ok"),
            "({} && { status = ok }) | ({ .a = 1 } > {})",
        ),
        (
            "({ .a = 1 } | rate()) / ({} | rate())",
            ("kind", "server"),
            "({ .a = 1 && kind = server } | rate()) / ({ kind = server } | rate())",
        ),
        (
            r#"{ resource.service.name = "a" } | rate()"#,
            ("service", "b"),
            r#"({} && { resource.service.name = "b" }) | { resource.service.name = "a" } | rate()"#,
        ),
    ] {
        let pairs = [("q", query), parameter].map(|(name, value)| (name, value.to_owned()));
        assert_eq!(
            compiled(&pairs),
            Ok(traceql::parse(expected).unwrap()),
            "{query}"
        );
    }
}

fn one_of(texts: &'static [&'static str]) -> impl Strategy<Value = String> {
    prop::sample::select(texts).prop_map(str::to_owned)
}

fn parameter() -> impl Strategy<Value = (&'static str, String)> {
    let sign = one_of(&["=", ":", "!=", " = ", "=~", "!~", ">=", "<"]);
    let tag =
        (one_of(&KEYS), sign, one_of(&TEXTS)).prop_map(|(key, sign, text)| key + &sign + &text);
    let bounds = [
        "minSpanDurationMs",
        "maxSpanDurationMs",
        "minDurationMs",
        "maxDurationMs",
    ];
    prop_oneof![
        4 => (prop::sample::select(&["tag", "tag", "text"][..]), tag),
        2 => (prop::sample::select(&["value", "contains", "operation"][..]), one_of(&TEXTS)),
        2 => (Just("service"), one_of(&SERVICES)),
        2 => (prop::sample::select(bounds.to_vec()), one_of(&["0", "1", "1.000001", "2", "1e13"])),
        1 => (Just("exists"), one_of(&KEYS)),
        1 => (Just("status"), one_of(&["error", "ok", "unset"])),
        1 => (Just("kind"), one_of(&["server", "client"])),
    ]
}

/// An encoded trace whose spans have the keys and texts of the parameters, in every type.
fn trace() -> impl Strategy<Value = Vec<u8>> {
    let value = prop_oneof![
        3 => one_of(&TEXTS).prop_map(Stored::StringValue),
        1 => prop::sample::select(vec![Stored::IntValue(503), Stored::DoubleValue(3.0), Stored::BoolValue(true)]),
    ];
    let attributes = prop::collection::btree_map(one_of(&KEYS), value, 0..5);
    let span = (
        one_of(&SERVICES),
        one_of(&TEXTS),
        0..3,
        1..4,
        0..4_u64,
        attributes,
    );
    prop::collection::vec(span, 1..8).prop_map(|spans| {
        let spans = spans.into_iter().zip(1..);
        encoded(
            spans.map(|((service, name, code, kind, ms, attributes), id)| {
                let span = Span {
                    trace_id: vec![1; 16],
                    span_id: vec![id; 8],
                    name,
                    kind,
                    start_time_unix_nano: 1,
                    end_time_unix_nano: 1 + ms * 1_000_000,
                    attributes: attributes
                        .into_iter()
                        .map(|(key, value)| pair(&key, value))
                        .collect(),
                    status: Some(Status {
                        code,
                        ..Status::default()
                    }),
                    ..Span::default()
                };
                of_service(&service, [span])
            }),
        )
    })
}

fn matching_spans(query: &Statement, trace: &[u8]) -> Vec<Vec<u32>> {
    let Statement::Search(query) = query else {
        panic!("{query} is no search");
    };
    let mut rows = MessageRows::default();
    visit_messages(trace, &mut |context, span| rows.push(context, span)).unwrap();
    let sets = TraceQuery::new(query).evaluate(&mut rows).unwrap();
    sets.into_iter().map(|set| set.rows).collect()
}

#[test]
fn the_shown_query_keeps_the_loose_meaning() {
    let span = |id, value| Span {
        span_id: vec![id; 8],
        attributes: vec![pair("code", value)],
        ..Span::default()
    };
    let text = Stored::StringValue("503".to_owned());
    let trace = encoded([of_service(
        "cart",
        [span(1, Stored::IntValue(503)), span(2, text)],
    )]);
    let shown = compiled(&[("tag", "code=503".to_owned())])
        .unwrap()
        .to_string();
    assert_eq!(
        matching_spans(&traceql::parse(&shown).unwrap(), &trace),
        [[0, 1]]
    );
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(300))]

    #[test]
    fn the_shown_query_finds_the_same_spans(
        parameters in prop::collection::vec(parameter(), 0..4),
        trace in trace(),
    ) {
        if let Ok(native) = compiled(&parameters) {
            let shown = traceql::parse(&native.to_string()).unwrap();
            prop_assert_eq!(shown.to_string(), native.to_string());
            prop_assert_eq!(matching_spans(&shown, &trace), matching_spans(&native, &trace), "{}", shown);
        }
    }
}
