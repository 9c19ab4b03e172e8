//! Applies a treatment to one value, and to the elements and entries in it.
//!
//! A value that is treated is written anew: protobuf lets a later field hide an earlier one, and the hidden bytes must
//! not be stored either.

use std::borrow::Cow;

use super::engine::EditError;
use super::hash::{HashKind, TenantKey};
use super::mask::masked;
use super::message::{merged, put_nested};
use super::treatment::{Positions, Selection, Treatment};
use crate::otlp::cut::{cut, cut_text};
use crate::otlp::number::{ARRAY, BYTES, ENTRIES, KEY, MAP, TEXT, VALUE};
use crate::otlp::report::{ChangeReason, ChangedSpans};
use crate::otlp::rewrite::put_attribute;
use crate::otlp::value::{Parts, RawValue, Value, add_parts, walk_any_value, walk_key_value};
use crate::otlp::wire::{Reader, WireFault, put_bytes_field, put_fixed64_field, put_varint_field};

/// Edits the values of one request.
pub(super) struct ValueEditor<'e> {
    pub(super) selection: Selection<'e>,
    pub(super) key: &'e TenantKey,
    /// The size that the edited request may reach, in bytes.
    pub(super) most_bytes: usize,
    pub(super) changed: ChangedSpans,
    /// The rules that have applied since the list was emptied.
    pub(super) applied: Positions,
}

/// A `KeyValue` to edit.
#[derive(Clone, Copy)]
pub(super) struct Pair<'a> {
    /// The key that it was sent with.
    pub(super) key: &'a [u8],
    pub(super) message: Reader<'a>,
}

impl<'e> ValueEditor<'e> {
    /// Appends a pair as field `number`, as the treatment leaves it. Returns false if it is dropped.
    pub(super) fn put_pair(
        &mut self,
        out: &mut Vec<u8>,
        number: u32,
        pair: Pair<'_>,
        treatment: &Treatment<'e>,
    ) -> Result<bool, EditError> {
        self.note(treatment);
        if treatment.drops() && (treatment.hash.is_some() || !treatment.reaches_entries()) {
            self.changed.add(ChangeReason::PolicyDropped, 1);
            return Ok(false);
        }
        let key = treatment.new_key.map_or(pair.key, str::as_bytes);
        let any = merged(pair.message, VALUE)?;
        let mut message = Vec::with_capacity(pair.message.len() + 48);
        put_bytes_field(&mut message, KEY, key);
        let is_kept = put_nested(&mut message, VALUE, |out| match treatment.hash {
            Some(kind) => self.put_hash(out, pair.key, &any, kind).map(|()| true),
            None => self.put_value(out, &any, treatment),
        })?;
        if !is_kept {
            self.changed.add(ChangeReason::PolicyDropped, 1);
            return Ok(false);
        }
        if treatment.hash.is_some() {
            self.changed.add(ChangeReason::PolicyHashed, 1);
        } else if let Some(most) = treatment.most_bytes {
            let edited = Reader::new(&message, 0);
            if let Some((kind, shorter)) = cut(edited, walk_key_value(edited, 0)?.1, most)? {
                self.changed.add(ChangeReason::PolicyTruncated, 1);
                let shorter = match kind {
                    ARRAY if shorter.is_empty() => start_of_first_text(edited, most)?,
                    _ => shorter,
                };
                put_attribute(out, number, key, kind, &shorter);
                return Ok(true);
            }
        }
        put_bytes_field(out, number, &message);
        self.check_size(out).map(|()| true)
    }

    /// A text that is no attribute, as the treatment leaves it; `None` if it is dropped.
    pub(super) fn edit_text(&mut self, text: &[u8], treatment: &Treatment<'e>) -> Option<Vec<u8>> {
        self.note(treatment);
        if treatment.drops() {
            self.changed.add(ChangeReason::PolicyDropped, 1);
            return None;
        }
        if let Some(kind) = treatment.hash {
            self.changed.add(ChangeReason::PolicyHashed, 1);
            return Some(kind.of(text, self.key).into_bytes());
        }
        let masked = self.masked(treatment, || Some(String::from_utf8_lossy(text)));
        let text = masked.as_ref().map_or(text, String::as_bytes);
        let shorter = cut_text(text, treatment.most_bytes.unwrap_or(usize::MAX));
        if shorter.len() < text.len() {
            self.changed.add(ChangeReason::PolicyTruncated, 1);
        }
        Some(shorter.to_vec())
    }

