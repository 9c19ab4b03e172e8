//! Reads single parts of stored messages in the way of a protobuf decoder: the last one of repeated scalar fields is
//! valid. Reading stops at the first malformed field, which messages that passed the scanner do not have.

use super::number;
use super::placeholder::is_cut_attribute;
use super::value::{RawValue, Value, walk_key_value};
use super::walk::parse_trace_id;
use super::wire::{Field, Reader, low_i32, put_bytes_field, put_fixed64_field};
use crate::batch::{Slice, SpanKind, StatusCode};
use crate::ids::TraceId;
use crate::limits::UNKNOWN_SERVICE;
use crate::meaning::{Attributes, Meaning};

/// The fields of a `Span` message that occur once.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct RawSpan<'a> {
    /// `trace_id`
    pub trace_id: &'a [u8],
    /// `span_id`
    pub span_id: &'a [u8],
    /// `parent_span_id`
    pub parent_id: &'a [u8],
    /// `trace_state`
    pub trace_state: &'a [u8],
    /// `name`
    pub name: &'a [u8],
    /// `start_time_unix_nano`
    pub start: u64,
    /// `end_time_unix_nano`
    pub end: u64,
    /// `kind`
    pub kind: SpanKind,
    /// `status.code`
    pub status: StatusCode,
    /// `status.message`
    pub status_message: &'a [u8],
    /// `flags`
    pub flags: u32,
    /// It has events.
    pub has_events: bool,
    /// It stands for a span that a limit has rejected.
    pub is_placeholder: bool,
}

impl<'a> RawSpan<'a> {
    /// Reads the fields of a message.
    #[must_use]
    pub fn read(span: &'a [u8]) -> Self {
        let mut raw = Self::default();
        for field in fields(span) {
            match field {
                (1, Field::Bytes(id)) => raw.trace_id = id.rest(),
                (2, Field::Bytes(id)) => raw.span_id = id.rest(),
                (3, Field::Bytes(state)) => raw.trace_state = state.rest(),
                (4, Field::Bytes(id)) => raw.parent_id = id.rest(),
                (5, Field::Bytes(name)) => raw.name = name.rest(),
                (6, Field::Varint(kind)) => raw.kind = SpanKind::from_wire(low_i32(kind)),
                (7, Field::Fixed64(start)) => raw.start = start,
                (8, Field::Fixed64(end)) => raw.end = end,
                (9, Field::Bytes(pair)) => raw.is_placeholder |= is_cut_attribute(pair.rest()),
                (11, _) => raw.has_events = true,
                (15, Field::Bytes(status)) => raw.merge_status(status.rest()),
                (16, Field::Fixed32(flags)) => raw.flags = flags,
                _ => {}
            }
        }
        raw
    }

    fn merge_status(&mut self, status: &'a [u8]) {
        for field in fields(status) {
            match field {
                (2, Field::Bytes(message)) => self.status_message = message.rest(),
                (3, Field::Varint(code)) => self.status = StatusCode::from_wire(low_i32(code)),
                _ => {}
            }
        }
    }
}

/// See [`Meaning::of`].
pub(crate) fn meaning_of(span: &[u8]) -> Meaning {
    let (mut attributes, mut kind) = (Attributes::default(), SpanKind::default());
    let (mut has_parent, mut links) = (false, Slice::default());
    for field in fields(span) {
        match field {
            (4, Field::Bytes(id)) => has_parent = id.rest().iter().any(|byte| *byte != 0),
            (6, Field::Varint(number)) => kind = SpanKind::from_wire(low_i32(number)),
            (number::SPAN_ATTRIBUTES, Field::Bytes(pair)) => {
                if let Ok((key, value)) = walk_key_value(pair, 0) {
                    attributes.note(key.rest(), &value);
                }
            }
            (number::SPAN_LINKS, _) => links = Reader::new(span, 0).slice(),
            _ => {}
        }
    }
    attributes.meaning(kind, has_parent, links)
}

/// An attribute whose text is not checked for UTF-8 until its value is asked for.
#[derive(Clone, Copy)]
pub(crate) struct RawPair<'a> {
    pub(crate) key: &'a [u8],
    value: Value<'a>,
}

impl<'a> RawPair<'a> {
    /// Reads a `KeyValue` message.
    #[inline]
    pub(crate) fn read(pair: &'a [u8]) -> Option<Self> {
        let (key, value) = walk_key_value(Reader::new(pair, 0), 0).ok()?;
        let key = key.rest();
        Some(Self { key, value })
    }

    pub(crate) fn value(self) -> RawValue<'a> {
        self.value.raw()
    }

    /// The bytes of the value, if it is text.
    pub(crate) fn text(self) -> Option<&'a [u8]> {
        match self.value {
            Value::Text(text) => Some(text.rest()),
            _ => None,
        }
    }
}

