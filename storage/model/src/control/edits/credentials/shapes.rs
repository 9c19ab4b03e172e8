//! Finds credentials that no name announces: by the prefix that their issuer gives them, or by the program that takes them.

use memchr::memmem;

use super::text::{Found, Search, run};
use crate::otlp::report::ChangeReason;

/// A kind of token that is known by its beginning, which stays.
pub(super) struct Shape {
    pub(super) prefix: &'static str,
    /// Its characters besides letters, digits, `-` and `_`.
    punctuation: &'static str,
    least_bytes: usize,
}

const fn shape(prefix: &'static str, punctuation: &'static str, least_bytes: usize) -> Shape {
    Shape {
        prefix,
        punctuation,
        least_bytes,
    }
}

/// The second part of a JSON Web Token, and tokens of GitHub, GitLab, Slack, Stripe, Anthropic, OpenAI, Google, Telegram and Spandrel.
pub(super) const SHAPES: [Shape; 12] = [
    shape(".eyJ", ".", 20),
    shape("ghp_", "", 20),
    shape("github_pat_", "", 20),
    shape("glpat-", "", 20),
    shape("xoxb-", "", 20),
    shape("hooks.slack.com/services/", "/", 20),
    shape("sk_live_", "", 20),
    shape("sk-ant-", "", 20),
    shape("sk-proj-", "", 20),
    shape("AIza", "", 35),
    shape("api.telegram.org/bot", ":", 20),
    shape("spandrel-", "", 64),
];

/// Programs with the short option that gives them a credential.
pub(super) const PROGRAMS: [(&str, &str); 3] =
    [("curl ", " -u "), ("mysql ", " -p"), ("redis-cli ", " -a ")];

impl Search<'_> {
    /// Reads what follows a prefix, a program or the head of a private key that ends at an offset.
    pub(super) fn shape(&mut self, offset: usize) -> Option<()> {
        let (head, rest) = self.text.split_at_checked(offset + 1)?;
        let ends_with = |word: &str| head.ends_with(word.as_bytes());
        let start = head.len();
        let mut rule = ChangeReason::SecretAttribute;
        let range = if let Some(shape) = SHAPES.iter().find(|shape| ends_with(shape.prefix)) {
            // `task-proj-` is a word, but an escape such as `%3D` may come first.
            let before = head[..start - shape.prefix.len()].last();
            if before.is_some_and(u8::is_ascii_lowercase) && !shape.prefix.starts_with('.') {
                return None;
            }
            let is_inside = |byte: u8| {
                byte.is_ascii_alphanumeric()
                    || b"-_".contains(&byte)
                    || shape.punctuation.as_bytes().contains(&byte)
            };
            let token = &rest[..run(rest, is_inside)];
            self.shapes_end = start + token.len();
            (token.len() >= shape.least_bytes).then_some(start..self.shapes_end)?
        } else if let Some((_, option)) = PROGRAMS.iter().find(|(program, _)| ends_with(program)) {
            if start < self.commands_end {
                return None;
            }
            // With the space behind the program.
            let command = &self.text[offset..];
            let command = &command[..run(command, |byte| !b"\n|;".contains(&byte))];
            self.commands_end = offset + command.len();
            let value = memmem::find(command, option.as_bytes())? + option.len();
            let value = value + run(&command[value..], |byte| b"\"'".contains(&byte));
            let word = &command[value..][..run(&command[value..], |byte| !b" \"'".contains(&byte))];
            let user = if *option == " -u " {
                memchr::memchr(b':', word)? + 1
            } else {
                0
            };
            rule = ChangeReason::SecretArgument;
            offset + value + user..offset + value + word.len()
        } else {
            let body = rest
                .strip_prefix(b"-----")
                .filter(|_| ends_with("PRIVATE KEY"))?;
            let begin = self.offset(body);
            // The line that ends a key has the same words.
            let kind = head
                .iter()
                .rev()
                .take(32)
                .take_while(|byte| **byte != b'-')
                .count();
            head[start - kind..].starts_with(b"BEGIN").then_some(())?;
            self.shapes_end = begin + memmem::find(body, b"-----END").unwrap_or(body.len());
            begin..self.shapes_end
        };
        (!range.is_empty()).then(|| self.found.push(Found { range, rule }))
    }
}
