//! Remembers keys for as long as they can occur again.

use std::collections::{BTreeMap, BTreeSet};

use spandrel_model::ids::UnixNanos;

/// A set whose keys are each forgotten after a time.
#[derive(Default)]
pub(super) struct Recent {
    keys: BTreeSet<u128>,
    by_time: BTreeMap<UnixNanos, Vec<u128>>,
}

impl Recent {
    /// Adds a key that can occur until this time. Returns true if it is new.
    pub(super) fn insert(&mut self, key: u128, until: UnixNanos) -> bool {
        let is_new = self.keys.insert(key);
        if is_new {
            self.by_time.entry(until).or_default().push(key);
        }
        is_new
    }

    pub(super) fn forget_before(&mut self, time: UnixNanos) {
        while let Some(oldest) = self.by_time.first_entry().filter(|one| *one.key() < time) {
            for key in oldest.remove() {
                self.keys.remove(&key);
            }
        }
    }

    pub(super) fn len(&self) -> usize {
        self.keys.len()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_key_is_known_up_to_its_time() {
        let mut recent = Recent::default();
        assert!(recent.insert(1, UnixNanos(10)) && recent.insert(2, UnixNanos(20)));
        recent.forget_before(UnixNanos(10));
        assert!(!recent.insert(1, UnixNanos(30)));
        recent.forget_before(UnixNanos(11));
        assert_eq!(recent.len(), 1);
        assert!(!recent.insert(2, UnixNanos(20)));
    }
}
