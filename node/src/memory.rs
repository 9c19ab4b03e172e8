//! Divides the memory of a node into budgets.

use spandrel_storage::block::limits::{COLUMN_CACHE_BYTES, SUMMARY_CACHE_BYTES};

/// A mebibyte in bytes.
pub const MIB: u64 = 1 << 20;
/// Bytes for the page cache of the journal, and as many for the page cache of the blocks.
pub const STORE_CACHE_BYTES: u64 = 24 * MIB;
/// Bytes for decoded journal frames.
pub const FRAME_CACHE_BYTES: u64 = 16 * MIB;
/// Bytes for everything without a budget of its own: the index writer, page builders, filters, the runtime. Measured in
/// addition to the credit, caches included: 281 MiB with the default policy at 296,000 spans/s, 252 MiB with everything
/// kept at 159,000. With 208 MiB here, a node that kept everything beside other work used 476 MiB in total, 4 below the
/// limit.
const UNBUDGETED_BYTES: u64 = 224 * MIB;
/// Bytes that are not available as credit.
const FIXED_BYTES: u64 = 2 * STORE_CACHE_BYTES
    + FRAME_CACHE_BYTES
    + (SUMMARY_CACHE_BYTES + COLUMN_CACHE_BYTES) as u64
    + UNBUDGETED_BYTES;
/// Memory limit of a node in bytes, unless a setting or a large container gives another.
pub const DEFAULT_MEMORY_BYTES: u64 = 480 * MIB;
/// Least memory limit of a node in bytes.
pub const MIN_MEMORY_BYTES: u64 = FIXED_BYTES + 64 * MIB;
/// Bytes for the filters that find attribute values in journal frames, at the least memory limit: 180,000 varied spans.
/// They are among the unbudgeted bytes.
const LEAST_FILTER_BYTES: u64 = 4 * MIB;
/// One part in this many of the memory above the least limit is for more of them: by default, as many as the spans that
/// arrive at full rate while their traces are open.
const FILTER_SHARE: u64 = 4;
/// Most bytes for filters: 3 million spans.
const MOST_FILTER_BYTES: u64 = 64 * MIB;

/// The credit for spans, open traces and queries with this memory limit, in bytes.
#[must_use]
pub fn credit_bytes(memory_bytes: u64) -> u64 {
    let further_filters = filter_bytes(memory_bytes) - LEAST_FILTER_BYTES;
    memory_bytes.saturating_sub(FIXED_BYTES + further_filters)
}

/// The memory for the filters of journal frames with this memory limit, in bytes.
#[must_use]
pub fn filter_bytes(memory_bytes: u64) -> u64 {
    let more = memory_bytes.saturating_sub(MIN_MEMORY_BYTES) / FILTER_SHARE;
    (LEAST_FILTER_BYTES + more).min(MOST_FILTER_BYTES)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The documents and the error message of the setting have this number.
    #[test]
    fn a_node_needs_368_mib() {
        assert_eq!(MIN_MEMORY_BYTES, 368 * MIB);
        assert_eq!(credit_bytes(MIN_MEMORY_BYTES), 64 * MIB);
    }
}
