use super::*;

fn shown(tag: &str) -> String {
    read_tag(tag).unwrap().to_string()
}

#[test]
fn a_plain_tag_is_one_test() {
    for (tag, key, value) in [
        ("k=v", "k", "v"),
        ("k=", "k", ""),
        ("k=two words", "k", "two words"),
        (":authority:shop", ":authority", "shop"),
        ("db.query.text=a>5", "db.query.text", "a>5"),
        ("a>b:c", "a>b", "c"),
        ("aws:stack:name=x", "aws", "stack:name=x"),
        ("url:https://shop/pay?a=b", "url", "https://shop/pay?a=b"),
        ("error=perhaps", "error", "perhaps"),
        // Neither is what it resembles.
        ("path=~(old", "path", "~(old"),
        ("version>=two", "version>", "two"),
    ] {
        assert_eq!(read_tag(tag), Ok(Test::tag(key, value).into()), "{tag}");
    }
}

#[test]
fn a_comparison_with_a_number_is_one_test() {
    for (tag, expected) in [
        ("code>=500", "any.code >= 500"),
        ("code > 499", "any.code > 499"),
        ("code<=0.5", "any.code <= 0.5"),
        ("code<-1", "any.code < -1"),
    ] {
        assert_eq!(shown(tag), expected);
    }
}

#[test]
fn the_meaning_stands_beside_the_literal_reading() {
    for (tag, meant) in [
        ("k!=v", r#"any.k != "v""#),
        ("k = v", r#"any.k = "v""#),
        ("k==v", r#"any.k = "v""#),
        (r#"k="a \"b\"""#, r#"any.k = "a \"b\"""#),
        ("k: 'v'", r#"any.k = "v""#),
        ("k=“v”", r#"any.k = "v""#),
        ("k=/a.b/*", r#"any.k =~ "/a\\.b/.*""#),
        ("k != a*", r#"any.k !~ "a.*""#),
        ("k=*", "any.k != nil"),
        ("k!=*", "any.k = nil"),
        (r#"k=~"\d+""#, r#"any.k =~ "\\d+""#),
        ("aws:stack!=x", r#"any."aws:stack" != "x""#),
        ("error=true", "status = error"),
        ("error=false", r#"!(any.error = "true" || status = error)"#),
        ("otel.status_code=ERROR", "status = error"),
        ("otel.status_code:Ok", "status = ok"),
        (
            "otel.status_description=no row",
            r#"statusMessage = "no row""#,
        ),
        ("span.kind=server", "kind = server"),
    ] {
        let query = spandrel_model::traceql::parse(&format!("{{ {meant} }}")).unwrap();
        let spandrel_model::query::Statement::Search(spandrel_model::query::Spansets::Filter(
            meant,
        )) = query
        else {
            panic!("{tag}");
        };
        let both = vec![literal(tag).unwrap().into(), meant];
        assert_eq!(read_tag(tag), Ok(Predicate::Any(both)), "{tag}");
    }
}

#[test]
fn a_tag_without_a_literal_reading_needs_a_meaning() {
    assert_eq!(shown("k!~a|b"), r#"any.k !~ "a|b""#);
    for tag in ["key", "key>text", "k!~(", "=v"] {
        assert_eq!(
            read_tag(tag).unwrap_err().field.as_deref(),
            Some("tag"),
            "{tag}"
        );
    }
}
