//! Generates traces with structure, and TraceQL queries about them.

use opentelemetry_proto::tonic::trace::v1::span::Event;
use opentelemetry_proto::tonic::trace::v1::{ResourceSpans, Span, Status};
use spandrel_model::ids::UnixNanos;
use spandrel_test_spans::{int, of_service, text};

use super::cluster::id;
use super::predicates::Numbers;

const SERVICES: [&str; 3] = ["shop", "cart", "mail"];
const NAMES: [&str; 3] = ["GET /", "send", "query"];
const NOTES: [&str; 4] = ["plain", "plain", "order-70001", "order-70002"];

const TESTS: [&str; 30] = [
    "true",
    r#"resource.service.name = "shop""#,
    r#"resource.service.name = "cart""#,
    r#"resource.service.name != "mail""#,
    r#"name = "send""#,
    r#"name =~ "GET.*""#,
    "status = error",
    "status != error",
    "kind = server",
    "kind = client",
    "duration > 1s",
    r#"span.http.route = "/a""#,
    "span.http.response.status_code = 500",
    r#"span.http.response.status_code = "500""#,
    r#"any.http.response.status_code = 500"#,
    r#"event.http.route = "/e""#,
    r#"span.shop.note = "order-70001""#,
    r#".shop.note != "plain""#,
    "span.shop.items * 2 > 4",
    "nestedSetParent < 0",
    "nestedSetParent = 0",
    "span:childCount > 1",
    "traceDuration > 1s",
    "traceDuration <= 1s",
    r#"rootName = "send""#,
    r#"rootName != "send""#,
    r#"rootServiceName = "shop""#,
    r#"rootServiceName =~ "cart|mail""#,
    "trace:id = ID",
    "trace:id != ID",
];

const JOINS: [&str; 14] = [
    "&&", "&&", "||", "||", ">", ">>", ">>", "<", "<<", "~", "!>", "!>>", "!<", "&>>",
];

const STAGES: [&str; 10] = [
    "count() > 1",
    "count() = 0",
    "count() < 2",
    "by(name)",
    "by(resource.service.name) | count() > 1",
    "max(duration) > 1s",
    "sum(span.shop.items) >= 4",
    "coalesce()",
    "select(span.shop.note, status)",
    "{ kind = server }",
];

impl Numbers {
    /// The spans of a trace, each in a resource of its own. The first is the earliest, and some lack their parent.
    pub(super) fn tree(&mut self, trace: u8, start: UnixNanos) -> Vec<ResourceSpans> {
        let count = self.of(&[2, 3, 4, 6]);
        let spans = (1..=count).map(|number: u8| {
            let parent = match (number, self.below(8)) {
                (_, 0) => vec![99; 8],
                (1, _) => Vec::new(),
                _ => vec![1 + u8::try_from(self.below(usize::from(number) - 1)).unwrap(); 8],
            };
            let start = start.0 + u64::from(number - 1) * UnixNanos::PER_MILLI;
            let millis = self.of(&[5, 5, 5, 5, 5, 5, 40, 3_000]);
            let span = Span {
                trace_id: id(trace).0.to_vec(),
                span_id: vec![number; 8],
                parent_span_id: parent,
                start_time_unix_nano: start,
                end_time_unix_nano: start + millis * UnixNanos::PER_MILLI,
                ..self.content()
            };
            of_service(self.of(&SERVICES), [span])
        });
        spans.collect()
    }

    fn content(&mut self) -> Span {
        let code = "http.response.status_code";
        let mut attributes = vec![
            text("http.route", self.of(&["/a", "/b", "/b"])),
            match self.below(4) {
                0 => int(code, 500),
                1 => text(code, "500"),
                _ => int(code, 200),
            },
            text("shop.note", self.of(&NOTES)),
            int("shop.items", self.of(&[1, 2, 3])),
        ];
        attributes.retain(|_| self.below(3) > 0);
        let event = (self.below(5) == 0).then(|| Event {
            attributes: vec![text("http.route", "/e")],
            ..Event::default()
        });
        Span {
            name: self.of(&NAMES).to_owned(),
            kind: self.of(&[1, 2, 3]),
            status: (self.below(4) == 0).then(|| Status {
                code: 2,
                ..Status::default()
            }),
            attributes,
            events: event.into_iter().collect(),
            ..Span::default()
        }
    }

    /// A query about traces with numbers up to `traces`.
    pub(super) fn traceql(&mut self, depth: usize, traces: u8) -> String {
        let shape = if depth == 0 { 9 } else { self.below(10) };
        let test = |numbers: &mut Self| {
            let trace = 1 + u8::try_from(numbers.below(usize::from(traces))).unwrap();
            numbers
                .of(&TESTS)
                .replace("= ID", &format!("= \"{}\"", id(trace)))
        };
        match shape {
            0..=3 => {
                let [left, right] = [(); 2].map(|()| self.traceql(depth - 1, traces));
                format!("({left}) {} ({right})", self.of(&JOINS))
            }
            4..=6 => format!("{} | {}", self.traceql(depth - 1, traces), self.of(&STAGES)),
            _ => match self.below(6) {
                0 => format!("{{ {} && {} }}", test(self), test(self)),
                1 => format!("{{ {} || !({}) }}", test(self), test(self)),
                _ => format!("{{ {} }}", test(self)),
            },
        }
    }
}
