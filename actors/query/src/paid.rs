//! The credit of queries. All of it comes from the share of reads, never from the pool of spans itself.

use spandrel_model::credit::Credit;
use spandrel_model::error::PortError;
use spandrel_model::ids::TenantId;
use spandrel_runtime::Shared;
use spandrel_runtime::limits::PRESSURE_RETRY_MS;
use tokio::time::Instant;

use crate::limits::PREPAID_BYTES;

/// The credit for one use of memory.
#[derive(Debug)]
pub(crate) struct Paid {
    credit: Option<Credit>,
    /// The bytes that the credit of the query covers.
    prepaid: u64,
}

impl Paid {
    /// For a search or a fetch, whose own credit covers the first [`PREPAID_BYTES`].
    pub(crate) fn new(shared: &Shared) -> Self {
        Self {
            credit: shared.reads.pool.try_take(0),
            prepaid: PREPAID_BYTES,
        }
    }

    /// Pays for so many bytes of a scan for series or a survey. Scans may fill only a part of the pool of reads.
    pub(crate) fn for_scan(shared: &Shared, bytes: usize) -> Result<Self, PortError> {
        let credit = shared.scans.pool.try_take(bytes as u64);
        Ok(Self {
            credit: Some(credit.ok_or_else(no_memory_for_series)?),
            prepaid: 0,
        })
    }

    /// Takes what is missing for so many bytes in all. Returns false if the pool cannot spare it.
    pub(crate) fn covers(&mut self, bytes: usize) -> bool {
        let held = self.credit.as_ref().map_or(0, Credit::bytes);
        let missing = (bytes as u64).saturating_sub(self.prepaid + held);
        missing == 0
            || self
                .credit
                .as_mut()
                .is_some_and(|credit| credit.try_grow(missing))
    }

    /// Takes or returns credit, so that it pays for so many bytes of a scan.
    pub(crate) fn resize(&mut self, bytes: usize) -> Result<(), PortError> {
        if let Some(credit) = &mut self.credit {
            credit.shrink_to((bytes as u64).saturating_sub(self.prepaid));
        }
        self.covers(bytes)
            .then_some(())
            .ok_or_else(no_memory_for_series)
    }
}

/// Takes the credit with which a query or a reader begins, and waits for it until then.
pub(crate) async fn admit(
    shared: &Shared,
    tenant: &TenantId,
    bytes: u64,
    until: Instant,
) -> Result<Credit, PortError> {
    let credit = shared.reads.admit(tenant, bytes, until).await;
    credit.ok_or_else(|| {
        let message =
            "no memory credit left for a query: try again, or give the node more `--memory`";
        PortError::unavailable("memory", message, PRESSURE_RETRY_MS).with_tenant(tenant)
    })
}

fn no_memory_for_series() -> PortError {
    let message = "no memory left for these series: try again, ask for fewer series or steps, \
         or give the node more `--memory`";
    PortError::unavailable("memory", message, PRESSURE_RETRY_MS)
}
