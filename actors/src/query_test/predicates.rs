//! Compares searches with a naive evaluation of all spans, while some traces are live, some in the journal alone and
//! some in blocks, on one node and on three.

use std::collections::{BTreeMap, BTreeSet};

use spandrel_model::batch::StatusCode;
use spandrel_model::ids::TraceId;
use spandrel_model::policy::KEEP_ALL_POLICY;
use spandrel_model::ports::Query;
use spandrel_model::predicate::{Check, Comparison, Number, NumberCondition, Predicate, Test};
use spandrel_model::query::{Field, Pattern, Scope, Spansets, Value};
use spandrel_model::search::{SearchFilter, TagCondition};

use super::cluster::support::{Sent, pass, span};
use super::cluster::{ALONE, TWICE, TestCluster, id, request};

const SERVICES: [&str; 3] = ["shop", "cart", "mail"];
const NAMES: [&str; 2] = ["GET /", "send"];
/// Some are rare, one is a number, and one is too short to be looked up without its key.
const NOTES: [&str; 6] = [
    "plain",
    "order-70001",
    "order-70002",
    "order-70003",
    "512",
    "x",
];
/// The duration of each span.
const SPAN_NANOS: u64 = 5_000_000;
const PREDICATES: usize = 150;

/// Numbers that look random and are the same on each run.
pub(super) struct Numbers(pub(super) u64);

impl Numbers {
    pub(super) fn below(&mut self, limit: usize) -> usize {
        self.0 = self
            .0
            .wrapping_mul(6_364_136_223_846_793_005)
            .wrapping_add(1);
        usize::try_from(self.0 >> 33).unwrap() % limit
    }

    pub(super) fn of<T: Copy>(&mut self, values: &[T]) -> T {
        values[self.below(values.len())]
    }

    fn trace(&mut self, trace: u8) -> Vec<Sent> {
        let count = 1 + u8::try_from(self.below(3)).unwrap();
        let spans = (1..=count).map(|number| Sent {
            service: self.of(&SERVICES),
            name: self.of(&NAMES),
            error: self.below(5) == 0,
            note: match self.below(4) {
                0 => self.of(&NOTES),
                _ => "plain",
            },
            has_event: self.below(3) == 0,
            before_ms: u64::from(trace % 7) * 50,
            ..span(trace, number, number - 1)
        });
        spans.collect()
    }

    fn test(&mut self) -> Test {
        let note = self.of(&NOTES).to_owned();
        match self.below(13) {
            0 => Test::Service(self.of(&SERVICES).to_owned()),
            1 => Test::Operation(self.of(&NAMES).to_owned()),
            2 => Test::Status(StatusCode::Error),
            3 => Test::Duration {
                min: self.of(&[0, SPAN_NANOS, SPAN_NANOS + 1]),
                max: u64::MAX,
            },
            4 => Test::Value(note),
            5 => Test::Exists(self.of(&["shop.note", "no.such.key"]).to_owned()),
            6 => Test::Number(NumberCondition {
                key: "shop.note".to_owned(),
                comparison: self.of(&[Comparison::AtLeast, Comparison::Less]),
                number: Number::new(self.of(&[512.0, 513.0])).unwrap(),
            }),
            7 => Test::Pattern(None, Pattern::new(&format!("{note}|ma.l")).unwrap()),
            8 => Test::Contains(self.of(&["DER-7", "sen", "ail"]).to_owned()),
            9 => Test::IsRoot,
            10 => {
                let scope = self.of(&[Scope::Span, Scope::Event, Scope::Unscoped]);
                let field = Field::Attribute(scope, "shop.note".to_owned());
                Test::Field(field, Check::Compare(Comparison::Equal, Value::Text(note)))
            }
            _ => Test::Tag(TagCondition {
                key: "shop.note".to_owned(),
                value: note,
            }),
        }
    }

    fn predicate(&mut self, depth: usize) -> Predicate {
        let shape = if depth == 0 { 9 } else { self.below(10) };
        let mut parts = |count| (0..count).map(|_| self.predicate(depth - 1)).collect();
        match shape {
            0..=2 => Predicate::All(parts(2)),
            3 => Predicate::Any(parts(2)),
            4 => Predicate::Not(Box::new(self.predicate(depth - 1))),
            _ => self.test().into(),
        }
    }
}

fn passes(span: &Sent, test: &Test) -> bool {
    let texts = ["/items/{id}", span.note, span.service];
    match test {
        Test::Service(service) => span.service == service,
        Test::Operation(name) => span.name == name,
        Test::Status(status) => span.error == (*status == StatusCode::Error),
        Test::Duration { min, max } => (*min..=*max).contains(&SPAN_NANOS),
        Test::Tag(tag) => tag.key == "shop.note" && tag.value == span.note,
        Test::Value(text) => texts.contains(&text.as_str()),
        Test::Exists(key) => key == "shop.note",
        Test::Pattern(_, pattern) => texts.iter().any(|text| pattern.matches(text)),
        Test::Contains(part) => {
            let mut texts = texts.iter().chain([&span.name]);
            texts.any(|text| text.to_lowercase().contains(&part.to_lowercase()))
        }
        Test::IsRoot => span.parent == 0,
        Test::Field(Field::Attribute(scope, _), Check::Compare(_, value)) => {
            let is_there = *scope == Scope::Unscoped || (*scope == Scope::Event) == span.has_event;
            is_there && *value == Value::from(span.note)
        }
        Test::Number(condition) => {
            let note = span.note.parse::<f64>();
            note.is_ok_and(|note| match condition.comparison {
                Comparison::AtLeast => note >= condition.number.get(),
                _ => note < condition.number.get(),
            })
        }
        Test::Kind(_) | Test::Field(..) | Test::Computed(_) => unreachable!("not generated"),
    }
}

