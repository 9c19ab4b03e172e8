//! Keeps uploads and the deletion of stray objects apart.

use serde::{Deserialize, Serialize};

use super::{ClusterSetting, Kind, StoredSettings, from_json, to_json};
use crate::error::PortError;

/// Rises when the leader begins to delete the objects that no manifest names, and again when it stops. The objects of an
/// upload are such objects too, so a manifest changes only if this has stayed the same even number since its upload began.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ColdSweeps(pub u64);

impl ColdSweeps {
    /// The value of a cluster.
    pub fn of(cluster: &dyn StoredSettings) -> Self {
        Self::in_force(cluster).unwrap_or_default()
    }

    /// Whether objects may be deleted at this moment.
    #[must_use]
    pub fn is_under_way(self) -> bool {
        self.0 % 2 == 1
    }
}

impl ClusterSetting for ColdSweeps {
    const KIND: Kind = Kind::COLD_SWEEP;

    fn parse(text: &str) -> Result<Self, PortError> {
        from_json(text)
    }

    fn print(&self) -> String {
        to_json(self)
    }
}
