//! Zipkin's libraries give a client span and the server span that it calls the same id, and the Collector's receiver
//! keeps it. The children must be below the span of their own service, and the server span below the client span.

use opentelemetry_proto::tonic::trace::v1::Span;
use spandrel_model::otlp::CUT_KEY;
use spandrel_test_spans::text;

use super::compare::compare;
use super::test_support::{drawn, of_kind, outline, path, span, spans};
use super::{Content, Outline};

const SERVER: i32 = 2;
const CLIENT: i32 = 3;

/// A gateway calls a backend. Both spans of the call have the id 2, and both have children.
fn call() -> Vec<(&'static str, Span)> {
    vec![
        ("gateway", of_kind(SERVER, span(1, 0, "GET /", 0, 100))),
        ("gateway", of_kind(CLIENT, span(2, 1, "call", 10, 90))),
        ("backend", of_kind(SERVER, span(2, 1, "called", 20, 80))),
        ("gateway", span(3, 2, "connect", 10, 15)),
        ("backend", of_kind(CLIENT, span(4, 2, "SELECT", 30, 60))),
        ("cache", of_kind(SERVER, span(5, 2, "lookup", 62, 70))),
    ]
}

#[test]
fn children_are_below_the_span_of_their_own_service() {
    let expected = "\
GET /
  call
    connect
    called
      SELECT
      lookup
";
    assert_eq!(drawn(&outline(&call())), expected);

    // The order of arrival does not matter.
    let reversed: Vec<_> = call().into_iter().rev().collect();
    assert_eq!(drawn(&outline(&reversed)), expected);
}

#[test]
fn a_placeholder_is_drawn_only_until_its_span_arrives() {
    let placeholder = Span {
        attributes: vec![text(CUT_KEY, "trace_spans")],
        ..span(1, 0, "placeholder", 0, 100)
    };
    let mut sent = vec![("shop", placeholder), ("shop", span(2, 1, "work", 30, 70))];
    assert_eq!(drawn(&outline(&sent)), "placeholder\n  work\n");
    sent.push(("shop", span(1, 0, "GET /", 0, 100)));
    assert_eq!(drawn(&outline(&sent)), "GET /\n  work\n");
}

#[test]
fn server_without_a_parent_id_is_not_a_second_root() {
    let outlined = outline(&[
        ("gateway", of_kind(CLIENT, span(2, 0, "call", 0, 90))),
        ("backend", of_kind(SERVER, span(2, 0, "called", 20, 80))),
    ]);
    assert_eq!(drawn(&outlined), "call\n  called\n");
    assert_eq!(path(&outlined), ["call 0-20", "called 20-80", "call 80-90"]);
}

#[test]
fn children_of_a_self_call_are_below_the_server() {
    let outlined = outline(&[
        ("shop", of_kind(CLIENT, span(2, 0, "call", 0, 90))),
        ("shop", of_kind(SERVER, span(2, 0, "called", 20, 80))),
        ("shop", span(3, 2, "work", 30, 70)),
    ]);
    assert_eq!(drawn(&outlined), "call\n  called\n    work\n");
}

#[test]
fn the_path_passes_through_client_and_server() {
    let expected = [
        "GET / 0-10",
        "connect 10-15",
        "call 15-20",
        "called 20-30",
        "SELECT 30-60",
        "called 60-62",
        "lookup 62-70",
        "called 70-80",
        "call 80-90",
        "GET / 90-100",
    ];
    assert_eq!(path(&outline(&call())), expected);
}

#[test]
fn folded_calls_keep_their_servers() {
    let mut given = vec![("gateway", span(1, 0, "root", 0, 1_000))];
    for number in 0..6 {
        let (id, at) = (10 + number, 100 * number);
        given.push((
            "gateway",
            of_kind(CLIENT, span(id, 1, "call", at, at + 100)),
        ));
        given.push((
            "backend",
            of_kind(SERVER, span(id, 1, "called", at, at + 50)),
        ));
    }
    let each = "    call\n      called\n".repeat(6);
    let outlined: Outline = outline(&given);
    assert_eq!(drawn(&outlined), format!("root\n  call x 6\n{each}"));
    let is_span = |row: &&super::Row| matches!(row.content, Content::Span { .. });
    assert_eq!(outlined.rows.iter().filter(is_span).count(), given.len());
}

#[test]
fn client_and_server_are_compared_as_two_operations() {
    let spans = spans(&call());
    let compared = compare(&spans, &spans);
    let own: Vec<(usize, &str, i64)> = compared
        .rows
        .iter()
        .map(|row| {
            let nanos = row.a.as_ref().unwrap().own_nanos;
            (row.depth, &*row.name, nanos / 1_000_000)
        })
        .collect();
    let expected = [
        (0, "GET /", 20),
        (1, "call", 15),
        (2, "connect", 5),
        (2, "called", 22),
        (3, "SELECT", 30),
        (3, "lookup", 8),
    ];
    assert_eq!(own, expected);
}

/// The critical path entered the childless server of `otelhttp`, and blamed its service for the whole wait.
#[test]
fn servers_of_two_libraries_below_one_caller_are_drawn_inside_each_other() {
    for (library, expected) in [
        ("gin", "call\n  outer\n    inner\n"),
        ("http", "call\n  outer\n  inner\n"),
    ] {
        let mut spans = super::Spans::default();
        for (library, span) in [
            ("http", of_kind(3, span(1, 0, "call", 0, 100))),
            ("http", of_kind(2, span(2, 1, "outer", 1, 99))),
            (library, of_kind(2, span(3, 1, "inner", 2, 98))),
        ] {
            let mut sent = spandrel_test_spans::of_service("shop", [span]);
            sent.scope_spans[0].scope.get_or_insert_default().name = library.to_owned();
            spans.add(&spandrel_test_spans::encoded([sent])).unwrap();
        }
        assert_eq!(drawn(&super::Outline::of(spans)), expected);
    }
}
