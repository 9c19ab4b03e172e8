//! The tables of the catalogue, and their rows. Every row that is not a part of an archive ends with a checksum.

use std::ops::Range;

use redb::{ReadableTable, TableDefinition, WriteTransaction};
use spandrel_model::cold::ArchiveTotals;
use spandrel_model::ids::{Bucket, TenantId};
use spandrel_model::varint::put_varint;

use super::CatalogueHour;
use crate::archive::codec;
use crate::archive::limits::DIRECTORY_BUCKETS;
use crate::archive::manifest::{ArchiveEntry, ArchiveId};
use crate::block::{BlockError, BlockVersion, Census};
use crate::values::IdLayout;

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
/// their list. An archive without a list has a row once it is examined, and another one only if it continues traces.
pub(super) const CONTINUED: TableDefinition<'_, (&str, u32, u128), ContinuedRow> =
    TableDefinition::new("continued");
type ContinuedRow = (u64, bool, &'static [u8]);
/// By bucket and hash: whether the check of an archive with a head of the first format has found misfiled fragments.
pub(super) const MISFILED: TableDefinition<'_, (u32, u128), bool> =
    TableDefinition::new("misfiled");
/// By bucket, hash and number: a group of an archive's run of ids, until a file has them.
pub(super) const IDS: TableDefinition<'_, (u32, u128, u64), &[u8]> = TableDefinition::new("ids");
/// By tenant, bucket and hash: the archives that a manifest lists and whose heads are missing.
pub(super) const LACKING: TableDefinition<'_, (&str, u32, u128), ()> =
    TableDefinition::new("lacking");
/// By week and first place: a [`PlacedArchive`] for each head.
pub(super) const PLACES: TableDefinition<'_, (u32, u64), &[u8]> = TableDefinition::new("places");
/// By its number: a [`Week`]. Rows stay, so that no place and no name of a file is given out twice.
pub(super) const WEEKS: TableDefinition<'_, u32, &[u8]> = TableDefinition::new("weeks");
/// One row: the bytes of the groups that were deleted from [`IDS`], and whose room no others have taken.
pub(super) const FREED: TableDefinition<'_, (), u64> = TableDefinition::new("freed");
/// By bucket: the count of this node's block.
pub(super) const COUNTS: TableDefinition<'_, u32, &[u8]> = TableDefinition::new("counts");

pub(super) fn create_tables(transaction: &WriteTransaction) -> Result<(), BlockError> {
    transaction.open_table(HOURS)?;
    transaction.open_table(ARCHIVES)?;
    transaction.open_table(HEADS)?;
    transaction.open_table(VOCABULARIES)?;
    transaction.open_table(CONTINUED)?;
    transaction.open_table(MISFILED)?;
    transaction.open_table(IDS)?;
    transaction.open_table(LACKING)?;
    transaction.open_table(PLACES)?;
    transaction.open_table(WEEKS)?;
    transaction.open_table(FREED)?;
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

/// An archive in its week, where each part has a place: a number by which the files of ids name it.
#[derive(Debug)]
pub(super) struct PlacedArchive {
    pub(super) id: ArchiveId,
    pub(super) places: Range<u64>,
    /// The number of entries in its run of ids.
    pub(super) entries: u64,
    /// The layout of that run, so that a lookup decodes the head only if it finds the id.
    pub(super) layout: IdLayout,
}

fn put_places(out: &mut Vec<u8>, places: &Range<u64>) {
    put_varint(out, places.start);
    put_varint(out, places.end);
}

impl PlacedArchive {
    pub(super) fn encode(&self) -> Vec<u8> {
        let mut out = Vec::new();
        codec::put_tenant(&mut out, &self.id.tenant);
        put_varint(&mut out, self.id.bucket.0.into());
        out.extend_from_slice(&self.id.hash.to_le_bytes());
        put_places(&mut out, &self.places);
        put_varint(&mut out, self.entries);
        self.layout.encode(&mut out);
        codec::with_checksum(out)
    }

    pub(super) fn decode(bytes: &[u8]) -> Result<Self, BlockError> {
        row(bytes, |wire| {
            Some(Self {
                id: ArchiveId {
                    tenant: codec::tenant(wire)?,
                    bucket: codec::bucket(wire)?,
                    hash: u128::from_le_bytes(wire.array()?),
                },
                places: wire.minimal_varint()?..wire.minimal_varint()?,
                entries: wire.minimal_varint()?,
                layout: IdLayout::decode(wire)?,
            })
        })
    }

    /// The archives of a week that begin at these places, ascending.
    pub(super) fn all_in(
        table: &impl ReadableTable<(u32, u64), &'static [u8]>,
        week: u32,
        places: Range<u64>,
    ) -> Result<impl Iterator<Item = Result<Self, BlockError>>, BlockError> {
        let rows = table.range((week, places.start)..(week, places.end))?;
        Ok(rows.map(|row| Self::decode(row?.1.value())))
    }
}

/// A file with the ids of the archives at some places of a week.
#[derive(Debug, Clone)]
pub(super) struct IdFile {
    pub(super) week: u32,
    /// Unique in its week.
    pub(super) number: u64,
    /// Its entries count their places from the start of these.
    pub(super) places: Range<u64>,
    pub(super) entries: u64,
    pub(super) layout: IdLayout,
}

/// Says where the ids of a week are.
///
/// Invariants: the places of the files ascend and lie before `merged`; the archives from `merged` on have their ids in
/// [`IDS`].
#[derive(Debug, Default)]
pub(super) struct Week {
    pub(super) merged: u64,
    pub(super) next_place: u64,
    pub(super) next_file: u64,
    pub(super) files: Vec<IdFile>,
}

impl Week {
    pub(super) fn read(
        table: &impl ReadableTable<u32, &'static [u8]>,
        week: u32,
    ) -> Result<Self, BlockError> {
        let Some(stored) = table.get(week)? else {
            return Ok(Self::default());
        };
        row(stored.value(), |wire| {
            Some(Self {
                merged: wire.minimal_varint()?,
                next_place: wire.minimal_varint()?,
                next_file: wire.minimal_varint()?,
                files: codec::list(wire, |wire| {
                    Some(IdFile {
                        week,
                        number: wire.minimal_varint()?,
                        places: wire.minimal_varint()?..wire.minimal_varint()?,
                        entries: wire.minimal_varint()?,
                        layout: IdLayout::decode(wire)?,
                    })
                })?,
            })
        })
    }

    pub(super) fn encode(&self) -> Vec<u8> {
        let (mut out, files) = (Vec::new(), self.files.len() as u64);
        for number in [self.merged, self.next_place, self.next_file, files] {
            put_varint(&mut out, number);
        }
        for file in &self.files {
            put_varint(&mut out, file.number);
            put_places(&mut out, &file.places);
            put_varint(&mut out, file.entries);
            file.layout.encode(&mut out);
        }
        codec::with_checksum(out)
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
