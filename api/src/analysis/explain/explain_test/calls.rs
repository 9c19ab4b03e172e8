//! Statements, retries and exceptions in the sentences of causes, and the table of calls.

use super::support::*;

/// All statements of a database have one span name, so a slow one was hidden among the others.
#[test]
fn one_statement_of_many_is_named() {
    let answer = explained(|number, is_later| {
        let query = |table, ms| {
            select(ms).tag(
                "db.statement",
                format!("SELECT *\nFROM {table} WHERE id = {number}"),
            )
        };
        shop([
            query("carts", 200),
            query("users", 200),
            query("coupons", pick(is_later, 90, 10)),
        ])
    });
    check(&answer, &["orders slower"]);
    let summary = &answer.causes[0].summary;
    assert!(
        summary.starts_with("orders: SELECT * FROM coupons WHERE id = … "),
        "{summary}"
    );
}

#[test]
fn a_failure_names_its_exception_and_its_retries() {
    let attempt = |path: &str, has_failed| {
        // ASGI has a span for sending the status, which was blamed in place of the server.
        let send = inner("http send", 1, []).tag("http.status_code", pick(has_failed, 503, 200));
        let server = serve("prices", "GET /quote", 10, [send.failing(has_failed)])
            .tag("error.type", pick(has_failed, "Overloaded", ""));
        call(1, server).tag("url.path", path)
    };
    for (next, end) in [
        ("/a", "was 0 %, so orders has to retry: Overloaded"),
        ("/b", ": Overloaded"),
    ] {
        let answer = explained(|_, is_later| {
            if is_later {
                shop([attempt("/a", true), attempt(next, false)])
            } else {
                shop([attempt("/a", false)])
            }
        });
        let summaries = Vec::from_iter(answer.causes.iter().map(|one| &one.summary));
        assert!(summaries[0].ends_with(end), "{summaries:?}");
        assert_eq!(
            Vec::from_iter(summaries.iter().map(|it| it.contains("retry"))),
            [next == "/a"; 2]
        );
    }
}

#[test]
fn each_call_counts_once_with_its_weight() {
    let outside = |url: String, ms| {
        call(ms, prices(1))
            .with(|it| it.below.clear())
            .tag("url.full", url)
    };
    let answer = explained_with(40, Some("POST /orders"), |number, _| {
        let chat = inner("chat", 5, [outside("http://prices/chat".into(), 500)]);
        let chat = chat
            .tag("gen_ai.request.model", "m-1")
            .tag("gen_ai.usage.input_tokens", 7);
        let query = || select(10).tag("db.query.text", format!("SELECT a WHERE b = '{number}'"));
        let steps = [
            inner("agent", 1, [chat]).tag("gen_ai.request.model", "m-1"),
            outside(format!("http://prices/rates/{number}?a=b"), 100),
            query().with(|it| it.below.push(query())),
            query(),
            call(1, prices(5)),
        ];
        (shop(steps), 10.0)
    });
    let rows = answer
        .calls
        .iter()
        .map(|it| (&*it.kind, &*it.text, it.after.calls, it.after.input_tokens));
    let expected = [
        ("model", "m-1", 400.0, 2_800.0),
        ("outside", "/rates/…", 400.0, 0.0),
        ("statement", "SELECT a WHERE b = '…'", 800.0, 0.0),
    ];
    assert_eq!(Vec::from_iter(rows), expected);
    let callers = answer
        .callers
        .iter()
        .map(|it| (&*it.service, &*it.operation, it.after.calls));
    assert_eq!(Vec::from_iter(callers), [("web", "POST /checkout", 400.0)]);
}

/// A span that had retried a call had no own time at all.
#[test]
fn a_service_that_always_retries_can_become_slow() {
    let answer = explained(|_, is_later| {
        let attempts = [true, false].map(|has_failed| call(1, prices(5).failing(has_failed)));
        serve("orders", "POST /orders", pick(is_later, 200, 20), attempts)
    });
    check(&answer, &["orders slower"]);
}

#[test]
fn the_example_of_retries_is_a_request_that_has_failed() {
    let answer = explained(|number, is_later| {
        let failures = pick(is_later, vec![true, number % 10 == 0], vec![false]);
        shop(Vec::from_iter(
            failures
                .into_iter()
                .map(|it| call(1, prices(5).failing(it))),
        ))
    });
    let cause = answer.causes.iter().find(|it| it.kind == "errors").unwrap();
    // The ids count the requests from 1.
    let id = u128::from_str_radix(&cause.example.as_ref().unwrap().trace_id, 16).unwrap();
    assert_eq!(id % 10, 1);
}

/// Each address counted alone, so a load balancer's choice looked like more calls to one and fewer to another.
#[test]
fn calls_that_move_between_the_addresses_of_a_service_are_no_change() {
    let to = |pod: u64| {
        let host = ["prices-a", "prices-b", "prices-c"][usize::try_from(pod).unwrap()];
        call(1, prices(30)).tag("server.address", host)
    };
    let moved = explained(|number, is_later| shop([to(number % pick(is_later, 1, 3))]));
    assert_eq!((&*moved.verdict, moved.hints), ("unchanged", Vec::new()));
    let doubled = explained(|number, is_later| {
        shop(Vec::from_iter(
            (0..pick(is_later, 2, 1)).map(|turn| to((number + turn) % 2)),
        ))
    });
    check(&doubled, &["orders more_calls", "orders more_calls"]);
}
