//! Pays for the memory of a query for series.

use spandrel_model::credit::Credit;
use spandrel_model::error::PortError;
use spandrel_runtime::Shared;
use spandrel_runtime::limits::PRESSURE_RETRY_MS;

/// Credit that follows the size of some data.
#[derive(Debug)]
pub(crate) struct Memory(Credit);

impl Memory {
    /// Takes credit for so many bytes.
    pub(crate) fn new(shared: &Shared, bytes: usize) -> Result<Self, PortError> {
        let credit = shared.scans.pool.try_take(bytes as u64);
        credit.map(Self).ok_or_else(exhausted)
    }

    /// Takes or returns credit, so that it pays for so many bytes.
    pub(crate) fn resize(&mut self, bytes: usize) -> Result<(), PortError> {
        self.0.shrink_to(bytes as u64);
        let more = bytes as u64 - self.0.bytes();
        (more == 0 || self.0.try_grow(more))
            .then_some(())
            .ok_or_else(exhausted)
    }
}

fn exhausted() -> PortError {
    let message = "no memory left for these series: try again, ask for fewer series or steps, \
         or give the node more `--memory`";
    PortError::unavailable("memory", message, PRESSURE_RETRY_MS)
}
