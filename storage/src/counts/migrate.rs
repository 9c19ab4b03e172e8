//! Decodes the records that begin with version 1. Those of 0.2 have nothing else. Those of 0.3 have additions of version 2,
//! in places that 0.2 passed over.

use spandrel_model::services::{CallCounts, RowKey, UNKNOWN};

use super::sheet::{RowWriter, SheetRows, StoredCallCounts, put_tally, read_names};
use crate::compression::decompress;
use crate::limits::MAX_SHEET_BYTES;
use crate::wire::Wire;

pub(super) const VERSION: u8 = 1;
const ADDITIONS_VERSION: u8 = 2;

/// The last bucket of durations, which has all longer ones too. The additions of a tally have these apart.
const LAST_BUCKET: u8 = 127;
/// The beginning of a frame that zstd skips. It holds the scope and the further flags of each row, and some whole rows.
const SKIPPED_FRAME: [u8; 4] = 0x184d_2a50_u32.to_le_bytes();
/// The bits of the byte that begins the additions to a row.
const HAS_NEW_SCOPE: u8 = 1;
const HAS_WHOLE_ROW: u8 = 2;

/// The numbers that follow a tally or a header; `None` if they are malformed.
pub(super) fn added_numbers(reader: &mut Wire<'_>) -> Option<Vec<u64>> {
    if reader.byte() != Some(ADDITIONS_VERSION) {
        return Some(Vec::new());
    }
    let len = reader.count(1)?;
    (0..len).map(|_| reader.fitting_varint()).collect()
}

/// The additions to the compressed rows of a sheet.
pub(super) fn additions(compressed: &[u8]) -> Option<Vec<u8>> {
    let Some(mut frame) = compressed.strip_prefix(&SKIPPED_FRAME).map(Wire::new) else {
        return Some(Vec::new());
    };
    let length = u32::from_le_bytes(frame.array()?);
    let mut skipped = Wire::new(frame.take(length as usize)?);
    (skipped.byte()? == ADDITIONS_VERSION).then_some(())?;
    let raw_len = skipped.varint_u32()? as usize;
    decompress(skipped.rest(), raw_len.min(MAX_SHEET_BYTES)).ok()
}

impl SheetRows {
    /// Joins the rows of version 1 with their additions; `None` if they are malformed.
    #[must_use]
    pub fn migrated(rows: &[u8], additions: &[u8]) -> Option<Self> {
        let has_additions = !additions.is_empty();
        let (mut rows, mut additions) = (Wire::new(rows), Wire::new(additions));
        let (mut of_rows, mut of_additions) = ([&[][..]; 3], [&[][..]; 3]);
        let mut scope = if has_additions { "" } else { UNKNOWN }.as_bytes();
        let (mut writer, mut room) = (RowWriter::default(), Vec::new());
        while !(rows.is_empty() && additions.is_empty()) {
            let [added, further_flags] = if has_additions {
                additions.array()?
            } else {
                [0; 2]
            };
            if added & HAS_NEW_SCOPE != 0 {
                scope = additions.bytes()?;
            }
            let (reader, names) = match added & HAS_WHOLE_ROW {
                0 => (&mut rows, &mut of_rows),
                _ => (&mut additions, &mut of_additions),
            };
            let [changed, flags] = reader.array()?;
            read_names(reader, changed, names)?;
            let key = RowKey {
                names: [names[0], names[1], names[2], scope],
                flags: u16::from_le_bytes([flags, further_flags]),
            };
            writer.push(key, tally(reader.bytes()?, &mut room)?);
        }
        Some(Self(writer.raw))
    }
}

/// A tally in the present form. Only one that reaches the last bucket differs.
fn tally<'a>(stored: &'a [u8], room: &'a mut Vec<u8>) -> Option<&'a [u8]> {
    let mut reader = Wire::new(stored);
    let sums = (reader.fitting_varint()?, reader.varint_wide()?);
    let (first, len) = (reader.byte()?, reader.count(1)?);
    if usize::from(first) + len != usize::from(LAST_BUCKET) + 1 {
        return Some(stored);
    }
    let mut tally = CallCounts::default();
    let calls = StoredCallCounts(stored).read(&mut tally)?.calls();
    let mut counts: Vec<u64> = (0..len)
        .map(|_| reader.fitting_varint())
        .collect::<Option<_>>()?;
    let (longer, apart) = (counts.pop()?, added_numbers(&mut reader)?);
    if apart.is_empty() {
        let bucket = mean_bucket(tally.nanos(), first, &counts, longer);
        counts.resize(usize::from(bucket - first), 0);
        counts.push(longer);
    }
    counts.extend(apart);
    let empty = counts.iter().position(|count| *count > 0)?;
    let first = first.checked_add(empty.try_into().ok()?)?;
    tally.restore(sums, first, counts.into_iter().skip(empty).map(Some))?;
    put_tally(room, &tally);
    (tally.calls() == calls).then_some(room)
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
    CallCounts::bucket_of(((nanos as f64 - known) / longer as f64) as u64).max(LAST_BUCKET)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn long_durations_are_read_from_the_additions_or_else_by_their_mean() {
        let mut expected = CallCounts::default();
        (0..2).for_each(|_| expected.record(3 * 3_600_000_000_000, false));
        let mut stored = vec![0];
        crate::journal::wire::put_varint_wide(&mut stored, expected.nanos());
        stored.extend([127, 1, 2]);
        for additions in [&[][..], &[2, 8, 0, 0, 0, 0, 0, 0, 0, 2]] {
            let (stored, mut room) = ([&stored, additions].concat(), Vec::new());
            let migrated = StoredCallCounts(tally(&stored, &mut room).unwrap());
            assert_eq!(migrated.read(&mut CallCounts::default()), Some(&expected));
        }
    }
}
