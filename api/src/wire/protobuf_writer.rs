//! Writes protobuf on credit while JSON is read. Its errors are those of the JSON reader, so that they end the reading.

use bytes::Bytes;
use prost::encoding::{WireType, encode_key, encode_varint, encoded_len_varint};
use serde::de::Error;

use crate::limits::GROWTH_STEP_BYTES;

/// A message that is being written.
pub(super) struct ProtobufWriter<'a> {
    bytes: Vec<u8>,
    admit: &'a mut dyn FnMut(u64) -> bool,
    is_refused: bool,
}

impl<'a> ProtobufWriter<'a> {
    /// `admit` is called with the number of bytes before the output grows.
    pub(super) fn new(admit: &'a mut dyn FnMut(u64) -> bool) -> Self {
        Self {
            bytes: Vec::new(),
            admit,
            is_refused: false,
        }
    }

    /// Whether an error was caused by a lack of credit.
    pub(super) fn is_refused(&self) -> bool {
        self.is_refused
    }

    pub(super) fn finish(self) -> Bytes {
        self.bytes.into()
    }

    /// Reserves `more` bytes, for which credit is taken.
    pub(super) fn reserve<E: Error>(&mut self, more: usize) -> Result<(), E> {
        if self.bytes.capacity() - self.bytes.len() >= more {
            return Ok(());
        }
        let step = more.max(GROWTH_STEP_BYTES).max(self.bytes.len() / 2);
        let grown = (self.bytes.len() + step).saturating_sub(self.bytes.capacity());
        self.pay(grown)?;
        self.bytes.reserve_exact(step);
        Ok(())
    }

    /// Takes credit for memory.
    pub(super) fn pay<E: Error>(&mut self, bytes: usize) -> Result<(), E> {
        if !(self.admit)(bytes as u64) {
            self.is_refused = true;
            return Err(E::custom("no room"));
        }
        Ok(())
    }

    /// Forgets what was written, and keeps its memory.
    pub(super) fn clear(&mut self) {
        self.bytes.clear();
    }

    pub(super) fn scalar<E: Error>(
        &mut self,
        number: u32,
        wire: WireType,
        value: &[u8],
    ) -> Result<(), E> {
        self.reserve(20 + value.len())?;
        encode_key(number, wire, &mut self.bytes);
        if wire == WireType::LengthDelimited {
            encode_varint(value.len() as u64, &mut self.bytes);
        }
        self.bytes.extend_from_slice(value);
        Ok(())
    }

    /// Appends fields that are encoded already.
    pub(super) fn raw<E: Error>(&mut self, fields: &[u8]) -> Result<(), E> {
        self.reserve(fields.len())?;
        self.bytes.extend_from_slice(fields);
        Ok(())
    }

    pub(super) fn varint<E: Error>(&mut self, number: u32, value: u64) -> Result<(), E> {
        self.reserve(20)?;
        encode_key(number, WireType::Varint, &mut self.bytes);
        encode_varint(value, &mut self.bytes);
        Ok(())
    }

    /// Begins a message in a field. Returns the start of its content, for [`Self::close`].
    pub(super) fn open<E: Error>(&mut self, number: u32) -> Result<usize, E> {
        self.reserve(20)?;
        encode_key(number, WireType::LengthDelimited, &mut self.bytes);
        Ok(self.bytes.len())
    }

    /// Inserts the length of the data since `start` in front of it.
    pub(super) fn close<E: Error>(&mut self, start: usize) -> Result<(), E> {
        let end = self.bytes.len();
        let length = (end - start) as u64;
        let width = encoded_len_varint(length);
        self.reserve(width)?;
        self.bytes.resize(end + width, 0);
        self.bytes.copy_within(start..end, start + width);
        let mut place = self.bytes.get_mut(start..start + width).unwrap_or_default();
        encode_varint(length, &mut place);
        Ok(())
    }
}
