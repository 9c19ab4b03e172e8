//! Tests of counting: generated traces against a naive evaluation, and the cases in which edges are uncertain.

mod answers;
mod late_ends_test;
mod naive;
mod shapes_test;

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use opentelemetry_proto::tonic::trace::v1::{Span, Status};
use parking_lot::Mutex;
use spandrel_model::batch::SpanBatch;
use spandrel_model::batch::SpanKind::{self, Client, Consumer, Internal, Producer, Server};
use spandrel_model::ids::Lsn;
use spandrel_model::otlp::{CUT_KEY, scan_request};
use spandrel_model::search::Receipt;
use spandrel_model::services::{
    CountTable, Counted, EdgeSums, MapEdge, PropagationCheck, Subject, Totals,
};
use spandrel_model::splitmix;
use spandrel_test_spans::{encoded, of_service, text};

use self::answers::{edges_of, map_of, requests_of};
use self::naive::naive;
use crate::test_shard::{ERRORS_ONLY, EVERYTHING, TestShard};
use crate::{EarlierPart, History, Reach};

/// Longer than the default `idle`, and shorter than `max_age`.
const IDLE_SECONDS: u64 = 15;
/// The number of the only name that has a route.
const ROUTE: u64 = u64::MAX;
const PEER: (&str, &str) = ("server.address", "psp");
const DATABASE: (&str, &str) = ("db.system", "redis");
const QUEUE: (&str, &str) = ("messaging.destination.name", "orders");
const POLL: (&str, &str) = ("messaging.operation", "receive");

#[derive(Debug, Clone)]
struct Sent {
    id: u64,
    parent: u64,
    service: &'static str,
    name: u64,
    kind: SpanKind,
    attribute: Option<(&'static str, &'static str)>,
    is_error: bool,
    flags: u32,
    library: &'static str,
    start_ms: u64,
}

impl Sent {
    fn has(&self, attribute: (&str, &str)) -> bool {
        self.attribute == Some(attribute)
    }
}

fn sent(id: u64, parent: u64, service: &'static str, kind: SpanKind) -> Sent {
    Sent {
        id,
        parent,
        service,
        name: 0,
        kind,
        attribute: (kind == Client).then_some(PEER),
        is_error: false,
        flags: 0,
        library: "",
        start_ms: 0,
    }
}

/// Calls, errors and nanoseconds, by `from > to` for edges and by service for spans.
type Sums = BTreeMap<String, (u64, u64, u128)>;

struct CountingShard {
    shard: TestShard,
    table: Arc<Mutex<CountTable>>,
    totals: Totals,
    journal: Vec<(Lsn, SpanBatch)>,
    /// The spans that were read for histories.
    read_spans: usize,
    /// The histories lack all spans.
    is_unreadable: bool,
    sheets: Vec<Counted>,
}

impl CountingShard {
    fn new() -> Self {
        let mut shard = TestShard::new(ERRORS_ONLY);
        let table = Arc::new(Mutex::new(CountTable::new(1, 1 << 24)));
        shard.state.count_into(Arc::clone(&table));
        let totals = Totals::new(1, 1 << 24);
        Self {
            shard,
            table,
            totals,
            journal: Vec::new(),
            read_spans: 0,
            is_unreadable: false,
            sheets: Vec::new(),
        }
    }

