//! Every limit of this crate, with its unit and its reason.

use spandrel_storage::block::limits::{COLUMN_CACHE_BYTES, SUMMARY_CACHE_BYTES};

/// Largest raw bytes of spans that are framed or read in the calling task instead of another thread: some 300 spans,
/// 0.3 ms, about as long as the scan of a common request (measured).
pub const INLINE_WORK_BYTES: usize = 256 * 1024;
/// The same limit in the simulation: some 20 of its spans.
pub const SIMULATED_INLINE_WORK_BYTES: usize = 6 * 1024;
/// Largest message in bytes between busy actors; 48 of them are the reply channel. Larger content is boxed.
pub const MAX_MESSAGE_BYTES: usize = 96;
/// Retry hint of a refusal for pressure, in milliseconds: SDKs export every 5 s, the pressure is updated every second.
pub const PRESSURE_RETRY_MS: u64 = 1_000;
/// Longest time in milliseconds that a kept trace waits for its page to fill.
pub const PAGE_MAX_AGE_MS: u64 = 600_000;
/// Spans in a full page. A span takes 45 bytes, and decoding the page takes 0.6 ms (measured).
pub const PAGE_SPANS: usize = 5_000;
/// Spans at which a fragment ends, and the rest of its trace goes to another page. Readers decode a page as a whole.
pub const FRAGMENT_SPANS: usize = 20_000;
/// Bytes of spans, resources and scopes at which a fragment ends, and bytes of spans at which a page does. A trace of this size
/// is decided at once.
pub const FRAGMENT_BYTES: usize = 5_000_000;
/// Most bytes of spans that a paging job plans to write. The pager returns the credit of kept traces, so it must never wait for
/// credit: with this bound its buffers are among the unbudgeted bytes.
pub const PAGING_JOB_BYTES: usize = 14 << 20;
/// Milliseconds between two checks of the disk.
pub const DISK_CHECK_MS: u64 = 500;
/// Checks in a row that find the same commit under way, after which the disk counts as hung: 5 s. A disk that is only
/// busy needs less for some megabytes, and clients wait longer for an export (10 s by default in OTLP exporters).
pub const DISK_HANG_CHECKS: u32 = 10;
/// Milliseconds for which a follower's report is valid: it sends one with each response.
pub const FOLLOWER_PRESSURE_MS: u64 = 3_000;
/// Shortest retry hint in milliseconds for a tenant over its limit: a client that returns earlier costs more than it may
/// send.
pub const MIN_LIMIT_WAIT_MS: u64 = 1_000;
/// Longest such hint: Collectors hold spans for five minutes.
pub const MAX_LIMIT_WAIT_MS: u64 = 30_000;
/// Use in percent of its fair share from which a tenant counts as above it: two that send the same are both below.
pub const ABOVE_FAIR_PERCENT: f64 = 120.0;
/// Spans a second below which a tenant has stopped sending: half a minute after a single span.
pub const ACTIVE_SPANS_PER_SECOND: f64 = 0.000_5;
/// The credit divided by this is the window of a tenant: 4.6 MiB by default. A smaller one shortens the waits of other
/// tenants, and lowers the rate that one tenant can reach.
pub const WINDOW_CREDIT_SHARE: u64 = 32;
/// The credit divided by this is the most that waits for windows; half of that for one tenant.
pub const BACKLOG_CREDIT_SHARE: u64 = 2;
/// Use of the credit in percent from which no more requests join those of a tenant that wait: their memory must not get the
/// traces of others decided early, which begins at 80 %.
pub const BACKLOG_CREDIT_PERCENT: u64 = 70;
/// Milliseconds that a request waits for its window: longer than a failover takes.
pub const WINDOW_WAIT_MS: u64 = 5_000;
/// Use of the credit in percent from which exports wait unread while the node has enough work: well before early decisions.
pub const CROWDED_CREDIT_PERCENT: u64 = 60;
/// The credit divided by this is the most that the admitted requests of a tenant hold then: 28 exports of 400 spans by
/// default, several times what keeps two cores busy.
pub const CROWDED_REQUESTS_SHARE: u64 = 16;
/// Milliseconds between two looks of a waiting export at the node: less than the admitted requests take.
pub const CROWDED_POLL_MS: u64 = 5;
/// Milliseconds after the last such wait for which a tenant counts as held back: the interval at which SDKs export.
pub const HELD_BACK_MS: u64 = 5_000;
/// Milliseconds after which requests that are still being read count only half: some round trips.
pub const UPLOAD_HALF_LIFE_MS: u64 = 100;
/// Bytes of credit for each trace that may wait for its history or a lookup before exports wait: 3,000 traces by default.
/// Each takes some 5 KB, which no early decision can free.
pub const CREDIT_BYTES_PER_LATE_TRACE: u64 = 48 << 10;
/// Use in percent of its fair share below which a tenant does not wait for that backlog.
pub const BELOW_FAIR_PERCENT: f64 = 50.0;
/// Seconds without a request after which the use of a tenant is forgotten: its levels are full by then.
pub const IDLE_TENANT_SECONDS: u64 = 3_600;
/// Most tenants with metrics of their own; all others are summed up as `other`.
pub const MAX_LABELLED_TENANTS: usize = 200;
/// Keys beyond a tenant's limit that a metric names: enough to recognise their source, and each becomes an alert.
pub const NAMED_KEYS_BEYOND_LIMIT: usize = 5;
/// Blocks whose tenants' bytes are counted in one step: a block of a million spans takes a millisecond.
pub const BLOCKS_COUNTED_AT_ONCE: usize = 16;
/// Most services of a limited tenant whose spans are counted, to name the largest in a refusal.
pub const MAX_COUNTED_SERVICES: usize = 64;
/// Most such services of all tenants together: 4 MB.
pub const MAX_ALL_COUNTED_SERVICES: usize = 16_384;
/// Bytes of a service's name that are kept for these counts, and for those of losses.
pub const MAX_COUNTED_NAME_BYTES: usize = 128;
/// Most pairs of a reason and a service for which the lost spans of a tenant are counted.
pub const MAX_TENANT_LOSSES: usize = 512;
/// Most such pairs of all tenants together: 8 MB.
pub const MAX_LOSSES: usize = 32_768;
/// Milliseconds for which a node may use its share of the limits: three turns of the housekeeper.
pub const SHARE_LEASE_MS: u64 = 3_000;
/// Most rate limits in a report or its answer, which must fit a message between nodes. For those that are used the least,
/// a node takes an equal part.
pub const MAX_SHARED_LIMITS: usize = 3_072;
/// Use of the memory credit in percent from which tenants above their fair share are refused. Early decisions, which
/// begin at 80 %, get the chance to free enough first.
pub const FAIR_CREDIT_PERCENT: u64 = 86;
/// Use of the credit in percent from which tenants of low priority are refused: the traces of others would be decided
/// early from here on.
pub const LOW_PRIORITY_CREDIT_PERCENT: u64 = 80;
/// The same while requests of others wait for their window: those are refused from [`BACKLOG_CREDIT_PERCENT`].
pub const LOW_PRIORITY_BACKLOG_PERCENT: u64 = 60;
/// The most that may wait for windows, divided by this, is the backlog of others from which tenants of low priority are
/// refused. The others are refused from a half.
pub const LOW_PRIORITY_BACKLOG_SHARE: u64 = 8;
/// Seconds of its error reserve that a tenant can save: exporters send batches of up to 30 s.
pub const ERROR_RESERVE_SECONDS: f64 = 35.0;
/// The least rate from which a node's error reserve is reckoned, as a part of an equal share of the limit: the shares take
/// some seconds to follow clients that come to another node.
pub const LEAST_NODE_RATE: f64 = 0.25;
/// The credit divided by this stands for the limit of the tenants that a full node refuses, in bytes a second: 9 MiB by
/// default, a fifth of what two cores store.
pub const FULL_NODE_RATE_SHARE: u64 = 16;
/// The credit divided by this is read of refused requests in a second, for all tenants together: 18 MiB by default,
/// some 40,000 spans.
pub const REFUSED_READ_SHARE: u64 = 8;
/// Multiple of its limit that is read of a tenant's refused requests besides, unless the node is full. With one error span
/// in a hundred, so much fills the default reserve.
pub const REFUSED_READ_FACTOR: f64 = 10.0;
/// Seconds of this reading that a tenant can save. More would delay the others when a flood begins.
pub const REFUSED_READ_SECONDS: f64 = 2.0;
/// The credit divided by this is the most that refused requests hold while they are read, and only while less than
/// [`BACKLOG_CREDIT_PERCENT`] is used.
pub const REFUSED_CREDIT_SHARE: u64 = 4;
/// The same at any time: less than what waiting requests leave free, and three gRPC frames of the least credit.
pub const REFUSED_ANYTIME_CREDIT_SHARE: u64 = 20;
/// The cores divided by this scan spans for series, but at least one: the others are left for ingest and searches.
pub const SCAN_CORE_SHARE: usize = 2;
/// Scans borrow the others while ingest takes less than all processor time divided by this: 2,000 kept spans a second for
/// each core.
pub const IDLE_INGEST_SHARE: u32 = 20;
/// Milliseconds of that share that ingest may take at once without counting as busy: a request or two.
pub const IDLE_INGEST_BURST_MS: u64 = 100;
/// Most milliseconds for which ingest counts as busy after its last work: longer than the pauses of a steady load.
pub const BUSY_INGEST_MS: u64 = 1_000;
/// Bytes of the cached sums of series: some hundred panels of ten counts, or thirty of ten quantiles.
pub const SERIES_CACHE_BYTES: usize = 4 << 20;
/// The credit divided by this is the most that such scans hold. The rest of [`READ_CREDIT_PERCENT`] is left for searches.
pub const SCAN_CREDIT_SHARE: u64 = 2;
/// Most percent of the credit that all reads hold, and only while less than [`BACKLOG_CREDIT_PERCENT`] is used.
pub const READ_CREDIT_PERCENT: u64 = 66;
/// The credit divided by this is what reads may hold at any time: 8 MiB at the least memory limit, enough for two searches.
pub const READ_ANYTIME_CREDIT_SHARE: u64 = 8;
/// Use of the credit in percent from which reads return what they hold beyond that. Exports wait from 93 %.
pub const READ_RECALL_PERCENT: u64 = 85;
/// Percent of the credit in reads from which stalled clients are closed early: less than the answers of one tenant may hold.
pub const READ_SHORT_PERCENT: u64 = 20;
/// Milliseconds after which a read that cannot queue for credit tries again.
pub const READ_RETRY_MS: u64 = 100;
/// The cores divided by this do background work while no spans arrive. The others are left for queries.
pub const BACKGROUND_IDLE_SHARE: u32 = 2;
/// The same while spans arrive: a node that is planned for half load has that to spare, and as much for queries.
pub const BACKGROUND_BUSY_SHARE: u32 = 4;
/// The same while memory is short. It is not nothing, because a repair must also end on a node that is always overloaded.
pub const BACKGROUND_PRESSED_SHARE: u32 = 16;
/// Most milliseconds between two steps of background work: another node waits only a few seconds for its part of a copy.
pub const MAX_BACKGROUND_PAUSE_MS: u64 = 1_000;
/// The number of cores in the simulation, which must not depend on its machine.
pub const SIMULATED_CORES: usize = 4;
/// Error spans that a node remembers having stored, so that retries do not use the reserve again: at least so many, and at
/// most twice as many, in 1 MB.
pub const REMEMBERED_ERROR_SPANS: usize = 28_000;
/// Most services whose samplers are steered to a target. With the longest names, a message about them has a third of a
/// mebibyte.
pub const MAX_STEERED_SERVICES: usize = 1_024;
/// Longest name of a steered service in bytes.
pub const MAX_STEERED_NAME_BYTES: usize = 256;
/// Milliseconds without a question after which the samplers of a service count as gone: most ask every minute, and Rust's
/// every five.
pub const SAMPLER_SILENT_MS: u64 = 600_000;
/// Least milliseconds that samplers get to follow a new probability. Most ask every minute; changes that they have not
/// followed yet would be made again.
pub const SAMPLER_FOLLOW_MS: u64 = 70_000;
/// Milliseconds from a sampler's question until the rates show its new probability: SDKs send every five seconds, and a
/// rate remembers about as long.
pub const SAMPLER_SETTLE_MS: u64 = 20_000;
/// Milliseconds over which rates are averaged before a probability changes: SDKs send every five seconds, so the rate of
/// one moment may be off by half.
pub const SAMPLER_MEASURE_MS: u64 = 30_000;
/// Most traces whose sizes are counted on a node, for tenants with a limit on them: some 10 MB.
pub const MAX_COUNTED_TRACES: usize = 65_536;
/// Milliseconds without a span after which the size of a trace is forgotten: clients that still send it try again sooner.
pub const FULL_TRACE_MEMORY_MS: u64 = 600_000;
/// Milliseconds for which a primary tells that a trace is full. SDKs export every 5 s, so each node that sends it hears of it.
pub const FULL_TRACE_NEWS_MS: u64 = 60_000;
/// Most full traces named in one answer: 15 KB.
pub const MAX_FULL_TRACE_NEWS: usize = 256;
/// Bytes of an archive's object in the simulation: a few of its small pages.
pub const SIMULATED_OBJECT_BYTES: usize = 8 << 10;
/// Milliseconds that a request to the cold store may take besides the transfer, including the retries of its client.
pub const STORE_REQUEST_MS: u64 = 20_000;
/// The slowest transfer from or to the cold store that is waited for, in bytes per second.
pub const STORE_SLOWEST_BYTES_PER_SECOND: u64 = 256 << 10;
/// Bytes for which the read of a whole object gets time at most: the size of a manifest is not known beforehand.
pub const STORE_USUAL_OBJECT_BYTES: u64 = 16 << 20;
/// Reads after which a store counts as failing if it has returned other wrong bytes each time.
pub const STORE_READS: usize = 3;
/// Milliseconds that a list may take: S3 gives a thousand names for each request.
pub const STORE_LIST_MS: u64 = 120_000;
/// Requests to the cold store that the queries of a node run at once.
pub const STORE_QUERY_REQUESTS: usize = 16;
/// Small requests that run in the place of one of these. They mostly wait for the store's first byte.
pub const SMALL_REQUESTS_PER_REQUEST: u32 = 8;
/// Small requests that the queries of a node run at once.
pub const SMALL_QUERY_REQUESTS: usize = STORE_QUERY_REQUESTS * SMALL_REQUESTS_PER_REQUEST as usize;
/// Most bytes of a small request: an eighth of a request of a scan.
pub const SMALL_REQUEST_BYTES: u64 = 128 << 10;
/// Objects that queries could not read, and that wait for a check. Further ones are noted by a later query.
pub const MAX_SUSPECT_OBJECTS: usize = 2_000;
/// Least bytes of a node's cache of what it has read from the cold store: the pages of some dozen traces that people look at.
pub const COLD_CACHE_BYTES: usize = 16 << 20;
/// Most bytes of a single piece that is cached: a search reads a page again for each group of its candidates.
pub const MAX_CACHED_PIECE_BYTES: u64 = 4 << 20;
/// Most bytes of a request for several pieces that is cached, so that a scan displaces little at a time.
pub const MAX_CACHED_REQUEST_BYTES: u64 = 1 << 20;
/// Removals of blocks that a node remembers for its running queries: more than the blocks that it can have.
pub const REMEMBERED_REMOVALS: usize = 16_384;
/// Moved hours whose bytes by tenant are counted in one round of the sweeper: a week of manifests, each read from the
/// catalogue.
pub const ARCHIVED_HOURS_COUNTED_AT_ONCE: usize = 168;
/// Percent of the time that a journal covers in which the other replicas are taken to have its records too. The rest allows
/// for their clocks, and for slices that end elsewhere.
pub const SHARED_JOURNAL_PERCENT: u64 = 90;
/// Most bytes of the table of counts and of the totals for Prometheus, half for each: some ten thousand series.
pub const MAX_COUNTS_MEMORY_BYTES: u64 = 16 << 20;
/// On a small node they take at most one in this many bytes of credit.
pub const COUNTS_CREDIT_SHARE: u64 = 8;
/// Milliseconds without a copy of a node's counts after which receipts name it: three rounds.
pub const COUNTS_SILENT_MS: u64 = 15_000;
/// Milliseconds by which a gap begins before the last save. A span may wait so long for its commit, or for the earlier
/// spans of its trace, before it is counted.
pub const COUNTING_DELAY_MS: u64 = 15_000;
/// Milliseconds after a range in which lost counts may belong to it. Spans that arrive even later are a backlog, whose times
/// are looked up.
pub const COUNTS_GAP_REACH_MS: u64 = 3_600_000;
/// Milliseconds of journal that are read for that, from the beginning of a gap. An idle node saves its counts each minute,
/// and has ended soon after the last time.
pub const BACKLOG_SEARCH_MS: u64 = 90_000;

