//! Two limits of queries that follow from a cluster's past: deleted tenants, and the hashes of an earlier cluster.

use spandrel_model::error::{ErrorClass, PortError};
use spandrel_model::ids::{TenantId, UnixNanos};
use spandrel_model::otlp::Filters;
use spandrel_model::search::MissingPart;
use spandrel_model::settings::{ClusterSetting, ColdOrigin};
use spandrel_model::tenancy::DeletedTenant;

use super::Coordinator;

impl Coordinator {
    /// Refuses a deleted tenant, whose open traces and journal records no first hour hides.
    pub(super) fn check_not_deleted(&self, tenant: &TenantId) -> Result<(), PortError> {
        if DeletedTenant::of(&*self.state(), tenant).is_none() {
            return Ok(());
        }
        let message = format!("tenant `{tenant}` was deleted");
        Err(PortError::new(ErrorClass::Forbidden, "unknown_tenant", message).with_tenant(tenant))
    }

    /// The missing part for a query that compares with a value under `keyed_hash`, in a cluster that was founded from a
    /// store: the traces of the earlier cluster have hashes of another secret.
    pub(super) fn other_secret<Query: Filters + Clone + PartialEq>(
        &self,
        (tenant, query): (&TenantId, &Query),
        (from, to): (UnixNanos, UnixNanos),
    ) -> Option<MissingPart> {
        let (state, shared) = (self.state(), &self.local().shared);
        let founded = ColdOrigin::in_force(&*state)?.at;
        let oldest = shared
            .hidden_before(tenant)
            .start(shared.storage.bucket_nanos);
        let is_affected =
            from.max(oldest) < founded && shared.rules.needs_secret(&state, tenant, query);
        is_affected.then(|| MissingPart {
            node: self.parts.node,
            shards: Vec::new(),
            from,
            to: to.min(founded),
            reason: "the cluster was founded from a cold store, and the values under `keyed_hash` from before were \
                     hashed with another secret: their clear text does not find them"
                .to_owned(),
        })
    }
}
