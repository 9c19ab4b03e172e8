//! The attribute keys that the scanner reports: those that summaries list and those that a policy reads.

use std::sync::Arc;

use foldhash::fast::FixedState;
use hashbrown::HashMap;
use xxhash_rust::xxh3::xxh3_64_with_seed;

use crate::added_keys::{AddedKeys, STANDARD_KEYS};

/// An immutable, numbered set of attribute keys.
///
/// The standard keys come first, in their order. An added key has two more numbers beside its own, which policies do not
/// know: one for its values on events, links and scopes, and one that says that a value was left out. A standard
/// key has only the former. A key that
/// is reported whole has a further number for that.
#[derive(Debug, Clone, Default)]
pub struct Interests {
    keys: Vec<Arc<str>>,
    /// By number, as `keys`.
    listings: Vec<Option<Listing>>,
    numbers: HashMap<Box<[u8]>, u16, FixedState>,
    sieve: KeySieve,
    added: AddedKeys,
    /// The further numbers of each listed key, by its own.
    further: HashMap<u16, FurtherNumbers, FixedState>,
    /// The numbers under which attributes are reported whole.
    whole: HashMap<Box<[u8]>, u16, FixedState>,
    fingerprint: u64,
}

/// A bit for each combination of the length of a key and its outer bytes.
#[derive(Debug, Clone, Default)]
struct KeySieve([u64; 32]);

impl KeySieve {
    #[inline(always)]
    fn place(&self, key: &[u8]) -> (usize, u64) {
        let outer = key.first().zip(key.last());
        let mixed = outer.map_or(0, |(first, last)| (first << 1) ^ last);
        (key.len() % self.0.len(), 1 << (mixed % 64))
    }

    fn insert(&mut self, key: &[u8]) {
        let (word, bit) = self.place(key);
        self.0[word] |= bit;
    }

    #[inline(always)]
    fn may_have(&self, key: &[u8]) -> bool {
        let (word, bit) = self.place(key);
        self.0[word] & bit != 0
    }
}

/// The meaning of a reported attribute for the summary of its trace.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Listing {
    /// It is a value of a standard key.
    Standard,
    /// It is a value of an added key.
    Added,
    /// An added key has a value that the scan does not report.
    LeftOut,
}

/// The numbers that a listed key has beside its own.
#[derive(Debug, Clone, Copy)]
pub(crate) struct FurtherNumbers {
    /// For its values on events, links and scopes.
    pub(crate) nested: u16,
    /// For [`Listing::LeftOut`], if it is an added key.
    pub(crate) left_out: Option<u16>,
}

