//! Accounts for the memory of a request while it is unpacked, and refuses a request that needs too much.

use spandrel_model::credit::Credit;
use spandrel_model::error::PortError;

use crate::limits::NO_CREDIT_RETRY_MS;
use crate::server::error::ApiError;

/// The error for a request above the size limit.
pub(super) fn too_large(bytes: u64, most_bytes: usize) -> ApiError {
    let message = format!(
        "the request has {bytes} bytes or more and this node takes {most_bytes}: send smaller batches, or start it with \
         a larger --max-request-size"
    );
    ApiError::too_large(message, most_bytes)
}

/// The memory that a request uses, and its credit, part of which may have been taken in advance.
///
/// Invariant: the credit covers what is used.
#[derive(Debug)]
pub(super) struct Budget {
    credit: Credit,
    used: u64,
    /// The bytes that it would have used when it was last refused.
    wanted: u64,
}

impl Budget {
    /// A request with `used` bytes in memory.
    pub(super) fn new(credit: Credit, used: u64) -> Self {
        debug_assert!(credit.bytes() >= used, "memory without credit");
        Self {
            credit,
            used,
            wanted: 0,
        }
    }

    /// Uses `more` bytes. If the credit does not cover them, more is taken without waiting.
    pub(super) fn take(&mut self, more: u64) -> Result<(), ApiError> {
        let missing = (self.used + more).saturating_sub(self.credit.bytes());
        if missing > 0 && !self.credit.try_expand(missing) {
            self.wanted = self.used + more;
            return Err(self.refusal());
        }
        self.used += more;
        Ok(())
    }

    /// The error of the last [`Self::take`] that failed.
    pub(super) fn refusal(&self) -> ApiError {
        let message = "no memory is free for the request now";
        let never = self.credit.pool().never_fits(self.wanted);
        let for_now = || PortError::unavailable("no_credit", message, NO_CREDIT_RETRY_MS);
        never.unwrap_or_else(for_now).into()
    }

    /// Notes that no more than `used` bytes are left in memory. The credit stays, for what comes next.
    pub(super) fn keep(&mut self, used: u64) {
        self.used = self.used.min(used);
    }

    /// Bytes in memory.
    pub(super) fn used(&self) -> u64 {
        self.used
    }

    /// The credit for what is in memory. The rest returns to the pool.
    pub(super) fn into_credit(mut self) -> Credit {
        self.credit.shrink_to(self.used);
        self.credit
    }
}
