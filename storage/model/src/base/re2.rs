//! Translates the regular expressions of the Collector and of TraceQL (Go's `regexp`, the syntax of RE2) for the `regex` crate.
//!
//! Both match in linear time and agree on most of the syntax. The translation handles these differences:
//! - a brace that does not start a repetition is text: `/users/{id}`;
//! - every punctuation mark may be escaped (`\/`, `\_`, `\<`), `\Q...\E` quotes text, `\101` is an octal number;
//! - `\d`, `\w`, `\s` and `\b` match ASCII only;
//! - in a character class, `[`, `&&`, `--` and `~~` are text.
//!
//! The result for a pattern that Go refuses is unspecified: no Collector runs with one.

use regex::{Regex, RegexBuilder};

use crate::limits::{MAX_REGEX_BYTES, MAX_REGEX_DEPTH};

/// Compiles an expression of the `regex` crate within the limits.
pub(crate) fn compile(source: &str) -> Result<Regex, regex::Error> {
    compile_within(source, MAX_REGEX_BYTES)
}

/// The same with another limit for the compiled form, and for the automaton that is built while it matches.
pub(crate) fn compile_within(source: &str, most_bytes: usize) -> Result<Regex, regex::Error> {
    RegexBuilder::new(source)
        .size_limit(most_bytes)
        .dfa_size_limit(most_bytes)
        .nest_limit(MAX_REGEX_DEPTH)
        .build()
}

/// Says in one line why an expression does not compile.
pub(crate) fn message(error: &regex::Error) -> String {
    match error {
        regex::Error::CompiledTooBig(limit) => {
            format!("the regular expression is too large: compiled, it exceeds {limit} bytes")
        }
        // The last line has the reason; the others show the position.
        other => {
            let message = other.to_string();
            let last = message.lines().last().unwrap_or_default();
            let reason = last.trim_start_matches("error: ");
            format!("is not a regular expression: {reason}")
        }
    }
}

/// Returns the equivalent expression for the `regex` crate.
pub(crate) fn translate(pattern: &str) -> String {
    let mut translation = Translation {
        rest: pattern,
        out: String::with_capacity(pattern.len()),
    };
    while let Some(c) = translation.next() {
        match c {
            '\\' => translation.escape(),
            '[' => translation.class(),
            '{' if !is_repetition(translation.rest) => translation.out.push_str("\\{"),
            '(' => translation.group(),
            c => translation.out.push(c),
        }
    }
    translation.out
}

struct Translation<'p> {
    rest: &'p str,
    out: String,
}

