//! Translates `tags`, the search that Tempo had before TraceQL. Each value is a part of a text in any letter case, and
//! each pair may hold on another span.

use std::fmt::Write;

use spandrel_model::error::PortError;
use spandrel_model::predicate::{Check, Predicate, Test};
use spandrel_model::query::{Field, Pattern};

use crate::limits::{MAX_CONDITION_BYTES, MAX_CONDITIONS};

/// Reads pairs in logfmt: `a=b c="d e"`.
pub(super) fn parse_pairs(text: &str) -> Result<Vec<(String, String)>, PortError> {
    let wrong = || PortError::invalid("tags", "`tags` must be pairs such as a=b c=\"d e\"");
    let mut pairs = Vec::new();
    let mut rest = text.trim_start();
    while !rest.is_empty() {
        let (key, behind) = rest.split_once('=').ok_or_else(wrong)?;
        if key.is_empty() || key.contains(|letter: char| letter.is_whitespace() || letter == '"') {
            return Err(wrong());
        }
        let (value, length) = if behind.starts_with('"') {
            // Quoted values have the escapes of JSON.
            let mut texts = serde_json::Deserializer::from_str(behind).into_iter::<String>();
            let value = texts.next().and_then(Result::ok).ok_or_else(wrong)?;
            (value, texts.byte_offset())
        } else {
            let value = behind.split(char::is_whitespace).next().unwrap_or_default();
            (value.to_owned(), value.len())
        };
        pairs.push((key.to_owned(), value));
        rest = behind.get(length..).unwrap_or_default().trim_start();
    }
    Ok(pairs)
}

/// The pairs as TraceQL, so that they have its limits too.
pub(super) fn to_traceql(pairs: &[(String, String)]) -> Result<String, PortError> {
    let bytes: usize = pairs
        .iter()
        .map(|(key, value)| key.len() + value.len())
        .sum();
    if pairs.len() > MAX_CONDITIONS || bytes > MAX_CONDITION_BYTES {
        let message =
            format!("`tags` may have {MAX_CONDITIONS} pairs and {MAX_CONDITION_BYTES} bytes");
        return Err(PortError::invalid("tags", message));
    }
    let filters = pairs
        .iter()
        .map(|(key, value)| Ok(format!("{{ {} }}", condition(key, value)?)));
    Ok(filters.collect::<Result<Vec<_>, PortError>>()?.join(" && "))
}

fn condition(key: &str, value: &str) -> Result<String, PortError> {
    let of_field =
        |field| Ok::<_, PortError>(Test::Field(field, Check::Matches(containing(value)?)));
    let test = match (key, value) {
        ("error", "true") => return Ok("status = error".to_owned()),
        ("status" | "status.code", "error" | "ok" | "unset") => {
            return Ok(format!("status = {value}"));
        }
        ("name", _) => of_field(Field::Name)?,
        ("service.name", _) => of_field(Field::service())?,
        ("root.name", _) => of_field(Field::RootName)?,
        ("root.service.name", _) => of_field(Field::RootService)?,
        // A pattern cannot find a hashed value, but the whole text does.
        _ => {
            let part = Test::Pattern(Some(key.to_owned()), containing(value)?);
            return Ok(Predicate::Any(vec![part.into(), Test::tag(key, value).into()]).to_string());
        }
    };
    Ok(Predicate::from(test).to_string())
}

fn containing(part: &str) -> Result<Pattern, PortError> {
    let mut source = "(?i).*".to_owned();
    for letter in part.chars() {
        let escape = if r"\.+*?()|[]{}^$".contains(letter) {
            "\\"
        } else {
            ""
        };
        // Writing to memory cannot fail.
        let _ = write!(source, "{escape}{letter}");
    }
    source.push_str(".*");
    Pattern::new(&source).map_err(|error| PortError::invalid("tags", format!("`tags`: {error}")))
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use spandrel_model::edits::{RulesFile, TenantKey};
    use spandrel_model::ids::TenantId;
    use spandrel_model::query::Statement;

    use super::*;

    #[test]
    fn pairs_are_read_with_and_without_quotes() {
        let pairs = parse_pairs(r#" a=b=c  d="e \"f\"" g= "#).unwrap();
        let expected = [("a", "b=c"), ("d", "e \"f\""), ("g", "")];
        assert_eq!(
            pairs,
            expected.map(|(key, value)| (key.into(), value.into()))
        );
        for wrong in ["a", "a b=c", "=b", "a=\"b", "a=b c"] {
            assert!(parse_pairs(wrong).is_err(), "{wrong}");
        }
    }

    #[test]
    fn a_whole_value_also_finds_its_hash() {
        let rules = RulesFile::parse("- {key: 'guid:id', do: keyed_hash}").unwrap();
        let tenant = TenantId::default();
        let key = TenantKey::new(&[7; 32], &tenant);
        let hashes = rules.stored_forms(Some("guid:id"), "ann", &tenant, &key);
        let text = to_traceql(&[("guid:id".into(), "ann".into())]).unwrap();
        let Ok(Statement::Search(query)) = spandrel_model::traceql::parse(&text) else {
            panic!("{text}");
        };
        let expanded = rules.with_hashes(query, &tenant, &key).to_string();
        assert!(expanded.contains(hashes.first().unwrap()), "{expanded}");
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(32))]
        #[test]
        fn any_text_is_read_or_refused(text in r#"[a=" \\ä]{0,12}"#) {
            let pairs = parse_pairs(&text).unwrap_or_default();
            prop_assert!(pairs.iter().all(|(key, _)| !key.is_empty() && text.contains(key)));
        }

        #[test]
        fn any_pair_becomes_a_query_that_finds_its_text(key in "[!-~]{1,9}", part in "[ -~ä]{0,9}") {
            let text = format!("x{}\n", part.to_uppercase());
            prop_assert!(containing(&part).unwrap().matches(&text));
            let query = to_traceql(&[(key, part)]).unwrap();
            prop_assert!(spandrel_model::traceql::parse(&query).is_ok(), "{}", query);
        }
    }
}
