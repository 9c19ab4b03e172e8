//! Credit for memory that grows while a query runs.

use std::sync::Arc;

use spandrel_model::credit::{Credit, CreditPool};
use spandrel_model::error::PortError;
use spandrel_runtime::Shared;
use spandrel_runtime::limits::PRESSURE_RETRY_MS;

use crate::limits::PREPAID_BYTES;

/// The credit for one use of memory.
#[derive(Debug)]
pub(crate) struct Paid {
    credit: Option<Credit>,
    /// The bytes that the credit of the query covers.
    prepaid: u64,
    grow: fn(&mut Credit, u64) -> bool,
}

impl Paid {
    /// For a search or a fetch, whose own credit covers the first [`PREPAID_BYTES`]. It leaves room for spans.
    pub(crate) fn new(pool: &Arc<CreditPool>) -> Self {
        Self {
            credit: pool.try_take(0),
            prepaid: PREPAID_BYTES,
            grow: Credit::try_expand,
        }
    }

    /// Pays for so many bytes of a scan for series or a survey. Scans have a pool of their own, and may fill it.
    pub(crate) fn for_scan(shared: &Shared, bytes: usize) -> Result<Self, PortError> {
        let credit = shared.scans.pool.try_take(bytes as u64);
        Ok(Self {
            credit: Some(credit.ok_or_else(no_memory_for_series)?),
            prepaid: 0,
            grow: Credit::try_grow,
        })
    }

    /// Takes what is missing for so many bytes in all. Returns false if the pool cannot spare it.
    pub(crate) fn covers(&mut self, bytes: usize) -> bool {
        let (held, grow) = (self.credit.as_ref().map_or(0, Credit::bytes), self.grow);
        let missing = (bytes as u64).saturating_sub(self.prepaid + held);
        missing == 0 || self.credit.as_mut().is_some_and(|one| grow(one, missing))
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

pub(crate) fn no_memory_for_series() -> PortError {
    let message = "no memory left for these series: try again, ask for fewer series or steps, \
         or give the node more `--memory`";
    PortError::unavailable("memory", message, PRESSURE_RETRY_MS)
}
