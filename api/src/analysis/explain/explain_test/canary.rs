//! A new version on a few processes is judged by its own spans, against spans of its own kind.

use super::support::*;
use crate::dto::Explanation;

/// Explains 400 calls of `prices` in each period. The version is 2 where `is_new` says so in the later one.
fn released(is_new: fn(u64) -> bool, server: impl Fn(u64, bool) -> Work) -> Explanation {
    explained_with(400, None, |number, later| {
        let is_new = later && is_new(number);
        let server = server(number, is_new).on("service.version", pick(is_new, "2", "1"));
        (shop([call(1, server)]), 1.0)
    })
}

fn summaries(answer: &Explanation) -> Vec<&str> {
    Vec::from_iter(answer.causes.iter().map(|one| &*one.summary))
}

#[test]
fn a_small_canary_is_judged_by_its_own_spans() {
    let canary = |ms, fails: bool| {
        released(
            |number| number % 20 == 0,
            |number, is_new| {
                prices(pick(is_new, ms, 12)).failing(is_new && fails && number % 40 != 0)
            },
        )
    };
    check(&canary(12, false), &[]);
    check(&canary(36, false), &["prices slower 2"]);
    check(&canary(12, true), &["prices errors 2"]);
}

#[test]
fn a_harmless_release_in_a_slow_region_is_no_cause() {
    let server = |number: u64, _| {
        let is_far = number.is_multiple_of(10);
        prices(pick(is_far, 120, 12)).on("cloud.region", pick(is_far, "far", "near"))
    };
    check(&released(|number| number % 20 == 0, server), &[]);
    check(&released(|number| number % 10 == 0, server), &[]);
    let has_spread = |number| number % 10 == 0 || number % 50 == 1;
    check(&released(has_spread, server), &[]);
}

#[test]
fn a_harmless_release_for_a_slow_customer_is_no_cause() {
    let server = |number: u64, _| {
        let is_large = number.is_multiple_of(10);
        prices(pick(is_large, 120, 12)).tag("customer.id", pick(is_large, "acme", "other"))
    };
    check(&released(|number| number % 10 == 0, server), &[]);
}

#[test]
fn a_canary_is_compared_with_its_own_region() {
    for (own, other) in [(120, 12), (20, 120)] {
        let server = |number: u64, is_new| {
            let is_first = number.is_multiple_of(10);
            prices(pick(is_new, 3 * own, pick(is_first, own, other))).on("cloud.region", is_first)
        };
        let answer = released(|number| number % 20 == 0, server);
        check(&answer, &["prices slower 2"]);
        let cause = &answer.causes[0];
        for (found, sent) in [(cause.before, own), (cause.after, 3 * own)] {
            assert!(
                (found / sent as f64 - 1.0).abs() < 0.1,
                "{:?}",
                summaries(&answer)
            );
        }
    }
}

#[test]
fn of_two_new_versions_only_the_slow_one_is_named() {
    let answer = explained_with(400, None, |number, later| {
        let (version, ms) = match number % 20 {
            0 if later => ("3", 40),
            1..8 if later => ("2", 12),
            _ => ("1", 12),
        };
        (
            shop([call(1, prices(ms).on("service.version", version))]),
            1.0,
        )
    });
    check(&answer, &["prices slower 3"]);
}

#[test]
fn a_canary_is_new_although_the_baseline_has_its_beginning() {
    let answer = explained_with(400, None, |number, later| {
        let is_new = number % 20 == 0 && (later || number > 330);
        let server = prices(pick(is_new, 36, 12)).on("service.version", pick(is_new, "2", "1"));
        (shop([call(1, server)]), 1.0)
    });
    check(&answer, &["prices slower 2"]);
}

#[test]
fn a_few_failures_of_a_canary_are_certain() {
    let server = |number: u64, is_new| prices(12).failing(is_new && number.is_multiple_of(60));
    check(
        &released(|number| number % 10 == 0, server),
        &["prices errors 2"],
    );
}

