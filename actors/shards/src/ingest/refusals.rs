//! Refuses requests for a limit of their tenant or for a full node, and counts them.

use std::sync::atomic::Ordering;

use spandrel_model::batch::SpanBatch;
use spandrel_model::error::{ErrorClass, PortError};
use spandrel_model::ids::{TenantId, UnixNanos};
use spandrel_model::tenancy::EffectiveLimits;
use spandrel_runtime::limits::PRESSURE_RETRY_MS;
use spandrel_runtime::quotas::{LossReason, OverLimit};

use super::IngestPort;
use crate::meters;
use crate::writer::DISK_RESERVE;

/// The code of a refusal for lack of credit.
pub const MEMORY: &str = "memory";
/// The code of a refusal in favour of tenants that send less.
pub const FAIR_SHARE: &str = "fair_share";
/// The code of a refusal in favour of tenants with a higher priority.
pub const LOW_PRIORITY: &str = "low_priority";
/// The codes with which a full node refuses requests.
pub(super) const FULL_NODE: [&str; 3] = [MEMORY, FAIR_SHARE, LOW_PRIORITY];

impl IngestPort {
    /// Refuses a request before it is read, if its tenant has used up a limit, or must give way to others on a full node.
    pub(super) fn check_share(&self, tenant: &TenantId) -> Result<(), PortError> {
        let (limits, nodes) = self.limits(tenant);
        let quotas = &self.shared.quotas;
        let entered = quotas.enter(tenant, &limits, nodes);
        entered.map_err(|over| self.over_limit(tenant, &limits, &over, None))?;
        let (pool, shares) = (&self.shared.pool, &self.shared.fair_shares);
        let used_bytes = self.shared.reads.pressing_bytes();
        let used_percent = used_bytes.saturating_mul(100) / pool.capacity().max(1);
        let decides_early = self.shared.pressure.level() >= 2;
        if shares.is_under_load(used_percent, decides_early)
            && self.shared.has_low_priority(tenant)
            && shares.refuses_low_priority(used_percent, decides_early)
        {
            return Err(self.gives_way(tenant, LOW_PRIORITY, "has low priority"));
        }
        if shares.refuses(tenant, used_percent) {
            return Err(self.above_share(tenant));
        }
        Ok(())
    }

    pub(super) fn above_share(&self, tenant: &TenantId) -> PortError {
        self.gives_way(tenant, FAIR_SHARE, "uses more than its fair share")
    }

    /// The refusal of a request in favour of other tenants.
    fn gives_way(&self, tenant: &TenantId, code: &'static str, why: &str) -> PortError {
        let (reason, now) = (LossReason::Full(code.to_owned()), self.shared.env.now());
        self.shared.quotas.lost_unread(tenant, &reason, now);
        let message = format!("this node is full, and tenant `{tenant}` {why}: others come first");
        PortError::unavailable(code, message, PRESSURE_RETRY_MS).with_tenant(tenant)
    }

    /// Counts the spans of a request against the limits of its tenant.
    pub(super) fn charge(&self, batch: &SpanBatch, bytes: u64) -> Result<(), PortError> {
        let (limits, nodes) = self.limits(&batch.tenant);
        let charged = self.shared.quotas.charge(batch, bytes, &limits, nodes);
        charged.map_err(|over| self.over_limit(&batch.tenant, &limits, &over, Some(batch)))
    }

    /// The refusal of a request over a limit, with its spans if it was read.
    fn over_limit(
        &self,
        tenant: &TenantId,
        limits: &EffectiveLimits,
        over: &OverLimit,
        batch: Option<&SpanBatch>,
    ) -> PortError {
        let (limit, now) = (over.limit, self.shared.env.now());
        let reason = LossReason::Limit(limit.name().to_owned());
        match batch {
            Some(batch) => {
                let services = batch.count_by_service(|_| true);
                self.shared.quotas.lost(tenant, &reason, services, now);
            }
            None => {
                self.shared.quotas.lost_unread(tenant, &reason, now);
            }
        }
        let (setting, origin) = limits.get(limit);
        let value = limit.show(setting);
        let retry_ms = over.retry_ms(now.0 / UnixNanos::PER_MILLI);
        let largest = over
            .largest
            .as_ref()
            .map_or_else(String::new, |(name, percent)| {
                format!("; {percent} % come from `{name}`")
            });
        let message = format!(
            "tenant `{tenant}` is over {} ({value}, {origin}){largest}; retry in {} s",
            limit.name(),
            retry_ms.div_ceil(1_000)
        );
        PortError {
            retry_after_ms: Some(retry_ms),
            ..PortError::new(ErrorClass::OverLimit, limit.name(), message)
        }
        .with_tenant(tenant)
        .with_limit(format!("{} {value}", limit.name()))
    }

    /// Counts a request that is refused before it is complete.
    pub(super) fn refused_for_memory(&self, tenant: &TenantId, bytes: u64) -> PortError {
        meters::refused(MEMORY, bytes);
        let refused = &self.shared.gauges.refused_bytes;
        refused.fetch_add(bytes, Ordering::Relaxed);
        self.refusal(MEMORY, tenant)
    }

    pub(super) fn refusal(&self, reason: &'static str, tenant: &TenantId) -> PortError {
        let lost = LossReason::Full(reason.to_owned());
        let now = self.shared.env.now();
        self.shared.quotas.lost_unread(tenant, &lost, now);
        let (message, limit) = match reason {
            DISK_RESERVE => (
                format!(
                    "the disk has reached its reserve, and other nodes cannot take over: spans of tenant `{tenant}` are refused"
                ),
                "disk reserve".to_owned(),
            ),
            _ => {
                let capacity = self.shared.pool.capacity();
                (
                    format!(
                        "no memory credit left for spans of tenant `{tenant}`: the pool is {capacity} bytes"
                    ),
                    format!("{capacity} bytes of credit"),
                )
            }
        };
        PortError::unavailable(reason, message, PRESSURE_RETRY_MS)
            .with_tenant(tenant)
            .with_limit(limit)
    }
}
