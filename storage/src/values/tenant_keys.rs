//! The attribute keys of one tenant in one block: chooses those within its limit, and remembers what happened to each.
//!
//! A key that has a place keeps it for the hour. Free places go first to the keys that most pages had in the hour before,
//! then to those of each page, the most frequent first.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::hash::BuildHasher;

use foldhash::fast::FixedState;
use spandrel_model::edits::IndexRules;
use spandrel_model::tenancy::KeyState;

use super::hash::ValueHasher;
use super::limits::MAX_REMEMBERED_KEY_BYTES;
use super::omissions::{IndexedKey, TenantOmissions};
use super::page_values::{PageKey, PageValues};
use crate::page::Sketch;

/// The settings for the next pages of a tenant.
#[derive(Debug, Clone, Default)]
pub struct IndexPolicy {
    /// The rules that leave keys out.
    pub rules: IndexRules,
    /// The limit on its keys.
    pub most_keys: Option<u64>,
    /// The number of entries that it may still add. Its pages behind the one that reaches it have none.
    pub room: Option<u64>,
}

/// The numbers of a tenant's keys in a block. They are estimates once keys were forgotten.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct KeyCounts {
    /// The indexed keys that count against the limit.
    pub indexed: u64,
    /// The keys beyond the limit.
    pub beyond_limit: u64,
}

/// A key that the index has met.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SeenKey {
    /// The key.
    pub name: String,
    /// Its treatment on the last page that has it.
    pub state: KeyState,
    /// The number of pages that have it.
    pub pages: u64,
}

/// Invariant: no page from its `since` on leaves out a key whose state is `Indexed`. Forgetting a key is always safe.
#[derive(Debug, Default)]
pub(super) struct TenantKeys {
    keys: BTreeMap<u64, Key>,
    pages: u64,
    most_keys: Option<u64>,
    /// A hash of the rules of the last page.
    rules: u64,
    /// The hashes of the keys that take no place; empty until a page is indexed.
    always: Vec<u64>,
    forgotten_indexed: Option<Sketch>,
    forgotten_beyond: Option<Sketch>,
}

#[derive(Debug)]
struct Key {
    /// `None` for a long key, and until a key that is known by its hash is met.
    name: Option<Box<str>>,
    state: KeyState,
    since: u64,
    pages: u64,
    /// How often the last page with the key has it.
    times: u64,
}

impl Key {
    /// An indexed key that is known by its hash.
    fn unnamed(since: u64, pages: u64) -> Self {
        Self {
            name: None,
            state: KeyState::Indexed,
            since,
            pages,
            times: 0,
        }
    }

    /// Sorts the most common keys first.
    fn rank(&self) -> Reverse<(u64, u64)> {
        Reverse((self.pages, self.times))
    }
}

impl TenantKeys {
    /// The keys that a run has recorded.
    pub(super) fn restored(stored: &TenantOmissions) -> Self {
        let keys = stored.indexed.iter();
        let keys = keys.map(|key| (key.hash, Key::unnamed(key.since, key.pages)));
        Self {
            keys: keys.collect(),
            pages: stored.pages,
            ..Self::default()
        }
    }

    /// The keys for the next hour, from this page on: places for those that more than half of the pages have.
    pub(super) fn successor(&self, page: u64) -> Self {
        let keys = self.keys.iter().filter(|(_, key)| {
            let is_common = key.pages > 1 && key.pages > self.pages / 2;
            is_common && key.state != KeyState::NoIndex
        });
        let keys = keys.map(|(hash, key)| {
            let reserved = Key {
                times: key.pages,
                ..Key::unnamed(page, 0)
            };
            (*hash, reserved)
        });
        Self {
            keys: keys.collect(),
            ..Self::default()
        }
    }

    /// Whether a page is known to have the key with this hash.
    pub(super) fn has(&self, hash: u64) -> bool {
        self.keys.get(&hash).is_some_and(|key| key.pages > 0)
    }

    /// The form for a run.
    pub(super) fn stored(&self, crowded: Vec<u64>) -> TenantOmissions {
        let keys = self.keys.iter();
        let keys = keys.filter(|(_, key)| key.state == KeyState::Indexed);
        let keys = keys.map(|(hash, key)| IndexedKey {
            hash: *hash,
            since: key.since,
            pages: key.pages,
        });
        TenantOmissions {
            crowded,
            pages: self.pages,
            indexed: keys.collect(),
        }
    }

    /// Sets the state of the keys of a page that no rule leaves out. Afterwards it remembers `remembered` keys beside those
    /// with a place.
    pub(super) fn choose(
        &mut self,
        (hasher, policy): (ValueHasher, &IndexPolicy),
        page: u64,
        values: &mut PageValues<'_>,
        remembered: usize,
    ) {
        self.adopt(hasher, policy);
        self.pages += 1;
        // First, because it may free a place.
        for key in values.left_out() {
            self.note(key, values.name(key), page);
        }
        if let Some(most) = self.most_keys {
            self.limit(most, &mut values.keys);
        }
        for key in &values.keys {
            if key.state != KeyState::NoIndex {
                self.note(key, values.name(key), page);
            }
        }
        self.forget_all_but(remembered);
    }

