//! Tells a query whether blocks were removed while it ran. A new block of the same bucket uses the same page numbers
//! again, so a location from before a removal may lead to other spans.

use std::collections::BTreeMap;

use parking_lot::Mutex;
use spandrel_model::ids::Bucket;

use crate::limits::REMEMBERED_REMOVALS;

/// The number of removals at some instant.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct RemovalMark(u64);

/// The buckets of the latest removals, by their marks.
#[derive(Debug, Default)]
pub struct Removals(Mutex<BTreeMap<RemovalMark, Bucket>>);

impl Removals {
    /// The mark of this instant.
    pub fn mark(&self) -> RemovalMark {
        let removals = self.0.lock();
        removals.keys().next_back().copied().unwrap_or_default()
    }

    /// The buckets whose blocks were removed after a mark.
    pub fn since(&self, mark: RemovalMark) -> Vec<Bucket> {
        let removals = self.0.lock();
        let later = removals.range(RemovalMark(mark.0 + 1)..);
        later.map(|(_, bucket)| *bucket).collect()
    }

    /// Notes a removal before any query can see it.
    pub(super) fn note(&self, bucket: Bucket) {
        let mut removals = self.0.lock();
        let last = removals.keys().next_back().map_or(0, |mark| mark.0);
        removals.insert(RemovalMark(last + 1), bucket);
        if removals.len() > REMEMBERED_REMOVALS {
            removals.pop_first();
        }
    }
}
