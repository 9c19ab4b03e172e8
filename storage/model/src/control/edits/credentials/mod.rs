//! The built-in rules, which replace credentials by `***`. They run before the rules of the file, so that no rule cuts
//! or copies a credential before it is recognised. They leave the values alone that a rule of the file keeps or hashes.
//!
//! **Invariants.** A request without a credential is not copied. Time and memory are linear in the size of the request.
//! A message that is malformed or nested too deeply stays as it is: the scan rejects its spans.
//!
//! `candidates` finds suspicious words in the raw bytes, and this file walks only the messages that have a candidate.
//! `names` judges keys, and the other modules find credentials within values.

mod candidates;
mod commands;
#[cfg(test)]
mod credentials_test;
mod names;
mod parameters;
mod shapes;
mod sql;
mod text;

use std::iter::successors;
use std::ops::Range;

use memchr::memmem;

use self::candidates::Candidates;
use self::commands::Command;
use self::names::{Place, Secret, is_harmless, secret_named};
use self::parameters::{LIST_KEYS, STATEMENT_KEYS, SecretParameters};
use self::text::{Found, Search, credentials_in};
use super::engine::Edited;
use super::mask::REPLACEMENT;
use super::message::{find_attribute, merged, put_mark, text_of};
use super::treatment::{Origin, Selection, Treatment};
use super::{SPAN_NAME, STATUS_MESSAGE};
use crate::ids::TenantId;
use crate::otlp::report::{ChangeReason, ChangedSpans};
use crate::otlp::value::{Value, walk_any_value, walk_key_value};
use crate::otlp::wire::{Field, Reader, put_bytes_field};
use crate::otlp::{SERVICE_NAME, number};

/// The built-in rules. Each is the reason of the changes that it makes.
pub const BUILT_IN_RULES: [ChangeReason; 6] = [
    ChangeReason::SecretHeader,
    ChangeReason::SecretParameter,
    ChangeReason::SecretConnection,
    ChangeReason::SecretArgument,
    ChangeReason::SecretAttribute,
    ChangeReason::SecretSql,
];

const REMOVED: &[u8] = REPLACEMENT.as_bytes();

/// Is told the key and the rule of each credential, also of a credential that is `***` already.
pub(super) type Observer<'o> = &'o mut dyn FnMut(&[u8], ChangeReason);

/// The messages of a request that lead to texts and attributes.
#[derive(Clone, Copy)]
enum Message {
    Request,
    ResourceSpans,
    Resource,
    ScopeSpans,
    Scope,
    Span,
    Event,
    Link,
    Status,
}

/// The key of a value, and the conclusions from that key.
#[derive(Clone, Copy)]
struct Named<'a, 'e> {
    key: &'a [u8],
    /// The rules of the file for the value.
    treatment: &'a Treatment<'e>,
    /// The whole value is a credential of this kind, by this rule.
    secret: Option<(Secret, ChangeReason)>,
    place: Place,
}

/// Walks one request. Each method returns the new content of what it is named after, or `None` if nothing changes.
struct Remover<'e, 'o> {
    candidates: &'e Candidates,
    selection: Selection<'e>,
    tenant: &'e TenantId,
    seen: Observer<'o>,
    /// The parameters of the current span's statement.
    parameters: SecretParameters,
    /// The removals from the current span, resource or scope.
    changed: ChangedSpans,
    total: ChangedSpans,
}

/// The request without its credentials; `None` if it has none.
pub(super) fn remove(
    request: &[u8],
    selection: Selection<'_>,
    tenant: &TenantId,
    seen: Observer<'_>,
) -> Option<Edited> {
    let mut remover = Remover {
        candidates: &Candidates::of(request),
        selection,
        tenant,
        seen,
        parameters: SecretParameters::default(),
        changed: ChangedSpans::default(),
        total: ChangedSpans::default(),
    };
    let mut request = remover.message(Message::Request, Reader::new(request, 0))?;
    // The caller takes credit for the length.
    request.shrink_to_fit();
    let changed = remover.total;
    Some(Edited { request, changed })
}

