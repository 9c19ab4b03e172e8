//! The use of the credit pool, for checkers that compare it with their own count.

use spandrel_runtime::{Gauges, Shared};

/// The credit pool and its use, in bytes. Requests and queries hold everything that entries, counts and the linker do not.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct CreditAccount {
    /// Size of the pool.
    pub capacity: u64,
    /// Highest use so far.
    pub peak: u64,
    /// Current use.
    pub used: u64,
    /// Credit that the shards hold for their entries.
    pub held_by_entries: u64,
    /// Credit for the table of counts and the totals.
    pub held_by_counts: u64,
    /// Credit for the jobs, announcements and links of the linker.
    pub held_by_linker: u64,
    /// Memory that the entries take.
    pub entry_bytes: u64,
}

impl CreditAccount {
    pub(crate) fn of(shared: &Shared) -> Self {
        let (pool, gauges) = (&shared.pool, &shared.gauges);
        Self {
            capacity: pool.capacity(),
            peak: pool.peak(),
            used: pool.used(),
            held_by_entries: Gauges::total(&gauges.entry_credit),
            held_by_counts: shared.counts.credit_bytes(),
            held_by_linker: shared.flows.credit_bytes(),
            entry_bytes: Gauges::total(&gauges.entry_bytes),
        }
    }
}
