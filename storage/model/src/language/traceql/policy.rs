//! The part of TraceQL that a sampling policy may use. It is checked on the tokens, because they have places.

use super::lexer::{Kind, token_at};
use super::parser::{Origin, Parser};
use super::{QueryError, words};
use crate::query::{Field, Scope, Spansets, Statement};

const FIELDS: &str = "a policy can read only span. and resource. attributes, name, kind, status, duration and span:parentID";

/// Parses filters that are joined by `&&` and `||`, and counts their regular expressions.
///
/// # Errors
/// As [`parse`](super::parse), and for any other query or a field that the scanner does not report.
pub(crate) fn parse_policy(text: &str) -> Result<(Spansets, usize), QueryError> {
    let statement = Parser::new(text, Origin::Policy)?.statement()?;
    let (mut token, mut is_in_filter, mut patterns) = (token_at(text, 0), false, 0);
    while token.kind != Kind::End {
        let word = text.get(token.span.clone()).unwrap_or_default();
        let refusal = match word {
            "{" | "}" => {
                is_in_filter = word == "{";
                None
            }
            _ if is_in_filter => within_filter(&token.kind, word),
            _ => between_filters(word),
        };
        if let Some(message) = refusal {
            return Err(QueryError::new(text, token.span, message));
        }
        patterns += usize::from(matches!(word, "=~" | "!~"));
        token = token_at(text, token.span.end);
    }
    match statement {
        Statement::Search(spansets) => Ok((spansets, patterns)),
        Statement::Metrics(_) => {
            let message = "a policy needs a filter, not series".to_owned();
            Err(QueryError::new(text, 0..text.len(), message))
        }
    }
}

/// Why a filter may not have a token.
fn within_filter(kind: &Kind, word: &str) -> Option<String> {
    let advice = match kind {
        Kind::Attribute(Some(Scope::Span | Scope::Resource), _) => return None,
        Kind::Attribute(None | Some(Scope::Unscoped), key) => {
            let [span, resource] =
                [Scope::Span, Scope::Resource].map(|scope| Field::Attribute(scope, key.clone()));
            format!("; write {span} or {resource}")
        }
        Kind::Attribute(..) | Kind::EveryAttribute => String::new(),
        Kind::Word if word == "contains" => {
            "; write a pattern, as in name =~ \".*text.*\"".to_owned()
        }
        Kind::Word => match words::meaning(words::INTRINSICS, word)? {
            Field::Name | Field::Kind | Field::Status | Field::Duration | Field::ParentId => {
                return None;
            }
            Field::TraceDuration => "; use the policy type `latency`".to_owned(),
            _ => String::new(),
        },
        _ => return None,
    };
    Some(format!("{FIELDS}, not {word}{advice}"))
}

/// Why a token may not stand outside of the filters.
fn between_filters(word: &str) -> Option<String> {
    Some(match word {
        "&&" | "||" | "(" | ")" => return None,
        "with" => "hints have no effect in a policy; remove with(...)".to_owned(),
        _ if word.contains(['<', '>', '~']) => format!(
            "a policy sees each span alone, so it cannot use {word}; && asks for both spans in one trace"
        ),
        _ => format!(
            "a policy has only filters, joined by && and ||, so it cannot use {word}; the policy type `span_count` counts spans"
        ),
    })
}
