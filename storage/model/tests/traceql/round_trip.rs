//! Generated trees are printed, and must parse to the same tree.

use proptest::collection::vec;
use proptest::prelude::*;
use proptest::sample::select;
use proptest::test_runner::{Config, RngSeed};
use spandrel_model::batch::{SpanKind, StatusCode};
use spandrel_model::ids::UnixNanos;
use spandrel_model::predicate::{Check, Comparison, Number, NumberCondition, Predicate, Test};
use spandrel_model::query::{
    Aggregate, Aggregation, Arithmetic, Expression, Field, Function, Join, Metrics, MetricsQuery,
    Pattern, Rank, Relation, Scope, Selection, Sides, Spansets, Statement, Statistic, Value,
};
use spandrel_model::search::TagCondition;
use spandrel_model::traceql::parse_from_peer;

use crate::traceql_text::check_any;

/// Any text, with many characters that mean something to the lexer.
fn text() -> BoxedStrategy<String> {
    let special = select("\"`\\*./ \n\0\u{85}{)=,'5a-é".chars().collect::<Vec<_>>());
    vec(prop_oneof![3 => special, 1 => any::<char>()], 0..4)
        .prop_map(String::from_iter)
        .boxed()
}

fn number() -> BoxedStrategy<Number> {
    let edges = select(
        &[
            f64::INFINITY,
            f64::NEG_INFINITY,
            -0.0,
            5.0,
            1e15,
            9.3e18,
            1e-7,
        ][..],
    );
    prop_oneof![edges, any::<f64>()]
        .prop_filter_map("a number", Number::new)
        .boxed()
}

fn nanos() -> BoxedStrategy<u64> {
    let round = (0..100_u64, 0..14_u32, 0..3_u64)
        .prop_map(|(n, zeros, off)| (n * 10_u64.pow(zeros) + off).wrapping_sub(1));
    prop_oneof![select(&[0, u64::MAX][..]), round, any::<u64>()].boxed()
}

fn amount() -> BoxedStrategy<Value> {
    let whole = || prop_oneof![Just(i64::MIN), -9..9_i64, any::<i64>()];
    let float = number().prop_map(|number| Value::Float(number.get()));
    prop_oneof![
        whole().prop_map(Value::Int),
        whole().prop_map(Value::Duration),
        float
    ]
    .boxed()
}

fn comparison() -> BoxedStrategy<Comparison> {
    use Comparison::{AtLeast, AtMost, Equal, Greater, Less, NotEqual};
    select(&[Equal, NotEqual, Less, AtMost, AtLeast, Greater][..]).boxed()
}

/// The first four are those of series.
const OPERATORS: &[Arithmetic] = &[
    Arithmetic::Add,
    Arithmetic::Subtract,
    Arithmetic::Multiply,
    Arithmetic::Divide,
    Arithmetic::Remainder,
    Arithmetic::Power,
];
const STATISTICS: &[Statistic] = &[
    Statistic::Min,
    Statistic::Max,
    Statistic::Avg,
    Statistic::Sum,
];

fn pattern() -> BoxedStrategy<Pattern> {
    select(
        ["", "a\\.b", "`\\d\"", "\\\\\n"]
            .map(|source| Pattern::new(source).unwrap())
            .to_vec(),
    )
    .boxed()
}

fn attribute() -> BoxedStrategy<Field> {
    use Scope::{Event, Instrumentation, Link, Resource, Span, Unscoped};
    let scope = select(&[Unscoped, Span, Resource, Event, Link, Instrumentation][..]);
    (scope, text())
        .prop_map(|(scope, key)| Field::Attribute(scope, key))
        .boxed()
}

fn field() -> BoxedStrategy<Field> {
    prop_oneof![
        attribute(),
        select(
            Field::intrinsics()
                .map(|(_, field)| field)
                .collect::<Vec<_>>()
        )
    ]
    .boxed()
}

/// An expression with a number as its value. Each operation has a field below it, or the parser would fold it.
fn numeric() -> BoxedStrategy<Expression> {
    let leaf = attribute().prop_map(Expression::Field);
    leaf.prop_recursive(3, 6, 2, |inner| {
        let other = prop_oneof![inner.clone(), amount().prop_map(Expression::Constant)];
        let binary = (inner.clone(), select(OPERATORS), other, any::<bool>()).prop_map(
            |(a, operator, b, is_swapped)| {
                let (left, right) = if is_swapped { (b, a) } else { (a, b) };
                Expression::Arithmetic(left.into(), operator, right.into())
            },
        );
        prop_oneof![3 => binary, 1 => inner.prop_map(|one| Expression::Negate(one.into()))]
    })
    .boxed()
}

fn computed() -> BoxedStrategy<Expression> {
    (numeric(), comparison(), numeric())
        .prop_map(|(a, how, b)| Expression::Compare(a.into(), how, b.into()))
        .boxed()
}

