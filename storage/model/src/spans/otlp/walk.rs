//! Walks one span, resource or scope: checks its whole structure and reads the header without copying.

use super::report::RejectReason;
use super::value::{Value, parts_of, walk_any_value, walk_key_value};
use super::wire::{Reader, WireFault, low_i32};
use super::{SERVICE_NAME, number};
use crate::batch::{
    Attribute, AttributeValue, Run, ServiceDetails, Slice, SpanHeader, SpanKind, StatusCode,
};
use crate::ids::{SpanId, TraceId, UnixNanos};
use crate::interest::Interests;
use crate::limits::{
    MAX_ATTRIBUTE_KEY_BYTES, MAX_ATTRIBUTE_VALUE_BYTES, MAX_LISTED_VALUES, MAX_NAME_BYTES,
    MAX_SPAN_ATTRIBUTES, MAX_SPAN_EVENTS, MAX_SPAN_LINKS, MIN_TIME_NANOS,
};
use crate::meaning::{Attributes, ServiceAttributes};

/// The rules of a walk.
#[derive(Clone, Copy)]
pub(super) struct Walker<'w> {
    pub(super) interests: &'w Interests,
    /// When true, the walk reports whether limits require a rewrite.
    pub(super) checks_limits: bool,
    /// True at ingest. On replay, a value of interest that is not UTF-8 is skipped: its key may not have been of
    /// interest when it was accepted.
    pub(super) strict: bool,
}

/// The result of walking a span.
pub(super) struct WalkedSpan {
    /// Without context, hash and attributes; times as the client sent them.
    pub(super) header: SpanHeader,
    /// True when the span may need a rewrite.
    pub(super) rewrite: bool,
}

/// The result of walking a resource or scope.
#[derive(Default)]
pub(super) struct WalkedContext {
    /// For a resource: the text of `service.name`.
    pub(super) service: Slice,
    /// For a resource: the other texts that describe its service.
    pub(super) details: ServiceDetails,
    /// True when the message may need a rewrite.
    pub(super) rewrite: bool,
    /// Why all of its spans are rejected.
    pub(super) fault: Option<RejectReason>,
}

impl WalkedContext {
    /// Keeps the first reason in the order of [`RejectReason`].
    fn add_fault(&mut self, reason: RejectReason) {
        self.fault = Some(self.fault.map_or(reason, |fault| fault.min(reason)));
    }
}

/// An attribute that the walk found.
struct Found<'a> {
    message: Reader<'a>,
    key: Reader<'a>,
    value: Value<'a>,
    rewrite: bool,
}