    /// Applies a record. A span takes as many nanoseconds as its id says.
    fn apply(&mut self, spans: &[Sent], is_own: bool) {
        let (shard, start) = (&mut self.shard, 1_800_000_000_000_000_000);
        let resources = spans.iter().map(|span| {
            let start = start + span.start_ms * 1_000_000;
            let otlp = Span {
                trace_id: vec![1; 16],
                span_id: span.id.to_be_bytes().to_vec(),
                parent_span_id: span.parent.to_be_bytes().to_vec(),
                name: if span.name == ROUTE {
                    "GET /a".to_owned()
                } else {
                    span.name.to_string()
                },
                kind: span.kind as i32,
                flags: span.flags,
                start_time_unix_nano: start,
                end_time_unix_nano: start + span.id,
                attributes: Vec::from_iter(span.attribute.map(|(key, value)| text(key, value))),
                status: span.is_error.then(|| Status {
                    code: 2,
                    ..Status::default()
                }),
                ..Span::default()
            };
            let mut resource = of_service(span.service, [otlp]);
            resource.scope_spans[0].scope.get_or_insert_default().name = span.library.to_owned();
            resource
        });
        let (request, tenant) = (Bytes::from(encoded(resources)), shard.tenant.clone());
        let batch = scan_request(request, tenant, shard.now, shard.settings.rules())
            .unwrap()
            .batch;
        let (lsn, rows) = (shard.next_lsn, Vec::from_iter((0..).take(spans.len())));
        shard.next_lsn = lsn.next();
        shard.step(|state, step, effects| {
            if is_own {
                state.apply_own(lsn, &batch, &rows, step, effects)
            } else {
                state.apply(lsn, &batch, &rows, step, effects)
            }
        });
        self.journal.push((lsn, batch));
        self.answer();
    }

    fn wait(&mut self, seconds: u64) {
        self.shard.wait(seconds);
        self.answer();
    }

    /// Does what the actor would.
    fn answer(&mut self) {
        let shard = &mut self.shard;
        shard.confirm();
        for (tenant, id) in shard.state.take_unchecked() {
            shard.step(|state, step, effects| {
                state.checked(&tenant, id, EarlierPart::None, step, effects)
            });
        }
        for request in shard.state.take_reopened() {
            let mut history = History::default();
            history.is_cut = self.is_unreadable;
            let is_reached =
                |lsn: &Lsn| request.reach != Reach::Entry || request.references.contains(lsn);
            for (_, batch) in self
                .journal
                .iter()
                .filter(|(lsn, _)| *lsn < request.before && is_reached(lsn) && !self.is_unreadable)
            {
                history.read(
                    batch,
                    &Vec::from_iter((0..).take(batch.spans.len())),
                    &shard.settings,
                    request.policy_version,
                );
                self.read_spans += batch.spans.len();
            }
            shard.step(|state, step, effects| state.resume(&request, history, step, effects));
        }
        shard.commit();
    }

    /// Takes the kept trace out of memory, as its page does.
    fn flush(&mut self) {
        let (state, now) = (&mut self.shard.state, self.shard.now);
        let kept = state.collect_kept(now, EVERYTHING, &|_| "".into());
        state.paged(&Vec::from_iter(kept.iter().map(|one| one.paged())));
        self.answer();
    }

    /// The calls of each edge.
    fn calls(&mut self) -> Vec<String> {
        self.sums()
            .1
            .into_iter()
            .map(|(name, (calls, ..))| format!("{name}: {calls}"))
            .collect()
    }

    /// The spans and the edges so far, as Prometheus has them.
    fn sums(&mut self) -> (Sums, Sums) {
        for (tenant, sheets) in self.table.lock().take() {
            for mut counted in sheets {
                // Totals would leave out the spans that come over ten minutes late.
                counted.at.is_current = true;
                self.totals.add(&tenant, &counted, self.shard.now);
                self.sheets.push(counted);
            }
        }
        let totals = self.totals.of(&self.shard.tenant);
        let mut spans = Sums::new();
        for span in totals.spans {
            let it = span.tally;
            add(
                &mut spans,
                span.service,
                (it.calls(), it.errors(), it.nanos()),
            );
        }
        (spans, by_name(totals.edges))
    }

    fn edges(&mut self) -> Vec<String> {
        self.sums().1.into_keys().collect()
    }
}

fn by_name(edges: Vec<MapEdge>) -> Sums {
    let mut sums = Sums::new();
    for edge in edges {
        let (it, name) = (edge.tally, format!("{} > {}", edge.from.name, edge.to.name));
        add(&mut sums, name, (it.calls(), it.errors(), it.nanos()));
    }
    sums
}

fn add(sums: &mut Sums, name: String, (calls, errors, nanos): (u64, u64, u128)) {
    let sum = sums.entry(name).or_default();
    *sum = (sum.0 + calls, sum.1 + errors, sum.2 + nanos);
}

