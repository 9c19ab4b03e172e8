//! The limits of archives, each with its unit and reason.

/// Size in bytes at which the next object of a body begins. An object is in memory while it is written and checked, and
/// at this size the price of a request is negligible.
pub const OBJECT_BYTES: usize = 4 << 20;
/// Most bytes of an object: [`OBJECT_BYTES`], and the largest page.
pub const MAX_OBJECT_BYTES: u64 = 512 << 20;
/// Most bytes of a head or a manifest. A head takes about 60 for each page, and a manifest 12 for each shard of each
/// tenant.
pub const MAX_DOCUMENT_BYTES: u64 = 128 << 20;
/// Most bytes of the resources and scopes of a part when they are decompressed; no page refers to more.
pub const MAX_CONTEXT_BYTES: u64 = 512 << 20;
/// Most bytes of a page that is always read whole: it shares a request with its neighbours, and its columns take three.
pub const WHOLE_PAGE_BYTES: u64 = 128 << 10;
/// Bytes of a page that are read for its directory: enough for some 600 columns. The fixed columns follow it.
pub const PAGE_FRONT_BYTES: usize = 16 << 10;
/// Least bytes between two columns for which a further request is sent. By default a query has one for every 26 KiB.
pub const MIN_SKIPPED_BYTES: usize = 32 << 10;
/// Usual stored bytes of a span without its attributes, events and links: mostly ids and times.
pub const FIXED_COLUMN_BYTES_PER_SPAN: u64 = 24;
/// Level of zstd for the resources of a part.
pub const CONTEXT_LEVEL: i32 = 3;
/// Most parts of an archive without a value run. Building one reads the run of the whole block, which thousands of small
/// tenants would repeat; searches read such an archive instead.
pub const SMALL_ARCHIVE_PARTS: usize = 2;
/// A tenant is small if the block has this many times its spans.
pub const SMALL_TENANT_FACTOR: u64 = 256;
/// Bytes of the catalogue's page cache.
pub const CATALOGUE_CACHE_BYTES: usize = 4 << 20;
/// Least bytes of the cache of decoded heads: those of a week, at 300,000 spans an hour.
pub const HEAD_CACHE_BYTES: usize = 4 << 20;
/// Bytes of a decoded head from which on that cache may lose it while it is in use.
pub const LARGE_HEAD_BYTES: usize = HEAD_CACHE_BYTES / 64;
/// Buckets whose trace ids share a file of the catalogue: a week. A fetch looks into each file once, and a file is written
/// again when an archive joins an old week.
pub const DIRECTORY_BUCKETS: u32 = 168;
/// Trace ids that one step of a merge reads: about 1 MiB.
pub const MERGE_STEP_IDS: usize = 1 << 18;
/// Most new archives of one merge. It holds a group of each, of up to 32 KiB.
pub const MAX_MERGED_ARCHIVES: usize = 128;
/// Trace ids of new archives after which a merge takes no further archive: its last step deletes them from the database.
pub const MAX_MERGED_IDS: u64 = 1 << 24;
/// A merge includes the newest file of its week if that has at most this many times its ids. A growing week of equal
/// hours then has at most four files.
pub const MERGE_FACTOR: u64 = 4;
/// Most files of ids that stay open: those of a year.
pub const MAX_OPEN_ID_FILES: usize = 64;
/// The database is compacted if the ids that have left it had this part of the bytes of all files of ids. Lookups wait
/// for that, so the ids of one hour, whose room the next one takes, must not suffice.
pub const COMPACTED_SHARE: u64 = 8;
/// Least bytes of these ids: less room is not worth several syncs.
pub const MIN_COMPACTED_BYTES: u64 = 256 << 10;

/// Operations of one service that a vocabulary lists, and attribute keys. More are usually ids that have got into names.
pub const MAX_VOCABULARY_NAMES: usize = 2_000;
/// Bytes of names after which a vocabulary takes no further part: a list of 90 days reads 2,160 of them.
pub const MAX_VOCABULARY_BYTES: usize = 1 << 20;
