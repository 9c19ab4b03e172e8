//! The record of a sheet. Its name has a checksum of its own, so that damaged rows can be reported as missing.

use std::io;

use spandrel_model::ids::TenantId;
use spandrel_model::services::{CallCounts, Minute, RowKey, Rows, Subject, UNKNOWN};
use spandrel_model::varint::put_varint;
use xxhash_rust::xxh3::xxh3_64;

use super::extension;
use crate::compression::decompress;
use crate::journal::wire::put_varint_wide;
use crate::limits::{MAX_SHEET_BYTES, SHEET_LEVEL};
use crate::wire::{Wire, put_bytes};

/// The first bytes of the record: its type, and the version of its format.
const TAG: [u8; 2] = [b'S', 1];

/// The last bucket of durations that 0.2 knows, which has all longer ones there. The counts from this bucket on follow
/// the tally a second time, each apart, as its [extension](super::extension).
const LAST_RELEASED: u8 = 127;

/// The beginning of a frame that zstd skips, and so nodes of 0.2 too. It holds the additions: the scope and the further flags of
/// each row, and the rows that those nodes would misread.
const SKIPPED_FRAME: [u8; 4] = 0x184d_2a50_u32.to_le_bytes();
const ADDITIONS_VERSION: u8 = 2;
/// The bits of the byte that begins the additions to a row.
const HAS_NEW_SCOPE: u8 = 1;
const HAS_WHOLE_ROW: u8 = 2;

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
    let (mut streams, mut names_before) = ([Vec::new(), Vec::new()], [[&[][..]; 3]; 2]);
    let (mut tally, mut scope_before) = (Vec::new(), &[][..]);
    for row in sorted {
        let key = row.key();
        let ([names @ .., scope], [flags, further_flags]) = (key.names, key.flags.to_le_bytes());
        let (has_new_scope, is_added) = (
            std::mem::replace(&mut scope_before, scope) != scope,
            key.is_beyond_release(),
        );
        streams[1].extend([
            u8::from(has_new_scope) * HAS_NEW_SCOPE + u8::from(is_added) * HAS_WHOLE_ROW,
            further_flags,
        ]);
        if has_new_scope {
            put_bytes(&mut streams[1], scope);
        }
        let raw = &mut streams[usize::from(is_added)];
        let before = std::mem::replace(&mut names_before[usize::from(is_added)], names);
        let is_new: [bool; 3] = std::array::from_fn(|at| names[at] != before[at]);
        raw.extend([
            u8::from(is_new[0]) | u8::from(is_new[1]) << 1 | u8::from(is_new[2]) << 2,
            flags,
        ]);
        for (name, _) in names.iter().zip(is_new).filter(|(_, is_new)| *is_new) {
            put_bytes(raw, name);
        }
        put_tally(&mut tally, &row.value);
        put_bytes(raw, &tally);
    }
    let [raw, additions] = streams;
    let mut skipped = vec![ADDITIONS_VERSION];
    put_varint(&mut skipped, additions.len() as u64);
    skipped.extend(zstd::bulk::compress(&additions, SHEET_LEVEL)?);
    let length = u32::try_from(skipped.len())
        .map_err(io::Error::other)?
        .to_le_bytes();
    let compressed = [
        &SKIPPED_FRAME[..],
        &length,
        &skipped,
        &zstd::bulk::compress(&raw, SHEET_LEVEL)?,
    ]
    .concat();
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
    let (short, long) =
        counts.split_at(counts.len().min(LAST_RELEASED.saturating_sub(first).into()));
    let longer = (!long.is_empty()).then(|| {
        long.iter()
            .fold(0, |sum: u64, count| sum.saturating_add(*count))
    });
    out.push(first.min(LAST_RELEASED));
    put_varint(out, short.len() as u64 + u64::from(longer.is_some()));
    for count in short.iter().chain(&longer) {
        put_varint(out, *count);
    }
    let empty = std::iter::repeat_n(0, first.saturating_sub(LAST_RELEASED).into());
    extension::put(out, &Vec::from_iter(empty.chain(long.iter().copied())));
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
        Some(SheetRows {
            released: decompress(self.compressed, self.raw_len).ok()?,
            additions: self.additions()?,
        })
    }

    /// The additions to its rows. They are empty in a sheet of 0.2, and in one of a later version.
    fn additions(&self) -> Option<Vec<u8>> {
        let Some(mut frame) = self.compressed.strip_prefix(&SKIPPED_FRAME).map(Wire::new) else {
            return Some(Vec::new());
        };
        let length = u32::from_le_bytes(frame.array()?);
        let mut skipped = Wire::new(frame.take(length as usize)?);
        if skipped.byte()? != ADDITIONS_VERSION {
            return Some(Vec::new());
        }
        let raw_len = skipped.varint_u32()? as usize;
        decompress(skipped.rest(), raw_len.min(MAX_SHEET_BYTES)).ok()
    }
}

