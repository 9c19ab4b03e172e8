//! The question that a search asks the value index.

use super::hash::ValueHasher;

/// The attributes that a span of one tenant must have.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Lookup {
    pub(crate) hasher: ValueHasher,
    pub(crate) attributes: Vec<WantedHashes>,
}

/// An attribute that a span must have, in one of several forms.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct WantedHashes {
    /// The span has at least one of these hashes.
    pub(crate) hashes: Vec<u64>,
    /// The hashes of the keys that the attribute may have; `None` for any key. A page that leaves one of them out is
    /// found too.
    pub(crate) keys: Option<Vec<u64>>,
}

impl Lookup {
    /// Asks for at least one hash of each list, under any key.
    #[must_use]
    pub fn under_any_key(hasher: ValueHasher, lists: Vec<Vec<u64>>) -> Self {
        let wanted = |hashes| WantedHashes { hashes, keys: None };
        Self {
            hasher,
            attributes: lists.into_iter().map(wanted).collect(),
        }
    }

    /// True when it rules out no page.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.attributes.is_empty()
    }

    /// The hashes of each attribute. They are enough for the filters of frames, which leave nothing out.
    #[must_use]
    pub fn into_hashes(self) -> Vec<Vec<u64>> {
        let attributes = self.attributes.into_iter();
        attributes.map(|wanted| wanted.hashes).collect()
    }
}

impl WantedHashes {
    /// An attribute that may also have the forms of another one.
    pub(crate) fn or(mut self, other: Self) -> Self {
        self.hashes.extend(other.hashes);
        self.keys = self.keys.zip(other.keys).map(|(a, b)| [a, b].concat());
        self
    }
}
