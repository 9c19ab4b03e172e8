//! The numbers that version 2 adds to a tally or a header.
//!
//! Nodes of 0.2 copy all records, and refuse one that begins with another version than 1. So the new version stands after the
//! last field that they read.

use spandrel_model::varint::put_varint;

use crate::wire::Wire;

const VERSION: u8 = 2;

/// Appends the numbers. Without any, the record stays one of version 1.
pub(super) fn put(out: &mut Vec<u8>, numbers: &[u64]) {
    if !numbers.is_empty() {
        out.push(VERSION);
        put_varint(out, numbers.len() as u64);
        numbers.iter().for_each(|number| put_varint(out, *number));
    }
}

/// Reads the numbers; `None` if they are malformed. It ignores what later versions have added.
pub(super) fn read(reader: &mut Wire<'_>) -> Option<Vec<u64>> {
    if reader.byte() != Some(VERSION) {
        return Some(Vec::new());
    }
    let len = reader.count(1)?;
    (0..len).map(|_| reader.fitting_varint()).collect()
}
