//! Whole nodes in a deterministic simulation: one seed determines the workload, the faults and every random number, so
//! that a failure is replayed by its number. docs/internals/testing.md has the commands.
//!
//! A run is a [`ClusterPlan`], three to five nodes over a simulated network, or a [`Plan`], one node through several
//! lives. [`message`] simulates the cores of shards alone, thousands of seeds a minute. [`FaultKind`] describes the
//! faults, [`ColdEvent`] those of the cold tier, `check` has a file for each promise, and [`bank`] tests the checkers.
//!
//! Nodes run the code of production through its seams: `Env` with `BlockingMode::Inline`, and a simulated clock and
//! disk. The hash that a run prints covers each write to a disk, all bytes on the network and, every 100 ms, the state
//! of nodes.
//!
//! **Invariant.** Nothing here is linked into a production binary, because `overrides` replaces functions of the C
//! library. For the same reason the simulation runs on Linux only.
//!
//! # Known limits
//! - The order of tasks is explored, races between threads are not: blocking work runs inline.
//! - Loss on a link stalls its connection. Retransmission of single packets is not simulated.
//! - Journals do not rot in clusters (`storage/tests/journal_salvage.rs` covers that), and files of the Raft group
//!   never do.
//! - A page of a block that is replaced by an older version of itself looks valid. Comparing nodes finds it, a single
//!   node does not.
//! - redb panics in a destructor if its list of free pages is damaged, which ends the process. Every other panic of
//!   redb over a block is caught and reported as damage.
//! - After a failed read or write the node is restarted before its responses are judged: redb repeats its error until
//!   then.
//! - An old image of a directory comes back only while all other nodes are well, because that node votes until it is
//!   refused.
//! - Data is not demanded if its last holder is gone (`check/demands.rs`), nor are the spans of dropped traces in a
//!   cluster.
//! - Blocks are deleted, and spans come after the journal has forgotten their trace, only once all other faults are over.
//! - The store keeps what it has confirmed, and its lists are complete. No write is both damaged and late.
//! - No spans arrive while hours move by their age: an hour passes only by a skip of the clocks.
//! - A seed belongs to a version of the program: a change of the code changes the run.

#[cfg(not(any(tokio_unstable, doc)))]
compile_error!(
    "the simulation seeds tokio's random numbers: build with --cfg tokio_unstable (.cargo/config.toml sets it; a \
     RUSTFLAGS variable replaces that)"
);

pub mod bank;
pub mod check;
mod client;
mod clock;
mod cluster;
mod cold;
mod counters;
mod disk;
mod events;
mod faults;
mod history;
mod leap;
mod limits;
pub mod message;
mod minimize;
mod model;
mod operators;
#[allow(unsafe_code)] // the only unsafe code of the workspace; each block carries its proof
mod overrides;
mod panics;
mod plan;
mod process;
mod random;
mod replay;
mod run;
mod shrink;
mod soak;
mod strain;
mod workload;
mod world;

pub use cluster::{ClusterPlan, Cut};
pub use cold::ColdEvent;
pub use faults::{Cause, FaultKind, Fired, Setting};
pub use plan::{Canary, Plan, Size};
pub use replay::BROKEN;
pub use run::{Outcome, run_cluster, run_seed};
pub use shrink::Shrinking;
pub use soak::Soak;
