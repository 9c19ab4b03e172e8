//! Finds credentials in a text: after a name that announces a credential, and before the `@` of an address.
//!
//! **Invariant.** The time is linear in the length of the text. A step reads at most four times [`LOOKAHEAD_BYTES`] beyond the
//! bytes that no later step of its kind reads again.

use std::ops::Range;

use super::REMOVED;
use super::commands::is_secret_option;
use super::names::{Place, Secret, is_harmless, secret_named};
use crate::otlp::report::ChangeReason;

/// The bytes of a value by which it is judged, and the furthest that a step looks for a delimiter.
pub(super) const LOOKAHEAD_BYTES: usize = 128;
/// The length from which a word without digits is taken for a credential.
const LONG_WORD_BYTES: usize = 20;

/// A credential, and the built-in rule that has found it.
pub(super) struct Found {
    pub(super) range: Range<usize>,
    pub(super) rule: ChangeReason,
}

/// The search in one text. A `rest` in its methods is always an end of `text`. The other files have further methods.
#[derive(Default)]
pub(super) struct Search<'t> {
    pub(super) text: &'t [u8],
    pub(super) is_sql: bool,
    /// The offset up to which names and their values have been read.
    names_end: usize,
    /// The offset behind the last `@` that has been read.
    addresses_end: usize,
    /// The offset up to which lists of columns and their rows have been read.
    pub(super) lists_end: usize,
    /// The offsets up to which tokens of a known shape, and commands, have been read.
    pub(super) shapes_end: usize,
    pub(super) commands_end: usize,
    /// The ends of the credentials in these commands, ascending.
    pub(super) argument_ends: Vec<usize>,
    pub(super) found: Vec<Found>,
}

/// What ends a value without quotes, besides a space and a quote.
#[derive(Clone, Copy)]
enum Until {
    Space,
    /// The next parameter of an address.
    Parameter,
    /// The next parameter of an address that is itself a parameter.
    EncodedParameter,
    /// A semicolon, or the next `&name=` or `,name=`.
    Pair,
}

/// The credentials of a text, ordered by their start. They may overlap. `candidates` are ascending offsets in the text.
pub(super) fn credentials_in(text: &[u8], candidates: impl Iterator<Item = usize>) -> Vec<Found> {
    let mut search = Search::new(text);
    for offset in candidates {
        if offset >= search.shapes_end {
            search.shape(offset);
        }
        if offset >= search.commands_end {
            search.command(offset);
        }
        if text.get(offset) == Some(&b'@') {
            search.address(offset);
        } else if offset >= search.names_end {
            search.name(offset);
        }
    }
    search.failed_statements();
    search.found.sort_by_key(|found| found.range.start);
    search.found
}

impl<'t> Search<'t> {
    pub(super) fn new(text: &'t [u8]) -> Self {
        Self {
            text,
            is_sql: super::sql::is_statement(text),
            ..Self::default()
        }
    }

    pub(super) fn offset(&self, rest: &[u8]) -> usize {
        self.text.len() - rest.len()
    }

    /// Notes that the first `len` bytes of `rest` are the value of a secret name.
    fn take(&mut self, name: &[u8], rest: &[u8], len: usize, rule: ChangeReason) {
        let start = self.offset(rest);
        self.names_end = self.names_end.max(start + len);
        if !is_harmless(name, &rest[..len]) {
            let range = start..start + len;
            self.found.push(Found { range, rule });
        }
    }

