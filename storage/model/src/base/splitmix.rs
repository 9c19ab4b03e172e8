//! SplitMix64: numbers that look random and follow from a seed, for the demo, simulations and tests. They are not
//! secret.

const STEP: u64 = 0x9e37_79b9_7f4a_7c15;

/// A bijection with unrelated results for neighbouring inputs.
#[inline]
#[must_use]
pub fn mix(value: u64) -> u64 {
    let value = value.wrapping_add(STEP);
    let value = (value ^ value >> 30).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    let value = (value ^ value >> 27).wrapping_mul(0x94d0_49bb_1331_11eb);
    value ^ value >> 31
}

/// Returns the next number of a sequence, whose state begins as the seed.
#[inline]
pub fn next(state: &mut u64) -> u64 {
    mix(std::mem::replace(state, state.wrapping_add(STEP)))
}
