use super::*;

const ID: &str = "4bf92f3577b34da6a3ce929d0e0e4736";

fn query(text: &str) -> Statement {
    let (list, has_query) = (read_text(text).unwrap(), true);
    Conditions {
        list,
        has_query,
        ..Conditions::default()
    }
    .into_statement()
    .unwrap()
}

/// Checks that each text means its query. Printing puts both into one form.
fn check(cases: &[(&str, &str)]) {
    for (text, meant) in cases {
        let meant = traceql::parse(meant).unwrap();
        assert_eq!(query(text).to_string(), meant.to_string(), "{text}");
    }
}

#[test]
fn traceql_stays_as_it_is() {
    check(&[
        ("", "{}"),
        (" { .a = 1 } >> {} ", "{ .a = 1 } >> {}"),
        ("({} | rate()) * 2", "({} | rate()) * 2"),
        ("2 * ({} | rate())", "2 * ({} | rate())"),
        (
            "(.a = 1 || .b = 2) && .c = 3",
            "{ (.a = 1 || .b = 2) && .c = 3 }",
        ),
    ]);
}

#[test]
fn conditions_on_attributes_are_native_tests() {
    check(&[
        (
            "http.response.status_code>=500",
            "{ any.http.response.status_code >= 500 }",
        ),
        (r#"region = "south""#, r#"{ any.region = "south" }"#),
        (
            "a=1 b!=two words, c=~x.*",
            r#"{ any.a = "1" && any.b != "two words" && any.c =~ "x.*" }"#,
        ),
        (r#"a="x b=1"&&c=2"#, r#"{ any.a = "x b=1" && any.c = "2" }"#),
        (
            "a=1 AND b=2 or c=3",
            r#"{ (any.a = "1" && any.b = "2") || any.c = "3" }"#,
        ),
        ("a=this or that", r#"{ any.a = "this or that" }"#),
        (
            "url.full=https://shop/pay?a=b",
            r#"{ any.url.full = "https://shop/pay?a=b" }"#,
        ),
        (
            "app.kubernetes.io/name=cart*",
            r#"{ any."app.kubernetes.io/name" =~ "cart.*" }"#,
        ),
        ("error=true", r#"{ any.error = "true" || status = error }"#),
        (
            "status=500 tag=a",
            r#"{ any.status = "500" && any.tag = "a" }"#,
        ),
    ]);
}

#[test]
fn parameters_and_fields_keep_their_meaning() {
    check(&[
        (
            "service=cart status:ERROR",
            r#"{ resource.service.name = "cart" && status = error }"#,
        ),
        (
            "service=a service=b",
            r#"{ resource.service.name = "a" } && { resource.service.name = "b" }"#,
        ),
        (
            "service!=a operation=GET /*",
            r#"{ resource.service.name != "a" && name =~ "GET /.*" }"#,
        ),
        (
            "value=o-1 exists=k minDurationMs=5",
            r#"{ .* = "o-1" && any.k != nil && traceDuration >= 5ms }"#,
        ),
        ("value=o-*", r#"{ .* =~ "o-.*" }"#),
        (
            "duration > 2s kind!=server",
            "{ duration > 2s && kind != server }",
        ),
        (
            r#"span.a=5 .b=five resource.c="5""#,
            r#"{ span.a = 5 && .b = "five" && resource.c = "5" }"#,
        ),
        (
            "event.name=paid",
            r#"{ any.event.name = "paid" || event.name = "paid" }"#,
        ),
        (
            "no such table status=error",
            r#"{ contains("no such table") && status = error }"#,
        ),
        (
            "code>=500 timed out",
            r#"{ any.code >= 500 && contains("timed out") }"#,
        ),
    ]);
}

#[test]
fn other_texts_are_words() {
    for text in [
        "KeyError",
        "no such table",
        "ord-7731",
        "https://shop.example/pay?cart=7",
        "/pay?cart=7&step=2",
        "no row with id = 5",
        "List<String>",
        "YWJjZA==",
        "GET /users/{id}",
        r#"{"order": 7}"#,
        "charge(card)",
    ] {
        assert_eq!(read_text(text), Ok(vec![Condition::Words(text.to_owned())]));
    }
}

#[test]
fn a_trace_id_is_found_outside_of_queries() {
    let id = vec![Condition::Trace(ID.parse().unwrap())];
    for text in [
        ID.to_owned(),
        format!("00-{ID}-00f067aa0ba902b7-01"),
        format!("level=info trace_id={ID}"),
        format!(r#"{{"msg": "paid", "traceId": "{ID}"}}"#),
    ] {
        assert_eq!(read_text(&text).unwrap(), id, "{text}");
    }
    for text in [
        format!("order.id={ID}"),
        format!(r#"{{ link:traceID = "{ID}" }}"#),
    ] {
        assert_ne!(read_text(&text).unwrap(), id, "{text}");
    }
}

#[test]
fn a_fault_has_its_place() {
    for (text, place, advice) in [
        ("é=1 duration>500", 4..16, "unit"),
        ("status=failed", 0..13, "one of"),
        ("a=~(", 0..4, "pattern"),
        ("a>5s", 0..4, "number"),
        (" { service = 1 }", 3..10, "service.name"),
    ] {
        let fault = read_text(text).unwrap_err();
        assert_eq!(fault.place, Some(place), "{text}");
        assert!(fault.error.message.contains(advice), "{fault:?}");
    }
    assert!(read_text(&"a=1 ".repeat(MAX_CONDITIONS + 1)).is_err());
}
