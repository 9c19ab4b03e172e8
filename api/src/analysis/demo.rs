//! Tells whether the traffic of `spandrel demo` would mix with real spans.

use spandrel_model::ids::{TenantId, UnixNanos};
use spandrel_model::ports::Query;
use spandrel_model::search::NamesKind;

use super::budget::Budget;
use super::probe::Probe;
use crate::dto::DEMO_SERVICES;
use crate::input::time::now;
use crate::limits::DEMO_CHECK_MS;

/// Whether a tenant has spans of a service that the demo does not have; `None` if the nodes do not tell in time.
pub(crate) async fn has_real_spans(query: &dyn Query, tenant: &TenantId) -> Option<bool> {
    let budget = Budget::new(DEMO_CHECK_MS);
    let hour_nanos = 3_600 * UnixNanos::PER_SECOND;
    let to = now().plus(hour_nanos);
    let mut is_complete = false;
    // The last hour comes first, because it is quick also in a large cluster.
    for from in [to.minus(2 * hour_nanos), UnixNanos(0)] {
        let probe = Probe::new(query, tenant, (from, to), budget);
        let found = probe.names(NamesKind::Services, "", DEMO_SERVICES.len() + 1);
        let found = found.await?;
        let mut services = found.names.iter();
        if services.any(|service| !DEMO_SERVICES.contains(&service.name.as_str())) {
            return Some(true);
        }
        is_complete = found.receipt.is_complete();
    }
    is_complete.then_some(false)
}
