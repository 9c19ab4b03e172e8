//! Outlines of small traces, and of spans with arbitrary ids.

use opentelemetry_proto::tonic::trace::v1::Span;
use opentelemetry_proto::tonic::trace::v1::span::Event;
use proptest::prelude::*;
use spandrel_test_spans::{encoded, of_service};

use super::test_support::{drawn, failed, of_kind, outline, path, span, spans, text, with};
use super::{Content, FirstError, Outline, Spans};
use crate::limits::MAX_OUTLINE_SPANS;

const SERVER: i32 = 2;
const CLIENT: i32 = 3;
const PRODUCER: i32 = 4;
const CONSUMER: i32 = 5;

#[test]
fn spans_beyond_the_limit_are_only_counted() {
    let last = MAX_OUTLINE_SPANS as u64 + 1;
    let all = (1..=last).map(|id| span(id, u64::from(id > 1), "step", 0, 1));
    let mut spans = Spans::default();
    spans.add(&encoded([of_service("a", all)])).unwrap();
    assert_eq!(Outline::of(spans.placed_within(None)).left_out_spans, 1);
}

#[test]
fn parents_come_first_then_children_by_start() {
    let outlined = outline(&[
        ("b", span(2, 0, "second root", 50, 90)),
        ("a", span(1, 0, "root", 10, 100)),
        ("c", span(3, 99, "orphan", 0, 30)),
        ("c", span(9, 99, "its sister", 20, 40)),
        ("a", span(12, 4, "grandchild", 20, 30)),
        ("a", span(10, 1, "late child", 60, 70)),
        ("a", span(4, 1, "early child", 5, 40)),
        ("e", span(11, 5, "below the cycle", 1, 2)),
        ("e", span(6, 5, "cycle two", 61, 69)),
        ("e", span(5, 6, "cycle one", 60, 70)),
        ("f", span(7, 7, "own parent", 80, 81)),
    ]);
    let expected = "\
root
  early child
    grandchild
  late child
second root
? 0000000000000063
  orphan
  its sister
cycle one
  below the cycle
  cycle two
own parent
";
    assert_eq!(drawn(&outlined), expected);
    let missing = &outlined.rows[5];
    assert_eq!(
        (missing.start_nanos, missing.duration_nanos),
        (0, 40_000_000)
    );
    assert_eq!(outlined.rows[1].early_nanos, 5_000_000);
    let cycles = outlined.rows.iter().filter(|row| row.is_cycle).count();
    assert_eq!(cycles, 2);
    assert_eq!(
        outlined.critical_path,
        Err("The trace has 2 root spans.".to_owned())
    );
}

#[test]
fn more_than_five_similar_siblings_are_folded() {
    let mut given = vec![
        ("shop", span(1, 0, "root", 0, 1_000)),
        // This span is on the critical path, the queries beside it are not.
        ("shop", span(2, 1, "long", 0, 1_000)),
    ];
    for number in 0..8 {
        let at = 10 + number * 20;
        let query = span(100 + number, 1, "query", at, at + 10);
        let is_failed = number == 1;
        given.push((
            "shop",
            if is_failed {
                failed("no such table", query)
            } else {
                query
            },
        ));
        given.push(("shop", span(200 + number, 100 + number, "read", at, at + 5)));
        if number < 5 {
            given.push(("shop", span(300 + number, 1, "few", at + 12, at + 13)));
        }
    }

    let outlined = outline(&given);

    let folded = "    query\n      read\n".repeat(7);
    let rest = "  few\n  query\n    read\n  few\n  few\n  few\n  few\n";
    assert_eq!(
        drawn(&outlined),
        format!("root\n  long\n  query x 7\n{folded}{rest}")
    );
    let fold = &outlined.rows[2];
    let total_nanos = 70_000_000;
    assert_eq!(
        fold.content,
        Content::Fold {
            count: 7,
            total_nanos
        }
    );
    assert_eq!(
        (fold.start_nanos, fold.duration_nanos),
        (10_000_000, 150_000_000)
    );
    let first = outlined.first_error.unwrap();
    assert_eq!((first.row, &*first.message), (18, "no such table"));
}

