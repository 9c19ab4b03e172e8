//! The record of a sheet. Its name has a checksum of its own, so that damaged rows can be reported as missing.

use std::io;

use spandrel_model::ids::TenantId;
use spandrel_model::services::{CallCounts, Minute, RowKey, Rows, Subject};
use spandrel_model::varint::put_varint;
use xxhash_rust::xxh3::xxh3_64;

use crate::compression::decompress;
use crate::journal::wire::put_varint_wide;
use crate::limits::{MAX_SHEET_BYTES, SHEET_LEVEL};
use crate::wire::{Wire, put_bytes};

/// The first bytes of the record: its type, and the version of its format.
const TAG: [u8; 2] = [b'S', 1];

/// The name of a sheet within its tenant.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct SheetId {
    /// Its first minute.
    pub minute: Minute,
    /// It is the sum of an hour.
    pub is_hour: bool,
    /// The things that it counts.
    pub subject: Subject,
    /// Its origin.
    pub origin: u64,
}

impl SheetId {
    /// The first minute after it.
    #[must_use]
    pub fn end(self) -> Minute {
        let minutes = if self.is_hour { Minute::PER_HOUR } else { 1 };
        self.minute.plus(minutes)
    }

    /// The sum that includes it.
    pub(super) fn sum(self) -> Self {
        Self {
            minute: self.minute.hour(),
            is_hour: true,
            ..self
        }
    }

    /// One number for subject and length.
    pub(super) fn shape(self) -> u8 {
        (self.subject as u8) << 1 | u8::from(self.is_hour)
    }

    pub(super) fn of(shape: u8, minute: u32, origin: u64) -> Option<Self> {
        let subjects = [Subject::Spans, Subject::Edges];
        Some(Self {
            minute: Minute(minute),
            is_hour: shape & 1 == 1,
            subject: *subjects.get(usize::from(shape >> 1))?,
            origin,
        })
    }
}

pub(super) fn encode(
    tenant: &TenantId,
    id: SheetId,
    rows: &Rows<CallCounts>,
) -> io::Result<Vec<u8>> {
    let mut sorted: Vec<_> = rows.rows().iter().collect();
    sorted.sort_unstable_by_key(|row| row.key());
    let (mut raw, mut tally, mut before) = (Vec::new(), Vec::new(), [&[][..]; 3]);
    for row in sorted {
        let key = row.key();
        let is_new: [bool; 3] = std::array::from_fn(|at| key.names[at] != before[at]);
        raw.push(u8::from(is_new[0]) | u8::from(is_new[1]) << 1 | u8::from(is_new[2]) << 2);
        raw.push(key.flags);
        for (name, _) in key.names.iter().zip(is_new).filter(|(_, is_new)| *is_new) {
            put_bytes(&mut raw, name);
        }
        before = key.names;
        put_tally(&mut tally, &row.value);
        put_bytes(&mut raw, &tally);
    }
    let compressed = zstd::bulk::compress(&raw, SHEET_LEVEL)?;
    let mut out = TAG.to_vec();
    put_bytes(&mut out, tenant.as_str().as_bytes());
    out.push(id.shape());
    put_varint(&mut out, u64::from(id.minute.0));
    put_varint(&mut out, raw.len() as u64);
    out.extend_from_slice(&id.origin.to_le_bytes());
    out.extend_from_slice(&xxh3_64(&compressed).to_le_bytes());
    out.extend_from_slice(&xxh3_64(&out).to_le_bytes());
    out.extend_from_slice(&compressed);
    Ok(out)
}

/// Replaces `out` by a tally.
fn put_tally(out: &mut Vec<u8>, tally: &CallCounts) {
    let (first, counts) = tally.window();
    out.clear();
    put_varint(out, tally.errors());
    put_varint_wide(out, tally.nanos());
    out.push(first);
    put_varint(out, counts.len() as u64);
    counts.iter().for_each(|count| put_varint(out, *count));
}

/// A record whose name is intact.
pub(super) struct Sheet<'a> {
    pub(super) tenant: TenantId,
    pub(super) id: SheetId,
    raw_len: usize,
    checksum: u64,
    compressed: &'a [u8],
}

impl<'a> Sheet<'a> {
    pub(super) fn parse(record: &'a [u8]) -> Option<Self> {
        let mut reader = Wire::new(record);
        (reader.array()? == TAG).then_some(())?;
        let (tenant, shape, minute) = (reader.bytes()?, reader.byte()?, reader.varint_u32()?);
        let raw_len = usize::try_from(reader.fitting_varint()?).ok()?;
        let (origin, checksum) = (reader.u64()?, reader.u64()?);
        let name = record.get(..reader.position())?;
        (reader.u64()? == xxh3_64(name) && raw_len <= MAX_SHEET_BYTES).then_some(())?;
        Some(Self {
            tenant: std::str::from_utf8(tenant).ok()?.parse().ok()?,
            id: SheetId::of(shape, minute, origin)?,
            raw_len,
            checksum,
            compressed: reader.rest(),
        })
    }

    /// Its rows; `None` if they are damaged.
    pub(super) fn rows(&self) -> Option<SheetRows> {
        (xxh3_64(self.compressed) == self.checksum).then_some(())?;
        decompress(self.compressed, self.raw_len)
            .ok()
            .map(SheetRows)
    }
}

/// The rows of a sheet, sorted by their keys.
#[derive(Debug)]
pub struct SheetRows(Vec<u8>);

/// The tally of a row, which is decoded only if it is needed.
#[derive(Debug, Clone, Copy)]
pub struct StoredCallCounts<'a>(&'a [u8]);

impl SheetRows {
    /// Decodes a record; `None` if it is no intact sheet.
    #[must_use]
    pub fn decode(record: &[u8]) -> Option<Self> {
        Sheet::parse(record)?.rows()
    }

    /// Rows without the record around them, for fuzzing.
    #[must_use]
    pub fn unchecked(raw: Vec<u8>) -> Self {
        Self(raw)
    }

    /// Their size.
    pub(super) fn bytes(&self) -> usize {
        self.0.len()
    }

    /// Calls `visit` with each row. Returns `None` as soon as it does, or at a malformed row.
    pub fn visit(
        &self,
        mut visit: impl FnMut(RowKey<'_>, StoredCallCounts<'_>) -> Option<()>,
    ) -> Option<()> {
        let (mut reader, mut names) = (Wire::new(&self.0), [&[][..]; 3]);
        while !reader.is_empty() {
            let [new, flags] = reader.array()?;
            for (at, name) in names.iter_mut().enumerate() {
                if new >> at & 1 == 1 {
                    *name = reader.bytes()?;
                }
            }
            visit(RowKey { names, flags }, StoredCallCounts(reader.bytes()?))?;
        }
        Some(())
    }
}

impl StoredCallCounts<'_> {
    /// Decodes it into `room`; `None` if it is malformed.
    pub fn read(self, room: &mut CallCounts) -> Option<&CallCounts> {
        let mut reader = Wire::new(self.0);
        let sums = (reader.fitting_varint()?, reader.varint_wide()?);
        let (first, len) = (reader.byte()?, reader.count(1)?);
        room.restore(sums, first, (0..len).map(|_| reader.fitting_varint()))?;
        Some(room)
    }
}