/// Most links, and most seeds, that wait for the linker's next round: enough for 260,000 a second, in 3 MiB.
pub const MAX_FLOW_INBOX: usize = 65_536;
/// The waiting links take at most one part in this many of the credit pool's size.
pub const FLOW_INBOX_SHARE: u64 = 64;

/// A mebibyte in bytes.
pub const MIB: u64 = 1 << 20;
/// Memory limit of a node in bytes, unless a setting or a large container gives another.
pub const DEFAULT_MEMORY_BYTES: u64 = 480 * MIB;
/// The credit under that limit, in bytes. Caches grow only above it.
pub const DEFAULT_CREDIT_BYTES: u64 = 148 * MIB;
/// Least credit in bytes: the largest request by default.
pub const LEAST_CREDIT_BYTES: u64 = 64 * MIB;
/// Least memory limit of a node in bytes.
pub const MIN_MEMORY_BYTES: u64 = FIXED_BYTES + LEAST_CREDIT_BYTES;
/// Bytes for the page cache of the journal, and at least as many for the page cache of the blocks.
pub const STORE_CACHE_BYTES: u64 = 24 * MIB;
/// Least bytes for decoded journal frames.
pub const FRAME_CACHE_BYTES: u64 = 16 * MIB;
/// Bytes for everything without a budget of its own: the index writer, page builders, filters, the runtime. Measured in
/// addition to the credit, caches included: 281 MiB with the default policy at 296,000 spans/s, 252 MiB with everything
/// kept at 159,000. With 208 MiB here, a node that kept everything beside other work used 476 MiB in total, 4 below the
/// limit.
const UNBUDGETED_BYTES: u64 = 224 * MIB;
/// Bytes that a node needs beside the least credit.
pub const FIXED_BYTES: u64 = 2 * STORE_CACHE_BYTES
    + FRAME_CACHE_BYTES
    + (SUMMARY_CACHE_BYTES + COLUMN_CACHE_BYTES) as u64
    + UNBUDGETED_BYTES;
