//! Tells calls apart whose names are only `GET` or `SELECT`, and joins names that differ only by the index of a list.

use std::hash::{DefaultHasher, Hash, Hasher};

use spandrel_model::meaning::{HTTP_METHODS, Request, Role, authority, delivery_of};

use crate::analysis::spans::{Decoded, Name, Names, beginning};
use crate::limits::{MAX_LABEL_BYTES, MAX_LABELS};

/// The facts of a call beyond its name. Each is empty or 0 for a span that lacks it.
#[derive(Debug, Default)]
pub(super) struct Call {
    /// Its host and path, or its statement, if the name does not tell them.
    pub(super) label: Option<Name>,
    /// A hash of its host and port.
    pub(super) peer: u64,
    /// A hash of its statement and bound values, of its URL after the host, or of the id of a consumer's message.
    pub(super) request: u64,
    /// Another call with that hash may still ask for something else.
    pub(super) has_hidden_content: bool,
    pub(super) is_resent: bool,
}

impl Call {
    pub(super) fn of(span: &Decoded<'_>, labels: &mut Names) -> Self {
        if !matches!(span.meaning.role, Role::Call | Role::Query) {
            let delivery = span
                .meaning
                .role
                .consumes()
                .then(|| delivery_of(span.message));
            return Self {
                request: delivery.flatten().map_or(0, hash),
                ..Self::default()
            };
        }
        let request = Request::of(span.message);
        let target = request
            .url
            .map(|(_, url)| (request.path(), url.split_once('?').map(|(_, query)| query)));
        Self {
            label: label(span, &request).and_then(|label| labels.number_within(MAX_LABELS, &label)),
            peer: hash((span.host(), span.meaning.port)),
            request: hash((request.statement, request.parameters, target)),
            has_hidden_content: request.has_hidden_content(),
            is_resent: request.is_resent,
        }
    }
}

fn hash(value: impl Hash) -> u64 {
    let mut hasher = DefaultHasher::new();
    value.hash(&mut hasher);
    hasher.finish()
}

fn label(span: &Decoded<'_>, request: &Request<'_>) -> Option<String> {
    let name = String::from_utf8_lossy(span.raw.name);
    let (verb, rest) = name.split_once(' ').unwrap_or((&name, ""));
    let text = if let Some((_, statement)) = request.statement {
        // The name of the database says nothing about the query.
        (rest.is_empty() || rest.as_bytes() == span.meaning.namespace.of(span.message))
            .then_some(())?;
        let mut words = statement.split_whitespace().peekable();
        words.next_if(|word| rest.is_empty() && word.eq_ignore_ascii_case(verb));
        Vec::from_iter(words.take(MAX_LABEL_BYTES)).join(" ")
    } else {
        let method = name.trim_start_matches("HTTP ");
        let is_method = HTTP_METHODS
            .iter()
            .any(|one| one.eq_ignore_ascii_case(method));
        (is_method
            || span.meaning.role == Role::Query
                && rest.is_empty()
                && !span.meaning.host.is_empty())
        .then_some(())?;
        authority(&span.host(), span.meaning.port) + request.path().unwrap_or_default()
    };
    match beginning(&text, MAX_LABEL_BYTES) {
        "" => None,
        start if start.len() < text.len() => Some(format!("{start}…")),
        _ => Some(text),
    }
}

/// The label of a fold has the words with which those of all its members begin.
pub(super) fn common_label<'a>(labels: impl Iterator<Item = &'a str> + Clone) -> Option<String> {
    let (least, greatest) = (labels.clone().min()?, labels.max()?);
    let [one, other] = [least, greatest].map(|label| label.split_inclusive([' ', '/']));
    let shared: String = one
        .zip(other)
        .map_while(|(one, other)| (one == other).then_some(one))
        .collect();
    (!shared.is_empty()).then(|| shared + if least == greatest { "" } else { "…" })
}

/// A name without its numbers between dots, such as `inbox.{}.subject`. Addresses and versions stay, because no word
/// follows their numbers.
pub(super) fn folded_name(name: &str) -> String {
    let mut parts = Vec::from_iter(name.split('.'));
    let mut is_before_word = false;
    for part in parts.iter_mut().skip(1).rev() {
        if is_before_word && part.parse::<u64>().is_ok() {
            *part = "{}";
        }
        is_before_word = part.starts_with(|letter: char| !letter.is_ascii_digit());
    }
    parts.join(".")
}
