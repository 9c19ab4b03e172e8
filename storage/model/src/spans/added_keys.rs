//! The attribute keys whose values entries and summaries list, and the rule that keeps searches right when the keys of
//! the search index change.
//!
//! Invariant: a trace is ruled out for lack of a value only by an entry, a summary or a segment that records itself
//! that it lists all values of the key. The setting in force says what is listed from now on, and which path a search
//! tries. It never says what older data contains, so it does not matter when a node learns of a change.
//!
//! - The [`STANDARD_KEYS`] are listed for every trace under every setting, except by early summaries, which are
//!   read with `omits_nested`. Removing one from the setting only keeps it out of new segments.
//! - Any other key is listed for a trace only if it is among its [`AddedKeys`]. Then the list has every value that a
//!   search finds without the index, those of events, links and scopes too.

use std::sync::Arc;

use crate::limits::MAX_SEARCH_INDEX_KEYS;

/// The keys of the search index unless they are changed. Nodes compare scans by this order.
pub const STANDARD_KEYS: [&str; 6] = [
    "deployment.environment.name",
    "http.route",
    "http.request.method",
    "http.response.status_code",
    "rpc.method",
    "messaging.destination.name",
];

/// The characters that end the key of a condition.
pub const KEY_SEPARATORS: [char; 2] = [':', '='];

const _: () = assert!(MAX_SEARCH_INDEX_KEYS <= u64::BITS as usize);

/// Whether a key is one of the [`STANDARD_KEYS`].
#[must_use]
pub fn is_standard(key: &str) -> bool {
    STANDARD_KEYS.contains(&key)
}

/// The keys beyond the standard ones for which all values of a trace are listed. Copies share their texts, and removing
/// a key allocates nothing.
#[derive(Debug, Clone, Default)]
pub struct AddedKeys {
    /// Sorted and distinct. The pointer is thin, because every entry has one.
    keys: Option<Arc<Vec<Arc<str>>>>,
    /// Bit n is set while key n is in the set.
    members: u64,
}

impl AddedKeys {
    /// Whether it has no key.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.members == 0
    }

    /// Whether it has this key.
    #[must_use]
    pub fn contains(&self, key: &str) -> bool {
        self.members & self.bit(key) != 0
    }

    /// Whether a trace with these added keys lists the values of a key.
    #[must_use]
    pub fn lists(&self, key: &str) -> bool {
        is_standard(key) || self.contains(key)
    }

    /// The keys, sorted.
    pub fn iter(&self) -> impl Iterator<Item = &Arc<str>> {
        let keys = self.all().iter().enumerate();
        keys.filter_map(|(at, key)| (self.members >> at & 1 == 1).then_some(key))
    }

    /// Removes a key, because a value of it is not listed.
    pub fn remove(&mut self, key: &str) {
        self.members &= !self.bit(key);
    }

    /// Keeps only the keys that `other` has too.
    pub fn intersect(&mut self, other: &Self) {
        if self.is_empty() || std::ptr::eq(self.all(), other.all()) {
            self.members &= other.members;
            return;
        }
        let keys = self.all().iter().enumerate();
        let common = keys.filter(|(_, key)| other.contains(key));
        self.members &= common.fold(0, |bits, (at, _)| bits | 1 << at);
    }

    fn all(&self) -> &[Arc<str>] {
        self.keys.as_ref().map_or(&[], |keys| keys.as_slice())
    }

    /// The bit of a key; 0 if it has none.
    fn bit(&self, key: &str) -> u64 {
        let found = self.all().binary_search_by(|known| (**known).cmp(key));
        found.map_or(0, |at| 1 << at)
    }
}

impl<Key: Into<Arc<str>>> FromIterator<Key> for AddedKeys {
    /// Leaves out the standard keys, and those beyond [`MAX_SEARCH_INDEX_KEYS`].
    fn from_iter<I: IntoIterator<Item = Key>>(keys: I) -> Self {
        let mut keys: Vec<Arc<str>> = keys.into_iter().map(Into::into).collect();
        keys.retain(|key| !is_standard(key));
        keys.sort_unstable();
        keys.dedup();
        keys.truncate(MAX_SEARCH_INDEX_KEYS);
        Self {
            members: (0..keys.len()).fold(0, |bits, at| bits | 1 << at),
            keys: (!keys.is_empty()).then(|| Arc::new(keys)),
        }
    }
}

impl PartialEq for AddedKeys {
    fn eq(&self, other: &Self) -> bool {
        self.iter().eq(other.iter())
    }
}

impl Eq for AddedKeys {}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_key_that_has_left_the_set_does_not_come_back() {
        let setting = AddedKeys::from_iter(["c", "a", "http.route", "b"]);
        assert_eq!(setting.iter().count(), 3);
        let mut of_trace = setting.clone();
        of_trace.remove("a");
        of_trace.intersect(&AddedKeys::from_iter(["a", "c", "d"]));
        of_trace.intersect(&setting);
        assert_eq!(of_trace, AddedKeys::from_iter(["c"]));
        assert!(of_trace.lists("c") && of_trace.lists("http.route") && !of_trace.lists("d"));
        of_trace.intersect(&AddedKeys::default());
        assert_eq!(of_trace, AddedKeys::default());
    }

    #[test]
    fn keys_beyond_the_limit_are_not_listed() {
        let many: AddedKeys = (100..200).map(|number| number.to_string()).collect();
        assert_eq!(many.iter().count(), MAX_SEARCH_INDEX_KEYS);
        assert!(many.contains("163") && !many.contains("164"));
    }
}
