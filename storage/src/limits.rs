//! The limits of the storage, each with its unit and reason.

use spandrel_model::amount::SECONDS_PER_DAY;
use spandrel_model::ids::UnixNanos;

/// Decompression contexts that are kept for reuse, about 100 KB each: as many as queries and actors use at once on a
/// common machine.
pub const MAX_IDLE_DECOMPRESSORS: usize = 8;

// The journal.

/// Most bytes of a frame before compression. A frame usually has about 256 KiB, but the largest admitted request must
/// fit into one.
pub const MAX_FRAME_RAW_BYTES: usize = 128 << 20;
/// Binary logarithm of the places in zstd's table for frames, which then fits the processor's fastest cache. Level 1 would
/// take 14, and 8 % more time for frames that are 2 % smaller (measured).
pub const FRAME_HASH_BITS: u32 = 13;
/// Binary logarithm of the bytes that zstd looks back in a frame. Up to this size it finds matches with fewer branches, which
/// saves an eighth of its time (measured).
pub const FRAME_WINDOW_BITS: u32 = 18;
/// Most bytes of a compressed frame: incompressible bytes grow by far less than this margin.
pub const MAX_FRAME_BYTES: usize = MAX_FRAME_RAW_BYTES + (1 << 20);
/// Most bytes of the scan that is sent with a frame, so that followers need not scan it: three times what a frame of
/// common spans needs. A frame with a larger scan is sent without it.
pub const MAX_SCAN_BYTES: usize = 96 << 10;
/// Most bytes of the filter that is sent with a frame: twice what a frame of varied spans needs, and as much as still fits
/// a message between nodes. Without it, the next search for a rare value reads the frame.
pub const MAX_SENT_FILTER_BYTES: usize = 15 << 10;
/// Bytes of a frame's row in a slice file, header included. redb stores a value in a page of 2^k times 4 KiB; with
/// the page's own fields this just fits 16 KiB.
pub const FRAME_CHUNK_BYTES: usize = 16_300;
/// Bytes of a checkpoint in one row: with the page's own fields just under 64 KiB.
pub const CHECKPOINT_CHUNK_BYTES: usize = 65_000;
/// Most bytes of one shard's checkpoint.
pub const MAX_CHECKPOINT_BYTES: usize = 256 << 20;
/// Entries in a chunk of a sealed verdict index: about 10 bytes each, so that two chunks share a page of 4 KiB. Each late
/// trace reads and decodes a chunk.
pub const VERDICT_INDEX_CHUNK_ENTRIES: usize = 180;
/// Entries in a chunk of a sealed location index: about 4 bytes each; a lookup decodes one chunk.
pub const LOCATION_CHUNK_ENTRIES: usize = 1_024;
/// Most frames that one call of [`crate::journal::Journal::frames_after`] returns.
pub const MAX_FRAME_IDS: usize = 65_536;
/// Number of slice files that the budget for redb's caches is divided by; the oldest files are rarely read.
pub const CACHE_SHARES: usize = 64;
/// Smallest cache of one open redb file, in bytes: room for the inner pages of its trees.
pub const MIN_REDB_CACHE_BYTES: usize = 64 << 10;

// The disk.

/// Bytes of the file that lists failed syncs: about 150 names. When a process has more failed syncs than that before
/// it stops, the next start distrusts all files.
pub const SUSPICION_FILE_BYTES: usize = 8 << 10;
/// Most unreadable sectors of an open file: with more of them, the whole disk has failed.
pub const MAX_BAD_SECTORS: u32 = 64;
/// Bytes that are read and written at a time when a file is rewritten after a failed sync.
pub const REWRITE_CHUNK_BYTES: usize = 1 << 20;

// The journal's salvage.

/// Bytes of a damaged file that are searched at a time.
pub const SALVAGE_WINDOW_BYTES: usize = 4 << 20;
/// Bytes of recovered frames that are written in one transaction: redb holds about as much in memory.
pub const SALVAGE_COMMIT_BYTES: usize = 8 << 20;
/// Bytes of the page cache of the counts. Saves touch few pages, and the system caches the file for queries.
pub const COUNTS_CACHE_BYTES: usize = 2 << 20;
/// Bytes of a sheet of counts, compressed or not. Within the bounds of its rows it has less.
pub const MAX_SHEET_BYTES: usize = 32 << 20;
/// The zstd level of sheets: the current ones are written again every few seconds.
pub const SHEET_LEVEL: i32 = 1;
/// Minutes after the end of an hour at which its sum is written. Nearly all its spans have arrived by then.
pub const SUM_AFTER_MINUTES: u32 = 2;
/// Sums of hours in one save, each of 60 sheets: those of 10,000 tenants are written within half an hour.
pub const MAX_SUMS_PER_SAVE: usize = 64;
/// Sheets that one transaction deletes: it delays the next save.
pub const MAX_EXPIRED_SHEETS: usize = 4_096;
/// Nanoseconds for which a damaged store of counts stays for inspection: a day. It may have names of deleted tenants.
pub const DAMAGED_COUNTS_NANOS: u64 = SECONDS_PER_DAY * UnixNanos::PER_SECOND;
/// Gaps of an origin beyond which the oldest are joined: people read them in receipts.
pub const MAX_COUNT_GAPS: usize = 64;
/// Bytes of frames that one transaction copies when a slice is written again: few fsyncs, and little memory.
pub const REWRITE_STEP_BYTES: u64 = 2 << 20;
/// The zstd level of a frame that has lost the spans of erased traces: that of new frames.
pub const REWRITTEN_FRAME_LEVEL: i32 = 1;
