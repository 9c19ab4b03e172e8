//! Turns what a predicate needs into the hashes that the value index and the filters of frames have.

use spandrel_model::evaluate::Need;
use spandrel_model::predicate::Predicate;

use super::hash::ValueHasher;
use super::lookup::{Lookup, WantedHashes};

impl Lookup {
    /// The hashes of what every matching span has. What cannot be looked up is left out, with its alternatives.
    #[must_use]
    pub fn of(predicate: &Predicate, hasher: &ValueHasher) -> Self {
        let either = |alternatives: &Vec<Need>| {
            let hashes = alternatives.iter().map(|need| hashes(need, hasher));
            let hashes: Vec<WantedHashes> = hashes.collect::<Option<_>>()?;
            let mut either = hashes.into_iter().reduce(WantedHashes::or)?;
            either.hashes.sort_unstable();
            either.hashes.dedup();
            Some(either)
        };
        Self {
            hasher: *hasher,
            attributes: predicate.needs().iter().filter_map(either).collect(),
        }
    }
}

fn hashes(need: &Need, hasher: &ValueHasher) -> Option<WantedHashes> {
    let (hash, key) = match need {
        Need::Text { key, text } => (hasher.wanted(key.as_deref(), text)?, key.as_ref()),
        Need::Key(key) => (hasher.wanted_key(key), Some(key)),
        Need::Link(trace_id) => {
            return Some(WantedHashes {
                hashes: vec![hasher.link(&trace_id.0)],
                keys: Some(Vec::new()),
            });
        }
    };
    Some(WantedHashes {
        hashes: vec![hash],
        keys: key.map(|key| vec![hasher.wanted_key(key)]),
    })
}
