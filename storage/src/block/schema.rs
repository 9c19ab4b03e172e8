//! The tables of a block file, their keys and their rows, as `docs/internals/formats.md` describes them.

use redb::TableDefinition;
use spandrel_model::ids::{Lsn, ShardId, TraceId, UnixNanos};
use spandrel_model::varint::put_varint;
use xxhash_rust::xxh3::xxh3_64;

use crate::page::ContextHash;
use crate::wire::Wire;

/// [`Meta`], and rows that say that the list of continued traces is whole, and that no fragment is misfiled.
pub(crate) const META: TableDefinition<'_, &str, &[u8]> = TableDefinition::new("meta");
/// Name of a tenant to its number in this block.
pub(crate) const TENANTS: TableDefinition<'_, &str, u16> = TableDefinition::new("tenants");
/// (tenant, page, chunk) to the chunk's bytes.
pub(crate) const CHUNKS: TableDefinition<'_, (u16, u64, u32), &[u8]> =
    TableDefinition::new("chunks");
/// (tenant, page) to (spans, bytes, earliest start, latest start).
pub(crate) const PAGES: TableDefinition<'_, (u16, u64), (u32, u32, u64, u64)> =
    TableDefinition::new("pages");
/// (tenant, page) to the bounds of its durations and numbers. Early blocks lack this table and the next.
pub(crate) const BOUNDS: TableDefinition<'_, (u16, u64), &[u8]> = TableDefinition::new("bounds");
/// (tenant, first page) to a last page, and the attribute keys of the tenant's pages from the first to the last.
pub(crate) const KEYS: TableDefinition<'_, (u16, u64), &[u8]> = TableDefinition::new("keys");
/// (tenant, page times 65,536 plus a number) to a part of the page's sums. Early blocks lack this table.
pub(crate) const SUMS: TableDefinition<'_, (u16, u64), &[u8]> = TableDefinition::new("sums");
/// Tenant and hash to a resource and scope.
pub(crate) const RESOURCES: TableDefinition<'_, &[u8; 18], &[u8]> =
    TableDefinition::new("resources");
/// Tenant, shard, trace and fragment to [`Located`]. A block with runs of locators lacks this table.
pub(crate) const LOCATOR: TableDefinition<'_, &[u8; 28], &[u8]> = TableDefinition::new("locator");
/// First sequence of a batch to its summaries.
pub(crate) const SUMMARIES: TableDefinition<'_, u64, &[u8]> = TableDefinition::new("summaries");
/// Number of a row to its part of the filter; written when the block is sealed.
pub(crate) const FILTER: TableDefinition<'_, u32, &[u8]> = TableDefinition::new("filter");

/// The key of the row of [`META`] with the counters.
pub(crate) const META_KEY: &str = "block";

const VERSION: u8 = 1;
const META_BYTES: usize = 1 + 1 + 8 * 8;

/// The counters of a block.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Meta {
    pub(crate) block_id: u64,
    pub(crate) last_sequence: u64,
    pub(crate) last_page: u64,
    pub(crate) spans: u64,
    /// `u64::MAX` while there are no spans.
    pub(crate) min_start: u64,
    pub(crate) max_start: u64,
    /// Number of rows of the stored filter; 0 when there is none.
    pub(crate) filter_rows: u64,
    pub(crate) sealed: bool,
}

impl Meta {
    pub(crate) fn new(block_id: u64) -> Self {
        Self {
            block_id,
            last_sequence: 0,
            last_page: 0,
            spans: 0,
            min_start: u64::MAX,
            max_start: 0,
            filter_rows: 0,
            sealed: false,
        }
    }

    pub(crate) fn encode(&self) -> Vec<u8> {
        let mut out = Vec::with_capacity(META_BYTES);
        out.push(VERSION);
        out.push(u8::from(self.sealed));
        for number in [
            self.block_id,
            self.last_sequence,
            self.last_page,
            self.spans,
            self.min_start,
            self.max_start,
            self.filter_rows,
        ] {
            out.extend_from_slice(&number.to_le_bytes());
        }
        let checksum = xxh3_64(&out);
        out.extend_from_slice(&checksum.to_le_bytes());
        out
    }