    /// Reads the name around an offset, and its value if that is a credential.
    fn name(&mut self, offset: usize) -> Option<()> {
        let head = self.text.get(self.names_end..offset)?;
        let mut start = offset - head.iter().rev().take_while(|b| is_in_name(**b)).count();
        let end = offset + run(&self.text[offset..], is_in_name);
        self.names_end = end;
        let before = self.text[..start].last().copied();
        if before == Some(b'%') {
            start = end.min(start + 2);
        }
        let (name, rest) = (&self.text[start..end], &self.text[end..]);
        if name.eq_ignore_ascii_case(b"bearer") {
            let value = rest.strip_prefix(b" ")?;
            return looks_random(value)
                .then(|| self.word(name, value, Until::Pair, ChangeReason::SecretHeader));
        }
        if name.eq_ignore_ascii_case(b"identified") {
            return self.identified(rest);
        }
        if name == b"AUTH" && (start == 0 || self.text.starts_with(b"HELLO ")) {
            return self.redis_password(rest.strip_prefix(b" ")?);
        }
        if name == b"requirepass"
            && let Some(value) = rest.strip_prefix(b" ")
        {
            return self.redis_password(value);
        }
        // Python's clients quote a header that they refuse, such as a key with the line end of its file.
        if name == b"value" && self.text[..start].ends_with(b" header ") {
            return self.literals(
                b"",
                after_any(rest, &[": ", " "])?,
                ChangeReason::SecretHeader,
            );
        }
        // The key of an encrypted SQLite database.
        if after_any(self.text, &["pragma "]).is_some() && name.ends_with(b"key") {
            let value = rest.trim_ascii_start().strip_prefix(b"=")?;
            return self.literals(b"", value.trim_ascii_start(), ChangeReason::SecretSql);
        }
        if name == b"--password-stdin" {
            return self.piped_password(start);
        }
        if name.starts_with(b"-") {
            // As in `mysql -psecret`.
            let has_value = self.argument_ends.binary_search(&end).is_ok();
            return (is_secret_option(name) && !has_value).then(|| self.argument(name, rest))?;
        }
        let rest = after_any(rest, &["\\\"", "\"", "'", "`"]).unwrap_or(rest);
        let rest = after_any(rest, &["]", "%5D"]).unwrap_or(rest);
        if let Some(value) = after_any(rest, &["%3D"]) {
            return self.parameter(name, value, Until::EncodedParameter);
        }
        if let (Some(b'?' | b'&' | b'#' | b'%'), [b'=', value @ ..]) = (before, rest) {
            return self.parameter(name, value, Until::Parameter);
        }
        let is_pair = matches!(before, None | Some(b';')) && rest.starts_with(b"=");
        match secret_named(name, Place::Elsewhere) {
            Some(secret) => self.named_value(start..end, secret, rest),
            // The first parameter of `url.query`, or `;jsessionid=`.
            None if is_pair => self.parameter(name, &rest[1..], Until::Pair),
            None => None,
        }
    }

    /// Reads `password` or `user password`. Plain words stay, because spans are named `AUTH cache` too.
    fn redis_password(&mut self, words: &'t [u8]) -> Option<()> {
        let second = words[first_word(words, Until::Space).len()..].strip_prefix(b" ");
        let value = second
            .filter(|second| looks_random(second))
            .unwrap_or(words);
        looks_random(value)
            .then(|| self.word(b"", value, Until::Space, ChangeReason::SecretArgument))
    }

    /// Takes the value of `('name', 'x')` or of `"name", "value": "x"`, as programs print headers and variables.
    fn listed_value(&mut self, before: &[u8], rest: &'t [u8]) -> Option<()> {
        let next = rest.strip_prefix(b",")?.trim_ascii_start();
        let is_tuple = !self.is_sql && (before.ends_with(b"('") || before.ends_with(b"(b'"));
        let value = after_any(next, &["\"value\":", "'value':"]).or(is_tuple.then_some(next))?;
        self.literals(b"", value.trim_ascii_start(), ChangeReason::SecretAttribute)
    }

    fn parameter(&mut self, name: &[u8], value: &'t [u8], until: Until) -> Option<()> {
        // `key` alone names the keys of caches and objects too, which are short or have other characters.
        let is_api_key = || {
            let word = first_word(value, until);
            let is_plain = |byte: &u8| is_in_name(*byte) && *byte != b'.';
            word.len() >= LONG_WORD_BYTES && word.iter().all(is_plain) || word == REMOVED
        };
        // The codes of OAuth and of Azure Functions, but not those of countries, errors and products.
        let is_grant = || {
            let word = first_word(value, until);
            let is_mixed =
                word.iter().any(u8::is_ascii_digit) && word.iter().any(u8::is_ascii_lowercase);
            word.len() >= LONG_WORD_BYTES && is_mixed || word == REMOVED
        };
        let is_secret = secret_named(name, Place::Call).is_some()
            || name == b"code" && is_grant()
            || name.eq_ignore_ascii_case(b"key") && is_api_key();
        (is_secret && !is_placeholder(first_word(value, until)))
            .then(|| self.word(name, value, until, ChangeReason::SecretParameter))
    }

