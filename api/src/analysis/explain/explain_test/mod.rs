//! Each test plants a change, and expects its origin and nothing else.

mod calls;
mod canary;
mod mix;
mod onset;
mod queues;
mod support;
mod together;

use self::support::*;
use crate::limits::{MAX_CALL_ROWS, MAX_CAUSES};

#[test]
fn a_slower_version_is_named_with_its_figures() {
    let request = |number: u64, later| {
        let is_new = later && number.is_multiple_of(2);
        shop([call(
            1,
            prices(pick(is_new, 92, 12)).on("service.version", pick(is_new, "2.4", "2.3")),
        )])
    };
    let answer = explained(request);
    check(&answer, &["prices slower 2.4"]);
    let cause = &answer.causes[0];
    let (_, there) = cause
        .summary
        .split_once("was 12 ms, in version 2.4 (")
        .unwrap();
    for (found, sent) in [
        (there.trim_end_matches(" ms there)").parse().unwrap(), 92.0),
        (cause.before, 12.0),
        (cause.after, 52.0),
        (cause.added_ms, 40.0),
        (cause.request_share, 1.0),
    ] {
        assert!((found / sent - 1.0).abs() < 0.04, "{cause:?}");
    }
    let rows = answer
        .tree
        .iter()
        .map(|row| (row.depth, row.is_gap, row.is_cause));
    assert_eq!(
        Vec::from_iter(rows.skip(4)),
        [(3, false, false), (4, true, false), (4, false, true)]
    );
    assert_eq!(answer, explained(request));
    let below = explained_with(60, Some("POST /orders"), |number, later| {
        (request(number, later), 1.0)
    });
    assert_eq!((&*below.tree[0].service, below.tree.len()), ("orders", 4));
}

#[test]
fn a_pod_is_found_although_each_trace_meets_all_pods() {
    let answer = explained(|_, later| {
        shop(["a", "b", "c", "d"].map(|pod| {
            call(
                1,
                prices(pick(later && pod == "c", 200, 8))
                    .on("k8s.pod.name", pod)
                    .on("container.id", pod.repeat(9)),
            )
        }))
    });
    check(&answer, &["prices slower c"]);
}

#[test]
fn a_customer_on_the_root_carries_a_slow_query() {
    let answer = explained(|number, later| {
        shop([select(pick(later && number % 4 == 1, 300, 5))]).tag("customer", number % 4)
    });
    check(&answer, &["orders slower 1"]);
    assert_eq!(answer.causes[0].peer.as_deref(), Some("postgresql"));
}

#[test]
fn a_release_is_named_if_the_baseline_has_its_beginning() {
    let answer = explained(|number, later| {
        let is_new = later || number > 105;
        shop([call(
            1,
            prices(pick(is_new, 90, 12)).on("service.version", pick(is_new, "2", "1")),
        )])
    });
    check(&answer, &["prices slower 2"]);
}

#[test]
fn gaps_go_to_the_end_whose_edges_have_changed() {
    let request = |[first, second]: [u64; 2]| {
        shop([
            call(first, prices(12)),
            call(second, serve("stock", "GET /", 8, [])),
        ])
    };
    check(
        &explained(|_, later| request([pick(later, 60, 1), 1])),
        &["prices gap"],
    );
    let both = explained(|_, later| request(pick(later, [90, 60], [1, 1])));
    check(&both, &["orders gap", "orders gap"]);
    assert_eq!(both.causes[0].peer.as_deref(), Some("prices"));
}

#[test]
fn loops_and_vanished_calls_are_causes() {
    let answer = explained(|_, later| shop(vec![select(3); pick(later, 15, 1)]));
    check(&answer, &["orders more_calls"]);
    assert_eq!(
        answer.causes[0].summary,
        "orders: POST /orders calls SELECT (postgresql) 15 times, was 1"
    );
    check(
        &explained(|_, later| shop(vec![select(3); pick(later, 0, 1)])),
        &["orders fewer_calls"],
    );
}

#[test]
fn errors_are_blamed_where_they_begin() {
    let failed = || {
        call(
            1,
            prices(12)
                .failing(true)
                .tag("http.response.status_code", 500),
        )
    };
    let (good, is_hit) = (
        || call(1, prices(12)),
        |number: u64, later| later && number.is_multiple_of(2),
    );
    // The span around the calls has no status, and leaves out the query after a failure.
    let broken = explained(|number, later| {
        shop([inner(
            "steps",
            1,
            pick(
                is_hit(number, later),
                vec![failed()],
                vec![good(), select(3)],
            ),
        )])
    });
    check(&broken, &["prices errors"]);
    let retried =
        explained(|_, later| shop(pick(later, vec![failed(), failed(), good()], vec![good()])));
    check(&retried, &["prices errors", "orders more_calls"]);
    check(
        &explained(|number, later| shop([good().failing(is_hit(number, later))])),
        &["prices errors"],
    );
}

