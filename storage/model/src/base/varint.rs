//! Varints: numbers in base 128, least significant group first, as protobuf and Spandrel's own formats write them.
//!
//! The readers return the value and its length in bytes. All of them refuse a varint that is cut off or has more than
//! [`MAX_VARINT_BYTES`] bytes; they differ in the other forms that they accept.

/// Length of the longest varint. Its last byte holds only the 64th bit.
pub const MAX_VARINT_BYTES: usize = 10;

/// Appends a varint in its shortest form.
#[inline]
pub fn put_varint(out: &mut Vec<u8>, mut value: u64) {
    while value >= 0x80 {
        out.push(value.to_le_bytes()[0] | 0x80);
        value >>= 7;
    }
    out.push(value.to_le_bytes()[0]);
}

/// Length of the shortest form.
#[inline]
#[must_use]
pub fn varint_len(value: u64) -> usize {
    (value | 1).ilog2() as usize / 7 + 1
}

/// Reads a varint in any form, and ignores the bits beyond the 64th.
#[inline]
#[must_use]
pub fn read_lenient(bytes: &[u8]) -> Option<(u64, usize)> {
    let mut value = 0;
    for (index, &byte) in bytes.iter().take(MAX_VARINT_BYTES).enumerate() {
        value |= u64::from(byte & 0x7f) << (index * 7);
        if byte < 0x80 {
            return Some((value, index + 1));
        }
    }
    None
}

/// Reads a varint that fits 64 bits, as prost does.
#[inline]
#[must_use]
pub fn read(bytes: &[u8]) -> Option<(u64, usize)> {
    if let Some(&byte @ ..0x80) = bytes.first() {
        return Some((u64::from(byte), 1));
    }
    read_lenient(bytes)
        .filter(|&(_, len)| len < MAX_VARINT_BYTES || matches!(bytes.get(len - 1), Some(0 | 1)))
}

/// Reads a varint only in the form that [`put_varint`] writes: a last byte of zero would be redundant.
#[inline]
#[must_use]
pub fn read_shortest(bytes: &[u8]) -> Option<(u64, usize)> {
    read(bytes).filter(|&(_, len)| len == 1 || bytes.get(len - 1) != Some(&0))
}

/// Maps small positive and negative numbers to small unsigned ones.
#[inline]
#[must_use]
pub fn zigzag(value: i64) -> u64 {
    (value.cast_unsigned() << 1) ^ (value >> 63).cast_unsigned()
}

/// The inverse of [`zigzag`].
#[inline]
#[must_use]
pub fn unzigzag(value: u64) -> i64 {
    (value >> 1).cast_signed() ^ -(value & 1).cast_signed()
}

/// The difference between two numbers, coded so that small positive and negative ones are short. Differences wrap, so
/// they exist for every pair.
#[inline]
#[must_use]
pub fn delta(before: u64, value: u64) -> u64 {
    zigzag(value.wrapping_sub(before).cast_signed())
}

/// The inverse of [`delta`].
#[inline]
#[must_use]
pub fn undelta(before: u64, delta: u64) -> u64 {
    before.wrapping_add_signed(unzigzag(delta))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn varints_round_trip() {
        let around_powers = (0..64).flat_map(|bits| [(1 << bits) - 1, 1 << bits]);
        for value in around_powers.chain([300, u64::MAX - 1, u64::MAX]) {
            let mut bytes = Vec::new();
            put_varint(&mut bytes, value);
            assert_eq!(bytes.len(), prost::encoding::encoded_len_varint(value));
            assert_eq!(read_shortest(&bytes), Some((value, varint_len(value))));
        }
    }

    #[test]
    fn the_readers_differ_in_the_long_forms_that_they_accept() {
        let all = |bytes: &[u8]| [read_lenient(bytes), read(bytes), read_shortest(bytes)];
        assert_eq!(all(&[0x81, 0x80, 0]), [Some((1, 3)), Some((1, 3)), None]);
        let overflowing = [[0xff; 9].as_slice(), &[2]].concat();
        assert_eq!(all(&overflowing), [Some((u64::MAX >> 1, 10)), None, None]);
        for refused in [[].as_slice(), &[0x80], &[0xff; 11]] {
            assert_eq!(all(refused), [None; 3]);
        }
    }

    #[test]
    fn zigzag_round_trips() {
        for value in [0, 1, -1, i64::MAX, i64::MIN] {
            assert_eq!(unzigzag(zigzag(value)), value);
        }
    }
}
