//! Hashes attributes, so that a search for a value can tell which pages and frames may contain it.
//!
//! The hashes are stored with the runs, so they are part of the format.

use std::hash::BuildHasher;

use foldhash::fast::FixedState;
use spandrel_model::ids::TenantId;
use spandrel_model::otlp::RawValue;
use xxhash_rust::xxh3::{xxh3_64, xxh3_64_with_seed};

use super::limits::SHORT_TEXT_BYTES;
use crate::page::{ValueKind, stored_value};

/// The key whose hash is the seed for the trace ids of links.
const LINK_KEY: &str = "spandrel.link";
/// Digits of the longest 64-bit integer, and its sign.
const MAX_INTEGER_BYTES: usize = 20;

/// Hashes the attributes of one tenant's spans and resources.
///
/// A value counts by its text ([`RawValue::text`]): 200, 200.0 and `200` have the same hash. Arrays count by element,
/// and the entries of a map are attributes with dotted keys.
/// Each key has a hash too, so that a search can find a rare key, whatever its value.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct ValueHasher {
    pub(super) tenant: u64,
}

impl ValueHasher {
    /// A hasher for the data of a tenant.
    #[must_use]
    pub fn new(tenant: &TenantId) -> Self {
        Self {
            tenant: xxh3_64(tenant.as_str().as_bytes()),
        }
    }

    /// The hash of an attribute's text; with a key, only attributes with this key are meant. `None` when the value
    /// cannot be looked up, so that all spans must be searched: a short text without a key, and a text in brackets,
    /// which may be a whole array as it is displayed.
    #[must_use]
    pub fn wanted(&self, key: Option<&str>, text: &str) -> Option<u64> {
        if text.starts_with('[') && text.ends_with(']') {
            return None;
        }
        match key {
            Some(key) => Some(self.key(key.as_bytes()).text(text.as_bytes())),
            None => self.without_key(text.as_bytes()),
        }
    }

    /// The hash of a text under any key, and of a status message; a short text has none.
    #[inline]
    pub(crate) fn without_key(&self, text: &[u8]) -> Option<u64> {
        (text.len() >= SHORT_TEXT_BYTES).then(|| xxh3_64_with_seed(text, self.tenant))
    }

    /// The hash of a link to the trace with this id.
    #[must_use]
    pub fn link(&self, trace_id: &[u8]) -> u64 {
        xxh3_64_with_seed(trace_id, self.wanted_key(LINK_KEY))
    }

    /// The hash of a key: each span and resource with the attribute has it.
    #[must_use]
    pub fn wanted_key(&self, key: &str) -> u64 {
        self.key(key.as_bytes()).hash
    }

    /// Calls `add` with the hashes of an attribute: that of its key, those of its values, and those of the entries of
    /// its maps.
    pub fn attribute(&self, key: &str, value: RawValue<'_>, add: &mut dyn FnMut(u64)) {
        value.visit_leaves(key, &mut |key, value| {
            let key = self.key(key.as_bytes());
            add(key.hash);
            key.value(value, add);
        });
    }

    /// The hash that a page has in place of a key that it leaves out, by the hash of that key.
    pub(super) fn marker(&self, key: u64) -> u64 {
        xxh3_64_with_seed(&key.to_le_bytes(), self.tenant.rotate_left(32))
    }

    /// The hash that a page has if it leaves any key out.
    pub(super) fn any_marker(&self) -> u64 {
        self.marker(0)
    }

    /// The hash of an encoded attribute. It only recognises repeated ones and is not stored, so it can be a faster one.
    #[inline]
    pub(crate) fn pair(&self, pair: &[u8]) -> u64 {
        FixedState::default().hash_one(pair) ^ self.tenant
    }

    /// Prepares the hashes of a key's values.
    #[inline]
    pub(crate) fn key(&self, key: &[u8]) -> KeyHasher {
        KeyHasher {
            tenant: self.tenant,
            // Another seed than for texts: otherwise a key would be found as a value.
            hash: xxh3_64_with_seed(key, !self.tenant),
        }
    }
}

/// Hashes the values of one key.
#[derive(Debug, Clone, Copy)]
pub(crate) struct KeyHasher {
    tenant: u64,
    /// The hash of the key itself.
    pub(crate) hash: u64,
}

impl KeyHasher {
    /// The hash of a value's text.
    #[inline]
    pub(crate) fn text(&self, text: &[u8]) -> u64 {
        let seed = if text.len() < SHORT_TEXT_BYTES {
            self.hash
        } else {
            self.tenant
        };
        xxh3_64_with_seed(text, seed)
    }