#[test]
fn silence_goes_to_the_service_that_used_to_answer() {
    let unanswered = || {
        call(500, prices(12))
            .with(|it| it.below.clear())
            .failing(true)
    };
    let answer = explained(|number, later| {
        shop([pick(later || number < 5, unanswered(), call(1, prices(12)))])
    });
    check(&answer, &["prices silent"]);
    let request = |is_job| pick(is_job, serve("cron", "tick", 5, []), shop([]));
    check(
        &explained(|number, later| request(!later && number % 3 == 0)),
        &["cron silent"],
    );
    check(
        &explained(|number, later| request(!later && number < 40)),
        &[],
    );
}

#[test]
fn only_the_span_that_was_waited_for_is_blamed() {
    let hidden = |later| select(pick(later, 60, 10)).with(|it| it.after_ms = Some(0));
    check(
        &explained(|_, later| shop([hidden(later), call(1, prices(100))])),
        &[],
    );
    let middleware = |later| {
        inner("auth", 1, [call(1, prices(pick(later, 90, 12)))]).with(|it| it.is_middleware = true)
    };
    check(
        &explained(|_, later| shop([middleware(later)])),
        &["prices slower"],
    );
    let background = || inner("upload", 900, []).with(|it| it.after_ms = Some(0));
    check(
        &explained(|_, later| shop([background(), call(1, prices(pick(later, 90, 12)))])),
        &["prices slower"],
    );
}

#[test]
fn many_small_delays_of_one_service_count_together() {
    let steps =
        |later| ('a'..='z').map(move |name| inner(&name.to_string(), pick(later, 9, 3), []));
    let answer = explained(|_, later| {
        shop(Vec::from_iter(
            steps(later).chain([call(1, prices(pick(later, 60, 12)))]),
        ))
    });
    let mut expected = vec!["orders slower"; MAX_CAUSES - 1];
    expected.push("prices slower");
    check(&answer, &expected);
    assert!(answer.is_cut);
}

#[test]
fn a_mix_a_clock_and_a_harmless_release_are_no_causes() {
    let is_heavy = |number: u64, later| number % 10 < pick(later, 8, 2);
    let route = |is_heavy| {
        serve(
            "web",
            pick(is_heavy, "GET /report", "GET /"),
            2,
            [select(pick(is_heavy, 900, 5))],
        )
    };
    check(
        &explained(|number, later| route(is_heavy(number, later))),
        &[],
    );
    let stage = |is_heavy| {
        shop([select(pick(is_heavy, 900, 5))]).on("deployment.environment.name", is_heavy)
    };
    check(
        &explained(|number, later| stage(is_heavy(number, later))),
        &[],
    );
    for ahead in [3, 40, 5_000] {
        let skewed = |later| prices(30).with(|it| it.ahead_ms = pick(later, ahead, 0));
        check(
            &explained(|_, later| shop([call(1, skewed(later)), skewed(later), skewed(later)])),
            &[],
        );
    }
    let wrapped = |ms| {
        explained(move |_, later| {
            shop([pick(later, inner("load", ms, [select(9)]), select(9))])
                .on("service.version", later)
        })
    };
    check(&wrapped(0), &[]);
    assert!(
        wrapped(80)
            .causes
            .iter()
            .any(|one| one.kind == "more_calls" && one.call.as_deref() == Some("load"))
    );
    check(
        &explained(|number, _| serve("web", &format!("GET /items/{number}"), 5, [])),
        &[],
    );
}

#[test]
fn weights_undo_tail_sampling() {
    // One request in twenty is slow and fails in both periods. Later, only one of 19 healthy ones is kept.
    let answer = explained_with(200, None, |number, later| {
        let is_bad = number % pick(later, 2, 20) == 0;
        (
            shop([select(pick(is_bad, 900, 5)).failing(is_bad)]),
            pick(later && !is_bad, 19.0, 1.0),
        )
    });
    check(&answer, &[]);
    assert_eq!(
        (answer.period.traces, answer.period.read, answer.is_estimate),
        (2_000, 200, true)
    );
    assert_eq!(answer.operations[0].after.unwrap().error_share, 0.05);
}

#[test]
fn three_percent_of_failures_are_found_among_many_traces() {
    let answer = explained_with(2_000, None, |number, later| {
        (prices(5).failing(later && number % 33 == 0), 1.0)
    });
    check(&answer, &["prices errors"]);
    assert_eq!(
        (answer.period.read, answer.causes[0].after),
        (500, 61.0 / 2_000.0)
    );
}

