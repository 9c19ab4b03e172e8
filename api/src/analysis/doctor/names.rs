//! Numbers for the names of services and queues, so that each text is stored once.

use std::collections::BTreeMap;
use std::sync::Arc;

use crate::limits::{MAX_EXAMINED_NAME_BYTES, MAX_EXAMINED_NAMES};

/// The number of a name.
pub(super) type Name = usize;

/// Up to [`MAX_EXAMINED_NAMES`] distinct names.
#[derive(Debug, Default)]
pub(super) struct Names {
    numbers: BTreeMap<Arc<str>, Name>,
    texts: Vec<Arc<str>>,
}

impl Names {
    /// The number of a name, of which only the beginning counts. `None` if there is no room for another one.
    pub(super) fn number(&mut self, text: &str) -> Option<Name> {
        let text = &text[..text.floor_char_boundary(MAX_EXAMINED_NAME_BYTES)];
        if let Some(number) = self.numbers.get(text) {
            return Some(*number);
        }
        let number = self.texts.len();
        (number < MAX_EXAMINED_NAMES).then(|| {
            let text: Arc<str> = text.into();
            self.texts.push(Arc::clone(&text));
            self.numbers.insert(text, number);
            number
        })
    }

    pub(super) fn text(&self, name: Name) -> &str {
        &self.texts[name]
    }
}
