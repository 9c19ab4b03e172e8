//! Made-up requests as trees of spans, and their explanation without a node.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use opentelemetry_proto::tonic::trace::v1::span::Link;
use opentelemetry_proto::tonic::trace::v1::{Span, Status};
use spandrel_model::evaluate::{MessageRows, TraceQuery};
use spandrel_model::ids::TraceId;
use spandrel_model::otlp::visit_spans;
use spandrel_model::splitmix::mix;
use spandrel_model::survey::SampledTrace;
use spandrel_test_spans::{encoded, of_resource, text};

use super::super::choice::Sample;
use super::super::*;

const MS: u64 = 1_000_000;
const BEGIN_MS: u64 = 1_700_000_000_000;
const PERIOD_MS: u64 = 300_000;

/// A span that works for about `ms`, half of it before its children.
#[derive(Clone, Default)]
pub(super) struct Work {
    /// Empty for that of its parent, whose resource and clock it has then.
    service: &'static str,
    pub(super) name: String,
    kind: i32,
    ms: u64,
    pub(super) below: Vec<Work>,
    tags: Vec<(&'static str, String)>,
    resource: Vec<(&'static str, String)>,
    pub(super) is_error: bool,
    pub(super) ahead_ms: u64,
    /// Its parent goes on without it, and it starts so much later.
    pub(super) after_ms: Option<u64>,
    /// Its span ends when its children begin.
    pub(super) is_middleware: bool,
    /// It is the root of a trace of its own, with a link in place of its parent.
    pub(super) is_linked: bool,
}

fn work(
    service: &'static str,
    name: &str,
    (kind, ms): (i32, u64),
    below: impl Into<Vec<Work>>,
) -> Work {
    Work {
        service,
        name: name.to_owned(),
        kind,
        ms,
        below: below.into(),
        ..Work::default()
    }
}

pub(super) fn inner(name: &str, ms: u64, below: impl Into<Vec<Work>>) -> Work {
    work("", name, (1, ms), below)
}

/// It fails with its last child.
pub(super) fn serve(
    service: &'static str,
    name: &str,
    ms: u64,
    below: impl Into<Vec<Work>>,
) -> Work {
    let server = work(service, name, (2, ms), below);
    Work {
        is_error: server.below.last().is_some_and(|last| last.is_error),
        ..server
    }
}

pub(super) fn call(wire_ms: u64, server: Work) -> Work {
    let (host, is_error) = (server.service, server.is_error);
    work("", "GET", (3, wire_ms), [server])
        .tag("server.address", host)
        .failing(is_error)
}

pub(super) fn select(ms: u64) -> Work {
    work("", "SELECT", (3, ms), []).tag("db.system", "postgresql")
}

/// A message with its consumers: their services, waits and durations.
pub(super) fn send(consumers: &[(&'static str, u64, u64)]) -> Work {
    let consumer = |&(service, wait, ms)| Work {
        after_ms: Some(wait),
        ..work(service, "process", (5, ms), [])
    };
    work(
        "",
        "publish",
        (4, 1),
        Vec::from_iter(consumers.iter().map(consumer)),
    )
}

/// Two services that only wait for these steps.
pub(super) fn shop(steps: impl Into<Vec<Work>>) -> Work {
    serve(
        "web",
        "POST /checkout",
        5,
        [call(1, serve("orders", "POST /orders", 10, steps))],
    )
}

pub(super) fn prices(ms: u64) -> Work {
    serve("prices", "GET /quote", ms, [])
}

pub(super) fn pick<T>(is_changed: bool, changed: T, usual: T) -> T {
    if is_changed { changed } else { usual }
}

/// Each cause is its service, its kind and the values of its carriers.
#[track_caller]
pub(super) fn check(answer: &Explanation, expected: &[&str]) {
    let causes = answer.causes.iter().map(|cause| {
        cause
            .attributes
            .iter()
            .fold(format!("{} {}", cause.service, cause.kind), |text, one| {
                text + " " + &one.value
            })
    });
    assert_eq!(Vec::from_iter(causes), expected, "{:#?}", answer.causes);
    assert_eq!(
        answer.verdict,
        pick(expected.is_empty(), "unchanged", "changed"),
        "{:?}",
        answer.hints
    );
}

impl Work {
    pub(super) fn tag(mut self, key: &'static str, value: impl ToString) -> Self {
        self.tags.retain(|(known, _)| *known != key);
        self.tags.push((key, value.to_string()));
        self
    }

    pub(super) fn on(mut self, key: &'static str, value: impl ToString) -> Self {
        self.resource.push((key, value.to_string()));
        self
    }

    pub(super) fn failing(self, is_error: bool) -> Self {
        Self { is_error, ..self }
    }

    pub(super) fn with(mut self, change: impl FnOnce(&mut Self)) -> Self {
        change(&mut self);
        self
    }

    /// Adds the spans that have ended by the end of the period, and returns its own end.
    fn lay_out(
        &self,
        (mut trace_id, mut parent, id): (TraceId, u64, u64),
        process: &Self,
        start: u64,
        traces: &mut Traces,
    ) -> u64 {
        let mut links = Vec::new();
        if self.is_linked {
            links.push(Link {
                trace_id: trace_id.0.into(),
                span_id: parent.to_be_bytes().into(),
                ..Link::default()
            });
            (trace_id, parent) = (TraceId(u128::from(id).to_be_bytes()), 0);
        }
        let process = if self.service.is_empty() {
            process
        } else {
            self
        };
        let half = self.ms * MS * (85 + mix(id) % 31) / 200;
        let mut end = start + half;
        for (number, child) in (1..).zip(&self.below) {
            let done = child.lay_out(
                (trace_id, id, mix(id ^ number)),
                process,
                end + child.after_ms.unwrap_or(0) * MS,
                traces,
            );
            end = if child.after_ms.is_some() { end } else { done };
        }
        let attributes = |all: &[(&str, String)]| {
            Vec::from_iter(all.iter().map(|(key, value)| text(key, value.as_str())))
        };
        let span = Span {
            trace_id: trace_id.0.into(),
            links,
            span_id: id.to_be_bytes().into(),
            parent_span_id: if parent == 0 {
                Vec::new()
            } else {
                parent.to_be_bytes().into()
            },
            name: self.name.clone(),
            kind: self.kind,
            start_time_unix_nano: start + process.ahead_ms * MS,
            end_time_unix_nano: if self.is_middleware { start } else { end }
                + half
                + process.ahead_ms * MS,
            attributes: [
                attributes(&self.tags),
                vec![text("request.id", id.to_string())],
            ]
            .concat(),
            status: self.is_error.then(|| Status {
                code: 2,
                message: String::new(),
            }),
            ..Span::default()
        };
        let resource = [
            attributes(&process.resource),
            vec![text("service.name", process.service)],
        ]
        .concat();
        if end < now().0 {
            let piece = encoded([of_resource(resource, [span])]).into();
            traces
                .pieces
                .entry(trace_id.to_string())
                .or_default()
                .push(piece);
        }
        if parent == 0 {
            let found = SampledTrace {
                trace_id,
                start: UnixNanos(start),
                duration: end + half - start,
                span_count: 1,
                error_count: self.is_error.into(),
                stored: 1.0,
                sent: 1.0,
            };
            traces
                .roots
                .push(([self.service.into(), (*self.name).into()], found));
        }
        end + half
    }
}

#[derive(Default)]
struct Traces {
    /// By the id of their trace.
    pieces: BTreeMap<String, Vec<Bytes>>,
    roots: Vec<([Arc<str>; 2], SampledTrace)>,
}

fn now() -> UnixNanos {
    UnixNanos((BEGIN_MS + 2 * PERIOD_MS) * MS + EXPORT_DELAY_NANOS)
}

/// Explains 120 requests of each period. `request` gets their number, and whether they are of the later period.
/// A request without a name is left out.
pub(super) fn explained(request: impl Fn(u64, bool) -> Work) -> Explanation {
    explained_with(120, None, |number, is_later| {
        (request(number, is_later), 1.0)
    })
}

/// The same for requests with weights. Checks that each query finds its example, and that the tree adds up.
pub(super) fn explained_with(
    count: u64,
    operation: Option<&str>,
    request: impl Fn(u64, bool) -> (Work, f64),
) -> Explanation {
    let (asked, record, spans) = recorded(count, operation, request);
    let answer = answer::answer(
        &asked,
        &record,
        silence::suspects(&asked, &record)
            .iter()
            .map(|one| one.change)
            .collect(),
        Notes::default(),
    )
    .answer;
    for cause in &answer.causes {
        let example = cause
            .example
            .as_ref()
            .or(cause.baseline_example.as_ref())
            .unwrap();
        assert!(
            finds(cause.query.as_ref().unwrap(), &spans[&example.trace_id]),
            "{cause:?}"
        );
    }
    for group in &answer.calls {
        assert!(
            finds(
                group.query.as_ref().unwrap(),
                &spans[&group.example.trace_id]
            ),
            "{group:?}"
        );
    }
    if let Some(top) = answer.tree.first().and_then(|row| row.after) {
        let critical: f64 = answer
            .tree
            .iter()
            .filter_map(|row| row.after)
            .map(|one| one.critical_ms)
            .sum();
        assert!(
            (critical - top.total_ms).abs() < 0.1,
            "{critical} of {top:?}"
        );
    }
    answer
}

/// The seconds of the period that ten requests a second suggest. `request` gets their number and their second, of which the
/// baseline has the first 300.
pub(super) fn suggested(request: impl Fn(u64, u64) -> Work) -> Option<[u64; 2]> {
    let (mut asked, record, _) = recorded(3_000, None, |number, is_later| {
        (request(number, pick(is_later, 300, 0) + number / 10), 1.0)
    });
    asked.finds_onset = true;
    let [_, period] = answer::answer(&asked, &record, Vec::new(), Notes::default()).suggested?;
    Some([period.start, period.end].map(|at| (at.0 / MS - BEGIN_MS) / 1_000))
}

/// The question, its record, and the spans by the id of their trace.
fn recorded(
    count: u64,
    operation: Option<&str>,
    request: impl Fn(u64, bool) -> (Work, f64),
) -> (ExplainRequest, Record, BTreeMap<String, Vec<Bytes>>) {
    let at = |periods: u64| UnixNanos((BEGIN_MS + periods * PERIOD_MS) * MS);
    let asked = ExplainRequest {
        periods: [at(0)..at(1), at(1)..at(2)],
        now: now(),
        with_calls: true,
        operation: operation.map(Into::into),
        ..ExplainRequest::default()
    };
    let (mut samples, mut traces) = ([Sample::new(), Sample::new()], Traces::default());
    for number in 0..2 * count {
        let (root, sent) = request(number % count, number >= count);
        if root.name.is_empty() {
            continue;
        }
        let ids = (
            TraceId((u128::from(number) + 1).to_be_bytes()),
            0,
            mix(number + 1),
        );
        root.lay_out(
            ids,
            &root,
            at(0).plus(number * PERIOD_MS * MS / count).0,
            &mut traces,
        );
        for (root, found) in traces.roots.drain(..).filter(|(_, one)| one.start < at(2)) {
            let own = samples[usize::from(found.start >= at(1))].entry(root);
            own.or_default().push(SampledTrace { sent, ..found });
        }
    }
    let (plan, mut record, spans) = (Plan::new(samples), Record::new(&asked), traces.pieces);
    for one in &plan.traces {
        record.add(one.clone(), &spans[&one.found.trace_id.to_string()]);
    }
    for handover in record.handovers.clone() {
        record.add_sender(handover, &spans[&handover.sender.to_string()]);
    }
    record.match_periods(&plan);
    (asked, record, spans)
}

fn finds(query: &str, pieces: &[Bytes]) -> bool {
    let (Ok(Statement::Search(query)), mut rows) = (traceql::parse(query), MessageRows::default())
    else {
        panic!("{query}")
    };
    for piece in pieces {
        visit_spans(piece, &mut |context, span| rows.push(context, span)).unwrap();
    }
    !TraceQuery::new(&query)
        .evaluate(&mut rows)
        .unwrap()
        .is_empty()
}
