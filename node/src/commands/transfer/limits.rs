//! The limits of export, import and erase, each with its unit and reason.

use std::time::Duration;

/// Traces of a page of the search: the most that a node gives.
pub(super) const PAGE_TRACES: u32 = 1_000;
/// Traces that are fetched at once: enough to hide the latency, and few enough to leave the tenant's queries room.
pub(super) const FETCHES_AT_ONCE: usize = 8;
/// Pieces that wait between the network and the thread that works on files.
pub(super) const QUEUED_PIECES: usize = 4;
/// Files that an export writes at once, each for a date. Traces come almost in order, so more would rarely be used.
pub(super) const OPEN_FILES: usize = 3;
/// Bytes of spans in protobuf after which the next file begins, so that tools can read a day in parallel.
pub(super) const FILE_SPAN_BYTES: usize = 512 << 20;
/// Bytes in memory at which a row group of Parquet is written: some ten thousand spans.
pub(super) const ROW_GROUP_BYTES: usize = 32 << 20;

/// Bytes at which a request of an import is full: far below the default limit of nodes, and within that of proxies.
pub(super) const REQUEST_BYTES: usize = 512 << 10;
/// Promotions at once. Each waits for a write to the journal, which they then share.
pub(super) const PROMOTIONS_AT_ONCE: usize = 64;
/// Traces that are sent before they are promoted.
pub(super) const UNPROMOTED_TRACES: usize = 1_000;
/// The longest wait for more spans of traces before they are promoted: a tenth of the default time until a decision.
pub(super) const PROMOTION_DELAY: Duration = Duration::from_secs(1);
/// Tries to promote a trace that the node does not know. Its spans are acknowledged a moment before it does.
pub(super) const UNKNOWN_TRACE_TRIES: u32 = 4;
/// Warnings that an import prints; it counts further ones.
pub(super) const SHOWN_WARNINGS: u64 = 20;
/// Levels of directories in which an import looks for files. An export has two.
pub(super) const DIRECTORY_LEVELS: usize = 16;

/// Traces that `erase` lists before it has the consent: a screen.
pub(super) const SHOWN_TRACES: usize = 20;
/// Traces in one request of `erase`: the node reads them for their names within a few seconds.
pub(super) const ERASED_AT_ONCE: usize = 250;
/// The pause between two questions for the progress of an erasure.
pub(super) const ERASURE_POLL: Duration = Duration::from_millis(250);

/// The first pause before a call is repeated. It doubles.
pub(super) const FIRST_PAUSE: Duration = Duration::from_millis(50);
/// The longest pause before a call is repeated.
pub(super) const LONGEST_PAUSE: Duration = Duration::from_secs(5);
/// Tries of a call that fails for a passing reason, however long each one takes.
pub(super) const LEAST_TRIES: u32 = 3;
/// The time for which a call is repeated while a limit refuses it. Large imports wait for the tenant's rate.
pub(super) const LIMIT_PATIENCE: Duration = Duration::from_secs(600);
/// The least time for which an import repeats a call that fails otherwise: long enough for a node to restart.
pub(super) const IMPORT_PATIENCE: Duration = Duration::from_secs(30);
/// The time after which the user is told why a call is still repeated.
pub(super) const SILENT_RETRIES: Duration = Duration::from_secs(10);
/// Nanoseconds by which the times of one span may differ between two files: Jaeger and Grafana round them to microseconds.
pub(super) const ROUNDED_NANOS: u64 = 1_000;
/// Spans that an import remembers, in about 70 MB. Beyond them it fetches a trace again if more of its spans follow.
pub(super) const REMEMBERED_SPANS: usize = 1_000_000;
