//! Drawings of traces, compared with golden files.

use opentelemetry_proto::tonic::trace::v1::span::{Event, Link};
use opentelemetry_proto::tonic::trace::v1::{Span, Status, TracesData};
use spandrel_test_spans::{of_service, text};

use super::{Colour, Drawing, Heading, columns, draw};

const START: u64 = 1_790_000_000_000_000_000;

fn span(id: u8, parent: u8, name: &str, from_ms: u64, to_ms: u64) -> Span {
    Span {
        span_id: vec![0, 0, 0, 0, 0, 0, 0, id],
        parent_span_id: if parent == 0 {
            Vec::new()
        } else {
            vec![0, 0, 0, 0, 0, 0, 0, parent]
        },
        name: name.to_owned(),
        start_time_unix_nano: START + from_ms * 1_000_000,
        end_time_unix_nano: START + to_ms * 1_000_000,
        ..Span::default()
    }
}

fn trace(spans: Vec<(&str, Span)>) -> TracesData {
    let resource_spans = spans
        .into_iter()
        .map(|(service, span)| of_service(service, [span]));
    TracesData {
        resource_spans: resource_spans.collect(),
    }
}

fn checkout() -> Vec<(&'static str, Span)> {
    vec![
        ("payment-service", span(4, 2, "Payment Call", 130, 1_080)),
        ("inventory-service", span(3, 2, "Inventory Check", 40, 120)),
        ("api-gateway", span(1, 0, "POST /checkout", 0, 1_200)),
        ("payment-service", span(5, 4, "PSP HTTP Call", 140, 1_070)),
        ("order-service", span(2, 1, "POST /orders", 20, 1_180)),
    ]
}

fn heading() -> Heading {
    Heading {
        trace_id: "4bf92f3577b34da6a3ce929d0e0e4736".to_owned(),
        state: "kept".to_owned(),
        decision: "keep by policy slow, trigger idle, probability 1".to_owned(),
        missing: Vec::new(),
        extent: None,
    }
}

fn at_width(width: usize) -> Drawing {
    Drawing {
        width,
        ..Drawing::default()
    }
}

#[track_caller]
fn check(name: &str, spans: Vec<(&str, Span)>, drawing: &Drawing) {
    let drawn = draw(&heading(), &trace(spans), drawing);
    assert!(
        drawn.lines().all(|line| columns(line) <= drawing.width),
        "{drawn}"
    );
    compare(name, &drawn);
}

/// Compares a drawing with `testdata/NAME.txt`, or writes that file if `SPANDREL_UPDATE_GOLDEN` is set.
#[track_caller]
pub(super) fn compare(name: &str, drawn: &str) {
    let path = format!(
        "{}/src/waterfall/testdata/{name}.txt",
        env!("CARGO_MANIFEST_DIR")
    );
    #[allow(clippy::disallowed_methods)] // a switch to write golden files
    if std::env::var_os("SPANDREL_UPDATE_GOLDEN").is_some() {
        std::fs::write(&path, drawn).unwrap();
    }
    let expected = std::fs::read_to_string(&path).unwrap();
    assert_eq!(drawn, expected, "{name}:\n{drawn}");
}

#[test]
fn a_normal_trace_at_several_widths() {
    check("normal", checkout(), &Drawing::default());
    check("narrow", checkout(), &at_width(60));
    check("wide", checkout(), &at_width(160));
}

#[test]
fn an_error_with_its_event_and_attributes() {
    let mut spans = checkout();
    let failed = &mut spans[3].1;
    failed.status = Some(Status {
        message: "payment authorization failed".to_owned(),
        code: 2,
    });
    failed.attributes.push(text("http.route", "/v1/charges"));
    failed.events.push(Event {
        time_unix_nano: START + 1_000_000_000,
        name: "exception".to_owned(),
        attributes: vec![
            text("exception.type", "Timeout"),
            text("exception.stacktrace", "very long"),
        ],
        ..Event::default()
    });
    let drawing = Drawing {
        attributes: true,
        ..Drawing::default()
    };
    check("error", spans, &drawing);
}

