//! Reads and writes protobuf messages field by field, for the engine.

use std::borrow::Cow;

use super::engine::EditError;
use crate::otlp::number;
use crate::otlp::report::ChangedSpans;
use crate::otlp::rewrite::{CHANGED_KEY, mark, put_attribute};
use crate::otlp::value::{Value, walk_key_value};
use crate::otlp::wire::{Field, Reader, WireFault};
use crate::varint::put_varint;

/// Copies the fields of a message. `edit` returns true for a field that it has replaced or left out.
pub(super) fn copy_fields<'a>(
    mut message: Reader<'a>,
    out: &mut Vec<u8>,
    mut edit: impl FnMut(u32, Field<'a>, &mut Vec<u8>) -> Result<bool, EditError>,
) -> Result<(), EditError> {
    while !message.is_empty() {
        let before = message.rest();
        let (number, field) = message.field()?;
        if !edit(number, field, out)? {
            let raw = before.get(..before.len() - message.len());
            out.extend_from_slice(raw.unwrap_or_default());
        }
    }
    Ok(())
}

/// Appends the message that `write` appends as field `number`. Appends nothing if `write` fails or returns false.
pub(super) fn put_nested(
    out: &mut Vec<u8>,
    number: u32,
    write: impl FnOnce(&mut Vec<u8>) -> Result<bool, EditError>,
) -> Result<bool, EditError> {
    let start = out.len();
    let written = write(out);
    if !matches!(written, Ok(true)) {
        out.truncate(start);
        return written;
    }
    // The length is known only now: append the head, and move it to the front.
    let end = out.len();
    put_varint(out, u64::from(number) << 3 | 2);
    put_varint(out, (end - start) as u64);
    let head_len = out.len() - end;
    if let Some(field) = out.get_mut(start..) {
        field.rotate_right(head_len);
    }
    Ok(true)
}

/// The message in field `number`. Protobuf merges a message that occurs repeatedly by concatenating its parts.
pub(super) fn merged(mut message: Reader<'_>, number: u32) -> Result<Cow<'_, [u8]>, WireFault> {
    let mut whole = Cow::Borrowed(&[][..]);
    while !message.is_empty() {
        let (found, field) = message.field()?;
        if found == number && whole.is_empty() {
            whole = Cow::Borrowed(field.bytes()?.rest());
        } else if found == number {
            whole.to_mut().extend_from_slice(field.bytes()?.rest());
        }
    }
    Ok(whole)
}

/// The first result of `pick` among the attributes of a message, which are its fields `number`. It gets the key, the
/// value and the whole `KeyValue`.
pub(super) fn find_attribute<'a, T>(
    mut message: Reader<'a>,
    number: u32,
    pick: impl Fn(&'a [u8], Value<'a>, Reader<'a>) -> Option<T>,
) -> Result<Option<T>, WireFault> {
    while !message.is_empty() {
        let (found, field) = message.field()?;
        if found == number {
            let pair = field.bytes()?;
            let (key, value) = walk_key_value(pair, 0)?;
            if let Some(picked) = pick(key.rest(), value, pair) {
                return Ok(Some(picked));
            }
        }
    }
    Ok(None)
}

pub(super) fn has_key(message: Reader<'_>, number: u32, wanted: &str) -> Result<bool, WireFault> {
    let is_wanted = |key: &[u8], _, _| (key == wanted.as_bytes()).then_some(());
    Ok(find_attribute(message, number, is_wanted)?.is_some())
}

/// The first text with this key among the attributes of a message, as the scan reads the name of a service.
pub(super) fn text_of<'a>(
    message: Reader<'a>,
    number: u32,
    wanted: &[u8],
) -> Result<Option<&'a [u8]>, WireFault> {
    find_attribute(message, number, |key, value, _| match value {
        Value::Text(text) if key == wanted => Some(text.rest()),
        _ => None,
    })
}

/// Adds the reasons of changes to `spandrel.changed` of the span, resource or scope that was appended since `start`.
pub(super) fn put_mark(
    out: &mut Vec<u8>,
    start: usize,
    attributes: u32,
    changed: &ChangedSpans,
) -> Result<(), EditError> {
    let key = CHANGED_KEY.as_bytes();
    let earlier = text_of(written(out, start), attributes, key)?;
    let text = mark(earlier.unwrap_or_default(), changed).unwrap_or_default();
    if earlier.is_some() {
        let fields = out.split_off(start);
        copy_fields(Reader::new(&fields, 0), out, |number, field, _| {
            Ok(number == attributes && walk_key_value(field.bytes()?, 0)?.0.rest() == key)
        })?;
    }
    put_attribute(out, attributes, key, number::TEXT, text.as_bytes());
    Ok(())
}

/// The fields that were appended since `start`.
pub(super) fn written(out: &[u8], start: usize) -> Reader<'_> {
    Reader::new(out.get(start..).unwrap_or_default(), 0)
}
