//! Another mix of requests is no cause, and hides none.

use super::support::*;
use crate::dto::Explanation;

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
    let unnamed = || {
        let query = inner("query", 1, [select(300)]).tag("graphql.operation.type", "query");
        serve("api", "POST /graphql", 2, [query])
    };
    check(
        &mixed(|is_heavy, _| pick(is_heavy, unnamed(), graphql(false))),
        &[],
    );
    let by_path = explained_with(300, None, |number, later| {
        let is_heavy = number % 10 < pick(later, 7, 1);
        let (path, ms) = pick(is_heavy, ("reports", 300), ("items", 5));
        let server = serve("web", "GET", 2, [select(ms)]);
        (server.tag("url.path", format!("/{path}/{number}")), 1.0)
    });
    check(&by_path, &[]);
}

#[test]
fn many_senders_leave_room_for_the_operation_of_graphql() {
    let senders = "account country customer merchant org region tenant user workspace".split(' ');
    let answer = mixed(|is_heavy, _| {
        let (name, ms) = pick(is_heavy, ("Report", 300), ("Inbox", 5));
        let query = inner("query", ms, []).tag("graphql.operation.type", "query");
        let root = serve(
            "api",
            "POST /graphql",
            2,
            [query.tag("graphql.operation.name", name)],
        );
        senders
            .clone()
            .fold(root, |root, key| root.tag(key, "same"))
    });
    check(&answer, &[]);
}

#[test]
fn a_customer_who_turns_to_a_slower_operation_is_no_cause() {
    let answer = explained_with(400, None, |number, is_later| {
        let customer = number % 9;
        let is_heavy = pick(customer == 0, is_later, number % 4 == 0);
        let (name, ms) = pick(is_heavy, ("Report", 300), ("Inbox", 5));
        let root = serve("api", "POST /graphql", ms, []).tag("graphql.operation.name", name);
        (root.tag("customer.id", customer), 1.0)
    });
    check(&answer, &[]);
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
fn more_traffic_from_a_far_region_is_no_cause() {
    let request = |is_far| serve("web", "GET /", 2, [call(pick(is_far, 150, 1), prices(8))]);
    check(
        &mixed(|is_far, _| request(is_far).on("cloud.region", is_far)),
        &[],
    );
}

#[test]
fn a_path_counts_although_its_root_looks_like_a_gateway() {
    let request = |is_heavy, _| {
        let root = serve("web", "GET", 2, [call(1, prices(pick(is_heavy, 300, 5)))]);
        root.tag("url.path", pick(is_heavy, "/export", "/items"))
    };
    check(&mixed(request), &[]);
}

#[test]
fn a_customer_who_was_rare_is_no_cause_but_may_be_a_doubt() {
    let grown = |was, now| {
        explained_with(300, None, move |number, later| {
            let is_heavy = number % pick(later, 3, 200) == 0;
            let ms = pick(is_heavy, pick(later, now, was), 5);
            (
                shop([select(ms)]).tag("customer", pick(is_heavy, "acme", "other")),
                1.0,
            )
        })
    };
    check(&grown(300, 300), &[]);
    let slower = grown(5, 300);
    assert_eq!(slower.verdict, "too_few_traces");
    assert!(slower.hints[0].contains("with customer=acme to compare them: they take 3"));
}

#[test]
fn a_new_environment_that_does_worse_is_a_doubt() {
    for (ms, verdict) in [(5, "unchanged"), (150, "too_few_traces")] {
        let answer = explained(|number, later| {
            let is_new = later && number % 10 == 0;
            shop([select(pick(is_new, ms, 5))]).on("deployment.environment.name", is_new)
        });
        assert_eq!(answer.verdict, verdict);
        assert!(answer.hints[0].contains("with a new environment"));
    }
}

/// The requests of a session counted as independent, so a heavy one was certain to be an incident.
#[test]
fn a_heavy_session_is_a_cause_only_if_sessions_used_to_be_alike() {
    for (usual_ms, expected) in [([20, 60], &[][..]), ([40, 40], &["web slower c0"])] {
        let answer = explained_with(480, None, |number, later| {
            let (customer, session) = (number % 12, number / 240);
            let usual = usual_ms[usize::from(customer % 2 == session)];
            let root = serve("web", "GET /", pick(later && customer == 0, 100, usual), []);
            (root.tag("customer.id", format!("c{customer}")), 1.0)
        });
        check(&answer, expected);
    }
}

#[test]
fn a_few_other_users_are_a_change_only_if_users_are_alike() {
    for (usual_ms, expected) in [([20, 40, 80], &[][..]), ([40; 3], &["web slower"])] {
        let answer = explained(|number, later| {
            let user = usize::try_from(number / 40).unwrap();
            let root = serve("web", "GET /", usual_ms[user] * pick(later, 2, 1), []);
            root.tag("user.id", user + pick(later, 3, 0))
        });
        check(&answer, expected);
    }
}