/// Only the resource says which version and host a span belongs to.
#[test]
fn attributes_of_a_resource_are_shown_once() {
    let mut trace = trace(vec![
        ("shop", span(1, 0, "GET /", 0, 100)),
        ("shop", span(2, 1, "SELECT", 10, 90)),
    ]);
    for resource_spans in &mut trace.resource_spans {
        let resource = resource_spans.resource.as_mut().unwrap();
        resource.attributes.push(text("service.version", "2.4.0"));
    }
    let drawing = Drawing {
        attributes: true,
        ..Drawing::default()
    };
    let drawn = draw(&Heading::default(), &trace, &drawing);
    let shown = drawn.matches("resource service.version = 2.4.0");
    assert_eq!(shown.count(), 1, "{drawn}");
    let plain = draw(&Heading::default(), &trace, &Drawing::default());
    assert!(!plain.contains("service.version"), "{plain}");
}

#[test]
fn several_roots_orphans_cycles_and_skewed_clocks() {
    let spans = vec![
        ("b", span(2, 0, "second root", 50, 90)),
        ("a", span(1, 0, "first root", 10, 100)),
        ("c", span(3, 99, "orphan", 0, 30)),
        ("d", span(4, 1, "early child", 5, 40)),
        ("e", span(5, 6, "cycle one", 60, 70)),
        ("e", span(6, 5, "cycle two", 61, 69)),
        ("f", span(7, 7, "own parent", 80, 81)),
        ("g", span(8, 2, "backwards", 70, 60)),
    ];
    check("broken", spans, &Drawing::default());
}

#[test]
fn many_similar_siblings_are_one_row() {
    let mut spans = checkout();
    for number in 0..=254 {
        let at = 40 + u64::from(number) / 4;
        let mut select = span(
            number,
            3,
            "SELECT stock FROM items WHERE warehouse = ?",
            at,
            at + 1,
        );
        // Each has its own id and a child.
        select.span_id = vec![1, 0, 0, 0, 0, 0, 0, number];
        let mut fetch = span(number, 0, "fetch", at, at + 1);
        fetch.span_id = vec![2, 0, 0, 0, 0, 0, 0, number];
        fetch.parent_span_id.clone_from(&select.span_id);
        spans.extend([("inventory-service", select), ("inventory-service", fetch)]);
    }
    check("folded", spans, &Drawing::default());
}

#[test]
fn a_wait_in_a_queue_is_folded_and_named() {
    let queued = |kind, span| Span {
        trace_id: vec![1; 16],
        kind,
        attributes: vec![text("messaging.destination.name", "receipts")],
        ..span
    };
    let mut failed = span(5, 4, "SMTP send", 20_130, 20_145);
    failed.status = Some(Status {
        message: String::new(),
        code: 2,
    });
    let spans = vec![
        ("shop", span(1, 0, "POST /orders", 0, 136)),
        ("shop", span(2, 1, "INSERT orders", 10, 80)),
        ("shop", queued(4, span(3, 1, "apply_async", 90, 100))),
        ("worker", queued(5, span(4, 3, "run", 20_100, 20_150))),
        ("worker", failed),
    ];
    check("queue", spans.clone(), &Drawing::default());
    let in_full = Drawing {
        true_scale: true,
        ..Drawing::default()
    };
    check("queue_true_scale", spans.clone(), &in_full);
    let short = Drawing {
        limit_spans: 1,
        ..at_width(40)
    };
    let drawn = draw(&heading(), &trace(spans), &short);
    assert!(drawn.contains("20.0 s in queue `receipts`"), "{drawn}");
}

#[test]
fn links_and_more_events_than_are_shown() {
    let mut consumer = span(1, 0, "process orders.placed", 0, 10);
    consumer.links = vec![Link {
        trace_id: vec![0xab; 16],
        span_id: vec![0xcd; 8],
        ..Link::default()
    }];
    consumer.events = (0..11)
        .map(|number| Event {
            time_unix_nano: START + number * 100_000,
            name: format!("retry {number}"),
            ..Event::default()
        })
        .collect();
    check("links", vec![("worker", consumer)], &Drawing::default());
}