#[test]
fn a_canary_that_is_rare_or_refuses_requests_is_no_good_news() {
    let rare = |ms| {
        released(
            |number| number % 70 == 0,
            move |_, is_new| prices(pick(is_new, ms, 12)),
        )
    };
    assert_eq!(
        (&*rare(12).verdict, &*rare(40).verdict),
        ("unchanged", "too_few_traces")
    );
    assert!(rare(12).hints[0].starts_with("version 2 of prices is in only 6 of the traces"));
    let refusing = explained_with(400, None, |number, later| {
        let is_new = later && number % 20 == 0;
        let server = prices(12).tag("http.response.status_code", pick(is_new, 404, 200));
        (server.on("service.version", pick(is_new, "2", "1")), 1.0)
    });
    assert_eq!(refusing.verdict, "too_few_traces");
    assert!(refusing.hints[0].starts_with("100 % of the requests that reach version 2 of prices"));
}

#[test]
fn one_pod_of_many_is_compared_with_its_own_past() {
    let pods = |was, now| {
        explained_with(400, None, move |number, later| {
            let ms = pick(number % 10 == 3, pick(later, now, was), 15);
            let server = prices(ms).on("k8s.pod.name", number % 10);
            (shop([select(80), call(1, server)]), 1.0)
        })
    };
    check(&pods(160, 160), &[]);
    let answer = pods(15, 160);
    check(&answer, &["prices slower 3"]);
    let cause = &answer.causes[0];
    assert!((150.0..170.0).contains(&cause.after), "{cause:?}");
}

/// Only the worst of several faulty pods was named, or none.
#[test]
fn several_pods_carry_a_change_together() {
    for slow_ms in [[500, 400, 300], [3_000, 200, 100]] {
        let answer = explained(|number, is_later| {
            let pod = usize::try_from(number % 10).unwrap();
            let ms = slow_ms.get(pod).filter(|_| is_later).unwrap_or(&30);
            shop([call(1, prices(*ms).on("k8s.pod.name", format!("p{pod}")))])
        });
        let summary = &answer.causes[0].summary;
        assert!(summary.contains(", on pod p0 or p1 or p2 ("), "{summary}");
    }
}

/// A fast operation that became eight times as slow was lost among the slower ones.
#[test]
fn one_kind_of_request_is_compared_with_its_own_past() {
    for key in ["graphql.operation.name", "customer.id"] {
        for (ms, expected) in [(160, &["web slower k0"][..]), (20, &[])] {
            let answer = explained(|number, is_later| {
                let kind = number % 8;
                let query = inner("query", pick(is_later && kind == 0, ms, 20 + 40 * kind), []);
                serve(
                    "web",
                    "POST /graphql",
                    2,
                    [query.tag(key, format!("k{kind}"))],
                )
            });
            check(&answer, expected);
        }
    }
}

#[test]
fn a_late_delay_is_blamed_on_a_customer_only_if_the_others_lack_it() {
    for (delayed, expected) in [(0..1, "web slower c0"), (0..5, "web slower")] {
        let answer = explained_with(300, None, |number, is_later| {
            let customer = number % 5;
            let delay = pick(
                is_later && number >= 220 && delayed.contains(&customer),
                300,
                0,
            );
            let root = serve("web", "GET /", 20 + 150 * customer + delay, []);
            (root.tag("customer.id", format!("c{customer}")), 1.0)
        });
        check(&answer, &[expected]);
    }
}

/// A customer whose delay was nearly certain went unmentioned.
#[test]
fn a_growing_delay_of_a_customer_is_a_doubt_before_it_is_a_cause() {
    let mut stages = Vec::from_iter((0..=10).map(|delayed| {
        let answer = explained_with(300, None, |number, is_later| {
            let (customer, turn) = (number % 10, number / 10);
            let delay = pick(is_later && customer == 0 && turn * 3 % 10 < delayed, 200, 0);
            let root = serve("web", "GET /", 20 + 150 * customer + delay, []);
            (root.tag("customer.id", format!("c{customer}")), 1.0)
        });
        (
            answer.causes.len(),
            answer.hints.concat().contains("customer.id=c0"),
        )
    }));
    stages.dedup();
    assert_eq!(stages, [(0, false), (0, true), (1, false)]);
}

