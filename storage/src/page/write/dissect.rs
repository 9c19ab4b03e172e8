//! Splits a span's message into fields. A field that the page cannot rebuild from its meaning comes with its bytes.

use spandrel_model::otlp::split_field;
use spandrel_model::varint::varint_len;

use crate::page::field::{self, Step, ValueKind};
use crate::wire::Wire;

/// Wire types of protobuf.
const VARINT: u8 = 0;
const FIXED64: u8 = 1;
const BYTES: u8 = 2;
const FIXED32: u8 = 5;

/// Receives the fields of a span.
pub(crate) trait Fields<'a> {
    /// A field with the bytes of its value; empty when the step determines the whole field.
    fn value(&mut self, step: Step, value: &'a [u8]) -> Option<()>;
    /// An attribute.
    fn attribute(&mut self, key: &'a [u8], kind: ValueKind, value: &'a [u8]) -> Option<()>;
}

/// Tags of `opentelemetry.proto.trace.v1.Span`: field number times 8 plus wire type.
mod tag {
    pub(super) const TRACE_ID: u64 = 0x0a;
    pub(super) const SPAN_ID: u64 = 0x12;
    pub(super) const TRACE_STATE: u64 = 0x1a;
    pub(super) const PARENT: u64 = 0x22;
    pub(super) const NAME: u64 = 0x2a;
    pub(super) const KIND: u64 = 0x30;
    pub(super) const START: u64 = 0x39;
    pub(super) const END: u64 = 0x41;
    pub(super) const ATTRIBUTE: u64 = 0x4a;
    pub(super) const DROPPED_ATTRIBUTES: u64 = 0x50;
    pub(super) const EVENT: u64 = 0x5a;
    pub(super) const DROPPED_EVENTS: u64 = 0x60;
    pub(super) const LINK: u64 = 0x6a;
    pub(super) const DROPPED_LINKS: u64 = 0x70;
    pub(super) const STATUS: u64 = 0x7a;
    pub(super) const FLAGS: u64 = 0x85;
    /// The first tag of a field number that OTLP does not use yet.
    pub(super) const FIRST_UNKNOWN: u64 = 17 << 3;
}

/// A field of a message.
#[derive(Clone, Copy)]
struct Part<'a> {
    tag: u64,
    /// Its bytes without tag and length.
    value: &'a [u8],
    whole: &'a [u8],
    /// Its varints have their shortest form.
    is_shortest: bool,
}

impl<'a> Part<'a> {
    /// Takes the first field from `rest`; `None` when it is malformed.
    #[inline(always)]
    fn take(rest: &mut &'a [u8]) -> Option<Self> {
        let (tag, start, len) = match **rest {
            [tag @ ..0x80, len @ ..0x80, ..] if tag & 7 == BYTES => (tag, 2, usize::from(len)),
            [tag @ ..0x80, ..0x80, ..] if tag & 7 == VARINT => (tag, 1, 1),
            [tag @ ..0x80, ..] if tag & 7 == FIXED64 => (tag, 1, 8),
            [tag @ 0x80..=0xff, 1, ..] if tag & 7 == FIXED32 => (tag, 2, 4),
            _ => {
                let part = Self::read(rest)?;
                rest.split_off(..part.whole.len())?;
                return Some(part);
            }
        };
        let whole = rest.split_off(..start + len)?;
        Some(Self {
            tag: tag.into(),
            value: whole.get(start..)?,
            whole,
            is_shortest: true,
        })
    }

    /// Reads the first field in any valid form.
    fn read(message: &'a [u8]) -> Option<Self> {
        let (_, content, behind) = split_field(message)?;
        let whole = message.get(..message.len() - behind.len())?;
        let mut wire = Wire::new(whole);
        let tag = wire.fitting_varint()?;
        let (has_short_tag, bare) = (wire.position() == varint_len(tag), wire.rest());
        let (value, is_shortest) = match content {
            Some(value) => (value, wire.minimal_varint().is_some()),
            None if tag & 7 == u64::from(VARINT) => (bare, wire.minimal_varint().is_some()),
            None => (bare, true),
        };
        Some(Self {
            tag,
            value,
            whole,
            is_shortest: has_short_tag && is_shortest,
        })
    }
}

