//! The shared base of a node's actors: the outside world ([`Env`]), storage, the settings in force, memory pressure,
//! and the messages between actors of different crates.
//!
//! May depend on the model, storage, the replicated state, the links and the assembler's state, but on none of its
//! users: an actor is called by its message type or by a trait that is defined here.

#![allow(missing_docs)] // a crate of the node alone: most names say what a comment would repeat

mod admission;
pub mod budget;
mod cold;
mod counts;
mod env;
mod flow_inbox;
pub mod limits;
mod messages;
pub mod quotas;
mod series_cache;
mod settings;
mod shared;
mod status;
mod storage;

pub use admission::background::Background;
pub use admission::connections::ConnectionPlaces;
pub use admission::credit_wait::credit_for;
pub use admission::disk_hang;
pub use admission::disk_room::{DiskRoom, Watermarks};
pub use admission::error_reserve::{ErrorReserve, ErrorSpans, ReserveTerms};
pub use admission::fair_shares::{FairShares, InFlight};
pub use admission::follower_pressure::{FollowerReport, FollowerReports};
pub use admission::pressure::Pressure;
pub use admission::reads::Reads;
pub use admission::scans::{ScanPermit, Scans};
pub use cold::store::Store;
pub use cold::{Archives, ColdSettings, ReadPieces};
pub use counts::{Counts, Losses, OwnRecord, SilentBacklogs, backlog_in, first_unsaved};
pub use env::buggify::{Buggify, Site};
pub use env::cold_store::{ColdStore, ColdStores, ListedObject, StoreAddress, StoreError};
pub use env::memory_store::{MemoryStore, MemoryStores};
pub use env::page_sizes::PageSizes;
pub use env::{BlockingMode, Clock, Env};
pub use flow_inbox::FlowInbox;
pub use messages::assembler_message::{
    AssemblerMessage, CheckedDrop, Generation, Histories, LookedUp, ShardRole,
};
pub use messages::shard_commit::{RecordSpans, ReplicaRecord, ShardCommit};
pub use messages::wire;
pub use quotas::Quotas;
pub use series_cache::{CachedSums, SeriesCache};
pub use settings::derived::Derived;
pub use settings::history;
pub use settings::in_force::{SettingsInForce, compile};
pub use settings::rules_in_force::RulesInForce;
pub use settings::samplers;
pub use settings::samplers::Samplers;
pub use shared::Shared;
pub use status::bounds::{Bounds, Enough, Shortage};
pub use status::copy_progress::CopyProgress;
pub use status::gauges::{Gauges, PagingFailure, Waiting};
pub use status::label::label_value;
pub use status::progress::Progress;
pub use status::stage::{Stage, seconds};
pub use status::start_phase::StartPhase;
pub use status::top_attributes::{CountedAttributes, TopAttributes};
pub use storage::arena::{SpanArena, SpanList};
pub use storage::checkpoints::Checkpoints;
pub use storage::facts::{TraceSpans, describe, single_trace_state};
pub use storage::recent_summaries::RecentSummaries;
pub use storage::removals::RemovalMark;
pub use storage::stored_traces::StoredTraces;
pub use storage::unexamined::Unexamined;
pub use storage::{Storage, Unreadable, ignore_damage, indexed_values};
