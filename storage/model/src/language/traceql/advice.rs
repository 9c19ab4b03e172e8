//! What to write instead of the usual mistakes.

use super::literal::quoted;
use super::term::Type;
use super::words::{CONSTANTS, FUNCTIONS, INTRINSICS, RANKS, SCOPES, STAGES};

/// Characters of the query that a message repeats at most.
const EXCERPT_CHARS: usize = 60;

pub(super) const LOOSE_ONLY: &str = "any.key, .* and contains() are only for conditions with a constant, as in \
     { any.key = \"x\" }; here, name an attribute such as span.key or .key";

pub(super) const TOO_LARGE: &str =
    "the number is too large; write it as a float, such as 1e30, or as text in double quotes";

/// A part of the query for a message, shortened.
pub(super) fn shortened(source: &str) -> String {
    match source.char_indices().nth(EXCERPT_CHARS) {
        Some((end, _)) => format!("{}…", source.split_at(end).0),
        None => source.to_owned(),
    }
}

/// The same in quotes, unless it has its own.
pub(super) fn excerpt(source: &str) -> String {
    let short = shortened(source);
    if source.starts_with(['"', '`']) {
        return short;
    }
    format!("\"{short}\"")
}

/// Advice for a word that is an operator in other languages.
pub(super) fn for_operator_word(word: &str) -> Option<String> {
    let instead = match word.to_ascii_lowercase().as_str() {
        "and" => "&&",
        "or" => "||",
        "not" => "!= or !(…)",
        "in" => "=~ \"a|b\", or join comparisons with ||",
        "like" | "contains" => "=~ \".*text.*\"",
        "is" | "exists" => "= nil or != nil",
        _ => return None,
    };
    Some(format!("\"{word}\" is no operator; write {instead}"))
}

/// Advice for an unknown word in the place of a field.
pub(super) fn for_field(word: &str) -> String {
    if let Some(advice) = for_operator_word(word) {
        return advice;
    }
    if word == "parent" || word.starts_with("parent.") {
        return "the scope parent is not supported; write { the parent's condition } > { the span's condition }"
            .to_owned();
    }
    format!(
        "{} is no field; did you mean {}?",
        excerpt(word),
        shortened(&meant_field(word))
    )
}

fn meant_field(word: &str) -> String {
    let plain = letters(word);
    let usual = match plain.as_str() {
        "service" | "servicename" => ".service.name",
        "operation" | "operationname" => "name",
        "message" => "statusMessage",
        "null" | "none" => "nil",
        _ => "",
    };
    if !usual.is_empty() {
        return usual.to_owned();
    }
    let intrinsics = || INTRINSICS.iter().map(|(name, _)| *name);
    let mut names = intrinsics().chain(CONSTANTS.iter().map(|(name, _)| *name));
    if let Some(name) = names.find(|name| letters(name) == plain) {
        return name.to_owned();
    }
    let (first, key) = word.split_once(['.', ':']).unwrap_or(("", word));
    let has_colon = !first.is_empty() && word.split_at(first.len()).1.starts_with(':');
    let is_near = |name: &&str| {
        let last = name.rsplit(':').next().unwrap_or(name);
        is_misspelling(&plain, &letters(name))
            || (first.is_empty() || has_colon) && letters(last) == letters(key)
    };
    if let Some(name) = intrinsics().find(is_near) {
        return name.to_owned();
    }
    let first = letters(first);
    let is_scope =
        |prefix: &str| first == letters(prefix) || is_misspelling(&first, &letters(prefix));
    match SCOPES
        .iter()
        .find(|(prefix, _)| !first.is_empty() && is_scope(prefix))
    {
        Some((prefix, _)) => format!("{prefix}{key}"),
        None => format!(".{word}"),
    }
}

/// Advice for a word without quotes that is compared with something of this type.
pub(super) fn for_value(word: &str, other: Type) -> String {
    let found = excerpt(word);
    match other {
        Type::Status | Type::Kind => {
            format!("{found} is not {}; write {}", other.noun(), choices(other))
        }
        _ if matches!(letters(word).as_str(), "null" | "none") => {
            format!("{found} is no value; write nil")
        }
        Type::Number | Type::Bool => for_field(word),
        _ => format!(
            "text needs double quotes: write {}",
            quoted(&shortened(word))
        ),
    }
}

/// The named constants of a type, as a phrase.
pub(super) fn choices(of: Type) -> String {
    let constants = CONSTANTS
        .iter()
        .filter(|(_, value)| Type::of_value(value) == of);
    let names: Vec<&str> = constants.map(|(name, _)| *name).collect();
    format!("one of {}", names.join(", "))
}

/// Advice for an unknown word after `|`.
pub(super) fn for_stage(word: &str) -> String {
    let known = || STAGES.iter().chain(FUNCTIONS).copied();
    let plain = letters(word);
    let is_near = |name: &&str| plain == letters(name) || is_misspelling(&plain, &letters(name));
    let found = excerpt(word);
    match known()
        .chain(RANKS.iter().map(|(name, _)| *name))
        .find(is_near)
    {
        Some(name) => format!("{found} is no stage; did you mean {name}()?"),
        None => format!(
            "{found} is no stage; write a filter in braces or one of {}",
            known().collect::<Vec<_>>().join(", ")
        ),
    }
}

/// The message for a regular expression that does not compile.
pub(super) fn for_pattern(source: &str, reason: &str) -> String {
    let advice = if source.starts_with('*') {
        "; for any text, write .*"
    } else {
        ""
    };
    if reason.starts_with("is ") {
        return format!("{} {reason}{advice}", quoted(&shortened(source)));
    }
    reason.to_owned()
}

/// The letters and digits of a name, in lowercase.
fn letters(name: &str) -> String {
    let kept = name.chars().filter(|c| c.is_alphanumeric());
    kept.flat_map(char::to_lowercase).collect()
}

/// Whether a word differs from a name by one wrong, missing or extra letter, or by two swapped ones. Too many words
/// are that near to a short name.
fn is_misspelling(word: &str, name: &str) -> bool {
    let same = word
        .bytes()
        .zip(name.bytes())
        .take_while(|(a, b)| a == b)
        .count();
    let rests = (
        word.as_bytes().split_at(same).1,
        name.as_bytes().split_at(same).1,
    );
    name.len() > 4
        && match rests {
            ([a, b, word @ ..], [c, d, name @ ..]) if (a, b) == (d, c) && word == name => true,
            (word, name) => {
                let (shorter_word, shorter_name) = (word.get(1..), name.get(1..));
                shorter_word == shorter_name
                    || shorter_word == Some(name)
                    || shorter_name == Some(word)
            }
        }
}
