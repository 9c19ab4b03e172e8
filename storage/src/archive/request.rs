//! A read of some pieces of an archive, with their checksums.

use std::ops::Range;

use bytes::Bytes;
use xxhash_rust::xxh3::xxh3_64;

use crate::values::GroupCheck;

/// A range of one object, which holds one piece or several that follow each other.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Request {
    /// The name of the object.
    pub object: String,
    /// The bytes to read.
    pub range: Range<u64>,
    /// The length and the check of each piece.
    pub(super) pieces: Vec<(u64, Check)>,
}

/// The way to verify a piece.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Check {
    /// Its XXH3-64.
    Sum(u64),
    /// It ends with its XXH3-64.
    Own,
    /// A group of a run, which ends with a checksum.
    Group(GroupCheck),
    /// Some bytes of a page, which [`PartColumns`](super::PartColumns) verifies.
    Later,
}

impl Request {
    /// The number of bytes to read.
    #[must_use]
    pub fn bytes(&self) -> u64 {
        self.range.end - self.range.start
    }

    /// The number of its pieces.
    #[must_use]
    pub fn piece_count(&self) -> usize {
        self.pieces.len()
    }

    /// Whether [`Self::split`] notices wrong bytes.
    #[must_use]
    pub fn is_verified(&self) -> bool {
        self.pieces.iter().all(|(_, check)| *check != Check::Later)
    }

    /// Cuts the bytes that were read into the pieces. `None` unless all are intact.
    #[must_use]
    pub fn split(&self, mut bytes: Bytes) -> Option<Vec<Bytes>> {
        if bytes.len() as u64 != self.bytes() {
            return None;
        }
        let piece = |(length, check): &(u64, Check)| {
            let length = usize::try_from(*length).ok();
            let piece = bytes.split_to(length.filter(|length| *length <= bytes.len())?);
            let is_intact = match check {
                Check::Sum(sum) => xxh3_64(&piece) == *sum,
                Check::Own => super::codec::checked(&piece).is_some(),
                Check::Group(check) => check.passes(&piece),
                Check::Later => true,
            };
            is_intact.then_some(piece)
        };
        self.pieces.iter().map(piece).collect()
    }

    /// Appends the next request if it continues this one, and both have at most `most_bytes` together.
    pub(super) fn join(&mut self, next: Self, most_bytes: u64) -> bool {
        let continues = self.object == next.object && self.range.end == next.range.start;
        if !continues || self.bytes() + next.bytes() > most_bytes {
            return false;
        }
        self.range.end = next.range.end;
        self.pieces.extend(next.pieces);
        true
    }
}
