//! The options for a node with a new directory.

use crate::membership::JoinSecret;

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
    pub(super) fn addresses(&self) -> &[String] {
        match self {
            Self::Join { addresses, .. } => addresses,
            Self::Found | Self::FromCold { .. } => &[],
        }
    }
}
