//! The limits of the index, each with its unit and reason.

/// Most documents of a new segment. Larger segments take more memory to build (about 0.5 KiB per document), smaller
/// ones twice the CPU time per document (measured: 27 us at 500 documents, 12 us at 10,000 and more).
pub const MAX_SEGMENT_DOCUMENTS: usize = 50_000;
/// Memory limit of a segment under construction, in bytes; at this size it is finished early. Finishing it takes
/// about the same amount again for the blob.
pub(super) const MAX_BUILD_BYTES: usize = 64 << 20;
/// Memory for the known terms of a segment under construction, in bytes: some thousand classes. Beyond it the table starts
/// anew, because traces with so many repeat few of them.
pub(super) const MAX_TERM_TABLE_BYTES: usize = 4 << 20;
/// Longest index term in bytes. Names have at most 1 KiB, and a class joins two of them; tantivy's own limit is near
/// 64 KiB. A summary with a longer term is indexed as truncated, so that a search verifies it.
pub(super) const MAX_TERM_BYTES: usize = 8 << 10;
/// Percent of the summaries of a new segment that may lack the values of one of its keys. A search for the key verifies
/// each of these traces, so with more of them it is left to the value index and the columns.
pub(super) const MAX_UNLISTED_PERCENT: usize = 10;
/// So many summaries may lack them in any case: a few late traces must not cost an hour its key.
pub(super) const FEW_UNLISTED: usize = 64;
/// A segment with at least this many documents is not merged again, which would save little.
pub(super) const SMALL_SEGMENT_DOCUMENTS: u32 = 100_000;
/// Most small segments of a bucket before they are merged: each one adds lookups to every search.
pub(super) const MAX_SMALL_SEGMENTS: usize = 8;
/// Total size of the segments that are merged together, in bytes: the result is in memory until it is written.
pub(super) const MAX_MERGE_BYTES: u64 = 64 << 20;
/// Most open segments: each keeps its readers (tens of KiB) in addition to its mapped file.
pub const DEFAULT_OPEN_SEGMENTS: usize = 512;
/// Most hits of one search: they are held in memory (about 56 bytes each, up to three times that while merging).
pub const MAX_HITS: usize = 100_000;
/// Most names of one response: they are held in memory like hits, with up to 1 KiB each.
pub const MAX_INDEX_NAMES: usize = 10_000;
/// How many times a reader starts again with a new manifest because a merge removed a segment that it was reading.
pub(super) const MAX_SNAPSHOT_RETRIES: usize = 8;
/// Documents of a segment that a survey reads in one step: some milliseconds, and 16 bytes each.
pub(super) const SURVEYED_DOCUMENTS: u32 = 65_536;
/// Documents of each stratum of such a step that are in every sample.
pub(super) const UNTHINNED_DOCUMENTS: u32 = 32;
/// Root operations that such a step tells apart: up to 2 KiB each. Only names with ids in them are more.
pub(super) const MAX_SURVEYED_ROOTS: usize = 2_048;
/// Documents of a root operation from which on it is told apart in any case, so that such names do not displace it.
pub(super) const FREQUENT_ROOT_DOCUMENTS: u32 = 32;