    /// Reads what follows an option: `=x`, ` x`, or `", "x"` in a list.
    fn argument(&mut self, name: &[u8], rest: &'t [u8]) -> Option<()> {
        const RULE: ChangeReason = ChangeReason::SecretArgument;
        let value = match rest {
            [b'=', value @ ..] => value,
            _ => after_any(rest, &[" ", "\",", "',"])?.trim_ascii_start(),
        };
        let is_next_option =
            !rest.starts_with(b"=") && after_any(value, &["-", "\"-", "'-"]).is_some();
        if !is_next_option && self.quoted(name, value, RULE).is_none() {
            self.word(name, value, Until::Space, RULE);
        }
        Some(())
    }

    /// Reads what follows a secret name in JSON, SQL, XML, a connection string, a header or a sentence.
    fn named_value(&mut self, place: Range<usize>, secret: Secret, rest: &'t [u8]) -> Option<()> {
        const OPERATORS: [&str; 9] = ["==", "=>", "=", ":=", ":", "!=", "<>", "like ", "in ("];
        let (before, name) = (&self.text[..place.start], &self.text[place.clone()]);
        if let Some(content) = element_content(before, rest) {
            let len = run(content, |byte| byte != b'<');
            return (content[len..].starts_with(b"</"))
                .then(|| self.take(name, content, len, ChangeReason::SecretAttribute));
        }
        let operator = rest.trim_ascii_start();
        let Some(after_operator) = after_any(operator, &OPERATORS) else {
            let listed = self.listed_value(before, operator);
            return listed.or_else(|| self.without_operator(place, secret, operator));
        };
        let value = after_operator.trim_ascii_start();
        let is_colon = operator.starts_with(b":");
        let is_tight = operator.len() == rest.len() && value.len() == after_operator.len();
        let rule = match secret {
            Secret::Authorization | Secret::Cookie => ChangeReason::SecretHeader,
            _ if is_colon => ChangeReason::SecretAttribute,
            _ if self.is_sql || !is_tight => ChangeReason::SecretSql,
            Secret::Password => ChangeReason::SecretConnection,
            Secret::Token => ChangeReason::SecretParameter,
        };
        let is_name_quoted = self.offset(rest) > place.end;
        // In `"token=" + x` the quote ends a text.
        if !is_name_quoted
            && matches!(value.first(), Some(b'"' | b'\''))
            && value.first() == before.last()
        {
            return None;
        }
        if self.literals(name, value, rule).is_some() {
            return Some(());
        }
        // Go prints headers as `map[Name:[x]]`.
        if let (true, [b'[', list @ ..]) = (is_tight && is_colon, value) {
            self.take(name, list, run(list, |byte| !b"]\n".contains(&byte)), rule);
            return Some(());
        }
        let word = first_word(value, Until::Pair);
        let is_bound = self.is_sql && matches!(word.first(), Some(b':' | b'@'));
        // A stack trace quotes code such as `connect(password=password)`.
        let is_variable = word == name && after_any(&value[word.len()..], &[", ", ")"]).is_some();
        let is_column =
            word.iter().all(|byte| is_in_name(*byte)) && self.is_sql && word.contains(&b'.');
        if is_bound || is_variable || is_column || is_placeholder(word) {
            return None;
        }
        if is_tight && !is_colon {
            self.pair(name, before, value, rule);
            return Some(());
        }
        if is_name_quoted && is_colon {
            // JSON without quotes: a number, or an object whose names speak for themselves.
            let digits = run(value, |byte| byte.is_ascii_digit());
            return (secret == Secret::Password).then(|| self.take(name, value, digits, rule));
        }
        // `token:17` is the key of a cache, and `Token::new` is code.
        if is_tight && (!name.first()?.is_ascii_uppercase() || value.starts_with(b":")) {
            return None;
        }
        let indentation = before
            .iter()
            .rev()
            .take_while(|byte| **byte == b' ')
            .count();
        let starts_line = matches!(before.iter().rev().nth(indentation), None | Some(b'\n'));
        let is_same_line = !after_operator[..after_operator.len() - value.len()].contains(&b'\n');
        let has_pairs = word.contains(&b'=');
        // A header or a setting is one word, or a scheme and a credential. A sentence has more.
        let line = ahead(value)[..line_len(ahead(value))].trim_ascii_end();
        let is_sentence =
            line.iter().filter(|byte| **byte == b' ').count() > 1 && !line.contains(&b'=');
        let is_whole_line = starts_line && !is_sentence;
        let schemes = [
            "bearer ",
            "basic ",
            "token ",
            "apikey ",
            "negotiate ",
            "ntlm ",
        ];
        match (secret, after_any(value, &schemes)) {
            _ if !is_same_line => {}
            (Secret::Authorization, Some(value)) => self.word(name, value, Until::Pair, rule),
            (Secret::Authorization | Secret::Cookie, _) if is_whole_line || has_pairs => {
                self.take(name, value, line_len(value), rule);
            }
            // A sentence goes on with plain words: `invalid token: expired`.
            _ if looks_random(value) || is_whole_line && is_colon && secret == Secret::Password => {
                self.word(name, value, Until::Pair, rule);
            }
            _ => {}
        }
        Some(())
    }

