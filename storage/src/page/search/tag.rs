//! An attribute condition as users type it: `key:value` or `key=value`.
//!
//! Keys may contain these separators themselves (`guid:x-request-id`, `aws:cloudformation:stack-name`), so the text
//! does not reveal where the key ends. The condition is split after the shortest key; an attribute with a longer key
//! also matches if its key and value together give the whole text. The condition does not record which separator it
//! was split at.

use memchr::memmem::Finder;
use spandrel_model::added_keys::KEY_SEPARATORS;
use spandrel_model::search::TagCondition;

use super::compare::Wanted;
use crate::values::{ValueHasher, WantedHashes};

/// Most longer keys that are tried in addition to the shortest one.
const MAX_LONGER_KEYS: usize = 8;

/// A key and a text that an attribute must have.
#[derive(Debug, Clone)]
pub(crate) struct WantedTag<'a> {
    key: &'a str,
    value: Wanted<'a>,
    longer: Vec<LongerKey<'a>>,
    key_bytes: Finder<'a>,
    /// Searches for the bytes of the value; `None` when the value may be a number or a boolean, which is encoded
    /// differently.
    value_bytes: Option<Finder<'a>>,
}

/// A key that extends beyond the first separator, and the remaining value.
#[derive(Debug, Clone)]
struct LongerKey<'a> {
    rest: &'a str,
    value: Wanted<'a>,
}

impl<'a> WantedTag<'a> {
    pub(crate) fn new(tag: &'a TagCondition) -> Self {
        let value = Wanted::new(&tag.value);
        let ends = tag.value.match_indices(KEY_SEPARATORS);
        let longer = ends
            .take(MAX_LONGER_KEYS)
            .map(|(end, separator)| LongerKey {
                rest: &tag.value[..end],
                value: Wanted::new(&tag.value[end + separator.len()..]),
            });
        Self {
            key: &tag.key,
            longer: longer.collect(),
            key_bytes: Finder::new(&tag.key),
            value_bytes: value.is_text().then(|| Finder::new(&tag.value)),
            value,
        }
    }

    /// The value that an attribute with this key must have; `None` when the key does not match.
    pub(crate) fn value_of(&self, key: &[u8]) -> Option<&Wanted<'a>> {
        let after = key.strip_prefix(self.key.as_bytes())?;
        let Some((&separator, rest)) = after.split_first() else {
            return Some(&self.value);
        };
        let mut longer = self.longer.iter();
        longer
            .find(|longer| {
                KEY_SEPARATORS.contains(&char::from(separator)) && longer.rest.as_bytes() == rest
            })
            .map(|longer| &longer.value)
    }

    /// The hashes of its value with the shortest key and with each longer one; `None` if one of them cannot be looked up.
    pub(crate) fn value_hashes(&self, hasher: &ValueHasher) -> Option<WantedHashes> {
        let mut hashes = vec![hasher.wanted(Some(self.key), self.value.text())?];
        let mut keys = vec![hasher.wanted_key(self.key)];
        for longer in &self.longer {
            for separator in KEY_SEPARATORS {
                let key = format!("{}{separator}{}", self.key, longer.rest);
                hashes.push(hasher.wanted(Some(&key), longer.value.text())?);
                keys.push(hasher.wanted_key(&key));
            }
        }
        hashes.sort_unstable();
        hashes.dedup();
        Some(WantedHashes {
            hashes,
            keys: Some(keys),
        })
    }

    /// False when the message certainly lacks the attribute. This is a byte search that takes a tenth of the time of
    /// reading all attributes.
    pub(crate) fn may_be_in(&self, message: &[u8]) -> bool {
        let has_value = |value: &Finder<'_>| value.find(message).is_some();
        self.key_bytes.find(message).is_some()
            && (self.value_bytes.as_ref().is_none_or(has_value) || self.may_be_longer_in(message))
    }

    /// Whether the message may contain a longer key: the shortest key followed by a separator and the next part of
    /// the text.
    fn may_be_longer_in(&self, message: &[u8]) -> bool {
        let Some(first) = self.longer.first() else {
            return false;
        };
        let mut keys = self.key_bytes.find_iter(message);
        keys.any(|at| {
            let after = message.get(at + self.key.len()..).unwrap_or_default();
            let rest = after.split_first().map(|(_, rest)| rest);
            rest.is_some_and(|rest| rest.starts_with(first.rest.as_bytes()))
        })
    }
}

#[cfg(test)]
mod tests {
    use spandrel_model::otlp::RawValue;

    use super::*;

    fn meets(key: &str, value: &str, attribute: (&str, RawValue<'_>)) -> bool {
        let tag = TagCondition {
            key: key.to_owned(),
            value: value.to_owned(),
        };
        let wanted = WantedTag::new(&tag);
        let value = wanted.value_of(attribute.0.as_bytes());
        value.is_some_and(|value| value.is(attribute.1))
    }

    #[test]
    fn a_key_may_contain_separators() {
        let text = RawValue::Text;
        assert!(meets(
            "url",
            "http://a/?b=c:d",
            ("url", text("http://a/?b=c:d"))
        ));
        assert!(meets(
            "guid",
            "x-request-id:7",
            ("guid:x-request-id", text("7"))
        ));
        assert!(meets(
            "guid",
            "x-request-id:7",
            ("guid:x-request-id", RawValue::Int(7))
        ));
        assert!(meets(
            "aws",
            "cloud:stack:prod",
            ("aws:cloud:stack", text("prod"))
        ));
        assert!(meets("k", "v:x", ("k=v", text("x"))));
        assert!(!meets(
            "guid",
            "x-request-id:7",
            ("guid:x-request", text("7"))
        ));
        assert!(!meets("guid", "x-request-id:7", ("guid", text("7"))));
        assert!(!meets(
            "guid",
            "x-request-id:7",
            ("guid.x-request-id", text("7"))
        ));
        assert!(!meets("guid", "7", ("guid:x", text("7"))));
    }

    #[test]
    fn messages_without_the_attribute_are_ruled_out_quickly() {
        let tag = TagCondition {
            key: "guid".to_owned(),
            value: "x-request-id:seven".to_owned(),
        };
        let wanted = WantedTag::new(&tag);
        for (message, may_be_in) in [
            ("\x04guid\x12x-request-id:seven", true),
            ("\x11guid:x-request-id\x05seven", true),
            ("\x04guid\x05seven", false),
            ("\x04else\x12x-request-id:seven", false),
        ] {
            assert_eq!(wanted.may_be_in(message.as_bytes()), may_be_in, "{message}");
        }
    }
}