/// The rows of a sheet, sorted by their keys.
#[derive(Debug)]
pub struct SheetRows {
    released: Vec<u8>,
    additions: Vec<u8>,
}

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
    pub fn unchecked(released: Vec<u8>, additions: Vec<u8>) -> Self {
        Self {
            released,
            additions,
        }
    }

    /// Their size.
    pub(super) fn bytes(&self) -> usize {
        self.released.len() + self.additions.len()
    }

    /// Calls `visit` with each row. Returns `None` as soon as it does, or at a malformed row.
    pub fn visit(
        &self,
        mut visit: impl FnMut(RowKey<'_>, StoredCallCounts<'_>) -> Option<()>,
    ) -> Option<()> {
        let (mut released, mut additions) = (Wire::new(&self.released), Wire::new(&self.additions));
        let (mut of_released, mut of_additions) = ([&[][..]; 3], [&[][..]; 3]);
        let mut scope = if additions.is_empty() {
            UNKNOWN.as_bytes()
        } else {
            &[]
        };
        while !(released.is_empty() && additions.is_empty()) {
            let [added, further_flags] = if self.additions.is_empty() {
                [0; 2]
            } else {
                additions.array()?
            };
            if added & HAS_NEW_SCOPE != 0 {
                scope = additions.bytes()?;
            }
            let (reader, names) = match added & HAS_WHOLE_ROW {
                0 => (&mut released, &mut of_released),
                _ => (&mut additions, &mut of_additions),
            };
            let [new, flags] = reader.array()?;
            for (at, name) in names.iter_mut().enumerate() {
                if new >> at & 1 == 1 {
                    *name = reader.bytes()?;
                }
            }
            let key = RowKey {
                names: [names[0], names[1], names[2], scope],
                flags: u16::from_le_bytes([flags, further_flags]),
            };
            visit(key, StoredCallCounts(reader.bytes()?))?;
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
        if usize::from(first) + len == usize::from(LAST_RELEASED) + 1 {
            let mut counts = room.window().1.to_vec();
            let (longer, apart) = (counts.pop()?, extension::read(&mut reader)?);
            if apart.is_empty() {
                let bucket = mean_bucket(room.nanos(), first, &counts, longer);
                counts.resize(usize::from(bucket - first), 0);
                counts.push(longer);
            }
            counts.extend(apart);
            let (calls, empty) = (room.calls(), counts.iter().position(|count| *count > 0)?);
            let first = first.checked_add(empty.try_into().ok()?)?;
            room.restore(sums, first, counts.into_iter().skip(empty).map(Some))?;
            (room.calls() == calls).then_some(())?;
        }
        Some(room)
    }
}

/// The bucket for the `longer` spans that 0.2 has counted in its last one: that of their mean, which the sum of all
/// durations tells.
#[allow(
    clippy::cast_precision_loss,
    clippy::cast_possible_truncation,
    clippy::cast_sign_loss
)] // an estimate; the cast saturates
fn mean_bucket(nanos: u128, first: u8, shorter: &[u64], longer: u64) -> u8 {
    let buckets = (first..).zip(shorter);
    let known: f64 = buckets
        .map(|(at, count)| CallCounts::middle_ms(at) * 1e6 * *count as f64)
        .sum();
    CallCounts::bucket_of(((nanos as f64 - known) / longer as f64) as u64).max(LAST_RELEASED)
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
    fn a_node_of_0_2_reads_the_spans_of_a_sheet_and_no_corrections() {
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
            let mut sheet = SheetRows::decode(&record).unwrap();
            for expected in [&keys[..count], &[key(UNKNOWN); 3][1..count]] {
                let mut left = expected.iter();
                sheet
                    .visit(|key, _| (Some(&key) == left.next()).then_some(()))
                    .unwrap();
                assert_eq!(left.len(), 0);
                sheet.additions.clear();
            }
        }
    }

    #[test]
    fn long_durations_are_stored_apart() {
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

    #[test]
    fn long_durations_follow_the_tally_of_0_2_which_is_read_by_its_mean() {
        let tally = tally_of(&[3 * HOUR; 2]);
        let mut released = vec![0];
        put_varint_wide(&mut released, tally.nanos());
        released.extend([127, 1, 2]);
        assert_eq!(
            stored(&tally),
            [&released[..], &[2, 8], &[0, 0, 0, 0, 0, 0, 0, 2]].concat()
        );
        assert_eq!(
            StoredCallCounts(&released).read(&mut CallCounts::default()),
            Some(&tally)
        );
    }
}
