//! Sound shapes of instrumentation, planted faults and hostile traces.

use opentelemetry_proto::tonic::trace::v1::span::Link;
use opentelemetry_proto::tonic::trace::v1::{Span, Status};
use spandrel_model::ids::TraceId;
use spandrel_model::otlp::CUT_KEY;
use spandrel_test_spans::{encoded, of_service, text};

use super::examination::{Examination, Outcome};
use super::spans::TraceSpans;
use crate::limits::{
    MAX_EXAMINED_NAMES, MAX_EXAMINED_SPANS, MAX_FINDINGS_OF_A_CHECK, MAX_LOOSE_ENDS,
};

const START: u64 = 1_790_000_000_000_000_000;
const INTERNAL: i32 = 1;
const SERVER: i32 = 2;
const CLIENT: i32 = 3;
const PRODUCER: i32 = 4;
const CONSUMER: i32 = 5;

/// A span with its service. An attribute of the resource may follow the name, as in `api key value`.
#[derive(Clone)]
struct Sent(String, Span);

/// A span from 0 to 100 ms. The parent 0 is none.
fn span(service: &str, kind: i32, id: u64, parent: u64) -> Sent {
    let span = Span {
        trace_id: vec![1; 16],
        span_id: id.to_be_bytes().to_vec(),
        parent_span_id: parent.to_be_bytes().to_vec(),
        kind,
        ..Span::default()
    };
    Sent(service.to_owned(), span).during(0, 100)
}

impl Sent {
    fn during(mut self, from_ms: u64, to_ms: u64) -> Self {
        self.1.start_time_unix_nano = START + from_ms * 1_000_000;
        self.1.end_time_unix_nano = START + to_ms * 1_000_000;
        self
    }

    fn with(mut self, key: &str, value: &str) -> Self {
        self.1.attributes.push(text(key, value));
        self
    }

    fn linked_to(mut self, trace: u8) -> Self {
        self.1.links.push(Link {
            trace_id: vec![trace; 16],
            span_id: vec![9; 8],
            ..Link::default()
        });
        self
    }

    fn failed(mut self) -> Self {
        self.1.status = Some(Status {
            code: 2,
            ..Status::default()
        });
        self
    }
}

fn consumer(id: u64, parent: u64, operation: &str) -> Sent {
    span("mail", CONSUMER, id, parent)
        .with("messaging.destination.name", "orders")
        .with("messaging.operation.type", operation)
}

fn receive_of_two() -> Sent {
    consumer(1, 0, "receive").with("messaging.batch.message_count", "2")
}

/// A trace of the shop that calls `pay` from 1,000 to 1,100 ms.
fn call() -> Vec<Sent> {
    let client = span("shop", CLIENT, 2, 1).during(1_000, 1_100);
    let client = client.with("url.full", "http://pay.shop.svc:80/charge?id=1");
    vec![span("shop", SERVER, 1, 0).during(900, 1_200), client]
}

fn trace_id(number: usize) -> TraceId {
    TraceId((number as u128 + 1).to_be_bytes())
}

fn read(number: usize, spans: Vec<Sent>) -> TraceSpans {
    let mut trace = TraceSpans::new(trace_id(number));
    let resources =
        spans.into_iter().map(
            |Sent(service, span)| match Vec::from_iter(service.split(' '))[..] {
                [name, key, value] => {
                    let mut spans = of_service(name, [span]);
                    spans
                        .resource
                        .get_or_insert_default()
                        .attributes
                        .push(text(key, value));
                    spans
                }
                _ => of_service(&service, [span]),
            },
        );
    trace.add(&encoded(resources)).unwrap();
    trace
}

fn examine(traces: impl IntoIterator<Item = Vec<Sent>>) -> Outcome {
    let mut examination = Examination::default();
    for (number, spans) in traces.into_iter().enumerate() {
        examination.add(read(number, spans));
    }
    examination.finish()
}

/// Each finding as `CHECK SERVICE PEER xSPANS`.
fn lines(outcome: &Outcome) -> Vec<String> {
    let findings = outcome.findings.iter();
    findings
        .map(|it| format!("{} {} {} x{}", it.check, it.service, it.peer, it.spans))
        .collect()
}

