//! Lets the shards of a node share one copy of each common text.
//!
//! All shards meet the same services, operations and values. With a copy in each shard, most comparisons of a text miss
//! the processor's cache: in the assembler, and later in the summaries and the index.

use std::hash::BuildHasher;
use std::sync::Arc;

use foldhash::fast::FixedState;
use parking_lot::Mutex;

use crate::limits::{MAX_SHARED_TEXT_BYTES, SHARED_TEXTS};

/// The last text for each place of a table. A collision only costs a copy.
pub(crate) struct SharedTexts(Box<[Mutex<Option<Arc<str>>>]>);

impl Default for SharedTexts {
    fn default() -> Self {
        Self((0..SHARED_TEXTS).map(|_| Mutex::new(None)).collect())
    }
}

impl SharedTexts {
    /// A table without places, which copies every text.
    pub(crate) fn none() -> Self {
        Self(Box::default())
    }

    /// These bytes, which are shared if they are UTF-8.
    pub(crate) fn get_bytes(&self, bytes: &[u8]) -> Arc<[u8]> {
        if self.0.is_empty() || std::str::from_utf8(bytes).is_err() {
            return bytes.into();
        }
        self.get(bytes).into()
    }

    /// A text with these bytes. Callers pass bytes because the scanner has checked the encoding: checking it again would
    /// cost more than the lookup.
    pub(crate) fn get(&self, bytes: &[u8]) -> Arc<str> {
        let copy = || Arc::from(String::from_utf8_lossy(bytes));
        if bytes.len() > MAX_SHARED_TEXT_BYTES || self.0.is_empty() {
            return copy();
        }
        let place = FixedState::default().hash_one(bytes) % SHARED_TEXTS as u64;
        let mut last = self.0[usize::try_from(place).unwrap_or_default()].lock();
        match &*last {
            Some(text) if text.as_bytes() == bytes => Arc::clone(text),
            _ => Arc::clone(last.insert(copy())),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn bytes_stay_as_they_are() {
        for texts in [SharedTexts::default(), SharedTexts::none()] {
            for bytes in [&b""[..], b"shop", b"sh\xffop"] {
                assert_eq!(*texts.get_bytes(bytes), *bytes);
            }
        }
    }

    #[test]
    fn equal_texts_are_shared_and_colliding_ones_stay_apart() {
        let texts = SharedTexts::default();
        for number in 0..2 * SHARED_TEXTS {
            let text = number.to_string();
            let first = texts.get(text.as_bytes());
            assert_eq!(*first, *text);
            assert!(Arc::ptr_eq(&first, &texts.get(text.as_bytes())));
        }
    }
}