    /// Takes the value of `name=value`. In a connection string it may have spaces, or stand in braces.
    fn pair(&mut self, name: &[u8], before: &[u8], value: &'t [u8], rule: ChangeReason) {
        let line = &value[..line_len(ahead(value))];
        let end = |delimiter: u8| line.iter().position(|byte| *byte == delimiter);
        let len = match value.first() {
            // A second pass must not take the words behind a removal.
            _ if value
                .strip_prefix(REMOVED)
                .is_some_and(|rest| rest.starts_with(b" ")) =>
            {
                None
            }
            Some(b'{') => end(b'}').map(|brace| brace + 1),
            _ if before.ends_with(b";") || before.ends_with(b"; ") => end(b';'),
            _ => None,
        };
        match len {
            Some(len) => self.take(name, value, len, rule),
            None => self.word(name, value, Until::Pair, rule),
        }
    }

    fn word(&mut self, name: &[u8], value: &'t [u8], until: Until, rule: ChangeReason) {
        self.take(name, value, word_len(value, until), rule);
    }

    /// Takes a value without quotes that ends at a space or a semicolon.
    pub(super) fn plain_word(&mut self, value: &'t [u8], rule: ChangeReason) {
        if !is_placeholder(first_word(value, Until::Pair)) {
            self.word(b"", value, Until::Pair, rule);
        }
    }

    /// Takes a quoted value, also after a prefix as in `N'x'` and `md5('x')`, or all values of a list.
    pub(super) fn literals(
        &mut self,
        name: &[u8],
        value: &'t [u8],
        rule: ChangeReason,
    ) -> Option<()> {
        let prefix = run(ahead(value), |byte| {
            byte.is_ascii_alphanumeric() || byte == b'_'
        });
        let first = match &value[prefix..] {
            [b'[', list @ ..] if prefix == 0 => list.trim_ascii_start(),
            [b'(', argument @ ..] if argument.starts_with(b"'") => argument,
            literal @ [b'\'', ..] if matches!(&value[..prefix], b"N" | b"E" | b"b" | b"u") => {
                literal
            }
            _ => value,
        };
        let is_list = value.starts_with(b"[") || self.text[..self.offset(value)].ends_with(b"(");
        let mut rest = self.quoted(name, first, rule)?;
        while is_list
            && let Some(next) = rest.strip_prefix(b",")
            && let Some(after) = self.quoted(name, next.trim_ascii_start(), rule)
        {
            rest = after;
        }
        Some(())
    }