fn boolean() -> BoxedStrategy<Expression> {
    let matching = (attribute(), pattern()).prop_map(|(field, pattern)| {
        Expression::Mismatches(Expression::Field(field).into(), pattern)
    });
    let leaf = prop_oneof![computed(), matching];
    leaf.prop_recursive(3, 5, 2, |inner| {
        (inner.clone(), inner, 0..4).prop_map(|(a, b, choice)| match choice {
            0 => Expression::And(a.into(), b.into()),
            1 => Expression::Or(a.into(), b.into()),
            2 => Expression::Compare(a.into(), Comparison::NotEqual, b.into()),
            _ => Expression::Not(a.into()),
        })
    })
    .boxed()
}

fn test() -> BoxedStrategy<Test> {
    let key = || prop_oneof![Just("k".to_owned()), text()];
    let native = prop_oneof![
        text().prop_map(Test::Service),
        text().prop_map(Test::Operation),
        (0..3).prop_map(|number| Test::Status(StatusCode::from_wire(number))),
        (0..6).prop_map(|number| Test::Kind(SpanKind::from_wire(number))),
        (key(), text()).prop_map(|(key, value)| Test::Tag(TagCondition { key, value })),
        text().prop_map(Test::Value),
        key().prop_map(Test::Exists),
        (key(), comparison(), number()).prop_map(|(key, comparison, number)| Test::Number(
            NumberCondition {
                key,
                comparison,
                number
            }
        )),
        (proptest::option::of(key()), pattern())
            .prop_map(|(key, pattern)| Test::Pattern(key, pattern)),
        text().prop_map(Test::Contains),
    ];
    let value = prop_oneof![amount(), text().prop_map(Value::Text)];
    let check = prop_oneof![
        (comparison(), value).prop_map(|(comparison, value)| Check::Compare(comparison, value)),
        pattern().prop_map(Check::Matches),
        pattern().prop_map(Check::Mismatches),
    ];
    prop_oneof![
        10 => native,
        3 => (nanos(), nanos()).prop_map(|(min, max)| Test::Duration { min, max }),
        1 => nanos().prop_map(|min| Test::Duration { min, max: min }),
        3 => (attribute(), check).prop_map(|(field, check)| Test::Field(field, check)),
        1 => field().prop_map(|field| Test::Field(field, Check::Present)),
        1 => Just(Test::IsRoot),
        1 => computed().prop_map(Test::Computed),
    ]
    .boxed()
}

fn predicate() -> BoxedStrategy<Predicate> {
    let unequal = test().prop_map(|test| {
        Predicate::All(vec![
            Test::Exists("k".into()).into(),
            Predicate::Not(Box::new(test.into())),
        ])
    });
    let leaf = prop_oneof![4 => test().prop_map(Predicate::Test), 1 => unequal];
    leaf.prop_recursive(4, 12, 3, |inner| {
        prop_oneof![
            vec(inner.clone(), 0..4).prop_map(Predicate::All),
            vec(inner.clone(), 0..4).prop_map(Predicate::Any),
            inner.prop_map(|one| Predicate::Not(one.into())),
        ]
    })
    .boxed()
}

fn spansets() -> BoxedStrategy<Spansets> {
    use Relation::{Ancestor, Child, Descendant, Parent, Sibling};
    let aggregate = prop_oneof![
        Just(Aggregate::Count),
        (select(STATISTICS), numeric()).prop_map(|(of, what)| Aggregate::Of(of, what))
    ];
    let leaf = prop_oneof![
        4 => test().prop_map(|test| Spansets::Filter(test.into())),
        1 => (aggregate, comparison(), amount()).prop_map(|(of, how, bound)| Spansets::Aggregate(of, how, bound)),
        1 => boolean().prop_map(Spansets::By),
        1 => vec(field(), 1..3).prop_map(Spansets::Select),
    ];
    let structure = (
        select(&[Child, Descendant, Parent, Ancestor, Sibling][..]),
        select(&[Sides::Right, Sides::Unrelated, Sides::Both][..]),
    );
    let join = prop_oneof![
        Just(Join::And),
        Just(Join::Or),
        structure.prop_map(|(relation, sides)| Join::Structure(relation, sides))
    ]
    .boxed();
    leaf.prop_recursive(3, 8, 2, move |inner| {
        let joined = (inner.clone(), join.clone(), inner.clone())
            .prop_map(|(a, join, b)| Spansets::Join(a.into(), join, b.into()));
        let piped = (
            inner.clone(),
            prop_oneof![4 => inner, 1 => Just(Spansets::Coalesce)],
        )
            .prop_map(|(first, second)| {
                let flat = [first, second].into_iter().flat_map(|stage| match stage {
                    Spansets::Pipeline(stages) => stages,
                    other => vec![other],
                });
                Spansets::Pipeline(flat.collect())
            });
        prop_oneof![2 => joined, 1 => piped]
    })
    .boxed()
}

