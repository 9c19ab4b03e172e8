//! The settings of a cluster at one instant.

use super::Kind;
use crate::error::{ErrorClass, PortError};
use crate::ids::TenantId;

/// A setting as text. A later version of the program may have written it.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Stored {
    /// Its version, which grows with each change; 0 if it has none.
    pub version: u32,
    /// Its text.
    pub text: String,
}

/// The replicated settings as a node knew them at one instant.
pub trait StoredSettings: Send + Sync {
    /// One setting. The name is empty for a setting of the whole cluster.
    fn stored(&self, kind: Kind, name: &str) -> Option<Stored>;

    /// The names and texts of all settings of a kind that has names.
    fn texts(&self, kind: Kind) -> Vec<(&str, &str)>;

    /// The tenants, sorted.
    fn tenants(&self) -> Vec<TenantId>;

    /// Whether the tenant was created.
    fn has_tenant(&self, tenant: &TenantId) -> bool;

    /// The number of shards.
    fn shards(&self) -> u16;

    /// A setting of the whole cluster; an empty text of version 0 if it was never set.
    fn current(&self, kind: Kind) -> Stored {
        self.stored(kind, "").unwrap_or_default()
    }

    /// Checks that a tenant was created.
    ///
    /// # Errors
    /// `NotFound`, with the command that creates it.
    fn check_tenant(&self, tenant: &TenantId) -> Result<(), PortError> {
        if self.has_tenant(tenant) {
            return Ok(());
        }
        let message = format!(
            "tenant `{tenant}` is unknown: create it with `spandrel tenant create {tenant}`"
        );
        Err(PortError::new(ErrorClass::NotFound, "unknown_tenant", message).with_tenant(tenant))
    }
}
