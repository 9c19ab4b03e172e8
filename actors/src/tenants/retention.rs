//! Refuses a change of limits that would hide stored traces, unless the operator accepts their loss.

use std::sync::Arc;

use spandrel_model::error::{ErrorClass, PortError};
use spandrel_model::ids::{Bucket, TenantId, UnixNanos};
use spandrel_model::search::{SearchFilter, SearchOrder, SearchRequest};
use spandrel_model::settings::StoredSettings;
use spandrel_model::tenancy::{Consent, Limit, LimitsFile, Shortening};
use spandrel_raft::ClusterState;
use spandrel_runtime::quotas::ArchivedBytes;
use spandrel_runtime::{Stage, wire};
use wire::tenants_answer::Body as Answer;

use super::TenantsPort;
use super::limits::{stored_limits, use_request};
use crate::limits::{HIDDEN_TRACES_SEARCH_MS, TENANTS_ASKED_FOR_TRACES};

impl TenantsPort {
    /// Returns a sentence for each retention and limit on stored bytes that a change lowers.
    pub(super) async fn check_no_loss(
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
        if consent == Consent::Loss {
            return Ok(warnings);
        }
        for (asked, lower) in found.iter().enumerate() {
            if asked < TENANTS_ASKED_FOR_TRACES && self.hides_nothing(state, lower).await {
                continue;
            }
            let advice = format!(
                "name a higher {}, or confirm the change with --i-accept-loss",
                lower.limit.name()
            );
            if consent == Consent::DryRun {
                warnings.push(format!(
                    "the change would be refused for tenant `{}`: {advice}",
                    lower.tenant
                ));
                break;
            }
            let all = match found.len() {
                1 => String::new(),
                limits => format!(". It lowers {limits} such limits, which --dry-run lists"),
            };
            let message = format!("{lower}. Nothing was changed: {advice}{all}");
            return Err(
                PortError::new(ErrorClass::Invalid, "loss", message).with_tenant(&lower.tenant)
            );
        }
        Ok(warnings)
    }

    /// False in any doubt, such as a node that does not answer.
    async fn hides_nothing(&self, state: &ClusterState, lower: &Shortening) -> bool {
        let now = self.shared.env.now();
        if lower.limit == Limit::Retention {
            let oldest = now.minus(lower.value.saturating_mul(UnixNanos::PER_SECOND));
            return self
                .has_no_traces_before(state, &lower.tenant, oldest)
                .await;
        }
        let stored = self.stored_bytes(state, &lower.tenant).await;
        // The newest hour stays whatever its size.
        let bucket_nanos = self.shared.storage.bucket_nanos;
        let this_hour = Bucket::containing(now, bucket_nanos).start(bucket_nanos);
        stored.is_some_and(|bytes| bytes <= lower.value)
            || self
                .has_no_traces_before(state, &lower.tenant, this_hour)
                .await
    }

    /// Retention goes by the hour of receipt. Only the search reaches journals and knows of absent nodes, but it goes by the
    /// senders' clocks.
    async fn has_no_traces_before(
        &self,
        state: &ClusterState,
        tenant: &TenantId,
        to: UnixNanos,
    ) -> bool {
        let first_kept = Bucket::containing(to, self.shared.storage.bucket_nanos);
        self.finds_nothing_before(tenant, to).await
            && self.has_no_hour_before(state, tenant, first_kept).await
    }

    async fn has_no_hour_before(
        &self,
        state: &ClusterState,
        tenant: &TenantId,
        first_kept: Bucket,
    ) -> bool {
        let (answers, _) = self.peers.ask_all(&use_request(tenant)).await;
        let mut hours = self.shared.quotas.stored.hours(tenant);
        for answer in answers {
            if let Answer::Use(used) = answer {
                hours.extend(used.first_hour.map(|hour| (Bucket(hour), 0)));
            }
        }
        // Without archives the catalogue may be closed.
        let cold = self.shared.cold.settings(state);
        let has_archives = cold.manifests.range(..first_kept).next().is_some();
        let (shared, tenant) = (Arc::clone(&self.shared), tenant.clone());
        let judge = move || {
            let (catalogue, archives) = (&shared.cold.catalogue, (&tenant, first_kept));
            let is_known =
                !has_archives || ArchivedBytes::add_hours(catalogue, archives, &mut hours).is_ok();
            is_known && hours.range(..first_kept).next().is_none()
        };
        self.shared.block(Stage::Archive, judge).await
    }

    async fn finds_nothing_before(&self, tenant: &TenantId, to: UnixNanos) -> bool {
        let request = SearchRequest {
            tenant: tenant.clone(),
            filter: SearchFilter {
                from: UnixNanos(0),
                to,
                ..SearchFilter::default()
            },
            limit: 1,
            order: SearchOrder::Newest,
            cursor: None,
            include_dropped: false,
            spans_per_set: 0,
            timeout_ms: HIDDEN_TRACES_SEARCH_MS,
        };
        let answer = self.query.search(request).await;
        answer.is_ok_and(|answer| answer.traces.is_empty() && answer.receipt.is_complete())
    }

    /// The size of one copy of a tenant's traces; `None` until all nodes have counted their blocks, and this node the archives.
    async fn stored_bytes(&self, state: &ClusterState, tenant: &TenantId) -> Option<u64> {
        let (shared, quotas) = (&self.shared, &self.shared.quotas);
        let cold = shared.cold.settings(state);
        let mut moved = cold.manifests.range(..cold.moved_before());
        let is_counted = quotas.stored.covers(&shared.storage)
            && moved.all(|(hour, _)| quotas.archived.has_hour(*hour));
        let (answers, silent) = self.peers.ask_all(&use_request(tenant)).await;
        let parts = answers.iter().map(|answer| match answer {
            Answer::Use(used) if used.is_counted => Some(used.stored_part),
            _ => None,
        });
        let own = quotas.describe((state, shared.node), tenant, shared.env.now());
        let bytes = parts.sum::<Option<u64>>()? + own.stored_part + quotas.archived.sum(tenant);
        (is_counted && silent.is_empty()).then_some(bytes)
    }
}
