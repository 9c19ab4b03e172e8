//! The JSON bodies about the keys of the search index.

use serde::{Deserialize, Serialize};

/// Response of `GET` and `PUT /v1/admin/index`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct IndexedKeysResponse {
    /// Version of the setting. It grows with each change, not always by one; 0 before the first.
    pub version: u32,
    /// The attribute keys of the search index, sorted.
    pub keys: Vec<String>,
    /// After a change: what may not work as intended, a sentence each.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub warnings: Vec<String>,
}

/// `PUT /v1/admin/index`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct SetIndexedKeysRequest {
    /// All keys from now on.
    pub keys: Vec<String>,
    /// The version that they replace. If another one is in force, the request is refused.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub version: Option<u32>,
}