impl Interests {
    /// The union of the standard keys and the keys that policies read. Keys beyond 65,535 are ignored; the settings
    /// allow far fewer.
    pub fn new<'a>(
        standard: impl IntoIterator<Item = &'a str>,
        policies: impl IntoIterator<Item = &'a str>,
    ) -> Self {
        let mut interests = Self::default();
        for key in standard {
            interests.add(key);
        }
        interests.listings.fill(Some(Listing::Standard));
        for key in policies {
            interests.add(key);
        }
        interests.with_fingerprint()
    }

    /// Adds keys that are reported wherever a search finds them, as the standard keys then are too.
    #[must_use]
    pub fn with_added(mut self, added: AddedKeys) -> Self {
        self.added = added.clone();
        for key in added.iter() {
            let own = self.add(key);
            let nested = self.push(key, Some(Listing::Added));
            let left_out = self.push(key, Some(Listing::LeftOut));
            let (Some(own), Some(nested), Some(_)) = (own, nested, left_out) else {
                self.added.remove(key);
                continue;
            };
            if let Some(listing) = self.listings.get_mut(usize::from(own)) {
                *listing = Some(Listing::Added);
            }
            self.further
                .insert(own, FurtherNumbers { nested, left_out });
        }
        for key in STANDARD_KEYS {
            if let Some(own) = self.number(key)
                && let Some(nested) = self.push(&Arc::from(key), Some(Listing::Standard))
            {
                self.further.insert(
                    own,
                    FurtherNumbers {
                        nested,
                        left_out: None,
                    },
                );
            }
        }
        self.with_fingerprint()
    }

    /// Adds keys whose attributes of spans and resources are reported as messages. The filters of policies need that to
    /// find what a search finds: entries of maps, all elements of arrays, and keys without a value.
    #[must_use]
    pub fn with_whole<'a>(mut self, keys: impl IntoIterator<Item = &'a str>) -> Self {
        for key in keys {
            if !self.whole.contains_key(key.as_bytes())
                && let Some(number) = self.push(&Arc::from(key), None)
            {
                self.whole.insert(key.as_bytes().into(), number);
            }
        }
        self.with_fingerprint()
    }

    fn with_fingerprint(mut self) -> Self {
        let listings = self.listings.iter();
        let standard = listings.filter(|listing| **listing == Some(Listing::Standard));
        let seed = standard.count() as u64;
        let keys = self.keys.iter();
        self.fingerprint = keys.fold(seed, |seed, key| xxh3_64_with_seed(key.as_bytes(), seed));
        let mut whole: Vec<u16> = self.whole.values().copied().collect();
        whole.sort_unstable();
        for number in whole {
            self.fingerprint = xxh3_64_with_seed(&number.to_le_bytes(), self.fingerprint);
        }
        self
    }

    /// The own number of a key, which it gets unless it has one.
    fn add(&mut self, key: &str) -> Option<u16> {
        self.number(key).or_else(|| {
            let key: Arc<str> = Arc::from(key);
            let number = self.push(&key, None)?;
            self.numbers.insert(key.as_bytes().into(), number);
            Some(number)
        })
    }

    fn push(&mut self, key: &Arc<str>, listing: Option<Listing>) -> Option<u16> {
        let number = u16::try_from(self.keys.len()).ok()?;
        self.keys.push(Arc::clone(key));
        self.sieve.insert(key.as_bytes());
        self.listings.push(listing);
        Some(number)
    }

    /// The number of a key, if the set has it.
    #[inline]
    #[must_use]
    pub fn number(&self, key: &str) -> Option<u16> {
        self.number_of_bytes(key.as_bytes())
    }

    /// The same for a key that need not be UTF-8.
    #[inline]
    pub(crate) fn number_of_bytes(&self, key: &[u8]) -> Option<u16> {
        self.numbers.get(key).copied()
    }

    /// False for nearly all keys that have no number of any kind. It takes no hash.
    #[inline(always)]
    pub(crate) fn may_have(&self, key: &[u8]) -> bool {
        self.sieve.may_have(key)
    }

    /// The number under which the attributes with a key are reported whole, if they are.
    #[inline]
    pub(crate) fn whole_number(&self, key: &[u8]) -> Option<u16> {
        if self.whole.is_empty() {
            return None;
        }
        self.whole.get(key).copied()
    }

    /// The key of a number.
    #[must_use]
    pub fn key(&self, number: u16) -> Option<&Arc<str>> {
        self.keys.get(usize::from(number))
    }

    /// The key of a number and its meaning for summaries; `None` if only policies read it.
    #[inline]
    #[must_use]
    pub fn listing(&self, number: u16) -> Option<(&Arc<str>, Listing)> {
        let listing = (*self.listings.get(usize::from(number))?)?;
        Some((self.key(number)?, listing))
    }

    /// The added keys. A scan reports each value of them, or else that it has left one out.
    #[inline]
    #[must_use]
    pub fn added(&self) -> &AddedKeys {
        &self.added
    }

    /// The further numbers of the key with this number, if it is a listed one.
    pub(crate) fn further(&self, number: u16) -> Option<FurtherNumbers> {
        self.further.get(&number).copied()
    }

    /// The numbers for [`Listing::LeftOut`] of the added keys that may name an entry of a map with this key.
    pub(crate) fn left_out_within(&self, map: &[u8]) -> impl Iterator<Item = u16> {
        let is_within = move |key: &&Arc<str>| {
            let rest = key.as_bytes().strip_prefix(map);
            rest.is_some_and(|rest| rest.starts_with(b"."))
        };
        let within = self.added.iter().filter(is_within);
        within.filter_map(|key| self.further(self.number(key)?)?.left_out)
    }

    /// A hash of the keys and their order. Nodes with the same fingerprint give each key the same number.
    #[must_use]
    pub fn fingerprint(&self) -> u64 {
        self.fingerprint
    }

    /// All keys in the order of their numbers.
    #[must_use]
    pub fn keys(&self) -> &[Arc<str>] {
        &self.keys
    }
}
