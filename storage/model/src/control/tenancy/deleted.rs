//! The record that a deleted tenant leaves, and the settings that go with the tenant.

use serde::{Deserialize, Serialize};

use super::{AccessToken, AllowedSamplers, KeptFrom, OwnLimits, SamplersChange, ServiceGoals};
use crate::error::PortError;
use crate::ids::{Bucket, TenantId, UnixNanos};
use crate::settings::{ClusterSetting, Kind, Restore, StoredSettings, Update, from_json, to_json};

/// The deletion of a tenant. It stays when the name is used again, because files may still have the earlier traces.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct DeletedTenant {
    /// The traces in earlier buckets are hidden and deleted, without respite.
    pub before: Bucket,
    /// The time of the deletion.
    pub at: UnixNanos,
    /// The time from which the name can be used again: the journals then have none of its traces.
    pub free_at: UnixNanos,
    /// The last time at which the leader has emptied its folder in the cold store.
    pub emptied_at: Option<UnixNanos>,
}

impl ClusterSetting for DeletedTenant {
    const KIND: Kind = Kind::DELETED;

    fn parse(text: &str) -> Result<Self, PortError> {
        from_json(text)
    }

    fn print(&self) -> String {
        to_json(self)
    }
}

impl DeletedTenant {
    /// The deletion of a tenant whose name is not in use again.
    pub fn of(cluster: &dyn StoredSettings, tenant: &TenantId) -> Option<Self> {
        if cluster.has_tenant(tenant) {
            return None;
        }
        Self::named(cluster, tenant.as_str())
    }

    /// The updates that remove all settings of a tenant. Policies and rules are files of the operator, and stay.
    ///
    /// # Errors
    /// As [`Update::named`].
    pub fn removals(
        cluster: &dyn StoredSettings,
        tenant: &TenantId,
    ) -> Result<Vec<Update>, PortError> {
        let name = tenant.as_str();
        let mut updates = vec![
            Update::named::<OwnLimits>(cluster, name, None)?,
            Update::named::<ServiceGoals>(cluster, name, None)?,
            Update::named::<KeptFrom>(cluster, name, None)?,
        ];
        updates.retain(|update| cluster.stored(update.kind, name).is_some());
        let samplers = AllowedSamplers::in_force(cluster).unwrap_or_default();
        let listed = samplers.services().filter(|(_, of)| *of == tenant);
        let change = SamplersChange {
            tenant: tenant.clone(),
            allow: Vec::new(),
            disallow: listed.map(|(service, _)| service.clone()).collect(),
        };
        if !change.disallow.is_empty() {
            updates.push(Update::new(cluster, &samplers.changed(&change)?)?);
        }
        for (name, restore) in Restore::all::<String>(cluster) {
            if restore.tenant.as_ref() == Some(tenant) {
                updates.push(Update::named::<Restore>(cluster, &name, None)?);
            }
        }
        for (id, token) in AccessToken::all::<String>(cluster) {
            if token.tenant.as_ref() == Some(tenant) {
                updates.push(Update::named::<AccessToken>(cluster, &id, None)?);
            }
        }
        Ok(updates)
    }
}

/// The state of a deleted tenant's objects in the cold store.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum ArchivesLeft {
    /// The cluster has no store.
    NoStore,
    /// The leader is deleting them.
    Deleting,
    /// They are gone.
    Deleted,
    /// They stay, because the cluster only reads its store.
    ReadOnly,
}

/// The deletion of a tenant, for operators.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DeletionView {
    /// The time from which the name can be used again.
    pub free_at: UnixNanos,
    /// The state of its archives.
    pub archives: ArchivesLeft,
    /// The reason why they cannot be deleted at the moment.
    pub error: Option<String>,
}