#[test]
fn the_exception_behind_many_events_is_shown() {
    let event = |name: &str| Event {
        name: name.to_owned(),
        ..Event::default()
    };
    let mut stream = span(1, 0, "stream", 0, 10);
    stream.events = vec![event("message"); 20];
    stream.events.push(event("exception"));
    let drawn = draw(&heading(), &trace(vec![("a", stream)]), &Drawing::default());
    assert_eq!(drawn.matches("exception").count(), 1, "{drawn}");
    assert_eq!(drawn.matches(" message").count(), 7, "{drawn}");
}

#[test]
fn colours_are_only_in_coloured_drawings() {
    let plain = draw(&heading(), &trace(checkout()), &Drawing::default());
    assert!(!plain.contains('\x1b'));
    let coloured = draw(
        &heading(),
        &trace(checkout()),
        &Drawing {
            colour: Colour::Ansi,
            ..Drawing::default()
        },
    );
    assert!(coloured.contains("\x1b[38;5;"));
}

#[test]
fn a_hostile_name_cannot_control_the_terminal() {
    let spans = vec![("evil\x1b[2J", span(1, 0, "a\u{202e}b\r\nc", 0, 1))];
    let drawn = draw(&heading(), &trace(spans), &at_width(160));
    assert!(
        drawn.contains("evil\\u{1b}[2J a\\u{202e}b\\r\\nc"),
        "{drawn}"
    );
    assert!(drawn.chars().all(|c| c == '\n' || !c.is_control()));
}

#[test]
fn a_long_chain_and_many_spans_stay_bounded() {
    let mut spans: Vec<(&str, Span)> = Vec::new();
    for number in 1..=3_000_u64 {
        let mut one = span(1, 0, "step", 0, 5_000);
        one.span_id = number.to_be_bytes().to_vec();
        one.parent_span_id = if number == 1 {
            Vec::new()
        } else {
            (number - 1).to_be_bytes().to_vec()
        };
        spans.push(("chain", one));
    }
    let drawn = draw(&heading(), &trace(spans), &at_width(80));
    assert!(drawn.lines().count() < 510);
    assert!(drawn.lines().all(|line| columns(line) <= 80));
    assert!(
        drawn.contains("2500 spans not drawn, 0 errors among them"),
        "{drawn}"
    );
}

/// Only the first 128 attributes of a span were shown, without a word about the others.
#[test]
fn all_attributes_of_a_long_conversation_are_shown() {
    let turns = (0..1_000).map(|turn| text(&format!("turn.{turn}"), "a parcel"));
    let chat = Span {
        attributes: turns.collect(),
        ..span(1, 0, "chat", 0, 10)
    };
    let drawing = Drawing {
        attributes: true,
        ..Drawing::default()
    };
    let drawn = draw(&heading(), &trace(vec![("assistant", chat)]), &drawing);
    assert_eq!(drawn.matches("= a parcel").count(), 1_000);
}

#[test]
fn a_span_shows_the_attributes_of_its_late_part() {
    let whole = Span {
        attributes: vec![text("size", "1"), text("user", "7")],
        ..span(1, 0, "GET /", 0, 100)
    };
    let part = Span {
        attributes: vec![text("size", "3"), text("spandrel.untimed", "true")],
        ..span(1, 0, "", 900, 900)
    };
    let drawing = Drawing {
        attributes: true,
        ..Drawing::default()
    };
    let drawn = draw(
        &Heading::default(),
        &trace(vec![("shop", part), ("shop", whole)]),
        &drawing,
    );
    let shown = ["size = 3", "user = 7", "size = 1", "untimed"].map(|text| drawn.contains(text));
    assert_eq!(shown, [true, true, false, false], "{drawn}");
}