#[inline]
fn fields(message: &[u8]) -> impl Iterator<Item = (u32, Field<'_>)> {
    let mut rest = Reader::new(message, 0);
    std::iter::from_fn(move || rest.field().ok())
}

/// The string, bytes and message fields of a message, each with its number.
#[inline]
pub(crate) fn delimited(message: &[u8]) -> impl Iterator<Item = (u32, &[u8])> {
    fields(message).filter_map(|(number, field)| Some((number, field.bytes().ok()?.rest())))
}

/// A message without the string, bytes and message fields that are not wanted. A hash of the whole message stands for them, in
/// a field that OTLP does not have.
pub(crate) fn reduced(message: &[u8], is_wanted: impl Fn(u32, &[u8]) -> bool) -> Vec<u8> {
    const HASH: u32 = 2_046;
    let (mut out, mut reader, mut unread) = (Vec::new(), Reader::new(message, 0), message);
    while let Ok((number, field)) = reader.field() {
        let (whole, rest) = unread.split_at(unread.len() - reader.len());
        if field
            .bytes()
            .ok()
            .is_none_or(|content| is_wanted(number, content.rest()))
        {
            out.extend_from_slice(whole);
        }
        unread = rest;
    }
    put_fixed64_field(&mut out, HASH, xxhash_rust::xxh3::xxh3_64(message));
    out
}

/// The contents of a repeated field.
#[inline]
pub(crate) fn repeated(message: &[u8], wanted: u32) -> impl Iterator<Item = &[u8]> {
    delimited(message).filter_map(move |(number, content)| (number == wanted).then_some(content))
}

/// The content of a string or bytes field; empty if it is absent.
pub(crate) fn single(message: &[u8], wanted: u32) -> &[u8] {
    repeated(message, wanted).last().unwrap_or_default()
}

/// The attributes in a field of a message.
#[inline]
pub(crate) fn pairs(message: &[u8], wanted: u32) -> impl Iterator<Item = RawPair<'_>> {
    repeated(message, wanted).map_while(RawPair::read)
}

/// The `Link` messages of a `Span` message.
pub fn links_of(span: &[u8]) -> impl Iterator<Item = &[u8]> {
    repeated(span, number::SPAN_LINKS)
}

/// Each trace id in a `Link` message. A valid one has exactly one.
pub fn linked_traces(link: &[u8]) -> impl Iterator<Item = &[u8]> {
    repeated(link, number::LINK_TRACE_ID)
}

/// The trace that a `Link` message leads to, if its id is valid. An id of 8 bytes is padded, as that of a span is.
#[must_use]
pub fn link_target(link: &[u8]) -> Option<TraceId> {
    parse_trace_id(single(link, number::LINK_TRACE_ID))
}

/// The id of the span that a `Link` message leads to; empty if it has none.
#[must_use]
pub fn linked_span(link: &[u8]) -> &[u8] {
    single(link, number::LINK_SPAN_ID)
}

/// The traces that the links of a `Span` message lead to. Links without a valid trace id are left out.
pub fn link_targets(span: &[u8]) -> impl Iterator<Item = TraceId> {
    links_of(span).filter_map(link_target)
}

/// The links of a `Span` message, as fields of such a message, with nothing but their trace ids. It is empty only if
/// the span has no link.
#[must_use]
pub fn bare_links(span: &[u8]) -> Vec<u8> {
    let (mut bare, mut link) = (Vec::new(), Vec::new());
    for whole in links_of(span) {
        link.clear();
        if let Some(id) = link_target(whole) {
            put_bytes_field(&mut link, number::LINK_TRACE_ID, &id.0);
        }
        put_bytes_field(&mut bare, number::SPAN_LINKS, &link);
    }
    bare
}

/// The time of an `Event` message.
pub(crate) fn event_time(event: &[u8]) -> u64 {
    let times = fields(event).filter(|(number, _)| *number == number::EVENT_TIME);
    let last = times.last().and_then(|(_, time)| time.fixed64().ok());
    last.unwrap_or(0)
}

/// The service of a resource: the first `service.name` that is text, as in the scanner; the placeholder when there is
/// none or it is empty.
#[must_use]
pub fn service_of(resource: &[u8]) -> &str {
    let attributes = pairs(resource, number::RESOURCE_ATTRIBUTES);
    let mut names = attributes.filter(|pair| pair.key == super::SERVICE_NAME);
    match names.find_map(|pair| std::str::from_utf8(pair.text()?).ok()) {
        None | Some("") => UNKNOWN_SERVICE,
        Some(known) => known,
    }
}
