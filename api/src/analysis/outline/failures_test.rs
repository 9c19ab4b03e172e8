//! The error by which a trace is named, and its description.

use opentelemetry_proto::tonic::trace::v1::Span;
use opentelemetry_proto::tonic::trace::v1::span::Event;

use super::test_support::{failed, of_kind, outline, span, text, with};

fn described(status: &str, exceptions: &[[&str; 2]], attributes: &[[&str; 2]]) -> String {
    let mut span = failed(status, span(1, 0, "work", 0, 1));
    span.events
        .extend(exceptions.iter().map(|[name, message]| Event {
            attributes: vec![
                text("exception.type", *name),
                text("exception.message", *message),
            ],
            ..Event::default()
        }));
    span.attributes
        .extend(attributes.iter().map(|[key, value]| text(key, *value)));
    outline(&[("shop", span)]).first_error.unwrap().description
}

#[test]
fn the_type_of_the_last_exception_is_named_once() {
    let raised = [["Busy", "handled"], ["db.Error", "no table"]];
    for status in ["", "no table", "Error: no table", "db.Error: no table"] {
        assert_eq!(described(status, &raised, &[]), "db.Error: no table");
    }
    assert_eq!(
        described("", &[["Busy", "handled"], ["Null", ""]], &[]),
        "Null"
    );
}

#[test]
fn attributes_explain_a_span_without_an_exception() {
    let missing = [["error.type", "404"], ["http.status_code", "404"]];
    assert_eq!(described("", &[], &missing), "HTTP 404");
    assert_eq!(described("gone", &[], &missing), "gone");
    assert_eq!(described("", &[], &[["http.status_code", "200"]]), "");
    assert_eq!(
        described("late", &[], &[["error.type", "Timeout"]]),
        "Timeout: late"
    );
}

/// The description of the failure of one service's spans, and the attempts of each recovered error.
#[track_caller]
fn check(spans: &[&Span], description: &str, attempts: &[u32]) {
    let outlined = outline(&Vec::from_iter(
        spans.iter().map(|span| ("shop", (*span).clone())),
    ));
    assert_eq!(outlined.first_error.unwrap().description, description);
    let found = outlined
        .rows
        .iter()
        .filter_map(|row| row.recovered_attempts);
    assert_eq!(Vec::from_iter(found), attempts);
}

fn answered(code: u16, span: Span) -> Span {
    let span = with(&format!("http.status_code={code}"), span);
    if code >= 500 { failed("", span) } else { span }
}

fn server(code: u16) -> Span {
    answered(code, of_kind(2, span(1, 0, "GET /", 0, 100)))
}

fn get(from_ms: u64, host: &str, code: u16) -> Span {
    let call = of_kind(3, span(from_ms, 1, "GET", from_ms, from_ms + 10));
    answered(code, with(&format!("url.full=http://{host}/plan"), call))
}

/// Numeric codes of databases were taken for those of HTTP, and no description named a host.
#[test]
fn codes_and_hosts_are_named() {
    for (attributes, expected) in [
        (
            "error.type=23505,db.response.status_code=23505",
            "code 23505",
        ),
        ("db.system=mysql,error.type=1062", "1062"),
        (
            "http.status_code=200,rpc.grpc.status_code=14",
            "gRPC UNAVAILABLE",
        ),
        ("rpc.response.status_code=NOT_FOUND", "code NOT_FOUND"),
        (
            "http.url=http://me:secret@a:81/b,http.status_code=503",
            "HTTP 503 (at a:81)",
        ),
    ] {
        let call = of_kind(3, span(1, 0, "call", 0, 1));
        check(&[&failed("", with(attributes, call))], expected, &[]);
    }
}

/// FastAPI's span that sends the response hid the exception of its request.
#[test]
fn the_span_that_sends_the_response_is_no_cause() {
    let send = answered(500, span(2, 1, "http send", 80, 81));
    let thrown = with("exception.type=KeyError", server(500));
    check(&[&thrown, &send], "KeyError: HTTP 500", &[]);
    check(
        &[&server(500), &get(10, "a", 503), &send],
        "HTTP 503 (at a)",
        &[],
    );
}