#[test]
fn little_to_compare_is_no_good_news() {
    let few = explained_with(10, None, |_, _| (shop([]), 1.0));
    let renamed = explained(|_, later| serve("web", pick(later, "new", "old"), 5, []));
    let failing = explained(|number, later| {
        pick(
            later && number < 12,
            serve("web", "GET", 1, []).failing(true),
            shop([]),
        )
    });
    for (answer, hint) in [
        (few, "count as 10"),
        (renamed, "only 0 %"),
        (failing, "10 % of the period's traces have failed"),
    ] {
        assert_eq!(answer.verdict, "too_few_traces");
        assert!(answer.hints.concat().contains(hint), "{:?}", answer.hints);
    }
}

#[test]
fn a_large_tree_keeps_its_cause_and_its_sum() {
    let level = |below: Vec<Work>| {
        Vec::from_iter(('a'..='z').map(|name| inner(&name.to_string(), 2, below.clone())))
    };
    let answer = explained_with(5, None, |_, later| {
        (
            shop([level(level(Vec::new())), vec![select(0).failing(later)]].concat()),
            1.0,
        )
    });
    assert_eq!((answer.tree.len(), answer.is_cut), (MAX_CALL_ROWS, true));
    assert!(
        answer
            .tree
            .iter()
            .any(|row| row.is_cause && row.operation == "SELECT")
    );
}

#[test]
fn a_change_that_may_be_chance_is_not_ruled_out() {
    let answer = explained(|number, later| prices(5).failing(later && number % 10 == 0));
    assert!(
        answer.verdict == "too_few_traces"
            && answer.hints[0].ends_with("fails in 10 % of the calls, was 0 %"),
        "{answer:?}"
    );
}

#[test]
fn a_renamed_operation_is_compared_with_the_one_that_has_vanished() {
    let pay = |name: &str, ms| serve("pay", name, ms, []);
    check(
        &explained(|_, later| shop([call(1, pay(pick(later, "new", "old"), 20))])),
        &[],
    );
    check(
        &explained(|number, later| {
            shop([call(
                1,
                pay(pick(later, "new", "old"), 20).failing(later && number % 3 == 0),
            )])
        }),
        &["pay errors"],
    );
    let slug = |number: u64| format!("{number:b}").replace('0', "x").replace('1', "y");
    check(
        &explained(|number, later| shop([call(1, pay(&slug(number), pick(later, 90, 20)))])),
        &["pay slower"],
    );
    let root = explained(|number, later| {
        pick(
            number % 3 == 0,
            pick(later, pay("new", 900), pay("old", 20)),
            shop([]),
        )
    });
    assert_eq!(root.verdict, "too_few_traces");
}

#[test]
fn a_service_that_stops_tolerating_errors_is_named() {
    let answer = explained(|number, later| {
        let orders = serve(
            "orders",
            "POST /orders",
            10,
            [call(1, prices(12).failing(number % 3 == 0))],
        );
        serve(
            "web",
            "GET /",
            5,
            [call(1, orders.with(|it| it.is_error &= later))],
        )
    });
    check(&answer, &["orders errors"]);
}

/// Its cached pages made the caller the faster one on average, so it passed for the innermost.
#[test]
fn a_caller_with_fast_requests_is_not_blamed_for_passing_errors_on() {
    let answer = explained_with(400, None, |number, later| {
        let quote = call(1, prices(90).failing(number % 3 == 0));
        let orders = serve("orders", "POST /orders", 10, [quote]).with(|it| it.is_error &= later);
        let calls = Vec::from_iter((number % 2 == 0).then(|| call(1, orders)));
        (serve("web", "GET /", 5, calls), 1.0)
    });
    check(&answer, &["orders errors"]);
}

/// Each origin was too small for a cause, so the caller was blamed for passing their failures on.
#[test]
fn failures_that_add_up_are_blamed_where_they_begin() {
    let answer = explained_with(2_000, None, |number, later| {
        let [first, second] =
            [0, 1].map(|turn| number % pick(later, 60 + 20 * turn, 2_000) == turn);
        let stock = serve("stock", "GET /", 8, []).failing(second);
        let mut steps = vec![call(1, prices(12).failing(first))];
        steps.extend((!first).then(|| call(1, stock)));
        (shop(steps), 1.0)
    });
    check(&answer, &["prices errors", "stock errors"]);
}

#[test]
fn calls_that_are_given_up_or_cancelled_blame_no_server() {
    let given_up =
        |ms, server: Work| call(ms, server.with(|it| it.after_ms = Some(0))).failing(true);
    let stock = |ms| serve("stock", "GET /", 2, [call(1, prices(ms))]);
    check(
        &explained(|_, later| shop([pick(later, given_up(600, stock(2_000)), call(1, stock(12)))])),
        &["prices slower"],
    );
    let beside = |later| {
        call(1, serve("stock", "GET /", 22, []).failing(later)).with(|it| it.after_ms = Some(0))
    };
    check(
        &explained(|_, later| shop([beside(later), call(1, prices(12).failing(later))])),
        &["prices errors"],
    );
}

