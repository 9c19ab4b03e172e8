//! Splits a query into tokens. It never fails: what it cannot read is a token too, so that unfinished text has tokens.

use std::ops::Range;

use super::literal::{self, Numeral};
use super::words::SCOPES;
use crate::query::Scope;

/// Each symbol stands before those that it begins with.
const SYMBOLS: &[&str] = &[
    "!>>", "!<<", "&>>", "&<<", "&&", "||", ">>", "<<", "!>", "!<", "!~", "&>", "&<", "&~", "=~",
    "!=", ">=", "<=", "=", ">", "<", "~", "!", "|", "{", "}", "(", ")", ",", "+", "-", "*", "/",
    "%", "^",
];

/// The symbols of other languages, with advice.
const FOREIGN: &[(&str, &str)] = &[
    ("==", "== is no operator; write ="),
    ("!==", "!== is no operator; write !="),
    ("<>", "<> is no operator; write !="),
    ("=>", "=> is no operator; write >="),
    ("=<", "=< is no operator; write <="),
    ("~=", "~= is no operator; write =~"),
    (":", ": is no operator; write ="),
    (
        "[",
        "there are no lists; write span.a = 1 || span.a = 2, or span.a =~ \"x|y\"",
    ),
];

#[derive(Debug, Clone, PartialEq)]
pub(super) struct Token {
    pub(super) kind: Kind,
    pub(super) span: Range<usize>,
}

#[derive(Debug, Clone, PartialEq)]
pub(super) enum Kind {
    Symbol,
    /// An intrinsic, a named constant, a function, or a mistake.
    Word,
    /// A key in a scope, or after `any.` in all of them.
    Attribute(Option<Scope>, String),
    /// `.*`
    EveryAttribute,
    Text(String),
    Numeral(Numeral),
    /// Why this is no token.
    Invalid(String),
    End,
}

/// The first token at or after the byte `from`.
pub(super) fn token_at(text: &str, from: usize) -> Token {
    let rest = skip_blanks(text.get(from..).unwrap_or_default());
    let start = text.len() - rest.len();
    let (kind, length) = read(rest);
    let span = start..start + length;
    Token { kind, span }
}

/// Skips white space and comments. A comment without an end stays.
fn skip_blanks(mut text: &str) -> &str {
    loop {
        text = text.trim_start();
        let block = text
            .strip_prefix("/*")
            .and_then(|rest| rest.split_once("*/"));
        if let Some((_, rest)) = block {
            text = rest;
        } else if text.starts_with("//") {
            text = text.trim_start_matches(|c| c != '\n');
        } else {
            return text;
        }
    }
}

/// Whether blanks and comments end within a comment.
pub(super) fn ends_in_comment(blanks: &str) -> bool {
    skip_blanks(&format!("{blanks}x")) != "x"
}

/// The token that `text` begins with, and its length.
fn read(text: &str) -> (Kind, usize) {
    let Some(first) = text.chars().next() else {
        return (Kind::End, 0);
    };
    let digits = text.strip_prefix('.').unwrap_or(text);
    if digits.starts_with(|c: char| c.is_ascii_digit()) {
        return numeral(text);
    }
    if let Some((prefix, scope)) = scope_of(text) {
        return attribute(text, prefix, scope);
    }
    match first {
        '"' | '`' => {
            let (content, length) = quoted_text(text);
            (content.map_or_else(Kind::Invalid, Kind::Text), length)
        }
        '\'' | '\u{201c}' | '\u{201d}' | '\u{201e}' | '\u{2018}' => {
            let message =
                "text needs straight double quotes or backticks, as in \"text\"".to_owned();
            let length = match first {
                '\'' => literal::quoted_length(text).unwrap_or(text.len()),
                _ => first.len_utf8(),
            };
            (Kind::Invalid(message), length)
        }
        c if c.is_alphabetic() || c == '_' => {
            let is_part = |c: char| c.is_alphanumeric() || matches!(c, '_' | '.' | ':');
            (Kind::Word, length_of(text, is_part))
        }
        c => symbol(text, c),
    }
}

