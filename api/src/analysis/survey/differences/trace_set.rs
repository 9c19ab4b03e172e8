//! A set of the traces of a plan.

use crate::limits::MAX_DIFFERENCE_READS;

/// One bit for each place in the plan.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) struct TraceSet([u64; MAX_DIFFERENCE_READS.div_ceil(64)]);

impl TraceSet {
    pub(super) fn insert(&mut self, number: usize) {
        self.0[number / 64] |= 1 << (number % 64);
    }

    fn contains(self, number: usize) -> bool {
        self.0[number / 64] & 1 << (number % 64) != 0
    }

    pub(super) fn len(self) -> u32 {
        self.0.iter().map(|word| word.count_ones()).sum()
    }

    pub(super) fn iter(self) -> impl Iterator<Item = usize> {
        (0..MAX_DIFFERENCE_READS).filter(move |number| self.contains(*number))
    }

    pub(super) fn intersection(self, other: Self) -> Self {
        Self(std::array::from_fn(|at| self.0[at] & other.0[at]))
    }

    pub(super) fn add_all(&mut self, other: Self) {
        self.0 = std::array::from_fn(|at| self.0[at] | other.0[at]);
    }

    /// The share of the traces of either set that are in both.
    pub(super) fn overlap(self, other: Self) -> f64 {
        let both = self.intersection(other).len();
        f64::from(both) / f64::from((self.len() + other.len() - both).max(1))
    }
}

impl FromIterator<usize> for TraceSet {
    fn from_iter<T: IntoIterator<Item = usize>>(numbers: T) -> Self {
        let mut set = Self::default();
        numbers.into_iter().for_each(|number| set.insert(number));
        set
    }
}