fn meets(span: &Sent, predicate: &Predicate) -> bool {
    match predicate {
        Predicate::All(parts) => parts.iter().all(|part| meets(span, part)),
        Predicate::Any(parts) => parts.iter().any(|part| meets(span, part)),
        Predicate::Not(part) => !meets(span, part),
        Predicate::Test(test) => passes(span, test),
    }
}

/// The traces of all pages of a search, each once and in order.
pub(super) async fn found(query: &dyn Query, filter: SearchFilter) -> BTreeSet<TraceId> {
    let (mut request, mut found) = (request(filter, 7), BTreeSet::new());
    loop {
        let answer = query.search(request.clone()).await.unwrap();
        assert!(answer.receipt.is_complete(), "{:?}", answer.receipt);
        for trace in &answer.traces {
            assert!(
                found.insert(trace.trace_id),
                "{} is repeated",
                trace.trace_id
            );
        }
        request.cursor = answer.next;
        if request.cursor.is_none() {
            return found;
        }
    }
}

#[tokio::test(start_paused = true)]
async fn searches_find_what_a_naive_evaluation_finds() {
    let cluster = TestCluster::start(KEEP_ALL_POLICY, TWICE).await;
    let mut numbers = Numbers(31);
    let traces: BTreeMap<u8, Vec<Sent>> = (1..=90)
        .map(|trace| (trace, numbers.trace(trace)))
        .collect();
    let spans = |range| -> Vec<Sent> {
        let traces = traces.range(range);
        traces
            .flat_map(|(_, spans)| spans.iter().cloned())
            .collect()
    };
    // The first traces are in blocks, the next ones are kept and wait for a page, the last ones are open.
    cluster.send(&spans(1..=40)).await;
    pass(12).await;
    cluster.flush().await;
    cluster.send(&spans(41..=60)).await;
    pass(12).await;
    cluster.send(&spans(61..=90)).await;
    pass(1).await;

    for _ in 0..PREDICATES {
        let predicate = numbers.predicate(2);
        let services: Vec<String> = match numbers.below(4) {
            0 => vec![numbers.of(&SERVICES).to_owned()],
            _ => Vec::new(),
        };
        let filter = SearchFilter::of(Spansets::from(predicate.clone()).with_services(&services));
        let matches = |spans: &[Sent]| {
            // A single service is that of the matching span.
            let is_of = |span: &Sent| services.iter().all(|service| span.service == service);
            spans
                .iter()
                .any(|span| is_of(span) && meets(span, &predicate))
        };
        let expected: BTreeSet<u8> = traces
            .iter()
            .filter(|(_, spans)| matches(spans))
            .map(|(trace, _)| *trace)
            .collect();
        let ids = |traces: &dyn Fn(u8) -> bool| -> BTreeSet<TraceId> {
            let wanted = expected.iter().filter(|trace| traces(**trace));
            wanted.map(|trace| id(*trace)).collect()
        };
        let context = format!("{services:?} {predicate:?}");
        for node in [1, 3] {
            let found = found(&cluster.query(node), filter.clone()).await;
            assert_eq!(found, ids(&|_| true), "three nodes, {context}");
        }
        let alone = cluster.nodes[&2].node.query_local();
        let found = found(alone.as_ref(), filter).await;
        let is_here = |trace| cluster.owners(trace).contains(&2);
        assert_eq!(found, ids(&is_here), "one node, {context}");
    }
    cluster.stop().await;
}

/// Searches ten times the data for a value that one trace has, and compares how much it reads.
#[tokio::test(start_paused = true)]
async fn a_rare_value_is_found_without_reading_the_rest() {
    let cluster = TestCluster::start(KEEP_ALL_POLICY, ALONE).await;
    let filter = SearchFilter::of(Test::tag("shop.note", "order-70001"));
    let mut read = Vec::new();
    for traces in [1..=10, 11..=100] {
        for trace in traces {
            let note = if trace == 1 { "order-70001" } else { "plain" };
            let has_event = trace % 2 == 0;
            let sent = Sent {
                note,
                has_event,
                ..span(trace, 1, 0)
            };
            // Each trace gets a page of its own.
            cluster.send(&[sent]).await;
            pass(12).await;
            cluster.flush().await;
        }
        let answer = cluster.query(1).search(request(filter.clone(), 7)).await;
        let answer = answer.unwrap();
        assert_eq!(answer.traces.len(), 1);
        assert!(answer.receipt.is_complete());
        read.push(answer.receipt.inspected_spans);
    }
    assert!((1..=3).contains(&read[0]), "{read:?}");
    assert!(read[1] <= read[0] + 2, "{read:?}");
    cluster.stop().await;
}
