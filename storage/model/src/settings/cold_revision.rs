//! The revision of the cold store, by which an old copy of a cluster finds that the store has changed without it.

use serde::{Deserialize, Serialize};

use super::{ClusterSetting, Kind, VERSION_0_3, from_json, to_json};
use crate::error::PortError;

/// A revision of the store. As a setting it is the newest one that the cluster has recorded.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct ColdRevision {
    /// Rises with each change of a manifest, or of the settings in the store.
    pub number: u64,
    /// The id of the cluster that has recorded it.
    pub cluster: u64,
    /// Random, so that two copies of a cluster never record the same revision.
    pub tag: u64,
}

impl ColdRevision {
    /// Whether a store with this newest revision is ahead of a cluster that has recorded `own`.
    #[must_use]
    pub fn is_ahead_of(self, own: Option<Self>) -> bool {
        own.is_none_or(|own| self != own && self.number >= own.number)
    }
}

impl ClusterSetting for ColdRevision {
    const KIND: Kind = Kind::COLD_REVISION;

    fn parse(text: &str) -> Result<Self, PortError> {
        from_json(text)
    }

    fn print(&self) -> String {
        to_json(self)
    }

    fn link_version(&self) -> u16 {
        VERSION_0_3
    }
}
