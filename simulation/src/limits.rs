//! Every bound of this crate, with its unit and its reason.

/// The instant at which every simulation begins, in seconds since the Unix epoch: 2026-01-01T00:00:00Z.
pub(crate) const EPOCH_SECONDS: u64 = 1_767_225_600;
/// Events that a report of a failure shows.
pub(crate) const REPORTED_EVENTS: usize = 50;
/// Wrong counts that a report shows, and spans of each.
pub(crate) const REPORTED_SPANS: usize = 5;
/// Stack of the thread of a run in bytes: debug builds of deep futures need more than the default.
pub(crate) const STACK_BYTES: usize = 64 << 20;
/// Milliseconds that a request waits for credit, as at the edge of a real node.
pub(crate) const CREDIT_WAIT_MS: u64 = 5_000;
/// Tries of one request before its client gives up.
pub(crate) const MAX_TRIES: u32 = 40;
/// Spans of one export request at most.
pub(crate) const MAX_REQUEST_SPANS: usize = 60;
/// The same in a large run: each acknowledgement is followed by a fetch of every trace in it.
pub(crate) const MAX_LARGE_REQUEST_SPANS: usize = 600;
/// Milliseconds for which a client buffers spans before it sends them in one request.
pub(crate) const BATCH_MS: u64 = 400;
/// Milliseconds after a failed sync within which the node must have stopped.
pub(crate) const HALT_MS: u64 = 2_000;
/// Starts of the node within one run at most: a run that needs more does not terminate.
pub(crate) const MAX_PROCESSES: usize = 16;
/// Free bytes of the disk below which the node refuses spans.
pub(crate) const DISK_RESERVE_BYTES: u64 = 12 << 20;
/// Seconds after the end of a trace's last bucket within which the expired trace must be removed: the node checks every
/// 5 s.
pub(crate) const EXPIRY_SLACK_SECONDS: u64 = 10;
/// Retries of a query while faults strike a cluster: a replica whose primary is out of reach does not know the newest
/// commit position for as long as that fault lasts (12 s at most, and another one may follow).
pub(crate) const LATE_TRIES: u32 = 20;
/// Milliseconds between two such retries.
pub(crate) const LATE_MS: u64 = 1_000;
/// Acknowledged spans up to which a trace is read after each acknowledgement.
pub(crate) const ALWAYS_READ_SPANS: usize = 500;
/// Results of one page of a search.
pub(crate) const SEARCH_PAGE: usize = 7;
/// The same for a narrow range, which has two such pages.
pub(crate) const NARROW_PAGE: usize = 2;
/// The same with dropped traces: they are many, and each page reads the journal.
pub(crate) const WIDE_PAGE: usize = 25;
/// Names of one list: more than any workload has.
pub(crate) const LISTED_NAMES: usize = 1_000;
/// Pages of one search at most.
pub(crate) const MAX_SEARCH_PAGES: usize = 1_000;
/// Milliseconds that a search may take: no work takes virtual time, so it never ends early.
pub(crate) const SEARCH_TIMEOUT_MS: u64 = 60_000;
/// One in so many of the traces that are checked while spans arrive is followed by a query for series, which reads all
/// spans of its tenant.
pub(crate) const SERIES_SAMPLE_SHARE: usize = 8;
/// Milliseconds within which a cluster acknowledges an export that no fault disturbs: four messages of at most 20 ms,
/// and the waits for batches.
pub(crate) const UNDISTURBED_MS: u64 = 150;
/// Milliseconds for which a node of a cluster is paused at most.
pub(crate) const LONGEST_PAUSE_MS: u64 = 5_000;
/// Milliseconds after which a count survives a crash: a node saves every 5 s, and one whose save fails halts.
pub(crate) const COUNTS_SAVED_MS: u64 = 5_500 + HALT_MS;
/// Retries of a query for counts, [`LATE_MS`] apart: a node saves every 5 s, and the others copy every 5 s.
pub(crate) const COUNTS_LATE_TRIES: u32 = 11;
/// Milliseconds by which the clock of a node is wrong at most, either way.
pub(crate) const MAX_CLOCK_ERROR_MS: u64 = 20_000;
/// Bytes of a credit pool that no run fills.
pub(crate) const AMPLE_CREDIT_BYTES: u64 = 32 << 20;
/// Milliseconds without work after which all linkers are at rest: an announcement waits a second, and its search another.
pub(crate) const LINKER_REST_MS: u64 = 3_000;
/// Milliseconds within which all spans of a flow must arrive for P11 to demand it: a job asks for a minute.
pub(crate) const CALM_FLOW_MS: u64 = 50_000;
/// Copies of a request that a flooding client sends at once: more than a small pool holds.
pub(crate) const FLOOD_REQUESTS: usize = 24;
/// Milliseconds for which a stalled reader holds its trace: the edge of a node that is short of memory allows no more.
pub(crate) const STALLED_MS: u64 = 5_000;
