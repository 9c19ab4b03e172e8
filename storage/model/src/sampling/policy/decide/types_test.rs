//! Tests which traces each policy type keeps.

use crate::batch::StatusCode;
use crate::ids::UnixNanos;
use crate::policy::test_support::{
    Attr, TestSpan, TestTrace, decide, kept, mixed_id, observe, set,
};
use crate::verdict::CERTAIN;

fn span(attributes: Vec<(&'static str, Attr)>) -> TestSpan {
    TestSpan {
        attributes,
        ..TestSpan::default()
    }
}

/// Checks which traces with a single matching span a policy keeps.
fn check(policy: &str, cases: &[(TestSpan, bool)]) {
    let set = set(policy);
    for (span, expected) in cases {
        let trace = TestTrace::of(&set, &[TestSpan::default(), span.clone()], 0);
        assert_eq!(kept(&set, &trace), *expected, "{policy} {span:?}");
    }
}

#[test]
fn always_sample() {
    check(
        "- {name: a, type: always_sample}",
        &[(TestSpan::default(), true)],
    );
}

#[test]
fn status_code() {
    let with = |status| TestSpan {
        status,
        ..TestSpan::default()
    };
    check(
        "- {name: a, type: status_code, status_codes: [ERROR, ok]}",
        &[
            (with(StatusCode::Error), true),
            (with(StatusCode::Ok), true),
            (with(StatusCode::Unset), false),
        ],
    );
}

/// A trace of exactly `threshold_ms` was dropped, but the Collector keeps it. With an upper threshold it is the other
/// way round. Fractions of a millisecond are ignored.
#[test]
fn latency_has_the_bounds_of_the_collector() {
    let open = "- {name: a, type: latency, threshold_ms: 10}";
    let both = "- {name: a, type: latency, threshold_ms: 10, upper_threshold_ms: 20}";
    for (nanos, by_open, by_both) in [
        (9_999_999, false, false),
        (10_000_000, true, false),
        (10_999_999, true, false),
        (11_000_000, true, true),
        (20_000_000, true, true),
        (20_999_999, true, true),
        (21_000_000, true, false),
    ] {
        let mut trace = TestTrace::default();
        trace.end = trace.start + nanos;
        assert_eq!(kept(&set(open), &trace), by_open, "{nanos}");
        assert_eq!(kept(&set(both), &trace), by_both, "{nanos}");
    }
}

#[test]
fn string_attribute_equals() {
    let policy = "- {name: a, type: string_attribute, key: k, values: [one, 200]}";
    check(
        policy,
        &[
            (span(vec![("k", Attr::Text("one"))]), true),
            (span(vec![("k", Attr::Text("200"))]), true),
            (span(vec![("k", Attr::Text("oneone"))]), false),
            (span(vec![("k", Attr::Int(200))]), true),
            (span(vec![("other", Attr::Text("one"))]), false),
            (
                TestSpan {
                    resource: vec![("k", Attr::Text("one"))],
                    ..TestSpan::default()
                },
                true,
            ),
        ],
    );
}

#[test]
fn string_attribute_matches_anywhere_and_inverts() {
    let policy = "- {name: a, type: string_attribute, key: k, values: ['^/v[12]/', admin], enabled_regex_matching: true";
    let span = |text| span(vec![("k", Attr::Text(text))]);
    check(
        &format!("{policy}}}"),
        &[
            (span("/v1/x"), true),
            (span("/x/v1/"), false),
            (span("the-admins"), true),
        ],
    );
    check(
        &format!("{policy}, invert_match: true}}"),
        &[
            (span("/v1/x"), false),
            (span("/x/v1/"), true),
            (TestSpan::default(), true),
        ],
    );
}

#[test]
fn service_name_works_as_an_attribute_key() {
    let policy = "- {name: a, type: string_attribute, key: service.name, values: ['^shop$', '.*x$'], enabled_regex_matching: true}";
    assert!(set(policy).keys().is_empty());
    let of = |service| TestSpan {
        service,
        ..TestSpan::default()
    };
    check(
        policy,
        &[
            (of("shop"), true),
            (of("shopping"), false),
            (of("box"), true),
            (of(""), false),
        ],
    );
}

#[test]
fn the_service_condition_matches_unknown_service() {
    let of = |service| TestSpan {
        service,
        ..TestSpan::default()
    };
    let policy = set("- {name: a, type: service, values: [shop, pay]}");
    assert_ne!(observe(&policy, &[of("x"), of("pay")]), 0);
    assert_eq!(observe(&policy, &[of("x"), of("")]), 0);
    let unknown = set("- {name: a, type: service, values: [unknown_service]}");
    assert_ne!(observe(&unknown, &[of("")]), 0);
}

#[test]
fn numeric_attribute() {
    let n = |value| span(vec![("n", value)]);
    check(
        "- {name: a, type: numeric_attribute, key: n, min_value: -5, max_value: 10}",
        &[
            (n(Attr::Int(-5)), true),
            (n(Attr::Int(10)), true),
            (n(Attr::Int(11)), false),
            (n(Attr::Double(9.5)), true),
            (n(Attr::Double(10.5)), false),
            (n(Attr::Double(f64::NAN)), false),
            (n(Attr::Text("7")), true),
        ],
    );
    check(
        "- {name: a, type: numeric_attribute, key: n, min_value: 500, invert_match: true}",
        &[(n(Attr::Int(500)), false), (n(Attr::Int(499)), true)],
    );
    check(
        "- {name: a, type: numeric_attribute, key: n, max_value: 5}",
        &[(n(Attr::Int(i64::MIN)), true), (n(Attr::Int(6)), false)],
    );
}

#[test]
fn boolean_attribute() {
    let b = |value| span(vec![("b", Attr::Bool(value))]);
    check(
        "- {name: a, type: boolean_attribute, key: b, value: false}",
        &[
            (b(false), true),
            (b(true), false),
            (TestSpan::default(), false),
        ],
    );
    check(
        "- {name: a, type: boolean_attribute, key: b, value: true, invert_match: true}",
        &[
            (b(false), true),
            (b(true), false),
            (TestSpan::default(), true),
        ],
    );
}

/// The policy that keeps server errors dropped the status `"503"`, which proxies send as text, although a search for
/// `>=500` found it.
#[test]
fn values_are_compared_whatever_their_type() {
    use Attr::{Bool, Double, Int, Text};
    let cases = [
        (
            "numeric_attribute, min_value: 500",
            vec![Int(503), Text("503"), Text(" 503.5 "), Double(1e300)],
            vec![Text("200"), Text("none"), Text("NaN"), Text(""), Bool(true)],
        ),
        (
            "string_attribute, values: ['503', 'true', '0.5']",
            vec![Int(503), Double(503.0), Double(0.5), Bool(true)],
            vec![Int(5030), Text("0503"), Double(503.5), Bool(false)],
        ),
        (
            "string_attribute, values: ['^5..$', '^fal'], enabled_regex_matching: true",
            vec![Int(503), Double(500.0), Bool(false)],
            vec![Int(200), Int(-503), Bool(true)],
        ),
        (
            "boolean_attribute, value: true",
            vec![Bool(true), Text("true")],
            vec![Text("false"), Text("yes"), Int(1)],
        ),
    ];
    for (policy, matching, others) in cases {
        for inverted in [false, true] {
            let matching = matching.iter().map(|value| (value, !inverted));
            let values = matching.chain(others.iter().map(|value| (value, inverted)));
            let spans = values.map(|(value, is_kept)| (span(vec![("k", value.clone())]), is_kept));
            check(
                &format!("- {{name: a, key: k, invert_match: {inverted}, type: {policy}}}"),
                &spans.collect::<Vec<_>>(),
            );
        }
    }
}

#[test]
fn span_count() {
    let set = set("- {name: a, type: span_count, min_spans: 2, max_spans: 3}");
    for (span_count, expected) in [(1, false), (2, true), (3, true), (4, false)] {
        let trace = TestTrace {
            span_count,
            ..TestTrace::default()
        };
        assert_eq!(kept(&set, &trace), expected, "{span_count}");
    }
}

#[test]
fn trace_state_and_flags() {
    let with = |trace_state| TestSpan {
        trace_state,
        ..TestSpan::default()
    };
    check(
        "- {name: a, type: trace_state, key: vendor, values: [x, y]}",
        &[
            (with("vendor=x"), true),
            (with("a=b, vendor=y,c=d"), true),
            (with("vendor=xy"), false),
            (with("vendor"), false),
            (with("myvendor=x"), false),
        ],
    );
    let flags = |flags| TestSpan {
        flags,
        ..TestSpan::default()
    };
    check(
        "- {name: a, type: trace_flags}",
        &[(flags(1), true), (flags(0x101), true), (flags(2), false)],
    );
}

#[test]
fn tenant() {
    let set = set("- {name: a, type: tenant, values: [shop]}");
    let trace = |tenant: &str| TestTrace {
        tenant: tenant.parse().unwrap(),
        ..TestTrace::default()
    };
    assert!(kept(&set, &trace("shop")));
    assert!(!kept(&set, &trace("default")));
}

/// Numbers in quotes, as templates write them, were refused.
#[test]
fn numbers_in_quotes_count_as_numbers() {
    for (quoted, plain) in [
        (
            "{name: a, type: latency, threshold_ms: '10'}",
            "{name: a, type: latency, threshold_ms: 10}",
        ),
        (
            "{name: a, type: probabilistic, sampling_percentage: '2.5'}",
            "{name: a, type: probabilistic, sampling_percentage: 2.5}",
        ),
    ] {
        let described = |policy: &str| set(&format!("- {policy}")).describe();
        assert_eq!(described(quoted), described(plain));
    }
}

#[test]
fn probabilistic_keeps_and_records_its_share() {
    for salt in ["", ", hash_salt: pepper"] {
        let set = set(&format!(
            "- {{name: a, type: probabilistic, sampling_percentage: 12.5{salt}}}"
        ));
        let mut count = 0;
        for n in 0..10_000 {
            let trace = TestTrace {
                trace_id: mixed_id(n),
                ..TestTrace::default()
            };
            let decision = decide(&set, &trace);
            assert_eq!(
                decision.probability,
                CERTAIN / 8,
                "of those left out as well"
            );
            count += u32::from(kept(&set, &trace));
        }
        assert!((1_150..1_350).contains(&count), "{count}");
    }
}

#[test]
fn and_or_not() {
    let error = TestSpan {
        status: StatusCode::Error,
        ..TestSpan::default()
    };
    check(
        "- name: a\n  type: and\n  and_sub_policy:\n  - {type: status_code, status_codes: [ERROR]}\n  \
         - type: not\n    not_sub_policy: {type: string_attribute, key: k, values: [health]}\n",
        &[
            (error.clone(), true),
            (TestSpan::default(), false),
            (
                TestSpan {
                    attributes: vec![("k", Attr::Text("health"))],
                    ..error
                },
                false,
            ),
        ],
    );
}

#[test]
fn conditions_of_and_may_hold_on_different_spans() {
    let set = set(
        "- {name: a, type: and, and_sub_policy: [{type: service, values: [x]}, {type: status_code, status_codes: [ERROR]}]}",
    );
    let spans = [
        TestSpan {
            service: "x",
            ..TestSpan::default()
        },
        TestSpan {
            status: StatusCode::Error,
            ..TestSpan::default()
        },
    ];
    assert!(kept(&set, &TestTrace::of(&set, &spans, 0)));
}

#[test]
fn equal_conditions_share_a_bit() {
    let set = set(
        "- {name: a, type: status_code, status_codes: [ERROR]}\n- {name: b, type: and, and_sub_policy: \
         [{type: status_code, status_codes: [error]}, {type: latency, threshold_ms: 5}]}",
    );
    let error = TestSpan {
        status: StatusCode::Error,
        ..TestSpan::default()
    };
    assert_eq!(observe(&set, &[error]), 1);
}

#[test]
fn keys_outside_of_the_interests_never_match() {
    // given: a policy bound to interests without its key
    let set = set("- {name: a, type: string_attribute, key: k, values: [x]}");
    let interests = crate::interest::Interests::new(["unrelated"], []);
    let bound = set.bind(&interests);
    let batch =
        crate::policy::test_support::batch_of(&span(vec![("k", Attr::Text("x"))]), &interests);
    // then
    assert_eq!(bound.observe(&batch, &batch.spans[0]), 0);
    assert_eq!(bound.set().version(), 7);
    assert_eq!(batch.received_at, UnixNanos(0));
}

/// Templates put values in quotes, and users write units.
#[test]
fn numbers_are_read_in_quotes_and_with_units() {
    let described = |fields: &str| set(&format!("- {{name: a, {fields}}}")).describe();
    for (written, meant) in [
        (
            r#"type: throughput, traces_per_second: "100""#,
            "type: throughput, traces_per_second: 100",
        ),
        (
            "type: probabilistic, sampling_percentage: 12.5 %",
            "type: probabilistic, sampling_percentage: 12.5",
        ),
        (
            "type: bytes_limiting, bytes_per_second: 1MiB, burst_capacity: 5MB",
            "type: bytes_limiting, bytes_per_second: 1048576, burst_capacity: 5000000",
        ),
        (
            r#"type: string_attribute, key: k, values: [v], invert_match: "true""#,
            "type: string_attribute, key: k, values: [v], invert_match: true",
        ),
    ] {
        assert_eq!(described(written), described(meant), "{written}");
    }
}