    /// The text of a value as the masks of a treatment leave it; `None` if none matches.
    fn masked<'t>(
        &mut self,
        treatment: &Treatment<'e>,
        text: impl FnOnce() -> Option<Cow<'t, str>>,
    ) -> Option<String> {
        let text = treatment.has_masks().then(text)??;
        let masked = masked(&text, &self.selection.masks(treatment))?;
        self.changed.add(ChangeReason::PolicyMasked, 1);
        Some(masked)
    }

    /// Records the rules of a treatment as applied.
    pub(super) fn note(&mut self, treatment: &Treatment<'e>) {
        for position in &treatment.applied {
            if !self.applied.contains(position) {
                self.applied.push(*position);
            }
        }
    }

    pub(super) fn check_size(&self, out: &[u8]) -> Result<(), EditError> {
        if out.len() > self.most_bytes {
            return Err(EditError::TooLarge(self.most_bytes));
        }
        Ok(())
    }

    /// Appends the fields of an `AnyValue`. Returns false if nothing of it is kept.
    fn put_value(
        &mut self,
        out: &mut Vec<u8>,
        any: &[u8],
        treatment: &Treatment<'e>,
    ) -> Result<bool, EditError> {
        let value = read(any)?;
        let number = match value {
            Value::Array(_) => ARRAY,
            Value::Map(_) => MAP,
            _ if treatment.drops() => return Ok(false),
            scalar => {
                self.put_scalar(out, scalar, treatment);
                return Ok(true);
            }
        };
        put_nested(out, number, |out| {
            let mut is_kept = !treatment.drops();
            for_each_entry(any, number, |message| {
                is_kept |= if number == MAP {
                    let key = walk_key_value(message, 0)?.0.rest();
                    let treatment = self.selection.entry_treatment(treatment, key);
                    self.put_pair(out, ENTRIES, Pair { key, message }, &treatment)?
                } else {
                    let element = message.rest();
                    put_nested(out, ENTRIES, |out| self.put_value(out, element, treatment))?
                };
                self.check_size(out)
            })?;
            Ok(is_kept)
        })
    }

    fn put_scalar(&mut self, out: &mut Vec<u8>, value: Value<'_>, treatment: &Treatment<'e>) {
        let text = || match value {
            Value::Text(bytes) | Value::Bytes(bytes) => Some(String::from_utf8_lossy(bytes.rest())),
            number => number.raw().text(),
        };
        if let Some(text) = self.masked(treatment, text) {
            let is_bytes = matches!(value, Value::Bytes(_));
            put_bytes_field(out, if is_bytes { BYTES } else { TEXT }, text.as_bytes());
            return;
        }
        match value {
            Value::Text(text) => put_bytes_field(out, TEXT, text.rest()),
            Value::Bool(truth) => put_varint_field(out, 2, u64::from(truth)),
            Value::Int(number) => put_varint_field(out, 3, number.cast_unsigned()),
            Value::Double(number) => put_fixed64_field(out, 4, number.to_bits()),
            Value::Bytes(bytes) => put_bytes_field(out, BYTES, bytes.rest()),
            Value::Absent | Value::Index | Value::Array(_) | Value::Map(_) => {}
        }
    }

    /// Appends the fields of the `AnyValue` that stands for a hashed one. Searches find an array by any of its elements,
    /// so each element gets its own hash. An array of one, which is how HTTP headers are captured, gets that of its text.
    fn put_hash(
        &self,
        out: &mut Vec<u8>,
        key: &[u8],
        any: &[u8],
        kind: HashKind,
    ) -> Result<(), EditError> {
        let value = read(any)?;
        let mut texts = Vec::new();
        value.raw().visit_single(&mut |single| {
            texts.push(single.text());
            texts.len() < 2
        });
        let hash = match (texts.as_slice(), value.raw(), kind) {
            ([Some(text)], ..) => kind.of(text.as_bytes(), self.key),
            (_, RawValue::List(_), _) => {
                let elements = |out: &mut Vec<u8>| {
                    for_each_entry(any, ARRAY, |element| {
                        let hash =
                            |out: &mut Vec<u8>| self.put_hash(out, key, element.rest(), kind);
                        put_nested(out, ENTRIES, |out| hash(out).map(|()| true))?;
                        self.check_size(out)
                    })
                };
                return put_nested(out, ARRAY, |out| elements(out).map(|()| true)).map(drop);
            }
            (_, RawValue::Map(content) | RawValue::Other(content), HashKind::Plain) => {
                kind.of(content, self.key)
            }
            // The keyed hash of bytes and maps is that of the whole pair. Stored hashes must stay comparable.
            _ => {
                let mut pair = Vec::new();
                put_bytes_field(&mut pair, KEY, key);
                put_bytes_field(&mut pair, VALUE, any);
                kind.of(&pair, self.key)
            }
        };
        put_bytes_field(out, TEXT, hash.as_bytes());
        Ok(())
    }
}

/// The entries of an array with only the start of a pair's first element, if that is a text. A captured HTTP header is
/// an array of one text, and nothing would be left of a long one.
fn start_of_first_text(pair: Reader<'_>, most_bytes: usize) -> Result<Vec<u8>, WireFault> {
    let (mut element, mut entries) = (Vec::new(), Vec::new());
    walk_key_value(pair, 0)?.1.raw().visit_single(&mut |first| {
        if let RawValue::Text(text) = first {
            put_bytes_field(&mut element, TEXT, cut_text(text.as_bytes(), most_bytes));
            put_bytes_field(&mut entries, ENTRIES, &element);
        }
        false
    });
    Ok(entries)
}

fn read(any: &[u8]) -> Result<Value<'_>, WireFault> {
    let mut value = Value::Absent;
    walk_any_value(Reader::new(any, 0), 0, &mut value)?;
    Ok(value)
}

/// Visits the entries of the array or map that an `AnyValue` has in field `number`.
fn for_each_entry<'a>(
    any: &'a [u8],
    number: u32,
    mut visit: impl FnMut(Reader<'a>) -> Result<(), EditError>,
) -> Result<(), EditError> {
    let mut parts = Parts::new();
    add_parts(Reader::new(any, 0), number, &mut parts)?;
    for mut part in parts {
        while !part.is_empty() {
            if let (ENTRIES, entry) = part.field()? {
                visit(entry.bytes()?)?;
            }
        }
    }
    Ok(())
}
