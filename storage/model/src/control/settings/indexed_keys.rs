//! The keys of the search index as a setting.

use std::collections::BTreeSet;

use super::{ClusterSetting, Kind, StoredSettings, invalid, to_json};
use crate::added_keys::{KEY_SEPARATORS, STANDARD_KEYS};
use crate::edits::RulesFile;
use crate::error::PortError;
use crate::limits::{MAX_SEARCH_INDEX_KEY_BYTES, MAX_SEARCH_INDEX_KEYS};

/// The attribute keys that new segments of the search index get, sorted and distinct.
/// [`added_keys`](crate::added_keys) says why no answer depends on them.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct IndexedKeys(Vec<String>);

impl IndexedKeys {
    /// The path of its route.
    pub const PATH: &'static str = "/v1/admin/index";

    /// Checks keys, which may be repeated and in any order.
    ///
    /// # Errors
    /// `Invalid`: there are too many, or one is not a key that a search can name.
    pub fn new(keys: impl IntoIterator<Item = String>) -> Result<Self, PortError> {
        let keys: BTreeSet<String> = keys.into_iter().collect();
        if keys.len() > MAX_SEARCH_INDEX_KEYS {
            return Err(invalid::<Self>(format!(
                "the search index can have at most {MAX_SEARCH_INDEX_KEYS} keys, not {}: remove some. Searches find other keys without it",
                keys.len()
            )));
        }
        match keys.iter().find_map(|key| fault_of(key)) {
            Some(fault) => Err(invalid::<Self>(fault)),
            None => Ok(Self(keys.into_iter().collect())),
        }
    }

    /// The keys of a cluster.
    #[must_use]
    pub fn of(cluster: &dyn StoredSettings) -> Self {
        Self::in_force(cluster).unwrap_or_default()
    }

    /// The keys, sorted.
    #[must_use]
    pub fn keys(&self) -> &[String] {
        &self.0
    }

    /// A sentence for each key that the cluster does not index yet, and that an attribute rule changes.
    #[must_use]
    pub fn warnings(&self, cluster: &dyn StoredSettings) -> Vec<String> {
        let (before, rules) = (Self::of(cluster), RulesFile::in_force(cluster));
        let new = self.0.iter().filter(|key| !before.0.contains(key));
        let warnings = new.filter_map(|key| {
            let (number, action) = rules.as_ref()?.change_of(key)?;
            Some(format!(
                "the search index reads `{key}`, which attribute rule {number} {}",
                action.verb()
            ))
        });
        warnings.collect()
    }
}

/// The reason for which a text cannot be a key of the index.
fn fault_of(key: &str) -> Option<String> {
    if !(1..=MAX_SEARCH_INDEX_KEY_BYTES).contains(&key.len()) {
        return Some(format!(
            "a key must have 1 to {MAX_SEARCH_INDEX_KEY_BYTES} bytes, not {}",
            key.len()
        ));
    }
    let rule = if key.trim() != key || key.contains(char::is_control) {
        "must have no control character, and no space at its ends"
    } else if key.contains('*') {
        "is a pattern: name each key in full"
    } else if key.contains(',') {
        "looks like a list: name each key by itself"
    } else if key.contains(KEY_SEPARATORS) {
        "cannot be indexed, because `:` and `=` end the key of a condition: name a key without a value. Searches find keys with these characters without the index"
    } else {
        return None;
    };
    Some(format!("`{}` {rule}", key.escape_debug()))
}

impl Default for IndexedKeys {
    fn default() -> Self {
        let mut keys = STANDARD_KEYS.map(str::to_owned).to_vec();
        keys.sort_unstable();
        Self(keys)
    }
}

impl ClusterSetting for IndexedKeys {
    const KIND: Kind = Kind::INDEXED_KEYS;

    fn parse(text: &str) -> Result<Self, PortError> {
        let keys: Vec<String> = serde_json::from_str(text).map_err(invalid::<Self>)?;
        Self::new(keys)
    }

    fn print(&self) -> String {
        to_json(&self.0)
    }

    fn check(&self, cluster: &dyn StoredSettings) -> Result<(), PortError> {
        let rules = RulesFile::in_force(cluster).unwrap_or_default();
        let mut keys = self.0.iter();
        match keys.find_map(|key| Some((rules.no_index_rule_of(key)?, key))) {
            None => Ok(()),
            Some((number, key)) => Err(invalid::<Self>(format!(
                "attribute rule {number} keeps `{key}` out of the index: remove that `no_index` rule first"
            ))),
        }
    }

    fn describe(&self) -> String {
        self.0.join("\n")
    }

    fn read(text: Option<&str>) -> Option<Self> {
        text.map_or_else(|| Some(Self::default()), |text| Self::parse(text).ok())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keys_are_stored_sorted_and_once() {
        let keys = IndexedKeys::parse(r#"["b", "a b", "b"]"#).unwrap();
        assert_eq!(keys.print(), r#"["a b","b"]"#);
        assert_eq!(IndexedKeys::parse("[]").unwrap().print(), "[]");
        assert_eq!(IndexedKeys::read(None).unwrap().keys().len(), 6);
    }

    #[test]
    fn faulty_keys_are_refused_with_the_rule() {
        let long = "k".repeat(MAX_SEARCH_INDEX_KEY_BYTES + 1);
        for (key, rule) in [
            ("", "1 to 256 bytes, not 0"),
            (&long, "1 to 256 bytes, not 257"),
            ("a\u{1b}[2J", "`a\\u{1b}[2J` must have no control"),
            ("a ", "no space"),
            ("http.*", "is a pattern"),
            ("tier=gold", "without a value"),
        ] {
            let refused = IndexedKeys::new([key.to_owned()]).unwrap_err();
            assert!(refused.message.contains(rule), "{refused}");
        }
        let numbers = |count: usize| IndexedKeys::new((0..count).map(|key| key.to_string()));
        assert!(numbers(MAX_SEARCH_INDEX_KEYS).is_ok());
        let refused = numbers(MAX_SEARCH_INDEX_KEYS + 1).unwrap_err();
        assert!(refused.message.contains("at most 64 keys, not 65"));
    }
}
