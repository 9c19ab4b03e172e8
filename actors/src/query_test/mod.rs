//! Queries over whole nodes.

mod cluster;
mod indexed_keys;
mod large_trace;
mod predicates;
mod queries;
mod server;
mod value_index;
