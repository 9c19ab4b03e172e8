//! Conditions of OTTL and the filters that they become.

use crate::policy::{PolicySet, import_collector};
use crate::traceql::parse;

/// The description of the imported policy, or why there is none.
fn imported(block: &str) -> Result<String, String> {
    let yaml = format!(
        "tail_sampling: {{policies: [{{name: a, type: ottl_condition, ottl_condition: {{{block}}}}}]}}"
    );
    let import = import_collector(&yaml).map_err(|error| error.message)?;
    assert_eq!(import.not_taken_over, [""; 0]);
    Ok(PolicySet::parse(&import.yaml, 1)
        .unwrap()
        .describe()
        .concat())
}

#[test]
fn simple_conditions_keep_their_meaning() {
    for (conditions, filter) in [
        (
            r#"attributes["a b"] == "x\"y"', '500 <= span.attributes["code"]"#,
            r#"span."a b" = "x\"y" || span.code >= 500"#,
        ),
        (
            r#"resource.attributes["env"] != "test""#,
            r#"!(resource.env = "test")"#,
        ),
        (
            r#"attributes["a"] != nil and attributes["b"] == nil"#,
            "span.a != nil && span.b = nil",
        ),
        (
            r#"name == "a" or kind == SPAN_KIND_SERVER and not (status.code == 1 or attributes["n"] < -0.5)"#,
            r#"name = "a" || (kind = server && !(status = ok || span.n < -0.5))"#,
        ),
        (
            r#"span.status.code != STATUS_CODE_OK and attributes["b"] == true"#,
            "status != ok && span.b = true",
        ),
        (
            r#"end_time - start_time > Duration("1.5s")"#,
            "duration > 1500ms",
        ),
        (
            "end_time_unix_nano - start_time_unix_nano >= 1000",
            "duration >= 1us",
        ),
        (
            r#"IsMatch(attributes["url"], "^/a|b/") == false"#,
            r#"!(span.url =~ ".*(?:^/a|b/).*")"#,
        ),
        (
            r#"(end_time - start_time) > Duration("2s")"#,
            "duration > 2s",
        ),
        (
            r#"(end_time - start_time < Duration("2s"))"#,
            "duration < 2s",
        ),
        (
            "(span.end_time_unix_nano - span.start_time_unix_nano) / 1000000 > 500",
            "duration >= 501ms",
        ),
        (
            "500 >= Milliseconds(end_time - start_time)",
            "duration < 501ms",
        ),
        (
            "Microseconds(end_time - start_time) == 7",
            "duration >= 7us && duration < 8us",
        ),
        ("Seconds(end_time - start_time) > 1.5", "duration > 1500ms"),
        (
            r#"attributes["a"] > -.5 and attributes["b"] < +2"#,
            "span.a > -0.5 && span.b < 2",
        ),
        (
            r#"kind.string == "Server"', 'kind.deprecated_string != "SPAN_KIND_CLIENT""#,
            "kind = server || !(kind = client)",
        ),
        (
            "kind > SPAN_KIND_CLIENT and status.code < 1",
            "(kind = producer || kind = consumer) && status = unset",
        ),
        (
            r#"IsRootSpan() and not HasPrefix(name, "GET /a.b")"#,
            r#"span:parentID = "0" && !(name =~ "GET /a\\.b.*")"#,
        ),
        (
            r#"HasSuffix(resource.attributes["service.name"], "api") != true"#,
            r#"!(resource.service.name =~ ".*api")"#,
        ),
        (r#"IsMatch(name, "5.\\d")"#, r#"name =~ ".*(?-s:5.\\d).*""#),
    ] {
        let query = parse(&format!("{{ {filter} }}")).unwrap();
        let found = imported(&format!("error_mode: ignore, span: ['{conditions}']"));
        assert_eq!(found, Ok(format!("a: keep when a span matches {query}")));
    }
}

#[test]
fn a_policy_with_any_other_condition_is_left_out() {
    let nested = format!("{}true{}", "(".repeat(5_000), ")".repeat(5_000));
    for condition in [
        r#"attributes["a"]["b"] == 1"#,
        r#"attributes["a"] == attributes["b"]"#,
        r#"attributes["a"] == 1 + 1"#,
        r#"attributes["a"] == name"#,
        r#"attributes["a"] == inf"#,
        r#"attributes["a"] == "open"#,
        r#"IsMatch(attributes["code"], "5..")"#,
        r#"IsMatch(name, "a)|(b")"#,
        r#"status.message == "x""#,
        r#"kind.string == "server""#,
        r#"HasPrefix(attributes["a"], "x")"#,
        "end_time_unix_nano - start_time_unix_nano / 1000 > 5",
        "(end_time_unix_nano - start_time_unix_nano) / 0 > 5",
        "Milliseconds(end_time - start_time) > 0.5",
        "end_time - start_time > 5",
        "IsRootSpan() == 1",
        "",
        &nested,
    ] {
        let reason = imported(&format!("span: ['true', '{condition}']")).unwrap_err();
        assert!(reason.contains("not translated"), "{condition}: {reason}");
    }
    let events = imported(r#"span: ['true'], spanevent: ['name == "x"']"#);
    assert!(events.unwrap_err().contains("cannot read events"));
}
