//! A column of varints of which any can be read without those before it.
//!
//! Varints of times have unpredictable lengths, so a loop over their bytes mostly waits for mispredicted branches. Here
//! eight bytes are handled at once, both to find the ends and to decode.

use bytes::Bytes;
use spandrel_model::varint;

/// The bit of each byte which says that another one follows.
const CONTINUES: u64 = 0x8080_8080_8080_8080;

/// For each set of the last bytes of varints among eight: the offsets after these bytes, and their number.
static ENDS: [([u32; 8], usize); 256] = {
    let (mut table, mut set) = ([([0; 8], 0); 256], 0);
    while set < table.len() {
        let mut byte = 0;
        while byte < 8 {
            #[allow(clippy::indexing_slicing)] // runs when the program is built
            if set >> byte & 1 == 1 {
                table[set].0[table[set].1] = byte + 1;
                table[set].1 += 1;
            }
            byte += 1;
        }
        set += 1;
    }
    table
};

#[derive(Debug)]
pub(super) struct Varints {
    bytes: Bytes,
    /// The offset of each varint, and the end of the last one.
    bounds: Vec<u32>,
}

impl Varints {
    /// `None` unless the bytes are so many varints.
    pub(super) fn new(bytes: Bytes, count: usize) -> Option<Self> {
        let (words, rest) = bytes.as_chunks::<8>();
        let mut last = CONTINUES.to_le_bytes();
        last.get_mut(..rest.len())?.copy_from_slice(rest);
        let (mut bounds, mut next, mut offset) = (vec![0; 1 + count + 8], 1, 0);
        let mut add = |word: &[u8; 8]| {
            // The multiplication gathers the lowest bits of all bytes in the highest byte.
            let lasts = (!u64::from_le_bytes(*word) & CONTINUES) >> 7;
            let (ends, found) =
                ENDS.get((lasts.wrapping_mul(0x0102_0408_1020_4080) >> 56) as usize)?;
            *bounds.get_mut(next..)?.first_chunk_mut()? = ends.map(|end| offset + end);
            (next, offset) = (next + found, offset + 8);
            Some(())
        };
        words.iter().chain([&last]).try_for_each(&mut add)?;
        bounds.truncate(next);
        (next == 1 + count && *bounds.last()? as usize == bytes.len())
            .then_some(Self { bytes, bounds })
    }

    /// `None` if there is no such varint, or it is too long.
    #[inline(always)]
    pub(super) fn get(&self, index: u32) -> Option<u64> {
        let [start, end] = *self.bounds.get(index as usize..)?.first_chunk()?;
        let (bytes, len) = (self.bytes.get(start as usize..)?, end - start);
        let (Some(word), 1..=8) = (bytes.first_chunk(), len) else {
            return Some(varint::read(bytes)?.0);
        };
        // Each line closes the gaps within pairs of groups.
        let bits = u64::from_le_bytes(*word) & (u64::MAX >> (64 - 8 * len));
        let bits = (bits & 0x007f_007f_007f_007f) | (bits & 0x7f00_7f00_7f00_7f00) >> 1;
        let bits = (bits & 0x0000_3fff_0000_3fff) | (bits & 0x3fff_0000_3fff_0000) >> 2;
        Some((bits & 0x0fff_ffff) | (bits & 0x0fff_ffff_0000_0000) >> 4)
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn numbers_of_any_length_are_read_back(drawn: Vec<(u64, u8)>) {
            let numbers = Vec::from_iter(drawn.iter().map(|(bits, shift)| bits >> (shift % 64)));
            let mut bytes = Vec::new();
            numbers.iter().for_each(|number| varint::put_varint(&mut bytes, *number));
            let read = Varints::new(bytes.clone().into(), numbers.len()).unwrap();
            prop_assert_eq!(&Vec::from_iter((0..).map_while(|at| read.get(at))), &numbers);
            prop_assert!(Varints::new(bytes.clone().into(), numbers.len() + 1).is_none());
            for further in [[0x80; 20], [0; 20]] {
                prop_assert!(Varints::new([&bytes[..], &further].concat().into(), numbers.len()).is_none());
            }
        }
    }
}