impl Walker<'_> {
    /// Walks a `Span`. Appends its attributes of interest to `attributes`, even when the span is rejected.
    pub(super) fn span(
        &self,
        message: Reader<'_>,
        attributes: &mut Vec<Attribute>,
    ) -> Result<WalkedSpan, RejectReason> {
        let absent = Reader::new(&[], 0);
        let (mut trace_id, mut span_id, mut parent) = (absent, absent, absent);
        let (mut name, mut trace_state) = (absent, absent);
        let (mut start, mut end) = (0, 0);
        let (mut kind, mut status, mut flags) = (0, 0, 0);
        let (mut attribute_count, mut event_count, mut link_count) = (0_usize, 0_usize, 0_usize);
        let mut rewrite = false;
        let mut fault = None;
        let mut noted = Attributes::default();
        let (mut rest, mut links) = (message, Slice::default());
        while !rest.is_empty() {
            let before = rest;
            let (number, field) = rest.field()?;
            match number {
                1 => trace_id = field.bytes()?,
                2 => span_id = field.bytes()?,
                number::TRACE_STATE => trace_state = field.bytes()?,
                4 => parent = field.bytes()?,
                5 => name = field.bytes()?,
                6 => kind = low_i32(field.varint()?),
                number::SPAN_START => start = field.fixed64()?,
                number::SPAN_END => end = field.fixed64()?,
                number::SPAN_ATTRIBUTES => {
                    attribute_count += 1;
                    let found = self.attribute(field.bytes()?)?;
                    noted.note(found.key.rest(), &found.value);
                    if found.rewrite {
                        rewrite = true;
                    } else if let Err(reason) = self.report(&found, attributes) {
                        fault = Some(reason);
                    }
                }
                number::SPAN_EVENTS => {
                    event_count += 1;
                    rewrite |= self.event(field.bytes()?, attributes)?;
                }
                number::SPAN_LINKS => {
                    if link_count == 0 {
                        links.offset = before.slice().offset;
                    }
                    links.len = rest.slice().offset.saturating_sub(links.offset);
                    link_count += 1;
                    rewrite |= self.link(field.bytes()?, attributes)?;
                }
                10 | 12 | 14 => drop(field.varint()?),
                15 => rewrite |= self.status(field.bytes()?, &mut status)?,
                16 => flags = field.fixed32()?,
                _ => {}
            }
        }
        rewrite |= attribute_count > MAX_SPAN_ATTRIBUTES
            || event_count > MAX_SPAN_EVENTS
            || link_count > MAX_SPAN_LINKS
            || self.is_longer(name, MAX_NAME_BYTES)
            || trace_id.len() == 8;
        let has_parent = !matches!(parent.rest(), [] | [0, 0, 0, 0, 0, 0, 0, 0]);
        let header = SpanHeader {
            trace_id: parse_trace_id(trace_id.rest()).ok_or(RejectReason::InvalidTraceId)?,
            span_id: parse_span_id(span_id.rest()).ok_or(RejectReason::InvalidSpanId)?,
            parent_span_id: match parent.rest() {
                [] => SpanId::default(),
                bytes => SpanId(
                    bytes
                        .try_into()
                        .map_err(|_| RejectReason::InvalidParentSpanId)?,
                ),
            },
            context: 0,
            span: message.slice(),
            name: name.slice(),
            trace_state: trace_state.slice(),
            start: UnixNanos(start),
            end: UnixNanos(end),
            kind: SpanKind::from_wire(kind),
            status: StatusCode::from_wire(status),
            flags,
            hash: 0,
            attributes: Run::default(),
            meaning: noted.meaning(SpanKind::from_wire(kind), has_parent, links),
        };
        check_text(name)?;
        check_text(trace_state)?;
        match fault {
            Some(reason) => Err(reason),
            None => Ok(WalkedSpan { header, rewrite }),
        }
    }

    /// Walks a `Resource` and appends its attributes of interest to `attributes`.
    ///
    /// # Errors
    /// When the structure is malformed: its spans cannot be found, so the whole request is rejected.
    pub(super) fn resource(
        &self,
        mut message: Reader<'_>,
        attributes: &mut Vec<Attribute>,
    ) -> Result<WalkedContext, WireFault> {
        let mut walked = WalkedContext::default();
        let (mut service, mut noted) = (None, ServiceAttributes::default());
        let mut count = 0_usize;
        while !message.is_empty() {
            match message.field()? {
                (number::RESOURCE_ATTRIBUTES, field) => {
                    count += 1;
                    let found = match self.attribute(field.bytes()?) {
                        Err(WireFault::TooDeep) => {
                            walked.add_fault(RejectReason::NestedTooDeep);
                            continue;
                        }
                        found => found?,
                    };
                    walked.rewrite |= found.rewrite;
                    if found.rewrite {
                        continue;
                    }
                    if let (SERVICE_NAME, Value::Text(text)) = (found.key.rest(), found.value) {
                        walked.rewrite |= self.is_longer(text, MAX_NAME_BYTES);
                        service.get_or_insert(text);
                    }
                    noted.note(found.key.rest(), &found.value);
                    if let Err(reason) = self.report(&found, attributes) {
                        walked.add_fault(reason);
                    }
                }
                (2, field) => drop(field.varint()?),
                (3, field) => walk_strings(field.bytes()?, 4)?,
                _ => {}
            }
        }
        walked.rewrite |= count > MAX_SPAN_ATTRIBUTES;
        walked.details = noted.details();
        if let Some(service) = service {
            walked.service = service.slice();
            if let Err(reason) = check_text(service) {
                walked.add_fault(reason);
            }
        }
        Ok(walked)
    }

    /// Walks an `InstrumentationScope` and appends its attributes with listed keys to `attributes`.
    ///
    /// # Errors
    /// When the structure is malformed, as for a resource.
    pub(super) fn scope(
        &self,
        mut message: Reader<'_>,
        attributes: &mut Vec<Attribute>,
    ) -> Result<WalkedContext, WireFault> {
        let mut walked = WalkedContext::default();
        let mut count = 0_usize;
        while !message.is_empty() {
            match message.field()? {
                (1 | 2, field) => {
                    walked.rewrite |= self.is_longer(field.bytes()?, MAX_ATTRIBUTE_VALUE_BYTES);
                }
                (3, field) => {
                    count += 1;
                    match self.nested_attribute(field.bytes()?, attributes) {
                        Err(WireFault::TooDeep) => {
                            walked.fault = Some(RejectReason::NestedTooDeep);
                        }
                        rewrite => walked.rewrite |= rewrite?,
                    }
                }
                (4, field) => drop(field.varint()?),
                _ => {}
            }
        }
        walked.rewrite |= count > MAX_SPAN_ATTRIBUTES;
        Ok(walked)
    }

    #[inline(always)]
    fn attribute<'a>(&self, message: Reader<'a>) -> Result<Found<'a>, WireFault> {
        let (key, value) = walk_key_value(message, 0)?;
        let rewrite = self.checks_limits && may_exceed_limits(key, message.len());
        Ok(Found {
            message,
            key,
            value,
            rewrite,
        })
    }

    /// Appends the attribute if its key is of interest.
    #[inline(always)]
    fn report(
        &self,
        found: &Found<'_>,
        attributes: &mut Vec<Attribute>,
    ) -> Result<(), RejectReason> {
        self.report_maps(found, attributes);
        if !self.interests.may_have(found.key.rest()) {
            return Ok(());
        }
        if let Some(key) = self.interests.whole_number(found.key.rest()) {
            let value = AttributeValue::Message(found.message.slice());
            attributes.push(Attribute { key, value });
        }
        let Some(key) = self.interests.number_of_bytes(found.key.rest()) else {
            return Ok(());
        };
        match found.value {
            Value::Array(_) => {
                let further = self.interests.further(key);
                let left_out = further.and_then(|numbers| numbers.left_out);
                Ok(self.report_list(key, left_out, found.message, attributes)?)
            }
            value => {
                let value = self.scalar(value)?;
                attributes.extend(value.map(|value| Attribute { key, value }));
                Ok(())
            }
        }
    }

    /// Reports as left out the added keys that a search may find inside a map, or inside the maps of an array.
    #[inline(always)]
    fn report_maps(&self, found: &Found<'_>, attributes: &mut Vec<Attribute>) {
        if matches!(found.value, Value::Map(_) | Value::Array(_)) {
            let (keys, value) = (
                self.interests.left_out_within(found.key.rest()),
                AttributeValue::Bool(true),
            );
            attributes.extend(keys.map(|key| Attribute { key, value }));
        }
    }

    /// Walks an attribute of an event, a link or a scope, and appends it if its key is a listed one. Returns true when
    /// it may need a rewrite.
    #[inline(always)]
    fn nested_attribute(
        &self,
        message: Reader<'_>,
        attributes: &mut Vec<Attribute>,
    ) -> Result<bool, WireFault> {
        let found = self.attribute(message)?;
        self.report_maps(&found, attributes);
        if self.interests.may_have(found.key.rest()) {
            self.report_nested(&found, attributes)?;
        }
        Ok(found.rewrite)
    }

    /// Skips text that is not UTF-8, which no search finds.
    fn report_nested(
        &self,
        found: &Found<'_>,
        attributes: &mut Vec<Attribute>,
    ) -> Result<(), WireFault> {
        let own = self.interests.number_of_bytes(found.key.rest());
        let Some(further) = own.and_then(|own| self.interests.further(own)) else {
            return Ok(());
        };
        let key = further.nested;
        if matches!(found.value, Value::Array(_)) {
            return self.report_list(key, further.left_out, found.message, attributes);
        }
        let value = self.scalar(found.value).ok().flatten();
        attributes.extend(value.map(|value| Attribute { key, value }));
        Ok(())
    }

    #[inline(always)]
    fn scalar(&self, value: Value<'_>) -> Result<Option<AttributeValue>, RejectReason> {
        Ok(Some(match value {
            Value::Text(text) if check_text(text).is_ok() => AttributeValue::Text(text.slice()),
            Value::Text(_) if self.strict => return Err(RejectReason::InvalidUtf8),
            Value::Int(value) => AttributeValue::Int(value),
            Value::Double(value) => AttributeValue::Double(value),
            Value::Bool(value) => AttributeValue::Bool(value),
            _ => return Ok(None),
        }))
    }

    /// Appends an attribute for each of the first [`MAX_LISTED_VALUES`] elements of an array: captured headers come
    /// as arrays of one. Skips text that is not UTF-8. If there are more elements, or arrays among them, it appends an
    /// attribute with the number `left_out`.
    #[cold]
    fn report_list(
        &self,
        key: u16,
        left_out: Option<u16>,
        message: Reader<'_>,
        attributes: &mut Vec<Attribute>,
    ) -> Result<(), WireFault> {
        let (mut left, mut is_whole) = (MAX_LISTED_VALUES, true);
        for mut values in parts_of(message, number::ARRAY)? {
            while !values.is_empty() && left > 0 {
                let (1, value) = values.field()? else {
                    continue;
                };
                let mut single = Value::Absent;
                walk_any_value(value.bytes()?, 1, &mut single)?;
                is_whole &= !matches!(single, Value::Array(_));
                let value = self.scalar(single).ok().flatten();
                attributes.extend(value.map(|value| Attribute { key, value }));
                left -= 1;
            }
            is_whole &= values.is_empty();
        }
        if let Some(key) = left_out.filter(|_| !is_whole) {
            let value = AttributeValue::Bool(true);
            attributes.push(Attribute { key, value });
        }
        Ok(())
    }

    /// Walks a `Span.Event`; returns true when it may need a rewrite.
    fn event(
        &self,
        mut message: Reader<'_>,
        attributes: &mut Vec<Attribute>,
    ) -> Result<bool, WireFault> {
        let mut rewrite = false;
        let mut count = 0_usize;
        let mut time = 0;
        while !message.is_empty() {
            match message.field()? {
                (number::EVENT_TIME, field) => time = field.fixed64()?,
                (number::EVENT_NAME, field) => {
                    rewrite |= self.is_longer(field.bytes()?, MAX_ATTRIBUTE_VALUE_BYTES)
                }
                (3, field) => {
                    count += 1;
                    rewrite |= self.nested_attribute(field.bytes()?, attributes)?;
                }
                (4, field) => drop(field.varint()?),
                _ => {}
            }
        }
        let is_timed = !self.checks_limits || time >= MIN_TIME_NANOS;
        Ok(rewrite || !is_timed || count > MAX_SPAN_ATTRIBUTES)
    }

    /// Walks a `Span.Link`; returns true when it may need a rewrite.
    fn link(
        &self,
        mut message: Reader<'_>,
        attributes: &mut Vec<Attribute>,
    ) -> Result<bool, WireFault> {
        let mut rewrite = false;
        let mut count = 0_usize;
        while !message.is_empty() {
            match message.field()? {
                (1..=3, field) => drop(field.bytes()?),
                (4, field) => {
                    count += 1;
                    rewrite |= self.nested_attribute(field.bytes()?, attributes)?;
                }
                (5, field) => drop(field.varint()?),
                (6, field) => drop(field.fixed32()?),
                _ => {}
            }
        }
        Ok(rewrite || count > MAX_SPAN_ATTRIBUTES)
    }

    /// Walks a `Status`; returns true when it needs a rewrite. Repeated ones are merged: a later one without a code
    /// does not reset the code.
    fn status(&self, mut message: Reader<'_>, code: &mut i32) -> Result<bool, WireFault> {
        let mut rewrite = false;
        while !message.is_empty() {
            match message.field()? {
                (2, field) => rewrite |= self.is_longer(field.bytes()?, MAX_ATTRIBUTE_VALUE_BYTES),
                (3, field) => *code = low_i32(field.varint()?),
                _ => {}
            }
        }
        Ok(rewrite)
    }

    /// Whether a text exceeds its limit.
    #[inline(always)]
    fn is_longer(&self, text: Reader<'_>, most_bytes: usize) -> bool {
        self.checks_limits && text.len() > most_bytes
    }
}