/// The totals of all edges. Panics if an error is on another edge than its call.
fn calls_and_errors(edges: &Sums) -> (u64, u64) {
    assert!(edges.values().all(|it| it.1 <= it.0), "{edges:?}");
    edges
        .values()
        .fold((0, 0), |all, it| (all.0 + it.0, all.1 + it.1))
}

/// A trace in which some parents are missing. A large one has more classes than an entry lists.
fn generated(random: &mut impl FnMut(u64) -> usize) -> Vec<Sent> {
    let size = [3, 12, 40, 400][random(4)];
    let span = |id: u64| Sent {
        library: "",
        start_ms: 0,
        id,
        parent: match random(12) {
            _ if id == 1 => 0,
            0 => 1_000_000,
            _ => 1 + random(id - 1) as u64,
        },
        service: ["shop", "pay", "mail"][random(3)],
        name: random(size) as u64,
        kind: [Internal, Server, Server, Client, Client, Producer, Consumer][random(7)],
        attribute: [
            None,
            Some(PEER),
            Some(PEER),
            Some(DATABASE),
            Some(QUEUE),
            Some(POLL),
        ][random(6)],
        is_error: random(20) == 0,
        flags: [0, 0x101][random(2)],
    };
    let mut trace = Vec::from_iter((1..=size).map(span));
    // A client that fetches from an unnamed queue counts by the node of that queue, and these sums have only names.
    for at in 0..trace.len() {
        let parent = trace
            .iter()
            .find(|it| it.id == trace[at].parent)
            .map(|it| it.service);
        if let (Some(service), Client, true) = (parent, trace[at].kind, trace[at].has(POLL)) {
            trace[at].service = service;
        }
    }
    trace
}

#[test]
fn spans_in_any_order_and_with_repeats_count_as_a_naive_evaluation_does() {
    for seed in 0..150 {
        let mut state = seed;
        let mut random = |bound: u64| usize::try_from(splitmix::next(&mut state) % bound).unwrap();
        let trace = generated(&mut random);
        let mut arrivals = trace.clone();
        arrivals.extend(trace.iter().filter(|_| random(5) == 0).cloned());
        for at in 1..arrivals.len() {
            arrivals.swap(at, random(at as u64 + 1));
        }
        let (mut shard, is_late) = (CountingShard::new(), seed % 3 == 0);
        for record in arrivals.chunks(arrivals.len().div_ceil(1 + random(4))) {
            shard.apply(record, true);
            shard.wait(if is_late {
                [1, IDLE_SECONDS, 600][random(3)]
            } else {
                1
            });
            if random(3) == 0 {
                shard.flush();
            }
        }
        for seconds in [IDLE_SECONDS, 600] {
            shard.wait(seconds);
            shard.flush();
            shard.apply(&arrivals[random(arrivals.len() as u64)..], true);
        }
        shard.wait(3_600);
        let ((spans, edges), expected) = (shard.sums(), naive(&trace));
        assert_eq!(spans, expected.0, "seed {seed}");
        assert_eq!(map_of([&mut shard]), expected.1, "seed {seed}");
        assert_eq!(requests_of([&mut shard]), expected.2, "seed {seed}");
        // For Prometheus, a call keeps the names that it had at first.
        assert!(
            is_late || edges == expected.1,
            "seed {seed}: {edges:?} {expected:?}"
        );
        shard.flush();
        shard.wait(3_600);
        assert_eq!(
            shard.shard.state.counting.memory_bytes() + shard.shard.state.reopened.memory_bytes(),
            0,
            "seed {seed}"
        );
    }
}

#[test]
fn a_new_primary_counts_its_own_spans_with_the_earlier_ones() {
    let mut shard = CountingShard::new();
    shard.apply(
        &[sent(2, 1, "shop", Client), sent(5, 4, "mail", Server)],
        false,
    );
    shard.wait(1);
    let own = [
        sent(1, 0, "shop", Internal),
        sent(4, 1, "shop", Client),
        sent(6, 1, "shop", Client),
        sent(7, 1, "pay", Server),
    ];
    shard.apply(&own, true);
    shard.wait(IDLE_SECONDS);
    assert_eq!(shard.calls(), ["shop > pay: 1", "shop > psp: 1"]);
    assert_eq!(shard.sums().0.values().map(|it| it.0).sum::<u64>(), 4);
}

