//! The rows of a slice file other than the bytes of its frames.

use std::collections::BTreeMap;

use redb::TableDefinition;
use spandrel_model::ids::{Lsn, ShardId, UnixNanos};
use spandrel_model::varint::put_varint;

use crate::journal::frame::encoded::EncodedFrame;
use crate::journal::record::LsnRange;
use crate::wire::Wire;

/// `(sequence, piece)` to a piece of a frame.
pub(crate) const FRAMES: TableDefinition<'_, (u64, u32), &[u8]> = TableDefinition::new("frames");
/// Sequence to [`FrameRow`].
pub(crate) const DIRECTORY: TableDefinition<'_, u64, &[u8]> = TableDefinition::new("directory");
/// Name to one of the rows about the slice itself.
pub(crate) const META: TableDefinition<'_, &str, &[u8]> = TableDefinition::new("meta");
/// First stored hash of a chunk to the chunk.
pub(crate) const VERDICTS: TableDefinition<'_, u64, &[u8]> = TableDefinition::new("verdicts");
/// `(shard, first lsn)` of a chunk to the chunk.
pub(crate) const LOCATIONS: TableDefinition<'_, (u16, u64), &[u8]> =
    TableDefinition::new("locations");
/// Number of a piece to a piece of the filter.
pub(crate) const FILTER: TableDefinition<'_, u32, &[u8]> = TableDefinition::new("filter");

/// Key in [`META`] of [`Created`].
pub(crate) const CREATED: &str = "created";
/// Key in [`META`] of the highest record number of each shard before the slice's first frame.
pub(crate) const CARRIED: &str = "carried";
/// Key in [`META`] of [`Sealed`].
pub(crate) const SEALED: &str = "sealed";

/// Stored when the file is created.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Created {
    pub(crate) at: UnixNanos,
    /// Seed for the hashes of trace keys.
    pub(crate) hash_seed: u64,
}

impl Created {
    pub(crate) fn encode(self) -> Vec<u8> {
        [self.at.0.to_le_bytes(), self.hash_seed.to_le_bytes()].concat()
    }

    pub(crate) fn decode(bytes: &[u8]) -> Option<Self> {
        let mut reader = Wire::new(bytes);
        Some(Self {
            at: UnixNanos(u64::from_le_bytes(reader.array()?)),
            hash_seed: u64::from_le_bytes(reader.array()?),
        })
    }
}

/// The facts about a frame that a commit stores: enough to find its records, and to know what is lost with it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct FrameRow {
    pub(crate) committed_at: UnixNanos,
    pub(crate) kinds: u8,
    pub(crate) bytes: u64,
    pub(crate) ranges: Vec<LsnRange>,
}

impl FrameRow {
    pub(crate) fn of(frame: &EncodedFrame, committed_at: UnixNanos) -> Self {
        Self {
            committed_at,
            kinds: frame.kinds(),
            bytes: frame.bytes().len() as u64,
            ranges: frame.ranges().to_vec(),
        }
    }

    pub(crate) fn encode(&self) -> Vec<u8> {
        let mut out = self.committed_at.0.to_le_bytes().to_vec();
        out.push(self.kinds);
        put_varint(&mut out, self.bytes);
        put_ranges(&mut out, self.ranges.iter());
        out
    }

    pub(crate) fn decode(bytes: &[u8]) -> Option<Self> {
        let mut reader = Wire::new(bytes);
        Some(Self {
            committed_at: UnixNanos(u64::from_le_bytes(reader.array()?)),
            kinds: reader.byte()?,
            bytes: reader.fitting_varint()?,
            ranges: read_ranges(&mut reader)?,
        })
    }
}

/// The totals of a sealed slice, with which it opens without reading its frames.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Sealed {
    pub(crate) first_sequence: u64,
    pub(crate) frames: u32,
    pub(crate) bytes: u64,
    pub(crate) first_commit: UnixNanos,
    pub(crate) last_commit: UnixNanos,
    pub(crate) ranges: BTreeMap<ShardId, LsnRange>,
}

impl Sealed {
    pub(crate) fn encode(&self) -> Vec<u8> {
        let mut out = Vec::new();
        put_varint(&mut out, self.first_sequence);
        put_varint(&mut out, u64::from(self.frames));
        put_varint(&mut out, self.bytes);
        put_varint(&mut out, self.first_commit.0);
        put_varint(&mut out, self.last_commit.0);
        put_ranges(&mut out, self.ranges.values());
        out
    }

    pub(crate) fn decode(bytes: &[u8]) -> Option<Self> {
        let mut reader = Wire::new(bytes);
        Some(Self {
            first_sequence: reader.fitting_varint()?,
            frames: reader.varint_u32()?,
            bytes: reader.fitting_varint()?,
            first_commit: UnixNanos(reader.fitting_varint()?),
            last_commit: UnixNanos(reader.fitting_varint()?),
            ranges: read_ranges(&mut reader)?
                .into_iter()
                .map(|range| (range.shard, range))
                .collect(),
        })
    }
}

/// Encodes the row under [`CARRIED`].
pub(crate) fn encode_carried(carried: &BTreeMap<ShardId, Lsn>) -> Vec<u8> {
    let ranges: Vec<_> = carried
        .iter()
        .map(|(shard, last)| LsnRange {
            shard: *shard,
            first: *last,
            last: *last,
        })
        .collect();
    let mut out = Vec::new();
    put_ranges(&mut out, ranges.iter());
    out
}

/// Decodes the output of [`encode_carried`].
pub(crate) fn decode_carried(bytes: &[u8]) -> Option<BTreeMap<ShardId, Lsn>> {
    let ranges = read_ranges(&mut Wire::new(bytes))?;
    Some(ranges.into_iter().map(|r| (r.shard, r.last)).collect())
}

fn put_ranges<'a>(out: &mut Vec<u8>, ranges: impl ExactSizeIterator<Item = &'a LsnRange>) {
    put_varint(out, ranges.len() as u64);
    for range in ranges {
        put_varint(out, u64::from(range.shard.0));
        put_varint(out, range.first.0);
        put_varint(out, range.last.0.saturating_sub(range.first.0));
    }
}

fn read_ranges(reader: &mut Wire<'_>) -> Option<Vec<LsnRange>> {
    let count = reader.count(3)?;
    (0..count)
        .map(|_| {
            let shard = ShardId(u16::try_from(reader.fitting_varint()?).ok()?);
            let first = reader.fitting_varint()?;
            let last = first.checked_add(reader.fitting_varint()?)?;
            Some(LsnRange {
                shard,
                first: Lsn(first),
                last: Lsn(last),
            })
        })
        .collect()
}
