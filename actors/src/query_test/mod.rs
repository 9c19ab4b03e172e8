//! Queries over whole nodes.

mod agreement;
mod cluster;
mod cold;
mod copied_meanwhile;
mod cost;
mod drops;
mod generated;
mod indexed_keys;
mod large_trace;
mod lists;
mod long_ranges;
mod migrate;
mod predicates;
mod queries;
mod restarts;
mod series;
mod series_cluster;
mod series_cold;
mod series_limits;
mod server;
mod slow_store;
mod survey;
mod traceql;
mod value_index;
