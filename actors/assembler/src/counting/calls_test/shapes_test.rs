//! Tests of the shapes that stock instrumentation sends, each in many orders and with pauses.

use super::*;

fn with(key: &'static str, value: &'static str, span: Sent) -> Sent {
    Sent {
        attribute: Some((key, value)),
        ..span
    }
}

fn failed(span: Sent) -> Sent {
    Sent {
        is_error: true,
        ..span
    }
}

/// Compares the requests and the edges with lines of `name calls/errors`. Returns the last map.
#[track_caller]
fn check(spans: &[Sent], requests: &[&str], edges: &[&str]) -> Vec<MapEdge> {
    let (mut spans, mut state, mut map) = (spans.to_vec(), 1, Vec::new());
    let mut random =
        |bound: usize| usize::try_from(splitmix::next(&mut state) % bound as u64).unwrap();
    for round in 0..40 {
        let mut shard = CountingShard::new();
        (1..spans.len()).for_each(|at| spans.swap(at, random(at + 1)));
        for span in spans.chunks(1) {
            shard.apply(span, true);
            shard.wait([0, 600][random(1 + round % 2)]);
        }
        shard.wait(3_600);
        let counted = requests_of([&mut shard]).into_iter();
        let counted =
            counted.map(|(name, it)| format!("{} {}/{}", name.trim_end_matches(" 0"), it.0, it.1));
        assert_eq!(Vec::from_iter(counted), requests, "{spans:?}");
        map = edges_of([&mut shard]);
        let line = |it: &MapEdge| {
            format!(
                "{} > {} {}/{}",
                it.from.label(),
                it.to.label(),
                it.tally.calls(),
                it.tally.errors()
            )
        };
        assert_eq!(Vec::from_iter(map.iter().map(line)), edges, "{spans:?}");
    }
    map
}

#[test]
fn nested_servers_are_one_request_unless_a_call_lies_between_them() {
    let root = failed(sent(1, 0, "web", Server));
    let inner = |flags| Sent {
        flags,
        ..sent(3, 2, "web", Server)
    };
    for flags in [0, 0x101] {
        check(
            &[root.clone(), sent(2, 1, "web", Internal), inner(flags)],
            &["web 1/1"],
            &["user > web 1/1"],
        );
    }
    for (kind, flags) in [(Client, 0), (Client, 0x101), (Internal, 0x301)] {
        check(
            &[root.clone(), sent(2, 1, "web", kind), inner(flags)],
            &["web 2/1"],
            &["user > web 1/1", "web > web 1/0"],
        );
    }
}

#[test]
fn a_span_of_any_kind_is_called_by_a_parent_of_another_service() {
    let spans = [
        sent(90, 0, "a", Client),
        sent(70, 90, "b", Client),
        sent(5, 70, "c", Internal),
    ];
    let map = check(
        &spans,
        &["a 1/0", "b 1/0", "c 1/0"],
        &["a > b 1/0", "b > c 1/0"],
    );
    let durations = map
        .iter()
        .map(|it| (it.of_caller.nanos(), it.tally.nanos()));
    assert_eq!(Vec::from_iter(durations), [(90, 70), (70, 5)]);
}

#[test]
fn a_message_leads_from_its_sender_to_its_receiver_and_to_no_other() {
    let renamed = [
        with("kafka.topic", "x", sent(1, 0, "a", Producer)),
        with(POLL.0, POLL.1, sent(2, 1, "b", Consumer)),
        with(QUEUE.0, "y", failed(sent(3, 2, "b", Consumer))),
    ];
    check(
        &renamed,
        &["a 1/0", "b 1/1"],
        &["a > x 1/0", "x > y 1/0", "y > b 1/1"],
    );
    let fetched = [
        renamed[0].clone(),
        Sent {
            kind: Client,
            ..renamed[1].clone()
        },
    ];
    check(&fetched, &["a 1/0", "b 1/0"], &["a > x 1/0", "x > b 1/0"]);
    let unnamed = [
        sent(1, 0, "a", Producer),
        sent(2, 1, "b", Consumer),
        sent(3, 0, "c", Producer),
        sent(4, 3, "d", Consumer),
    ];
    let edges = [
        "a > (unnamed)@a 1/0",
        "c > (unnamed)@c 1/0",
        "(unnamed)@a > b 1/0",
        "(unnamed)@c > d 1/0",
    ];
    check(&unnamed, &["a 1/0", "b 1/0", "c 1/0", "d 1/0"], &edges);
    check(
        &[with("faas.trigger", "timer", sent(1, 0, "job", Consumer))],
        &["job 1/0"],
        &[],
    );
}