#[track_caller]
fn assert_finds(traces: impl IntoIterator<Item = Vec<Sent>>, expected: &[&str]) {
    assert_eq!(lines(&examine(traces)), expected);
}

#[test]
fn the_three_shapes_of_queue_instrumentation_are_sound() {
    let as_child = vec![
        span("shop", SERVER, 1, 0),
        span("shop", PRODUCER, 2, 1),
        consumer(3, 2, "process").during(20_000, 20_100),
    ];
    let own_queue = vec![span("mail", PRODUCER, 1, 0), consumer(2, 1, "process")];
    let with_link = vec![
        consumer(1, 0, "process").linked_to(7),
        span("mail", INTERNAL, 2, 1),
        consumer(3, 2, "process"),
    ];
    let linked_child = |id| consumer(id, 1, "process").linked_to(7);
    let below_receive = vec![receive_of_two(), linked_child(2), linked_child(3)];
    let poll = vec![consumer(1, 0, "receive")];
    let sent_by_client = vec![span("shop", CLIENT, 1, 0), consumer(2, 1, "process")];
    let outcome = examine([
        as_child,
        own_queue,
        with_link,
        below_receive,
        poll,
        sent_by_client,
    ]);
    assert_eq!((outcome.examined_traces, lines(&outcome)), (6, vec![]));
    assert!(outcome.hints.is_empty() && outcome.gaps.is_empty());
}

#[test]
fn each_planted_fault_is_found_once_and_errors_come_first() {
    let skewed = span("tax", SERVER, 3, 2).during(510, 590);
    let outcome = examine([
        [call(), vec![skewed]].concat(),
        vec![span("web", SERVER, 1, 9), span("web", INTERNAL, 2, 1)],
        vec![span("", INTERNAL, 1, 0)],
        vec![span("web", INTERNAL, 1, 0), span("fraud", SERVER, 6, 5)],
        call(),
        vec![span("pay", SERVER, 0xab, 0).during(1_010, 1_090)],
        vec![consumer(1, 0, "process")],
    ]);
    let expected = [
        "unlinked_consumer mail orders x1",
        "broken_call pay shop x1",
        "orphan_span fraud  x1",
        "unknown_service unknown_service  x1",
        "missing_root web  x1",
        "clock_skew tax shop x1",
    ];
    assert_eq!(lines(&outcome), expected);
    for (at, (finding, trace)) in outcome.findings.iter().zip([6, 5, 3, 2, 1, 0]).enumerate() {
        assert_eq!(finding.severity, if at < 4 { "error" } else { "warning" });
        assert_eq!(finding.examples[0].trace_id, trace_id(trace).to_string());
        assert_eq!(finding.skew_ms, (at == 5).then_some(-500.0));
        let caller = (at == 1).then(|| trace_id(4).to_string());
        assert_eq!(finding.examples[0].other_trace_id, caller);
    }
    assert_eq!(outcome.findings[1].examples[0].span_id, "00000000000000ab");
}

#[test]
fn only_the_innermost_consumer_without_a_valid_link_is_unlinked() {
    let batch = vec![
        receive_of_two(),
        consumer(2, 1, "process").linked_to(7),
        consumer(3, 1, "process"),
    ];
    let in_a_loop = vec![span("mail", INTERNAL, 1, 0), consumer(2, 1, "process")];
    let zero_link = vec![consumer(1, 0, "process").linked_to(0)];
    let outcome = examine([batch, in_a_loop, zero_link, vec![receive_of_two()]]);
    assert_eq!(lines(&outcome), ["unlinked_consumer mail orders x4"]);
    assert_eq!(outcome.findings[0].examples.len(), 3);
    assert_finds(
        [vec![consumer(1, 9, "process")]],
        &["missing_root mail  x1"],
    );
}

#[test]
fn a_trace_that_lacks_two_parents_has_orphans() {
    let tops = |second| vec![span("a", SERVER, 1, 8), span("a", SERVER, 2, second)];
    assert_finds([tops(8)], &["missing_root a  x2"]);
    assert_finds([tops(9)], &["orphan_span a  x2"]);
}