/// Few of these traces were read, and their share was too small for a cause.
#[test]
fn a_rare_customer_whose_requests_begin_to_fail_is_named() {
    for (has_failed_before, expected) in [(false, &["web errors c0"][..]), (true, &[])] {
        let answer = explained_with(3_000, None, |number, is_later| {
            let customer = number % 120;
            let root = serve("web", "GET /", 20, [])
                .failing(customer == 0 && (is_later || has_failed_before));
            (root.tag("customer.id", format!("c{customer}")), 1.0)
        });
        check(&answer, expected);
    }
}

/// The noise of the slowest customer hid its delay, so all others were blamed.
#[test]
fn the_fast_customers_are_not_blamed_for_a_delay_of_all() {
    let answer = explained_with(400, None, |number, is_later| {
        let customer = number % 8;
        let noise = pick(!is_later && number % 80 == 0, 3_000, 0);
        let ms = pick(customer == 0, 1_000, 20) + noise + pick(is_later, 300, 0);
        (
            serve("web", "GET /", ms, []).tag("customer.id", format!("c{customer}")),
            1.0,
        )
    });
    check(&answer, &["web slower"]);
}

/// The versions of the faulty pods were blamed, and one slow request made the summary claim a slowdown.
#[test]
fn failing_pods_are_named_and_nothing_else() {
    let answer = explained_with(400, None, |number, is_later| {
        let pod = number % 20;
        let server = prices(pick(is_later && number == 7, 5_000, 30)).failing(is_later && pod < 2);
        (
            shop([call(
                1,
                server
                    .on("k8s.pod.name", pod)
                    .on("service.version", pod % 4),
            )]),
            1.0,
        )
    });
    assert_eq!(
        answer.summary,
        "POST /checkout fails in 10 % of the requests, was 0 %."
    );
    let carrier = &answer.causes[0].attributes[0];
    assert_eq!(
        (&*carrier.key, carrier.other_values.len()),
        ("k8s.pod.name", 1)
    );
}

#[test]
fn a_release_is_named_beside_the_pods_on_which_it_fails() {
    let answer = explained(|number, is_later| {
        let pod = number % 6;
        let server = prices(30)
            .failing(is_later && pod < 2)
            .on("k8s.pod.name", pod);
        shop([call(
            1,
            server.on("service.version", pick(is_later, "v2", "v1")),
        )])
    });
    let named = answer.causes[0].attributes.iter();
    assert_eq!(
        Vec::from_iter(named.map(|it| (&*it.key, it.other_values.len()))),
        [("k8s.pod.name", 1), ("service.version", 0)]
    );
}

#[test]
fn a_customer_with_few_requests_must_be_worse_than_the_others_too() {
    for (others_ms, expected) in [(30, &["web slower c0"][..]), (100, &[])] {
        let answer = explained_with(400, None, |number, is_later| {
            let is_own = number % pick(is_later, 50, 60) == 0;
            let ms = pick(is_own, pick(is_later, 100, 30), others_ms);
            let root = serve("web", "GET /", ms, []);
            (root.tag("customer.id", pick(is_own, "c0", "c1")), 1.0)
        });
        check(&answer, expected);
    }
}

#[test]
fn a_slight_drift_of_the_others_hides_no_slow_customer() {
    let answer = explained_with(400, None, |number, is_later| {
        let customer = number % 30;
        let ms = pick(is_later, pick(customer == 0, 150, 34), 30);
        let root = serve("web", "GET /", ms, []);
        (root.tag("customer.id", format!("c{customer}")), 1.0)
    });
    check(&answer, &["web slower c0"]);
}

#[test]
fn a_slow_customer_is_named_in_place_of_its_few_users() {
    let answer = explained_with(400, None, |number, is_later| {
        let (customer, user) = (number % 20, number % 60);
        let root = serve("web", "GET /", pick(is_later && customer == 0, 100, 30), []);
        (
            root.tag("customer.id", format!("c{customer}"))
                .tag("user.id", user),
            1.0,
        )
    });
    assert_eq!(answer.causes.len(), 1, "{:#?}", answer.causes);
    assert!(answer.causes[0].summary.contains("customer.id=c0"));
}
