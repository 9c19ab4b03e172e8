//! Reads the numbers and texts of Spandrel's own formats from untrusted bytes.

use spandrel_model::varint::{self, put_varint};

/// A read position. Every read returns `None` when the bytes end or are malformed.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Wire<'a> {
    bytes: &'a [u8],
    at: usize,
}

impl<'a> Wire<'a> {
    pub(crate) fn new(bytes: &'a [u8]) -> Self {
        Self { bytes, at: 0 }
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.at >= self.bytes.len()
    }

    pub(crate) fn position(&self) -> usize {
        self.at
    }

    #[inline]
    pub(crate) fn rest(&self) -> &'a [u8] {
        self.bytes.get(self.at..).unwrap_or_default()
    }

    #[inline]
    pub(crate) fn byte(&mut self) -> Option<u8> {
        let byte = *self.bytes.get(self.at)?;
        self.at += 1;
        Some(byte)
    }

    #[inline]
    pub(crate) fn take(&mut self, len: usize) -> Option<&'a [u8]> {
        let end = self.at.checked_add(len)?;
        let taken = self.bytes.get(self.at..end)?;
        self.at = end;
        Some(taken)
    }

    pub(crate) fn array<const N: usize>(&mut self) -> Option<[u8; N]> {
        self.take(N)?.try_into().ok()
    }

    pub(crate) fn u32(&mut self) -> Option<u32> {
        self.array().map(u32::from_le_bytes)
    }

    pub(crate) fn u64(&mut self) -> Option<u64> {
        self.array().map(u64::from_le_bytes)
    }

    /// A varint in its shortest form; `None` for any other form.
    #[inline]
    pub(crate) fn minimal_varint(&mut self) -> Option<u64> {
        let (value, len) = varint::read_shortest(self.rest())?;
        self.at += len;
        Some(value)
    }

    /// A varint in any form that fits 64 bits.
    #[inline]
    pub(crate) fn fitting_varint(&mut self) -> Option<u64> {
        let (value, len) = varint::read(self.bytes.get(self.at..)?)?;
        self.at += len;
        Some(value)
    }

    /// A varint in any form, as protobuf decoders accept it; bits beyond the 64th are ignored.
    #[inline]
    pub(crate) fn varint(&mut self) -> Option<u64> {
        let (value, len) = varint::read_lenient(self.rest())?;
        self.at += len;
        Some(value)
    }

    /// The number that follows `before`, from their difference in its shortest form.
    #[inline]
    pub(crate) fn undelta(&mut self, before: u64) -> Option<u64> {
        Some(varint::undelta(before, self.minimal_varint()?))
    }

    /// A length in its shortest form, and that many bytes.
    #[inline]
    pub(crate) fn minimal_bytes(&mut self) -> Option<&'a [u8]> {
        let len = usize::try_from(self.minimal_varint()?).ok()?;
        self.take(len)
    }

    /// A length, and that many bytes.
    #[inline]
    pub(crate) fn bytes(&mut self) -> Option<&'a [u8]> {
        let len = usize::try_from(self.varint()?).ok()?;
        self.take(len)
    }
}

/// Appends `bytes`, preceded by their length.
#[inline]
pub(crate) fn put_bytes(out: &mut Vec<u8>, bytes: &[u8]) {
    put_varint(out, bytes.len() as u64);
    out.extend_from_slice(bytes);
}
