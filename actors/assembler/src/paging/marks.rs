//! A byte for each slot of a shard, by which the pager finds its traces without reading the entries of all others.

use crate::entry::{Entry, Phase};

/// The progress of an entry towards its page.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Progress {
    NotKept,
    Kept,
    Ready,
}

impl Progress {
    pub(crate) fn of(phase: &Phase) -> Self {
        match phase {
            Phase::Kept(kept) if kept.ready => Self::Ready,
            Phase::Kept(_) => Self::Kept,
            _ => Self::NotKept,
        }
    }
}

/// Invariant: no entry has come further than the mark of its slot says. It may have fallen back.
#[derive(Debug, Default)]
pub(crate) struct PagingMarks(Vec<Progress>);

impl PagingMarks {
    pub(crate) fn set(&mut self, slot: u32, progress: Progress) {
        let slot = slot as usize;
        if self.0.len() <= slot {
            self.0.resize(slot + 1, Progress::NotKept);
        }
        self.0[slot] = progress;
    }

    /// The slots whose entries may have come so far, in ascending order.
    pub(super) fn at_least(&self, least: Progress) -> impl Iterator<Item = u32> {
        let marks = (0..).zip(&self.0);
        marks.filter_map(move |(slot, mark)| (*mark >= least).then_some(slot))
    }

    /// Asserts the invariant.
    pub(crate) fn check(&self, slots: &[Option<Entry>]) {
        for (slot, entry) in slots.iter().enumerate() {
            let progress = entry.as_ref().map(|entry| Progress::of(&entry.phase));
            assert!(progress <= self.0.get(slot).copied(), "paging mark");
        }
    }
}
