//! Numbers texts, so that each is stored once.

use std::collections::HashMap;
use std::sync::Arc;

/// The number of a text.
pub(crate) type Name = u32;

/// Texts, numbered in the order of their first use.
#[derive(Debug, Default)]
pub(crate) struct Names {
    numbers: HashMap<Arc<str>, Name>,
    texts: Vec<Arc<str>>,
}

impl Names {
    pub(crate) fn known(&self, text: &str) -> Option<Name> {
        self.numbers.get(text).copied()
    }

    pub(crate) fn number(&mut self, text: &str) -> Name {
        self.known(text).unwrap_or_else(|| {
            let number = Name::try_from(self.texts.len()).unwrap_or(Name::MAX);
            let text: Arc<str> = text.into();
            self.texts.push(Arc::clone(&text));
            self.numbers.insert(text, number);
            number
        })
    }

    /// Numbers a text, unless there are already `most` others.
    pub(crate) fn number_within(&mut self, most: usize, text: &str) -> Option<Name> {
        if self.texts.len() < most {
            Some(self.number(text))
        } else {
            self.known(text)
        }
    }

    pub(crate) fn text(&self, number: Name) -> &str {
        &self.texts[number as usize]
    }

    /// The texts in the order of their numbers.
    pub(crate) fn texts(&self) -> impl ExactSizeIterator<Item = &str> {
        self.texts.iter().map(|text| &**text)
    }
}

/// The whole letters in the first bytes of a text.
pub(crate) fn beginning(text: &str, bytes: usize) -> &str {
    &text[..text.floor_char_boundary(bytes)]
}
