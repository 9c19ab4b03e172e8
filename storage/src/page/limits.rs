//! The limits of a page, each with its unit and reason.

/// Most spans in a page. The pager stays far below, but stored pages may have so many.
pub const MAX_PAGE_SPANS: u32 = 200_000;
/// Most bytes of span messages in a page: offsets have 32 bits, and the whole page is in memory while it is encoded.
pub const MAX_PAGE_SPAN_BYTES: usize = 256 << 20;
/// Bytes of keys and values at which a merged page takes no further one. It is built in memory, and a page of ordinary spans has
/// about 4 MB of them.
pub const MERGED_PAGE_BYTES: usize = 8 << 20;
/// Most attribute columns (key and type) in a page. Each takes about 25 bytes in the directory; a span with a key
/// that gets no column is stored as raw bytes.
pub const MAX_ATTRIBUTE_COLUMNS: usize = 4_096;
/// Most columns of one key and type: a span needs one for each time that it has the key, and is stored as raw bytes if it
/// needs more. A query that reads the key holds four bytes for each row of each of them.
pub const MAX_KEY_COLUMNS: usize = 16;
/// Longest attribute key in bytes that gets a column; a span with a longer one is stored as raw bytes.
pub const MAX_COLUMN_KEY_BYTES: usize = 512;
/// Most fields of one span that are stored as columns: 1,000 attributes and the scalar fields fit. Each event and link
/// is a field too; a span with more is stored as raw bytes. Readers refuse longer shapes, so this is part of the format.
pub const MAX_SHAPE_FIELDS: usize = 1_024;
/// Size at which a group of columns is compressed, in bytes before compression. Small columns share a group, because
/// each group costs about 20 bytes for directory and frame.
pub const GROUP_TARGET_BYTES: usize = 4_096;
/// Largest group that a reader decompresses, in bytes before compression: enough for the largest column of the
/// largest page.
pub const MAX_GROUP_RAW_BYTES: usize = 512 << 20;
/// Largest head of a page, in bytes before compression: enough for the most groups, columns and keys.
pub const MAX_HEAD_RAW_BYTES: usize = 8 << 20;
/// After this many values, a column with few repetitions stops building a dictionary.
pub const DICTIONARY_TRIAL_VALUES: usize = 256;
/// Keys, and as many values, whose numbers the encoder remembers in front of its dictionaries; a power of two. A page has
/// some hundred frequent ones, and at 48 bytes each they stay in the processor's cache.
pub const RECENT_SLOTS: usize = 1_024;
/// Fragments with at most this many spans find a span's parent by comparing all ids, which is faster than a hash
/// table.
pub const LINEAR_PARENT_SEARCH_SPANS: usize = 32;
/// Most attribute keys whose values are counted, over all tenants. Each takes about a kibibyte and its name. At least half
/// of them are in use once there are more, so a key is found when it has a few thousandths of all values.
pub const CARDINALITY_KEYS: usize = 1_024;
/// Registers of a HyperLogLog sketch, one byte each; a power of two. The standard error is 1.04 / sqrt(1,024), 3.3 %.
pub const CARDINALITY_REGISTERS: usize = 1_024;
/// Memory in bytes in which a scan keeps resources and scopes, and as much again for their values: some thousands of
/// them. Any others are read again when they are needed.
pub const MAX_CACHED_CONTEXT_BYTES: usize = 2 << 20;
/// Most bytes of the attribute keys in a digest, and in a stored list of them: about 1,500 keys. Each page that is
/// committed writes that list again. The keys of a page with more are read from the page itself.
pub const MAX_KEY_LIST_BYTES: usize = 32_000;
/// Most keys of a page whose numbers have a range of their own, of 20 bytes each, so that they fit redb's page of 4 KiB.
/// All further keys share one range.
pub const MAX_BOUNDED_KEYS: usize = 192;
/// Bytes for values that a column keeps allocated for the next page, in which it may have another key.
pub(crate) const RETAINED_COLUMN_BYTES: usize = 4 << 10;