/// A call that succeeded at its second attempt was named as the failure of its request.
#[test]
fn a_recovered_error_hides_no_other() {
    let (first, second, third) = (get(10, "a", 503), get(20, "a", 504), get(30, "a", 200));
    let thrown = failed("no total", with("exception.type=TypeError", server(500)));
    check(
        &[&thrown, &first, &second, &third],
        "TypeError: no total",
        &[3, 3],
    );
    check(
        &[&thrown, &first, &get(30, "b", 200)],
        "TypeError: no total",
        &[],
    );
    check(
        &[&server(200), &first, &third],
        "HTTP 503 (at a), recovered",
        &[2],
    );
    check(&[&server(200), &first], "HTTP 503 (at a), recovered", &[1]);
    check(
        &[&server(500), &get(200, "a", 503), &get(300, "a", 200)],
        "HTTP 500",
        &[2],
    );
    check(&[&server(404), &first], "HTTP 503 (at a)", &[]);
    check(&[&server(200), &get(200, "a", 503)], "HTTP 503 (at a)", &[]);
    check(
        &[&server(500), &first, &get(11, "a", 200)],
        "HTTP 503 (at a)",
        &[],
    );
    check(&[&server(500), &first, &second], "HTTP 504 (at a)", &[]);
    check(
        &[&failed("got 503", server(500)), &first, &second],
        "HTTP 503 (at a)",
        &[],
    );
}

#[test]
fn the_error_that_react_conceals_is_named() {
    let concealed =
        "An error occurred in the Server Components render. The specific message is omitted";
    assert_eq!(
        described(
            concealed,
            &[["RangeError", "bad page"], ["Error", concealed]],
            &[]
        ),
        "RangeError: bad page"
    );
}

/// Errors of a callee that its caller had outlived, or had never seen, hid the caller's own.
#[test]
fn a_callee_is_named_only_if_its_error_has_ended_the_request() {
    let named = |message, calls: &[Span], callee_end| {
        let mut spans = vec![
            (
                "web",
                failed(message, with("exception.type=Bug", server(500))),
            ),
            (
                "stock",
                failed("broken", of_kind(2, span(2, 10, "GET", 11, callee_end))),
            ),
        ];
        spans.extend(calls.iter().map(|call| ("web", call.clone())));
        outline(&spans).first_error.unwrap().description
    };
    let calls = [get(10, "a", 500), get(30, "b", 200)];
    assert_eq!(named("own", &calls[..1], 19), "broken");
    assert_eq!(named("got 500", &calls, 19), "broken");
    assert_eq!(named("own", &calls, 19), "Bug: own");
    assert_eq!(named("own", &[get(10, "a", 200)], 15), "Bug: own");
    let refused = [failed("", get(10, "a", 404))];
    assert_eq!(named("own", &refused, 19), "Bug: own");
    assert_eq!(named("got 404", &refused, 19), "broken");
    assert_eq!(
        named("own", &[failed("timeout", get(10, "a", 0))], 600),
        "timeout (at a)"
    );
    check(
        &[
            &failed("own", with("exception.type=Bug", server(500))),
            &failed("", get(10, "a", 404)),
        ],
        "Bug: own",
        &[],
    );
}

#[test]
fn a_message_that_is_processed_again_has_recovered() {
    let task = |id, parent, message: &str, from_ms| {
        with(
            &format!("messaging.message.id={message}"),
            of_kind(5, span(id, parent, "run", from_ms, from_ms + 30)),
        )
    };
    let (first, call, send) = (
        task(1, 0, "a", 0),
        get(10, "a", 503),
        of_kind(4, span(2, 1, "send", 21, 22)),
    );
    check(
        &[&first, &call, &send, &task(3, 2, "a", 25)],
        "HTTP 503 (at a), recovered",
        &[2],
    );
    check(
        &[&first, &call, &send, &task(3, 2, "b", 25)],
        "HTTP 503 (at a)",
        &[],
    );
    check(
        &[
            &send,
            &failed("busy", task(3, 2, "", 30)),
            &task(4, 2, "", 70),
        ],
        "busy, recovered",
        &[2],
    );
    let rejected = failed("busy", task(1, 9, "a", 0));
    check(&[&rejected, &task(3, 9, "a", 50)], "busy, recovered", &[2]);
    check(&[&rejected, &task(3, 9, "a", 1)], "busy", &[]);
    check(&[&rejected, &task(3, 1, "a", 1)], "busy", &[]);
    check(
        &[
            &rejected,
            &with("messaging.consumer.group.name=audit", task(3, 9, "a", 50)),
        ],
        "busy",
        &[],
    );
    check(
        &[&failed("busy", task(1, 9, "", 0)), &task(3, 9, "", 50)],
        "busy",
        &[],
    );
}

/// Koa and gin record an exception on an inner span, and set only the status of the outer one.
#[test]
fn an_exception_without_a_status_explains_a_failure_without_a_reason() {
    let mut route = span(2, 1, "route", 5, 20);
    route.events.push(Event {
        attributes: vec![text("exception.type", "TypeError")],
        ..Event::default()
    });
    check(&[&server(500), &route], "TypeError", &[]);
    check(&[&failed("own", server(500)), &route], "own", &[]);
    check(&[&server(500), &route, &get(30, "a", 200)], "HTTP 500", &[]);
    assert!(
        outline(&[("shop", server(200)), ("shop", route)])
            .first_error
            .is_none()
    );
}

