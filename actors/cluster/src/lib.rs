//! Decisions about the cluster: which nodes should hold which shard, who leads it, when a record is committed, and
//! which node copies older data.
//!
//! All of it is pure: the replicated state, the time and messages go in, commands and responses come out. The actors
//! carry them out, and the simulation runs the same code without them.
//!
//! | module | decides |
//! |---|---|
//! | [`placement`] | which nodes should hold which shard; advice, never routing |
//! | `primary`, `follower` | what a replica of a shard may number, accept and commit |
//! | `proposed_changes` | which changes of the shard map a primary proposes |
//! | `duties`, `failover` | what the Raft leader does: mark silent nodes down, replace primaries, choose voters |
//! | [`copies`], `comparable_nodes`, `holders` | which nodes copy, compare and are named as holders of older data |
//! | [`moves`] | which hours move from full disks to emptier ones |
//! | `removal` | who takes the shards that wait for a node which is given up |
//! | [`outdated`] | what a starting node gives up because its journal lacks records |
//! | `zones` | which zones must not fail |
//! | [`withdrawal`] | how a node stops counting as the holder of a block that it has lost |

#![allow(missing_docs)] // a crate of the node alone: most names say what a comment would repeat

mod comparable_nodes;
pub mod copies;
mod duties;
#[cfg(test)]
mod duties_test;
mod failover;
mod follower;
mod holders;
pub mod limits;
pub mod moves;
pub mod outdated;
pub mod placement;
mod primary;
mod proposed_changes;
mod removal;
pub mod withdrawal;
mod zones;
#[cfg(test)]
mod zones_test;

pub use comparable_nodes::comparable_nodes;
pub use duties::{Duty, View, duties, next_leader};
pub use failover::{failovers, is_restoring_replicas, waiting_shards};
pub use follower::{FollowerShard, Offer};
pub use holders::{holder_changes, resumed_holders};
pub use primary::{LiveSet, NextAttachment, PrimaryShard, Replica, ReplicaPhase};
pub use proposed_changes::{ProposedChange, ShardProgress, proposed_changes};
pub use removal::release_shards;
pub use zones::critical_zones;