#[test]
fn a_small_customer_and_one_of_many_parallel_shards_are_found() {
    let request = |number, later| {
        shop([select(pick(later && number % 20 == 7, 800, 20))]).tag("customer", number % 20)
    };
    check(
        &explained_with(300, None, |number, later| (request(number, later), 1.0)),
        &["orders slower 7"],
    );
    let shard = |pod, later| {
        let server = prices(pick(pod == 15, pick(later, 200, 30), 20)).on("k8s.pod.name", pod);
        call(1, server).with(|it| it.after_ms = (pod < 15).then_some(0))
    };
    check(
        &explained(|_, later| shop(Vec::from_iter((0..16).map(|pod| shard(pod, later))))),
        &["prices slower 15"],
    );
}

#[test]
fn calls_that_no_longer_run_in_parallel_are_a_change() {
    let answer = explained(|_, later| {
        shop([
            select(50).with(|it| it.after_ms = pick(later, None, Some(0))),
            call(1, prices(60)),
        ])
    });
    check(&answer, &["orders slower"]);
    assert!(answer.causes[0].summary.contains("may run in turn now"));
}

#[test]
fn a_new_call_that_fails_is_named() {
    let answer = explained(|_, later| {
        let refused = call(1, serve("stokc", "GET /", 1, [])).with(|it| it.below.clear());
        let steps = [
            inner("render", pick(later, 30, 5), []),
            pick(later, refused.failing(true), call(1, prices(12))),
        ];
        shop(steps).with(|it| {
            it.below[0].below[0] = it.below[0].below[0].clone().on("service.version", later)
        })
    });
    check(&answer, &["orders errors true", "orders slower true"]);
    assert_eq!(
        answer.causes[0].summary,
        "orders: GET (stokc) fails in 100 % of the calls, was 0 %, in version true"
    );
}

#[test]
fn smaller_changes_count_if_a_request_is_much_slower() {
    let slower = |ms| explained(move |_, later| shop([call(1, prices(pick(later, ms, 2_000)))]));
    check(&slower(2_900), &["prices slower"]);
    let slight = slower(2_400);
    check(&slight, &[]);
    assert!(slight.summary.ends_with("takes 2.4 s, was 2 s."));
    assert!(
        slight.hints[0].starts_with("the operation POST /checkout of web takes 2.4 s, was 2 s")
    );
    let shared = explained(|_, later| {
        let services = ["a", "b", "c", "d", "e", "f", "g", "h"];
        shop(services.map(|name| call(1, serve(name, "GET /", 8, [select(pick(later, 12, 4))]))))
    });
    assert_eq!(shared.causes.len(), 8);
    assert!(
        shared
            .summary
            .ends_with("The calls of 8 services to postgresql have changed, so look there first."),
        "{shared:?}"
    );
}

#[test]
fn lost_and_refused_requests_are_no_good_news() {
    let home = || serve("web", "GET /", 5, []);
    let lost = explained(|number, later| pick(number % 2 == 0 && !later, shop([]), home()));
    let refused = explained(|number, later| {
        home().tag(
            "http.response.status_code",
            pick(later && number % 2 == 0, 401, 200),
        )
    });
    for (answer, hint) in [
        (
            lost,
            "the operation POST /checkout of web gets 0 requests a minute, was 12",
        ),
        (
            refused,
            "the operation GET / of web refuses 50 % of the requests",
        ),
    ] {
        assert_eq!(answer.verdict, "too_few_traces");
        assert!(answer.hints[0].starts_with(hint), "{:?}", answer.hints);
    }
}

#[test]
fn a_new_service_that_fails_is_named() {
    let answer = explained(|number, later| {
        let new = call(1, prices(2).failing(number % 3 == 0));
        shop(pick(later, vec![select(9), new], vec![select(9)]))
    });
    let first = &answer.causes[0];
    assert_eq!(
        first.summary,
        "prices: GET /quote fails in 33 % of the calls, was 0 %"
    );
}

#[test]
fn a_server_whose_good_answer_came_too_late_has_not_failed() {
    let answer = explained(|number, later| {
        let server = prices(12).tag("http.response.status_code", 200);
        shop([call(1, server).failing(later && number % 2 == 0)])
    });
    check(&answer, &["orders errors"]);
}

#[test]
fn a_long_pause_of_all_traffic_is_no_good_news() {
    let answer = explained(|number, later| {
        let is_lost = later && (20..100).contains(&number);
        pick(is_lost, Work::default(), prices(5))
    });
    assert_eq!(answer.verdict, "too_few_traces");
    assert!(answer.hints[0].starts_with("there are no traces from about"));
}
