//! The parts of an accumulator's encoding. It travels between nodes and is never stored.

use super::SeriesError;
use super::keys::value_bytes;
use crate::batch::{SpanKind, StatusCode};
use crate::limits::{MAX_LABEL_BYTES, MAX_VALUE_DEPTH};
use crate::query::Value;
use crate::varint::{self, put_varint, unzigzag, zigzag};

/// Whole numbers below this are exact in a double, and are written as twice their value.
const WHOLE: u64 = 1 << 53;
/// Precedes the 8 bytes of any other number.
const DOUBLE: u64 = 1;
/// Stands for NaN.
const NO_NUMBER: u64 = 3;

/// Appends a double. Counts are mostly small whole numbers, which take one byte.
#[allow(
    clippy::cast_possible_truncation,
    clippy::cast_sign_loss,
    clippy::cast_precision_loss
)] // the result of the casts is compared with the number
pub(super) fn put_number(out: &mut Vec<u8>, number: f64) {
    let whole = number as u64;
    if whole < WHOLE && (whole as f64).to_bits() == number.to_bits() {
        put_varint(out, whole * 2);
    } else if number.is_nan() {
        put_varint(out, NO_NUMBER);
    } else {
        put_varint(out, DOUBLE);
        out.extend(number.to_le_bytes());
    }
}

pub(super) fn put_text(out: &mut Vec<u8>, text: &str) {
    put_varint(out, text.len() as u64);
    out.extend(text.as_bytes());
}

pub(super) fn put_value(out: &mut Vec<u8>, value: &Value) {
    let mut tagged = |tag: u8, number: u64| {
        out.push(tag);
        put_varint(out, number);
    };
    match value {
        Value::Nil => tagged(0, 0),
        Value::Text(text) => {
            tagged(1, text.len() as u64);
            out.extend(text.as_bytes());
        }
        Value::Int(number) => tagged(2, zigzag(*number)),
        Value::Float(number) => tagged(3, number.to_bits()),
        Value::Bool(holds) => tagged(4, u64::from(*holds)),
        Value::Duration(nanos) => tagged(5, zigzag(*nanos)),
        Value::Status(status) => tagged(6, *status as u64),
        Value::Kind(kind) => tagged(7, *kind as u64),
        Value::List(elements) => {
            tagged(8, elements.len() as u64);
            elements.iter().for_each(|element| put_value(out, element));
        }
    }
}

/// The bytes that are left to decode.
#[derive(Debug)]
pub(super) struct Reader<'b>(pub(super) &'b [u8]);

impl<'b> Reader<'b> {
    /// Fails unless so many bytes are left, before memory is taken for what they should hold.
    pub(super) fn require(&self, bytes: usize) -> Result<(), SeriesError> {
        checked(self.0.len() >= bytes)
    }

    fn bytes(&mut self, len: usize) -> Result<&'b [u8], SeriesError> {
        self.0.split_off(..len).ok_or(SeriesError::Damaged)
    }

    pub(super) fn array<const N: usize>(&mut self) -> Result<[u8; N], SeriesError> {
        self.bytes(N)?.try_into().map_err(|_| SeriesError::Damaged)
    }

    pub(super) fn varint(&mut self) -> Result<u64, SeriesError> {
        let (value, len) = varint::read_shortest(self.0).ok_or(SeriesError::Damaged)?;
        self.bytes(len).map(|_| value)
    }

    /// A number up to `most`.
    pub(super) fn count(&mut self, most: usize) -> Result<usize, SeriesError> {
        let count = usize::try_from(self.varint()?).ok();
        count.filter(|it| *it <= most).ok_or(SeriesError::Damaged)
    }

    pub(super) fn flag(&mut self) -> Result<bool, SeriesError> {
        Ok(self.count(1)? == 1)
    }

    #[allow(clippy::cast_precision_loss)] // below `WHOLE`
    pub(super) fn number(&mut self) -> Result<f64, SeriesError> {
        match self.varint()? {
            DOUBLE => self.array().map(f64::from_le_bytes),
            NO_NUMBER => Ok(f64::NAN),
            twice => checked(twice % 2 == 0 && twice / 2 < WHOLE).map(|()| (twice / 2) as f64),
        }
    }

    pub(super) fn finite(&mut self) -> Result<f64, SeriesError> {
        let number = self.number()?;
        checked(number.is_finite()).map(|()| number)
    }

    /// A number that is not negative.
    pub(super) fn weight(&mut self) -> Result<f64, SeriesError> {
        let number = self.number()?;
        checked(number >= 0.0).map(|()| number)
    }

    pub(super) fn text(&mut self) -> Result<String, SeriesError> {
        let len = self.count(MAX_LABEL_BYTES)?;
        let text = std::str::from_utf8(self.bytes(len)?);
        text.map(str::to_owned).map_err(|_| SeriesError::Damaged)
    }

    /// Reads so many values, which together take no more memory than all labels may.
    pub(super) fn values(&mut self, count: usize) -> Result<Vec<Value>, SeriesError> {
        self.list(count, 0, &mut { MAX_LABEL_BYTES })
    }

    fn list(
        &mut self,
        count: usize,
        depth: usize,
        memory: &mut usize,
    ) -> Result<Vec<Value>, SeriesError> {
        // The values of several events are one more list.
        checked(depth <= MAX_VALUE_DEPTH + 2)?;
        (0..count).map(|_| self.value(depth, memory)).collect()
    }

    fn value(&mut self, depth: usize, memory: &mut usize) -> Result<Value, SeriesError> {
        let small = |number: usize| i32::try_from(number).unwrap_or_default();
        let value = match self.varint()? {
            0 => self.count(0).map(|_| Value::Nil)?,
            1 => Value::Text(self.text()?),
            2 => Value::Int(unzigzag(self.varint()?)),
            3 => Value::Float(f64::from_bits(self.varint()?)),
            4 => Value::Bool(self.flag()?),
            5 => Value::Duration(unzigzag(self.varint()?)),
            6 => Value::Status(StatusCode::from_wire(small(self.count(2)?))),
            7 => Value::Kind(SpanKind::from_wire(small(self.count(5)?))),
            8 => Value::List(Vec::new()),
            _ => return Err(SeriesError::Damaged),
        };
        let left = memory.checked_sub(value_bytes(&value));
        *memory = left.ok_or(SeriesError::Damaged)?;
        if let Value::List(_) = value {
            let count = self.count(MAX_LABEL_BYTES)?;
            return self.list(count, depth + 1, memory).map(Value::List);
        }
        Ok(value)
    }
}

/// Fails unless decoded bytes meet a condition.
pub(super) fn checked(holds: bool) -> Result<(), SeriesError> {
    holds.then_some(()).ok_or(SeriesError::Damaged)
}
