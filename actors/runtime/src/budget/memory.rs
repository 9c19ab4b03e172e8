//! Divides the memory of a node. Every part follows from the size of the credit pool.

use crate::limits::{
    BLOCK_FILTER_BYTES, BUFFERED_CONNECTION_BYTES, BUFFERED_CONNECTIONS, CACHE_GROWTH_SHARE,
    DEFAULT_CREDIT_BYTES, FIXED_BYTES, JOURNAL_FILTER_SHARE, LEAST_CREDIT_BYTES,
    LEAST_JOURNAL_FILTER_BYTES, MOST_JOURNAL_FILTER_BYTES, PAID_CONNECTION_BYTES,
    PAID_CONNECTIONS_PERCENT,
};

/// The parts whose memory grows above the default limit. Each number is a share of that growth, in `SHARES`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Cache {
    /// The filters of sealed blocks. They get half, because a block without one costs a read in every lookup.
    BlockFilters,
    /// The pages of block files.
    BlockPages,
    Columns,
    Summaries,
    /// Decoded frames of the journal.
    Frames,
    Series,
    /// The open segments of the search index.
    Segments,
    /// The buffers of the connections of exporters.
    Connections,
    /// The pieces of archives that queries have read.
    ArchivePieces,
    /// The decoded heads of archives.
    ArchiveHeads,
}

impl Cache {
    const SHARES: u64 = 32;

    fn share(self) -> u64 {
        match self {
            Self::BlockFilters => 16,
            Self::Connections => 4,
            Self::BlockPages | Self::Columns | Self::Frames | Self::ArchivePieces => 2,
            Self::Summaries | Self::Series | Self::Segments | Self::ArchiveHeads => 1,
        }
    }
}

/// The memory of a node.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct MemoryBudget {
    /// The credit for spans, open traces, queries and further connections.
    pub credit_bytes: u64,
}

impl MemoryBudget {
    /// The largest budget within a memory limit.
    pub fn within(memory_bytes: u64) -> Self {
        let too_large = Self::least(|budget| budget.total_bytes() > memory_bytes);
        let credit_bytes = too_large.credit_bytes.saturating_sub(1);
        Self { credit_bytes }
    }

    /// The smallest budget that is enough. Every larger one must be enough too.
    pub fn least(is_enough: impl Fn(Self) -> bool) -> Self {
        // Far beyond any machine, and small enough that no sum overflows.
        let (mut low, mut high) = (0, 1 << 56);
        while low < high {
            let credit_bytes = u64::midpoint(low, high);
            if is_enough(Self { credit_bytes }) {
                high = credit_bytes;
            } else {
                low = credit_bytes + 1;
            }
        }
        Self { credit_bytes: low }
    }

    /// The memory limit that has room for this budget.
    pub fn total_bytes(self) -> u64 {
        let further_filters = self.journal_filter_bytes() - LEAST_JOURNAL_FILTER_BYTES;
        FIXED_BYTES + further_filters + self.growth_bytes() + self.credit_bytes
    }

    /// The memory for the filters that find attribute values in journal frames.
    pub fn journal_filter_bytes(self) -> u64 {
        let more = self.credit_bytes.saturating_sub(LEAST_CREDIT_BYTES) / JOURNAL_FILTER_SHARE;
        (LEAST_JOURNAL_FILTER_BYTES + more).min(MOST_JOURNAL_FILTER_BYTES)
    }

    /// What all caches have in addition to their sizes under the default limit.
    pub fn growth_bytes(self) -> u64 {
        self.credit_bytes.saturating_sub(DEFAULT_CREDIT_BYTES) / CACHE_GROWTH_SHARE
    }

    /// The bytes of a cache that has `default_bytes` under the default limit.
    pub fn grown(self, cache: Cache, default_bytes: usize) -> usize {
        let more = usize::try_from(self.growth_of(cache)).unwrap_or(usize::MAX);
        default_bytes.saturating_add(more)
    }

    /// The memory for the filters of blocks.
    pub fn block_filter_bytes(self) -> usize {
        self.grown(Cache::BlockFilters, BLOCK_FILTER_BYTES)
    }

    /// The connections of exporters that need no credit, and keep their buffers between requests.
    pub fn buffered_exporters(self) -> u64 {
        BUFFERED_CONNECTIONS + self.growth_of(Cache::Connections) / BUFFERED_CONNECTION_BYTES
    }

    /// The further connections, of all listeners together, that may take credit.
    pub fn paid_connections(self) -> u64 {
        self.credit_bytes / 100 * PAID_CONNECTIONS_PERCENT / PAID_CONNECTION_BYTES
    }

    fn growth_of(self, cache: Cache) -> u64 {
        self.growth_bytes() / Cache::SHARES * cache.share()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::limits::{DEFAULT_MEMORY_BYTES, MIB, MIN_MEMORY_BYTES};

    const CACHES: [Cache; 10] = [
        Cache::BlockFilters,
        Cache::BlockPages,
        Cache::Columns,
        Cache::Summaries,
        Cache::Frames,
        Cache::Series,
        Cache::Segments,
        Cache::Connections,
        Cache::ArchivePieces,
        Cache::ArchiveHeads,
    ];

    /// The documents and the error message of the setting have these numbers.
    #[test]
    fn the_least_and_the_default_memory_are_divided_as_documented() {
        assert_eq!(MIN_MEMORY_BYTES, 368 * MIB);
        let least = MemoryBudget::within(MIN_MEMORY_BYTES);
        assert_eq!(least.credit_bytes, 64 * MIB);
        let usual = MemoryBudget::within(DEFAULT_MEMORY_BYTES);
        assert_eq!(usual.credit_bytes, 148 * MIB);
        assert_eq!(usual.journal_filter_bytes(), 32 * MIB);
        assert_eq!(usual.growth_bytes(), 0);
        assert!(usual.buffered_exporters() + usual.paid_connections() >= 3_000);
    }

    #[test]
    fn credit_and_caches_grow_and_stay_within_the_memory() {
        let mut before = MemoryBudget::within(DEFAULT_MEMORY_BYTES);
        for memory_bytes in [481, 512, 608, 1_024, 8_192, 1 << 20].map(|mib| mib * MIB) {
            let budget = MemoryBudget::within(memory_bytes);
            assert!(budget.credit_bytes > before.credit_bytes);
            for cache in CACHES {
                assert!(budget.grown(cache, 0) > before.grown(cache, 0), "{cache:?}");
            }
            let caches: usize = CACHES.map(|cache| budget.grown(cache, 0)).iter().sum();
            let filters = budget.journal_filter_bytes() - LEAST_JOURNAL_FILTER_BYTES;
            let used = FIXED_BYTES + filters + caches as u64 + budget.credit_bytes;
            assert!((memory_bytes - 64..=memory_bytes).contains(&used), "{used}");
            before = budget;
        }
    }
}
