//! The record of a sheet. Its name has a checksum of its own, so that damaged rows can be reported as missing.

use std::io;

use spandrel_model::ids::TenantId;
use spandrel_model::services::{CallCounts, Minute, RowKey, Rows, Subject};
use spandrel_model::varint::put_varint;
use xxhash_rust::xxh3::xxh3_64;

use super::migrate;
use crate::compression::decompress;
use crate::journal::wire::put_varint_wide;
use crate::limits::{MAX_SHEET_BYTES, SHEET_LEVEL};
use crate::wire::{Wire, put_bytes};

/// The first byte of the record. The version of its format follows.
const TYPE: u8 = b'S';
const VERSION: u8 = 3;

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
    let (mut writer, mut tally) = (RowWriter::default(), Vec::new());
    for row in sorted {
        put_tally(&mut tally, &row.value);
        writer.push(row.key(), &tally);
    }
    let raw = writer.raw;
    let compressed = zstd::bulk::compress(&raw, SHEET_LEVEL)?;
    let mut out = vec![TYPE, VERSION];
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

/// Encodes rows. Each has only the names that differ from those of the row before it.
#[derive(Default)]
pub(super) struct RowWriter<'a> {
    pub(super) raw: Vec<u8>,
    names: [&'a [u8]; 4],
}

impl<'a> RowWriter<'a> {
    pub(super) fn push(&mut self, key: RowKey<'a>, tally: &[u8]) {
        let before = std::mem::replace(&mut self.names, key.names);
        let changed = (0..4).filter(|at| key.names[*at] != before[*at]);
        self.raw.push(changed.clone().map(|at| 1 << at).sum());
        self.raw.extend(key.flags.to_le_bytes());
        changed.for_each(|at| put_bytes(&mut self.raw, key.names[at]));
        put_bytes(&mut self.raw, tally);
    }
}

/// Replaces the names whose bits are set in `changed`.
pub(super) fn read_names<'a>(
    reader: &mut Wire<'a>,
    changed: u8,
    names: &mut [&'a [u8]],
) -> Option<()> {
    for (at, name) in names.iter_mut().enumerate() {
        if changed >> at & 1 == 1 {
            *name = reader.bytes()?;
        }
    }
    Some(())
}

/// Replaces `out` by a tally.
pub(super) fn put_tally(out: &mut Vec<u8>, tally: &CallCounts) {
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
    version: u8,
    raw_len: usize,
    checksum: u64,
    compressed: &'a [u8],
}

impl<'a> Sheet<'a> {
    pub(super) fn parse(record: &'a [u8]) -> Option<Self> {
        let mut reader = Wire::new(record);
        let [TYPE, version @ (migrate::VERSION | VERSION)] = reader.array()? else {
            return None;
        };
        let (tenant, shape, minute) = (reader.bytes()?, reader.byte()?, reader.varint_u32()?);
        let raw_len = usize::try_from(reader.fitting_varint()?).ok()?;
        let (origin, checksum) = (reader.u64()?, reader.u64()?);
        let name = record.get(..reader.position())?;
        (reader.u64()? == xxh3_64(name) && raw_len <= MAX_SHEET_BYTES).then_some(())?;
        Some(Self {
            tenant: std::str::from_utf8(tenant).ok()?.parse().ok()?,
            id: SheetId::of(shape, minute, origin)?,
            version,
            raw_len,
            checksum,
            compressed: reader.rest(),
        })
    }

    /// The part of its record that names it.
    pub(super) fn without_rows<'r>(&self, record: &'r [u8]) -> &'r [u8] {
        let end = record.len().saturating_sub(self.compressed.len());
        record.get(..end).unwrap_or_default()
    }

    /// Its rows; `None` if they are damaged.
    pub(super) fn rows(&self) -> Option<SheetRows> {
        (xxh3_64(self.compressed) == self.checksum).then_some(())?;
        let raw = decompress(self.compressed, self.raw_len).ok()?;
        match self.version {
            VERSION => Some(SheetRows(raw)),
            _ => SheetRows::migrated(&raw, &migrate::additions(self.compressed)?),
        }
    }
}

/// The rows of a sheet, sorted by their keys.
#[derive(Debug)]
pub struct SheetRows(pub(super) Vec<u8>);

/// The tally of a row, which is decoded only if it is needed.
#[derive(Debug, Clone, Copy)]
pub struct StoredCallCounts<'a>(pub(super) &'a [u8]);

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
        let (mut reader, mut names) = (Wire::new(&self.0), [&[][..]; 4]);
        while !reader.is_empty() {
            let (changed, flags) = (reader.byte()?, u16::from_le_bytes(reader.array()?));
            read_names(&mut reader, changed, &mut names)?;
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

#[cfg(test)]
mod tests {
    use spandrel_model::services::limits::MINUTE_BOUNDS;
    use spandrel_model::services::{Correction, Detail};

    use super::*;

    const HOUR: u64 = 3_600_000_000_000;

    fn tally_of(durations: &[u64]) -> CallCounts {
        let mut tally = CallCounts::default();
        durations
            .iter()
            .for_each(|nanos| tally.record(*nanos, false));
        tally
    }

    fn stored(tally: &CallCounts) -> Vec<u8> {
        let mut bytes = Vec::new();
        put_tally(&mut bytes, tally);
        bytes
    }

    #[test]
    fn scopes_and_flags_are_read_as_they_were_written() {
        let key = |scope: &'static str| RowKey {
            names: ["api", "GET", "", scope].map(str::as_bytes),
            flags: 2,
        };
        let keys = [
            key("a").corrected(Correction::Withdrawn),
            key("b").with(RowKey::SAMPLED, true),
            key("c"),
        ];
        for count in 1..=keys.len() {
            let mut rows = Rows::<CallCounts>::new(MINUTE_BOUNDS, 1);
            for key in &keys[..count] {
                rows.update(*key, Detail::Full, |tally| tally.record(1, false));
            }
            let record =
                encode(&TenantId::default(), SheetId::of(0, 1, 1).unwrap(), &rows).unwrap();
            let (sheet, mut left) = (SheetRows::decode(&record).unwrap(), keys[..count].iter());
            sheet
                .visit(|key, _| (Some(&key) == left.next()).then_some(()))
                .unwrap();
            assert_eq!(left.len(), 0);
        }
    }

    #[test]
    fn long_durations_keep_their_buckets() {
        for durations in [
            &[HOUR / 2, 3 * HOUR, 20 * HOUR][..],
            &[3 * HOUR],
            &[HOUR / 12 * 11],
            &[5, u64::MAX],
        ] {
            let (tally, mut room) = (tally_of(durations), CallCounts::default());
            assert_eq!(
                StoredCallCounts(&stored(&tally)).read(&mut room),
                Some(&tally)
            );
        }
    }
}