/// Bytes for the filters that find attribute values in journal frames, at the least memory limit: 180,000 varied spans.
/// They are among the unbudgeted bytes.
pub const LEAST_JOURNAL_FILTER_BYTES: u64 = 4 * MIB;
/// They get one byte more for this many bytes of further credit: by default, enough for the spans that arrive at full rate
/// while their traces are open.
pub const JOURNAL_FILTER_SHARE: u64 = 3;
/// Most bytes for those filters: 3 million spans.
pub const MOST_JOURNAL_FILTER_BYTES: u64 = 64 * MIB;
/// Bytes for the filters of blocks up to the default memory limit: 48 million traces. They are among the unbudgeted bytes.
pub const BLOCK_FILTER_BYTES: usize = 64 << 20;
/// The caches get one byte for this many bytes of credit above the default. The credit gets more, because a lack of it
/// changes decisions, while a small cache only costs time.
pub const CACHE_GROWTH_SHARE: u64 = 2;

/// Connections to the HTTP port, and at least as many to the OTLP ports, whose buffers are among the unbudgeted bytes.
pub const BUFFERED_CONNECTIONS: u64 = 1_000;
/// Bytes that are set aside for each further such connection. Measured with TLS: 71 KiB for HTTP/2 after a large export,
/// 125 KiB while an export waits for credit.
pub const BUFFERED_CONNECTION_BYTES: u64 = 128 << 10;
/// Credit of any other connection in bytes. Measured after an export of up to 16,000 bytes: at most 36 KiB, and 46 KiB
/// with TLS.
pub const PAID_CONNECTION_BYTES: u64 = 48 << 10;
/// Most percent of the credit that they take: enough for 3,000 exporters by default, and too little to cause pressure.
pub const PAID_CONNECTIONS_PERCENT: u64 = 66;

/// Most open files of blocks, and as many of the value index: more than the hours of a week.
pub const MOST_STORE_FILES: usize = 256;
/// Each of the two takes at most one part in this many of the file limit. Closed files are opened again when needed.
pub const STORE_FILES_SHARE: u64 = 8;
/// Files that are left for the journal (40 slices by default), the links and the requests to an object store.
pub const OTHER_FILES: u64 = 256;
/// They also get one part in this many of the file limit, for large journals and clusters.
pub const OTHER_FILES_SHARE: u64 = 32;
/// The connections to the HTTP port get one part in this many of the file limit.
pub const QUERY_CONNECTIONS_SHARE: u64 = 32;
/// Fewest such connections: health checks, Prometheus and some browsers.
pub const LEAST_QUERY_CONNECTIONS: u64 = 64;

/// Milliseconds for which the status shows a bound after the node has last reached it, and after which the log repeats it.
/// A journal that is too small shows only when a slice is deleted, at least every five minutes.
pub const BOUND_SHOWN_MS: u64 = 600_000;
/// Milliseconds of a copy of stored data before its end is estimated.
pub const ESTIMATE_AFTER_MS: u64 = 10_000;
