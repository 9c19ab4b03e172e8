//! A cache in front of the dictionaries of a page. Most keys and values repeat and are short, so two loads recognise
//! them, without a hash of all their bytes and without a branch on their length.

use crate::page::field::Step;
use crate::page::limits::RECENT_SLOTS;

const END_BYTES: usize = size_of::<u128>();

/// A key or a value in the arena, with the column whose dictionary numbers it.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct FieldValue {
    pub(super) step: Step,
    pub(super) offset: u32,
    pub(super) len: u32,
}

#[derive(Debug, Clone, Copy, Default)]
struct Slot {
    ends: (u128, u128),
    value: FieldValue,
    number: u32,
}

/// Each value has one possible slot, and displaces the value in it. Empty slots have step 0, which has no dictionary.
#[derive(Debug, Default)]
pub(super) struct Recent {
    slots: Vec<Slot>,
}

impl FieldValue {
    #[inline]
    pub(super) fn of(self, arena: &[u8]) -> &[u8] {
        let start = self.offset as usize;
        arena
            .get(start..start + self.len as usize)
            .unwrap_or_default()
    }

    /// Its first and last bytes, padded with zeros. `None` for a short value at the very end of the arena.
    #[inline(always)]
    fn ends(self, arena: &[u8]) -> Option<(u128, u128)> {
        let (start, len) = (self.offset as usize, self.len as usize);
        let mask = !u128::MAX.unbounded_shl(self.len.saturating_mul(8));
        let load = |at: usize| Some(u128::from_le_bytes(*arena.get(at..)?.first_chunk()?) & mask);
        Some((load(start)?, load(start + len.saturating_sub(END_BYTES))?))
    }
}

impl Recent {
    pub(super) fn clear(&mut self) {
        self.slots.clear();
        self.slots.resize(RECENT_SLOTS, Slot::default());
    }

    /// The number that `look_up` gave for an equal value, or gives now.
    #[inline(always)]
    pub(super) fn number(
        &mut self,
        arena: &[u8],
        value: FieldValue,
        look_up: impl FnOnce() -> Option<u32>,
    ) -> Option<u32> {
        let Some(ends) = value.ends(arena) else {
            return look_up();
        };
        let Some(slot) = self.slots.get_mut(place(value, ends)) else {
            return look_up();
        };
        let is_equal = (slot.ends, slot.value.step, slot.value.len)
            == (ends, value.step, value.len)
            && (value.len as usize <= 2 * END_BYTES || slot.value.of(arena) == value.of(arena));
        if !is_equal {
            *slot = Slot {
                ends,
                value,
                number: look_up()?,
            };
        }
        Some(slot.number)
    }
}

#[inline(always)]
#[allow(clippy::cast_possible_truncation)] // the halves are folded on purpose
fn place(value: FieldValue, (first, last): (u128, u128)) -> usize {
    const MULTIPLIER: u64 = 0x9e37_79b9_7f4a_7c15;
    let both = first ^ last.rotate_left(23);
    let rest = u64::from(value.step) << 40 | u64::from(value.len) << 12;
    let hash = (both as u64 ^ (both >> 64) as u64 ^ rest).wrapping_mul(MULTIPLIER);
    (hash >> (u64::BITS - RECENT_SLOTS.ilog2())) as usize
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::*;

    #[test]
    fn values_that_differ_in_any_byte_or_in_their_column_are_told_apart() {
        let mut arena = [0; 100];
        arena[50] = 1;
        let (mut recent, mut numbers, mut lookups) = (Recent::default(), BTreeMap::new(), 0);
        recent.clear();
        for len in 0..50 {
            for (offset, step) in (0..=100 - len).zip([7, 7, 8].into_iter().cycle()) {
                let value = FieldValue { step, offset, len };
                let next = u32::try_from(numbers.len()).unwrap();
                let expected = Some(*numbers.entry((step, value.of(&arena))).or_insert(next));
                let found = recent.number(&arena, value, || {
                    lookups += 1;
                    expected
                });
                assert_eq!(found, expected, "{value:?}");
            }
        }
        assert!(lookups < numbers.len() * 3 / 2, "{lookups}");
    }
}
