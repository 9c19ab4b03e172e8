//! The tables of the catalogue, and their rows. Every row that is not a part of an archive ends with a checksum.

use redb::{TableDefinition, WriteTransaction};
use spandrel_model::cold::ArchiveTotals;
use spandrel_model::ids::{Bucket, TenantId};
use spandrel_model::varint::put_varint;

use super::CatalogueHour;
use crate::archive::codec;
use crate::archive::limits::DIRECTORY_BUCKETS;
use crate::archive::manifest::{ArchiveEntry, ArchiveId};
use crate::block::{BlockError, BlockVersion, Census};

/// By bucket: the number of its manifest, its totals, and its tenants.
pub(super) const HOURS: TableDefinition<'_, u32, &[u8]> = TableDefinition::new("hours");
/// By tenant and bucket: the entries of the manifest.
pub(super) const ARCHIVES: TableDefinition<'_, (&str, u32), &[u8]> =
    TableDefinition::new("archives");
/// By bucket and hash: the head of an archive. It is written after the groups of its ids.
pub(super) const HEADS: TableDefinition<'_, (u32, u128), &[u8]> = TableDefinition::new("heads");
/// By bucket and hash: the vocabulary of an archive, once a list has needed it.
pub(super) const VOCABULARIES: TableDefinition<'_, (u32, u128), &[u8]> =
    TableDefinition::new("vocabularies");
/// By tenant, bucket and hash: the earliest start of the traces that an archive continues, whether one is divided, and
/// their list. An archive of 0.2 has a row once it is examined, and another one only if it continues traces.
pub(super) const CONTINUED: TableDefinition<'_, (&str, u32, u128), ContinuedRow> =
    TableDefinition::new("continued");
