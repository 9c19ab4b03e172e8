//! Each test plants changes at the same time, and expects that none hides another.

use super::support::*;

#[test]
fn a_failure_hides_no_slower_root() {
    for one_in in [120, 20] {
        let answer = explained_with(3_000, None, |number, is_later| {
            let root = shop([call(1, prices(pick(is_later, 2_900, 2_000)))]);
            (root.failing(is_later && number % one_in == 0), 1.0)
        });
        check(&answer, &["prices slower", "web errors"]);
    }
}

#[test]
fn a_short_span_that_has_tripled_hides_no_longer_delay() {
    let answer = explained(|_, is_later| {
        shop([
            select(pick(is_later, 60, 20)),
            call(1, prices(pick(is_later, 2_900, 2_000))),
        ])
    });
    check(&answer, &["prices slower", "orders slower"]);
}

#[test]
fn a_slow_customer_and_a_rare_failure_stand_beside_other_causes() {
    for (select_ms, expected) in [
        (2_000, &["web errors", "prices slower c0"][..]),
        (2_900, &["orders slower", "web errors", "prices slower c0"]),
        (3_600, &["orders slower", "web errors", "prices slower c0"]),
    ] {
        let answer = explained_with(3_000, None, |number, is_later| {
            let customer = number % 8;
            let server = prices(pick(is_later && customer == 0, 80, 20 + 40 * customer));
            let root = shop([select(pick(is_later, select_ms, 2_000)), call(1, server)])
                .failing(is_later && number % 121 == 0);
            (root.tag("customer.id", format!("c{customer}")), 1.0)
        });
        check(&answer, expected);
    }
}

#[test]
fn a_customer_who_makes_a_root_slower_is_its_only_cause() {
    let answer = explained_with(400, None, |number, is_later| {
        let customer = number % 4;
        let server = prices(pick(is_later && customer == 0, 520, 200));
        (
            shop([call(1, server)]).tag("customer.id", format!("c{customer}")),
            1.0,
        )
    });
    check(&answer, &["prices slower c0"]);
}

#[test]
fn a_failure_hides_no_calls_that_run_in_turn_now() {
    let answer = explained_with(400, None, |number, is_later| {
        let first = select(500).with(|it| it.after_ms = pick(is_later, None, Some(0)));
        let root = shop([first, call(1, prices(600))]);
        (root.failing(is_later && number % 10 == 0), 1.0)
    });
    check(&answer, &["orders slower", "web errors"]);
}

#[test]
fn a_few_timeouts_are_not_blamed_on_the_span_that_waits() {
    let answer = explained_with(3_000, None, |number, is_later| {
        let lost = call(30_000, prices(30)).with(|it| it.below.clear());
        let quote = pick(
            is_later && number % 20 == 0 && number < 2_400,
            lost.failing(true),
            call(1, prices(30)),
        );
        (shop([quote]), 1.0)
    });
    check(&answer, &["prices silent"]);
}
