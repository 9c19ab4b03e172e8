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
        row.now = recent_per_day(query, &view.tenant).await;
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
    let to = now();
    let of_day = kept_bytes(query, tenant, to.minus(24 * UnixNanos::PER_HOUR), to);
    let (recent, of_day) = join(recent_per_day(query, tenant), of_day).await;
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

/// The kept bytes of the last minutes, extrapolated to a day; `None` if they could not all be counted.
async fn recent_per_day(query: &dyn Query, tenant: &TenantId) -> Option<f64> {
    let (to, half) = (now(), BUDGET_USE_SECONDS * UnixNanos::PER_SECOND / 2);
    let (from, middle) = (to.minus(2 * half), to.minus(half));
    let kept = |from, to| kept_bytes(query, tenant, from, to);
    // It comes first, so that it need not share its time with the halves.
    let whole = kept(from, to).await?;
    let (early, late) = join(kept(from, middle), kept(middle, to)).await;
    let halves = early.zip(late).map_or(whole, |(early, late)| early + late);
    let hours = 1 + u32::from(from.0 / UnixNanos::PER_HOUR < to.0 / UnixNanos::PER_HOUR);
    Some(extrapolated(whole, halves, hours))
}

/// Bytes a day, from the cost of a range that touches so many hours, and the sum of those of its halves. They exceed it by
/// the resources and scopes that both halves have. These belong to processes that go on, and cost only once an hour.
fn extrapolated(whole: f64, halves: f64, hours: u32) -> f64 {
    let lasting = (halves - whole).clamp(0.0, whole / f64::from(hours));
    let passing = whole - lasting * f64::from(hours);
    passing * (SECONDS_PER_DAY as f64 / BUDGET_USE_SECONDS as f64) + lasting * 24.0
}

/// The kept bytes of a range; `None` if they could not all be counted.
async fn kept_bytes(
    query: &dyn Query,
    tenant: &TenantId,
    from: UnixNanos,
    to: UnixNanos,
) -> Option<f64> {
    let request = CostRequest {
        tenant: tenant.clone(),
        spans: Default::default(),
        by: CostBy::Field(Field::Kind),
        from,
        to,
        timeout_ms: ADVICE_TIMEOUT_MS,
        options: scan_options(Some(ADVICE_TIMEOUT_MS), Caching::Allowed),
    };
    let answer = in_time(ADVICE_TIMEOUT_MS, query.cost(request)).await.ok()?;
    let bytes = answer.costs.total.bytes;
    answer.receipt.is_complete().then_some(bytes)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// They were extrapolated like spans, and so counted six times.
    #[test]
    fn the_resources_of_processes_that_go_on_count_once_an_hour() {
        let (spans, resources) = (30_000.0, 120_000.0);
        for hours in [1, 2] {
            let whole = spans + resources * f64::from(hours);
            let per_day = extrapolated(whole, whole + resources, hours);
            assert_eq!(per_day, 144.0 * spans + 24.0 * resources);
        }
        // Samples may make the halves smaller than the whole.
        assert_eq!(extrapolated(1_000.0, 990.0, 1), 144_000.0);
    }
}
