//! The fields that heads, manifests and the catalogue share.

use std::ops::RangeInclusive;

use spandrel_model::ids::{Bucket, ShardId, TenantId, UnixNanos};
use spandrel_model::varint::put_varint;
use xxhash_rust::xxh3::xxh3_64;

use super::error::ArchiveError;
use crate::block::{ShardTallies, Tally};
use crate::wire::{Wire, put_bytes};

/// Appends the checksum of all bytes.
pub(super) fn with_checksum(mut out: Vec<u8>) -> Vec<u8> {
    let checksum = xxh3_64(&out);
    out.extend_from_slice(&checksum.to_le_bytes());
    out
}

/// The bytes before their checksum, if it is right.
pub(super) fn checked(bytes: &[u8]) -> Option<Wire<'_>> {
    let (covered, checksum) = bytes.split_last_chunk::<8>()?;
    (xxh3_64(covered) == u64::from_le_bytes(*checksum)).then(|| Wire::new(covered))
}

/// The beginning of an object: eight letters and a version.
pub(super) struct Format {
    pub(super) magic: [u8; 8],
    pub(super) version: u8,
    /// The object's name in errors.
    pub(super) what: &'static str,
}

impl Format {
    pub(super) fn encode(&self, fields: impl FnOnce(&mut Vec<u8>)) -> Vec<u8> {
        let mut out = self.magic.to_vec();
        out.push(self.version);
        fields(&mut out);
        with_checksum(out)
    }

    pub(super) fn decode<T>(
        &self,
        bytes: &[u8],
        fields: impl FnOnce(&mut Wire<'_>) -> Option<T>,
    ) -> Result<T, ArchiveError> {
        let damaged = || ArchiveError::Damaged(self.what);
        let mut wire = checked(bytes).ok_or_else(damaged)?;
        match (wire.array(), wire.byte()) {
            (Some(magic), Some(version)) if magic == self.magic && version > self.version => {
                Err(ArchiveError::Newer(version))
            }
            read if read == (Some(self.magic), Some(self.version)) => {
                let value = fields(&mut wire);
                value.filter(|_| wire.is_empty()).ok_or_else(damaged)
            }
            _ => Err(damaged()),
        }
    }
}

pub(super) fn number<T: TryFrom<u64>>(wire: &mut Wire<'_>) -> Option<T> {
    wire.minimal_varint()?.try_into().ok()
}

/// Reads a count, and then as many items. Each takes at least a byte, so the count needs no limit.
pub(super) fn list<T, All: FromIterator<T>>(
    wire: &mut Wire<'_>,
    mut item: impl FnMut(&mut Wire<'_>) -> Option<T>,
) -> Option<All> {
    (0..wire.minimal_varint()?).map(|_| item(wire)).collect()
}

pub(super) fn bucket(wire: &mut Wire<'_>) -> Option<Bucket> {
    number(wire).map(Bucket)
}

pub(super) fn put_tenant(out: &mut Vec<u8>, tenant: &TenantId) {
    put_bytes(out, tenant.as_str().as_bytes());
}

pub(super) fn tenant(wire: &mut Wire<'_>) -> Option<TenantId> {
    std::str::from_utf8(wire.minimal_bytes()?)
        .ok()?
        .parse()
        .ok()
}

pub(super) fn put_times(out: &mut Vec<u8>, times: &RangeInclusive<UnixNanos>) {
    put_varint(out, times.start().0);
    put_varint(out, times.end().since(*times.start()));
}

pub(super) fn times(wire: &mut Wire<'_>) -> Option<RangeInclusive<UnixNanos>> {
    let first = wire.minimal_varint()?;
    Some(UnixNanos(first)..=UnixNanos(first.checked_add(wire.minimal_varint()?)?))
}

pub(super) fn put_tallies(out: &mut Vec<u8>, tallies: &ShardTallies) {
    put_varint(out, tallies.len() as u64);
    for (shard, tally) in tallies {
        put_varint(out, shard.0.into());
        put_varint(out, tally.spans);
        out.extend_from_slice(&tally.hashes.to_le_bytes());
    }
}

pub(super) fn tallies(wire: &mut Wire<'_>) -> Option<ShardTallies> {
    list(wire, |wire| {
        let shard = ShardId(number(wire)?);
        let (spans, hashes) = (wire.minimal_varint()?, wire.u64()?);
        Some((shard, Tally { spans, hashes }))
    })
}