impl Translation<'_> {
    fn next(&mut self) -> Option<char> {
        let c = self.rest.chars().next()?;
        self.skip(c.len_utf8());
        Some(c)
    }

    /// Skips this many bytes, which must end at a character boundary.
    fn skip(&mut self, bytes: usize) {
        self.rest = self.rest.get(bytes..).unwrap_or_default();
    }

    /// Removes the name of a group: it does not affect what matches, and Go allows names that the crate refuses.
    fn group(&mut self) {
        self.out.push('(');
        let name = ["?P<", "?<"]
            .iter()
            .find_map(|start| self.rest.strip_prefix(start));
        if let Some(name) = name {
            self.rest = name
                .trim_start_matches(is_name_character)
                .trim_start_matches('>');
        }
    }

    /// Translates an escape outside of a character class, after its backslash.
    fn escape(&mut self) {
        if let Some(rest) = self.rest.strip_prefix('Q') {
            let (text, rest) = rest.split_once("\\E").unwrap_or((rest, ""));
            text.chars().for_each(|c| self.text(c));
            self.rest = rest;
            return;
        }
        if let Some(class) = self.ascii_class() {
            self.out.push_str(&format!("[{class}]"));
            return;
        }
        if self.unicode_class() {
            return;
        }
        if let Some(c) = self.escaped() {
            self.text(c);
            return;
        }
        match self.next() {
            Some(c @ ('b' | 'B')) => self.out.push_str(&format!("(?-u:\\{c})")),
            // `\A` and `\z` are the same in both; all other escapes are errors in both.
            other => {
                self.out.push('\\');
                self.out.extend(other);
            }
        }
    }

    /// Translates a character class, after its opening bracket.
    fn class(&mut self) {
        self.out.push('[');
        if let Some(rest) = self.rest.strip_prefix('^') {
            self.rest = rest;
            self.out.push('^');
        }
        let mut first = true;
        loop {
            if !first && let Some(rest) = self.rest.strip_prefix(']') {
                self.rest = rest;
                self.out.push(']');
                return;
            }
            first = false;
            if self.posix_class() {
                continue;
            }
            if let Some(rest) = self.rest.strip_prefix('\\') {
                self.rest = rest;
                if let Some(class) = self.ascii_class() {
                    let negated = class.starts_with('^');
                    let class = if negated { format!("[{class}]") } else { class };
                    self.out.push_str(&class);
                    continue;
                }
                if self.unicode_class() {
                    continue;
                }
                let Some(c) = self.escaped() else {
                    // An error in both.
                    self.out.push('\\');
                    continue;
                };
                self.class_text(c);
            } else if let Some(c) = self.next() {
                self.class_text(c);
            } else {
                // An unterminated class is an error in both.
                return;
            }
            // A dash between two characters makes a range; at the end it is a character of the class.
            if let Some(rest) = self.rest.strip_prefix('-')
                && !rest.starts_with(']')
                && !rest.is_empty()
            {
                self.rest = rest;
                self.out.push('-');
                let escaped = self.rest.strip_prefix('\\');
                let end = if let Some(rest) = escaped {
                    self.rest = rest;
                    self.escaped()
                } else {
                    self.next()
                };
                // A range that ends with a class is an error in both.
                end.into_iter().for_each(|c| self.class_text(c));
            }
        }
    }

    /// Copies `[:alpha:]` inside a character class; both interpret it in the same way.
    fn posix_class(&mut self) -> bool {
        let rest = self.rest.strip_prefix("[:");
        let rest = rest.map(|rest| rest.trim_start_matches(is_name_character));
        let Some(rest) = rest.and_then(|rest| rest.strip_prefix(":]")) else {
            return false;
        };
        let class = self.rest.len() - rest.len();
        self.out
            .push_str(self.rest.get(..class).unwrap_or_default());
        self.rest = rest;
        true
    }

    /// Translates `\d`, `\w`, `\s` or their negations, after the backslash. Returns the inside of the character
    /// class.
    fn ascii_class(&mut self) -> Option<String> {
        let c = self.rest.chars().next()?;
        let class = match c.to_ascii_lowercase() {
            'd' => "0-9",
            'w' => "0-9A-Za-z_",
            's' => "\\t\\n\\f\\r ",
            _ => return None,
        };
        self.skip(1);
        let negation = if c.is_ascii_uppercase() { "^" } else { "" };
        Some(format!("{negation}{class}"))
    }

    /// Copies `\pL`, `\p{Greek}` or their negations, after the backslash; Go also negates with `\p{^Greek}`.
    fn unicode_class(&mut self) -> bool {
        let Some(kind) = self.rest.chars().next().filter(|c| matches!(c, 'p' | 'P')) else {
            return false;
        };
        self.skip(1);
        let Some((name, rest)) = braced(self.rest) else {
            self.out.push('\\');
            self.out.push(kind);
            let letter = self.next();
            self.out.extend(letter);
            return true;
        };
        self.rest = rest;
        let (name, negated) = match name.strip_prefix('^') {
            Some(name) => (name, kind == 'p'),
            None => (name, kind == 'P'),
        };
        let kind = if negated { 'P' } else { 'p' };
        self.out.push_str(&format!("\\{kind}{{{name}}}"));
        true
    }

    /// The character that an escape represents, after the backslash. Returns `None` and consumes nothing for other
    /// escapes.
    fn escaped(&mut self) -> Option<char> {
        let c = self.rest.chars().next()?;
        let (character, bytes) = match c {
            'a' => ('\u{7}', 1),
            'f' => ('\u{c}', 1),
            'n' => ('\n', 1),
            'r' => ('\r', 1),
            't' => ('\t', 1),
            'v' => ('\u{b}', 1),
            'x' => self.hexadecimal()?,
            '0'..='7' => self.octal()?,
            c if c.is_ascii() && !c.is_ascii_alphanumeric() => (c, 1),
            _ => return None,
        };
        self.skip(bytes);
        Some(character)
    }

    /// Parses `x7F` or `x{10FFFF}`; returns the character and the length.
    fn hexadecimal(&self) -> Option<(char, usize)> {
        let (digits, bytes) = match braced(self.rest.get(1..)?) {
            Some((digits, _)) => (digits, digits.len() + 3),
            None => (self.rest.get(1..3)?, 3),
        };
        let number = u32::from_str_radix(digits, 16).ok()?;
        Some((char::from_u32(number)?, bytes))
    }

    /// Parses one to three octal digits; returns the character and the length. A single digit other than 0 would be a
    /// back-reference.
    fn octal(&self) -> Option<(char, usize)> {
        let digits = self.rest.bytes().take(3);
        let digits: Vec<u8> = digits
            .take_while(|digit| matches!(digit, b'0'..=b'7'))
            .collect();
        if digits.len() == 1 && digits != [b'0'] {
            return None;
        }
        let number = digits
            .iter()
            .fold(0, |number, digit| number * 8 + u32::from(digit - b'0'));
        Some((char::from_u32(number)?, digits.len()))
    }

    /// Writes a literal character outside of a character class.
    fn text(&mut self, c: char) {
        self.character(c, "\\.+*?()|[]{}^$");
    }

    /// Writes a literal character in a character class.
    fn class_text(&mut self, c: char) {
        self.character(c, "\\[]^-&~");
    }

    fn character(&mut self, c: char, special: &str) {
        if c.is_control() {
            self.out.push_str(&format!("\\x{{{:X}}}", u32::from(c)));
            return;
        }
        if special.contains(c) {
            self.out.push('\\');
        }
        self.out.push(c);
    }
}

