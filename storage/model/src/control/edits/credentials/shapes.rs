//! Finds credentials that no name announces, by the prefix that their issuer gives them.

use memchr::memmem;

use super::text::{Found, Search, ahead, run};
use crate::otlp::report::ChangeReason;

/// A kind of token that is known by its beginning, which stays.
pub(super) struct Shape {
    pub(super) prefix: &'static str,
    /// Its characters besides letters, digits, `-` and `_`.
    punctuation: &'static str,
    /// Judges the characters behind the prefix.
    is_token: fn(&[u8]) -> bool,
}

const fn shape(
    prefix: &'static str,
    punctuation: &'static str,
    is_token: fn(&[u8]) -> bool,
) -> Shape {
    Shape {
        prefix,
        punctuation,
        is_token,
    }
}

/// The second part of a JSON Web Token, and tokens of GitHub, GitLab, Slack, Discord, Stripe, Anthropic, OpenAI, Google,
/// Telegram and Spandrel. No prefix has a host, because `url.path` has none. A prefix of under four bytes would double the
/// time of the search.
pub(super) const SHAPES: [Shape; 13] = [
    shape(".eyJ", ".", at_least::<20>),
    shape("ghp_", "", at_least::<20>),
    shape("github_pat_", "", at_least::<20>),
    shape("glpat-", "", at_least::<20>),
    shape("xoxb-", "", at_least::<20>),
    shape("/services/T", "/", is_webhook::<24>),
    shape("/webhooks/", "/", is_webhook::<60>),
    shape("sk_live_", "", at_least::<20>),
    shape("sk-ant-", "", at_least::<20>),
    shape("sk-proj-", "", at_least::<20>),
    shape("AIza", "", at_least::<35>),
    shape("/bot", ":", is_bot_token),
    shape("spandrel-", "", at_least::<64>),
];

fn at_least<const BYTES: usize>(token: &[u8]) -> bool {
    token.len() >= BYTES
}

fn is_bot_token(token: &[u8]) -> bool {
    let secret = &token[run(token, |byte| byte.is_ascii_digit())..];
    secret.starts_with(b":") && secret.len() > 20
}

/// Whether a path has ids of digits and capitals, and then a secret of this length or more.
fn is_webhook<const BYTES: usize>(path: &[u8]) -> bool {
    let mut parts = path.split(|byte| *byte == b'/');
    let is_id = |part: &[u8]| !part.iter().any(u8::is_ascii_lowercase);
    parts.next().is_some_and(is_id)
        && parts
            .find(|part| !is_id(part))
            .is_some_and(at_least::<BYTES>)
}

impl Search<'_> {
    /// Reads what follows a prefix or the head of a private key that ends at an offset.
    pub(super) fn shape(&mut self, offset: usize) -> Option<()> {
        let (head, rest) = self.text.split_at_checked(offset + 1)?;
        let ends_with = |word: &str| head.ends_with(word.as_bytes());
        let start = head.len();
        let rule = ChangeReason::SecretAttribute;
        let range = if let Some(shape) = SHAPES.iter().find(|shape| ends_with(shape.prefix)) {
            // `task-proj-` is a word, but an escape such as `%3D` may come first.
            let before = head[..start - shape.prefix.len()].last();
            if before.is_some_and(u8::is_ascii_lowercase) && !shape.prefix.starts_with(['.', '/']) {
                return None;
            }
            let is_inside = |byte: u8| {
                byte.is_ascii_alphanumeric()
                    || b"-_".contains(&byte)
                    || shape.punctuation.as_bytes().contains(&byte)
            };
            // A path that is no token may have one further on.
            (shape.is_token)(&rest[..run(ahead(rest), is_inside)]).then_some(())?;
            self.shapes_end = start + run(rest, is_inside);
            start..self.shapes_end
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
