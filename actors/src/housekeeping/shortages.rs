//! Works out, from what the housekeeper measures, how much credit, memory for filters and journal a node would need.

use std::sync::atomic::Ordering;

use spandrel_model::ids::UnixNanos;
use spandrel_runtime::budget::memory::MemoryBudget;
use spandrel_runtime::{Enough, Shared, Shortage};

use crate::limits::{CREDIT_NEED_ROUNDS, NEED_MARGIN_PERCENT, PRESSURE_RELEASE_PERCENT};

/// Follows the credit that open traces would hold if none were decided early.
#[derive(Debug, Default)]
pub(crate) struct CreditNeed {
    /// A moving average of the byte-seconds that early decisions save in a second. By Little's law, those are bytes.
    saved_bytes: u64,
}

impl CreditNeed {
    /// Takes the measurements of the last second, and notes a shortage.
    pub(crate) fn watch(&mut self, shared: &Shared) {
        let (gauges, pool) = (&shared.gauges, &shared.pool);
        let saved = gauges.saved_byte_seconds.swap(0, Ordering::Relaxed);
        self.saved_bytes -= self.saved_bytes.div_ceil(CREDIT_NEED_ROUNDS);
        self.saved_bytes += saved / CREDIT_NEED_ROUNDS;
        let refused = gauges.refused_bytes.swap(0, Ordering::Relaxed);
        if shared.pressure.own() >= 2 || refused > 0 {
            // Clients repeat refused requests, and may announce any size.
            let wanted = pool.used() + self.saved_bytes + refused.min(pool.capacity());
            let credit_bytes = wanted.max(pool.capacity()) / PRESSURE_RELEASE_PERCENT * 100;
            let enough = Enough::memory(MemoryBudget { credit_bytes });
            shared.bounds.note(Shortage::Credit, enough);
        }
    }
}

/// Notes a shortage if the filters of some blocks are read from disk.
pub(crate) fn watch_block_filters(shared: &Shared) {
    let needed = shared.storage.blocks.all_filter_bytes();
    if let Some(enough) = memory_for_filters(shared.memory(), needed) {
        shared.bounds.note(Shortage::BlockFilters, enough);
    }
}

fn memory_for_filters(memory: MemoryBudget, needed: usize) -> Option<Enough> {
    let fits =
        |memory: MemoryBudget| memory.block_filter_bytes() as u64 >= with_margin(needed as u64);
    (needed > memory.block_filter_bytes()).then(|| Enough::memory(MemoryBudget::least(fits)))
}

/// The size of a journal that holds the window, if `bytes` hold `held_nanos` of it.
pub(crate) fn journal_for_window(bytes: u64, held_nanos: u64, window_nanos: u64) -> Enough {
    let held_nanos = held_nanos.min(window_nanos).max(UnixNanos::PER_SECOND);
    let needed = u128::from(bytes) * u128::from(window_nanos) / u128::from(held_nanos);
    Enough::journal(with_margin(u64::try_from(needed).unwrap_or(u64::MAX)))
}

fn with_margin(bytes: u64) -> u64 {
    bytes.saturating_add(bytes / 100 * NEED_MARGIN_PERCENT)
}

#[cfg(test)]
mod tests {
    use spandrel_model::amount::parse_size;
    use spandrel_runtime::Bounds;
    use spandrel_runtime::limits::DEFAULT_MEMORY_BYTES;

    use super::*;

    fn advised_bytes(enough: Enough) -> u64 {
        let bounds = Bounds::default();
        bounds.note(Shortage::Journal, enough);
        parse_size(&bounds.current()[0].enough).unwrap()
    }

    #[test]
    fn a_journal_that_holds_a_sixth_of_its_window_needs_six_times_its_size() {
        let minute = 60 * UnixNanos::PER_SECOND;
        let advised = advised_bytes(journal_for_window(10 << 30, 10 * minute, 60 * minute));
        assert!((60 << 30..=90 << 30).contains(&advised), "{advised}");
    }

    #[test]
    fn the_advised_memory_holds_all_filters() {
        let usual = MemoryBudget::within(DEFAULT_MEMORY_BYTES);
        assert_eq!(memory_for_filters(usual, 64 << 20), None);
        for needed in [65 << 20, 2 << 30] {
            let advised = advised_bytes(memory_for_filters(usual, needed).unwrap());
            let larger = MemoryBudget::within(advised);
            assert_eq!(memory_for_filters(larger, needed), None);
            assert!(larger.block_filter_bytes() < 2 * needed);
        }
    }
}
