//! Splits typed text into conditions and the words between them.

use super::clause::Clause;
use crate::input::tag::{Operator, is_in_key, is_key, strip_quoted};

/// Names that other tools follow with a colon, as in `service:cart`. After any other word a colon is plain text.
const NAMES_BEFORE_COLON: [&str; 4] = ["service:", "operation:", "status:", "kind:"];

/// A part of a text.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Piece<'t> {
    Clause(Clause<'t>),
    Words(&'t str),
    /// `or` or `||` between two conditions.
    Or,
}

/// The pieces of a text, in its order.
pub(super) fn pieces(text: &str) -> Vec<Piece<'_>> {
    let mut pieces = Vec::new();
    let mut rest = text.trim_start();
    while !rest.is_empty() {
        if !pieces.is_empty()
            && let Some((is_or, after)) = next_clause(rest)
        {
            pieces.extend(is_or.then_some(Piece::Or));
            rest = after;
        }
        let start = text.len() - rest.len();
        let (piece, after) = match head(rest) {
            Some((key, operator, value)) => {
                let is_word = operator.is_order() || ["status", "kind"].contains(&key);
                let (value, after) = split_value(value, is_word);
                let place = start..text.len() - after.len();
                let clause = Clause {
                    key,
                    operator,
                    value,
                    place,
                };
                (Piece::Clause(clause), after)
            }
            None => {
                let (words, after) = split_value(rest, false);
                (Piece::Words(words), after)
            }
        };
        pieces.push(piece);
        rest = after.trim_start_matches(|letter: char| letter == ',' || letter.is_whitespace());
    }
    pieces
}

/// The key and the operator of the condition with which a text begins, and the rest, which is not empty.
fn head(text: &str) -> Option<(&str, Operator, &str)> {
    let mut names = NAMES_BEFORE_COLON.iter();
    if let Some((name, value)) = names.find_map(|name| Some((name, text.strip_prefix(name)?))) {
        let has_value = value.starts_with(|letter: char| !letter.is_whitespace());
        return has_value.then(|| (name.trim_end_matches(':'), Operator::EQUAL, value));
    }
    let (key, rest) = text.split_at(text.find(|letter| !is_in_key(letter))?);
    let (operator, value) = Operator::strip(rest.trim_start()).filter(|_| is_key(key))?;
    let value = value.trim_start();
    // Neither `List<String>` nor the end of base64 is a condition.
    let is_value = |first: char| {
        first != '=' && (!operator.is_order() || first.is_ascii_digit() || "+-.\"'".contains(first))
    };
    value
        .starts_with(is_value)
        .then_some((key, operator, value))
}

/// If a condition follows, perhaps behind `and` or `or`: whether it is an alternative, and the text from its key on.
fn next_clause(text: &str) -> Option<(bool, &str)> {
    let (word, after_word) = text.split_once(char::is_whitespace).unwrap_or((text, ""));
    let (is_or, rest) = match text.split_at_checked(2) {
        Some((sign @ ("&&" | "||"), rest)) => (sign == "||", rest),
        _ if word.eq_ignore_ascii_case("and") => (false, after_word),
        _ if word.eq_ignore_ascii_case("or") => (true, after_word),
        _ => (false, text),
    };
    let rest = rest.trim_start();
    head(rest).map(|_| (is_or, rest))
}

/// Splits off a value, which has at least one character: a quoted text, or all up to the next condition, but no more
/// than a word if `is_word`.
fn split_value(text: &str, is_word: bool) -> (&str, &str) {
    let is_end = |letter: char| letter.is_whitespace() || ",&|".contains(letter);
    if let Some((_, rest)) = strip_quoted(text)
        && rest.chars().next().is_none_or(is_end)
    {
        return text.split_at(text.len() - rest.len());
    }
    let mut letters = text.char_indices().skip(1).zip(text.chars());
    let next = letters.find(|((at, letter), before)| {
        let rest = text.split_at(*at).1;
        let begins_word = before.is_whitespace() && !letter.is_whitespace();
        let is_sign = rest.starts_with("&&") || rest.starts_with("||");
        (begins_word && is_word) || ((begins_word || is_sign) && next_clause(rest).is_some())
    });
    let Some(((at, _), _)) = next else {
        return text.split_at(text.trim_end().len());
    };
    let value = text.split_at(at).0.trim_end();
    let without_comma = value.strip_suffix(',').filter(|value| !value.is_empty());
    text.split_at(without_comma.unwrap_or(value).len())
}