    pub(crate) fn decode(bytes: &[u8]) -> Option<Self> {
        let (covered, checksum) = bytes.split_last_chunk::<8>()?;
        if bytes.len() != META_BYTES || xxh3_64(covered) != u64::from_le_bytes(*checksum) {
            return None;
        }
        let mut wire = Wire::new(covered);
        if wire.byte()? != VERSION {
            return None;
        }
        let sealed = wire.byte()? != 0;
        Some(Self {
            sealed,
            block_id: wire.u64()?,
            last_sequence: wire.u64()?,
            last_page: wire.u64()?,
            spans: wire.u64()?,
            min_start: wire.u64()?,
            max_start: wire.u64()?,
            filter_rows: wire.u64()?,
        })
    }

    pub(crate) fn cover(&mut self, min_start: UnixNanos, max_start: UnixNanos) {
        self.min_start = self.min_start.min(min_start.0);
        self.max_start = self.max_start.max(max_start.0);
    }
}

/// The location of a fragment, and the sequence number of its summary (0 when it has none).
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Located {
    pub(crate) page: u64,
    pub(crate) first_row: u32,
    pub(crate) rows: u32,
    pub(crate) sequence: u64,
}

impl Located {
    pub(crate) fn encode(&self) -> Vec<u8> {
        let mut out = Vec::with_capacity(16);
        put_varint(&mut out, self.page);
        put_varint(&mut out, u64::from(self.first_row));
        put_varint(&mut out, u64::from(self.rows));
        put_varint(&mut out, self.sequence);
        // Has its own checksum byte, because redb verifies its pages only during a repair.
        out.push(check_byte(&out));
        out
    }

    pub(crate) fn decode(bytes: &[u8]) -> Option<Self> {
        let (&check, covered) = bytes.split_last()?;
        if check != check_byte(covered) {
            return None;
        }
        let mut wire = Wire::new(covered);
        let located = Self {
            page: wire.minimal_varint()?,
            first_row: u32::try_from(wire.minimal_varint()?).ok()?,
            rows: u32::try_from(wire.minimal_varint()?).ok()?,
            sequence: wire.minimal_varint()?,
        };
        wire.is_empty().then_some(located)
    }
}

fn check_byte(bytes: &[u8]) -> u8 {
    xxh3_64(bytes).to_le_bytes()[0]
}

/// Key of a fragment in [`LOCATOR`].
pub(crate) fn locator_key(tenant: u16, shard: ShardId, trace: TraceId, fragment: Lsn) -> [u8; 28] {
    let mut key = [0; 28];
    key[..2].copy_from_slice(&tenant.to_be_bytes());
    key[2..4].copy_from_slice(&shard.0.to_be_bytes());
    key[4..20].copy_from_slice(&trace.0);
    key[20..].copy_from_slice(&fragment.0.to_be_bytes());
    key
}

/// Tenant, shard, trace and fragment of a key in [`LOCATOR`].
pub(crate) fn split_locator_key(key: &[u8; 28]) -> Option<(u16, ShardId, TraceId, Lsn)> {
    let mut wire = Wire::new(key);
    Some((
        u16::from_be_bytes(wire.array()?),
        ShardId(u16::from_be_bytes(wire.array()?)),
        TraceId(wire.array()?),
        Lsn(u64::from_be_bytes(wire.array()?)),
    ))
}

/// Key of a resource and scope in [`RESOURCES`].
pub(crate) fn resource_key(tenant: u16, hash: ContextHash) -> [u8; 18] {
    let mut key = [0; 18];
    key[..2].copy_from_slice(&tenant.to_be_bytes());
    key[2..].copy_from_slice(&hash.0);
    key
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    proptest! {
        #[test]
        fn rows_round_trip(page in any::<u64>(), first_row in any::<u32>(), rows in any::<u32>(), sequence in any::<u64>()) {
            let located = Located { page, first_row, rows, sequence };
            prop_assert_eq!(Located::decode(&located.encode()), Some(located));
            let meta = Meta {
                last_page: page,
                last_sequence: sequence,
                sealed: rows % 2 == 0,
                ..Meta::new(page ^ sequence)
            };
            prop_assert_eq!(Meta::decode(&meta.encode()), Some(meta));
            let mut changed = meta.encode();
            let at = first_row as usize % changed.len();
            changed[at] ^= 1;
            prop_assert_eq!(Meta::decode(&changed), None);
        }
    }
}
