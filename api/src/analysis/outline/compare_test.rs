//! Comparisons of small traces.

use super::compare::compare;
use super::test_support::{failed, of_kind, span, spans};

/// Count, total and own time in milliseconds.
type Totals = Option<(usize, i64, i64)>;

#[test]
fn summary_names_the_slower_operation() {
    let a = spans(&[
        ("shop", span(1, 0, "checkout", 0, 300)),
        ("stock", span(2, 1, "reserve", 10, 60)),
        ("stock", span(3, 1, "reserve", 40, 100)),
        ("pay", span(4, 1, "charge", 100, 250)),
    ]);
    let b = spans(&[
        ("shop", span(1, 0, "checkout", 0, 1_140)),
        ("pay", span(7, 1, "charge", 100, 1_040)),
        ("pay", failed("", span(8, 7, "retry", 200, 300))),
        ("stock", span(2, 1, "reserve", 10, 100)),
    ]);

    let compared = compare(&a, &b);

    assert_eq!(
        compared.summary.as_deref(),
        Some("B is 840 ms slower, 690 ms of it in pay charge itself")
    );
    let rows: Vec<(usize, &str, Totals, Totals)> = compared
        .rows
        .iter()
        .map(|row| {
            let ms = |nanos| nanos / 1_000_000;
            let totals = |side: &Option<crate::dto::OperationTotals>| {
                side.as_ref()
                    .map(|side| (side.count, ms(side.total_nanos), ms(side.own_nanos)))
            };
            (row.depth, &*row.name, totals(&row.a), totals(&row.b))
        })
        .collect();
    let expected = [
        (0, "checkout", Some((1, 300, 60)), Some((1, 1_140, 110))),
        (1, "reserve", Some((2, 110, 110)), Some((1, 90, 90))),
        (1, "charge", Some((1, 150, 150)), Some((1, 940, 840))),
        (2, "retry", None, Some((1, 100, 100))),
    ];
    assert_eq!(rows, expected);
    let retry = compared.rows[3].b.as_ref().unwrap();
    assert_eq!(
        (retry.errors, &*retry.example_span),
        (1, "0000000000000008")
    );
    assert_eq!(
        compared.rows[1].a.as_ref().unwrap().example_span,
        "0000000000000003"
    );
    assert_eq!(
        (&*compared.b.root_service, &*compared.b.root_name),
        ("shop", "checkout")
    );
    assert_eq!((compared.b.span_count, compared.b.error_count), (4, 1));

    let back = compare(&b, &a);
    assert_eq!(
        back.summary.as_deref(),
        Some("B is 840 ms faster, 690 ms of it in pay charge itself")
    );
    assert_eq!(compare(&a, &a).summary, None);
}

#[test]
fn concurrent_calls_may_grow_by_more_than_the_trace() {
    let with = |length| {
        let calls = (2..6).map(|id| ("b", of_kind(3, span(id, 1, "call", 0, length))));
        let given: Vec<_> = calls
            .chain([("a", span(1, 0, "root", 0, length))])
            .collect();
        spans(&given)
    };
    let compared = compare(&with(100), &with(200));
    let expected = "B is 100 ms slower; in sum, b call itself takes 400 ms longer";
    assert_eq!(compared.summary.as_deref(), Some(expected));
}

#[test]
fn a_slow_hop_is_not_blamed_on_its_caller() {
    let with = |fares: u64, seats: u64| {
        spans(&[
            ("gate", span(1, 0, "search", 0, fares + seats)),
            ("gate", of_kind(3, span(2, 1, "GET", 0, fares))),
            ("fares", of_kind(2, span(3, 2, "quote", 1, 11))),
            ("gate", of_kind(3, span(4, 1, "GET", fares, fares + seats))),
            (
                "seats",
                of_kind(2, span(5, 4, "free", fares + 1, fares + 11)),
            ),
        ])
    };
    for (slow, callee) in [
        (with(20, 220), "seats"),
        (with(120, 120), "the services that it calls"),
    ] {
        let expected = format!("B is 200 ms slower, 200 ms of it in the hop from gate to {callee}");
        assert_eq!(compare(&with(20, 20), &slow).summary, Some(expected));
    }
}

#[test]
fn traces_without_spans_are_compared() {
    let compared = compare(&spans(&[]), &spans(&[("a", span(2, 1, "orphan", 0, 10))]));
    assert_eq!((compared.rows.len(), &*compared.b.root_name), (1, ""));
}

/// No row of two requests was matched if their names had ids.
#[test]
fn names_that_differ_in_ids_are_one_row() {
    let trace = |name| {
        spans(&[
            ("shop", span(1, 0, name, 0, 30)),
            ("shop", span(2, 1, "step 1", 0, 10)),
            ("shop", span(3, 1, "step 2", 10, 20)),
        ])
    };
    let rows = compare(&trace("GET /orders/17"), &trace("GET /orders/4711")).rows;
    assert_eq!(
        Vec::from_iter(rows.iter().map(|row| &row.name)),
        ["GET /orders/…", "step 1", "step 2"]
    );
}