/// Passes the fields of `span` to `fields` in order. `None` when the whole span must be stored as raw bytes, because it
/// is malformed, repeats a single field, or `fields` refuses one.
pub(crate) fn dissect<'a>(span: &'a [u8], fields: &mut impl Fields<'a>) -> Option<()> {
    let (mut rest, mut seen) = (span, 0u32);
    while !rest.is_empty() {
        let part = Part::take(&mut rest)?;
        if part.tag == tag::ATTRIBUTE {
            attribute(part, fields)?;
            continue;
        }
        let step = step_of(part.tag)?;
        let may_repeat = matches!(step, field::EVENT | field::LINK | field::UNKNOWN);
        if seen & 1 << step != 0 && !may_repeat {
            return None;
        }
        seen |= 1 << step;
        match step {
            field::UNKNOWN => fields.value(step, part.whole)?,
            field::STATUS_CODE => status(part, fields)?,
            _ => {
                if !part.is_shortest {
                    fields.value(field::AS_SENT, part.whole)?;
                }
                let is_root = step == field::PARENT && part.value.is_empty();
                let step = if is_root { field::PARENT_EMPTY } else { step };
                fields.value(step, part.value)?;
            }
        }
    }
    Some(())
}

/// The step of a field other than an attribute; `None` for a known number with another wire type.
#[inline]
fn step_of(tag: u64) -> Option<Step> {
    Some(match tag {
        tag::TRACE_ID => field::TRACE_ID,
        tag::SPAN_ID => field::SPAN_ID,
        tag::TRACE_STATE => field::TRACE_STATE,
        tag::PARENT => field::PARENT,
        tag::NAME => field::NAME,
        tag::KIND => field::KIND,
        tag::START => field::START,
        tag::END => field::END,
        tag::DROPPED_ATTRIBUTES => field::DROPPED_ATTRIBUTES,
        tag::EVENT => field::EVENT,
        tag::DROPPED_EVENTS => field::DROPPED_EVENTS,
        tag::LINK => field::LINK,
        tag::DROPPED_LINKS => field::DROPPED_LINKS,
        tag::FLAGS => field::FLAGS,
        tag::STATUS => field::STATUS_CODE,
        tag::FIRST_UNKNOWN.. => field::UNKNOWN,
        _ => return None,
    })
}

/// The bytes of a varint in its shortest form.
fn varint_bytes<'a>(wire: &mut Wire<'a>) -> Option<&'a [u8]> {
    let rest = wire.rest();
    let before = wire.position();
    wire.minimal_varint()?;
    rest.get(..wire.position() - before)
}

#[inline(always)]
fn attribute<'a>(pair: Part<'a>, fields: &mut impl Fields<'a>) -> Option<()> {
    let (key, kind, value) = match split_attribute(pair.value) {
        Some(usual) if pair.is_shortest => usual,
        _ => {
            fields.value(field::AS_SENT, pair.whole)?;
            split_unusual_attribute(pair.value)?
        }
    };
    fields.attribute(key, kind, value)
}

/// Like [`split_attribute`], for fields that are missing, unknown or in another order. `None` for several values, which
/// a decoder would merge.
#[cold]
fn split_unusual_attribute(pair: &[u8]) -> Option<(&[u8], ValueKind, &[u8])> {
    // Even an empty slice must lie within the span, because the encoder keeps its offset.
    let empty = pair.get(..0)?;
    let (mut rest, mut key, mut any) = (pair, empty, None);
    while !rest.is_empty() {
        let part = Part::take(&mut rest)?;
        match part.tag {
            0x0a => key = part.value,
            0x12 if any.is_none() => any = Some(part.value),
            // `key_strindex` has no meaning in traces, and the later numbers are unknown.
            0x18 | 0x20.. => {}
            _ => return None,
        }
    }
    let any = any.unwrap_or(empty);
    let (kind, value) = any_value(any).unwrap_or((ValueKind::Other, any));
    Some((key, kind, value))
}

