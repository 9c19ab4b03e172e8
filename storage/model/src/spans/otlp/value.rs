//! Attribute values: walks `KeyValue` and `AnyValue` messages without decoding them.

use std::borrow::Cow;

use smallvec::SmallVec;

use super::number;
use super::parts::{pairs, repeated};
use super::wire::{Field, Reader, WireFault};
use crate::batch::AttributeValue;
use crate::limits::{MAX_ATTRIBUTE_KEY_BYTES, MAX_VALUE_DEPTH};
use crate::varint;

/// An attribute value that borrows from the buffer.
#[derive(Debug, Clone, Copy, PartialEq)]
pub enum RawValue<'a> {
    /// UTF-8 text.
    Text(&'a str),
    /// A 64-bit integer.
    Int(i64),
    /// A double.
    Double(f64),
    /// A boolean.
    Bool(bool),
    /// An array: the content of the field. Its elements are compared one by one.
    List(&'a [u8]),
    /// A map: the content of the field. Its entries are attributes with dotted keys.
    Map(&'a [u8]),
    /// Bytes, text that is not UTF-8, or no value: never compared.
    Other(&'a [u8]),
}

impl<'a> RawValue<'a> {
    /// The value of an attribute of interest in a batch with this buffer.
    #[must_use]
    pub fn of(value: AttributeValue, buffer: &'a [u8]) -> Self {
        match value {
            AttributeValue::Text(slice) => {
                let bytes = slice.of(buffer);
                std::str::from_utf8(bytes).map_or(Self::Other(bytes), Self::Text)
            }
            AttributeValue::Int(value) => Self::Int(value),
            AttributeValue::Double(value) => Self::Double(value),
            AttributeValue::Bool(value) => Self::Bool(value),
            AttributeValue::Message(slice) => Self::Other(slice.of(buffer)),
        }
    }

    /// The text that a search compares: text unchanged, integers and doubles in decimal (the shortest text that
    /// parses to the same double, without an exponent; `1` for 1.0), booleans as `true` or `false`.
    #[must_use]
    pub fn text(&self) -> Option<Cow<'a, str>> {
        match self {
            Self::Text(text) => Some(Cow::Borrowed(text)),
            Self::Int(value) => Some(Cow::Owned(value.to_string())),
            Self::Double(value) => Some(Cow::Owned(value.to_string())),
            Self::Bool(true) => Some(Cow::Borrowed("true")),
            Self::Bool(false) => Some(Cow::Borrowed("false")),
            Self::List(_) | Self::Map(_) | Self::Other(_) => None,
        }
    }

    /// The number that searches and policies compare: a number, or text that is one. Integers above 2^53 are rounded,
    /// so callers compare integers themselves.
    #[must_use]
    pub fn number(&self) -> Option<f64> {
        match self {
            #[allow(clippy::cast_precision_loss)] // see above
            Self::Int(value) => Some(*value as f64),
            Self::Double(value) => Some(*value),
            Self::Text(text) => text.trim().parse().ok(),
            Self::Bool(_) | Self::List(_) | Self::Map(_) | Self::Other(_) => None,
        }
    }

    /// Parses an `AnyValue` message.
    #[must_use]
    pub fn read(message: &'a [u8]) -> Self {
        let mut value = Value::Absent;
        match walk_any_value(Reader::new(message, 0), 0, &mut value) {
            Ok(()) => value.raw(),
            Err(_) => Self::Other(message),
        }
    }

    /// Calls `visit` with the value, or with each element of an array and its nested arrays, until it returns false.
    /// Returns true when it never did.
    pub fn visit_single(self, visit: &mut dyn FnMut(RawValue<'a>) -> bool) -> bool {
        match self {
            Self::List(_) => self.elements().all(|element| element.visit_single(visit)),
            _ => visit(self),
        }
    }

    /// The elements of an array; none for any other value.
    pub fn elements(self) -> impl Iterator<Item = RawValue<'a>> {
        let content = match self {
            Self::List(content) => content,
            _ => &[],
        };
        repeated(content, number::ENTRIES).map(Self::read)
    }

    /// Calls `visit` with an attribute, and then with each entry of the maps in it, at any depth and through arrays.
    /// The entry `id` of the attribute `user` has the key `user.id`; such a key is cut as any other when it is too long.
    /// Inner maps and arrays are visited too, so that their keys are known.
    pub fn visit_leaves(self, key: &str, visit: &mut dyn FnMut(&str, RawValue<'a>)) {
        visit(key, self);
        self.visit_inner(key, visit);
    }

    /// [`Self::visit_leaves`] without the attribute itself.
    pub fn visit_inner(self, key: &str, visit: &mut dyn FnMut(&str, RawValue<'a>)) {
        if matches!(self, Self::List(_) | Self::Map(_)) {
            self.visit_entries(&mut Cow::Borrowed(key), visit);
        }
    }

    /// The recursion is bounded, because reading a value checks its depth.
    fn visit_entries(self, key: &mut Cow<'_, str>, visit: &mut dyn FnMut(&str, RawValue<'a>)) {
        let Self::Map(content) = self else {
            return self
                .elements()
                .for_each(|one| one.visit_entries(key, visit));
        };
        let before = key.len();
        for entry in pairs(content, number::ENTRIES) {
            let Ok(name) = std::str::from_utf8(entry.key) else {
                continue;
            };
            let dotted = key.to_mut();
            if let Some(room) = MAX_ATTRIBUTE_KEY_BYTES.checked_sub(before + 1) {
                dotted.push('.');
                dotted.push_str(&name[..name.floor_char_boundary(room)]);
            }
            let value = entry.value();
            visit(dotted, value);
            value.visit_entries(key, visit);
            key.to_mut().truncate(before);
        }
    }
}

/// The value that a walk found in an `AnyValue`.
#[derive(Clone, Copy)]
pub(crate) enum Value<'a> {
    /// No value is set.
    Absent,
    /// `string_value`, not checked for UTF-8.
    Text(Reader<'a>),
    Bool(bool),
    Int(i64),
    Double(f64),
    /// `array_value`: the content of its last occurrence.
    Array(Reader<'a>),
    /// `kvlist_value`: the content of its last occurrence.
    Map(Reader<'a>),
    /// `bytes_value`.
    Bytes(Reader<'a>),
    /// `string_value_strindex`, which has no meaning in traces.
    Index,
}

impl<'a> Value<'a> {
    /// The value as callers see it.
    pub(crate) fn raw(self) -> RawValue<'a> {
        match self {
            Self::Text(text) => std::str::from_utf8(text.rest())
                .map_or(RawValue::Other(text.rest()), RawValue::Text),
            Self::Bool(value) => RawValue::Bool(value),
            Self::Int(value) => RawValue::Int(value),
            Self::Double(value) => RawValue::Double(value),
            Self::Array(content) => RawValue::List(content.rest()),
            Self::Map(content) => RawValue::Map(content.rest()),
            Self::Bytes(content) => RawValue::Other(content.rest()),
            Self::Absent | Self::Index => RawValue::Other(&[]),
        }
    }
}

/// Walks a whole `KeyValue`. The last one of repeated keys is valid; repeated values are merged.
#[inline(always)]
pub(crate) fn walk_key_value<'a>(
    message: Reader<'a>,
    depth: usize,
) -> Result<(Reader<'a>, Value<'a>), WireFault> {
    match short_key_value(message) {
        Some(found) => Ok(found),
        None => walk_any_key_value(message, depth),
    }
}

/// Fast path for the form of nearly every attribute: a key and a scalar, each with a length of one byte. `None` for
/// any other form, valid or not.
#[inline(always)]
fn short_key_value(message: Reader<'_>) -> Option<(Reader<'_>, Value<'_>)> {
    let [0x0a, key_len @ 0..0x80, rest @ ..] = message.rest() else {
        return None;
    };
    let (key, rest) = rest.split_at_checked(usize::from(*key_len))?;
    let [0x12, value_len @ 0..0x80, content @ ..] = rest else {
        return None;
    };
    if usize::from(*value_len) != content.len() {
        return None;
    }
    let value = match content {
        [0x0a, len @ 0..0x80, text @ ..] if usize::from(*len) == text.len() => {
            Value::Text(message.last(text))
        }
        [0x10, value @ 0..0x80] => Value::Bool(*value != 0),
        [0x18, value @ 0..0x80] => Value::Int(i64::from(*value)),
        [0x18, low @ 0x80..=0xff, high @ 0..0x80] => {
            Value::Int(i64::from(*low & 0x7f) | i64::from(*high) << 7)
        }
        [0x18, digits @ ..] => match varint::read(digits)? {
            (value, len) if len == digits.len() => Value::Int(value.cast_signed()),
            _ => return None,
        },
        [0x21, a, b, c, d, e, f, g, h] => {
            Value::Double(f64::from_le_bytes([*a, *b, *c, *d, *e, *f, *g, *h]))
        }
        _ => return None,
    };
    Some((message.before(key, rest.len()), value))
}

fn walk_any_key_value<'a>(
    mut message: Reader<'a>,
    depth: usize,
) -> Result<(Reader<'a>, Value<'a>), WireFault> {
    let mut key = Reader::new(&[], 0);
    let mut value = Value::Absent;
    while !message.is_empty() {
        match message.field()? {
            (1, field) => key = field.bytes()?,
            (2, field) => walk_any_value(field.bytes()?, depth, &mut value)?,
            (3, field) => drop(field.varint()?),
            _ => {}
        }
    }
    Ok((key, value))
}

/// Walks a whole `AnyValue`; the values that it sets replace `value`.
#[inline]
pub(crate) fn walk_any_value<'a>(
    mut message: Reader<'a>,
    depth: usize,
    value: &mut Value<'a>,
) -> Result<(), WireFault> {
    while !message.is_empty() {
        let (number, field) = message.field()?;
        *value = match number {
            1 => Value::Text(field.bytes()?),
            2 => Value::Bool(field.varint()? != 0),
            3 => Value::Int(field.varint()?.cast_signed()),
            4 => Value::Double(f64::from_bits(field.fixed64()?)),
            5 => Value::Array(walk_compound(field, depth, Compound::Array)?),
            6 => Value::Map(walk_compound(field, depth, Compound::Map)?),
            7 => Value::Bytes(field.bytes()?),
            8 => {
                field.varint()?;
                Value::Index
            }
            _ => continue,
        };
    }
    Ok(())
}

/// The parts of a message that occurs repeatedly; nearly always one.
pub(crate) type Parts<'a> = SmallVec<[Reader<'a>; 1]>;

/// The parts of the array or map that a `KeyValue` has in field `wanted` of its value.
pub(crate) fn parts_of(mut pair: Reader<'_>, wanted: u32) -> Result<Parts<'_>, WireFault> {
    let mut parts = Parts::new();
    while !pair.is_empty() {
        if let (number::VALUE, value) = pair.field()? {
            add_parts(value.bytes()?, wanted, &mut parts)?;
        }
    }
    Ok(parts)
}

/// Adds the parts of the array or map in field `wanted` of an `AnyValue`. Protobuf concatenates consecutive ones, and a
/// value of another type replaces them.
pub(crate) fn add_parts<'a>(
    mut any: Reader<'a>,
    wanted: u32,
    parts: &mut Parts<'a>,
) -> Result<(), WireFault> {
    while !any.is_empty() {
        match any.field()? {
            (found, part) if found == wanted => parts.push(part.bytes()?),
            (1..=8, _) => parts.clear(),
            _ => {}
        }
    }
    Ok(())
}

#[derive(Clone, Copy)]
enum Compound {
    Array,
    Map,
}

/// Checks an `ArrayValue` or `KeyValueList`; both have their entries in field 1.
fn walk_compound(field: Field<'_>, depth: usize, kind: Compound) -> Result<Reader<'_>, WireFault> {
    let content = field.bytes()?;
    if depth >= MAX_VALUE_DEPTH {
        return Err(WireFault::TooDeep);
    }
    let mut message = content;
    while !message.is_empty() {
        let (1, entry) = message.field()? else {
            continue;
        };
        match kind {
            Compound::Array => {
                walk_any_value(entry.bytes()?, depth + 1, &mut Value::Absent)?;
            }
            Compound::Map => drop(walk_key_value(entry.bytes()?, depth + 1)?),
        }
    }
    Ok(content)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn values_are_converted_to_comparable_text() {
        for (value, text) in [
            (RawValue::Text("a"), Some("a")),
            (RawValue::Int(-200), Some("-200")),
            (RawValue::Double(1.0), Some("1")),
            (RawValue::Double(0.25), Some("0.25")),
            (RawValue::Bool(true), Some("true")),
            (RawValue::Other(b"x"), None),
        ] {
            assert_eq!(value.text().as_deref(), text);
        }
    }

    #[test]
    fn nested_arrays_are_visited_element_by_element() {
        // [7, ["x", true]] as an `AnyValue`
        let inner = [0x0a, 3, 0x0a, 1, b'x', 0x0a, 2, 0x10, 1];
        let mut list = vec![0x0a, 2, 0x18, 7, 0x0a, 11, 0x2a, 9];
        list.extend(inner);
        let mut message = vec![0x2a, u8::try_from(list.len()).unwrap()];
        message.extend(list);
        let value = RawValue::read(&message);
        let mut seen = Vec::new();
        assert!(value.visit_single(&mut |one| {
            seen.push(one);
            true
        }));
        let expected = [RawValue::Int(7), RawValue::Text("x"), RawValue::Bool(true)];
        assert_eq!(seen, expected);
        assert!(!value.visit_single(&mut |_| false));
        assert!(RawValue::Int(1).visit_single(&mut |one| one == RawValue::Int(1)));
        // Malformed bytes are not an array.
        assert_eq!(RawValue::read(&[0x2a, 9]), RawValue::Other(&[0x2a, 9]));
    }
}
