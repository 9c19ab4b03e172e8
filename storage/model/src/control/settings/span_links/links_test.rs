use serde_json::{Value, json};

use super::*;
use crate::limits::MAX_SPAN_LINK_URL_BYTES;

fn parse(link: &Value) -> Result<SpanLinks, PortError> {
    SpanLinks::parse(&json!({"links": [link]}).to_string())
}

fn with_url(url: &str) -> Result<SpanLinks, PortError> {
    parse(&json!({"name": "Logs", "url": url}))
}

#[test]
fn a_template_is_split_and_its_text_encoded() {
    let url = r#"https://logs.example/?q={"a b":"${span.a.b | json|rison}"}%2B${start_ms}${end}"#;
    let parts = json!([
        "https://logs.example/?q=%7B%22a%20b%22:%22",
        {"field": "span.a.b", "escapes": ["json", "rison"]},
        "%22%7D%2B",
        {"field": "start_ms", "escapes": []},
        {"field": "end", "escapes": []},
    ]);
    assert_eq!(
        json!(with_url(url).unwrap().links()),
        json!([{"name": "Logs", "marginMs": 60_000, "parts": parts}])
    );
}

#[test]
fn hosts_are_names_or_addresses() {
    for host in [
        "logs",
        "log_s.example:3000",
        "192.0.2.1",
        "[::1]",
        "[::1]:80",
    ] {
        for rest in ["", "/${name}", "?${name}", "#${name}"] {
            with_url(&format!("http://{host}{rest}")).unwrap();
        }
    }
}

#[test]
fn a_wrong_address_is_refused_with_its_rule() {
    for (url, rule) in [
        ("javascript://a.example/%0A1", "http:// or https://"),
        ("data:text/html,https://a.example/", "http:// or https://"),
        ("//a.example/", "http:// or https://"),
        ("${span.url}", "http:// or https://"),
        ("https://${service}.example/", "choose the host"),
        ("https://a.example${span.a/b}", "choose the host"),
        ("https://a.example:${span.port}/", "choose the host"),
        ("https:///${service}", "name a host"),
        ("https://\\/${service}", "name a host"),
        ("https://a.example:65536/", "name a host"),
        ("https://\t/${service}", "one line"),
        ("https://ann:word@a.example/", "no user or password"),
        ("https://a.example/%2${name}", "%25"),
        ("https://a.example/${traceId}", "`${traceId}`: use trace_id"),
        ("https://a.example/${start_us}", "unknown placeholder"),
        ("https://a.example/${span.}", "unknown placeholder"),
        ("https://a.example/{\"${span.a\"}", "unknown placeholder"),
        ("https://a.example/${name&${end}", "no closing"),
        ("https://a.example/${name|raw}", "unknown escape `raw`"),
        ("https://a.example/${name|json|json|json|json}", "at most 3"),
    ] {
        let message = with_url(url).unwrap_err().message;
        assert!(
            message.contains("link 1: ") && message.contains(rule),
            "{url}: {message}"
        );
    }
}

#[test]
fn a_wrong_field_is_refused_with_its_rule() {
    for (field, value, rule) in [
        ("name", json!(" "), "`name` must"),
        ("name", json!("a\nb"), "`name` must"),
        ("margin", json!("5"), "with its unit"),
        ("margin", json!("25h"), "at most 24h"),
        ("tenants", json!([]), "`tenants` is empty"),
        ("tenant", json!("shop"), "unknown field"),
        (
            "url",
            json!("a".repeat(MAX_SPAN_LINK_URL_BYTES + 1)),
            "one line",
        ),
        (
            "url",
            json!("a".repeat(MAX_SPAN_LINKS_FILE_BYTES)),
            "the file may",
        ),
    ] {
        let mut link = json!({"name": "Logs", "url": "https://a.example/"});
        link[field] = value;
        let message = parse(&link).unwrap_err().message;
        assert!(message.contains(rule), "{field}: {message}");
    }
}

#[test]
fn a_shown_file_is_stored_without_its_version() {
    let file = SpanLinks::parse(&format!("# version 3\n{}", SpanLinks::OFF)).unwrap();
    assert_eq!(file.print(), SpanLinks::OFF);
}
