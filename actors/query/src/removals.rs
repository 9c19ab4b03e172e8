//! Repeats the work of a query on one node if a block was removed under it.
//!
//! The archives have the spans of a moved block, and the coordinator reads them afterwards. So a result that merely
//! lacks these spans stands. It must not stand if the removal has caused a failure, or if a new block of the same bucket
//! may have answered for the old one.

use spandrel_model::error::PortError;
use spandrel_runtime::limits::PRESSURE_RETRY_MS;
use spandrel_runtime::{RemovalMark, Shared};

use crate::limits::REMOVAL_ATTEMPTS;

/// The code of the error for a trace whose block was removed while it was read. Its reader then looks it up again.
pub(crate) const BLOCK_REMOVED: &str = "block_removed";

pub(crate) fn block_removed() -> PortError {
    let message = "a block was removed while it was read, because its hour has moved or expired";
    PortError::unavailable(BLOCK_REMOVED, message, PRESSURE_RETRY_MS)
}

/// The attempts at one piece of work.
pub(crate) struct Attempts<'a> {
    shared: &'a Shared,
    /// The start of the running attempt.
    mark: RemovalMark,
    left: usize,
}

impl<'a> Attempts<'a> {
    pub(crate) fn begin(shared: &'a Shared) -> Self {
        Self {
            mark: shared.storage.removals.mark(),
            shared,
            left: REMOVAL_ATTEMPTS,
        }
    }

    /// The start of the running attempt.
    pub(crate) fn mark(&self) -> RemovalMark {
        self.mark
    }

    /// Ends an attempt, and says whether another one must follow. `is_suspect`: any removal may have spoilt its result.
    pub(crate) fn must_repeat(&mut self, is_suspect: bool) -> Result<bool, PortError> {
        let storage = &self.shared.storage;
        let now = storage.removals.mark();
        let removed = storage.removals.since(self.mark);
        let is_spoilt = |bucket| is_suspect || storage.blocks.has_file(bucket);
        if !removed.into_iter().any(is_spoilt) {
            return Ok(false);
        }
        (self.mark, self.left) = (now, self.left.saturating_sub(1));
        (self.left > 0).then_some(true).ok_or_else(block_removed)
    }
}
