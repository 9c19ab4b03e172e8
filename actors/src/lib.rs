//! A node at work. [`Node`] opens a directory, replays the journal, starts the actors and hands out the ports `Ingest`,
//! `Query`, `Admin` and `Access` of the model.
//!
//! | part | does |
//! |---|---|
//! | `spandrel_shards` | ingest, writer, assemblers, replication |
//! | `spandrel_pages` | pager, indexer, copies of older data |
//! | `spandrel_query` | queries on this node and over the cluster |
//! | [`membership`] | how a node joins, registers and leaves |
//! | [`controller`] | the duties of the Raft leader: nodes that are down, voters, failover |
//! | `tenants` | tokens, access, and the record of changes |
//! | `linker` | keeps the traces that are linked to a failed one |
//! | `dry_run` | replays the journal under a policy that is tried |
//! | `erasure` | removes erased traces from the files of this node, and from the store |
//! | `housekeeping` | memory pressure, disk reserve, trimming of the journal |
//! | `shortages` | the memory and the journal that a node would need, if it has too little |
//! | `backlogs` | gauges of queues, undecided traces and the lag of the indexes |
//! | `clock` | pauses expiry after a leap of the clock |
//! | [`directory`] | refuses a directory without its settings, or of a later version |
//! | `sweeper` | sealing and expiry of blocks |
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

mod admin;
pub mod archive_scan;
mod backlogs;
mod clock;
mod cold;
pub mod controller;
mod counts;
mod credit_account;
pub mod directory;
mod dry_run;
mod erasure;
mod housekeeping;
mod identity;
mod index_lag;
pub mod limits;
mod linker;
pub mod membership;
mod metric_texts;
mod node;
mod opening;
mod pruning;
#[cfg(test)]
mod query_test;
mod recovery;
mod shortages;
mod starting;
mod sweeper;
mod tenants;
#[cfg(test)]
#[path = "../tests/support/mod.rs"]
mod test_support;

pub use credit_account::CreditAccount;
pub use housekeeping::default_reserve_bytes;
pub use metric_texts::{DECISION_DELAY, describe_metrics};
pub use node::{Node, NodeOptions, StartError};
pub use recovery::Recovery;
pub use spandrel_query::NEXT_PAGE_GOES_ON;
