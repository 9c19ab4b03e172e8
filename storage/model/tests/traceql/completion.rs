//! Completion, and the conditions of unfinished filters. `‸` marks the cursor.

use spandrel_model::query::{Field, Scope};
use spandrel_model::traceql::{Completion, Wanted, complete, parse_unfinished};

use super::condition;

/// The completion, and the text that it replaces.
fn at_cursor(marked: &str) -> (Completion, String) {
    let text = marked.replace('‸', "");
    let completion = complete(&text, marked.find('‸').unwrap());
    let replaced = text[completion.range.clone()].to_owned();
    (completion, replaced)
}

#[test]
fn words_fit_their_place() {
    for (marked, expected) in [
        ("‸", "{"),
        ("{ st‸", "status statusMessage"),
        ("{ RES‸ }", "resource."),
        ("{ .a = 1 && (co‸", "contains("),
        ("{ span:p‸", "span:parentID"),
        ("{ status ‸ }", "= !="),
        ("{ name !‸", "!= !~"),
        ("{ duration ‸", "= != > >= < <="),
        ("{ status =‸ }", "error ok unset"),
        ("{ kind != c‸ }", "client consumer"),
        ("{ span.a = ‸", "true false nil"),
        ("{ duration > 1‸", ""),
        (r#"{ name = "a"‸"#, "&& || }"),
        ("{} >> ‸", "{"),
        ("{} | co‸", "count_over_time() compare( count() coalesce()"),
        ("{} | count() ‸", "= != > >= < <="),
        ("{} | count() > ‸", ""),
        ("{} | avg(tra‸", "traceDuration trace:duration"),
        ("{} | rate() b‸", "by ("),
        ("{} | rate() by (name, ki‸)", "kind"),
        ("({} | rate()) * 2 | ‸", "topk( bottomk("),
        ("({} | rate()) / ({} | ra‸", "rate()"),
        ("{} | compare({ kind = s‸", "server"),
        ("{} | rate() with(exe‸", "exemplars=false"),
        ("{ // st‸", ""),
        ("{ /* ‸ */ }", ""),
    ] {
        let words: Vec<String> = at_cursor(marked)
            .0
            .words
            .into_iter()
            .map(|word| word.text)
            .collect();
        assert_eq!(words.join(" "), expected, "{marked}");
    }
}

#[test]
fn keys_keep_the_scope_that_was_typed() {
    for (marked, scope, prefix, replaced, inserted) in [
        ("{ ‸}", None, "", "", r#"resource."a b""#),
        ("{ ht‸tp = 1 }", None, "ht", "http", r#"resource."a b""#),
        (
            "{ span.‸ }",
            Some(Scope::Span),
            "",
            "span.",
            r#"span."a b""#,
        ),
        (
            r#"{ span."a ‸ }"#,
            Some(Scope::Span),
            "a ",
            r#"span."a "#,
            r#"span."a b""#,
        ),
        (
            "{} | select(.a‸)",
            Some(Scope::Unscoped),
            "a",
            ".a",
            r#"."a b""#,
        ),
        (
            "{ any.a‸",
            Some(Scope::Unscoped),
            "a",
            "any.a",
            r#"any."a b""#,
        ),
        (
            "{ .a > link.‸",
            Some(Scope::Link),
            "",
            "link.",
            r#"link."a b""#,
        ),
    ] {
        let (completion, old) = at_cursor(marked);
        assert_eq!(completion.wanted, Wanted::Keys(scope), "{marked}");
        assert_eq!((&*completion.prefix, &*old), (prefix, replaced), "{marked}");
        assert_eq!(completion.key_text(Scope::Resource, "a b"), inserted);
    }
}

#[test]
fn values_replace_the_whole_text_but_nothing_after_it() {
    for (marked, prefix, replaced) in [
        ("{ name = ‸ }", "", ""),
        ("{ name = GE‸ }", "GE", "GE"),
        (r#"{ name = "G\"‸ET" }"#, "G\"", r#""G\"ET""#),
        (r#"{ name = "‸" }"#, "", r#""""#),
        (r#"{ name = "GE‸ }"#, "GE", r#""GE"#),
        (r#"{ name =~ "GE‸ && .a = "b" }"#, "GE", r#""GE"#),
    ] {
        let (completion, old) = at_cursor(marked);
        assert_eq!(completion.wanted, Wanted::Values(Field::Name), "{marked}");
        assert_eq!((&*completion.prefix, &*old), (prefix, replaced), "{marked}");
    }
}

#[test]
fn a_cursor_within_a_character_or_past_the_end_is_moved_back() {
    let text = "{ span.é";
    assert_eq!(complete(text, text.len() - 1).prefix, "");
    assert_eq!(complete(text, usize::MAX).prefix, "é");
}

#[test]
fn the_conditions_are_the_others_of_the_same_filter() {
    for (marked, expected) in [
        (r#"{ .a = 1 && name = "‸x" && .b = 2 }"#, ".a = 1 && .b = 2"),
        (r#"{ .a = 1 && (name = "x" || name = "‸") }"#, ".a = 1"),
        ("{ .a = 1 } >> { .b = 2 && span.‸", ".b = 2"),
        ("{ .a = 1 } | rate() by (‸", ".a = 1"),
    ] {
        assert_eq!(
            at_cursor(marked).0.conditions,
            condition(expected),
            "{marked}"
        );
    }
}

#[test]
fn what_is_unfinished_admits_every_span() {
    for (text, expected) in [
        (
            r#"{resource.service.name="a" && span.x=}"#,
            r#"resource.service.name = "a""#,
        ),
        ("{ span.x = && .a = 1 && span.y", ".a = 1"),
        (
            "{ (.a = 1 || .a = 2) && (.b = 1 && .c = ",
            "(.a = 1 || .a = 2) && .b = 1",
        ),
        (
            "{ (.a + 1) * 2 > 3 && !(.b = 1 && .c =) }",
            "(.a + 1) * 2 > 3",
        ),
        (r#"{ .a = 1 && name = "unfinished }"#, ".a = 1"),
        ("{ .a = 1 } | rate(", ".a = 1"),
        ("{ .a = 1 || .b = }", "true"),
        ("{ .a = 1 } || { .b = 2 }", "true"),
        ("{ && }", "true"),
        ("", "true"),
    ] {
        assert_eq!(parse_unfinished(text), condition(expected), "{text}");
    }
}
