//! Takes the ids out of messages, statements and names, so that texts from one place in a program become equal.

use crate::limits::MAX_SURVEYED_VALUE_BYTES;
use crate::traceql::quoted;

/// Stands for an id, or for the end of a long text.
const GAP: char = '…';
/// A number after one of these words says what happened, and is no id.
const BEFORE_CODES: [&str; 6] = ["http", "status", "code", "errno", "error", "sqlstate"];
const UUID_BYTES: usize = 36;

/// A text with gaps.
#[derive(Debug, Clone, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Template(String);

impl Template {
    /// Leaves out numbers, UUIDs, mail addresses and words that look generated.
    #[must_use]
    pub fn of(text: &str) -> Self {
        let start = beginning(text);
        let (mut template, mut rest, mut previous) = (Self::default(), start, "");
        while let Some(at) = rest.find(|letter: char| letter.is_ascii_alphanumeric()) {
            template.0.push_str(&rest[..at]);
            rest = &rest[at..];
            let known = uuid_length(rest).or_else(|| address_length(rest));
            let (word, after) = rest.split_at(known.unwrap_or_else(|| run_length(rest, b"")));
            let is_index = template.0.ends_with('.') && after.starts_with('.');
            if known.is_some() || is_id(word) && (is_index || !is_code(word, previous)) {
                template.add_gap();
            } else {
                template.0.push_str(word);
            }
            (previous, rest) = (word, after);
        }
        template.0.push_str(rest);
        if start.len() < text.len() {
            // The place of the cut depends on the lengths of the ids, so the template ends well before it.
            let end = template.0.floor_char_boundary(MAX_SURVEYED_VALUE_BYTES / 2);
            template.0.truncate(end);
            template.add_gap();
        }
        template
    }

    /// Also leaves out the texts in single quotes, which are values in SQL. In a message they are often names.
    #[must_use]
    pub fn of_statement(text: &str) -> Self {
        let outside: Vec<&str> = text.split('\'').step_by(2).collect();
        let mut joined = outside.join(&format!("'{GAP}'"));
        if text.matches('\'').count() % 2 == 1 {
            joined.push(GAP);
        }
        Self::of(&without_lists(&joined))
    }

    /// Its text.
    #[must_use]
    pub fn as_str(&self) -> &str {
        &self.0
    }

    /// The TraceQL condition that a field has a text of this form.
    #[must_use]
    pub fn condition(&self, field: &str) -> String {
        if self.0.contains(GAP) {
            format!(
                "{field} =~ {}",
                quoted(&escaped(&self.0).replace(GAP, ".*"))
            )
        } else {
            format!("{field} = {}", quoted(&self.0))
        }
    }

    /// The numbers of a date, an IP address or a list share one gap.
    fn add_gap(&mut self) {
        let joined = self.0.trim_end_matches(['-', '.', ':', ',', ' ']);
        if joined.ends_with(GAP) {
            self.0.truncate(joined.len());
        } else {
            self.0.push(GAP);
        }
    }
}

/// A list of values or parameters becomes one gap, and so do several such rows. Their lengths vary from call to call.
fn without_lists(statement: &str) -> String {
    let is_value = |item: &str| {
        item.trim_start()
            .starts_with(|it: char| it.is_ascii_digit() || "'?$%:@".contains(it))
    };
    let mut parts = statement.split('(');
    let mut folded = parts.next().unwrap_or_default().to_owned();
    for part in parts {
        match part.split_once(')').filter(|(list, _)| {
            list.split(',')
                .all(|it| is_value(it) && !it.trim().contains(' '))
        }) {
            Some((_, rest)) => {
                let before = folded
                    .trim_end()
                    .strip_suffix("(…),")
                    .unwrap_or(&folded)
                    .len();
                folded.truncate(before);
                folded.extend(["(…)", rest]);
            }
            None => folded.extend(["(", part]),
        }
    }
    folded
}

/// A regular expression for exactly this text.
#[must_use]
pub fn escaped(text: &str) -> String {
    let mut pattern = String::with_capacity(text.len());
    for letter in text.chars() {
        if r"\.+*?()|[]{}^$".contains(letter) {
            pattern.push('\\');
        }
        pattern.push(letter);
    }
    pattern
}

fn beginning(text: &str) -> &str {
    &text[..text.floor_char_boundary(MAX_SURVEYED_VALUE_BYTES)]
}

