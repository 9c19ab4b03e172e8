//! The options with which a node starts, and the error if it cannot.

use std::fmt;
use std::path::{Path, PathBuf};

use spandrel_link::{Credential, Key};
use spandrel_raft::ClusterSeed;
use spandrel_raft::state::NodeAddresses;

use crate::limits::{DISK_RESERVE_BYTES, DISK_RESERVE_PERCENT};

/// Options of [`Node::start`](crate::Node::start).
#[derive(Debug, Clone)]
pub struct NodeOptions {
    /// The directory with all data of the node.
    pub data_dir: PathBuf,
    /// Bytes of the credit pool for requests, entries and queries. Above the default, the caches grow with it, as
    /// [`MemoryBudget`](spandrel_runtime::budget::memory::MemoryBudget) says.
    pub credit_bytes: u64,
    /// Bytes of the cache for decoded journal frames.
    pub frame_cache_bytes: usize,
    /// Memory for the filters that find attribute values in the journal.
    pub filter_bytes: usize,
    /// Bytes of the page caches of journal and blocks, each.
    pub store_cache_bytes: usize,
    /// Seconds for which the journal keeps the spans of dropped traces.
    pub recovery_window_seconds: u64,
    /// Size limit of the journal in bytes: beyond it, it keeps less than its recovery window.
    pub journal_max_bytes: u64,
    /// Free bytes of the disk below which spans are refused; `None` for the larger of 2 GiB and 5 % of the disk.
    pub disk_reserve_bytes: Option<u64>,
    /// Length of a time bucket in nanoseconds.
    pub bucket_nanos: u64,
    /// Whether requests without a tenant are refused.
    pub require_tenant: bool,
    /// How a node with a new directory starts.
    pub start: NodeStart,
    /// A secret that all nodes share. It serves as a join token that never expires, both to join and to let others join.
    pub join_secret: Option<JoinSecret>,
    /// The first settings of a new cluster; ignored by joining nodes and with a used directory.
    pub seed: ClusterSeed,
    /// A random number: the id of a new data directory.
    pub new_disk_id: u64,
    /// The node's addresses for other nodes and clients.
    pub addresses: NodeAddresses,
    /// The node's zone; may be empty.
    pub zone: String,
}

impl NodeOptions {
    /// The reserve in force on a disk of this size, in bytes.
    pub(crate) fn reserve_bytes(&self, disk_bytes: u64) -> u64 {
        self.disk_reserve_bytes
            .unwrap_or(default_reserve_bytes(disk_bytes))
    }
}

/// The usual reserve of a disk of this size, in bytes.
#[must_use]
pub fn default_reserve_bytes(disk_bytes: u64) -> u64 {
    (disk_bytes / 100 * DISK_RESERVE_PERCENT).max(DISK_RESERVE_BYTES)
}

/// The directory of the settings and their log within a data directory.
#[must_use]
pub fn settings_dir(data_dir: &Path) -> PathBuf {
    data_dir.join("raft")
}

/// How a node with an empty directory starts. A used directory keeps its identity, which is only compared with these
/// options.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub enum NodeStart {
    /// Founds a cluster from the seed in the options.
    #[default]
    Found,
    /// Founds a cluster from the settings and the archives in a cold store. Of the seed, only the id counts.
    FromCold {
        /// The URL of the store.
        url: String,
        /// The store is never changed, and stays that of its owner. Otherwise the cluster takes it over.
        is_read_only: bool,
    },
    /// Joins a cluster.
    Join {
        /// Link addresses of members (`host:port`), asked in turn.
        addresses: Vec<String>,
        /// The join token, if the node has no other key.
        token: Option<JoinSecret>,
        /// The number of shards that the operator expects; `None` accepts that of the cluster.
        expected_shards: Option<u16>,
    },
}

impl NodeStart {
    /// The addresses of members that the operator has named.
    pub(crate) fn addresses(&self) -> &[String] {
        match self {
            Self::Join { addresses, .. } => addresses,
            Self::Found | Self::FromCold { .. } => &[],
        }
    }
}

/// Makes a token recognisable in logs and repositories.
const PREFIX: &str = "spandrel-join-";

/// A join token. `Debug` hides it, and it is never logged.
#[derive(Clone, PartialEq, Eq)]
pub struct JoinSecret(String);

impl fmt::Debug for JoinSecret {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("JoinSecret(..)")
    }
}

impl JoinSecret {
    /// Makes a token of 256 random bits.
    #[must_use]
    pub fn from_random(bits: [u8; 32]) -> Self {
        Self(format!("{PREFIX}{}", const_hex::encode(bits)))
    }

    /// Takes a token as a user typed it.
    #[must_use]
    pub fn from_text(text: &str) -> Self {
        Self(text.trim().to_owned())
    }

    /// The token itself, for its user.
    #[must_use]
    pub fn reveal(&self) -> &str {
        &self.0
    }

    pub(crate) fn key(&self) -> Key {
        Key::of_text(Credential::JoinSecret, &self.0)
    }
}

/// A node cannot start.
#[derive(Debug, thiserror::Error)]
#[error("{what}: {reason}")]
pub struct StartError {
    /// The step that failed.
    pub what: &'static str,
    /// The reason, for people.
    pub reason: String,
}

pub(crate) fn start_error(what: &'static str) -> impl Fn(&dyn fmt::Display) -> StartError {
    move |reason| StartError {
        what,
        reason: reason.to_string(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_token_is_not_shown_by_accident() {
        let secret = JoinSecret::from_random([7; 32]);
        assert!(!format!("{secret:?}").contains("0707"));
        assert!(secret.reveal().starts_with("spandrel-join-0707"));
        let pasted = JoinSecret::from_text(&format!(" {}\n", secret.reveal()));
        assert_eq!(pasted.key(), secret.key());
    }
}
