//! Tests of calls whose spans come an `idle` apart, or to different primaries.

use super::*;

/// The edges of the shared spans 2 and 3.
fn through_pay() -> Sums {
    [
        ("shop > pay".into(), (1, 0, 2)),
        ("pay > mail".into(), (1, 0, 3)),
    ]
    .into()
}

#[test]
fn a_late_service_with_shared_ids_adds_only_its_own_calls() {
    let mut late = [
        sent(3, 2, "mail", Server),
        sent(3, 2, "pay", Client),
        sent(2, 1, "pay", Server),
    ];
    for order in 0..6 {
        late.swap(order % 2, 2);
        let mut shard = CountingShard::new();
        shard.apply(
            &[sent(1, 0, "shop", Internal), sent(2, 1, "shop", Client)],
            true,
        );
        shard.wait(IDLE_SECONDS);
        shard.apply(&late, true);
        shard.wait(IDLE_SECONDS);
        assert_eq!(shard.edges(), ["pay > mail", "shop > psp"], "{late:?}");
        assert_eq!(map_of([&mut shard]), through_pay(), "{late:?}");
    }
}

#[test]
fn an_edge_that_skips_a_late_service_with_shared_ids_is_corrected() {
    for pause in [1, IDLE_SECONDS] {
        let mut shard = CountingShard::new();
        shard.apply(
            &[sent(1, 0, "shop", Internal), sent(2, 1, "shop", Client)],
            true,
        );
        shard.wait(pause);
        shard.apply(&[sent(3, 2, "mail", Server)], true);
        shard.wait(IDLE_SECONDS);
        shard.apply(
            &[sent(2, 1, "pay", Server), sent(3, 2, "pay", Client)],
            true,
        );
        shard.wait(IDLE_SECONDS);
        assert_eq!(calls_and_errors(&shard.sums().1), (2, 0));
        assert_eq!(map_of([&mut shard]), through_pay(), "{pause}");
    }
}

#[test]
fn a_call_fails_once_if_either_end_does_however_late_that_comes() {
    for seed in 0..300 {
        let mut state = seed;
        let mut random = |bound: u64| usize::try_from(splitmix::next(&mut state) % bound).unwrap();
        let (mut ends, mut failures) = (Vec::new(), 0);
        for id in [10, 20, 30, 40] {
            let mut pair = match random(3) {
                0 => [sent(id, 1, "shop", Client), sent(id + 1, id, "pay", Server)],
                1 => [sent(id, 1, "shop", Client), sent(id, 1, "pay", Server)],
                _ => [
                    sent(id, 1, "mail", Consumer),
                    sent(id + 1, id, "mail", Consumer),
                ],
            };
            // Only the inner consumer tells whether a message has failed.
            pair[0].is_error = pair[0].kind == Client && random(2) == 0;
            pair[1].is_error = random(2) == 0;
            failures += u64::from(pair[0].is_error || pair[1].is_error);
            ends.extend(pair);
        }
        ends.extend_from_within(random(8)..);
        for at in 1..ends.len() {
            ends.swap(at, random(at as u64 + 1));
        }
        let mut shard = CountingShard::new();
        shard.apply(&[sent(1, 0, "shop", Internal)], true);
        for record in ends.chunks(1 + random(4)) {
            shard.apply(record, true);
            shard.wait([1, IDLE_SECONDS, 600][random(3)]);
            match random(4) {
                0 => shard.flush(),
                1 => shard.shard.step(|state, _, _| state.settle_all()),
                _ => {}
            }
        }
        shard.wait(3_600);
        let edges = shard.sums().1;
        assert_eq!(
            calls_and_errors(&edges),
            (4, failures),
            "seed {seed}: {edges:?}"
        );
        assert_eq!(
            calls_and_errors(&map_of([&mut shard])),
            (4, failures),
            "seed {seed}"
        );
    }
}

#[test]
fn a_call_that_a_handover_divides_fails_once() {
    for case in 0..32 {
        let is = |bit: u8| case >> bit & 1 == 1;
        let (id, parent) = if is(0) { (2, 1) } else { (3, 2) };
        let mut ends = [sent(2, 1, "shop", Client), sent(id, parent, "pay", Server)];
        (ends[0].is_error, ends[1].is_error) = (is(1), is(2));
        ends.rotate_left(is(3).into());
        let mut edges = Sums::new();
        for is_former in [true, false] {
            let mut shard = CountingShard::new();
            shard.apply(&[sent(1, 0, "shop", Internal), ends[0].clone()], is_former);
            shard.wait(if is(4) { IDLE_SECONDS } else { 1 });
            shard.apply(&ends[1..], !is_former);
            shard.wait(3_600);
            for (name, sums) in shard.sums().1 {
                add(&mut edges, name, sums);
            }
        }
        assert_eq!(
            calls_and_errors(&edges),
            (1, u64::from(is(1) || is(2))),
            "{ends:?}"
        );
    }
}

