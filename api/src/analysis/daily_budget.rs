//! Compares the limit `kept_bytes_per_day` with the bytes that a tenant keeps.

use futures_util::future::{join, join_all};
use spandrel_model::amount::SECONDS_PER_DAY;
use spandrel_model::ids::{TenantId, UnixNanos};
use spandrel_model::ports::Query;
use spandrel_model::query::Field;
use spandrel_model::series::{CostBy, CostRequest};
use spandrel_model::tenancy::{Limit, LimitsFile, Setting, TenantLimits, TenantView};

use super::budget::in_time;
use crate::input::series::{Caching, scan_options};
use crate::input::time::now;
use crate::limits::{
    ADVICE_TIMEOUT_MS, BUDGET_USE_SECONDS, LOW_BUDGET_FACTOR, MAX_CHECKED_BUDGETS,
};

const BUDGET: Limit = Limit::KeptBytesPerDay;

/// Adds the use of the tenant's budget, if it has one. Nodes earn a budget continuously, so its use is a recent rate.
pub(crate) async fn add_use(query: &dyn Query, view: &mut TenantView) {
    let row = view.limits.iter_mut().find(|row| row.limit == BUDGET);
    if let Some(row) = row.filter(|row| row.setting != Setting::Unlimited) {
        row.now = kept_per_day(query, &view.tenant, BUDGET_USE_SECONDS).await;
    }
}

/// A sentence for each tenant whose budget a change of limits lowers far below the bytes that it keeps.
pub(crate) async fn warnings(
    query: &dyn Query,
    tenants: &[TenantId],
    before_and_after: [LimitsFile; 2],
) -> Vec<String> {
    let [before, after] =
        before_and_after.map(|file| TenantLimits::new(&file.tiers, file.tenants, u64::MAX));
    let mut checks = Vec::new();
    for tenant in tenants {
        if let Some(budget) = after.of(tenant).value(BUDGET)
            && budget < before.of(tenant).value(BUDGET).unwrap_or(u64::MAX)
            && checks.len() < MAX_CHECKED_BUDGETS
        {
            checks.push(warning(query, tenant, budget));
        }
    }
    join_all(checks).await.into_iter().flatten().collect()
}

async fn warning(query: &dyn Query, tenant: &TenantId, budget: u64) -> Option<String> {
    // The last minutes say too little at night, and the last day says too little about a new tenant.
    let (recent, of_day) = join(
        kept_per_day(query, tenant, BUDGET_USE_SECONDS),
        kept_per_day(query, tenant, SECONDS_PER_DAY),
    )
    .await;
    let kept = recent.into_iter().chain(of_day).reduce(f64::max)?;
    let factor = kept / budget as f64;
    (factor >= LOW_BUDGET_FACTOR).then(|| {
        format!(
            "tenant `{tenant}` keeps about {:.0}MB a day, {factor:.0} times its new budget of {}; the budget will drop most of that, and failed traces too if they do not fit",
            kept / 1e6,
            BUDGET.show(Setting::Of(budget))
        )
    })
}

/// The kept bytes of the last seconds, extrapolated to a day; `None` if they could not all be counted.
async fn kept_per_day(query: &dyn Query, tenant: &TenantId, seconds: u64) -> Option<f64> {
    let to = now();
    let request = CostRequest {
        tenant: tenant.clone(),
        spans: Default::default(),
        by: CostBy::Field(Field::Kind),
        from: to.minus(seconds * UnixNanos::PER_SECOND),
        to,
        timeout_ms: ADVICE_TIMEOUT_MS,
        options: scan_options(Some(ADVICE_TIMEOUT_MS), Caching::Allowed),
    };
    let answer = in_time(ADVICE_TIMEOUT_MS, query.cost(request)).await.ok()?;
    let per_day = answer.costs.total.bytes * SECONDS_PER_DAY as f64 / seconds as f64;
    answer.receipt.is_complete().then_some(per_day)
}
