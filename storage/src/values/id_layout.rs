//! Reads and writes the groups of trace ids: those of an archive's run, and those of the catalogue's files.
//!
//! The number of an entry counts from the start of its group, because the hash and the place of a part among those of a
//! week can take more than 64 bits together.

use spandrel_model::varint::put_varint;

use super::group::{Group, MAX_LOW_BITS, mask, put_group};
use super::limits::ID_HASH_BITS;
use super::run::{Layout, seed};
use crate::wire::Wire;

/// A trace id in a part.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct IdEntry {
    /// The hash of the id, with zeros for the bits that are not kept.
    pub(crate) hash: u64,
    /// The place of the part.
    pub(crate) place: u64,
}

/// All that is needed to read a group of ids.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct IdLayout {
    pub(super) bits: Layout,
    /// The seed of the checksums.
    pub(super) number: u64,
}

impl IdLayout {
    /// The layout for so many places and entries.
    pub(crate) fn new((places, entries): (u64, u64), number: u64) -> Self {
        let places = usize::try_from(places).unwrap_or(usize::MAX);
        let mut bits = Layout::new(ID_HASH_BITS, places, entries);
        let excess = bits.number_bits().saturating_sub(u64::BITS - 1);
        bits.group_bits = bits.group_bits.max(excess);
        Self { bits, number }
    }

    pub(crate) fn encode(self, out: &mut Vec<u8>) {
        let bits = self.bits;
        for count in [
            bits.hash_bits,
            bits.page_bits,
            bits.group_bits,
            bits.low_bits,
        ] {
            put_varint(out, count.into());
        }
        put_varint(out, self.number);
    }

    pub(crate) fn decode(wire: &mut Wire<'_>) -> Option<Self> {
        let bits = Layout {
            hash_bits: wire.byte()?.into(),
            page_bits: wire.byte()?.into(),
            group_bits: wire.byte()?.into(),
            low_bits: wire.byte()?.into(),
        };
        let is_valid = bits.hash_bits == ID_HASH_BITS
            && bits.group_bits <= bits.hash_bits
            && bits.group_number_bits() < u64::BITS
            && bits.low_bits <= MAX_LOW_BITS;
        let number = wire.minimal_varint()?;
        is_valid.then_some(Self { bits, number })
    }

    pub(crate) fn groups(self) -> u64 {
        self.bits.groups()
    }

    pub(crate) fn group_of(self, hash: u64) -> u64 {
        self.bits.kept(hash) >> self.hash_bits_in_group()
    }

    fn hash_bits_in_group(self) -> u32 {
        self.bits.hash_bits - self.bits.group_bits
    }

    fn first_number(self, hash: u64) -> u64 {
        (self.bits.kept(hash) & mask(self.hash_bits_in_group())) << self.bits.page_bits
    }

    fn read(self, group: u64, bytes: &[u8]) -> Option<Group<'_>> {
        Group::read(bytes, self.bits.low_bits, seed(self.number, group))
    }

    /// The places with a hash, by the bytes of [its group](Self::group_of). `None` if they are damaged.
    pub(crate) fn find(self, hash: u64, bytes: &[u8]) -> Option<Vec<u64>> {
        let (first, in_place) = (self.first_number(hash), mask(self.bits.page_bits));
        let (group, mut places) = (self.read(self.group_of(hash), bytes)?, Vec::new());
        group.find(&(first..=first | in_place), &mut |number| {
            places.push(number & in_place);
        });
        Some(places)
    }

    /// The entries of a group, in no certain order. `None` if it is damaged.
    pub(crate) fn entries(self, group: u64, bytes: &[u8]) -> Option<Vec<IdEntry>> {
        let (bits, mut numbers) = (self.bits, Vec::new());
        self.read(group, bytes)?.append_to(&mut numbers, 0);
        let upper = group << self.hash_bits_in_group();
        let entries = numbers.into_iter().map(|number| IdEntry {
            hash: (upper | number >> bits.page_bits) << (u64::BITS - bits.hash_bits),
            place: number & mask(bits.page_bits),
        });
        Some(entries.collect())
    }

    /// Appends a group with these entries, which all belong into it.
    pub(crate) fn put_group(self, out: &mut Vec<u8>, group: u64, entries: &[IdEntry]) {
        let number = |entry: &IdEntry| self.first_number(entry.hash) | entry.place;
        let mut numbers = Vec::from_iter(entries.iter().map(number));
        numbers.sort_unstable();
        put_group(
            out,
            &numbers,
            0,
            self.bits.low_bits,
            seed(self.number, group),
        );
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn entries_round_trip(place_bits in 0..34u32, entry_bits in 0..36u32, hash: u64, place: u64, number: u64) {
            let layout = IdLayout::new((1 << place_bits, 1 << entry_bits), number);
            let mut described = Vec::new();
            layout.encode(&mut described);
            prop_assert_eq!(IdLayout::decode(&mut Wire::new(&described)), Some(layout));

            let entry = IdEntry {
                hash: hash & !mask(u64::BITS - ID_HASH_BITS),
                place: place & mask(place_bits),
            };
            let (group, mut bytes) = (layout.group_of(hash), Vec::new());
            layout.put_group(&mut bytes, group, &[entry]);
            prop_assert_eq!(layout.entries(group, &bytes), Some(vec![entry]));
            prop_assert_eq!(layout.find(hash, &bytes), Some(vec![entry.place]));
            prop_assert_eq!(layout.entries(group + 1, &bytes), None);
        }
    }
}