#[test]
fn a_broken_call_needs_its_time_and_its_peer_or_path() {
    let root = |service, from, to| span(service, SERVER, 1, 0).during(from, to);
    let is_paired = |server: Sent| !examine([call(), vec![server]]).findings.is_empty();
    assert!(is_paired(root("pay", 950, 1_150)));
    assert!(is_paired(root("Pay", 1_010, 1_020)));
    assert!(!is_paired(root("pay", 949, 1_100)));
    assert!(!is_paired(root("pay", 1_000, 1_151)));
    assert!(!is_paired(root("pay", 1_010, 1_020).linked_to(7)));
    let other = |service, path| root(service, 1_010, 1_020).with("http.target", path);
    assert!(is_paired(other("billing", "/charge?id=1")));
    assert!(!is_paired(other("billing", "/health")));
    assert!(!is_paired(other("shop", "/charge")));

    let server = || vec![root("pay", 1_010, 1_020)];
    assert_finds([call(), server(), server()], &["broken_call pay shop x1"]);
    assert_finds([call(), call(), server()], &["broken_call pay shop x1"]);
    let answered = [call(), vec![span("pay", SERVER, 3, 2).during(1_010, 1_020)]].concat();
    assert_finds([answered.clone(), server()], &[]);
    assert_finds([[answered, call()].concat(), server()], &[]);
    let shared_id = vec![span("pay", SERVER, 2, 1).during(1_010, 1_020)];
    assert_finds([[call(), shared_id].concat(), server()], &[]);
    let database = span("shop", CLIENT, 1, 0).during(1_000, 1_100);
    let database = database
        .with("server.address", "pay")
        .with("db.system", "redis");
    assert_finds([vec![database], server()], &[]);
    let gateway = root("gateway", 990, 1_110).with("http.target", "/charge");
    let mut own_call = call();
    own_call[0] = gateway;
    assert_finds([own_call], &[]);
}

#[test]
fn a_server_span_pairs_with_the_closest_call() {
    let client = |from, to| {
        let client = span("shop", CLIENT, 1, 0).during(from, to);
        vec![client.with("peer.service", "pay")]
    };
    let server = vec![span("pay", SERVER, 1, 0).during(101, 139)];
    let outcome = examine([client(70, 110), client(100, 140), client(0, 900), server]);
    let caller = &outcome.findings[0].examples[0].other_trace_id;
    assert_eq!(*caller, Some(trace_id(1).to_string()));

    // A first call took long to connect, and its server span was paired with the next call.
    let server = |at| vec![span("pay", SERVER, 1, 0).during(at, at)];
    assert_finds(
        [client(0, 74), server(62), client(90, 98), server(130)],
        &["broken_call pay shop x2"],
    );
}

#[test]
fn clock_skew_is_a_median_and_spares_callers_that_gave_up() {
    let answer = |from| span("pay", SERVER, 3, 2).during(from, from + 100);
    let answered = |from| [call(), vec![answer(from)]].concat();
    assert_finds([answered(990), answered(1_110)], &[]);
    let outcome = examine([1_111, 9_000, 1_400].map(answered));
    assert_eq!(lines(&outcome), ["clock_skew pay shop x3"]);
    assert_eq!(outcome.findings[0].skew_ms, Some(400.0));
    let mut gave_up = answered(1_400);
    gave_up[1] = gave_up[1].clone().failed();
    let mut without_time = answered(1_000);
    without_time[2].1.start_time_unix_nano = 0;
    assert_finds([gave_up, without_time], &[]);
}

#[test]
fn spans_that_spandrel_has_not_taken_are_no_findings() {
    let placeholder = span("mail", CONSUMER, 3, 0).with(CUT_KEY, "trace_spans");
    let cut = [
        call(),
        vec![placeholder, span("unknown_service:go", SERVER, 6, 5)],
    ]
    .concat();
    let from_the_reserve = call().into_iter().chain([span("fraud", SERVER, 6, 5)]);
    let outcome = examine([
        cut,
        from_the_reserve.map(Sent::failed).collect(),
        vec![receive_of_two().failed()],
        vec![span("pay", SERVER, 1, 0).during(1_010, 1_020)],
    ]);
    assert_eq!(lines(&outcome), ["unknown_service unknown_service:go  x1"]);
    assert!(outcome.hints[0].starts_with("1 trace that a limit has cut"));
    assert!(outcome.hints[1].starts_with("2 traces with nothing but failed"));
    let failed = vec![consumer(1, 0, "process").failed()];
    assert_finds([failed], &["unlinked_consumer mail orders x1"]);
}

