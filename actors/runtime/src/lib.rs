//! The shared base of a node's actors: the outside world ([`Env`]), storage, the settings in force, memory pressure,
//! and the messages between actors of different crates.
//!
//! May depend on the model, storage, the replicated state, the links and the assembler's state, but on none of its
//! users: an actor is called by its message type or by a trait that is defined here.

#![allow(missing_docs)] // a crate of the node alone: most names say what a comment would repeat

mod arena;
mod assembler_message;
mod buggify;
mod checkpoints;
mod copying;
mod credit_wait;
mod derived;
pub mod disk_hang;
mod disk_room;
mod env;
mod facts;
mod fair_shares;
mod follower_pressure;
mod gauges;
mod jobs;
pub mod limits;
mod pressure;
pub mod quotas;
mod recent;
mod required_version;
mod rules_in_force;
pub mod samplers;
mod settings;
mod shard_commit;
mod shared;
mod stage;
mod start_phase;
mod storage;
mod stored_traces;
pub mod wire;

pub use arena::{SpanArena, SpanList};
pub use assembler_message::{AssemblerMessage, Generation, ShardRole};
pub use buggify::{Buggify, Site};
pub use checkpoints::Checkpoints;
pub use copying::Copying;
pub use credit_wait::credit_for;
pub use derived::Derived;
pub use disk_room::{DiskRoom, Watermarks};
pub use env::{BlockingMode, Clock, Env};
pub use facts::{TraceSpans, evaluate, single_trace_state};
pub use fair_shares::{FairShares, InFlight};
pub use follower_pressure::{FollowerReport, FollowerReports};
pub use gauges::{Gauges, Waiting};
pub use pressure::Pressure;
pub use quotas::Quotas;
pub use recent::RecentSummaries;
pub use required_version::{REQUIRED_VERSION, required_version};
pub use rules_in_force::{RULES, RulesInForce, rules_document, stored_rules};
pub use samplers::Samplers;
pub use settings::{SettingsInForce, compile};
pub use shard_commit::{RecordSpans, ReplicaRecord, ShardCommit};
pub use shared::Shared;
pub use stage::{Stage, seconds};
pub use start_phase::StartPhase;
pub use storage::{Storage, Unreadable, ignore_damage};
pub use stored_traces::StoredTraces;
