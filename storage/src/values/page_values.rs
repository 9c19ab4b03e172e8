//! Gathers the hashes of a page by key, so that keys can be left out once all of them are known.

use std::ops::Range;

use foldhash::fast::FixedState;
use hashbrown::HashMap;
use spandrel_model::edits::IndexRules;
use spandrel_model::otlp::RawValue;
use spandrel_model::tenancy::KeyState;

use super::hash::{KeyHasher, ValueHasher};
use super::limits::{MAX_MARKED_KEYS, MAX_PAGE_HASHES, MAX_PAGE_KEYS};

/// The keys of a page or of a resource, and the hashes of their values.
#[derive(Debug)]
pub(crate) struct PageValues<'r> {
    hasher: ValueHasher,
    rules: &'r IndexRules,
    /// In the order in which they were met.
    pub(super) keys: Vec<PageKey>,
    /// The place of each key, by its hash.
    places: HashMap<u64, usize, FixedState>,
    names: Vec<u8>,
    hashes: Vec<u64>,
    /// Divides `hashes`: the place of a key, and the number of the next hashes that are of its values.
    parts: Vec<(usize, usize)>,
    /// The hashes of status messages and links, which have no key that could be left out.
    keyless: Vec<u64>,
}

/// A key of a page.
#[derive(Debug)]
pub(super) struct PageKey {
    pub(super) hash: u64,
    /// About how often the page has it.
    pub(super) times: u64,
    pub(super) state: KeyState,
    name: Range<usize>,
}

impl<'r> PageValues<'r> {
    pub(crate) fn new(hasher: ValueHasher, rules: &'r IndexRules) -> Self {
        Self {
            hasher,
            rules,
            keys: Vec::new(),
            places: HashMap::default(),
            names: Vec::new(),
            hashes: Vec::new(),
            parts: Vec::new(),
            keyless: Vec::new(),
        }
    }

    /// True when the page has too many keys or values to be indexed.
    pub(crate) fn is_full(&self) -> bool {
        self.hashes.len() + self.keyless.len() >= MAX_PAGE_HASHES
            || self.keys.len() >= MAX_PAGE_KEYS
    }

    /// Counts a key. Unless a rule leaves it out, `hash` appends the hashes of its values.
    pub(crate) fn add<E>(
        &mut self,
        name: &[u8],
        times: u64,
        hash: impl FnOnce(KeyHasher, &mut Vec<u64>) -> Result<(), E>,
    ) -> Result<(), E> {
        let key = self.hasher.key(name);
        if let Some(place) = self.count(key.hash, name, times) {
            let before = self.hashes.len();
            hash(key, &mut self.hashes)?;
            self.parts.push((place, self.hashes.len() - before));
        }
        Ok(())
    }

    /// Adds an attribute, and the entries of its maps as attributes of their own.
    pub(crate) fn add_attribute(&mut self, name: &str, value: RawValue<'_>) {
        value.visit_leaves(name, &mut |name, value| self.add_single(name, value));
    }

    /// Adds only the entries of an attribute's maps.
    pub(crate) fn add_entries(&mut self, name: &str, value: RawValue<'_>) {
        value.visit_inner(name, &mut |name, value| self.add_single(name, value));
    }

    pub(crate) fn add_status_message(&mut self, message: &[u8]) {
        self.keyless.extend(self.hasher.without_key(message));
    }

    pub(crate) fn add_link(&mut self, trace_id: &[u8]) {
        self.keyless.push(self.hasher.link(trace_id));
    }

    fn add_single(&mut self, name: &str, value: RawValue<'_>) {
        let Ok(()) = self.add(name.as_bytes(), 1, |key, hashes| {
            key.value(value, &mut |hash| hashes.push(hash));
            Ok::<(), std::convert::Infallible>(())
        });
    }

    /// Adds the attributes of a resource and scope. They count twice, because they stand for several spans.
    pub(crate) fn add_context(&mut self, context: &Self) {
        let keys = context.keys.iter();
        let places: Vec<Option<usize>> = keys
            .map(|key| self.count(key.hash, context.name(key), 2))
            .collect();
        for (place, hashes) in context.values() {
            if let Some(Some(place)) = places.get(place) {
                self.hashes.extend_from_slice(hashes);
                self.parts.push((*place, hashes.len()));
            }
        }
    }

    pub(super) fn name(&self, key: &PageKey) -> &[u8] {
        self.names.get(key.name.clone()).unwrap_or_default()
    }

    pub(super) fn left_out(&self) -> impl Iterator<Item = &PageKey> {
        let keys = self.keys.iter();
        keys.filter(|key| key.state != KeyState::Indexed)
    }

    /// True when it leaves out too many keys for a marker each.
    pub(super) fn is_crowded(&self) -> bool {
        self.left_out().count() > MAX_MARKED_KEYS
    }

    /// The entries of the page: its indexed keys with their values, and the markers for the others. `None` when they are
    /// too many.
    pub(crate) fn into_hashes(mut self) -> Option<Vec<u64>> {
        if self.is_full() {
            return None;
        }
        let is_indexed = |key: &PageKey| key.state == KeyState::Indexed;
        let is_beyond = |key: &PageKey| key.state == KeyState::BeyondLimit;
        let mut hashes = if self.keys.iter().any(is_beyond) {
            let values = self.values();
            let values = values.filter(|(place, _)| self.keys.get(*place).is_some_and(is_indexed));
            values.flat_map(|(_, hashes)| hashes).copied().collect()
        } else {
            std::mem::take(&mut self.hashes)
        };
        hashes.extend(&self.keyless);
        let indexed = self.keys.iter().filter(|key| is_indexed(key));
        hashes.extend(indexed.map(|key| key.hash));
        hashes.extend(self.left_out().next().map(|_| self.hasher.any_marker()));
        if !self.is_crowded() {
            hashes.extend(self.left_out().map(|key| self.hasher.marker(key.hash)));
        }
        Some(hashes)
    }

    /// Counts a key, and returns its place if its values are wanted.
    fn count(&mut self, hash: u64, name: &[u8], times: u64) -> Option<usize> {
        if self.is_full() {
            return None;
        }
        let place = *self.places.entry(hash).or_insert_with(|| {
            let start = self.names.len();
            self.names.extend_from_slice(name);
            self.keys.push(PageKey {
                hash,
                times: 0,
                state: if self.rules.leaves_out(name) {
                    KeyState::NoIndex
                } else {
                    KeyState::Indexed
                },
                name: start..self.names.len(),
            });
            self.keys.len() - 1
        });
        let key = self.keys.get_mut(place)?;
        key.times += times;
        (key.state == KeyState::Indexed).then_some(place)
    }

    /// The hashes of values, each time with the place of their key.
    fn values(&self) -> impl Iterator<Item = (usize, &[u64])> {
        let mut rest = self.hashes.as_slice();
        self.parts.iter().map(move |(place, count)| {
            let (hashes, behind) = rest.split_at_checked(*count).unwrap_or_default();
            rest = behind;
            (*place, hashes)
        })
    }
}