/// True for the characters in names of groups and classes. The search for the end of a name stops at any other
/// character, which keeps the translation linear in time.
fn is_name_character(c: char) -> bool {
    c.is_alphanumeric() || matches!(c, '_' | '^')
}

/// Splits a text that begins with a name in braces into that name and the rest.
fn braced(text: &str) -> Option<(&str, &str)> {
    let inner = text.strip_prefix('{')?;
    let rest = inner.trim_start_matches(is_name_character);
    let name = inner.get(..inner.len() - rest.len())?;
    Some((name, rest.strip_prefix('}')?))
}

/// True when the text after a brace is a repetition: `3}`, `3,}` or `3,5}`, without leading zeros.
fn is_repetition(text: &str) -> bool {
    let Some(rest) = after_number(text) else {
        return false;
    };
    let rest = match rest.strip_prefix(',') {
        Some(rest) => after_number(rest).unwrap_or(rest),
        None => rest,
    };
    rest.starts_with('}')
}

fn after_number(text: &str) -> Option<&str> {
    let rest = text.trim_start_matches(|c: char| c.is_ascii_digit());
    let digits = text.len() - rest.len();
    (digits == 1 || digits > 1 && !text.starts_with('0')).then_some(rest)
}

#[cfg(test)]
mod tests {
    use regex::Regex;

    use super::*;