type ContinuedRow = (u64, bool, &'static [u8]);
/// By bucket, hash and number: a group of an archive's run of ids.
pub(super) const IDS: TableDefinition<'_, (u32, u128, u64), &[u8]> = TableDefinition::new("ids");
/// By tenant, bucket and hash: the archives that a manifest lists and whose heads are missing.
pub(super) const LACKING: TableDefinition<'_, (&str, u32, u128), ()> =
    TableDefinition::new("lacking");
/// By week and serial number: a [`Share`].
pub(super) const SHARES: TableDefinition<'_, (u32, u64), &[u8]> = TableDefinition::new("shares");
/// One row: the last serial number, and its week.
pub(super) const SERIAL: TableDefinition<'_, (), (u64, u32)> = TableDefinition::new("serial");
/// By bucket: the count of this node's block.
pub(super) const COUNTS: TableDefinition<'_, u32, &[u8]> = TableDefinition::new("counts");

pub(super) fn create_tables(transaction: &WriteTransaction) -> Result<(), BlockError> {
    transaction.open_table(HOURS)?;
    transaction.open_table(ARCHIVES)?;
    transaction.open_table(HEADS)?;
    transaction.open_table(VOCABULARIES)?;
    transaction.open_table(CONTINUED)?;
    transaction.open_table(IDS)?;
    transaction.open_table(LACKING)?;
    transaction.open_table(SHARES)?;
    transaction.open_table(SERIAL)?;
    transaction.open_table(COUNTS)?;
    Ok(())
}

pub(super) fn damaged() -> BlockError {
    BlockError::Corrupt { part: "a row" }
}

/// The week of a bucket: the unit in which the directory keeps trace ids.
pub(super) fn week(bucket: Bucket) -> u32 {
    bucket.0 / DIRECTORY_BUCKETS
}

fn row<T>(
    bytes: &[u8],
    fields: impl FnOnce(&mut crate::wire::Wire<'_>) -> Option<T>,
) -> Result<T, BlockError> {
    let wire = codec::checked(bytes);
    wire.and_then(|mut wire| fields(&mut wire))
        .ok_or_else(damaged)
}

pub(super) fn encode_hour<'a>(
    hour: &CatalogueHour,
    tenants: impl ExactSizeIterator<Item = &'a TenantId>,
) -> Vec<u8> {
    let (mut out, totals) = (Vec::new(), hour.totals);
    for number in [hour.manifest, totals.archives, totals.spans, totals.bytes] {
        put_varint(&mut out, number);
    }
    put_varint(&mut out, tenants.len() as u64);
    tenants.for_each(|tenant| codec::put_tenant(&mut out, tenant));
    codec::with_checksum(out)
}

pub(super) fn decode_hour(bytes: &[u8]) -> Result<(CatalogueHour, Vec<TenantId>), BlockError> {
    row(bytes, |wire| {
        let hour = CatalogueHour {
            manifest: wire.minimal_varint()?,
            totals: ArchiveTotals {
                archives: wire.minimal_varint()?,
                spans: wire.minimal_varint()?,
                bytes: wire.minimal_varint()?,
            },
        };
        Some((hour, codec::list(wire, codec::tenant)?))
    })
}

pub(super) fn encode_archives(archives: &[ArchiveEntry]) -> Vec<u8> {
    let mut out = Vec::new();
    put_varint(&mut out, archives.len() as u64);
    archives.iter().for_each(|entry| entry.encode(&mut out));
    codec::with_checksum(out)
}

/// Decodes the row of a tenant. A misplaced row must never give it the archives of another one.
pub(super) fn decode_archives(
    bytes: &[u8],
    (tenant, bucket): (&TenantId, Bucket),
) -> Result<Vec<ArchiveEntry>, BlockError> {
    row(bytes, |wire| {
        codec::list(wire, |wire| {
            ArchiveEntry::decode(wire, bucket).filter(|entry| entry.id.tenant == *tenant)
        })
    })
}

/// A share of an archive's trace ids: those in every `of`-th group of its run, from the group `number` on. The directory
/// takes in a share at a time, and names it by its serial number.
#[derive(Debug)]
pub(super) struct Share {
    pub(super) archive: ArchiveId,
    pub(super) number: u64,
    pub(super) of: u64,
}

impl Share {
    pub(super) fn encode(&self) -> Vec<u8> {
        let mut out = Vec::new();
        codec::put_tenant(&mut out, &self.archive.tenant);
        put_varint(&mut out, self.archive.bucket.0.into());
        out.extend_from_slice(&self.archive.hash.to_le_bytes());
        put_varint(&mut out, self.number);
        put_varint(&mut out, self.of);
        codec::with_checksum(out)
    }

    pub(super) fn decode(bytes: &[u8]) -> Result<Self, BlockError> {
        row(bytes, |wire| {
            Some(Self {
                archive: ArchiveId {
                    tenant: codec::tenant(wire)?,
                    bucket: codec::bucket(wire)?,
                    hash: u128::from_le_bytes(wire.array()?),
                },
                number: wire.minimal_varint()?,
                of: wire.minimal_varint().filter(|of| *of > 0)?,
            })
        })
    }
}

pub(super) fn encode_census(census: &Census) -> Vec<u8> {
    let (mut out, version) = (Vec::new(), census.version);
    for number in [version.block_id, version.last_page, version.spans] {
        put_varint(&mut out, number);
    }
    put_varint(&mut out, census.tenants.len() as u64);
    for (tenant, tallies) in &census.tenants {
        codec::put_tenant(&mut out, tenant);
        codec::put_tallies(&mut out, tallies);
    }
    put_varint(&mut out, census.damaged.len() as u64);
    for tenant in &census.damaged {
        codec::put_tenant(&mut out, tenant);
    }
    codec::with_checksum(out)
}

pub(super) fn decode_census(bytes: &[u8]) -> Result<Census, BlockError> {
    row(bytes, |wire| {
        Some(Census {
            version: BlockVersion {
                block_id: wire.minimal_varint()?,
                last_page: wire.minimal_varint()?,
                spans: wire.minimal_varint()?,
            },
            tenants: codec::list(wire, |wire| {
                Some((codec::tenant(wire)?, codec::tallies(wire)?))
            })?,
            damaged: codec::list(wire, codec::tenant)?,
        })
    })
}
