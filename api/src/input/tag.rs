//! Conditions on one attribute, such as `key=value`, `key != "value"`, `key=/pay/*` and `key>=500`.
//!
//! The literal reading takes every sign except a comparison with a number as part of the key or the value. Attributes can
//! contain such signs, so a `tag` finds both what it says literally and what it means.

use spandrel_model::batch::{SpanKind, StatusCode};
use spandrel_model::error::PortError;
use spandrel_model::predicate::{Check, Comparison, Number, NumberCondition, Predicate, Test};
use spandrel_model::query::{Field, Pattern};

/// The kinds that a search can name.
pub(crate) const KINDS: [SpanKind; 5] = [
    SpanKind::Internal,
    SpanKind::Server,
    SpanKind::Client,
    SpanKind::Producer,
    SpanKind::Consumer,
];
pub(super) const STATUSES: [StatusCode; 3] = [StatusCode::Error, StatusCode::Ok, StatusCode::Unset];

/// The sign between a key and a value.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Operator {
    Compare(Comparison),
    Matches,
    Mismatches,
}

/// The spellings of operators. Each comes before those that it begins with.
const OPERATORS: [(&str, Operator); 9] = [
    ("=~", Operator::Matches),
    ("!~", Operator::Mismatches),
    ("!=", Operator::Compare(Comparison::NotEqual)),
    ("<=", Operator::Compare(Comparison::AtMost)),
    (">=", Operator::Compare(Comparison::AtLeast)),
    ("==", Operator::EQUAL),
    ("=", Operator::EQUAL),
    ("<", Operator::Compare(Comparison::Less)),
    (">", Operator::Compare(Comparison::Greater)),
];

/// The marks that may enclose a text. Chat programs and word processors turn straight ones into curly ones.
const QUOTES: [(char, char); 5] = [('"', '"'), ('\'', '\''), ('`', '`'), ('“', '”'), ('‘', '’')];

impl Operator {
    pub(super) const EQUAL: Self = Self::Compare(Comparison::Equal);
    pub(super) const NOT_EQUAL: Self = Self::Compare(Comparison::NotEqual);

    /// The operator at the start of a text, and the rest.
    pub(super) fn strip(text: &str) -> Option<(Self, &str)> {
        let mut operators = OPERATORS.iter();
        operators.find_map(|(sign, operator)| Some((*operator, text.strip_prefix(sign)?)))
    }

    /// Its spelling in TraceQL.
    pub(super) fn sign(self) -> &'static str {
        let spelling = OPERATORS.iter().rfind(|(_, operator)| *operator == self);
        spelling.map_or("=", |(sign, _)| sign)
    }

    /// True for `<`, `<=`, `>=` and `>`.
    pub(super) fn is_order(self) -> bool {
        matches!(self, Self::Compare(_)) && self != Self::EQUAL && self != Self::NOT_EQUAL
    }
}

/// Reads the parameter `tag`.
pub(crate) fn read_tag(tag: &str) -> Result<Predicate, PortError> {
    let meant = split(tag).map(|(key, operator, value)| attribute(&key, operator, &value));
    let (literal, meant) = match (literal(tag), meant) {
        (Some(literal), Some(Ok(meant))) => (Predicate::Test(literal), meant),
        (Some(literal), _) => return Ok(literal.into()),
        (None, Some(Ok(meant))) => return Ok(meant),
        (None, Some(Err(fault))) => {
            return Err(PortError::invalid("tag", format!("`tag`: {fault}")));
        }
        (None, None) => {
            let message = "`tag` must be key=value, key!=value, key=~pattern or key>=number, for example \
                           http.route=/cart";
            return Err(PortError::invalid("tag", message));
        }
    };
    let mut readings = match meant {
        Predicate::Any(readings) => readings,
        meant => vec![meant],
    };
    // The store itself tries each separator of the literal reading as the end of the key.
    let is_literal = |reading: &Predicate| match reading {
        Predicate::Test(Test::Tag(one)) => one.key.len() + 1 + one.value.len() == tag.len(),
        other => *other == literal,
    };
    readings.retain(|reading| !is_literal(reading));
    if readings.is_empty() {
        return Ok(literal);
    }
    readings.insert(0, literal);
    Ok(Predicate::Any(readings))
}

/// The literal reading. It splits `key:value` or `key=value` at the first separator. A comparison sign before
/// the separators makes it a comparison, if a number follows.
pub(crate) fn literal(tag: &str) -> Option<Test> {
    // A key such as `:authority` may begin with a separator.
    let first = |signs: &[char]| {
        let mut ends = tag.match_indices(signs);
        ends.find(|(end, _)| *end > 0)
            .map(|(end, _)| tag.split_at(end))
    };
    if let Some((key, rest)) = first(&[':', '=', '<', '>'])
        && let Some((operator, number)) = Operator::strip(rest)
        && operator.is_order()
        && let Ok(Predicate::Test(test)) = attribute(key.trim_end(), operator, number)
    {
        return Some(test);
    }
    let (key, rest) = first(&[':', '='])?;
    Some(Test::tag(key, rest.get(1..)?))
}

