//! The settings that are older than documents and have fields of their own, and their changes.

use serde::{Deserialize, Serialize};
use spandrel_model::added_keys::STANDARD_KEYS;
use spandrel_model::edits::AttributeRule;

/// The sampling policies in force.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct PolicyDocument {
    /// Counts the documents, 1 for the first.
    pub version: u32,
    /// The YAML text as it was applied.
    pub yaml: String,
}

/// The attribute rules in their legacy form.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct AttributeSettings {
    /// Counts the changes, 1 for the first.
    pub version: u32,
    /// The rules, in order. The document with the rules takes their place.
    pub rules: Vec<AttributeRule>,
    /// Unused, but part of the stored form: a document has the indexed keys.
    pub indexed_keys: Vec<String>,
}

impl Default for AttributeSettings {
    /// No rules, and the standard keys.
    fn default() -> Self {
        Self {
            version: 1,
            rules: Vec::new(),
            indexed_keys: STANDARD_KEYS.map(str::to_owned).to_vec(),
        }
    }
}

/// A new policy document. The proposer has checked the text.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct PolicyChange {
    /// The version in force, as the proposer has seen it.
    pub expected_version: u32,
    /// The YAML text.
    pub yaml: String,
}

/// A new retention.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct RetentionChange {
    /// The retention as the proposer has seen it, in seconds.
    pub expected_seconds: u64,
    /// The retention from now on, in seconds.
    pub seconds: u64,
}

/// A new number of replicas.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReplicationChange {
    /// The number as the proposer has seen it.
    pub expected: u8,
    /// The number from now on.
    pub replication: u8,
}

/// New [`AttributeSettings`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct AttributesChange {
    /// The version in force, as the proposer has seen it.
    pub expected_version: u32,
    /// The rules, in order.
    pub rules: Vec<AttributeRule>,
    /// Keys of the index.
    pub indexed_keys: Vec<String>,
}
