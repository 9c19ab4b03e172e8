//! The bounds of counting, each with its unit and reason.

use super::RowBounds;

/// Bytes at which a name is cut. Longer ones are generated, and no table can show them.
pub const MAX_COUNTED_NAME_BYTES: usize = 256;
/// Days before its receipt in which a span can count. Each hour is a sheet that a save must write.
pub const MAX_COUNTED_DAYS: u32 = 400;
/// Minutes after its end until which a span moves the counters for Prometheus. These have no time of their own, so an
/// older span would look like traffic of the present.
pub const CURRENT_MINUTES: u32 = 10;
/// The rows of a tenant in one minute on one node. A service with more operations has ids in its span names.
pub const MINUTE_BOUNDS: RowBounds = RowBounds {
    operations: 500,
    of_service: 2_000,
    detailed: 4_000,
    rows: 5_000,
    name_bytes: 512 << 10,
};
/// The rows of a tenant in one hour on one node, which has more rare operations than a minute.
pub const HOUR_BOUNDS: RowBounds = RowBounds {
    operations: 1_000,
    of_service: 4_000,
    detailed: 8_000,
    rows: 10_000,
    name_bytes: 1 << 20,
};
/// The rows that a query adds up: some ten megabytes. An answer has far fewer.
pub const QUERY_BOUNDS: RowBounds = RowBounds {
    operations: 5_000,
    of_service: 10_000,
    detailed: 20_000,
    rows: 25_000,
    name_bytes: 4 << 20,
};
/// Hours for which counts can be read by the minute. Older ones are kept by the hour.
pub const MINUTE_HOURS: u32 = 24;
/// Series of statistics when the request names no limit: as many as a page shows.
pub const DEFAULT_STATISTICS_SERIES: usize = 200;
/// Most series of statistics: with all steps, an answer of some megabytes.
pub const MAX_STATISTICS_SERIES: usize = 2_000;
/// Most steps of a requested range: a curve has fewer pixels. Widening the range can add one.
pub const MAX_STATISTICS_STEPS: u32 = 240;
/// Most edges of a map. The busiest remain.
pub const MAX_MAP_EDGES: usize = 2_000;
/// Seconds without a span after which a series leaves the totals for Prometheus.
pub const IDLE_TOTAL_SECONDS: u64 = 900;
/// Seconds for which a new series stays at 0 after its first scrape, so that each of several servers sees that. It is the usual
/// interval of scrapes.
pub const ZERO_TOTAL_SECONDS: u64 = 15;
/// Tenants of which a node remembers that they were scraped. A scrape may name any tenant.
pub const MAX_SCRAPED_TENANTS: usize = 10_000;
/// Services that a hint names.
pub const HINTED_SERVICES: usize = 5;
/// Services that are compared for the name of a host: one for each namespace and environment.
pub const MAX_SERVICES_OF_HOST: usize = 32;