/// Sequential calls are all on the critical path. Without folding, a thousand of them would hide the rest of the trace.
#[test]
fn sequential_calls_are_folded_with_their_path() {
    let mut given = vec![("shop", span(1, 0, "root", 0, 100))];
    for number in 0..8 {
        let at = 10 + number * 10;
        given.push(("shop", span(100 + number, 1, "query", at, at + 10)));
        // It takes all the time of its parent, but the parent is on the path too.
        given.push((
            "shop",
            span(200 + number, 100 + number, "read", at, at + 10),
        ));
    }
    let outlined = outline(&given);
    assert!(drawn(&outlined).starts_with("root\n  query x 8\n    query\n      read\n"));
    assert_eq!(path(&outlined), ["root 0-10", "query 10-90", "root 90-100"]);

    let few = outline(&given[..11]);
    assert!(drawn(&few).starts_with("root\n  query\n    read\n  query\n"));
    assert_eq!(path(&few)[..3], ["root 0-10", "read 10-20", "read 20-30"]);
}

#[test]
fn path_is_found_from_the_end_of_the_root() {
    let outlined = outline(&[
        ("a", span(1, 0, "root", 0, 100)),
        ("a", span(2, 1, "first", 5, 40)),
        ("a", span(3, 1, "beside", 10, 60)),
        ("a", span(4, 1, "last", 50, 90)),
        ("a", span(5, 4, "inner", 55, 80)),
        ("a", span(6, 1, "nothing", 95, 95)),
    ]);
    // "beside" had not ended when "last" began, so "last" did not wait for it.
    let expected = [
        "root 0-5",
        "first 5-40",
        "root 40-50",
        "last 50-55",
        "inner 55-80",
        "last 80-90",
        "root 90-100",
    ];
    assert_eq!(path(&outlined), expected);
}

#[test]
fn consumers_that_outlast_their_parent_are_not_on_the_path() {
    let outlasting = |kind, parent_kind| {
        let outlined = outline(&[
            ("a", span(1, 0, "root", 0, 100)),
            ("a", of_kind(parent_kind, span(2, 1, "call", 20, 60))),
            ("a", of_kind(kind, span(3, 2, "called", 30, 80))),
        ]);
        path(&outlined).join(", ")
    };
    let clipped = "root 0-20, call 20-30, called 30-60, root 60-100";
    assert_eq!(outlasting(SERVER, CLIENT), clipped);
    let alone = "root 0-20, call 20-60, root 60-100";
    assert_eq!(outlasting(CONSUMER, CLIENT), alone);
    assert_eq!(outlasting(SERVER, PRODUCER), alone);
}

#[test]
fn without_a_root_there_is_a_reason_instead_of_a_path() {
    let reason = |given: &[(&str, Span)]| outline(given).critical_path.unwrap_err();
    assert_eq!(
        reason(&[("a", span(2, 1, "child", 0, 1))]),
        "The root span has not been received."
    );
    assert_eq!(
        reason(&[("a", span(1, 0, "root", 1, 1))]),
        "The root span has no duration."
    );
    assert_eq!(reason(&[]), "The root span has not been received.");
}

#[test]
fn spans_outside_their_caller_are_shifted_into_it() {
    let outlined = outline(&[
        ("a", of_kind(CLIENT, span(1, 0, "call", 100, 200))),
        ("b", of_kind(SERVER, span(2, 1, "called", 0, 80))),
        ("b", span(3, 2, "below", 10, 20)),
        ("a", span(4, 1, "own child outside", 90, 95)),
        ("c", of_kind(SERVER, span(5, 1, "longer", 50, 250))),
        (
            "c",
            of_kind(SERVER, span(6, 1, "longer but later", 150, 350)),
        ),
        ("c", of_kind(CONSUMER, span(7, 1, "received", 300, 310))),
        ("d", of_kind(SERVER, span(8, 1, "within", 120, 130))),
    ]);
    let shifts: Vec<(&str, i64)> = outlined
        .rows
        .iter()
        .map(|row| {
            (
                &*outlined.names[row.name.unwrap()],
                row.clock_nanos / 1_000_000,
            )
        })
        .collect();
    let expected = [
        ("call", 0),
        ("called", 110),
        ("below", 110),
        ("longer", 50),
        ("own child outside", 0),
        ("within", 0),
        ("longer but later", 0),
        ("received", 0),
    ];
    assert_eq!(shifts, expected);
}