#[test]
fn nested_spans_in_any_order_give_the_same_map() {
    for seed in 0..3_000 {
        let mut state = seed;
        let mut random = |bound: u64| usize::try_from(splitmix::next(&mut state) % bound).unwrap();
        let kind = [Client, Consumer][random(2)];
        let mut chain = Vec::from_iter(
            (2..)
                .take(2 + random(3))
                .map(|id| sent(id, id - 1, "shop", kind)),
        );
        if kind == Client && random(2) == 0 {
            let last = chain.last_mut().unwrap();
            *last = sent(last.id, last.parent, "pay", Server);
        }
        for at in 0..chain.len() {
            chain[at].is_error = random(3) == 0;
            chain.swap(at, random(at as u64 + 1));
        }
        let mut shard = CountingShard::new();
        shard.apply(&[sent(1, 0, "shop", Internal)], true);
        let pauses = Vec::from_iter(chain.iter().map(|_| [1, IDLE_SECONDS][random(2)]));
        for (span, pause) in chain.iter().zip(&pauses) {
            shard.apply(std::slice::from_ref(span), true);
            shard.wait(*pause);
        }
        shard.wait(3_600);
        assert_eq!(
            map_of([&mut shard]),
            naive(&chain).1,
            "seed {seed}: {chain:?} with pauses {pauses:?}"
        );
    }
}

#[test]
fn late_nested_spans_that_come_together_add_no_call() {
    let mut shard = CountingShard::new();
    shard.apply(
        &[Sent {
            attribute: Some(QUEUE),
            ..sent(1, 0, "mail", Consumer)
        }],
        true,
    );
    shard.wait(IDLE_SECONDS);
    shard.apply(
        &[sent(3, 2, "mail", Consumer), sent(2, 1, "mail", Consumer)],
        true,
    );
    shard.wait(IDLE_SECONDS);
    assert_eq!(shard.calls(), ["orders > mail: 1"]);
}

#[test]
fn primaries_that_take_turns_count_the_map_of_the_whole_trace() {
    for seed in 0..200 {
        let mut state = seed;
        let mut random = |bound: u64| usize::try_from(splitmix::next(&mut state) % bound).unwrap();
        let mut trace = generated(&mut random);
        trace.truncate(40);
        let (_, mut expected, mut requests) = naive(&trace);
        for halves in [
            [
                sent(102, 101, "web", Client),
                sent(102, 101, "cart", Server),
            ],
            [
                sent(103, 102, "cart", Client),
                sent(103, 102, "stock", Server),
            ],
        ] {
            let [client, server] = halves.map(|half| Sent {
                is_error: random(3) == 0,
                ..half
            });
            let sums = (
                1,
                (client.is_error || server.is_error).into(),
                server.id.into(),
            );
            add(
                &mut expected,
                format!("{} > {}", client.service, server.service),
                sums,
            );
            add(
                &mut requests,
                format!("{} 0", server.service),
                (1, server.is_error.into(), sums.2),
            );
            trace.extend([client, server]);
        }
        trace.extend_from_within(random(trace.len() as u64)..);
        for at in 1..trace.len() {
            trace.swap(at, random(at as u64 + 1));
        }
        let mut replicas = [CountingShard::new(), CountingShard::new()];
        for record in trace.chunks(1 + random(8)) {
            let (primary, pause) = (random(2), [1, 1, IDLE_SECONDS, 600][random(4)]);
            for (number, shard) in replicas.iter_mut().enumerate() {
                shard.apply(record, number == primary);
                shard.wait(pause);
                match random(5) {
                    0 => shard.flush(),
                    1 => shard.shard.step(|state, _, _| state.settle_all()),
                    _ => {}
                }
                shard.answer();
            }
        }
        replicas.iter_mut().for_each(|shard| shard.wait(3_600));
        assert_eq!(requests_of(&mut replicas), requests, "seed {seed}");
        assert_eq!(map_of(&mut replicas), expected, "seed {seed}");
    }
}

#[test]
fn a_parent_id_that_two_services_have_names_no_caller() {
    let mut spans = [
        sent(1, 0, "shop", Internal),
        Sent {
            name: 1,
            ..sent(1, 0, "proxy", Internal)
        },
        sent(2, 1, "pay", Server),
    ];
    for order in 0..12 {
        spans.swap(order % 2, 2);
        let mut shard = CountingShard::new();
        for span in spans.chunks(if order < 6 { 1 } else { 3 }) {
            shard.apply(span, true);
            shard.wait(600);
        }
        assert_eq!(
            map_of([&mut shard]),
            [("unknown > pay".into(), (1, 0, 2))].into(),
            "{order}"
        );
    }
}

/// The history of a forced settling leaves out the entry's own records.
#[test]
fn a_call_counts_once_if_a_resync_repeats_it_while_its_history_is_read() {
    let (mut shard, server) = (CountingShard::new(), [sent(3, 2, "pay", Server)]);
    shard.apply(&server, true);
    let state = &mut shard.shard.state;
    state.discard(Lsn(0), Lsn(0));
    let [request] = <[_; 1]>::try_from(state.take_reopened()).unwrap();

    shard.apply(&server, false);
    let callers = [sent(1, 0, "shop", Internal), sent(2, 1, "shop", Client)];
    shard.apply(&callers, true);
    let history = History::default();
    (shard.shard).step(|state, step, effects| state.resume(&request, history, step, effects));
    shard.wait(IDLE_SECONDS);

    let expected: Sums = [("shop > pay".into(), (1, 0, 3))].into();
    assert_eq!(map_of([&mut shard]), expected);
}
