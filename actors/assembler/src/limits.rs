//! Limits of this crate, each with its unit and reason.

/// Bytes of a resource and its scope that do not count to the size of a trace, because many traces share common ones. The
/// rest counts for each trace that has the resource: a paging job holds all of it in memory.
pub const FREE_CONTEXT_BYTES: usize = 1_024;
/// Number of policy sets that entries can refer to. Entries of an older set are decided by the oldest of these.
pub const MAX_LIVE_POLICIES: usize = 8;
/// Milliseconds for which a shard remembers the dropped traces whose late spans a resync is repeating. A resync waits
/// no longer than this for memory.
pub const REPEATED_LATE_SPANS_MS: u64 = 120_000;
/// Most spans of a trace that is kept because it is linked to a failed one. Larger ones are batch jobs, which many
/// failures would each bring back.
pub const MAX_LINKED_SPANS: u32 = 10_000;
/// Bytes that the pager and the budgets of tenants assume for a span of which only a verdict is known: about those of the demo's spans.
pub const ASSUMED_SPAN_BYTES: u64 = 512;
/// Bytes as which a smaller trace counts in a paging job, which also holds its verdict and its summary.
pub(crate) const LEAST_PAGING_BYTES: u64 = 2_048;
/// Most operations that a dry run remembers of a trace. An entry has at most 96, and late spans add theirs; each addition
/// copies the set.
pub const MAX_DRY_RUN_TRACE_OPERATIONS: usize = 256;
/// Texts that the shards of a node share: more than the names of most systems, in at most 0.8 MB.
pub const SHARED_TEXTS: usize = 4_096;
/// Bytes of the longest of them. Longer texts seldom repeat.
pub const MAX_SHARED_TEXT_BYTES: usize = 128;
/// A shard frees its empty slots when it has so many times the slots that it uses: rarely, since that moves the entries.
pub(crate) const SLOT_SURPLUS: usize = 4;
/// Milliseconds for each of its spans for which the history of a trace stays after its last span. Reading it again takes
/// time for each span, so a trace that keeps getting spans is read only a few times.
pub(crate) const HISTORY_MS_PER_SPAN: u64 = 250;
/// The most milliseconds for which it stays.
pub(crate) const MAX_HISTORY_MS: u64 = 600_000;
/// Most spans of a dropped trace whose late spans leave memory at once under pressure. Reading the history of a larger trace
/// again for each of its records would take longer than storing them.
pub(crate) const MAX_RELEASED_SPANS: u32 = 1_000;
/// Spans above a late one that are searched for the call as which the counters for Prometheus have it already.
pub const MAX_NESTED_CALLS: usize = 16;
/// Spans with one id that are compared to find a parent. Zipkin's libraries send two, and more only for repeated attempts.
pub(crate) const MAX_SPANS_OF_ID: usize = 16;
/// A reopened trace is related as a whole, so it pauses for a second for each so many spans before the next time. That bounds its
/// share of a processor, however slowly its spans come.
pub(crate) const RELATED_SPANS_PER_SECOND: u64 = 10_000;
