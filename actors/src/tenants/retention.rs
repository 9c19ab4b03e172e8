//! Refuses a change of limits that would delete stored traces without naming the shorter retention.

use std::sync::Arc;

use spandrel_model::error::{ErrorClass, PortError};
use spandrel_model::ids::TenantId;
use spandrel_model::settings::StoredSettings;
use spandrel_model::tenancy::{Consent, LimitsFile, Shortening};
use spandrel_raft::ClusterState;
use spandrel_runtime::wire;
use wire::tenants_answer::Body as Answer;
use wire::tenants_request::Body as Request;

use super::TenantsPort;
use super::limits::stored_limits;
use crate::limits::TENANTS_ASKED_FOR_TRACES;

impl TenantsPort {
    /// Returns a sentence for each retention that a change shortens.
    pub(super) async fn check_retentions(
        &self,
        state: &ClusterState,
        change: &LimitsFile,
        consent: Consent,
    ) -> Result<Vec<String>, PortError> {
        let found = Shortening::find(
            state.tenants(),
            &stored_limits(state),
            change,
            state.retention_seconds,
        );
        let mut warnings: Vec<String> = found.iter().map(ToString::to_string).collect();
        let unnamed = found
            .iter()
            .filter(|one| one.is_side_effect && consent != Consent::Loss);
        for (asked, one) in unnamed.enumerate() {
            if asked < TENANTS_ASKED_FOR_TRACES && self.has_no_traces(state, &one.tenant).await {
                continue;
            }
            let advice = "name the retention that the tenant should have, or confirm the change with --i-accept-loss";
            if consent == Consent::DryRun {
                warnings.push(format!(
                    "the change would be refused for tenant `{}`: {advice}",
                    one.tenant
                ));
                break;
            }
            let all = match found.len() {
                1 => String::new(),
                tenants => format!(
                    ". It shortens the retentions of {tenants} tenants, which --dry-run lists"
                ),
            };
            let message = format!("{one}. Nothing was changed: {advice}{all}");
            return Err(
                PortError::new(ErrorClass::Invalid, "loss", message).with_tenant(&one.tenant)
            );
        }
        Ok(warnings)
    }

    /// False in any doubt, such as a node that does not answer.
    async fn has_no_traces(&self, state: &ClusterState, tenant: &TenantId) -> bool {
        let (shared, cold) = (Arc::clone(&self.shared), self.shared.cold.settings(state));
        if !shared.quotas.is_unused(&shared.storage, tenant)
            || !shared.cold.lagging(&cold).is_empty()
        {
            return false;
        }
        if !cold.manifests.is_empty() {
            let archived = self
                .shared
                .env
                .block(move || shared.cold.catalogue.tenants())
                .await;
            if !archived.is_ok_and(|all| all.iter().all(|(other, _)| other != tenant)) {
                return false;
            }
        }
        let request = Request::Use(wire::UseRequest {
            tenant: tenant.to_string(),
        });
        let (answers, silent) = self.peers.ask_all(&request).await;
        let is_unused = |answer: &Answer| matches!(answer, Answer::Use(used) if used.is_unused);
        silent.is_empty() && answers.iter().all(is_unused)
    }
}