    /// Takes the content of the quotes that `value` begins with. Returns what follows the quotes.
    fn quoted(&mut self, name: &[u8], value: &'t [u8], rule: ChangeReason) -> Option<&'t [u8]> {
        let content = after_any(value, &["\"", "'", "\\\""])?;
        let quote = &value[..value.len() - content.len()];
        // Outside of SQL and PEM a quote that is open at the end of its line was no quote.
        let has_lines = self.is_sql || content.starts_with(b"-----");
        let len = quoted_len(content, quote, |byte| byte == b'\n' && !has_lines);
        self.take(name, content, len, rule);
        Some(content[len..].strip_prefix(quote).unwrap_or_default())
    }

    /// Reads the user and password before the `@` at an offset.
    fn address(&mut self, offset: usize) -> Option<()> {
        let is_in_address = |byte: u8| byte > b' ' && !b"\"<>".contains(&byte);
        let head = self.text.get(self.addresses_end..offset)?;
        self.addresses_end = offset + 1;
        let start = offset - head.iter().rev().take_while(|b| is_in_address(**b)).count();
        let (head, host) = (&self.text[start..offset], &self.text[offset + 1..]);
        let behind = |mark: &[u8]| {
            let found = head.windows(mark.len()).rposition(|window| window == mark);
            found.map(|position| start + position + mark.len())
        };
        let range = if let Some(user) = behind(b"://") {
            // Users and passwords may have an `@` of their own.
            let authority = run(host, |byte| {
                is_in_address(byte) && !b"/?#,;'".contains(&byte)
            });
            let last = host[..authority].iter().rposition(|byte| *byte == b'@');
            let end = last.map_or(offset, |last| offset + 1 + last);
            self.addresses_end = end + 1;
            user + password_start(&self.text[user..end])?..end
        } else if let Some(user) = behind(b"oracle:thin:") {
            user + self.text[user..offset]
                .iter()
                .position(|byte| *byte == b'/')?
                + 1..offset
        } else {
            // Go's driver for MySQL.
            after_any(host, &["tcp(", "unix("])?;
            start + head.iter().position(|byte| *byte == b':')? + 1..offset
        };
        let rule = ChangeReason::SecretConnection;
        (!is_harmless(b"", &self.text[range.clone()]))
            .then(|| self.found.push(Found { range, rule }))
    }
}

/// The bytes behind the start tag of an XML element, if a name stands in that tag: `<name>` or `<prefix:name a="b">`.
fn element_content<'t>(before: &[u8], rest: &'t [u8]) -> Option<&'t [u8]> {
    let before = before.strip_suffix(b":").map_or(before, |prefixed| {
        let prefix = prefixed.iter().rev().take(LOOKAHEAD_BYTES);
        &prefixed[..prefixed.len() - prefix.take_while(|byte| is_in_name(**byte)).count()]
    });
    (before.ends_with(b"<") && matches!(rest.first(), Some(b'>' | b' '))).then_some(())?;
    // The type of a password in SOAP is a long address.
    let tag = &rest[..rest.len().min(4 * LOOKAHEAD_BYTES)];
    let end = memchr::memchr2(b'>', b'<', tag)?;
    rest[end..].strip_prefix(b">")
}

/// The offset of the credential in what stands between `://` and `@`. `None` if that is a user, or a host with a path.
fn password_start(user: &[u8]) -> Option<usize> {
    let name_len = run(user, |byte| !b":/?#[".contains(&byte));
    match &user[name_len..] {
        [] => (user.len() >= LONG_WORD_BYTES
            && user.iter().any(u8::is_ascii_digit)
            && !user.contains(&b'.'))
        .then_some(0),
        [b':', password @ ..] => {
            let digits = run(password, |byte| byte.is_ascii_digit());
            let is_port = digits > 0
                && password
                    .get(digits)
                    .is_some_and(|byte| b"/?#,;".contains(byte));
            (!is_port).then_some(name_len + 1)
        }
        _ => None,
    }
}

pub(super) fn is_in_name(byte: u8) -> bool {
    byte.is_ascii_alphanumeric() || matches!(byte, b'_' | b'-' | b'.')
}

/// The number of bytes at the start of a text that pass a test.
pub(super) fn run(text: &[u8], passes: impl Fn(u8) -> bool) -> usize {
    text.iter().take_while(|byte| passes(**byte)).count()
}

