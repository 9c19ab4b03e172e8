//! The traces that the tests ask about.
//!
//! Checkout n, of 1 to 12, starts 10 n - 5 seconds after the base and takes n tenths of a second. Its four spans form a
//! chain from `frontend` to `payment`. Every fourth fails. Trace 13 is one span of `mailer` that has lost its parent.

use opentelemetry_proto::tonic::common::v1::any_value::Value;
use opentelemetry_proto::tonic::common::v1::{InstrumentationScope, KeyValueList};
use opentelemetry_proto::tonic::trace::v1::span::{Event, Link, SpanKind};
use opentelemetry_proto::tonic::trace::v1::{ResourceSpans, Span, Status};
use spandrel_test_spans::{encoded, int, of_resource, of_service, pair, text};

use super::client::SECOND;

const MS: u64 = SECOND / 1_000;
/// Longer than a value that the search index holds whole.
pub(super) const LONG_ROUTE_BYTES: usize = 300;

/// `times` are the start in nanoseconds and the duration in milliseconds. Span n is the child of span n - 1.
fn span(trace: u64, id: u64, name: &str, kind: SpanKind, (start, ms): (u64, u64)) -> Span {
    Span {
        trace_id: u128::from(trace).to_be_bytes().into(),
        span_id: id.to_be_bytes().into(),
        parent_span_id: if id > 1 {
            (id - 1).to_be_bytes().into()
        } else {
            Vec::new()
        },
        name: name.to_owned(),
        kind: kind.into(),
        start_time_unix_nano: start,
        end_time_unix_nano: start + ms * MS,
        ..Span::default()
    }
}

fn exception(time_unix_nano: u64) -> Event {
    Event {
        time_unix_nano,
        name: "exception".to_owned(),
        attributes: vec![
            text("exception.type", "Declined"),
            text("exception.message", "card declined"),
            text("exception.stacktrace", "at pay()"),
        ],
        ..Event::default()
    }
}

fn checkout(base: u64, n: u64) -> [ResourceSpans; 2] {
    let start = (base + 10 * n - 5) * SECOND;
    let mut root = span(n, 1, "POST /checkout", SpanKind::Server, (start, 100 * n));
    let call = span(n, 2, "charge", SpanKind::Client, (start + MS, 50));
    let mut charge = span(n, 3, "Charge", SpanKind::Server, (start + 2 * MS, 40));
    let mut select = span(n, 4, "SELECT", SpanKind::Client, (start + 3 * MS, 10));
    let (plan, code) = [("a.b", 500), ("free", 200), ("gold", 200), ("c.d", 200)][(n % 4) as usize];
    root.attributes = vec![text("plan", plan), int("http.status_code", code)];
    select.attributes = vec![text("db.system.name", "postgresql")];
    if code == 500 {
        let error = Status {
            code: 2,
            ..Status::default()
        };
        (root.status, charge.status) = (Some(error.clone()), Some(error));
        root.events = vec![exception(start + MS)];
    }
    let payment = vec![text("service.name", "payment"), text("plan", "internal")];
    [
        of_service("frontend", [root, call]),
        of_resource(payment, [charge, select]),
    ]
}

fn mail(base: u64) -> ResourceSpans {
    let mut send = span(
        13,
        2,
        "send",
        SpanKind::Consumer,
        ((base + 118) * SECOND, 20),
    );
    let user = KeyValueList {
        values: vec![int("id", 7)],
    };
    send.attributes = vec![
        pair("user", Value::KvlistValue(user)),
        pair("share/of all", Value::DoubleValue(0.5)),
        text("http.status_code", "200"),
        text("http.route", "/".repeat(LONG_ROUTE_BYTES)),
    ];
    send.links = vec![Link {
        trace_id: 1u128.to_be_bytes().into(),
        span_id: 1u64.to_be_bytes().into(),
        attributes: vec![text("cause", "order")],
        ..Link::default()
    }];
    let mut mailer = of_service("mailer", [send]);
    mailer.scope_spans[0].scope = Some(InstrumentationScope {
        name: "smtp".to_owned(),
        attributes: vec![pair("pooled", Value::BoolValue(true))],
        ..InstrumentationScope::default()
    });
    mailer
}

/// The export request of the shop. `base` is in unix seconds.
pub(super) fn shop(base: u64) -> Vec<u8> {
    let checkouts = (1..=12).flat_map(|n| checkout(base, n));
    encoded(checkouts.chain([mail(base)]))
}

/// Traces of one span, each with a value of 10 kB that no other has.
pub(super) fn crowd(base: u64, traces: u64) -> Vec<u8> {
    let one = |n: u64| Span {
        attributes: vec![text("ticket", format!("{n:04}{}", "x".repeat(10_000)))],
        ..span(n, 1, "book", SpanKind::Server, (base * SECOND + n * MS, 1))
    };
    encoded([of_service("tickets", (1..=traces).map(one))])
}
