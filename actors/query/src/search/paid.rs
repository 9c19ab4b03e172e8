//! Credit for memory that grows while a search runs.

use std::sync::Arc;

use spandrel_model::credit::{Credit, CreditPool};

use crate::limits::PREPAID_BYTES;

/// The credit for one use of memory. The credit of the query covers the first [`PREPAID_BYTES`].
pub(crate) struct Paid(Option<Credit>);

impl Paid {
    pub(crate) fn new(pool: &Arc<CreditPool>) -> Self {
        Self(pool.try_take(0))
    }

    /// Takes what is missing for so many bytes in all. Returns false if the pool cannot spare it.
    pub(crate) fn covers(&mut self, bytes: usize) -> bool {
        let held = self.0.as_ref().map_or(0, Credit::bytes);
        let missing = (bytes as u64).saturating_sub(PREPAID_BYTES + held);
        missing == 0 || self.0.as_mut().is_some_and(|one| one.try_expand(missing))
    }
}