/// The key, the type of the value and its bytes in a `KeyValue` with exactly the fields 1 (key) and 2 (value), in this
/// order.
#[inline(always)]
pub(crate) fn split_attribute(pair: &[u8]) -> Option<(&[u8], ValueKind, &[u8])> {
    // Nearly all attributes are short texts and small integers.
    if let [0x0a, key_len @ ..0x80, rest @ ..] = pair
        && let Some((key, [0x12, len @ ..0x80, any @ ..])) =
            rest.split_at_checked(usize::from(*key_len))
        && usize::from(*len) == any.len()
    {
        match any {
            [0x0a, len, text @ ..] if usize::from(*len) == text.len() => {
                return Some((key, ValueKind::Text, text));
            }
            [0x18, ..0x80] | [0x18, 0x80..=0xff, 1..0x80] => {
                return Some((key, ValueKind::Int, any.get(1..)?));
            }
            _ => {}
        }
    }
    split_any_attribute(pair)
}

fn split_any_attribute(pair: &[u8]) -> Option<(&[u8], ValueKind, &[u8])> {
    let mut wire = Wire::new(pair);
    if wire.byte()? != 0x0a {
        return None;
    }
    let key = wire.minimal_bytes()?;
    if wire.byte()? != 0x12 {
        return None;
    }
    let any = wire.minimal_bytes()?;
    if !wire.is_empty() {
        return None;
    }
    let (kind, value) = any_value(any).unwrap_or((ValueKind::Other, any));
    Some((key, kind, value))
}

/// The value of an `AnyValue` that contains one scalar in its shortest form; `None` for any other.
fn any_value(any: &[u8]) -> Option<(ValueKind, &[u8])> {
    let mut wire = Wire::new(any);
    let (kind, value) = match wire.byte()? {
        0x0a => (ValueKind::Text, wire.minimal_bytes()?),
        0x10 => {
            let value = wire.take(1)?;
            if value != [0] && value != [1] {
                return None;
            }
            (ValueKind::Bool, value)
        }
        0x18 => (ValueKind::Int, varint_bytes(&mut wire)?),
        0x21 => (ValueKind::Double, wire.take(8)?),
        _ => return None,
    };
    wire.is_empty().then_some((kind, value))
}

/// A usual `Status` has the fields 2 (message) and 3 (code) in this order, both optional.
fn status<'a>(status: Part<'a>, fields: &mut impl Fields<'a>) -> Option<()> {
    let (mut rest, mut is_usual) = (status.value, status.is_shortest);
    let (mut message, mut code) = (None, None);
    while !rest.is_empty() {
        let part = Part::take(&mut rest)?;
        is_usual &= part.is_shortest && code.is_none();
        match part.tag {
            0x12 => is_usual &= message.replace(part.value).is_none(),
            0x18 => code = Some(part.value),
            _ => is_usual = false,
        }
    }
    if !is_usual {
        fields.value(field::AS_SENT, status.whole)?;
    }
    match (message, code) {
        (None, None) => fields.value(field::STATUS_EMPTY, rest),
        (Some(message), None) => fields.value(field::STATUS_MESSAGE, message),
        (None, Some(code)) => fields.value(field::STATUS_CODE, code),
        // The only field with two steps: the message and then the code.
        (Some(message), Some(code)) => {
            fields.value(field::STATUS_MESSAGE_CODE, message)?;
            fields.value(field::STATUS_CODE, code)
        }
    }
}