/// The path is found with aligned clocks and reported by the clock of each row, as all times are.
#[test]
fn path_is_found_despite_a_wrong_clock() {
    let outlined = outline(&[
        ("a", of_kind(CLIENT, span(1, 0, "call", 1_000, 1_100))),
        ("b", of_kind(SERVER, span(2, 1, "called", 0, 80))),
    ]);
    assert_eq!(
        path(&outlined),
        ["call 1000-1010", "called 0-80", "call 1090-1100"]
    );
}

#[test]
fn the_first_failure_has_no_failed_child_and_ended_first() {
    let mut thrown = span(4, 2, "thrown", 10, 50);
    thrown.events = vec![
        Event {
            attributes: vec![text("exception.message", "a first try")],
            ..Event::default()
        },
        Event {
            attributes: vec![text("exception.message", "out of stock")],
            ..Event::default()
        },
    ];
    let given = [
        ("a", failed("passed on", span(1, 0, "root", 0, 100))),
        ("a", span(2, 1, "fine", 5, 55)),
        ("a", failed("later", span(3, 1, "other", 0, 60))),
        ("a", failed("", thrown)),
        ("a", failed("passed on early", span(5, 1, "wrapper", 0, 20))),
        ("a", failed("much later", span(6, 5, "outlasting", 0, 90))),
    ];
    let outlined = outline(&given);
    let first = outlined.first_error.clone().unwrap();
    assert_eq!(first.message, "out of stock");
    assert_eq!(
        outlined.names[outlined.rows[first.row].name.unwrap()],
        "thrown"
    );
    assert_eq!(outlined.error_count, 5);
    assert_eq!(outline(&given[1..2]).first_error, None::<FirstError>);
}

/// Go's SQL instrumentation opens `rows` before it closes the query, which took the query off the path.
#[test]
fn the_path_tolerates_a_small_overlap() {
    for overlap in [6_000, 3_000_000] {
        let mut query = span(2, 1, "query", 0, 900);
        query.end_time_unix_nano += overlap;
        let given = [
            span(1, 0, "root", 0, 905),
            query,
            span(3, 1, "rows", 900, 905),
        ];
        assert_eq!(
            path(&outline(&given.map(|span| ("a", span)))),
            ["query 0-900", "rows 900-905"]
        );
    }
}

/// A server that ended 0.1 ms after its caller was moved by 120 ms.
#[test]
fn a_small_overhang_moves_a_span_little() {
    for (overhang, shift) in [(100_000, 0), (2_000_000, -4_000_000)] {
        let mut called = span(2, 1, "called", 240, 250);
        called.end_time_unix_nano += overhang;
        let outlined = outline(&[("a", span(1, 0, "call", 0, 250)), ("b", called)]);
        assert_eq!(outlined.rows[1].clock_nanos, shift);
    }
}

/// Random ids decided whether a middleware was drawn above its handler.
#[test]
fn siblings_with_equal_starts_are_ordered_by_their_ends() {
    let given = [
        span(1, 0, "root", 0, 9),
        span(2, 1, "handler", 1, 9),
        span(3, 1, "auth", 1, 2),
    ];
    assert_eq!(
        drawn(&outline(&given.map(|span| ("a", span)))),
        "root\n  auth\n  handler\n"
    );
}

/// GraphQL's fields were never folded, and calls of different hosts were folded as `GET`.
#[test]
fn folds_ignore_indexes_and_tell_hosts_apart() {
    let first_row = |name: &str, attributes: &str| {
        let given = [1, 2, 3, 4, 5, 6].map(|id: u64| {
            let [name, attributes] =
                [name, attributes].map(|text| text.replace('#', &id.to_string()));
            (
                "a",
                with(&attributes, of_kind(CLIENT, span(id, 0, &name, 0, 1))),
            )
        });
        let (outlined, spans) = (outline(&given), spans(&given));
        let label = outlined.label_of(&outlined.rows[0]).unwrap_or_default();
        let operations = super::compare(&spans, &spans).rows.len();
        format!(
            "{}|{label}|{operations}",
            drawn(&outlined).lines().next().unwrap()
        )
    };
    for (name, attributes, expected) in [
        ("inbox.#.0.id", "", "inbox.{}.{}.id x 6||1"),
        ("dial 10.0.#.1", "", "dial 10.0.1.1||6"),
        (
            "GET",
            "url.full=http://a/items/#?key=1",
            "GET x 6|a/items/…|1",
        ),
        (
            "GET",
            "url.full=http://a:8#/items?key=1",
            "GET|a:81/items|1",
        ),
        ("GET /items", "url.full=http://a/items", "GET /items x 6||1"),
        (
            "SELECT",
            "db.statement=SELECT *\n FROM t",
            "SELECT x 6|* FROM t|1",
        ),
    ] {
        assert_eq!(first_row(name, attributes), expected);
    }
}

