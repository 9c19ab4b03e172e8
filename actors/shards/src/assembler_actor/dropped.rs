//! Tells tenants why the sampling policy dropped their spans.

use std::collections::BTreeMap;

use spandrel_assembler::{ShardState, Step};
use spandrel_model::ids::TenantId;
use spandrel_model::tenancy::Limit;
use spandrel_model::verdict::{NO_POLICY, Trigger, Verdict, VerdictRecord};
use spandrel_runtime::Shared;
use spandrel_runtime::quotas::{LossReason, NO_POLICY_KEEPS};

/// Counts the spans of dropped traces by tenant and policy, and the failed traces that a budget has dropped. The
/// verdicts must not be applied to the state yet.
pub(super) fn count(
    shared: &Shared,
    state: &ShardState,
    records: &[VerdictRecord],
    step: &Step<'_>,
) {
    let mut dropped: BTreeMap<(&TenantId, &str), u64> = BTreeMap::new();
    for record in records {
        // A drop that includes late spans repeats an earlier one.
        if record.verdict == Verdict::Drop && record.trigger != Trigger::LateSpan {
            let cause = (&record.tenant, cause(record, step));
            *dropped.entry(cause).or_default() += u64::from(record.span_count);
            if record.is_over_budget() && state.has_error(&record.tenant, record.trace_id) {
                let reason = LossReason::FailedTraces(Limit::KeptBytesPerDay.name().to_owned());
                let quotas = &shared.quotas;
                quotas.lost(&record.tenant, &reason, [("", 1)], step.now);
            }
        }
    }
    for ((tenant, cause), spans) in dropped {
        let reason = LossReason::Policy(cause.to_owned());
        let quotas = &shared.quotas;
        quotas.lost(tenant, &reason, [("", spans)], step.now);
    }
}

/// The policy that drops such traces, the one whose rate limit was reached, or the tenant's budget.
fn cause<'s>(record: &VerdictRecord, step: &Step<'s>) -> &'s str {
    if record.is_over_budget() {
        return Limit::KeptBytesPerDay.name();
    }
    let set = step.settings.policy(record.policy_version).set();
    if set.version() != record.policy_version {
        return NO_POLICY_KEEPS;
    }
    match record.policy {
        NO_POLICY => set
            .reached_limit(&record.limiters)
            .unwrap_or(NO_POLICY_KEEPS),
        policy => set.policy_name(policy),
    }
}