/// The key, the operator and the value, without blanks and quotes around them.
fn split(tag: &str) -> Option<(String, Operator, String)> {
    let signs = || tag.char_indices().skip(1);
    let at_operator = signs().find_map(|(at, _)| {
        let (key, rest) = tag.split_at(at);
        Operator::strip(rest).map(|(operator, value)| (key.trim(), operator, value))
    });
    // A colon may be part of the key, as in `aws:stack!=a`, or end it, as in `url:/pay?a=b`.
    let at_operator = at_operator.filter(|(key, ..)| !key.contains(':') || is_key(key));
    let (key, operator, value) = at_operator.or_else(|| {
        let (at, _) = signs().find(|(_, sign)| *sign == ':')?;
        Some((tag.get(..at)?.trim(), Operator::EQUAL, tag.get(at + 1..)?))
    })?;
    let key = unquoted(key);
    (!key.is_empty()).then(|| (key, operator, unquoted(value.trim())))
}

/// Whether a word looks like the key of an attribute, and not like an address.
pub(super) fn is_key(word: &str) -> bool {
    let is_start = |letter: char| letter.is_alphabetic() || "_.:@".contains(letter);
    word.starts_with(is_start) && word.chars().all(is_in_key) && !word.contains(":/")
}

pub(super) fn is_in_key(letter: char) -> bool {
    letter.is_alphanumeric() || "_.:@-/".contains(letter)
}

/// The quoted text at the start, and the rest. A backslash escapes the closing mark and itself, and otherwise stays,
/// because patterns need it.
pub(super) fn strip_quoted(text: &str) -> Option<(String, &str)> {
    let mut letters = text.chars();
    let first = letters.next()?;
    let (_, close) = QUOTES.into_iter().find(|(open, _)| *open == first)?;
    let mut inner = String::new();
    loop {
        match letters.next()? {
            letter if letter == close => return Some((inner, letters.as_str())),
            '\\' if letters.as_str().starts_with([close, '\\']) => inner.extend(letters.next()),
            letter => inner.push(letter),
        }
    }
}

/// The text without the quotes that enclose all of it.
pub(crate) fn unquoted(text: &str) -> String {
    match strip_quoted(text) {
        Some((inner, "")) => inner,
        _ => text.to_owned(),
    }
}

/// The meaning of a condition on an attribute. The error is a clause that says why it means nothing.
pub(super) fn attribute(key: &str, operator: Operator, value: &str) -> Result<Predicate, String> {
    let pattern = match operator {
        Operator::Compare(comparison) if operator.is_order() => {
            let number = value.trim().parse().ok().and_then(Number::new);
            let condition = NumberCondition {
                key: key.to_owned(),
                comparison,
                number: number
                    .ok_or_else(|| format!("a number must follow `{}`", operator.sign()))?,
            };
            return Ok(Test::Number(condition).into());
        }
        Operator::Compare(_) => wildcards(value),
        Operator::Matches | Operator::Mismatches => Some(value.to_owned()),
    };
    let pattern = pattern.as_deref().map(compiled).transpose()?;
    let property = property(key, value, pattern.as_ref());
    let exists = || Predicate::from(Test::Exists(key.to_owned()));
    let has_value = match pattern {
        Some(_) if value == "*" => exists(),
        Some(pattern) => Test::Pattern(Some(key.to_owned()), pattern).into(),
        None => Test::tag(key, value).into(),
    };
    let is_negated = [Operator::NOT_EQUAL, Operator::Mismatches].contains(&operator);
    Ok(match (property, is_negated) {
        (None, false) => has_value,
        (None, true) if value == "*" => not(has_value),
        (None, true) => Predicate::All(vec![exists(), not(has_value)]),
        (Some(property), false) => Predicate::Any(vec![has_value, property]),
        (Some(property), true) => not(Predicate::Any(vec![has_value, property])),
    })
}

/// The condition on a property of the span that Jaeger and Zipkin show as an attribute with this key.
pub(super) fn property(key: &str, value: &str, pattern: Option<&Pattern>) -> Option<Predicate> {
    let is = |word: &str| value.eq_ignore_ascii_case(word);
    let failed = || Predicate::from(Test::Status(StatusCode::Error));
    let test = match key {
        "error" if is("true") => return Some(failed()),
        "error" if is("false") => {
            let marked = Test::tag(key, "true").into();
            return Some(not(Predicate::Any(vec![marked, failed()])));
        }
        "otel.status_code" => Test::Status(STATUSES.into_iter().find(|one| is(one.as_str()))?),
        "span.kind" => Test::Kind(KINDS.into_iter().find(|one| is(one.as_str()))?),
        "otel.status_description" => {
            let check = match pattern {
                _ if value == "*" => Check::Compare(Comparison::NotEqual, "".into()),
                Some(pattern) => Check::Matches(pattern.clone()),
                None => Check::Compare(Comparison::Equal, value.into()),
            };
            Test::Field(Field::StatusMessage, check)
        }
        _ => return None,
    };
    Some(test.into())
}

/// The regular expression for a text in which `*` stands for any characters; `None` if it has no `*`.
pub(super) fn wildcards(text: &str) -> Option<String> {
    let mut pattern = String::new();
    for letter in text.chars() {
        match letter {
            '*' => pattern.push('.'),
            letter if r"\.+?()|[]{}^$".contains(letter) => pattern.push('\\'),
            _ => {}
        }
        pattern.push(letter);
    }
    text.contains('*').then_some(pattern)
}

pub(super) fn compiled(source: &str) -> Result<Pattern, String> {
    Pattern::new(source).map_err(|error| format!("the pattern cannot be used: {error}"))
}

fn not(predicate: Predicate) -> Predicate {
    Predicate::Not(Box::new(predicate))
}

#[cfg(test)]
#[path = "tag_test.rs"]
mod tests;