impl<'e> Remover<'e, '_> {
    fn message(&mut self, kind: Message, message: Reader<'_>) -> Option<Vec<u8>> {
        if matches!(kind, Message::ResourceSpans) && !self.selection.rules.is_empty() {
            let resource = merged(message, number::CONTEXT).ok()?;
            let service = text_of(
                Reader::new(&resource, 0),
                number::RESOURCE_ATTRIBUTES,
                SERVICE_NAME,
            );
            self.selection.select(self.tenant, service.ok().flatten());
        }
        if matches!(kind, Message::Span) {
            self.parameters = self.parameters_of(message).unwrap_or_default();
        }
        let edited = replace_fields(message, |number, field| {
            let content = field.bytes().ok()?;
            // The value of a parameter has no candidate.
            if self.parameters.is_empty() {
                self.candidates.first(range_of(content))?;
            }
            Some((number, self.field(kind, number, content)?))
        });
        if matches!(kind, Message::Span) {
            self.parameters = SecretParameters::default();
        }
        let mut edited = edited?;
        let attributes = match kind {
            Message::Resource => number::RESOURCE_ATTRIBUTES,
            Message::Scope => number::SCOPE_ATTRIBUTES,
            Message::Span => number::SPAN_ATTRIBUTES,
            _ => return Some(edited),
        };
        let changed = std::mem::take(&mut self.changed);
        self.total.merge(&changed);
        // Only a message that the scan rejects cannot be marked.
        put_mark(&mut edited, 0, attributes, &changed).ok()?;
        Some(edited)
    }

    fn parameters_of(&self, span: Reader<'_>) -> Option<SecretParameters> {
        let statement =
            find_attribute(span, number::SPAN_ATTRIBUTES, |key, value, _| match value {
                Value::Text(text) if STATEMENT_KEYS.contains(&key) => Some(text),
                _ => None,
            });
        let statement = statement.ok()??;
        self.candidates.first(range_of(statement))?;
        Some(SecretParameters::of(statement.rest()))
    }

    fn field(&mut self, parent: Message, number: u32, content: Reader<'_>) -> Option<Vec<u8>> {
        let kind = match (parent, number) {
            (Message::Request, number::RESOURCE_SPANS) => Message::ResourceSpans,
            (Message::ResourceSpans, number::CONTEXT) => Message::Resource,
            (Message::ResourceSpans, number::CHILDREN) => Message::ScopeSpans,
            (Message::ScopeSpans, number::CONTEXT) => Message::Scope,
            (Message::ScopeSpans, number::CHILDREN) => Message::Span,
            (Message::Span, number::SPAN_EVENTS) => Message::Event,
            (Message::Span, number::SPAN_LINKS) => Message::Link,
            (Message::Span, number::SPAN_STATUS) => Message::Status,
            (Message::Resource, number::RESOURCE_ATTRIBUTES)
            | (Message::Scope, number::SCOPE_ATTRIBUTES)
            | (Message::Span, number::SPAN_ATTRIBUTES)
            | (Message::Event, number::EVENT_ATTRIBUTES)
            | (Message::Link, number::LINK_ATTRIBUTES) => return self.pair(content, None),
            (Message::Span, number::SPAN_NAME) | (Message::Event, number::EVENT_NAME) => {
                return self.special_text(SPAN_NAME, content);
            }
            (Message::Status, number::STATUS_MESSAGE) => {
                return self.special_text(STATUS_MESSAGE, content);
            }
            _ => return None,
        };
        self.message(kind, content)
    }

    /// A text that is no attribute.
    fn special_text(&mut self, key: &str, text: Reader<'_>) -> Option<Vec<u8>> {
        let key = key.as_bytes();
        let treatment = self.selection.treatment(key, Origin::Special);
        (!self.selection.exempts(&treatment)).then(|| self.text(key, text))?
    }

    /// A `KeyValue`: an attribute, or an entry of a map. Reading it checks its depth, which bounds the recursion.
    fn pair(&mut self, pair: Reader<'_>, map: Option<Named<'_, 'e>>) -> Option<Vec<u8>> {
        let key_field = walk_key_value(pair, 0).ok()?.0;
        let key = key_field.rest();
        let treatment = match map {
            _ if self.selection.rules.is_empty() => Treatment::default(),
            Some(map) => self.selection.entry_treatment(map.treatment, key),
            None => self.selection.treatment(key, Origin::Sent),
        };
        if self.selection.exempts(&treatment) || map.is_none() && key == SERVICE_NAME {
            return None;
        }
        let is_header = map.is_some_and(|map| map.place == Place::Call)
            || key.starts_with(b"rpc.") && memmem::find(key, b".metadata.").is_some()
            || key.windows(6).any(|word| word == b"header");
        let (place, rule) = if is_header {
            (Place::Call, ChangeReason::SecretHeader)
        } else {
            (Place::Elsewhere, ChangeReason::SecretAttribute)
        };
        let own =
            (self.candidates.first(range_of(key_field))).and_then(|_| secret_named(key, place));
        let bound = self.parameters.in_attribute(key);
        let named = Named {
            key,
            treatment: &treatment,
            secret: own
                .map(|secret| (secret, rule))
                .or(bound.map(|secret| (secret, ChangeReason::SecretSql)))
                .or(map.and_then(|map| map.secret)),
            place,
        };
        replace_fields(pair, |number, field| {
            let any = field.bytes().ok().filter(|_| number == number::VALUE)?;
            Some((number, self.any_value(any, named)?))
        })
    }

    /// An `AnyValue`. A later field of it hides an earlier one, which would be stored too, so all fields count.
    fn any_value(&mut self, any: Reader<'_>, named: Named<'_, 'e>) -> Option<Vec<u8>> {
        replace_fields(any, |number, field| match (number, field, named.secret) {
            (number::TEXT | number::BYTES, Field::Bytes(text), secret) => {
                let Some((_, rule)) = secret else {
                    return Some((number, self.text(named.key, text)?));
                };
                let is_secret = !is_harmless(named.key, text.rest());
                let whole = is_secret.then_some(Found {
                    range: 0..text.len(),
                    rule,
                });
                Some((number, self.without(named.key, text.rest(), whole)?))
            }
            (number::INT, Field::Varint(_), Some((Secret::Password, rule))) => {
                (self.seen)(named.key, rule);
                self.changed.add(rule, 1);
                Some((number::TEXT, REMOVED.to_vec()))
            }
            (number::ARRAY, Field::Bytes(array), _) => Some((number, self.array(array, named)?)),
            (number::MAP, Field::Bytes(map), _) => {
                let entries = replace_fields(map, |number, field| {
                    let entry = field.bytes().ok().filter(|_| number == number::ENTRIES)?;
                    Some((number, self.pair(entry, Some(named))?))
                });
                Some((number, entries?))
            }
            _ => None,
        })
    }

    /// An `ArrayValue`, whose elements may be the arguments of a command or the parameters of a statement.
    fn array(&mut self, array: Reader<'_>, named: Named<'_, 'e>) -> Option<Vec<u8>> {
        let (mut command, mut positions) = (Command::default(), 0..);
        replace_fields(array, |number, field| {
            let element = field.bytes().ok().filter(|_| number == number::ENTRIES)?;
            let position = positions.next().filter(|_| LIST_KEYS.contains(&named.key));
            let bound = position.and_then(|position| self.parameters.at(position));
            let secret = (named.secret).or(bound.map(|secret| (secret, ChangeReason::SecretSql)));
            let mut value = Value::Absent;
            walk_any_value(element, 0, &mut value).ok()?;
            if let (Value::Text(argument), None) = (value, secret)
                && let Some(start) = command.credential_in(argument.rest())
            {
                let found = Found {
                    range: start..argument.len(),
                    rule: ChangeReason::SecretArgument,
                };
                let text = self.without(named.key, argument.rest(), [found])?;
                let mut element = Vec::new();
                put_bytes_field(&mut element, number::TEXT, &text);
                return Some((number, element));
            }
            Some((number, self.any_value(element, Named { secret, ..named })?))
        })
    }

    fn text(&mut self, key: &[u8], text: Reader<'_>) -> Option<Vec<u8>> {
        if LIST_KEYS.contains(&key) && !self.parameters.is_empty() {
            let mut search = Search::new(text.rest());
            search.bound_rows(text.rest(), &self.parameters);
            if !search.found.is_empty() {
                return self.without(key, text.rest(), search.found);
            }
        }
        let Range { start, end } = range_of(text);
        let first = self.candidates.first(start..end)?;
        let candidates = successors(Some(first), |last| self.candidates.first(last + 1..end));
        let found = credentials_in(text.rest(), candidates.map(|offset| offset - start));
        self.without(key, text.rest(), found)
    }

    /// A text with `***` for its credentials, which are ordered by their start.
    fn without(
        &mut self,
        key: &[u8],
        text: &[u8],
        credentials: impl IntoIterator<Item = Found>,
    ) -> Option<Vec<u8>> {
        let (mut out, mut copied) = (Vec::new(), 0);
        for Found { range, rule } in credentials {
            (self.seen)(key, rule);
            if text.get(range.clone()) == Some(REMOVED) {
                continue;
            }
            if let Some(between) = text.get(copied..range.start) {
                out.extend_from_slice(between);
                out.extend_from_slice(REMOVED);
                self.changed.add(rule, 1);
            }
            copied = copied.max(range.end);
        }
        out.extend_from_slice(text.get(copied..).filter(|_| copied > 0)?);
        Some(out)
    }
}

/// The place of a message or text in its request.
fn range_of(content: Reader<'_>) -> Range<usize> {
    let start = content.slice().offset as usize;
    start..start + content.len()
}

/// A message with the fields for which `edit` returns a number and a content; `None` if `edit` never does. The bytes from
/// a malformed field on stay as they are.
fn replace_fields<'a>(
    mut message: Reader<'a>,
    mut edit: impl FnMut(u32, Field<'a>) -> Option<(u32, Vec<u8>)>,
) -> Option<Vec<u8>> {
    let whole = message.rest();
    let (mut out, mut copied) = (Vec::new(), 0);
    while !message.is_empty() {
        let start = whole.len() - message.len();
        let Ok((number, field)) = message.field() else {
            break;
        };
        if let Some((number, content)) = edit(number, field) {
            out.reserve(whole.len() - copied);
            out.extend_from_slice(&whole[copied..start]);
            put_bytes_field(&mut out, number, &content);
            copied = whole.len() - message.len();
        }
    }
    out.extend_from_slice(whole.get(copied..).filter(|_| copied > 0)?);
    Some(out)
}