#[inline]
fn check_text(text: Reader<'_>) -> Result<(), RejectReason> {
    // The test for ASCII is inlined, and much faster for short texts.
    let is_valid = text.rest().is_ascii() || std::str::from_utf8(text.rest()).is_ok();
    is_valid.then_some(()).ok_or(RejectReason::InvalidUtf8)
}

/// True when a limit may change the attribute. It knows only the length of the whole `KeyValue`, so it can return true
/// needlessly, but never false when a change is needed.
#[inline(always)]
fn may_exceed_limits(key: Reader<'_>, message_len: usize) -> bool {
    let most_value_bytes = message_len.saturating_sub(key.len());
    key.len() > MAX_ATTRIBUTE_KEY_BYTES || most_value_bytes > MAX_ATTRIBUTE_VALUE_BYTES
}

/// Walks a message whose fields 1 to `last` are strings: `EntityRef`.
fn walk_strings(mut message: Reader<'_>, last: u32) -> Result<(), WireFault> {
    while !message.is_empty() {
        let (number, field) = message.field()?;
        if number <= last {
            field.bytes()?;
        }
    }
    Ok(())
}

/// Accepts 16 bytes, or 8 that are padded on the left; not all zero.
pub(super) fn parse_trace_id(bytes: &[u8]) -> Option<TraceId> {
    let id = match *bytes {
        [a, b, c, d, e, f, g, h] => [0, 0, 0, 0, 0, 0, 0, 0, a, b, c, d, e, f, g, h],
        _ => bytes.try_into().ok()?,
    };
    (id != [0; 16]).then_some(TraceId(id))
}

fn parse_span_id(bytes: &[u8]) -> Option<SpanId> {
    let id = SpanId(bytes.try_into().ok()?);
    (!id.is_zero()).then_some(id)
}