pub(super) fn ahead(text: &[u8]) -> &[u8] {
    &text[..text.len().min(LOOKAHEAD_BYTES)]
}

/// What follows the first of these prefixes that a text has, in any letter case.
pub(super) fn after_any<'t>(text: &'t [u8], prefixes: &[&str]) -> Option<&'t [u8]> {
    prefixes.iter().find_map(|prefix| {
        let (head, rest) = text.split_at_checked(prefix.len())?;
        head.eq_ignore_ascii_case(prefix.as_bytes()).then_some(rest)
    })
}

/// The length of what stands before the closing quote. A backslash or a second quote escapes a quote.
pub(super) fn quoted_len(content: &[u8], quote: &[u8], ends_early: impl Fn(u8) -> bool) -> usize {
    let mut len = 0;
    while let Some(rest @ [byte, ..]) = content.get(len..) {
        len += match rest.strip_prefix(quote) {
            Some(after) if after.starts_with(quote) => 2 * quote.len(),
            Some(_) => break,
            None if ends_early(*byte) => break,
            // JSON within JSON writes an escaped quote with three backslashes.
            None if rest.starts_with(b"\\\\\\\"") => 4,
            None if *byte == b'\\' => 2,
            None => 1,
        };
    }
    len.min(content.len())
}

/// The length of the rest of a header: up to the end of its line, or of the text that quotes the header.
fn line_len(value: &[u8]) -> usize {
    let mut is_quoted = false;
    for (len, byte) in value.iter().enumerate() {
        match byte {
            b'"' if is_quoted || value[..len].ends_with(b"=") => is_quoted = !is_quoted,
            b'\r' | b'\n' | b'"' | b'\'' | b'\\' => return len,
            _ => {}
        }
    }
    value.len()
}

/// The length of a value without quotes. Punctuation at its end belongs to the text around it.
fn word_len(value: &[u8], until: Until) -> usize {
    let ends = |len: &usize| match (&value[*len..], until) {
        ([..=b' ' | b'"', ..] | [b'\\', b'"' | b'n' | b'r', ..], _) => true,
        ([b'\'', after @ ..], _) => after
            .first()
            .is_none_or(|byte| !byte.is_ascii_alphanumeric()),
        ([b'&' | b'#' | b'<' | b'>', ..], Until::Parameter | Until::EncodedParameter)
        | ([b'%', b'2', b'6', ..], Until::EncodedParameter)
        | ([b';', ..], Until::Pair) => true,
        ([b'&' | b',', next @ ..], Until::Pair) => {
            let name = run(next, |byte| is_in_name(byte) || b"%[]".contains(&byte));
            next.get(name) == Some(&b'=')
        }
        _ => false,
    };
    let word = &value[..(0..value.len()).find(ends).unwrap_or(value.len())];
    word.len()
        - word
            .iter()
            .rev()
            .take_while(|byte| b",:)]}".contains(byte))
            .count()
}

/// The start of a value without quotes, by which the value is judged.
fn first_word(value: &[u8], until: Until) -> &[u8] {
    &value[..word_len(ahead(value), until)]
}

/// Whether a word stands for a value that is given elsewhere: `?`, `$1`, `%(name)s`, `${NAME}`, `{}`.
fn is_placeholder(word: &[u8]) -> bool {
    match word {
        [b'?' | b'$', number @ ..]
            if number
                .iter()
                .take_while(|byte| **byte != b',')
                .all(u8::is_ascii_digit) =>
        {
            true
        }
        [b'%', b'(', ..] | [b'%', b's', b',', ..] | [b'$', b'{', ..] | [b'{'] => true,
        _ => false,
    }
}

/// Whether a value begins with a word that is neither language nor code.
fn looks_random(value: &[u8]) -> bool {
    let word = first_word(value, Until::Pair);
    let has_digit = word.len() >= 6 && word.iter().any(u8::is_ascii_digit);
    let is_code = word.iter().any(|byte| b"([{".contains(byte))
        || word.windows(3).any(|three| three == b"://");
    word == REMOVED
        || !is_code && (has_digit || word.len() >= LONG_WORD_BYTES && !word.contains(&b'.'))
}
