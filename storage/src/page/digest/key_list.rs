//! A bounded set of attribute keys with their scopes.

use foldhash::fast::FixedState;
use hashbrown::HashMap;
use spandrel_model::query::Scope;

use crate::page::limits::MAX_KEY_LIST_BYTES;
use crate::wire::{Wire, put_bytes};

/// The bit of each scope. They are stored on disk: never reuse one.
const SCOPE_BITS: [(Scope, u8); 5] = [
    (Scope::Span, 1),
    (Scope::Resource, 2),
    (Scope::Event, 4),
    (Scope::Link, 8),
    (Scope::Instrumentation, 16),
];

/// Invariant: it has every key that was added while it [`is_whole`](Self::is_whole).
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct KeyList {
    scopes: HashMap<Box<str>, u8, FixedState>,
    /// The stored size of the added keys, with a byte each for length and scopes.
    bytes: usize,
}

impl KeyList {
    pub(crate) fn add(&mut self, scope: Scope, key: &str) {
        let found = SCOPE_BITS.iter().find(|(known, _)| *known == scope);
        self.add_bits(key, found.map_or(0, |(_, bit)| *bit));
    }

    fn add_bits(&mut self, key: &str, bits: u8) {
        if let Some(known) = self.scopes.get_mut(key) {
            *known |= bits;
        } else if self.is_whole() {
            self.bytes += key.len() + 2;
            self.scopes.insert(key.into(), bits);
        }
    }

    pub(crate) fn is_whole(&self) -> bool {
        self.bytes <= MAX_KEY_LIST_BYTES
    }

    /// Each key with each of its scopes, in any order.
    pub(crate) fn iter(&self) -> impl Iterator<Item = (Scope, &str)> {
        self.scopes.iter().flat_map(|(key, bits)| {
            let scopes = SCOPE_BITS.iter().filter(move |(_, bit)| bits & bit != 0);
            scopes.map(|(scope, _)| (*scope, &**key))
        })
    }

    /// Appends the form that docs/internals/formats.md describes under Block.
    pub(crate) fn write(&self, out: &mut Vec<u8>) {
        let mut sorted = Vec::from_iter(&self.scopes);
        sorted.sort_unstable();
        for (key, bits) in sorted {
            put_bytes(out, key.as_bytes());
            out.push(*bits);
        }
    }

    /// `None` when the bytes are malformed.
    pub(crate) fn read(mut wire: Wire<'_>) -> Option<Self> {
        let mut list = Self::default();
        while !wire.is_empty() {
            let key = std::str::from_utf8(wire.minimal_bytes()?).ok()?;
            list.add_bits(key, wire.byte()?);
        }
        list.is_whole().then_some(list)
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn lists_round_trip(keys in prop::collection::vec(("\\PC{0,3}", 1..32u8), 0..20)) {
            let (mut list, mut stored) = (KeyList::default(), Vec::new());
            keys.iter().for_each(|(key, bits)| list.add_bits(key, *bits));
            list.write(&mut stored);
            prop_assert_eq!(KeyList::read(Wire::new(&stored)), Some(list));
        }
    }
}