#[test]
fn a_stop_counts_the_calls_that_wait() {
    let mut shard = CountingShard::new();
    shard.apply(
        &[sent(3, 2, "pay", Server), sent(4, 3, "pay", Client)],
        true,
    );
    shard.wait(1);
    assert_eq!(shard.edges(), [""; 0]);
    shard.shard.step(|state, _, _| state.settle_all());
    shard.answer();
    assert_eq!(shard.edges(), ["pay > psp", "unknown > pay"]);
}

#[test]
fn late_spans_count_each_call_once() {
    for is_error in [false, true] {
        let mut shard = CountingShard::new();
        let root = Sent {
            is_error,
            ..sent(1, 0, "shop", Internal)
        };
        let late = [
            sent(3, 2, "pay", Server),
            sent(4, 3, "pay", Client),
            sent(5, 1, "mail", Server),
        ];
        for spans in [&[root, sent(2, 1, "shop", Client)][..], &late, &late] {
            shard.apply(spans, true);
            shard.wait(IDLE_SECONDS);
            shard.flush();
        }
        assert_eq!(
            shard.calls(),
            ["pay > psp: 1", "shop > mail: 1", "shop > psp: 1"],
            "{is_error}"
        );
    }
}

#[test]
fn an_endless_trace_is_read_only_a_few_times() {
    let mut shard = CountingShard::new();
    shard.apply(
        &[Sent {
            is_error: true,
            ..sent(1, 0, "shop", Internal)
        }],
        true,
    );
    for id in 2..=2_000 {
        shard.wait(IDLE_SECONDS);
        shard.flush();
        shard.wait(1);
        shard.apply(&[sent(id, 1, "shop", Client)], true);
    }
    shard.wait(IDLE_SECONDS);
    assert_eq!(shard.calls(), ["shop > psp: 1999"]);
    // Reading it for each span would take two million.
    assert!(shard.read_spans < 4_000, "{}", shard.read_spans);
}

#[test]
fn spans_that_count_without_their_history_are_reported() {
    for is_unreadable in [false, true] {
        let mut shard = CountingShard {
            is_unreadable,
            ..CountingShard::new()
        };
        for _ in 0..2 {
            shard.apply(&[sent(1, 0, "shop", Internal)], true);
            shard.wait(IDLE_SECONDS);
        }
        assert_eq!(shard.sums().0["shop"].0, 1 + u64::from(is_unreadable));
        assert_eq!(
            shard.shard.state.take_unread_since(),
            is_unreadable.then(|| shard.shard.base())
        );
    }
}

#[test]
fn a_trace_without_a_root_is_settled_when_it_is_old() {
    let mut shard = CountingShard::new();
    shard.apply(
        &[sent(3, 2, "pay", Server), sent(4, 3, "pay", Client)],
        true,
    );
    shard.wait(IDLE_SECONDS);
    assert_eq!(shard.edges(), [""; 0]);
    shard.wait(3_600);
    assert_eq!(shard.edges(), ["pay > psp", "unknown > pay"]);
}

#[test]
fn a_client_that_arrives_after_its_server_was_settled_is_no_external_call() {
    for is_kept in [false, true] {
        let mut shard = CountingShard::new();
        let server = Sent {
            is_error: is_kept,
            ..sent(3, 2, "pay", Server)
        };
        shard.apply(&[sent(1, 0, "shop", Internal), server], true);
        shard.wait(IDLE_SECONDS);
        shard.apply(&[sent(2, 1, "shop", Client)], true);
        shard.wait(IDLE_SECONDS);
        assert_eq!(shard.edges(), ["unknown > pay"], "{is_kept}");
    }
}

