//! Errors have their place, and say what to write.

use spandrel_model::traceql::parse;

/// Checks the part of the query that an error points at, and a part of its message.
fn check(cases: &[(&str, &str, &str)]) {
    for (query, place, advice) in cases {
        let error = parse(query).unwrap_err();
        assert_eq!(&query[error.span.clone()], *place, "{query}: {error}");
        assert!(error.message.contains(advice), "{query}: {error}");
    }
}

#[test]
fn the_place_is_counted_in_lines_and_characters() {
    let error = parse(r#"{ service = "cart" }"#).unwrap_err();
    assert_eq!(
        error.to_string(),
        r#"line 1, column 3: "service" is no field; did you mean .service.name?"#
    );
    let error = parse("{ name = \"a\"\n  && .größe == 1 }").unwrap_err();
    assert_eq!((error.line, error.column), (2, 13));
}

#[test]
fn habits_of_other_languages_get_advice() {
    check(&[
        ("{ .a == 1 }", "==", "write ="),
        ("{ name = 'a b' }", "'a b'", "double quotes"),
        ("{ .a = 1 and .b = 2 }", "and", "write &&"),
        ("{ .a = 1 } OR { .b = 2 }", "OR", "write ||"),
        ("{ not .a }", "not", "!(…)"),
        ("{ .a = 1, .b = 2 }", ",", "&&"),
        ("{ .a in (1, 2) }", "in", "=~"),
        ("{ .a = null }", "null", "write nil"),
        ("status = error", "status", "{ status = error }"),
        ("duration > 1s", "duration", "{ duration > 1s }"),
        ("service=bill", "service", "as in { status = error }"),
        ("{ status = error", "", r#""}""#),
        ("", "", "{} matches"),
        (
            "{ .route = /cart/items }",
            "/cart/items",
            r#"write "/cart/items""#,
        ),
        (
            "{ resource.service.name = cart-api }",
            "cart-api",
            r#"write "cart-api""#,
        ),
        (r#"{ name = "a }"#, r#""a }"#, "closing quote"),
        (r#"{ name =~ "a\.b" }"#, r#""a\.b""#, "backticks"),
        (r#"{ name =~ "*a" }"#, r#""*a""#, "write .*"),
        ("{ duration > 5sec }", "5sec", "the units are"),
    ]);
}

#[test]
fn unknown_names_get_near_ones() {
    check(&[
        ("{ http.route = 1 }", "http.route", "mean .http.route?"),
        ("{ duraiton > 1s }", "duraiton", "mean duration?"),
        ("{ trace_id = 1 }", "trace_id", "mean trace:id?"),
        ("{ trace:status = ok }", "trace:status", "mean status?"),
        (
            "{ resouce.host = 1 }",
            "resouce.host",
            "mean resource.host?",
        ),
        ("{ parent.span.a = 1 }", "parent.span.a", "} > {"),
        (
            "{} | count_overtime()",
            "count_overtime",
            "mean count_over_time()?",
        ),
        ("{ count() > 1 }", "count", "after the filter"),
    ]);
}

#[test]
fn types_are_checked() {
    check(&[
        (
            r#"{ status = "error" }"#,
            r#"status = "error""#,
            "error, ok, unset, without quotes",
        ),
        ("{ kind = SERVER }", "SERVER", "server, client"),
        (
            r#"{ duration > "1s" }"#,
            r#"duration > "1s""#,
            "without quotes",
        ),
        ("{ name = 404 }", "name = 404", r#"write "404""#),
        (
            "{ span.level = error }",
            "span.level = error",
            r#"write "error""#,
        ),
        ("{ kind > client }", "kind > client", "no order"),
        ("{ 1s < duration < 2s }", "1s < duration < 2s", "&&"),
        (r#"{ !.a = "x" }"#, r#"!.a = "x""#, "!(a = b)"),
        (
            "{ span:parentID = nil }",
            "span:parentID = nil",
            "nestedSetParent < 0",
        ),
        (r#"{ "timeout" }"#, r#""timeout""#, "contains("),
        ("{ name + 1 > 2 }", "name", "needs numbers"),
        ("{ name =~ .a }", ".a", "in quotes"),
        (
            "{ any.k = 9223372036854775808 }",
            "9223372036854775808",
            "double quotes",
        ),
        ("{ any.k + 1 > 2 }", "any.k", "span.key"),
        (r#"{ any.k > "a" }"#, r#"any.k > "a""#, "needs a number"),
        (
            "{ .a = 9223372036854775808 }",
            "9223372036854775808",
            "too large",
        ),
    ]);
}

#[test]
fn stages_stand_in_their_order() {
    check(&[
        ("{} | count()", "", "count() > 2"),
        ("{} | avg(name) > 1", "name", "needs a number"),
        ("{} | min(.a) < max(.a)", "max", "constant"),
        ("{} | by(7)", "7", "same for every span"),
        ("{} | count() > 1 && {}", "&&", "parentheses"),
        ("{} > 5", "5", "count() > 2"),
        ("{} | topk(5)", "topk", "needs series"),
        ("rate()", "rate", "{} | rate("),
        ("{} | rate() * 60", "*", "parentheses"),
        ("{} | rate() | topk(0)", "0", "from 1 to"),
        ("{} | rate() | select(name)", "select", "topk()"),
        ("({} | rate()) * 2s", "({} | rate()) * 2s", "seconds"),
        ("({} | rate()) * (1 / 0)", "1 / 0", "finite"),
        ("{} | quantile_over_time(duration, 99)", "99", "0.99"),
        ("{} | sum_over_time(name)", "name", "needs a number"),
        ("{} | compare({}) > 1", ">", "compare()"),
        ("{} | compare({}, 1, 9, 3)", "9, 3", "end after"),
        ("{} | rate() with(extrapolate=0)", "0", "true or false"),
    ]);
}
