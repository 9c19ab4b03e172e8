//! The shards of a node: from a client's spans to a committed record and a decision about its trace.
//!
//! | module | does |
//! |---|---|
//! | `ingest` | admits and scans a request |
//! | `route` | sends its spans to the primaries of their shards, with retries |
//! | `writer` | numbers records, packs them into frames and commits them |
//! | `replication` | sends frames to followers, resyncs joining replicas, proposes changes of the shard map |
//! | `history` | copies the recovery window to joining replicas |
//! | `assembler_actor` | runs the assembler of a shard and carries out its effects |
//! | `replay` | rebuilds the assemblers from the journal when a node starts |
//!
//! [`Shards`] starts all of it; nothing else of this crate is visible to other crates.

#![allow(missing_docs)] // a crate of the node alone: most names say what a comment would repeat

mod assembler_actor;
mod error;
mod history;
mod ingest;
mod journal_decided;
pub mod limits;
mod meters;
mod replay;
mod replication;
mod route;
mod shards;
#[cfg(test)]
#[path = "../../tests/support/mod.rs"]
mod test_support;
mod ticker;
mod verdict_records;
mod writer;

pub use error::ReplayError;
pub use ingest::{FAIR_SHARE, LOW_PRIORITY, MEMORY};
pub use replay::{Recovered, ReplayCost, replay};
pub use shards::{ShardParts, Shards};
pub use writer::DISK_RESERVE;
