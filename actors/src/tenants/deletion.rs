//! Deletes tenants. The record of a deletion hides the traces at once; pruning and the expiry of archives remove them.

use spandrel_model::error::{ErrorClass, PortError};
use spandrel_model::ids::{Bucket, TenantId, UnixNanos};
use spandrel_model::settings::{
    ClusterSetting, ColdOrigin, ColdTier, Difference, StoredSettings, Update,
};
use spandrel_model::tenancy::{ArchivesLeft, Author, DeletedTenant, DeletionView};
use spandrel_raft::ClusterState;
use spandrel_raft::state::tenancy::Action;
use spandrel_runtime::Shared;

use super::TenantsPort;
use crate::clock::known_hours;
use crate::limits::{DELETION_MARGIN_SECONDS, LIMITS_PER_COMMAND};
use crate::membership::unavailable;

impl TenantsPort {
    pub(super) async fn delete_tenant(
        &self,
        author: &Author,
        tenant: &TenantId,
        accepts_loss: bool,
    ) -> Result<(), PortError> {
        if tenant.as_str() == TenantId::DEFAULT {
            let message =
                "the tenant `default` cannot be deleted: give it a short retention instead";
            return Err(PortError::invalid("tenant", message));
        }
        let settings = &self.changes.member.settings;
        let state = settings.linearizable().await;
        let state = state.map_err(|error| unavailable(&error))?;
        if DeletedTenant::of(&*state, tenant).is_none() {
            check_deletion(&self.shared, &state, tenant, accepts_loss)?;
            self.record_deletion(author, tenant).await?;
        }
        // Before the answer, so that this node hides the traces from then on.
        self.shared.quotas.limits(&settings.state());
        self.changes.remove_settings_of(tenant).await
    }

    async fn record_deletion(&self, author: &Author, tenant: &TenantId) -> Result<(), PortError> {
        let (at, bucket_nanos) = (self.shared.env.now(), self.shared.storage.bucket_nanos);
        let last_span = at.plus(DELETION_MARGIN_SECONDS * UnixNanos::PER_SECOND);
        let state = self.changes.member.settings.state();
        // A clock that was ahead may have left later hours.
        let last = Bucket::containing(last_span, bucket_nanos).max(last_hour(&state));
        let window = self
            .recovery_window_seconds
            .saturating_mul(UnixNanos::PER_SECOND);
        let deleted = DeletedTenant {
            before: Bucket(last.0.saturating_add(1)),
            at,
            free_at: last.end(bucket_nanos).plus(window),
            emptied_at: None,
        };
        let mut updates = vec![Update::named(&*state, tenant.as_str(), Some(&deleted))?];
        let removals = DeletedTenant::removals(&*state, tenant)?;
        updates.extend(removals.into_iter().take(LIMITS_PER_COMMAND));
        let changes = state.document_changes(&updates);
        let action = Action::DeleteTenant {
            tenant: tenant.clone(),
            changes: changes.map_err(|error| unavailable(&error))?,
        };
        let difference = Difference {
            setting: "tenant".to_owned(),
            before: tenant.to_string(),
            after: String::new(),
        };
        self.changes.propose(author, action, &difference).await
    }

    pub(super) async fn view_deletion(&self, tenant: &TenantId) -> Result<DeletionView, PortError> {
        let state = self.changes.member.settings.state();
        let deleted = DeletedTenant::named(&*state, tenant.as_str()).ok_or_else(|| {
            let message = format!("tenant `{tenant}` was never deleted");
            PortError::new(ErrorClass::NotFound, "not_deleted", message).with_tenant(tenant)
        })?;
        let archives = match deleted.emptied_at {
            _ if ColdTier::in_force(&*state).is_none() => ArchivesLeft::NoStore,
            Some(_) => ArchivesLeft::Deleted,
            None if ColdOrigin::is_rehearsal(&*state) => ArchivesLeft::ReadOnly,
            None => ArchivesLeft::Deleting,
        };
        let error = match archives {
            ArchivesLeft::Deleting => self.cold.status().await.error,
            _ => None,
        };
        Ok(DeletionView {
            free_at: deleted.free_at,
            archives,
            error,
        })
    }
}

fn last_hour(state: &ClusterState) -> Bucket {
    known_hours(state).pop_last().unwrap_or_default()
}

fn check_deletion(
    shared: &Shared,
    state: &ClusterState,
    tenant: &TenantId,
    accepts_loss: bool,
) -> Result<(), PortError> {
    if !state.has_tenant(tenant) {
        let message = format!("tenant `{tenant}` is unknown: `spandrel tenant list` shows all");
        let unknown = PortError::new(ErrorClass::NotFound, "unknown_tenant", message);
        return Err(unknown.with_tenant(tenant));
    }
    if accepts_loss {
        return Ok(());
    }
    let latest = last_hour(state)
        .start(shared.storage.bucket_nanos)
        .max(shared.env.now());
    let leap = if latest.leaps_from(shared.env.expiry_time()) {
        ". A clock has leapt, and the name cannot be used again before the date that it has shown"
    } else {
        ""
    };
    let message = format!(
        "all traces, archives, tokens and limits of tenant `{tenant}` would be deleted, and nothing brings them back; confirm it with --i-accept-loss{leap}"
    );
    Err(PortError::new(ErrorClass::Invalid, "loss", message))
}
