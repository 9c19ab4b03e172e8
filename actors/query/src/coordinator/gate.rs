//! Limits how many queries of one tenant run at once.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use spandrel_model::amount::counted;
use spandrel_model::error::{ErrorClass, PortError};
use spandrel_model::ids::TenantId;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use crate::limits::QUERY_QUEUE_MS;

/// Invariant: each time a query enters, tenants without running or waiting queries lose their entry.
#[derive(Debug, Default)]
pub(crate) struct Gate {
    tenants: Mutex<BTreeMap<TenantId, Turns>>,
}

/// The queries that a tenant may run at once.
#[derive(Debug)]
struct Turns {
    size: usize,
    free: Arc<Semaphore>,
}

impl Turns {
    fn new(size: usize) -> Self {
        Self {
            size,
            free: Arc::new(Semaphore::new(size)),
        }
    }

    /// Changes the size as far as running queries allow.
    fn resize(&mut self, size: usize) {
        if size > self.size {
            self.free.add_permits(size - self.size);
            self.size = size;
        } else {
            self.size -= self.free.forget_permits(self.size - size);
        }
    }
}

impl Gate {
    /// The free turns of a tenant that has `most`.
    pub(crate) fn turns(&self, tenant: &TenantId, most: usize) -> Arc<Semaphore> {
        let mut tenants = self.tenants.lock();
        tenants.retain(|_, turns| turns.free.available_permits() < turns.size);
        let turns = tenants.entry(tenant.clone());
        let turns = turns.or_insert_with(|| Turns::new(most));
        turns.resize(most);
        Arc::clone(&turns.free)
    }

    /// Waits at most `wait_ms` for one of the tenant's turns, of which there are `most`.
    pub(crate) async fn enter(
        &self,
        tenant: &TenantId,
        most: usize,
        wait_ms: u64,
    ) -> Result<OwnedSemaphorePermit, PortError> {
        let turn = self.turns(tenant, most).acquire_owned();
        match tokio::time::timeout(Duration::from_millis(wait_ms), turn).await {
            Ok(Ok(permit)) => Ok(permit),
            _ => Err(PortError {
                retry_after_ms: Some(QUERY_QUEUE_MS),
                ..PortError::new(
                    ErrorClass::OverLimit,
                    "too_many_queries",
                    format!(
                        "tenant `{tenant}` runs {} already, as many as its limit `queries` allows",
                        counted(most, "query", "queries")
                    ),
                )
            }
            .with_tenant(tenant)
            .with_limit(counted(most, "query", "queries"))),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_query_over_the_limit_waits_and_is_refused() {
        let gate = Gate::default();
        let tenant = TenantId::default();
        let mut turns = Vec::new();
        for _ in 0..16 {
            turns.push(gate.enter(&tenant, 16, QUERY_QUEUE_MS).await.unwrap());
        }
        let refused = gate.enter(&tenant, 16, QUERY_QUEUE_MS).await.unwrap_err();
        assert_eq!(refused.class, ErrorClass::OverLimit);
        let other: TenantId = "other".parse().unwrap();
        assert!(gate.enter(&other, 16, QUERY_QUEUE_MS).await.is_ok());
        turns.pop();
        assert!(gate.enter(&tenant, 16, QUERY_QUEUE_MS).await.is_ok());
    }

    #[tokio::test(start_paused = true)]
    async fn a_changed_limit_holds_for_running_tenants() {
        let gate = Gate::default();
        let tenant = TenantId::default();
        let one = gate.enter(&tenant, 1, QUERY_QUEUE_MS).await.unwrap();
        assert!(gate.enter(&tenant, 1, QUERY_QUEUE_MS).await.is_err());
        let two = gate.enter(&tenant, 2, QUERY_QUEUE_MS).await.unwrap();
        assert!(gate.enter(&tenant, 1, QUERY_QUEUE_MS).await.is_err());
        drop((one, two));
        let one = gate.enter(&tenant, 1, QUERY_QUEUE_MS).await.unwrap();
        assert!(gate.enter(&tenant, 1, QUERY_QUEUE_MS).await.is_err());
        drop(one);
    }
}