/// The scope that `text` begins with, and how it is written.
pub(super) fn scope_of(text: &str) -> Option<(&'static str, Option<Scope>)> {
    SCOPES
        .iter()
        .find(|(prefix, _)| text.starts_with(prefix))
        .copied()
}

/// Whether a character continues a key. So do `-`, `+`, `*` and `/`, as in Tempo: headers are keys.
pub(super) fn continues_key(c: char) -> bool {
    !c.is_whitespace() && !"{}()=~!<>&|^,\"".contains(c)
}

fn length_of(text: &str, is_part: impl Fn(char) -> bool) -> usize {
    text.find(|c| !is_part(c)).unwrap_or(text.len())
}

fn symbol(text: &str, first: char) -> (Kind, usize) {
    if text.starts_with("/*") {
        let message = "the comment has no end; close it with */".to_owned();
        return (Kind::Invalid(message), text.len());
    }
    if let Some((foreign, advice)) = FOREIGN
        .iter()
        .find(|(foreign, _)| text.starts_with(foreign))
    {
        return (Kind::Invalid((*advice).to_owned()), foreign.len());
    }
    if let Some(symbol) = SYMBOLS.iter().find(|symbol| text.starts_with(**symbol)) {
        return (Kind::Symbol, symbol.len());
    }
    let message = match first {
        '&' => "& is no operator; write &&".to_owned(),
        c => format!("{c:?} has no meaning here; text needs double quotes"),
    };
    (Kind::Invalid(message), first.len_utf8())
}

fn numeral(text: &str) -> (Kind, usize) {
    let is_part = |c: char| c.is_alphanumeric() || matches!(c, '.' | '_');
    let (word, rest) = text.split_at(length_of(text, is_part));
    let exponent = rest
        .strip_prefix(['+', '-'])
        .filter(|_| word.ends_with(['e', 'E']));
    let length = word.len() + exponent.map_or(0, |digits| 1 + length_of(digits, is_part));
    let numeral = literal::numeral(text.split_at(length).0);
    (numeral.map_or_else(Kind::Invalid, Kind::Numeral), length)
}

/// The content of the quoted text that `text` begins with, and its length with the quotes.
fn quoted_text(text: &str) -> (Result<String, String>, usize) {
    let Some(length) = literal::quoted_length(text) else {
        return (Err("the text has no closing quote".to_owned()), text.len());
    };
    let inner = text.get(1..length - 1).unwrap_or_default();
    if text.starts_with('`') {
        return (Ok(inner.to_owned()), length);
    }
    (literal::unescaped(inner), length)
}

/// The mode for attribute names: plain and quoted parts follow each other, as in `span.header."x y"`.
fn attribute(text: &str, prefix: &str, scope: Option<Scope>) -> (Kind, usize) {
    let mut key = String::new();
    let mut length = prefix.len();
    loop {
        let rest = text.split_at(length).1;
        let (plain, rest) = rest.split_at(length_of(rest, continues_key));
        key.push_str(plain);
        length += plain.len();
        if !rest.starts_with('"') {
            break;
        }
        let (content, of_part) = quoted_text(rest);
        length += of_part;
        match content {
            Ok(content) => key.push_str(&content),
            Err(message) => return (Kind::Invalid(message), length),
        }
    }
    let kind = match text.get(prefix.len()..length).unwrap_or_default() {
        "" => Kind::Invalid(format!(
            "the key is missing after the dot, as in {prefix}http.route"
        )),
        "*" if matches!(scope, None | Some(Scope::Unscoped)) => Kind::EveryAttribute,
        "*" => Kind::Invalid("every attribute is .*, without a scope".to_owned()),
        _ => Kind::Attribute(scope, key),
    };
    (kind, length)
}
