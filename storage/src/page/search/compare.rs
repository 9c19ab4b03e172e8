//! Compares values by their text, and reads spans that are stored as raw bytes in the way of a protobuf decoder.

use spandrel_model::batch::{SpanKind, StatusCode};
use spandrel_model::otlp::RawValue;

use crate::page::field::ValueKind;
use crate::wire::{Field, Wire};

/// Decodes a value from a column; `None` when it is malformed.
pub(crate) fn stored_value(kind: ValueKind, stored: &[u8]) -> Option<RawValue<'_>> {
    Some(match kind {
        ValueKind::Text => RawValue::Text(std::str::from_utf8(stored).ok()?),
        ValueKind::Int => RawValue::Int(Wire::new(stored).varint()?.cast_signed()),
        ValueKind::Double => RawValue::Double(f64::from_le_bytes(stored.try_into().ok()?)),
        ValueKind::Bool => RawValue::Bool(*stored.first()? != 0),
        ValueKind::Other => RawValue::read(stored),
    })
}

/// The text that a search compares values with, parsed once.
#[derive(Debug, Clone, PartialEq)]
pub(crate) struct Wanted<'a> {
    text: &'a str,
    int: Option<i64>,
    double: Option<f64>,
    boolean: Option<bool>,
    /// The normalised text, if it has the form of a list.
    list: Option<String>,
}

impl<'a> Wanted<'a> {
    pub(crate) fn new(text: &'a str) -> Self {
        // A value matches only by its canonical text: `0200` does not match the integer 200.
        let int = text.parse::<i64>().ok();
        let double = text.parse::<f64>().ok();
        Self {
            text,
            int: int.filter(|value| value.to_string() == text),
            double: double.filter(|value| value.to_string() == text),
            boolean: text.parse().ok(),
            list: (text.starts_with('[') && text.ends_with(']')).then(|| normalised(text)),
        }
    }

    /// The text as given.
    pub(crate) fn text(&self) -> &'a str {
        self.text
    }

    /// True when only a text value can match.
    pub(crate) fn is_text(&self) -> bool {
        self.int.is_none() && self.double.is_none() && self.boolean.is_none() && self.list.is_none()
    }

    /// True when the text of the value matches, or that of one element of a list; a list also matches by its whole
    /// text, as it is displayed.
    pub(crate) fn is(&self, value: RawValue<'_>) -> bool {
        match value {
            RawValue::Text(text) => self.text == text,
            RawValue::Int(value) => self.int == Some(value),
            // Each double has its own text, except that all NaNs have the text `NaN`.
            RawValue::Double(value) => self.double.is_some_and(|wanted| {
                wanted.to_bits() == value.to_bits() || (wanted.is_nan() && value.is_nan())
            }),
            RawValue::Bool(value) => self.boolean == Some(value),
            RawValue::List(_) => {
                !value.visit_single(&mut |single| !self.is(single))
                    || self
                        .list
                        .as_ref()
                        .is_some_and(|list| *list == list_text(value))
            }
            RawValue::Map(_) | RawValue::Other(_) => false,
        }
    }

    /// True when a value matches, given its encoding in a column.
    pub(crate) fn is_stored(&self, kind: ValueKind, stored: &[u8]) -> bool {
        match kind {
            // Comparing bytes is enough: a value that equals the wanted text is UTF-8.
            ValueKind::Text => self.text.as_bytes() == stored,
            _ => stored_value(kind, stored).is_some_and(|value| self.is(value)),
        }
    }

    /// True when a value of this kind can match.
    pub(crate) fn can_be(&self, kind: ValueKind) -> bool {
        match kind {
            // A list may contain any of them.
            ValueKind::Text | ValueKind::Other => true,
            ValueKind::Int => self.int.is_some(),
            ValueKind::Double => self.double.is_some(),
            ValueKind::Bool => self.boolean.is_some(),
        }
    }
}

/// The text of a list without quotes, escapes and spaces, in which displayed forms differ.
fn normalised(text: &str) -> String {
    text.replace(['"', '\\', ' '], "")
}

fn list_text(list: RawValue<'_>) -> String {
    let mut texts = Vec::new();
    list.visit_single(&mut |single| {
        texts.extend(single.text());
        true
    });
    normalised(&format!("[{}]", texts.join(",")))
}

/// The fields of a raw span that conditions and columns need. The last one of repeated scalar fields is valid.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct RawSpan<'a> {
    pub(crate) span_id: &'a [u8],
    pub(crate) name: &'a [u8],
    pub(crate) start: u64,
    pub(crate) end: u64,
    pub(crate) kind: SpanKind,
    pub(crate) status: StatusCode,
}

impl<'a> RawSpan<'a> {
    /// Reads the available fields; stops at the first malformed one.
    pub(crate) fn read(span: &'a [u8]) -> Self {
        let mut raw = Self::default();
        let mut wire = Wire::new(span);
        while let Some((number, field)) = wire.field() {
            match (number, field) {
                (2, Field::Bytes(id)) => raw.span_id = id,
                (5, Field::Bytes(name)) => raw.name = name,
                (6, Field::Varint(kind)) => raw.kind = kind_from_varint(kind),
                (7, Field::Fixed64(start)) => raw.start = start,
                (8, Field::Fixed64(end)) => raw.end = end,
                (15, Field::Bytes(status)) => raw.status = status_code(status, raw.status),
                _ => {}
            }
        }
        raw
    }
}

fn status_code(status: &[u8], before: StatusCode) -> StatusCode {
    let mut code = before;
    let mut wire = Wire::new(status);
    while let Some((number, field)) = wire.field() {
        if let (3, Field::Varint(number)) = (number, field) {
            code = status_from_varint(number);
        }
    }
    code
}

/// The status for an encoded code.
pub(crate) fn status_from_varint(number: u64) -> StatusCode {
    StatusCode::from_wire(enum_from_varint(number))
}

/// The kind for an encoded number.
pub(crate) fn kind_from_varint(number: u64) -> SpanKind {
    SpanKind::from_wire(enum_from_varint(number))
}

#[allow(clippy::cast_possible_truncation)] // protobuf truncates enums to 32 bits
fn enum_from_varint(number: u64) -> i32 {
    (number as u32).cast_signed()
}
