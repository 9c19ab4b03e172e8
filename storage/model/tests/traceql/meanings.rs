//! The trees that queries become, and how they are printed.

use spandrel_model::batch::{SpanKind, StatusCode};
use spandrel_model::ids::UnixNanos;
use spandrel_model::predicate::{Check, Comparison, Number, NumberCondition, Predicate, Test};
use spandrel_model::query::{
    Field, Function, Join, Metrics, Pattern, Relation, Scope, Sides, Spansets, Statement, Value,
};
use spandrel_model::search::TagCondition;
use spandrel_model::traceql::{parse_field, quoted};

use super::{condition, parsed};

fn not(test: Test) -> Predicate {
    Predicate::Not(Box::new(test.into()))
}

fn span(key: &str) -> Field {
    Field::Attribute(Scope::Span, key.to_owned())
}

fn constant(text: &str) -> Value {
    match condition(&format!("span.a = {text}")) {
        Predicate::Test(Test::Field(_, Check::Compare(_, value))) => value,
        other => panic!("{text} gave {other:?}"),
    }
}

#[test]
fn conditions_become_the_tests_that_indexes_know() {
    let duration = |min, max| Predicate::from(Test::Duration { min, max });
    let field = |check| Predicate::from(Test::Field(span("a"), check));
    for (text, expected) in [
        (
            r#"resource.service.name = "a""#,
            Test::Service("a".into()).into(),
        ),
        (r#""a" != span:name"#, not(Test::Operation("a".into()))),
        ("status != error", not(Test::Status(StatusCode::Error))),
        ("kind = server", Test::Kind(SpanKind::Server).into()),
        ("nestedSetParent<0", Test::IsRoot.into()),
        ("duration > 5ns", duration(6, u64::MAX)),
        ("5 > duration", duration(0, 4)),
        ("duration > 1.5 && duration <= 7.5", duration(2, 7)),
        ("duration >= 1.5 && duration < 7.5", duration(2, 7)),
        ("duration > -1s", duration(0, u64::MAX)),
        ("duration != 3ns", not(Test::Duration { min: 3, max: 3 })),
        ("true || true || .a", Predicate::All(vec![])),
        (".a && false", Predicate::Any(vec![])),
        ("duration < 0", Predicate::Any(vec![])),
        ("duration = 0.5", Predicate::Any(vec![])),
        ("duration > 1e30", Predicate::Any(vec![])),
        ("span.a = nil", not(Test::Field(span("a"), Check::Present))),
        ("nil != span.a", field(Check::Present)),
        (
            "true && span.a && true",
            field(Check::Compare(Comparison::Equal, Value::Bool(true))),
        ),
        (
            "2 <= span.a",
            field(Check::Compare(Comparison::AtLeast, Value::Int(2))),
        ),
        ("nil = nil || nil != nil", Predicate::Any(vec![])),
        (
            r#"1 < 1.5 && "ab" =~ "a." && 1 != nil"#,
            Predicate::All(vec![]),
        ),
    ] {
        assert_eq!(condition(text), expected, "{text}");
    }
}

#[test]
fn extensions_become_the_native_tests() {
    let key = || "k".to_owned();
    let tag = |value: &str| {
        Test::Tag(TagCondition {
            key: key(),
            value: value.into(),
        })
    };
    let pattern = |key| Test::Pattern(key, Pattern::new("x.").unwrap());
    let number = |comparison| {
        Test::Number(NumberCondition {
            key: key(),
            comparison,
            number: Number::new(5.0).unwrap(),
        })
    };
    let with_key = |test| Predicate::All(vec![Test::Exists(key()).into(), not(test)]);
    for (text, expected) in [
        ("any.k = 503", tag("503").into()),
        ("any.k = 3.0", tag("3.0").into()),
        ("any.k = true", tag("true").into()),
        (r#"any.k != "x""#, with_key(tag("x"))),
        ("5 < any.k", number(Comparison::Greater).into()),
        ("number(any.k) = 5", number(Comparison::Equal).into()),
        ("any.k = nil", not(Test::Exists(key()))),
        (r#"any.k !~ "x.""#, with_key(pattern(Some(key())))),
        (r#".*="x""#, Test::Value("x".into()).into()),
        (r#".* !~ "x.""#, not(pattern(None))),
        (r#"!contains("x")"#, not(Test::Contains("x".into()))),
    ] {
        assert_eq!(condition(text), expected, "{text}");
    }
}

#[test]
fn constants_are_read_exactly_and_folded() {
    for (text, expected) in [
        ("1h30m", Value::Duration(5_400_000_000_000)),
        ("1.1s", Value::Duration(1_100_000_000)),
        ("100µs", Value::Duration(100_000)),
        (".5ms", Value::Duration(500_000)),
        ("1d - 1ns", Value::Duration(86_399_999_999_999)),
        ("-9223372036854775808", Value::Int(i64::MIN)),
        ("1e-3", Value::Float(0.001)),
        ("1 + 2 * 3", Value::Int(7)),
        ("10 - 3 - 2", Value::Int(5)),
        ("7 / 2", Value::Int(3)),
        ("2 ^ 3 ^ 2", Value::Int(512)),
        ("-2 ^ 2", Value::Int(-4)),
        ("2 ^ -1", Value::Float(0.5)),
        (r#""a\t\"\\\u00e9\xc3\xa9\101""#, "a\t\"\\ééA".into()),
        (r#"`a\."`"#, "a\\.\"".into()),
        ("/* x */ 1 // y\n", Value::Int(1)),
    ] {
        assert_eq!(constant(text), expected, "{text}");
    }
    assert_eq!(quoted("a\"\n\u{1}é"), r#""a\"\n\u0001é""#);
}

#[test]
fn a_constant_without_a_value_is_no_test_for_presence() {
    assert!(matches!(
        condition("span.a = 1 / 0"),
        Predicate::Test(Test::Computed(_))
    ));
}

#[test]
fn keys_end_only_at_blanks_and_operators() {
    for (text, key) in [
        ("span.x-id", "x-id"),
        ("span.a/b*c:d", "a/b*c:d"),
        (r#"span."a = \"b\"""#, "a = \"b\""),
        (r#"span.header."x y".z"#, "header.x y.z"),
        ("span.größe", "größe"),
    ] {
        assert_eq!(parse_field(text), Ok(span(key)));
    }
    for (name, field) in Field::intrinsics() {
        assert_eq!(parse_field(name), Ok(field));
    }
    for text in ["", "span.", "any.k", "name name", "http.route"] {
        assert!(parse_field(text).is_err(), "{text}");
    }
}

#[test]
fn queries_are_printed_as_a_person_writes_them() {
    for (text, printed) in [
        ("{true}", "{}"),
        (
            "{duration>200ms&&duration<=90s}",
            "{ duration > 200ms && duration <= 90s }",
        ),
        (
            "{duration>=1500000||duration<3600s}",
            "{ duration >= 1.5ms || duration < 1h }",
        ),
        (
            "{!(status=error)&&!(span.x!=nil)}",
            "{ status != error && span.x = nil }",
        ),
        ("{!(event:name!=nil)}", "{ !(event:name != nil) }"),
        (
            "{((.a=1))&&(.b=2&&.c=3.0)}",
            "{ .a = 1 && .b = 2 && .c = 3.0 }",
        ),
        ("{.a=1||.b=2&&.c=3}", "{ (.a = 1 || .b = 2) && .c = 3 }"),
        ("{.a=1&&.b=2||.c=3}", "{ (.a = 1 && .b = 2) || .c = 3 }"),
        (
            "{(.a + (.b * 2)) - (.c - 1)>(-.d)}",
            "{ .a + .b * 2 - (.c - 1) > -.d }",
        ),
        (
            r#"{any.k!=5||span."x"=~"a\\.b"}"#,
            r#"{ any.k != "5" || span.x =~ `a\.b` }"#,
        ),
        (
            r#"{span:id="AbC"&&trace:id!="xyz"}"#,
            r#"{ span:id = "0000000000000abc" && trace:id != "xyz" }"#,
        ),
        (
            r#"{link:traceID="1"}"#,
            r#"{ link:traceID = "00000000000000000000000000000001" }"#,
        ),
        (
            "({}>>{})||({})|(count()>1|select(.a,name))",
            "{} >> {} || {} | count() > 1 | select(.a, name)",
        ),
        ("{}||{}&&{}", "({} || {}) && {}"),
        (
            "{}|by(name,kind) with(most_recent=true)",
            "{} | by(name) | by(kind)",
        ),
        (
            "{}|max_over_time(duration)by(name,name)>500ms|topk(2)",
            "{} | max_over_time(duration) by (name) > 0.5 | topk(2)",
        ),
        (
            "(1/2+({}|rate()))*3>1 with(sample=0.1,exemplars=false)",
            "(0.5 + ({} | rate())) * 3 > 1 with(exemplars=false)",
        ),
    ] {
        assert_eq!(parsed(text).to_string(), printed);
    }
}

#[test]
fn structure_binds_tighter_than_logic_and_logic_tighter_than_a_pipe() {
    let all = || Box::new(Spansets::default());
    let child = Join::Structure(Relation::Child, Sides::Right);
    let no_sibling = Join::Structure(Relation::Sibling, Sides::Unrelated);
    let structure = Spansets::Join(
        Spansets::Join(all(), child, all()).into(),
        no_sibling,
        all(),
    );
    let stages = vec![
        Spansets::Join(all(), Join::And, structure.into()),
        Spansets::Coalesce,
    ];
    assert_eq!(
        parsed("{} && {} > {} !~ {} | coalesce()"),
        Statement::Search(Spansets::Pipeline(stages))
    );
}

#[test]
fn compare_takes_a_count_and_a_range() {
    let Statement::Metrics(query) =
        parsed("{} | compare({ kind = server }, 3, 5, 7) with(extrapolate=false)")
    else {
        panic!("no metrics");
    };
    assert_eq!((query.extrapolate, query.exemplars), (false, true));
    let Metrics::Aggregation(aggregation) = query.metrics else {
        panic!("no aggregation");
    };
    let Function::Compare(selection) = aggregation.function else {
        panic!("no comparison");
    };
    assert_eq!(selection.predicate, Test::Kind(SpanKind::Server).into());
    assert_eq!(
        (selection.top, selection.range),
        (3, Some((UnixNanos(5), UnixNanos(7))))
    );
}