/// Zipkin's parts and halves without a timestamp stretched a trace to the time of their arrival.
#[test]
fn spans_without_a_time_add_none() {
    let untimed =
        |id, parent, name| with("spandrel.untimed=true", span(id, parent, name, 900, 900));
    let outlined = outline(&[
        ("a", failed("late", untimed(1, 0, "part"))),
        ("a", of_kind(CLIENT, span(1, 0, "call", 0, 40))),
        ("a", of_kind(SERVER, untimed(1, 0, "half"))),
        ("a", untimed(2, 1, "child")),
    ]);
    assert_eq!(drawn(&outlined), "call\n  half\n    child\n");
    assert_eq!(
        [outlined.duration_nanos, outlined.rows[1].duration_nanos],
        [40_000_000; 2]
    );
    let first = outlined.first_error.unwrap();
    assert_eq!((first.row, &*first.message), (0, "late"));
}

#[test]
fn chain_of_100000_spans_is_outlined() {
    let mut given = Vec::new();
    for number in 1..=100_000 {
        given.push(("a", span(number, number - 1, "step", 0, 1_000_000 - number)));
    }
    let outlined = outline(&given);
    assert_eq!(outlined.rows.len(), 100_000);
    assert_eq!(outlined.rows[99_999].parent, Some(99_998));
    assert_eq!(outlined.critical_path.unwrap().len(), 100_000);
}

fn check_order(outlined: &Outline, count: usize) -> Result<(), TestCaseError> {
    let mut seen = vec![0; count];
    // The rows from the root to the previous row.
    let mut open: Vec<usize> = Vec::new();
    for (at, row) in outlined.rows.iter().enumerate() {
        if let Content::Span { index, .. } = row.content {
            seen[index] += 1;
        }
        match row.parent {
            Some(parent) => {
                let level = open.iter().position(|above| *above == parent);
                prop_assert!(
                    level.is_some(),
                    "row {at} does not follow its parent {parent}"
                );
                open.truncate(level.unwrap_or(0) + 1);
            }
            None => open.clear(),
        }
        open.push(at);
        prop_assert!(row.duration_nanos >= 0 && row.start_nanos >= 0);
    }
    prop_assert!(seen.iter().all(|times| *times == 1), "{seen:?}");
    Ok(())
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(512))]

    #[test]
    fn every_span_has_one_row_with_any_ids(
        given in prop::collection::vec((0u64..12, 0u64..14, 0usize..2, 0u64..9, 0u64..9, 0i32..7, 0i32..3), 0..30),
    ) {
        let given: Vec<(&str, Span)> = given
            .into_iter()
            .map(|(id, parent, service, from, to, kind, status)| {
                let span = of_kind(kind, span(id, parent, "a", from, to));
                (["x", "y"][service], if status == 2 { failed("", span) } else { span })
            })
            .collect();
        let outlined = Outline::of(spans(&given));
        check_order(&outlined, given.len())?;
        prop_assert_eq!(outlined.first_error.is_some(), outlined.error_count > 0);
        let path = outlined.critical_path.iter().flatten();
        for segment in path {
            let row = &outlined.rows[segment.row];
            prop_assert!(segment.from_nanos < segment.to_nanos);
            prop_assert!(segment.from_nanos >= row.start_nanos);
            let end = row.start_nanos + row.duration_nanos;
            let is_fold = matches!(row.content, Content::Fold { .. });
            prop_assert!(is_fold || segment.to_nanos <= end);
        }
    }
}
