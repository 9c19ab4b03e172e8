//! The texts that the spans of the map share.

use std::hash::Hasher;
use std::sync::Arc;

use foldhash::fast::FoldHasher;
use spandrel_model::services::limits::MAX_COUNTED_NAME_BYTES;

use crate::symbols::{SharedTexts, Symbol, Symbols};

/// The number of no name.
pub(crate) const NO_NAME: u32 = u32::MAX;

/// Up to three texts that belong together: a service with its version and scope, the other end of a call with its address, or an
/// operation alone.
#[derive(Debug)]
pub(crate) struct Name {
    text: Arc<[u8]>,
    /// The ends of the first two.
    ends: [usize; 2],
}

/// Enough of a text for the table of counts, which cuts it at a character.
#[inline]
pub(crate) fn cut(text: &[u8]) -> &[u8] {
    &text[..text.len().min(MAX_COUNTED_NAME_BYTES + 4)]
}

impl Symbols<Name> {
    /// Takes a reference to a name, unless it is empty.
    #[inline]
    pub(crate) fn hold(&mut self, texts: [&[u8]; 3], shared: &SharedTexts) -> u32 {
        if texts[0].is_empty() {
            return NO_NAME;
        }
        let number = self.intern(texts, shared);
        self.retain(number);
        number
    }

    #[inline]
    pub(crate) fn texts(&self, number: u32) -> [&[u8]; 3] {
        self.get(number).map_or([&[]; 3], Symbol::borrow)
    }
}

impl Symbol for Name {
    type Borrowed<'a> = [&'a [u8]; 3];

    fn hash(texts: [&[u8]; 3], hasher: &mut FoldHasher<'_>) {
        for text in &texts {
            if !text.is_empty() {
                hasher.write(text);
            }
        }
    }

    fn matches(&self, texts: [&[u8]; 3]) -> bool {
        // `memcmp` is slow on the dangling pointer of an empty slice.
        let is_same =
            |own: &[u8], text: &[u8]| own.len() == text.len() && (own.is_empty() || own == text);
        let own = self.borrow();
        is_same(own[0], texts[0]) && is_same(own[1], texts[1]) && is_same(own[2], texts[2])
    }

    fn own(texts: [&[u8]; 3], shared: &SharedTexts) -> Self {
        Self {
            text: shared.get_bytes(&texts.concat()),
            ends: [texts[0].len(), texts[0].len() + texts[1].len()],
        }
    }

    #[inline]
    fn borrow(&self) -> [&[u8]; 3] {
        let (text, [first, second]) = (&*self.text, self.ends);
        [&text[..first], &text[first..second], &text[second..]]
    }

    fn text_bytes(&self) -> usize {
        self.text.len()
    }
}
