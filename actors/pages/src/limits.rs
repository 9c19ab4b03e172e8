//! Limits of this crate, each with its unit and reason.

/// Maximum number of records between the oldest kept trace that waits for a page and the oldest open trace of the
/// shard: a restart must replay them. From there on pages are written even if they are not full, and merged into full
/// ones when their bucket is sealed. About 3 s at 200,000 spans a second.
pub const PAGE_MAX_RECORDS: u64 = 600;
/// The span bytes of a paging job are at most this part of the credit pool's size, in 1/256: a small node has small jobs.
pub const PAGING_SHARE_256: u64 = 24;
/// Milliseconds after which traces that could not be written are tried again. Other traces are written meanwhile.
pub const PAGING_RETRY_MS: u64 = 1_000;
/// Most spans of a trace that a commit reads again to count them, while other commits wait. A larger trace counts the rows of
/// its fragments, from which the pager and the copier have removed the spans that were stored already.
pub const MAX_RECOUNTED_SPANS: u64 = 100_000;
/// Summaries that are collected in memory for a segment of the index. Smaller segments cost 2 to 3 times the CPU per
/// trace (measured).
pub const INDEX_STEP_SUMMARIES: usize = 10_000;
/// Milliseconds after which summaries are indexed though they do not fill a segment. So the lag of a quiet node's index tells
/// whether its indexer works, at the cost of 30 small segments an hour.
pub const INDEX_MAX_WAIT_MS: u64 = 120_000;
/// Spans whose values are added to the value index in one step: about 20 ms of processor time.
pub const VALUE_STEP_SPANS: u64 = 50_000;
/// Spans of older buckets whose values are added between two ticks of the indexer, half a second: a twentieth of a core.
pub const OLD_VALUE_SPANS: u64 = 50_000;
/// Frames of the journal that get their filter of values between two ticks of the indexer, after a start: a twentieth of a
/// core.
pub const FILLED_FRAMES: usize = 64;
/// Number of attribute keys in the metric of those with the most values.
pub const TOP_ATTRIBUTES: usize = 20;
/// Milliseconds after which a bucket is compared with other nodes again, so that damage is found within a day.
pub const COMPARE_EVERY_MS: u64 = 24 * 3_600 * 1_000;
/// Milliseconds until a comparison that failed or found differences is repeated.
pub const COMPARE_RETRY_MS: u64 = 600_000;
/// Milliseconds between two searches for buckets to compare, and between two requests to a node that is not ready.
pub const COMPARE_TICK_MS: u64 = 5_000;
/// Number of times that a request to a node that is not ready is repeated: the node may have to count a block with an
/// hour of spans first.
pub const COMPARE_RETRIES: u32 = 240;
/// Maximum number of times that a bucket is counted and compared in a row, while each round finds missing spans.
pub const COMPARE_ROUNDS: u32 = 3;
/// Number of inventories that are cached: for the bucket that this node compares, and for those that other nodes
/// compare.
pub const MAX_CACHED_INVENTORIES: usize = 4;
/// Milliseconds for which an inventory is used for comparisons. The next daily comparison must read the pages again,
/// because damage does not change the version of a block.
pub const INVENTORY_MAX_AGE_MS: u64 = 3_600 * 1_000;
/// Maximum number of slices in an inventory: about 10 MB of memory. A bucket with more is not compared.
pub const MAX_INVENTORY_SLICES: usize = 100_000;
/// Slices in one response: about 300 KB with the longest tenant names.
pub const INVENTORY_SLICES_PER_RESPONSE: usize = 2_000;
/// Traces in one request or response. For each, the node reads at least one page, which takes some milliseconds on a
/// slow disk.
pub const INVENTORY_TRACES: usize = 64;
/// Requests about inventories that a node handles at the same time.
pub const MAX_INVENTORY_REQUESTS: usize = 2;
/// Milliseconds between two searches of the copier for data that this node should hold.
pub const COPY_TICK_MS: u64 = 2_000;
/// Milliseconds until a holder that refused a bucket is queried for it again. Usually it must still write a page.
pub const COPY_RETRY_MS: u64 = 5_000;
/// Milliseconds for which a node goes on reporting a lost block after it has withdrawn as its holder: longer than a query that
/// was planned before usually lasts.
pub const WITHDRAWN_GRACE_MS: u64 = 15_000;
/// Maximum size of one part of a copy in bytes: several times the largest packed page.
pub const MAX_COPY_PART_BYTES: u64 = 256 << 20;
/// Memory credit in bytes for building a part: its pages (4 MiB and a page), their packed form, and the columns of two pages.
pub const COPY_CREDIT_BYTES: u64 = 16 << 20;
/// Milliseconds for which a copy waits for memory, the index or its holder before the node turns to another one.
pub const COPY_PATIENCE_MS: u64 = 120_000;
/// Milliseconds between two checks whether the index has caught up with a copy.
pub const COPY_INDEX_WAIT_MS: u64 = 100;
/// Milliseconds until a copy asks its holder again for a part that did not come.
pub const COPY_RESUME_MS: u64 = 1_000;
/// Milliseconds between two questions for hours on fuller disks, while there are none.
pub const MOVE_POLL_MS: u64 = 30_000;
/// Milliseconds in which both nodes of a move must have counted the hour: that of a busy node takes some minutes.
pub const RELEASE_PATIENCE_MS: u64 = 3_600_000;
/// Milliseconds for which a node keeps a block after it has given it to another: longer than a query that was planned before
/// may last.
pub const RELEASED_GRACE_MS: u64 = 60_000;
/// Maximum time in milliseconds in which a holder produces a piece: it reads up to 16 pages.
pub const COPY_DEADLINE_MS: u64 = 4_000;
/// Milliseconds that the copier waits for a piece.
pub const COPY_CALL_MS: u64 = 5_000;
/// Copies that a node makes at once, and that it serves at once, unless its cores allow more: one uses the processor while
/// the other waits for a disk or the network.
pub const MIN_COPIES_AT_ONCE: usize = 2;
/// Number of summaries not yet indexed at which copying pauses: about 20 MB of memory.
pub const COPY_MAX_UNINDEXED: usize = 20_000;
/// Milliseconds after which a node that is down is considered lost, and other nodes copy the data that it held.
pub const LOST_AFTER_MS: u64 = 600_000;
/// Bytes of pages at which a shipment is closed. It contains several pages, which the follower commits together.
pub const SHIPMENT_BYTES: usize = 4 << 20;
/// Maximum size of a shipment in bytes: several times the largest page that the pager builds.
pub const MAX_SHIPMENT_BYTES: u64 = 64 << 20;
/// Bytes in one piece of a shipment or of a copied part: half of the limit for a message between nodes.
pub const PAGES_PIECE_BYTES: usize = 512 * 1024;
/// Maximum number of shipments in the queue for one follower. It builds the pages of further ones itself.
pub const MAX_QUEUED_SHIPMENTS: usize = 16;
/// Milliseconds that the primary waits for the response to a piece. After the last piece, the follower commits the
/// pages first.
pub const SHIPMENT_CALL_MS: u64 = 10_000;
/// Milliseconds that a follower waits until it has applied all records of a shipment. It learns their commit position
/// within the sum of `REPLICATION_NOTICE_MS` and `FOLLOW_STEP_MS` (`actors/shards/src/limits.rs`).
pub const SHIPMENT_APPLY_WAIT_MS: u64 = 2_000;
/// Milliseconds between two checks whether it has.
pub const SHIPMENT_RETRY_MS: u64 = 50;
/// Additional milliseconds that a follower waits for the pages of a primary before it builds them itself.
pub const SHIPMENT_GRACE_MS: u64 = 10_000;
/// Milliseconds between two attempts to find the earlier spans of a migrated block's traces, while a holder is down.
pub const EARLIER_PARTS_PAUSE_MS: u64 = 1_000;
/// Most milliseconds between two attempts to migrate a block, while the disk fails or is full.
pub const MAX_EXAMINING_PAUSE_MS: u64 = 60_000;
/// Erased traces that are looked up at once: their locations are in memory together.
pub const ERASED_LOOKUPS: usize = 1_000;
/// The pause before a block that was written again looks whether its copy or comparison has ended.
pub(crate) const BUSY_BLOCK_PAUSE: std::time::Duration = std::time::Duration::from_millis(250);