    /// Checks which texts an expression matches; the expectations come from Go's `regexp`.
    fn check(pattern: &str, matching: &[&str], others: &[&str]) {
        let translated = translate(pattern);
        let regex = Regex::new(&translated)
            .unwrap_or_else(|error| panic!("{pattern} became {translated}: {error}"));
        for text in matching {
            assert!(regex.is_match(text), "{pattern} ({translated}): {text:?}");
        }
        for text in others {
            assert!(!regex.is_match(text), "{pattern} ({translated}): {text:?}");
        }
    }

    /// Routes were refused with "repetition quantifier expects a valid decimal".
    #[test]
    fn braces_without_a_repetition_are_text() {
        check("^/users/{id}$", &["/users/{id}"], &["/users/7"]);
        check("/{v}/x/{id:int}", &["/{v}/x/{id:int}"], &["/1/x/2"]);
        check("^a{2}$", &["aa"], &["a{2}"]);
        check("^a{2,}$", &["aaa"], &["a"]);
        check("^a{1,2}$", &["aa"], &["aaa"]);
        check("^a{,2}$", &["a{,2}"], &["a"]);
        check("^a{02}$", &["a{02}"], &["aa"]);
        check("{", &["{"], &[]);
    }

    #[test]
    fn escapes() {
        check(r"^\/health.*", &["/healthz"], &["health"]);
        check(r"^\_x\-y\<\>\ $", &["_x-y<> "], &["x-y"]);
        check(r"^\Qa.b*(\E+$", &["a.b*(", "a.b*((("], &["axb*("]);
        check(r"^\Qa{1}", &["a{1}"], &["a"]);
        check(r"^\101\x42\x{43}\0$", &["ABC\0"], &[]);
        check(r"\d+\z", &["a1"], &["1a", "1\n"]);
        check(r"\Aa\tb", &["a\tb"], &[" a\tb"]);
        check(r"^a\{2}$", &["a{2}"], &["aa"]);
    }

    #[test]
    fn classes_with_letters_match_ascii_only() {
        check(
            r"^\d\w\s$",
            &["1_ ", "1a\t"],
            &["١a ", "1é ", "1a\u{b}", "1a\u{a0}"],
        );
        check(r"^\D\W\S$", &["é\u{e9}\u{a0}"], &["1é\u{a0}"]);
        check(r"\bcaf\b", &["café"], &["cafe"]);
        check(r"caf\Be", &["cafe"], &["caf e"]);
    }

    #[test]
    fn brackets() {
        check("^[^[]+$", &["a&"], &["a[b"]);
        check("^[a&&b]$", &["a", "b", "&"], &["c"]);
        check("^[a~~b]$", &["a", "~"], &["c"]);
        check("^[]a]$", &["]", "a"], &["b"]);
        check("^[^]a]$", &["b"], &["]", "a"]);
        check("^[a-c-]$", &["b", "-"], &["d"]);
        check(r"^[\w-.]+$", &["a-b.c"], &["a b"]);
        check(r"^[\D]$", &["a"], &["1"]);
        check(r"^[\]\[\x41-\x43]$", &["]", "[", "B"], &["D"]);
        check("^[[:alpha:][:^digit:]]+$", &["ab"], &["1"]);
        check("^[[:digit:]-]+$", &["1-2"], &["a"]);
        check("^[[a]$", &["[", "a"], &["]"]);
        check(
            r"^\p{Greek}\pL\p{^Greek}[\p{Lu}]$",
            &["αaaA"],
            &["αaαA", "aaaA"],
        );
    }

    #[test]
    fn groups_and_flags() {
        check("(?P<1st>a)(?<x>b)(?i:C)(?:d|e)", &["abce"], &["abCc"]);
        check("(?i)^/API", &["/api"], &["x/api"]);
        check("^/(live|ready)$", &["/live"], &["/live/x"]);
    }

    #[test]
    fn common_syntax_is_unchanged() {
        for pattern in [
            "^/(live|ready)$",
            "val*",
            "^/api/v[0-9]+/.*",
            "(?i)a+?",
            r"\.com$",
        ] {
            assert_eq!(translate(pattern), pattern);
        }
    }
}
