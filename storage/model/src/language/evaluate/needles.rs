//! Rules out messages by a byte search, which takes a tenth of the time of reading all attributes.

use memchr::memmem::Finder;

use super::text::PartOfText;
use super::wanted::Wanted;
use crate::added_keys::{KEY_SEPARATORS, is_standard};
use crate::limits::MAX_KEY_NEEDLES;

/// Bytes that a message must contain to pass a probe.
#[derive(Debug, Default)]
pub(super) struct Needles {
    /// Parts of the key, all of which it must contain.
    key: Vec<Finder<'static>>,
    value: Option<Finder<'static>>,
    /// Beginnings of longer keys, each of which does instead of `value`.
    longer_keys: Vec<Finder<'static>>,
    part: Option<PartOfText>,
}

fn finder(text: &str) -> Finder<'static> {
    Finder::new(text).into_owned()
}

impl Needles {
    /// The needles of a value that is stored as it is tested, under a key or under any.
    pub(super) fn new(key: Option<&str>, wanted: &Wanted) -> Self {
        let text = match wanted {
            Wanted::Text(whole) if !whole.is_only_text() => None,
            _ => wanted.only_text(),
        };
        let text = text.filter(|text| !text.contains(char::REPLACEMENT_CHARACTER));
        Self {
            key: key.map(parts_of_key).unwrap_or_default(),
            value: text.map(finder),
            longer_keys: Vec::new(),
            part: match wanted {
                Wanted::TextWith(part) if part.is_stored_as_text() => Some(part.clone()),
                _ => None,
            },
        }
    }

    /// Also admits messages in which `key` goes on with a separator and `rest`.
    pub(super) fn admit_longer_keys(&mut self, key: &str, rest: &str) {
        // Maps may take a key apart at any dot.
        let before = key.rsplit('.').next().unwrap_or(key);
        let after = rest.split('.').next().unwrap_or(rest);
        let around = |separator: char| finder(&format!("{before}{separator}{after}"));
        self.longer_keys = KEY_SEPARATORS.map(around).into();
    }

    /// False when the message certainly does not pass.
    #[inline]
    pub(super) fn may_be_in(&self, message: &[u8]) -> bool {
        let has = |needle: &Finder<'_>| needle.find(message).is_some();
        let has_key = || self.key.iter().all(has);
        match &self.value {
            Some(value) if self.longer_keys.is_empty() => has(value) && has_key(),
            Some(value) => has_key() && (has(value) || self.longer_keys.iter().any(has)),
            None => has_key() && self.part.as_ref().is_none_or(|part| part.is_in(message)),
        }
    }
}

/// The longest parts of a key between its dots, which are stored apart if the key leads into a map.
fn parts_of_key(key: &str) -> Vec<Finder<'static>> {
    if is_standard(key) {
        return vec![finder(key)];
    }
    let mut parts: Vec<&str> = key.split('.').collect();
    parts.sort_by_key(|part| std::cmp::Reverse(part.len()));
    parts
        .into_iter()
        .take(MAX_KEY_NEEDLES)
        .map(finder)
        .collect()
}
