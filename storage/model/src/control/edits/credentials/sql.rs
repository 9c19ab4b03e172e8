//! Finds the literals that SQL gives for secret columns and for users. `text.rs` finds those of `column = 'x'`.

use std::ops::Range;

use super::names::{Place, Secret, is_harmless, secret_named};
use super::text::{Found, Search, after_any, ahead, is_in_name, quoted_len, run};
use crate::otlp::report::ChangeReason;

const RULE: ChangeReason = ChangeReason::SecretSql;

/// Whether a text begins like a statement.
pub(super) fn is_statement(text: &[u8]) -> bool {
    let verbs = [
        "select", "insert", "update", "delete", "merge", "replace", "with", "create", "alter",
        "grant", "set",
    ];
    let rest = after_any(text.trim_ascii_start(), &verbs);
    rest.and_then(<[u8]>::first)
        .is_some_and(u8::is_ascii_whitespace)
}

impl<'t> Search<'t> {
    /// Reads what follows `IDENTIFIED`: `BY 'x'`, `WITH plugin BY 'x'`, or Oracle's `BY x`.
    pub(super) fn identified(&mut self, rest: &'t [u8]) -> Option<()> {
        let mut rest = rest.trim_ascii_start();
        if let Some(plugin) = after_any(rest, &["with "]) {
            rest = plugin[run(ahead(plugin), |byte| byte != b' ')..].trim_ascii_start();
        }
        let value = after_any(rest, &["by", "as"])?.trim_ascii_start();
        let is_keyword = after_any(value, &["password ", "random ", "values ", ":", "@"]).is_some();
        if self.literals(b"", value, RULE).is_none() && self.is_sql && !is_keyword {
            self.plain_word(value, RULE);
        }
        Some(())
    }

    /// Reads what follows a secret name without an operator: further columns, `'x'`, `('x')`, or `FOR user = 'x'`.
    pub(super) fn without_operator(
        &mut self,
        name: Range<usize>,
        secret: Secret,
        rest: &'t [u8],
    ) -> Option<()> {
        if matches!(rest.first(), Some(b',' | b')')) {
            return self.insert(name.start);
        }
        let value = match after_any(rest, &["for "]).filter(|_| self.is_sql) {
            Some(user) => {
                user[ahead(user).iter().position(|byte| *byte == b'=')? + 1..].trim_ascii_start()
            }
            None => rest,
        };
        // `secret 'db' not found` is a sentence.
        let is_password = after_any(&self.text[name.clone()], &["password"]).is_some();
        let is_literal = after_any(value, &["'", "('", "E'", "N'"]).is_some();
        (is_literal && secret == Secret::Password && (is_password || self.is_sql))
            .then(|| self.literals(b"", value, RULE))?
    }

    /// Reads `(columns) VALUES (row), (row)` around a secret column.
    fn insert(&mut self, column: usize) -> Option<()> {
        let is_in_list = |byte: u8| {
            is_in_name(byte) || byte.is_ascii_whitespace() || b",\"`[]\\".contains(&byte)
        };
        let head = self.text.get(self.lists_end..column)?;
        let start = column
            - head
                .iter()
                .rev()
                .take_while(|byte| is_in_list(**byte))
                .count();
        let end = column + run(&self.text[column..], is_in_list);
        self.lists_end = end;
        let rest = self.text[end..].strip_prefix(b")")?.trim_ascii_start();
        // SQL Server may have a clause `OUTPUT` here.
        let is_values = |word: &[u8]| word.eq_ignore_ascii_case(b"values");
        let clause =
            after_any(rest, &["output "]).and_then(|_| ahead(rest).windows(6).position(is_values));
        let mut rest = after_any(&rest[clause.unwrap_or(0)..], &["values", "value"])?;
        let columns = self.text[start..end].split(|byte| *byte == b',');
        let columns: Vec<_> = columns
            .map(|name| secret_named(name, Place::Elsewhere))
            .collect();
        while let Some(row) = rest.trim_ascii_start().strip_prefix(b"(") {
            rest = self.row(row, |column| *columns.get(column)?);
            rest = rest.trim_ascii_start();
            self.lists_end = self.offset(rest);
            rest = rest.strip_prefix(b",")?;
        }
        Some(())
    }

    /// Takes the literals of the secret columns of a row. Returns what follows the row.
    pub(super) fn row(
        &mut self,
        mut rest: &'t [u8],
        secret_in: impl Fn(usize) -> Option<Secret>,
    ) -> &'t [u8] {
        let (mut column, mut depth) = (0, 0_usize);
        while let [byte, after @ ..] = rest {
            let secret = secret_in(column);
            let mut literal = None;
            let mut len = 1;
            match byte {
                b'\'' | b'"' => {
                    let content = quoted_len(after, &[*byte], |_| false);
                    literal = secret.map(|_| (after, content));
                    len = rest.len().min(content + 2);
                }
                b'(' => depth += 1,
                b')' if depth == 0 => return after,
                b')' => depth -= 1,
                b',' if depth == 0 => column += 1,
                _ if is_in_name(*byte) || b"$:@?".contains(byte) => {
                    len += run(after, is_in_name);
                    let is_number = depth == 0 && rest[..len].iter().all(u8::is_ascii_digit);
                    literal =
                        (is_number && secret == Some(Secret::Password)).then_some((rest, len));
                }
                _ => {}
            }
            if let Some((value, len)) =
                literal.filter(|(value, len)| !is_harmless(b"", &value[..*len]))
            {
                let start = self.offset(value);
                let range = start..start + len;
                self.found.push(Found { range, rule: RULE });
            }
            rest = &rest[len..];
        }
        rest
    }
}
