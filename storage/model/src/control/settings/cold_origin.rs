//! The settings of a cluster that has taken over the store of another one.

use serde::{Deserialize, Serialize};

use super::{ClusterSetting, Kind, StoredSettings, from_json, to_json};
use crate::error::PortError;
use crate::ids::UnixNanos;

/// The store from which a cluster was founded. It never changes.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ColdOrigin {
    /// The URL of the store.
    pub url: String,
    /// The cluster is a rehearsal: it never writes to the store, which stays that of its owner.
    pub is_read_only: bool,
    /// The id with which the cluster was founded. `node recover` gives it another one.
    pub cluster: u64,
    /// The time of the founding. Earlier traces were hashed with the secret of another cluster.
    pub at: UnixNanos,
}

impl ColdOrigin {
    /// Whether a cluster only reads its store.
    pub fn is_rehearsal(cluster: &dyn StoredSettings) -> bool {
        Self::in_force(cluster).is_some_and(|origin| origin.is_read_only)
    }
}

impl ClusterSetting for ColdOrigin {
    const KIND: Kind = Kind::COLD_ORIGIN;

    fn parse(text: &str) -> Result<Self, PortError> {
        from_json(text)
    }

    fn print(&self) -> String {
        to_json(self)
    }
}

/// The progress and the findings of the last adoption, in which a cluster has listed the archives of its store.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Adoption {
    /// The id of the adopting cluster.
    pub cluster: u64,
    /// `cold adopt` has begun it.
    #[serde(default)]
    pub is_by_command: bool,
    /// The name of the last day that has its new manifests.
    pub last_day: String,
    /// The number of faults, such as damaged archives.
    pub faults: u64,
    /// The first of them, for people.
    pub first_faults: Vec<String>,
}

impl ClusterSetting for Adoption {
    const KIND: Kind = Kind::ADOPTION;

    fn parse(text: &str) -> Result<Self, PortError> {
        from_json(text)
    }

    fn print(&self) -> String {
        to_json(self)
    }
}
