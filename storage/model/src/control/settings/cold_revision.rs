//! The revision of the cold store, by which an old copy of a cluster finds that the store has changed without it.

use serde::{Deserialize, Serialize};

use super::{ClusterSetting, Kind, from_json, to_json};
use crate::error::PortError;
use crate::limits::KNOWN_REVISIONS;

/// A revision of the store.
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
    /// Whether a store with this newest revision has changed without a cluster. A lower number does not show the
    /// opposite, because a copy of the cluster may have counted on in another store.
    #[must_use]
    pub fn is_ahead_of(self, own: Option<&OwnRevisions>) -> bool {
        own.is_none_or(|own| self != own.newest && !own.earlier_tags.contains(&self.tag))
    }
}

/// The revisions that the cluster has recorded.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct OwnRevisions {
    /// The one that the store has, or is about to get.
    pub newest: ColdRevision,
    /// The tags of the last ones before it, newest first.
    earlier_tags: Vec<u64>,
}

impl OwnRevisions {
    /// Adds a revision to those so far.
    #[must_use]
    pub fn after(before: Option<Self>, newest: ColdRevision) -> Self {
        let tags = before
            .into_iter()
            .flat_map(|own| [own.newest.tag].into_iter().chain(own.earlier_tags));
        Self {
            newest,
            earlier_tags: tags.take(KNOWN_REVISIONS).collect(),
        }
    }
}

impl ClusterSetting for OwnRevisions {
    const KIND: Kind = Kind::COLD_REVISION;

    fn parse(text: &str) -> Result<Self, PortError> {
        from_json(text)
    }

    fn print(&self) -> String {
        to_json(self)
    }
}