#[test]
fn the_halves_and_parts_of_a_shared_root_are_one_call() {
    let (client, server) = (sent(1, 0, "a", Client), sent(1, 0, "b", Server));
    let untimed = |span| with(spandrel_model::meaning::UNTIMED_KEY, "true", span);
    let part = untimed(failed(sent(1, 0, "b", Internal)));
    check(
        &[client.clone(), server.clone(), part],
        &["a 1/0", "b 1/1"],
        &["a > b 1/1"],
    );
    check(&[client, untimed(server)], &["a 1/0"], &["a > b 1/0"]);
}

#[test]
fn servers_that_are_each_others_parents_are_one_request() {
    check(
        &[sent(1, 2, "a", Server), sent(2, 1, "a", Server)],
        &["a 1/0"],
        &["unknown > a 1/0"],
    );
}

/// Next.js with middleware tripled its requests, and a Celery worker's own commands to Redis hid its failing tasks.
#[test]
fn middleware_and_lone_queries_are_no_requests() {
    let spans = [
        with("next.bubble", "true", sent(1, 0, "a", Server)),
        with(
            "next.span_type",
            "Middleware.execute",
            sent(2, 0, "a", Internal),
        ),
        with(DATABASE.0, DATABASE.1, sent(3, 0, "a", Client)),
        with("nestjs.type", "app_creation", sent(6, 0, "a", Internal)),
        sent(4, 0, "a", Server),
        sent(5, 4, "a", Consumer),
    ];
    check(&spans, &["a 1/0"], &["user > a 1/0", "a > redis 1/0"]);
}

#[test]
fn a_queue_is_temporary_if_its_producer_says_so() {
    let spans = [
        with(
            "messaging.destination.temporary",
            "true",
            sent(1, 0, "a", Producer),
        ),
        with(QUEUE.0, "t1", sent(2, 1, "b", Consumer)),
    ];
    check(
        &spans,
        &["a 1/0", "b 1/0"],
        &["a > (temporary) 1/0", "(temporary) > b 1/0"],
    );
}

#[test]
fn two_versions_of_a_span_that_is_its_own_parent_do_not_call_each_other() {
    let first = Sent {
        flags: 0x301,
        ..sent(1, 1, "a", Server)
    };
    check(
        &[first.clone(), failed(first)],
        &["a 2/1"],
        &["unknown > a 2/1"],
    );
}

/// A gin router inside `otelhttp` doubled each request that came with a header.
#[test]
fn servers_of_two_libraries_below_one_caller_are_one_request() {
    let server = |id, library, start_ms| Sent {
        library,
        start_ms,
        flags: 0x301,
        ..sent(id, 1, "b", Server)
    };
    let with_caller = |servers: &[Sent]| [servers, &[sent(1, 0, "a", Client)]].concat();
    let both = [failed(server(9, "http", 0)), server(8, "gin", 0)];
    check(&both, &["b 1/1"], &["unknown > b 1/1"]);
    check(&with_caller(&both), &["a 1/0", "b 1/1"], &["a > b 1/1"]);
    for further in [
        vec![server(7, "http", 0)],
        vec![server(7, "grpc", 5)],
        vec![server(7, "http", 0), server(6, "gin", 0)],
        vec![server(7, "http", 5), server(6, "gin", 5)],
    ] {
        check(
            &with_caller(&[&both[..], &further].concat()),
            &["a 1/0", "b 2/1"],
            &["a > b 2/1"],
        );
    }
}

#[test]
fn a_request_has_the_status_of_the_outer_server_and_the_route_of_an_inner_one() {
    let inner = Sent {
        name: ROUTE,
        ..sent(3, 2, "a", Server)
    };
    check(
        &[
            failed(sent(1, 0, "a", Server)),
            sent(2, 1, "a", Internal),
            inner,
        ],
        &["a GET /a 1/1"],
        &["user > a 1/1"],
    );
}
