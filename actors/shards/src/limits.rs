//! Every bound of this crate, with its unit and its reason.

use spandrel_link::MAX_LINK_MESSAGE_BYTES;
use spandrel_model::limits::MAX_SPAN_BYTES;
use spandrel_raft::limits::MAX_SHARDS;
use spandrel_storage::limits::{MAX_SCAN_BYTES, MAX_SENT_FILTER_BYTES};

/// Assumed ratio of raw to compressed bytes of a frame that has not been opened yet (measured: 742 to 87).
pub const FRAME_RATIO: usize = 8;
/// Idle frame builders that an entry node keeps for later requests: as many as a common machine uses at once.
pub const MAX_IDLE_BUILDERS: usize = 4;
/// Raw bytes waiting for one node at which they are sent at once. Until then, spans of several requests wait to be sent
/// together.
pub const FORWARD_BYTES: usize = 4 * FRAME_RAW_BYTES;
/// Raw bytes from which on a primary journals a forwarded frame as it is. It packs the spans of smaller ones again,
/// together with other waiting spans, because frames are read one by one and small ones compress badly.
pub const FORWARDED_FRAME_BYTES: usize = 64 * 1024;
/// Raw bytes at which a journal frame is closed. Reading a frame of this size takes about 0.16 ms (measured).
pub const FRAME_RAW_BYTES: usize = 256 * 1024;
/// Raw bytes that the last frame of a build may reach, if that spares a small one. Each frame stores its resources again,
/// which can be a third of it.
pub const LAST_FRAME_RAW_BYTES: usize = 2 * FRAME_RAW_BYTES;
const _: () = assert!(LAST_FRAME_RAW_BYTES <= FRAME_RAW_BYTES + MAX_RECORD_BYTES);
/// Frames that may wait for the current commit: enough to keep the disk busy, few enough to bound the memory.
pub const MAX_READY_FRAMES: usize = 32;
/// Credit in bytes per span for the growth of its trace's entry: a row of 18 bytes, a class, some attributes.
pub const ENTRY_BYTES_PER_SPAN: u64 = 96;
/// Credit in bytes per trace of a request for the growth of its shard: an entry without its rows.
pub const ENTRY_BYTES_PER_TRACE: u64 = 512;
/// An assembler times one in this many messages, which counts for all of them.
pub const MESSAGES_PER_TIMING: u64 = 8;
/// In debug builds an assembler checks its invariants so rarely that each message pays for checking about this many
/// traces.
pub const CHECKED_PER_MESSAGE: usize = 32;
/// Milliseconds between two ticks of an assembler.
pub const ASSEMBLER_TICK_MS: u64 = 500;
/// Groups of assemblers whose ticks are at different times. Verdicts of shards in one group share frames, and not all
/// shards decide at the same moment.
pub const ASSEMBLER_TICK_TURNS: u8 = 8;
/// Milliseconds after which a node that has lost its replica of a shard expects no resync for it, and writes the last
/// traces that it kept to a block.
pub const LOST_SHARD_MS: u64 = 60_000;
/// Milliseconds after which a request whose spans are not committed fails. The API keeps the client's own deadline,
/// which is shorter.
pub const EXPORT_DEADLINE_MS: u64 = 60_000;
/// Milliseconds that a request whose spans are in memory waits for credit for its traces. It rarely waits, because other
/// requests leave it a part of the pool.
pub const STORE_CREDIT_WAIT_MS: u64 = 2_000;
/// Milliseconds that forwarded spans wait while too many traces wait for their histories.
pub const LATE_BACKLOG_WAIT_MS: u64 = 1_000;
const _: () = assert!(LATE_BACKLOG_WAIT_MS + STORE_CREDIT_WAIT_MS < FORWARD_DEADLINE_MS);
/// Milliseconds for which a refusal waits until the error spans of its request are committed, to tell of them. A client
/// with a deadline of a second must get the refusal in time, also during a failover.
pub const ERROR_SPANS_WAIT_MS: u64 = 500;
/// The least bytes that reading a refused request counts as: a request without spans costs as much as ten spans.
pub const REFUSED_REQUEST_BYTES: u64 = 4_096;
/// How long a node of a cluster collects records for the next commit, and spans for the next message to a primary, as a
/// multiple of the duration of a commit. With 2 and with 4 the nodes take as many spans a second for as much processor
/// time (measured).
pub const BATCH_DELAY_COMMITS: u32 = 3;
/// Minimum of that time in milliseconds. In a quiet cluster a request waits this long at the entry node, and again at
/// the primary.
pub const BATCH_DELAY_MIN_MS: u64 = 2;
/// Maximum of that time in milliseconds.
pub const BATCH_DELAY_MAX_MS: u64 = 60;
/// Milliseconds for which it is the minimum after a window was full: until the next spans of that window come.
pub const BATCH_HURRY_MS: u64 = 250;
/// Milliseconds between two checks of the followers by the writer while some are catching up.
pub const REPLICATION_TICK_MS: u64 = 20;
/// The same while all have caught up. So late a follower, and a reader there, may learn the commit position when no
/// frame carries it. The follower notifies its assemblers in steps of [`FOLLOW_STEP_MS`].
pub const REPLICATION_NOTICE_MS: u64 = 100;
/// The same while all followers know the commit position of all records. Verdicts that no client waits for are sent at
/// the next check.
pub const REPLICATION_QUIET_TICK_MS: u64 = 200;
/// Milliseconds between two notices of committed records to the assembler of a followed shard. No client waits for
/// them, and one notice for several commits costs as much as one for each.
pub const FOLLOW_STEP_MS: u64 = 100;
/// Messages with frames that are in flight to one follower: enough to keep a link busy for a round trip.
pub const FEEDER_MESSAGES: usize = 8;
/// Bytes of frames and notices in one message, unless a single frame is larger. Messages between nodes have at most 1
/// MiB.
pub const REPLICATE_MESSAGE_BYTES: usize = 512 * 1024;
/// Raw bytes of one record: as much as the largest span, so that a frame with it fits a message even if it does not
/// compress. A frame is closed at [`FRAME_RAW_BYTES`], so it has at most that and one more record.
pub const MAX_RECORD_BYTES: usize = MAX_SPAN_BYTES;
const _: () = assert!(
    FRAME_RAW_BYTES + MAX_RECORD_BYTES + MAX_SCAN_BYTES + MAX_SENT_FILTER_BYTES + MAX_NOTICES_BYTES
        < MAX_LINK_MESSAGE_BYTES
);
/// Raw bytes that a record needs per span in addition to the span, its context and its trace id: three numbers.
pub const ROW_BYTES: usize = 16;
/// Most raw bytes that a record needs in the directory of its frame, with the name of its tenant.
pub const RECORD_HEAD_BYTES: usize = 256;
/// Bytes of the notice of one shard's commit position in a message with frames.
pub const NOTICE_BYTES: usize = 36;
/// Bytes of the notices in one message: one per shard.
pub const MAX_NOTICES_BYTES: usize = MAX_SHARDS as usize * NOTICE_BYTES;
/// Milliseconds after which a message with frames is considered lost: several times an fsync on a busy disk.
pub const REPLICATE_DEADLINE_MS: u64 = 2_000;
/// Milliseconds before lost frames are sent again.
pub const FEEDER_RETRY_MS: u64 = 50;
/// Milliseconds that a follower may take to answer a `Begin` request.
pub const BEGIN_DEADLINE_MS: u64 = 5_000;
/// Shards in one `Begin` request: a message of some kilobytes.
pub const BEGIN_SHARDS: usize = 256;
/// Milliseconds before a failed attempt to attach a follower is repeated.
pub const ATTACH_RETRY_MS: u64 = 200;
/// How many times a follower is sent the records that the journal has by then, each time fewer, before writes to the
/// shard are paused for the rest.
pub const CATCH_UP_ROUNDS: u32 = 8;
/// Frames of one shard in a message to a follower that is catching up. Spans and verdicts have separate frames.
pub const CATCH_UP_FRAMES: usize = 32;
/// Milliseconds between two attempts to get memory credit for received frames.
pub const INTAKE_RETRY_MS: u64 = 10;
/// Milliseconds between two rounds of the keeper.
pub const KEEPER_TICK_MS: u64 = 100;
/// The same in a cluster of one node, where it only records the holders of each new bucket: one an hour.
pub const KEEPER_ALONE_TICK_MS: u64 = 10_000;
/// Milliseconds for which a node that is down is not replaced while the shard has enough other replicas. A restart
/// takes seconds, after which the node resumes; a new replica needs a resync.
pub const REPLACE_AFTER_MS: u64 = 10_000;
/// Milliseconds for which writes to a shard may be paused until all its records are committed; usually a few. The
/// keeper does nothing else meanwhile, and must remove a node that dies just then from the in-sync sets within the 3 s
/// of a failover.
pub const PAUSE_DEADLINE_MS: u64 = 1_000;
/// Milliseconds that a shard whose records are all committed waits for other shards, to be changed together with them:
/// about the time that a record takes to reach all replicas.
pub const PAUSE_TOGETHER_MS: u64 = 20;
/// Milliseconds before spans that no primary accepted are offered again.
pub const ROUTE_RETRY_MS: u64 = 10;
/// Records of a resync that are in flight: enough not to wait for each fsync.
pub const MAX_RESYNC_RECORDS: usize = 32;
/// Credit in bytes for each span that a resync has repeated: its key in a table that is at least half full.
pub const RESYNC_BYTES_PER_SPAN: u64 = 72;
/// Milliseconds for which a resync offers spans again that the shard refuses: longer than a change of the primary
/// takes.
pub const RESYNC_PATIENCE_MS: u64 = 10_000;
/// Milliseconds to wait for the response to forwarded spans before they are offered again, then to the new primary: a
/// dead one is replaced within 3 s.
pub const FORWARD_DEADLINE_MS: u64 = 4_000;
/// Milliseconds between two checks for shards whose records wait for a replica: longer than a failover takes.
pub const STALL_LOG_MS: u64 = 5_000;
/// Milliseconds for which a stopping node waits until accepted spans are durable.
pub const DRAIN_MS: u64 = 10_000;
/// Milliseconds after its arrival for which a message of up to [`CATCH_UP_FRAMES`] frames from a primary waits for
/// memory credit. Then the follower accepts the frames without credit: while they wait, so do the verdicts behind them,
/// which free memory, and the clients of the whole cluster. Primaries accept less as soon as they learn that a follower
/// is short of memory (measured, also with a wait of a second).
pub const INTAKE_CREDIT_WAIT_MS: u64 = 100;
/// A replica resumes if it lacks only records of the newest bytes of the journal, or of the last milliseconds. Otherwise a
/// resync and a copy of the history are less work, because they leave the assembler and the pager out.
pub const RESUME_JOURNAL_BYTES: u64 = 256 << 20;
/// See [`RESUME_JOURNAL_BYTES`].
pub const RESUME_MS: u64 = 120_000;
/// Frames that a node reads for one answer with a shard's history: some tens of milliseconds.
pub const HISTORY_STEP_FRAMES: u64 = 128;
/// Milliseconds for such an answer, which waits for its turn among the node's background work.
pub const HISTORY_CALL_MS: u64 = 30_000;
/// Milliseconds between two looks for shards whose history a node lacks.
pub const HISTORY_TICK_MS: u64 = 200;
/// Milliseconds for which a copy of a history waits for a node that does not answer, or has not started.
pub const HISTORY_PATIENCE_MS: u64 = 60_000;
/// Traces whose earlier verdicts are looked up in one piece of blocking work: some milliseconds.
pub const LOOKUP_TRACES: usize = 256;
/// Threads of a node that look up earlier verdicts at once. Commits need threads of the same pool.
pub const LOOKUP_THREADS: usize = 4;
/// Milliseconds between two attempts to read a verdict from a failing disk.
pub const UNREADABLE_PAUSE_MS: u64 = 1_000;
/// Attempts to find out whether spans continue a stored trace, before they are kept unchecked: enough for a node that is busy
/// or restarts at once.
pub const CHECK_TRIES: u32 = 4;
/// Attempts to read the earlier spans of a reopened trace, before its late spans count as new. They must end well within
/// the time by which the gap of a crash begins early.
pub const HISTORY_TRIES: u32 = 3;
/// Milliseconds in which an attempt must have fetched the spans that other nodes and archives have.
pub const HISTORY_FETCH_MS: u64 = 3_000;
/// Such fetches that a shard runs at once. All shards together must leave turns to users.
pub const HISTORY_FETCHES_AT_ONCE: usize = 2;
/// Reopened traces that a shard has read at a time: about a second of them at full load.
pub const HISTORY_TRACES: usize = 1_024;
/// Milliseconds for which requests for histories gather, at least and at most. Traces that are read together share frames
/// and pages.
pub const HISTORY_PAUSE_MS: (u64, u64) = (20, 1_000);
/// Within these bounds they gather so many times as long as the last read took, which limits its part of a core.
pub const HISTORY_PAUSE_FACTOR: u32 = 4;
/// The backlog of late spans, in percent of its bound, that ends this pause: exports would soon wait for the read.
pub const HISTORY_HURRY_PERCENT: u64 = 25;
/// The backlog from which no history is read, and the counts of that time are named as incomplete.
pub const HISTORY_SHED_PERCENT: u64 = 50;
/// Milliseconds for which that lasts: the interval at which SDKs export, and so the time between two waves of late spans.
pub const HISTORY_SHED_MS: u64 = 5_000;
/// Bytes of credit for each span that one history may have: 300,000 spans by default. A span takes up to 230 bytes there,
/// and about as much again while its trace is related.
pub const CREDIT_BYTES_PER_HISTORY_SPAN: u64 = 512;
/// Bytes of stored spans that are scanned at a time for histories.
pub const HISTORY_SCAN_BYTES: usize = 256 << 10;
/// Bytes of histories that a read may hold without credit, so that a node under pressure still knows repeated spans.
pub const HISTORY_FREE_BYTES: u64 = 2 << 20;
/// References from which a drop is checked for those that the journal has trimmed.
pub const MANY_REFERENCES: usize = 256;
/// Verdicts in one record: some 40 KiB.
pub const RECORD_VERDICTS: usize = 1_000;
/// References of the verdicts in one record, unless a single verdict has more. Each takes at most ten bytes.
pub const RECORD_REFERENCES: usize = 32_768;
const _: () = assert!(10 * RECORD_REFERENCES < MAX_RECORD_BYTES);
/// Kept traces that must wait for a page for each early keep that waits for its record under pressure. So the waiting keeps
/// add little to the memory in use.
pub const UNPAGED_PER_WAITING_KEEP: usize = 16;
