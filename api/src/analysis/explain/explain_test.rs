//! Each test plants a change, and expects its origin and nothing else.

use super::test_support::*;
use crate::dto::Explanation;
use crate::limits::{MAX_CALL_ROWS, MAX_CAUSES};

/// Two services that only wait for these steps.
fn shop(steps: impl Into<Vec<Work>>) -> Work {
    serve(
        "web",
        "POST /checkout",
        5,
        [call(1, serve("orders", "POST /orders", 10, steps))],
    )
}

fn prices(ms: u64) -> Work {
    serve("prices", "GET /quote", ms, [])
}

fn pick<T>(is_changed: bool, changed: T, usual: T) -> T {
    if is_changed { changed } else { usual }
}

/// Each cause is its service, its kind and the values of its carriers.
#[track_caller]
fn check(answer: &Explanation, expected: &[&str]) {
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
    for (found, sent) in [
        (cause.before, 12.0),
        (cause.after, 52.0),
        (cause.added_ms, 40.0),
        (cause.request_share, 1.0),
    ] {
        assert!((found / sent - 1.0).abs() < 0.04, "{cause:?}");
    }
    assert!(
        cause.summary.ends_with("was 12 ms, in version 2.4"),
        "{cause:?}"
    );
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
fn consumers_are_requests_of_their_own() {
    let queued =
        |before: &[_], after: &[_]| explained(|_, later| shop([send(pick(later, after, before))]));
    let [mail, audit] = [("mail", 90_000, 10), ("audit", 5, 10)];
    // The messages of the last 90 s are still waiting.
    check(&queued(&[mail], &[mail]), &[]);
    check(&queued(&[mail, audit], &[mail, audit]), &[]);
    check(&queued(&[mail], &[("mail", 90_000, 80)]), &["mail slower"]);
    check(&queued(&[mail], &[]), &["mail silent"]);
    check(&queued(&[mail, audit], &[audit]), &["mail silent"]);
    let late = queued(&[audit], &[("audit", 3_000, 10)]);
    assert!(
        late.causes.is_empty()
            && late.hints[0].starts_with("messages wait 3 s for process of audit"),
        "{late:?}"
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
fn another_mix_behind_a_gateway_is_no_cause() {
    let request = |number: u64, later| {
        let (name, ms) = pick(
            number % 10 < pick(later, 7, 1),
            ("GET /report", 300),
            ("GET /", 5),
        );
        serve(
            "gateway",
            "ingress",
            1,
            [call(1, serve("web", name, 2, [select(ms)]))],
        )
    };
    check(
        &explained_with(300, None, |number, later| (request(number, later), 1.0)),
        &[],
    );
}

/// One request in ten is heavy in the baseline, and seven in ten later.
fn mixed(request: impl Fn(bool, bool) -> Work) -> Explanation {
    explained_with(300, None, |number, later| {
        (request(number % 10 < pick(later, 7, 1), later), 1.0)
    })
}

#[test]
fn more_requests_of_a_customer_who_was_always_slow_are_no_cause() {
    for key in [
        "customer",
        "app.org",
        "tenant_id",
        "enduser.id",
        "accountId",
    ] {
        let answer = mixed(|is_heavy, _| {
            shop([select(pick(is_heavy, 900, 5))]).tag(key, pick(is_heavy, "acme", "other"))
        });
        check(&answer, &[]);
        let hint = format!("of the requests to POST /checkout of web have {key}=acme, was 10 %");
        assert!(answer.hints[0].contains(&hint), "{:?}", answer.hints);
    }
    let crowded = mixed(|is_heavy, later| {
        shop([
            select(pick(is_heavy, 900, 5)),
            call(1, prices(pick(later, 90, 12))),
        ])
        .tag("customer", is_heavy)
    });
    check(&crowded, &["prices slower"]);
    let missed = mixed(|is_heavy, _| {
        shop([select(pick(is_heavy, 900, 5))]).tag("user.cache_hit", !is_heavy)
    });
    check(&missed, &["orders slower false"]);
}

#[test]
fn another_mix_behind_one_endpoint_is_no_cause() {
    let graphql = |is_heavy| {
        let (name, ms) = pick(is_heavy, ("Report", 300), ("Inbox", 5));
        let query = inner(&format!("query {name}"), 1, [select(ms)]);
        serve(
            "api",
            "POST /graphql",
            2,
            [query.tag("graphql.operation.name", name)],
        )
    };
    check(&mixed(|is_heavy, _| graphql(is_heavy)), &[]);
    check(&mixed(|is_heavy, later| graphql(!is_heavy && !later)), &[]);
    let by_path = explained_with(300, None, |number, later| {
        let is_heavy = number % 10 < pick(later, 7, 1);
        let (path, ms) = pick(is_heavy, ("reports", 300), ("items", 5));
        let server = serve("web", "GET", 2, [select(ms)]);
        (server.tag("url.path", format!("/{path}/{number}")), 1.0)
    });
    check(&by_path, &[]);
}

#[test]
fn users_who_come_and_go_hide_no_change() {
    let answer = explained_with(300, None, |number, later| {
        let user = number / 15 + pick(later, 19, 0);
        (
            shop([select(pick(later, 40, 20))]).tag("user.id", user),
            1.0,
        )
    });
    assert_eq!(
        Vec::from_iter(answer.causes.iter().map(|one| &*one.summary)),
        ["orders: SELECT (postgresql) takes 40 ms, was 20 ms"]
    );
}

#[test]
fn a_silent_route_behind_a_gateway_is_no_other_mix() {
    let answer = explained(|number, later| {
        let is_hit = number % 2 == 0;
        let passed = call(1, pick(is_hit, prices(5), serve("web", "GET /", 5, [])));
        let unanswered = passed.clone().with(|it| it.below.clear()).failing(true);
        serve(
            "gateway",
            "ingress",
            1,
            [pick(later && is_hit, unanswered, passed)],
        )
    });
    check(&answer, &["prices silent"]);
}

#[test]
fn a_growing_backlog_is_no_good_news() {
    let answer =
        explained(|number, later| shop([send(&[("mail", pick(later, number * 50, 5), 10)])]));
    assert_eq!(answer.verdict, "too_few_traces");
}

#[test]
fn calls_that_no_longer_run_in_parallel_are_a_change() {
    let answer = explained(|_, later| {
        shop([
            select(50).with(|it| it.after_ms = pick(later, None, Some(0))),
            call(1, prices(60)),
        ])
    });
    assert!(
        answer.verdict == "changed" && answer.hints[0].starts_with("POST /orders of orders takes"),
        "{answer:?}"
    );
}