    /// Like [`Self::value`], for a value as a page stores it. A text need not be UTF-8: then nobody looks it up.
    #[inline]
    pub(crate) fn stored(&self, kind: ValueKind, stored: &[u8], add: &mut dyn FnMut(u64)) {
        match kind {
            ValueKind::Text => add(self.text(stored)),
            _ => {
                if let Some(value) = stored_value(kind, stored) {
                    self.value(value, add);
                }
            }
        }
    }

    /// Calls `add` with the hash of the value, or of each element of an array. Bytes have none, and neither
    /// has a map: its entries have keys of their own.
    pub(crate) fn value(&self, value: RawValue<'_>, add: &mut dyn FnMut(u64)) {
        match value {
            RawValue::Text(text) => add(self.text(text.as_bytes())),
            RawValue::Int(value) => {
                let mut digits = [0; MAX_INTEGER_BYTES];
                add(self.text(decimal(value, &mut digits)));
            }
            RawValue::List(_) => {
                value.visit_single(&mut |single| {
                    self.value(single, add);
                    true
                });
            }
            RawValue::Double(_) | RawValue::Bool(_) | RawValue::Map(_) | RawValue::Other(_) => {
                if let Some(text) = value.text() {
                    add(self.text(text.as_bytes()));
                }
            }
        }
    }
}

/// The text of an integer. Faster than the formatter of the standard library, which takes longer than the hash.
fn decimal(value: i64, digits: &mut [u8; MAX_INTEGER_BYTES]) -> &[u8] {
    let mut rest = value.unsigned_abs();
    let mut start = MAX_INTEGER_BYTES;
    for (at, digit) in digits.iter_mut().enumerate().rev() {
        // Fits: a digit is below 10.
        *digit = b'0' + u8::try_from(rest % 10).unwrap_or_default();
        rest /= 10;
        start = at;
        if rest == 0 {
            break;
        }
    }
    if value < 0 {
        start = start.saturating_sub(1);
        if let Some(sign) = digits.get_mut(start) {
            *sign = b'-';
        }
    }
    digits.get(start..).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn hasher(tenant: &str) -> ValueHasher {
        ValueHasher::new(&tenant.parse().unwrap())
    }

    fn hashes(key: &str, value: RawValue<'_>) -> Vec<u64> {
        let mut hashes = Vec::new();
        hasher("a").attribute(key, value, &mut |hash| hashes.push(hash));
        hashes
    }

    #[test]
    fn values_are_found_by_their_text() {
        let a = hasher("a");
        let wanted =
            |key: &str, text: &str| vec![a.wanted_key(key), a.wanted(Some(key), text).unwrap()];
        for (value, text) in [
            (RawValue::Int(200), "200"),
            (RawValue::Double(200.0), "200"),
            (RawValue::Text("200"), "200"),
            (RawValue::Double(-0.25), "-0.25"),
            (RawValue::Bool(true), "true"),
            (RawValue::Text(""), ""),
            (RawValue::Text("order-123456"), "order-123456"),
        ] {
            assert_eq!(hashes("k", value), wanted("k", text), "{text}");
        }
        assert_eq!(
            hashes("k", RawValue::Other(b"order-123456")),
            [a.wanted_key("k")]
        );
    }

    #[test]
    fn an_array_is_found_by_each_element() {
        // ["order-1", 7], as the content of an `ArrayValue`
        let list = b"\x0a\x09\x0a\x07order-1\x0a\x02\x18\x07";
        let a = hasher("a");
        let wanted = |text| a.wanted(Some("k"), text).unwrap();
        let expected = [a.wanted_key("k"), wanted("order-1"), wanted("7")];
        assert_eq!(hashes("k", RawValue::List(list)), expected);
        assert_eq!(a.wanted(Some("k"), "[order-1, 7]"), None);
    }

    #[test]
    fn only_a_long_text_is_found_without_its_key() {
        let a = hasher("a");
        assert_eq!(a.wanted(None, "12345"), None);
        assert_ne!(a.wanted(Some("k"), "12345"), a.wanted(Some("l"), "12345"));
        let long = a.wanted(None, "123456");
        assert!(long.is_some());
        assert_eq!(a.wanted(Some("k"), "123456"), long);
        // Neither another tenant nor a key of this name is found by it.
        assert_ne!(hasher("b").wanted(None, "123456"), long);
        assert_ne!(Some(a.wanted_key("123456")), long);
    }

    proptest! {
        #[test]
        fn integers_have_the_text_that_a_search_compares(value in prop_oneof![any::<i64>(), -1_000..1_000i64]) {
            let mut digits = [0; MAX_INTEGER_BYTES];
            let text = RawValue::Int(value).text().unwrap().into_owned();
            prop_assert_eq!(decimal(value, &mut digits), text.as_bytes());
        }
    }
}