#[test]
fn a_callee_that_ends_after_its_call_has_recovered_with_it() {
    let callee = failed("broken", of_kind(2, span(2, 10, "GET", 15, 28)));
    check(
        &[&server(200), &get(10, "a", 500), &callee],
        "broken, recovered",
        &[1, 1],
    );
}

/// A callee's last query, or its rollback, passed for a sign that its caller had outlived the error.
#[test]
fn the_calls_of_a_failed_callee_do_not_clear_it() {
    let spans = [
        (
            "web",
            failed("own", with("exception.type=Bug", server(500))),
        ),
        ("web", get(10, "a", 500)),
        ("stock", failed("", of_kind(2, span(2, 10, "GET", 11, 19)))),
        (
            "stock",
            failed("broken", of_kind(3, span(3, 2, "INSERT", 12, 14))),
        ),
        ("stock", of_kind(3, span(4, 2, "ROLLBACK", 16, 17))),
    ];
    assert_eq!(outline(&spans).first_error.unwrap().description, "broken");
}

/// A request that retried several equal calls was taken for a loop, so its pauses counted as its own work.
#[test]
fn a_pause_after_failures_tells_retries_from_a_loop() {
    for (starts, other_work, is_retry) in [
        ([10, 70, 81], None, true),
        ([10, 70, 230], Some((81, 229)), true),
        ([10, 70, 81], Some((20, 22)), true),
        ([10, 70, 130], None, false),
        ([10, 23, 33], None, false),
        ([10, 70, 81], Some((21, 69)), false),
    ] {
        let mut spans = vec![span(1, 0, "job", 0, 250)];
        spans.extend(other_work.map(|(from, to)| span(2, 1, "save", from, to)));
        spans.extend(starts.map(|from| {
            let call = of_kind(3, span(from, 1, "POST", from, from + 10));
            let call = with("http.request.method=POST,url.full=http://bank/pay", call);
            if from == 10 {
                failed("busy", call)
            } else {
                call
            }
        }));
        let (description, attempts): (_, &[_]) = if is_retry {
            ("busy (at bank), recovered", &[2])
        } else {
            ("busy (at bank)", &[])
        };
        check(&Vec::from_iter(&spans), description, attempts);
    }
}

#[test]
fn a_fixed_rate_and_giving_up_are_no_recovery() {
    let fixed_rate = [
        (10, 12, true),
        (60, 105, false),
        (110, 155, false),
        (160, 205, false),
    ];
    let given_up = [
        (10, 20, true),
        (70, 80, true),
        (81, 90, false),
        (91, 100, false),
    ];
    for calls in [fixed_rate, given_up] {
        let mut spans = vec![span(1, 0, "job", 0, 250)];
        spans.extend(calls.map(|(from, to, has_failed)| {
            let call = with("rpc.method=Pay", of_kind(3, span(from, 1, "Pay", from, to)));
            if has_failed {
                failed("busy", call)
            } else {
                call
            }
        }));
        check(&Vec::from_iter(&spans), "busy", &[]);
    }
}

/// The next row of a loop was taken for a second attempt, so a lost row read as recovered.
#[test]
fn the_next_item_of_a_loop_is_no_retry() {
    for (attributes, is_retry) in [
        (
            &["db.query.parameter.0=a", "db.query.parameter.0=b"][..],
            false,
        ),
        (
            &[
                "db.query.parameter.0=a",
                "db.query.parameter.0=a",
                "db.query.parameter.0=b",
            ],
            true,
        ),
        (&["a=b", "a=b"], true),
        (&["a=b", "a=b", "a=b"], false),
        (&["a=b", "http.request.resend_count=1", "a=b"], true),
    ] {
        let mut spans = vec![span(1, 0, "job", 0, 100)];
        for (from_ms, own) in [10, 30, 50].into_iter().zip(attributes) {
            let call = of_kind(3, span(from_ms, 1, "INSERT", from_ms, from_ms + 10));
            let call = with(
                &format!("db.system=postgresql,db.statement=INSERT INTO t VALUES ($1),{own}"),
                call,
            );
            spans.push(if from_ms == 10 {
                failed("refused", call)
            } else {
                call
            });
        }
        let (description, attempts): (_, &[_]) = if is_retry {
            ("refused, recovered", &[2])
        } else {
            ("refused", &[])
        };
        check(&Vec::from_iter(&spans), description, attempts);
    }
}
