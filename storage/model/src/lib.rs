//! The domain of Spandrel: ids, spans as they arrive on the wire, summaries, policies, verdicts, search conditions,
//! routing and credit, and the [`ports`] that join `api` to `actors`.
//!
//! It is the leaf of the workspace, so that trace decisions can be tested with nothing around them: the same inputs
//! give the same decision in a unit test, in the simulation and in production.
//!
//! Each folder is a room with one job, and imports only the rooms before it: `base`, `spans`, `language`, `sampling`,
//! `counts`, `control`. Their modules are exported without the room.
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

mod base;
mod control;
mod counts;
mod language;
mod sampling;
mod spans;

pub use base::{
    amount, credit, error, future, ids, limits, pem, routing, shard_set, splitmix, stop, text_file,
    varint, yaml,
};
use base::{re2, tenant_limit};
pub use control::{cluster, cold, disk_forecast, edits, ports, settings, tenancy};
pub use counts::{services, survey};
pub use language::{evaluate, predicate, query, search, search_plan, series, template, traceql};
pub use sampling::{policy, summary, verdict};
use spans::tracestate;
pub use spans::{added_keys, batch, interest, meaning, otlp, span_tree};
