//! A node at work. [`Node`] opens a directory, replays the journal, starts the actors and hands out the ports `Ingest`,
//! `Query`, `Admin` and `Access` of the model.
//!
//! `node` puts together the services of the other folders and the crates `spandrel_shards`, `spandrel_pages` and
//! `spandrel_query`. `ARCHITECTURE.md` lists these rooms, and which may import which.
//!
//! Invariants:
//! - Every message carries the credit for its bytes, because the mailboxes are unbounded.
//! - Each actor is a thin shell; decisions are made in pure code that gets messages and time and returns effects.
//! - No actor is restarted. A failed one stops the process, and the next start rebuilds it from durable data.
//!
//! Must never speak HTTP or gRPC to clients, or reach a clock or a disk other than through
//! [`Env`](spandrel_runtime::Env).

// Unit tests share the support of the tests in `tests/`, which names the crate from outside.
#[cfg(test)]
extern crate self as spandrel_actors;

pub mod archive_scan;
mod clock;
mod cold;
pub mod controller;
mod counts;
pub mod directory;
mod dry_run;
mod erasure;
mod housekeeping;
pub mod limits;
mod linker;
pub mod membership;
mod node;
mod options;
#[cfg(test)]
mod query_test;
mod tenants;
#[cfg(test)]
#[path = "../tests/support/mod.rs"]
mod test_support;

pub use node::{CreditAccount, DECISION_DELAY, Node, Recovery, describe_metrics};
pub use options::{NodeOptions, StartError, default_reserve_bytes};
pub use spandrel_query::NEXT_PAGE_GOES_ON;
