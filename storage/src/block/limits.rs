//! The limits of block files, each with its unit and reason.

/// Bytes of a page's chunk: with its key it just fits redb's page of 16 KiB. Storing whole pages as single values
/// took half as much disk again, because redb rounds them up to a power of two (measured).
pub const CHUNK_BYTES: usize = 16_300;
/// Bytes of a row of the stored filter: 62 blocks of 64 bytes. With its key and checksum it fits redb's page of 4
/// KiB.
pub const FILTER_ROW_BYTES: usize = 62 * 64;
/// Most locators in a leaf page of redb (4 KiB): each has a key of 28 bytes, a value of at least five, and an end
/// offset.
pub const LEAF_LOCATORS: usize = 4_096 / 37;
/// Locators from which a table costs more than runs: a commit of 500 traces then writes 2.9 KB for each (measured).
pub const TABLE_LOCATORS: u64 = 32_768;
/// Most bytes of a chunk of a run of locators: with its key it just fits redb's page of 4 KiB.
pub const LOCATOR_CHUNK_BYTES: usize = 4_050;
/// Bits for each entry in the filter of a run: about one other trace in a hundred passes it.
pub const RUN_FILTER_BITS: u64 = 10;
/// A seal leaves the oldest run of locators alone if it is so many times as large as the others together.
pub const SETTLED_RUN_RATIO: u64 = 16;
/// Most tenants in a leaf page: each has a name of at least one byte, a number of two, and an end offset.
pub const LEAF_TENANTS: usize = 4_096 / 7;
/// Bits of the filter per trace: with seven bits set in one block of 512, one unknown trace in about 60 is looked up
/// in vain.
pub const FILTER_BITS_PER_TRACE: usize = 11;
/// Capacity of the first layer of a growing filter, in traces; each further layer holds four times as many.
pub const FIRST_FILTER_LAYER_TRACES: usize = 4_096;
/// Most summaries in a stored batch: larger batches hardly compress better, and reading a single summary would take
/// longer.
pub const SUMMARY_BATCH: usize = 128;
/// Most bytes of a batch of summaries before compression: enough for 128 of the largest size.
pub const MAX_SUMMARY_BATCH_BYTES: usize = 64 << 20;
/// Most pages that are read for one part of an export: with a few fragments from each, that takes some hundred
/// milliseconds.
pub const EXPORT_PAGES: usize = 16;
/// Bytes of finished pages at which a part of an export is complete; it includes the whole page that reaches them.
pub const EXPORT_BYTES: usize = 4 << 20;
/// Number of spans as which a smaller page counts when attributes are hashed: opening a page takes as long as hashing so
/// many.
pub const SMALL_PAGE_SPANS: u64 = 200;
/// Pages that a seal builds in one transaction: their locators take up to 10 MB of memory meanwhile.
pub const SEAL_STEP_PAGES: usize = 16;
/// Most tenants of one block: their numbers are 16 bits wide and the cluster has at most 10,000.
pub const MAX_BLOCK_TENANTS: usize = 65_535;
/// Smallest limit for open files: the current bucket, the one before it, and those of a query.
pub const MIN_OPEN_FILES: usize = 4;
/// Smallest cache of an open file, in bytes; redb also works without one, but slowly.
pub const MIN_FILE_CACHE_BYTES: usize = 64 << 10;
/// Files that may get a writer's share of the cache at once: the current bucket and the one before it.
pub const WRITER_SHARES: usize = 2;
/// Cache for decompressed batches of summaries, in bytes: about 200 batches of 40 KB, which have 25,000 traces.
pub const SUMMARY_CACHE_BYTES: usize = 8 << 20;
/// Cache for decompressed page columns, in bytes. The columns for the matching spans of a search take about 60 KB per
/// page of 5,000 spans, so 130 pages fit.
pub const COLUMN_CACHE_BYTES: usize = 8 << 20;
/// Most summaries that one call returns.
pub const MAX_SUMMARIES: usize = 100_000;
/// Slices of a tenant's traces in one shard: with 64 shards, a difference among a million traces is narrowed down to
/// a thousand.
pub const INVENTORY_SLICES: u8 = 16;
/// Fewest spans of a page that gets sums. A smaller one is quick to read, and is merged when its block is sealed.
pub(crate) const MIN_SUMMED_SPANS: u32 = 256;
/// The sums of a page take at most its bytes divided by this. With locators and indexes, that is under 5 % of the disk.
pub(crate) const SUMS_PAGE_SHARE: usize = 16;
/// Bytes of sums in one row: with its key and checksum, it fits redb's page of 4 KiB.
pub(crate) const SUMS_ROW_BYTES: usize = 4_060;
/// Passes over what a block has gained while it is written again, before commits must wait for the rest. Each is far shorter
/// than the one before.
pub const REWRITE_PASSES: u32 = 4;
/// Summaries that one step of such a pass compares: about 1 KB each.
pub const REWRITE_STEP_SUMMARIES: usize = 2_000;
/// Lookups in a row that find no further shard of a block, before the rest of its tenants is left out. One of 64 shards is
/// then overlooked in one block of 3,000.
pub(crate) const FRUITLESS_SHARD_LOOKUPS: usize = 512;
/// Fragments of a trace that are compared with new spans without a look at the times of their pages.
pub(crate) const FEW_FRAGMENTS: usize = 4;
/// Hashes of spans that a count holds at once: 8 MB. Traces with more are counted in several passes.
pub(crate) const MAX_COUNTED_HASHES: u64 = 1 << 20;
