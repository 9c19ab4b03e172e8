//! Warnings for a policy file whose filters compare an attribute with another type than recent spans have.

use futures_util::future::join_all;
use spandrel_model::ids::{TenantId, UnixNanos};
use spandrel_model::policy::PolicySet;
use spandrel_model::ports::Query;
use spandrel_model::predicate::Predicate;

use super::types::for_conditions;
use crate::analysis::budget::Budget;
use crate::analysis::probe::Probe;
use crate::limits::{HINT_TIMEOUT_MS, MAX_POLICY_HINT_TENANTS, POLICY_HINT_NANOS};

/// A sentence for each such comparison and each of the first tenants. A file without filters causes no search.
pub(crate) async fn for_policy(
    query: &dyn Query,
    tenants: &[TenantId],
    policies: &PolicySet,
    now: UnixNanos,
) -> Vec<String> {
    let filters: &[Predicate] = &Vec::from_iter(policies.filters().cloned());
    let (range, budget) = (
        (now.minus(POLICY_HINT_NANOS), now),
        Budget::new(HINT_TIMEOUT_MS),
    );
    let mut checks = Vec::new();
    for tenant in tenants.iter().take(MAX_POLICY_HINT_TENANTS) {
        let probe = Probe {
            // The spans that a policy is written for are often those that the one before has dropped.
            include_dropped: true,
            ..Probe::new(query, tenant, range, budget)
        };
        checks.push(async move {
            let sentences = for_conditions(probe, filters).await.into_iter();
            let warning =
                |it| format!("the sampling policy misses spans of tenant `{tenant}`: {it}");
            Vec::from_iter(sentences.map(warning))
        });
    }
    join_all(checks).await.concat()
}