#[test]
fn a_call_counts_once_although_its_server_is_rejected_at_first() {
    let (client, server) = (sent(2, 0, "shop", Client), sent(3, 2, "pay", Server));
    let placeholder = Sent {
        attribute: Some((CUT_KEY, "trace_spans")),
        ..server.clone()
    };
    for pause in [0, IDLE_SECONDS] {
        let mut shard = CountingShard::new();
        for (span, pause) in [
            (&client, pause),
            (&placeholder, IDLE_SECONDS),
            (&server, IDLE_SECONDS),
        ] {
            assert!(!shard.sums().0.contains_key("pay"));
            shard.apply(std::slice::from_ref(span), true);
            shard.wait(pause);
        }
        let (spans, edges) = shard.sums();
        assert_eq!(spans["pay"], (1, 0, 3));
        assert_eq!(edges, [("shop > psp".to_owned(), (1, 0, 2))].into());
    }
}

#[test]
fn a_flush_changes_no_edge() {
    for (goes_on, edges) in [(false, "shop > psp"), (true, "shop > pay")] {
        let mut shard = CountingShard::new();
        let failed = Sent {
            is_error: true,
            ..sent(2, 1, "shop", Client)
        };
        shard.apply(&[sent(1, 0, "shop", Internal), failed], true);
        shard.flush();
        assert_eq!(shard.shard.state.traces(), 0);
        shard.wait(1);
        assert_eq!(shard.edges(), [""; 0]);
        if goes_on {
            shard.apply(&[sent(3, 2, "pay", Server)], true);
        }
        shard.wait(3_600);
        assert_eq!(shard.edges(), [edges]);
        assert_eq!(shard.shard.state.counting.memory_bytes(), 0);
    }
}

#[test]
fn propagation_is_checked_in_traces_that_have_ended() {
    let checked = |spans: &[Sent]| {
        let mut shard = CountingShard::new();
        shard.apply(spans, true);
        shard.wait(3_600);
        let table = shard.table.lock();
        let (_, results) = table.propagation().next().unwrap();
        PropagationCheck::ALL.map(|check| results.of(check))
    };
    let (child, orphan) = (
        sent(2, 1, "pay", Server),
        sent(4, 3, "unknown_service:java", Server),
    );
    let consumer = |id, attribute| Sent {
        attribute: Some(attribute),
        ..sent(id, id - 1, "mail", Consumer)
    };
    let root = consumer(1, QUEUE);
    assert_eq!(checked(&[consumer(1, POLL), consumer(2, QUEUE)])[2], (1, 1));
    assert_eq!(
        checked(&[consumer(1, ("faas.trigger", "timer"))])[2],
        (0, 0)
    );
    assert_eq!(
        checked(&[root, child, orphan.clone()]),
        [(3, 1), (2, 1), (1, 1)]
    );
    assert_eq!(
        checked(&[orphan]),
        [(1, 1), (0, 0), (0, 0)],
        "it has no root"
    );
    let queued = [sent(1, 0, "shop", Producer), sent(2, 1, "mail", Consumer)];
    assert_eq!(checked(&queued), [(2, 0), (0, 0), (0, 0)]);
}

#[test]
fn both_halves_of_a_shared_span_are_one_call_in_any_order() {
    let failed = Sent {
        is_error: true,
        ..sent(2, 1, "shop", Client)
    };
    let halves = [
        failed,
        sent(2, 1, "pay", Server),
        sent(3, 2, "pay", Client),
        sent(3, 2, "mail", Server),
    ];
    // After a root that another node has counted, the calls go by the history.
    for (order, is_own) in (0..24).flat_map(|order| [(order, true), (order, false)]) {
        let (mut shard, mut left, mut choice) = (CountingShard::new(), halves.to_vec(), order);
        shard.apply(&[sent(1, 0, "shop", Internal)], is_own);
        for count in (1..=halves.len()).rev() {
            shard.apply(&[left.remove(choice % count)], true);
            shard.wait(1);
            choice /= count;
        }
        shard.wait(IDLE_SECONDS);
        let expected = [("shop > pay", (1, 1, 2)), ("pay > mail", (1, 0, 3))];
        let expected = expected.map(|(edge, sums)| (edge.to_owned(), sums));
        assert_eq!(shard.sums().1, expected.into(), "{order}, {is_own}");
    }
}