    /// Nothing is counted before the first page since the start, because the settings are not known.
    pub(super) fn counts(&self) -> KeyCounts {
        if self.always.is_empty() {
            return KeyCounts::default();
        }
        let count = |state, forgotten: Option<&Sketch>| {
            let known = self.counted(state).map(|(hash, _)| hash);
            let Some(mut all) = forgotten.cloned() else {
                return known.count() as u64;
            };
            known.for_each(|hash| all.add(hash));
            all.estimate()
        };
        KeyCounts {
            indexed: count(KeyState::Indexed, self.forgotten_indexed.as_ref()),
            beyond_limit: count(KeyState::BeyondLimit, self.forgotten_beyond.as_ref()),
        }
    }

    /// The keys whose names are known, the most common first.
    pub(super) fn seen(&self) -> Vec<SeenKey> {
        let mut keys: Vec<&Key> = self.keys.values().collect();
        keys.sort_by_key(|key| key.rank());
        let keys = keys.into_iter().filter_map(|key| {
            Some(SeenKey {
                name: key.name.as_deref()?.to_owned(),
                state: key.state,
                pages: key.pages,
            })
        });
        keys.collect()
    }

    /// The keys in a state, without those that take no place.
    fn counted(&self, state: KeyState) -> impl Iterator<Item = (u64, &Key)> {
        let keys = self.keys.iter().map(|(hash, key)| (*hash, key));
        keys.filter(move |(hash, key)| key.state == state && !self.always.contains(hash))
    }

    /// Follows the settings: after a change the count of the keys beyond the limit begins anew, and a lower limit
    /// takes the places of the rarest keys.
    fn adopt(&mut self, hasher: ValueHasher, policy: &IndexPolicy) {
        let always = policy.rules.always_indexed();
        self.always = always.map(|key| hasher.wanted_key(key)).collect();
        let settings = (
            policy.most_keys,
            FixedState::default().hash_one(&policy.rules),
        );
        if (self.most_keys, self.rules) != settings {
            (self.most_keys, self.rules) = settings;
            (self.forgotten_indexed, self.forgotten_beyond) = (None, None);
            self.keys
                .retain(|_, key| key.state != KeyState::BeyondLimit);
        }
        let Some(most) = self.most_keys else { return };
        let indexed = self.counted(KeyState::Indexed);
        for hash in rarest(indexed, usize::try_from(most).unwrap_or(usize::MAX)) {
            self.keys.remove(&hash);
        }
    }

    /// Marks the keys of a page that get no place.
    fn limit(&self, most: u64, keys: &mut [PageKey]) {
        let known = |key: &PageKey| self.keys.get(&key.hash);
        let waiting = keys.iter_mut().filter(|key| {
            let has_place = known(key).is_some_and(|known| known.state == KeyState::Indexed);
            key.state == KeyState::Indexed && !has_place && !self.always.contains(&key.hash)
        });
        let mut waiting: Vec<&mut PageKey> = waiting.collect();
        waiting.sort_by_cached_key(|key| {
            Reverse((known(key).map_or(0, |known| known.pages), key.times))
        });
        let free = most.saturating_sub(self.counted(KeyState::Indexed).count() as u64);
        let free = usize::try_from(free).unwrap_or(usize::MAX);
        for key in waiting.into_iter().skip(free) {
            key.state = KeyState::BeyondLimit;
        }
    }

    fn note(&mut self, seen: &PageKey, name: &[u8], page: u64) {
        let key = self.keys.entry(seen.hash);
        let key = key.or_insert_with(|| Key::unnamed(page, 0));
        if key.state != seen.state {
            (key.state, key.since) = (seen.state, page);
        }
        key.pages += 1;
        key.times = seen.times;
        if key.name.is_none() && name.len() <= MAX_REMEMBERED_KEY_BYTES {
            key.name = str::from_utf8(name).ok().map(Box::from);
        }
    }

    /// Forgets the rarest keys that hold no place.
    fn forget_all_but(&mut self, remembered: usize) {
        if self.keys.len() <= remembered {
            return;
        }
        let keys = self.keys.iter().map(|(hash, key)| (*hash, key));
        let keys = keys.filter(|(hash, key)| {
            let has_place = self.most_keys.is_some() || self.always.contains(hash);
            !(has_place && key.state == KeyState::Indexed)
        });
        for hash in rarest(keys, remembered) {
            let forgotten = match self.keys.remove(&hash).map(|key| key.state) {
                Some(KeyState::Indexed) => &mut self.forgotten_indexed,
                Some(KeyState::BeyondLimit) => &mut self.forgotten_beyond,
                Some(KeyState::NoIndex) | None => continue,
            };
            forgotten.get_or_insert_with(Sketch::new).add(hash);
        }
    }
}

/// The hashes of all keys but the `kept` most common ones.
fn rarest<'a>(keys: impl Iterator<Item = (u64, &'a Key)>, kept: usize) -> Vec<u64> {
    let mut keys: Vec<_> = keys.map(|(hash, key)| (key.rank(), hash)).collect();
    if keys.len() > kept {
        keys.select_nth_unstable(kept);
    }
    keys.into_iter().skip(kept).map(|(_, hash)| hash).collect()
}
