//! The limits of the value index, each with its unit and reason.

/// Texts with fewer bytes are hashed with their key: `200` and `true` occur under many keys, and without the key they
/// would find every page.
pub const SHORT_TEXT_BYTES: usize = 6;
/// Bits of a frame's filter for each hash: about one frame in a thousand is read in vain.
pub const FILTER_BITS: u64 = 16;
/// Most hashes in the filter of a frame, which then has 512 KiB. A frame usually has about 2,000; one with more than
/// this limit gets no filter and is read by every search.
pub const MAX_FILTER_HASHES: usize = 1 << 18;
/// Upper bits of a hash that a run keeps while its block grows: enough for 200 million spans in a block.
pub const HASH_BITS: u32 = 34;
/// Upper bits of a hash that the only run of a finished block keeps, beyond those that number its entries: a lookup
/// then finds one page in about 40 that lacks the value.
pub const FINISHED_HASH_BITS: u32 = 5;
/// Upper bits of a trace id's hash that an archive keeps, in about four bytes. With two billion archived traces, one
/// unknown id in 500 costs a request.
pub const ID_HASH_BITS: u32 = 40;
/// Trace ids of an archive that are encoded at a time: 4 MiB of memory.
pub const ID_RUN_STEP: usize = 1 << 18;
/// Binary logarithm of the most entries that a group usually has. A lookup reads a whole group, up to 5 KB, and a merge
/// sorts one in the processor's fastest cache.
pub const GROUP_ENTRIES_BITS: u32 = 11;
/// Most hashes of a page, which take 32 MiB while it is indexed. A full page has about 60,000; one with more than this
/// limit, of the largest traces, is inspected by every search.
pub const MAX_PAGE_HASHES: usize = 4 << 20;
/// Most distinct keys of a page, which take about 20 MB while it is indexed. A page usually has some hundred; one with
/// more than this limit is inspected by every search.
pub const MAX_PAGE_KEYS: usize = 1 << 18;
/// Most keys that a page leaves out with a marker entry for each: more than programs usually have. A flood of keys gets
/// no entries.
pub const MAX_MARKED_KEYS: usize = 256;
/// Keys that a node remembers for an hour, beside those within a limit: about 5 MB. The tenants share them equally.
pub const REMEMBERED_KEYS_OF_BLOCK: usize = 50_000;
/// Most of these for one tenant: each of its pages compares them all once there are more.
pub const MAX_REMEMBERED_KEYS: usize = 2_000;
/// Least of these for one tenant: enough to name its most common keys.
pub const MIN_REMEMBERED_KEYS: usize = 16;
/// Longest key whose name is remembered, in bytes. Those of OpenTelemetry's conventions have fewer than 100.
pub const MAX_REMEMBERED_KEY_BYTES: usize = 256;
/// Most bytes of the description at the end of a run: enough for 2^24 pages. A block has some thousand.
pub const MAX_DESCRIPTION_BYTES: u64 = 256 << 20;
/// Size at which the runs in memory of a block are merged into a file, in bytes: about 60 full pages. So much has to be
/// indexed again after a crash.
pub const MAX_MEMORY_BYTES: u64 = 4 << 20;
/// Most runs in memory of a block: each adds about 2 us to a lookup.
pub const MAX_MEMORY_RUNS: usize = 64;
/// Most files of runs that stay open: more than the hours of a week, and a quarter of the files that Linux allows a process
/// by default.
pub const MAX_OPEN_RUNS: usize = 256;
/// Number of files of similar size that are merged into one.
pub const MERGED_RUNS: u64 = 8;
