//! Tests of calls whose spans come an `idle` apart, or to different primaries.

use super::*;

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
        assert!(!shard.is_miscounted, "{late:?}");
    }
}

#[test]
fn an_edge_that_skips_a_late_service_with_shared_ids_is_named() {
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
        assert!(shard.is_miscounted, "{pause}");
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
        assert!(!shard.is_miscounted, "seed {seed}");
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
fn nested_spans_in_any_order_count_rightly_or_say_that_they_do_not() {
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
        let (edges, expected) = (shard.sums().1, naive(&chain).1);
        assert!(
            shard.is_miscounted || calls_and_errors(&edges) == calls_and_errors(&expected),
            "seed {seed}: {edges:?} of {chain:?} with pauses {pauses:?}"
        );
    }
}

#[test]
fn late_nested_spans_that_come_together_add_no_call() {
    let mut shard = CountingShard::new();
    shard.apply(&[sent(1, 0, "mail", Consumer)], true);
    shard.wait(IDLE_SECONDS);
    shard.apply(
        &[sent(3, 2, "mail", Consumer), sent(2, 1, "mail", Consumer)],
        true,
    );
    shard.wait(IDLE_SECONDS);
    assert_eq!(shard.calls(), ["(unnamed) > mail: 1"]);
    assert!(!shard.is_miscounted);
}
