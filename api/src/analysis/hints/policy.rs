//! Warnings for a policy file whose conditions miss recent spans because of a type, a name or a unit.

use futures_util::future::join_all;
use spandrel_model::ids::{TenantId, UnixNanos};
use spandrel_model::policy::PolicySet;
use spandrel_model::ports::Query;
use spandrel_model::predicate::{Check, Predicate, Test};
use spandrel_model::query::{Field, Scope};
use spandrel_model::search::NamesKind;

use super::keys::{explanation, is_listed};
use super::names::named_service;
use super::similar::{absence, shown};
use super::tree::attribute;
use super::types::for_conditions;
use crate::analysis::budget::Budget;
use crate::analysis::probe::Probe;
use crate::limits::{
    ADVICE_TIMEOUT_MS, HINT_TIMEOUT_MS, MAX_NAMES_LIMIT, MAX_POLICY_HINT_TENANTS, POLICY_HINT_NANOS,
};

/// A sentence for each comparison with another type and each of the first tenants. A file without filters causes no
/// search.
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

/// The filters of a file, and a test for each key and service of its other policies.
pub(crate) fn conditions(policies: &PolicySet) -> Vec<Predicate> {
    let keys = policies.keys().into_iter();
    let keys = keys.map(|key| Predicate::from(Test::Exists(key.to_owned())));
    let services = policies.services().map(|name| Test::service(name).into());
    keys.chain(services)
        .chain(policies.filters().cloned())
        .collect()
}

/// The warnings of a dry run. Only they name missing keys and services: a file that is applied serves all tenants, and
/// few of these have all its names.
pub(crate) async fn for_dry_run(
    query: &dyn Query,
    tenant: &TenantId,
    conditions: &[Predicate],
    range: (UnixNanos, UnixNanos),
) -> Vec<String> {
    let kept = Probe::new(query, tenant, range, Budget::new(ADVICE_TIMEOUT_MS));
    let all = Probe {
        include_dropped: true,
        ..kept
    };
    let (mut missing, is_complete) = missing_names(kept, conditions).await;
    let of_types = all.half();
    let mut warnings = for_conditions(of_types, conditions).await;
    if !is_complete || of_types.budget.is_over() {
        warnings.push("not all names and types of the file could be compared with the tenant's spans; try again".to_owned());
    }
    // Dropped traces come last, because a search of a large journal takes all the time that it gets.
    while let Some((test, sentence)) = missing.pop() {
        let share = 100 / u32::try_from(missing.len() + 1).unwrap_or(1);
        match all.share(share).finds(test.into()).await {
            Some(true) => {}
            Some(false) => warnings.push(format!("the tenant's spans have {sentence}")),
            None => warnings.push(format!("the tenant's kept spans have {sentence}")),
        }
    }
    warnings.sort();
    warnings.dedup();
    warnings
}

/// The services, operations and keys that no span has, each as the test that would find it and a sentence, and whether all were checked.
async fn missing_names(probe: Probe<'_>, conditions: &[Predicate]) -> (Vec<(Test, String)>, bool) {
    let tests = Vec::from_iter(conditions.iter().flat_map(Predicate::tests));
    let (mut missing, mut is_complete) = (Vec::new(), true);
    if tests.is_empty() {
        return (missing, is_complete);
    }
    let (listing, scope) = (probe.half(), Scope::Unscoped);
    let services = listing
        .names(NamesKind::Services, "", MAX_NAMES_LIMIT)
        .await;
    let keys = listing
        .names(NamesKind::ScopedTags { scope }, "", MAX_NAMES_LIMIT)
        .await;
    for test in tests {
        // The lists are often incomplete, so a search decides whether a name is missing.
        let (present, sentence) = if let Some(name) = named_service(test) {
            let near = services
                .as_ref()
                .and_then(|known| absence("service", name, known));
            (
                test.clone(),
                near.unwrap_or_else(|| format!("no service `{}`", shown(name))),
            )
        } else if let Test::Operation(name) = test {
            (test.clone(), format!("no operation `{}`", shown(name)))
        } else if let Some((scope, key)) = attribute(test) {
            if keys
                .as_ref()
                .is_some_and(|known| is_listed(known, (scope, key)))
            {
                continue;
            }
            let near = keys
                .as_ref()
                .and_then(|known| Some(explanation((scope, key), known)?.0));
            (
                Test::Field(Field::Attribute(scope, key.to_owned()), Check::Present),
                near.unwrap_or_else(|| format!("no attribute `{}`", shown(key))),
            )
        } else {
            continue;
        };
        match probe.half().finds(present.clone().into()).await {
            Some(true) => {}
            Some(false) => missing.push((present, sentence)),
            None => is_complete = false,
        }
    }
    (missing, is_complete)
}