fn aggregation(spans: Spansets, function: Function, by: Option<Field>) -> Metrics {
    let by = by.into_iter().collect();
    Metrics::Aggregation(Box::new(Aggregation {
        spans,
        function,
        by,
    }))
}

fn metrics() -> BoxedStrategy<Metrics> {
    let quantiles =
        (0.0..1.0).prop_map(|first| [first, 1.0].map(|q| Number::new(q).unwrap()).to_vec());
    let function = prop_oneof![
        Just(Function::Rate),
        Just(Function::Count),
        (select(STATISTICS), attribute())
            .prop_map(|(statistic, field)| Function::OverTime(statistic, field)),
        attribute().prop_map(Function::Histogram),
        quantiles.prop_map(|quantiles| Function::Quantiles(Field::Duration, quantiles)),
    ];
    let leaf = (spansets(), function, proptest::option::of(field()))
        .prop_map(|(spans, function, by)| aggregation(spans, function, by));
    let calculated = leaf.prop_recursive(3, 6, 2, |inner| {
        let other = prop_oneof![inner.clone(), number().prop_map(Metrics::Constant)];
        let binary = (inner.clone(), select(&OPERATORS[..4]), other, any::<bool>()).prop_map(|(a, operator, b, is_swapped)| {
            let (left, right) = if is_swapped { (b, a) } else { (a, b) };
            Metrics::Arithmetic(left.into(), operator, right.into())
        });
        let rank = select(&[Rank::Top, Rank::Bottom][..]);
        prop_oneof![
            3 => binary,
            1 => (inner.clone(), rank, 1..9_usize).prop_map(|(one, rank, count)| Metrics::Rank(one.into(), rank, count)),
            1 => (inner, comparison(), number()).prop_map(|(one, how, number)| Metrics::Filter(one.into(), how, number)),
        ]
    });
    let range =
        proptest::option::of((0..9_u64).prop_map(|from| (UnixNanos(from), UnixNanos(u64::MAX))));
    let compared =
        (spansets(), predicate(), 9..12_usize, range).prop_map(|(spans, predicate, top, range)| {
            let predicate = predicate.normalized();
            aggregation(
                spans,
                Function::Compare(Selection {
                    predicate,
                    top,
                    range,
                }),
                None,
            )
        });
    prop_oneof![6 => calculated, 1 => compared].boxed()
}

/// Tokens in any order, of which few make a query.
fn tokens() -> BoxedStrategy<String> {
    let tokens = "{ } {} ( ) | && || ! - ^ / = != > =~ , .a any.k .* duration name nil true 0 1.5 2s nan \"x\" \" by( count() rate()";
    let tokens = select(tokens.split(' ').collect::<Vec<_>>());
    vec(tokens, 0..7)
        .prop_map(|tokens| tokens.join(" "))
        .boxed()
}

fn check(statement: &Statement) {
    let printed = statement.to_string();
    assert_eq!(
        parse_from_peer(&printed).as_ref(),
        Ok(statement),
        "{printed}"
    );
}

proptest! {
    #![proptest_config(Config { rng_seed: RngSeed::Fixed(45), failure_persistence: None, ..Config::default() })]

    #[test]
    fn any_predicate_parses_to_its_normal_form(predicates in vec(predicate(), 4)) {
        for predicate in predicates {
            let printed = Spansets::Filter(predicate.clone()).to_string();
            let normal = Statement::Search(predicate.normalized().into());
            prop_assert_eq!(&normal.to_string(), &printed);
            check(&normal);
        }
    }

    #[test]
    fn any_search_parses_to_itself(spansets in spansets()) {
        check(&Statement::Search(spansets));
    }

    #[test]
    fn any_metrics_query_parses_to_itself(metrics in metrics(), extrapolate: bool, exemplars: bool, sample: bool) {
        check(&Statement::Metrics(MetricsQuery { metrics, extrapolate, exemplars, sample }));
    }

    #[test]
    fn any_tokens_are_read_or_refused(tokens in tokens()) {
        for text in [format!("{{ {tokens} }}"), format!("{{}} | by({tokens})"), tokens] {
            check_any(&text);
        }
    }
}

#[test]
fn pipelines_that_no_text_gives_are_printed_with_their_meaning() {
    let pipeline = Spansets::Pipeline;
    let joined = Spansets::Join(
        pipeline(vec![]).into(),
        Join::Or,
        pipeline(vec![Spansets::Coalesce]).into(),
    );
    let nested = pipeline(vec![pipeline(vec![joined]), Spansets::Select(vec![])]);
    assert_eq!(nested.to_string(), "{} || ({} | coalesce())");
}
