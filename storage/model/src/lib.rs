//! The domain of Spandrel: ids, spans as they arrive on the wire, summaries, policies, verdicts, search conditions,
//! routing and credit, and the [`ports`] that join `api` to `actors`.
//!
//! It is the leaf of the workspace, so that trace decisions can be tested with nothing around them: the same inputs
//! give the same decision in a unit test, in the simulation and in production.
//!
//! Invariants:
//! - Time and seeds are arguments.
//! - Nothing that a client sent may panic, allocate without bound or recurse without bound. All bounds are in
//!   [`limits`].
//!
//! May depend on libraries for hashing, bytes and parsing. Must never do I/O, read a clock, draw randomness, be async
//! (the ports are traits; others implement them), or know a storage or network library.
//!
//! `tests/scanner_*` compare the scanner in [`otlp`] with prost, on generated, damaged and committed inputs.

pub mod added_keys;
pub mod amount;
pub mod batch;
pub mod cluster;
pub mod cold;
pub mod credit;
pub mod error;
pub mod evaluate;
pub mod ids;
pub mod interest;
pub mod limits;
pub mod meaning;
pub mod otlp;
pub mod pem;
pub mod policy;
pub mod ports;
pub mod predicate;
pub mod query;
mod re2;
pub mod routing;
pub mod search;
pub mod search_plan;
pub mod series;
pub mod services;
pub mod settings;
pub mod shard_set;
pub mod span_tree;
pub mod splitmix;
pub mod stop;
pub mod summary;
pub mod survey;
pub mod template;
pub mod tenancy;
pub mod text_file;
pub mod traceql;
mod tracestate;
pub mod varint;
pub mod verdict;
pub mod yaml;
