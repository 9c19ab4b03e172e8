//! A mark for each slot of a shard, by which the pager finds its traces without reading the entries of all others.

use spandrel_model::ids::UnixNanos;

use crate::entry::{Entry, Phase};

/// The mark of a kept entry.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Mark {
    last_at: UnixNanos,
    is_ready: bool,
}

impl Mark {
    fn of(entry: &Entry) -> Option<Self> {
        match &entry.phase {
            Phase::Kept(kept) => Some(Self {
                last_at: entry.last_at,
                is_ready: kept.ready,
            }),
            _ => None,
        }
    }
}

/// Invariant: each slot has the mark of its entry.
#[derive(Debug, Default)]
pub(crate) struct PagingMarks(Vec<Option<Mark>>);

impl PagingMarks {
    pub(crate) fn set(&mut self, slot: u32, entry: Option<&Entry>) {
        let (slot, mark) = (slot as usize, entry.and_then(Mark::of));
        if mark.is_some() && self.0.len() <= slot {
            self.0.resize(slot + 1, None);
        }
        if let Some(known) = self.0.get_mut(slot) {
            *known = mark;
        }
    }

    /// Frees the marks from this slot on.
    pub(crate) fn truncate(&mut self, slots: usize) {
        self.0.truncate(slots);
        self.0.shrink_to_fit();
    }

    /// The slots of the kept entries, or only of the ready ones, each after the arrival of its last span.
    pub(super) fn kept(&self, only_ready: bool) -> impl Iterator<Item = (UnixNanos, u32)> {
        (0..).zip(&self.0).filter_map(move |(slot, mark)| {
            let mark = mark.filter(|mark| mark.is_ready || !only_ready)?;
            Some((mark.last_at, slot))
        })
    }

    /// Asserts the invariant.
    pub(crate) fn check(&self, slots: &[Option<Entry>]) {
        for (slot, entry) in slots.iter().enumerate() {
            assert_eq!(
                entry.as_ref().and_then(Mark::of),
                self.0.get(slot).copied().flatten(),
                "paging mark"
            );
        }
    }
}