/// A trace of `count` copies of a span, with the ids and parents that `ids` gives for 1 to `count`.
fn copies(of: Sent, count: usize, ids: impl Fn(u64) -> (u64, u64)) -> TraceSpans {
    let mut trace = read(0, vec![of]);
    let first = trace.table.spans[0];
    let copy = |number| {
        let mut span = first;
        (span.id, span.parent_id) = ids(number);
        span
    };
    trace.table.spans = (1..=count as u64).map(copy).collect();
    trace
}

/// Work that grows with the square of the spans would not end, and recursion would overflow the stack.
#[test]
fn chains_cycles_and_repeated_ids_of_the_largest_size_are_examined() {
    let (most, last) = (MAX_EXAMINED_SPANS, MAX_EXAMINED_SPANS as u64);
    let mut examination = Examination::default();
    let process = || consumer(1, 0, "process");
    examination.add(copies(process(), most, |id| (id, id - 1)));
    examination.add(copies(process(), most, |id| (id, id % last + 1)));
    examination.add(copies(process(), most, |_| (1, 1)));
    let outcome = examination.finish();
    assert_eq!(lines(&outcome), ["unlinked_consumer mail orders x1"]);
    assert_eq!((outcome.examined_traces, outcome.gaps.len()), (3, 0));
}

#[test]
fn simultaneous_calls_pair_once_and_too_many_are_named() {
    let client = |service| span(service, CLIENT, 1, 0).with("peer.service", "pay");
    let mut examination = Examination::default();
    examination.add(copies(client("shop"), 5_000, |id| (id, 0)));
    examination.add(copies(client("pay"), MAX_LOOSE_ENDS, |id| (id, 0)));
    let mut servers = copies(span("pay", SERVER, 1, 0), 6_000, |id| (id, 0));
    servers.trace_id = trace_id(1);
    examination.add(servers);
    let outcome = examination.finish();
    assert_eq!(lines(&outcome), ["broken_call pay shop x5000"]);
    assert!(outcome.gaps[0].starts_with("too many calls"));
}

#[test]
fn traces_and_findings_beyond_the_limits_are_named() {
    let of_queue = |number: usize| {
        let queue = number.to_string();
        span("mail", CONSUMER, number as u64 + 1, 0).with("messaging.destination", &queue)
    };
    let many = |count| (0..count).map(of_queue).collect::<Vec<_>>();
    let long_name = vec![span(&"€".repeat(900), SERVER, 1, 9)];
    let outcome = examine([
        many(MAX_EXAMINED_NAMES),
        many(MAX_FINDINGS_OF_A_CHECK + 1),
        long_name,
    ]);
    assert_eq!(outcome.examined_traces, 2);
    assert_eq!(outcome.findings.len(), MAX_FINDINGS_OF_A_CHECK + 1);
    assert_eq!(outcome.findings.last().unwrap().service, "€".repeat(85));
    assert!(outcome.gaps[0].starts_with("1 trace not examined"));
    assert!(outcome.gaps[1].starts_with("only 200 findings"));

    let mut full = copies(span("a", INTERNAL, 1, 0), MAX_EXAMINED_SPANS, |id| (id, 0));
    let one_more = encoded([of_service("a", [span("a", INTERNAL, 1, 0).1])]);
    full.add(&one_more).unwrap();
    assert!(full.is_too_large());
}

