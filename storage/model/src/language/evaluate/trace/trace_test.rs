//! Compares structure and pipelines with their definitions.

use std::collections::BTreeSet;

use opentelemetry_proto::tonic::trace::v1::Span;
use proptest::prelude::*;
use prost::Message;

use super::*;
use crate::otlp::RawContext;
use crate::query::Statement;
use crate::search::SpanDetails;
use crate::traceql::parse;

/// A span's name, the id of its parent (0: none), and its duration. Its own id is its position from 1.
type Row = (&'static str, u64, u64);

/// `a` calls `b` and `c`, and `b` calls another `c`. The parent of `d` and `e` is missing, and `e` calls `b`.
const TRACE: [Row; 7] = [
    ("a", 0, 100),
    ("b", 1, 40),
    ("c", 2, 10),
    ("c", 1, 30),
    ("d", 99, 5),
    ("e", 99, 6),
    ("b", 6, 2),
];

fn with_result<T>(
    trace: &[Row],
    text: &str,
    read: impl FnOnce(&TraceQuery, &mut MessageRows<'_>, Vec<Spanset>) -> T,
) -> T {
    let encode = |(&(name, parent, duration), id): (&Row, u64)| {
        let span = Span {
            trace_id: vec![7; 16],
            span_id: id.to_be_bytes().to_vec(),
            parent_span_id: parent.to_be_bytes().to_vec(),
            name: name.to_owned(),
            start_time_unix_nano: 1_000 + id,
            end_time_unix_nano: 1_000 + id + duration,
            ..Span::default()
        };
        span.encode_to_vec()
    };
    let spans: Vec<Vec<u8>> = trace.iter().zip(1..).map(encode).collect();
    let mut rows = MessageRows::default();
    for span in &spans {
        rows.push(&RawContext::default(), span);
    }
    let Statement::Search(query) = parse(text).unwrap() else {
        unreachable!("{text} is no search");
    };
    let query = TraceQuery::new(&query);
    let sets = query.evaluate(&mut rows).unwrap();
    read(&query, &mut rows, sets)
}

fn rows_of(trace: &[Row], text: &str) -> Vec<Vec<u32>> {
    with_result(trace, text, |_, _, sets| {
        sets.into_iter().map(|set| set.rows).collect()
    })
}

fn details(text: &str, spans_per_set: usize) -> SpanDetails {
    with_result(&TRACE, text, |query, rows, sets| {
        query.details(rows, &sets, spans_per_set).unwrap()
    })
}

#[test]
fn stages_take_the_sets_of_the_one_before() {
    let cases: [(&str, &[&[u32]]); 19] = [
        (r#"{name="a"} && {name="c"}"#, &[&[0, 2, 3]]),
        (r#"{name="a"} && {name="x"}"#, &[]),
        (r#"{name="x"} || {name="d"}"#, &[&[4]]),
        (r#"{name="e"} >> {}"#, &[&[6]]),
        (r#"{name="d"} ~ {}"#, &[&[5]]),
        (r#"{name="x"} | count() = 0"#, &[&[]]),
        (r#"{name="c"} | count() = 0"#, &[]),
        (r#"{name="x"} | count() = 0 | {}"#, &[]),
        (r#"{name="d"} >> {} | count() = 0"#, &[&[]]),
        (r#"({name="x"} | count() = 0) && {name="a"}"#, &[&[0]]),
        (r#"({name="c"} | count() > 2) && {name="a"}"#, &[]),
        ("{} | by(name) | count() > 1", &[&[1, 6], &[2, 3]]),
        ("{} | by(name) | count() > 1 | coalesce()", &[&[1, 2, 3, 6]]),
        ("{} | by(name) | avg(duration) = 21ns", &[&[1, 6]]),
        ("{} | by(name) | sum(duration) = 40ns", &[&[2, 3]]),
        ("{} | by(name) | min(duration) > 10ns", &[&[0]]),
        ("{} | max(.absent) != 1", &[]),
        ("{} | by(duration >= 30ns) | {} > {}", &[&[6], &[1, 3]]),
        (
            r#"{rootName="a" && traceDuration=100ns && span:childCount=1}"#,
            &[&[1, 5]],
        ),
    ];
    for (text, expected) in cases {
        assert_eq!(rows_of(&TRACE, text), expected, "{text}");
    }
}

#[test]
fn spans_below_a_missing_parent_have_nested_sets_too() {
    let text = "{} | select(nestedSetLeft, nestedSetRight, nestedSetParent)";
    let spans = details(text, 10).spansets.remove(0).spans;
    let numbers = spans.iter().map(|span| {
        let values = span.fields.iter();
        values
            .map(|(_, value)| value.to_string())
            .collect::<Vec<_>>()
            .join(" ")
    });
    let expected = [
        "1 8 -1", "2 5 1", "3 4 2", "6 7 1", "9 10 0", "11 14 0", "12 13 11",
    ];
    assert_eq!(numbers.collect::<Vec<_>>(), expected);
}

#[test]
fn a_result_shows_the_earliest_spans_and_the_values_of_its_stages() {
    let found = details("{} | by(name) | count() > 1 | select(.absent)", 1);
    let [first, _] = found.spansets.as_slice() else {
        unreachable!("{found:?}");
    };
    let attributes = [("by(name)", Value::from("b")), ("count()", Value::Int(2))];
    assert_eq!(
        first.attributes,
        attributes.map(|(name, value)| (name.to_owned(), value))
    );
    assert_eq!(
        (first.matched, first.spans.len(), first.spans[0].duration),
        (2, 1, 40)
    );
    assert_eq!(first.spans[0].fields, [(Field::Name, Value::from("b"))]);
    assert_eq!((found.services.len(), found.services[0].spans), (1, 7));
}

#[test]
fn a_chain_as_long_as_the_trace_needs_no_stack_and_a_cycle_ends() {
    let chain: Vec<Row> = (0..5_000).map(|parent| ("a", parent, 1)).collect();
    assert_eq!(rows_of(&chain, "{} << {}")[0].len(), chain.len() - 1);
    assert!(rows_of(&chain, "{} | by(span:id) | {} >> {}").is_empty());
    assert_eq!(rows_of(&[("a", 2, 1), ("b", 1, 1)], "{} >> {}"), [[1]]);
}

/// Whether the right span is in the relation to the left one.
fn is_related(trace: &[Row], left: usize, operator: &str, right: usize) -> bool {
    let parent = |row: &usize| {
        let row = usize::try_from(trace[*row].1).unwrap().checked_sub(1);
        row.filter(|row| *row < trace.len())
    };
    match operator {
        ">" => parent(&right) == Some(left),
        ">>" => std::iter::successors(parent(&right), parent).any(|row| row == left),
        "<" => is_related(trace, right, ">", left),
        "<<" => is_related(trace, right, ">>", left),
        _ => left != right && trace[left].1 != 0 && trace[left].1 == trace[right].1,
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(60))]

    #[test]
    fn structural_operators_follow_their_definition(
        drawn in prop::collection::vec((0..4_usize, any::<u64>()), 1..14),
    ) {
        let row = |(&(name, parent), id): (&(usize, u64), u64)| {
            let parent = parent % (id + 1);
            (["l", "r", "lr", "x"][name], if parent == id { 99 } else { parent }, 1)
        };
        let trace: Vec<Row> = drawn.iter().zip(1..).map(row).collect();
        let side = |letter| (0..trace.len()).filter(|row| trace[*row].0.contains(letter)).collect();
        let (left, right): (BTreeSet<usize>, BTreeSet<usize>) = (side('l'), side('r'));
        for operator in [">", ">>", "<", "<<", "~"] {
            let pairs = left.iter().flat_map(|left| right.iter().map(move |right| (*left, *right)));
            let pairs = pairs.filter(|(left, right)| is_related(&trace, *left, operator, *right));
            let (lefts, rights): (BTreeSet<usize>, BTreeSet<usize>) = pairs.unzip();
            for (sign, expected) in [("!", &right - &rights), ("&", &lefts | &rights), ("", rights)] {
                let text = format!(r#"{{name=~"l.*"}} {sign}{operator} {{name=~".*r"}}"#);
                let found = rows_of(&trace, &text).into_iter().flatten().map(|row| row as usize);
                prop_assert_eq!(found.collect::<BTreeSet<_>>(), expected, "{}", text);
            }
        }
    }
}