/// A text of bounded length, which says if it was cut.
#[must_use]
pub fn shortened(text: &str) -> String {
    match beginning(text) {
        start if start.len() < text.len() => format!("{start}{GAP}"),
        whole => whole.to_owned(),
    }
}

/// The text if all are equal, because then its numbers are no ids. Otherwise their template.
#[must_use]
pub fn common<'a>(mut texts: impl Iterator<Item = &'a String>, template: &Template) -> String {
    let first = texts
        .next()
        .filter(|first| texts.all(|text| text == *first));
    first.unwrap_or(&template.0).clone()
}

/// Names such as `v2`, `utf8` and `base64` have few digits, at their end.
fn is_id(word: &str) -> bool {
    let is_digit = |letter: char| letter.is_ascii_digit();
    let digits = word.matches(is_digit).count();
    let is_hexadecimal = word.bytes().all(|byte| byte.is_ascii_hexdigit());
    let is_mixed = word.trim_end_matches(is_digit).contains(is_digit);
    let is_long = word.len() >= 8;
    word.starts_with(is_digit)
        || digits >= 3
        || is_long && (is_hexadecimal || is_mixed && digits >= 2)
}

fn is_code(word: &str, previous: &str) -> bool {
    let is_announced = BEFORE_CODES
        .iter()
        .any(|one| one.eq_ignore_ascii_case(previous));
    is_announced && word.len() <= 5
}

/// The length of the letters, digits and `signs` with which a text begins.
fn run_length(text: &str, signs: &[u8]) -> usize {
    let belongs = |byte: &u8| byte.is_ascii_alphanumeric() || signs.contains(byte);
    text.bytes().take_while(belongs).count()
}

fn uuid_length(text: &str) -> Option<usize> {
    let fits = |(at, byte): (usize, u8)| match at {
        8 | 13 | 18 | 23 => byte == b'-',
        _ => byte.is_ascii_hexdigit(),
    };
    text.get(..UUID_BYTES)?
        .bytes()
        .enumerate()
        .all(fits)
        .then_some(UUID_BYTES)
}

fn address_length(text: &str) -> Option<usize> {
    // RFC 5321 allows 64 bytes before the sign.
    let name = run_length(&text[..text.floor_char_boundary(64)], b"._+-");
    let host = text[name..].strip_prefix('@')?;
    let host = host[..run_length(host, b".-")].trim_end_matches('.');
    host.contains('.').then_some(name + 1 + host.len())
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn ids_go_and_names_stay() {
        for (text, expected) in [
            (
                "user 78, order abcdefab-abcd-40e7-aba4-f66993c3465e",
                "user …, order …",
            ),
            (
                "no table reviews_v2 in sqlite3",
                "no table reviews_v2 in sqlite3",
            ),
            ("10.0.3.7:5432 took 1.5s", "… took …"),
            (
                "ann.lee@example.com is not cus_Nf4rFeU9fN",
                "… is not cus_…",
            ),
            ("status 503 for /users/503", "status 503 for /users/…"),
            ("inbox.17.status.0.id", "inbox.….status.….id"),
            ("KeyError: 'email'", "KeyError: 'email'"),
            ("订单42不存在", "订单…不存在"),
        ] {
            assert_eq!(Template::of(text).as_str(), expected);
        }
        let statement = Template::of_statement("a = 'Ann' AND b IN (1, 2, 3)");
        assert_eq!(
            statement.condition("f"),
            r#"f =~ "a = '.*' AND b IN \\(.*\\)""#
        );
        for list in ["(?)", "($1, $2, $3)", "('a', %s), ('b', %s)"] {
            let statement =
                Template::of_statement(&format!("t (a, b) VALUES {list} RETURNING count(*)"));
            assert_eq!(statement.as_str(), "t (a, b) VALUES (…) RETURNING count(*)");
        }
        let long = |id| Template::of(&format!("order {id} {}", "is bad ".repeat(500)));
        assert_eq!(long(1), long(12_345));
    }

    proptest! {
        #[test]
        fn a_template_matches_its_text(text in "[a-c0-2é…'@.,()? -]{0,40}") {
            for template in [Template::of(&text), Template::of_statement(&text)] {
                let parts: Vec<&str> = template.0.split(GAP).collect();
                prop_assert!(text.starts_with(parts[0]) && text.ends_with(parts[parts.len() - 1]));
                let rest = parts.iter().try_fold(&*text, |rest, part| Some(rest.split_once(part)?.1));
                prop_assert!(rest.is_some());
            }
        }
    }
}