/// A timer's job was an unlinked consumer, and a one-way message looked like a wrong clock.
#[test]
fn jobs_one_way_messages_and_senders_of_the_kind_client_are_sound() {
    let job = vec![span("mail", CONSUMER, 1, 0).with("faas.trigger", "timer")];
    let one_way = vec![
        span("hub", CLIENT, 1, 0).during(2, 2),
        span("push", SERVER, 1, 0).during(27, 27),
    ];
    let sender = span("mail", CLIENT, 1, 0).with("messaging.operation.type", "send");
    let wrapped = vec![
        receive_of_two(),
        span("mail", INTERNAL, 2, 1),
        consumer(3, 2, "process").linked_to(7),
    ];
    assert_finds(
        [
            job,
            one_way,
            vec![sender, consumer(2, 1, "process")],
            wrapped,
        ],
        &[],
    );
}

/// Calls of gRPC to an address were never paired, and equal paths were paired on any hosts.
#[test]
fn a_call_pairs_by_its_procedure_and_not_with_an_unrelated_host() {
    let trace = |span: Sent, attributes: &str| {
        let pairs = attributes
            .split(' ')
            .filter_map(|pair| pair.split_once('='));
        vec![pairs.fold(span, |span, (key, value)| span.with(key, value))]
    };
    for (client, server, findings) in [
        (
            "server.address=10.0.0.7 rpc.method=a.Pay/Do",
            "rpc.service=a.Pay rpc.method=Do",
            1,
        ),
        (
            "server.address=10.0.0.7 rpc.method=a.Tax/Do",
            "rpc.service=a.Pay rpc.method=Do",
            0,
        ),
        ("url.full=https://api.psp.example/a", "url.path=/a", 0),
        (
            "url.full=https://api.psp.example/a",
            "url.path=/a http.host=api.psp.example",
            1,
        ),
        (
            "url.full=http://tax/a",
            "url.path=/a server.address=billing",
            0,
        ),
        ("url.full=http://pay.shop/a", "url.path=/a", 1),
        (
            "url.full=http://localhost:81/a",
            "http.url=http://127.0.0.1:81/a",
            1,
        ),
        (
            "url.full=http://localhost:82/a",
            "http.url=http://127.0.0.1:81/a",
            0,
        ),
    ] {
        let outcome = examine([
            trace(span("shop", CLIENT, 1, 0), client),
            trace(span("pay", SERVER, 1, 0), server),
        ]);
        assert_eq!(outcome.findings.len(), findings, "{client} {server}");
    }
}

/// A pool of threads lost the context, and the doctor found nothing.
#[test]
fn calls_that_follow_requests_have_lost_their_context_and_those_of_a_timer_have_not() {
    let traces = |request_every: u64, call_every: u64| {
        let request =
            move |n| span("shop", SERVER, 1, 0).during(n * request_every, n * request_every + 100);
        let call =
            move |n| span("shop", CLIENT, 1, 0).during(n * call_every + 5, n * call_every + 9);
        (0..10_000 / request_every)
            .map(request)
            .chain((0..10_000 / call_every).map(call))
            .map(|span| vec![span])
    };
    assert_finds(traces(500, 2_000), &["lost_context shop  x5"]);
    assert_finds(traces(50, 50), &["lost_context shop  x200"]);
    assert_finds(traces(500, 170), &[]);
    assert_finds(traces(50, 1_000), &[]);
    assert_eq!(size_of::<super::spans::Facts>(), 80);
}

#[test]
fn services_of_one_name_differ_by_namespace_and_environment() {
    let (shop, staff) = ("api service.namespace shop", "api service.namespace staff");
    let skewed = |callee| {
        vec![
            span(shop, CLIENT, 1, 0).during(5_000, 5_100),
            span(callee, SERVER, 2, 1),
        ]
    };
    assert_eq!(
        lines(&examine([skewed(staff), skewed(shop), skewed("api")])),
        ["clock_skew api api x1"]
    );
    let broken = |caller, callee| {
        let client = span(caller, CLIENT, 1, 0).with("server.address", "api");
        lines(&examine([
            vec![client],
            vec![span(callee, SERVER, 1, 0).during(10, 90)],
        ]))
        .concat()
    };
    let live = "web deployment.environment live";
    assert_eq!(broken(shop, staff), "broken_call api api x1");
    assert_eq!(
        broken(live, "api deployment.environment.name live"),
        "broken_call api web x1"
    );
    assert_eq!(broken(live, "api deployment.environment.name test"), "");
}
