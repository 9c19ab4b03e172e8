//! Finds the parameters that a statement binds to secret columns. Their values stand in other attributes of the span, or
//! behind the statement in an exception of SQLAlchemy.

use std::collections::BTreeMap;

use memchr::memmem;

use super::names::{Place, Secret, secret_named};
use super::text::{Search, after_any, is_in_name, quoted_len, run};

/// The keys of statements.
pub(super) const STATEMENT_KEYS: [&[u8]; 2] = [b"db.query.text", b"db.statement"];
/// The keys whose value has all parameters, as an array or as the text of a tuple.
pub(super) const LIST_KEYS: [&[u8]; 2] = [b"db.postgresql.values", b"db.statement.parameters"];

/// The secret parameters of one statement.
#[derive(Default)]
pub(super) struct SecretParameters {
    /// Positions count from 0.
    by_position: BTreeMap<usize, Secret>,
    /// The placeholders such as `@p1` and `:p1`, without their first character.
    by_name: BTreeMap<Vec<u8>, Secret>,
}

impl SecretParameters {
    /// A placeholder in a row of `VALUES` belongs to the column at its place, and any other to the last name before it.
    pub(super) fn of(mut statement: &[u8]) -> Self {
        let mut found = Self::default();
        // The secret columns of the last list, by their place in the list.
        let mut columns = BTreeMap::new();
        let (mut place, mut depth, mut placeholders) = (0_usize, 0_usize, 0_usize);
        let (mut last_name, mut is_in_rows) = (None, false);
        while let [byte, after @ ..] = statement {
            let word = &statement[..=run(after, is_in_name)];
            let mut len = 1;
            match (byte, &word[1..]) {
                (b'\'', _) => len += quoted_len(after, b"'", |_| false) + 1,
                (b'(', _) => {
                    depth += 1;
                    if depth == 1 {
                        place = 0;
                    }
                    if depth == 1 && !is_in_rows {
                        columns.clear();
                    }
                }
                (b')', _) => depth = depth.saturating_sub(1),
                (b',', _) if depth == 1 => place += 1,
                // A cast.
                (b':', []) if after.starts_with(b":") => len += 1 + run(&after[1..], is_in_name),
                (b'?', name) | (b'%', name @ b"s") | (b'$' | b':' | b'@', name @ [_, ..]) => {
                    len = word.len();
                    let number = number_in(name).filter(|_| *byte == b'$');
                    let position = number.map_or(placeholders, |number| number.saturating_sub(1));
                    placeholders += 1;
                    let column = columns.get(&place).copied();
                    if let Some(secret) = if is_in_rows { column } else { last_name } {
                        found.by_position.insert(position, secret);
                        found.by_name.insert(name.to_vec(), secret);
                    }
                }
                _ if is_in_name(*byte) => {
                    len = word.len();
                    let is = |keyword: &str| word.eq_ignore_ascii_case(keyword.as_bytes());
                    if depth == 0 {
                        is_in_rows = is("values");
                    }
                    let is_function = statement[len..].starts_with(b"(");
                    if !is_function && !["like", "in", "by"].into_iter().any(is) {
                        let user = is("identified").then_some(Secret::Password);
                        last_name = secret_named(word, Place::Elsewhere).or(user);
                    }
                    if let Some(secret) = last_name.filter(|_| depth == 1 && !is_in_rows) {
                        columns.insert(place, secret);
                    }
                }
                _ => {}
            }
            statement = statement.get(len..).unwrap_or_default();
        }
        found
    }

    pub(super) fn is_empty(&self) -> bool {
        self.by_position.is_empty()
    }

    pub(super) fn at(&self, position: usize) -> Option<Secret> {
        self.by_position.get(&position).copied()
    }

    /// The secret that an attribute such as `db.query.parameter.1` or `db.query.parameter.@p1` holds.
    pub(super) fn in_attribute(&self, key: &[u8]) -> Option<Secret> {
        let name = key.strip_prefix(b"db.query.parameter.")?;
        match number_in(name) {
            Some(position) => self.at(position),
            None => {
                let name = after_any(name, &["@", ":", "$"]).unwrap_or(name);
                self.by_name.get(name).copied()
            }
        }
    }
}

fn number_in(digits: &[u8]) -> Option<usize> {
    str::from_utf8(digits).ok()?.parse().ok()
}

impl<'t> Search<'t> {
    /// Reads each `[SQL: statement]` with the `[parameters: rows]` in its next line.
    pub(super) fn failed_statements(&mut self) -> Option<()> {
        const BETWEEN: &[u8] = b"]\n[parameters: ";
        let mut rest = self.text;
        loop {
            rest = &rest[memmem::find(rest, b"[SQL: ")? + 1..];
            let (statement, after) = rest.split_at(memmem::find(rest, BETWEEN)?);
            rest = &after[BETWEEN.len()..];
            rest = self.bound_rows(rest, &SecretParameters::of(statement));
        }
    }

    /// Takes the secret values of `(a, b)` or `[(a, b), (c, d)]`. Returns what follows them.
    pub(super) fn bound_rows(&mut self, rows: &'t [u8], secrets: &SecretParameters) -> &'t [u8] {
        // The names of a dictionary speak for themselves.
        let mut next = after_any(rows, &["[(", "(", "["]).filter(|row| !row.starts_with(b"{"));
        let mut rest = rows;
        while let Some(row) = next {
            rest = self.row(row, |position| secrets.at(position));
            next = rest.strip_prefix(b", (");
        }
        rest
    }
}
